"""What is promised to users, also when operators wipe, exchange, recover and restore volumes.

    acknowledged  every leader has all that was acknowledged to clients, with one volume at a time
                  that is wiped, foreign, or older than a member of every quorum knows
    accused       no intact disk is taken for an old one
    foreign       no transaction of another ensemble is delivered, and no server serves such data
    empty         no second ensemble is founded while a volume has the data of the first
    strangers     a server does not write to the volume of another ensemble or of an ended timeline,
                  except that it replaces a volume without an ID by a snapshot, after `PutAside`
    aside         a server gives up what it knows to be committed only after `PutAside`, unless a
                  later snapshot comes from a server whose log does not reach back to that point
    identity      a timeline has one settled ID, which no other timeline has; in the end every
                  server has it
    zxids         a new transaction has a higher zxid than any that a client has seen, over all
                  recoveries and restores
    locks         when the expiry of a session is committed, no server answers its client

`tests/faults/simulation/trials.py` has the rules that need an otherwise healthy ensemble.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Kind, read_body
from tests.faults.zab.disk import UNNAMED, Order
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import Txn
from zkd.zab.zxid import text

if TYPE_CHECKING:
    from tests.faults.zab.group import Group
    from tests.faults.zab.node import Node

FOREIGN = b"foreign"
"""The body of every transaction of another ensemble."""

JUMP_MS = 10_000
"""Leases need clocks that run at one rate, so `locks` is not checked this long after a jump."""


class Guarantees:
    def __init__(self, group: Group) -> None:
        self.group = group
        self.checked = False
        self.seen_before = 0
        """The highest zxid that a client has seen in an earlier timeline."""
        self._ids: dict[int, str] = {}
        """The settled ID of each timeline."""
        self.accused: set[int] = set()
        """The servers that were reported as rolled back, and have not served since."""
        self._put_aside: set[tuple[int, int]] = set()
        """The servers, each with the last zxid that it has delivered, whose data are put aside."""
        self._clocks_agree_ms = 0

    def _demand(self, held: bool, rule: str, what: str) -> None:
        if self.checked:
            self.group.checks.demand(held, rule, what)

    # ---- whose data

    def served(self, node: Node, output: o.Serving) -> None:
        checks = self.group.checks
        self.delivered(node, node.applied[:1])
        if output.role is ServerState.LEADING and node.sid in self.group.identifying:
            first = self._ids.get(self.group.timeline)
            self._demand(
                bool(node.applied) or not checks.history or first in (None, node.disk.identity.id),
                "empty",
                f"{node.sid} serves an empty tree, although ensemble {first} has data",
            )
        if output.role is ServerState.LEADING and output.epoch >= max(checks.leaders, default=0):
            told = [txn for txn in checks.history if txn[0] <= checks.told]
            self._demand(
                node.applied[: len(told)] == told,
                "acknowledged",
                f"{node.sid} leads epoch {output.epoch} without {text(checks.told)},"
                " which a client has seen",
            )

    def delivered(self, node: Node, txns: Sequence[Txn]) -> None:
        if txns and txns[0][1] == FOREIGN:
            what = f"{node.sid} delivers {text(txns[0][0])} of another ensemble"
            self._demand(False, "foreign", what)

    def writes(self, node: Node, order: Order) -> None:
        """An order goes to the disk."""
        what = order.what
        if node.disk.timeline == UNNAMED:
            self._writes_to_unnamed(node, order)
            return
        if node.disk.timeline != self.group.timeline:
            name = type(what).__name__
            self._demand(False, "strangers", f"{node.sid} takes part with alien data: {name}")
        if isinstance(what, o.Truncate):
            self._replaces(node, kept=what.zxid >= node.delivered)
        elif isinstance(what, o.InstallSnapshot):
            stream = order.stream
            assert stream is not None, "a snapshot that was not received"
            zxids = {0, *(zxid for zxid, _ in (*stream.tree, *what.txns))}
            kept = node.delivered in zxids
            reaches_back = stream.log_from is not None and stream.log_from <= node.delivered
            if kept or reaches_back or what.fuzzy_upto < node.delivered:
                self._replaces(node, kept=kept)
            else:
                self.group.count("committed data replaced beyond the leader's log")
            self._put_aside.discard((node.sid, node.delivered))

    def _writes_to_unnamed(self, node: Node, order: Order) -> None:
        assert node.peer is not None
        what, name = order.what, type(order.what).__name__
        if isinstance(what, o.InstallSnapshot):
            self.group.count("foreign data replaced")
            if node.sid in self.group.identifying:
                self._replaces(node, kept=False)
                self._put_aside.discard((node.sid, node.delivered))
        elif isinstance(what, o.Append | o.Truncate):
            is_replaced = node.peer.state.installing is not None
            self._demand(is_replaced, "strangers", f"{node.sid} continues alien data: {name}")

    def _replaces(self, node: Node, *, kept: bool) -> None:
        """`kept`: the last transaction that the server has delivered stays."""
        if not kept:
            self.group.count("committed data replaced")
            self._demand(
                (node.sid, node.delivered) in self._put_aside,
                "aside",
                f"{node.sid} gives up {text(node.delivered)}, which is committed, without a copy",
            )

    def puts_aside(self, node: Node, reason: str) -> None:
        """A leader that was just upgraded has no ID, and cannot be told from a foreign volume."""
        upgraded = "ensemble ID" in reason and self.group.counts["upgrades"] > 0
        what = f"{node.sid} puts data aside, and no volume was rolled back"
        self._demand(upgraded or node.disk.timeline == UNNAMED, "history", what)
        self.group.count("put aside")
        self._put_aside.add((node.sid, node.delivered))

    def accuses(self, node: Node, sid: int) -> None:
        """A server takes the disk of `sid` for an old one."""
        self.group.count("old disks found")
        self.accused.add(sid)
        is_old = any(disk.is_old for owner, disk in self.group.volumes() if owner == sid)
        self._demand(is_old, "accused", f"{node.sid} takes the intact disk of {sid} for old")

    def servers_with_data_aside(self) -> set[int]:
        return {sid for sid, _ in self._put_aside}

    def identified(self, node: Node, identity: EnsembleIdentity) -> None:
        """A server saves an identity."""
        timeline, new = node.disk.timeline, identity.known
        before = node.disk.identity.known
        self._demand(before in ("", new), "identity", f"{node.sid} gives up its ID {before}")
        self._demand(timeline != UNNAMED, "strangers", f"{node.sid} gives alien data an ID")
        if new and timeline == self.group.timeline:
            first = self._ids.setdefault(timeline, new)
            self._demand(first == new, "identity", f"{node.sid} settles {new}, another one {first}")
            reused = list(self._ids.values()).count(new) > 1
            self._demand(not reused, "identity", f"{node.sid} settles {new}, which has ended")

    def all_have_one_id(self) -> None:
        """At the end, when every server serves."""
        ids = {sid: node.disk.identity.known for sid, node in self.group.nodes.items()}
        one = self._ids.get(self.group.timeline)
        self._demand(set(ids.values()) == {one}, "identity", f"the settled IDs are {ids}")

    # ---- what clients see

    def clock_jumps(self) -> None:
        self._clocks_agree_ms = self.group.now + JUMP_MS

    @property
    def clocks_agree(self) -> bool:
        return self.group.now >= self._clocks_agree_ms

    def committed(self, node: Node, txn: Txn) -> None:
        """The first server delivers a transaction."""
        if not self.checked:
            return
        zxid, raw = txn
        self._demand(
            zxid > self.seen_before,
            "zxids",
            f"{text(zxid)} is committed after a client has seen {text(self.seen_before)}",
        )
        body = read_body(raw)
        expiry = body is not None and body.kind is Kind.CLOSE and not body.base
        if body is None or not expiry or not self.clocks_agree:
            return
        self.group.count("expiries checked")
        self.group.ledger.expired(body.session)
        for other in self.group.nodes.values():
            self._demand(
                other is node or not other.front.answers(body.session),
                "locks",
                f"session {body.session:x} has expired at {text(zxid)}, and server {other.sid}"
                f" ({other.role.name}) still answers its client",
            )
