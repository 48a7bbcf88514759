"""What must hold of a group, looked at from outside whenever it could be broken.

    history     every server delivers a prefix of one history
    leaders     one established leader an epoch; a quorum has kept its epoch, and unless a later
                one is established it has everything that any server ever delivered
    future      what is delivered first anywhere is durable at a quorum of the voters
    rejoins     a follower that returns to its leader has all that it has delivered ahead of it
    promises    nobody goes below an epoch it has promised, or promises one to two leaders, whatever
                it has forgotten meanwhile
    durable     what a server tells of its log and its epochs is on its disk at that moment
    sessions    of the requests of one connection of a client no one is skipped or done out of
                order; nothing of a session after its end
    syncs       what anybody was told before a sync is there when it is answered, whoever leads
    configurations  a reconfiguration needs a quorum of both configurations, and one that is lost
                was activated nowhere
    quiet       no server tells another one its vote more than VOTES_A_SECOND times a second

Each can be left out (`Group.without`): a fault that one finds at its root others may find by its
result. `guarantees.py` has the rules that also hold when operators exchange volumes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Kind as Body
from tests.faults.zab.bodies import read_body
from zkd.base.jute.quorum import Kind, Packet, name, read_int
from zkd.config.servers import Membership
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.inputs import Txn
from zkd.zab.reconfiguration import last_configuration
from zkd.zab.zxid import counter_of, epoch_of, text

if TYPE_CHECKING:
    from tests.faults.zab.group import Group
    from tests.faults.zab.network import Conn
    from tests.faults.zab.node import Node


VOTES_A_SECOND = 300
"""More than any election needs: two servers that answer each other for ever."""


class Violation(AssertionError):
    """A property does not hold. `rule`: which one."""

    def __init__(self, rule: str, what: str) -> None:
        super().__init__(f"{rule}: {what}")
        self.rule = rule


class Checks:
    def __init__(self, group: Group) -> None:
        self.group = group
        self.membership = group.membership
        """By which majorities count: the configuration of the last transaction in `history`, or,
        where operators edit files, the list of the last leader."""
        self._listed_epoch = 0
        self._activated: set[int] = set()
        self._given_version = 0
        """The version of a configuration that an operator's command has written."""
        self.history: list[Txn] = []
        """The longest that any server has delivered."""
        self.told = 0
        """The last zxid that a client was told of."""
        self.leaders: dict[int, int] = {}
        self._promised: dict[int, int] = {}
        self._promises: dict[tuple[int, int], int] = {}
        self._bodies: dict[int, bytes] = {}
        self._last: dict[tuple[int, int], int] = {}
        self._votes: dict[tuple[int, int], tuple[int, int]] = {}
        """Of which second, and how many, by who told whom."""
        self._ended: set[int] = set()
        self._delivered_early: dict[int, Txn] = {}
        """The last transaction that each follower has delivered before all other servers."""

    def demand(self, held: bool, rule: str, what: str) -> None:
        if not held and rule not in self.group.without:
            raise Violation(rule, what)

    def begin_with(self, history: list[Txn], membership: Membership) -> None:
        """A recovery or a restore has left these transactions and these members."""
        self.history, self.membership = list(history), membership
        self._given_version = membership.version
        self._delivered_early.clear()

    def forget_promises(self, sid: int) -> None:
        """A server with another volume cannot know what it has promised."""
        self._promised.pop(sid, None)
        self._promises = {key: to for key, to in self._promises.items() if key[0] != sid}

    @property
    def voters(self) -> frozenset[int]:
        return frozenset(line.id for line in self.membership.voters())

    def _is_quorum(self, sids: set[int]) -> bool:
        return is_quorum(self.membership, sids) or bool(self.group.alone & sids)

    # ---- leaders

    def served(self, node: Node, output: o.Serving) -> None:
        if output.role is not ServerState.LEADING:
            return
        epoch = output.epoch
        other = self.leaders.setdefault(epoch, node.sid)
        self.demand(other == node.sid, "leaders", f"{other} and {node.sid} lead in epoch {epoch}")
        self.established(node, epoch, node.members)
        if epoch < max(self.leaders):
            self.group.count("late leaders")  # it slept while another was established
            return
        self.demand(
            node.applied[: len(self.history)] == self.history,
            "leaders",
            f"{node.sid} leads epoch {epoch} without what was delivered",
        )

    def established(self, node: Node, epoch: int, members: Membership) -> None:
        """By the list of this leader, and by the one before it."""
        kept = {sid for sid, disk in self.group.volumes() if disk.current >= epoch}
        self.demand(
            self._is_quorum(kept), "leaders", f"epoch {epoch} stands, but is kept by {kept} alone"
        )
        if self.group.files and epoch > self._listed_epoch:
            self.demand(
                is_quorum(members, kept),
                "leaders",
                f"epoch {epoch} stands by the list of {node.sid}, and is kept by {kept} alone",
            )
            if not same_voters(self.membership, members):
                self.group.count("edited lists serve")
            self.membership, self._listed_epoch = members, epoch

    # ---- deliveries

    def delivered(self, node: Node, since: int) -> None:
        """`node.applied` has grown from `since` on; 0: it is another."""
        mine, history = node.applied, self.history
        common = min(len(mine), len(history))
        if mine[since:common] != history[since:common]:
            at = next(n for n in range(since, common) if mine[n] != history[n])
            self.demand(
                False,
                "history",
                f"transaction {at} is {text(mine[at][0])} {mine[at][1]!r} on server {node.sid},"
                f" {text(history[at][0])} {history[at][1]!r} elsewhere",
            )
        for txn in mine[len(history) :]:
            self._first_delivery(node, txn)

    def final(self, node: Node, zxid: int) -> None:
        """A learner could write its tree up to `zxid`, before UPTODATE."""
        if rows := node.disk.above(node.delivered, zxid):
            self.group.count("final before UPTODATE")
            have = {sid for sid, disk in self.group.volumes() if disk.holds(rows[-1])}
            is_of_a_leader = epoch_of(rows[-1][0]) == node.disk.accepted and self._is_quorum(have)
            self.demand(
                is_of_a_leader or rows[-1] in self.history,
                "future",
                f"{text(zxid)} is final on {node.sid}, but no established leader has committed it",
            )

    def _first_delivery(self, node: Node, txn: Txn) -> None:
        zxid, body = txn
        before = self.history[-1][0] if self.history else 0
        self.demand(zxid > before, "history", f"{text(zxid)} after {text(before)}")
        self.history.append(txn)
        self.group.guarantees.committed(node, txn)
        if node.role is ServerState.FOLLOWING and node.sid in self.group.committing_early:
            self.group.count("first deliveries by followers")
            self._delivered_early[node.sid] = txn
        have = {sid for sid, disk in self.group.volumes() if disk.holds(txn)}
        self.demand(
            self._is_quorum(have), "future", f"{text(zxid)} on {node.sid}, durable at {have} alone"
        )
        configuration = last_configuration([txn])
        if configuration is not None:
            self.group.count("reconfigurations")
            self.membership = configuration
            self.demand(
                self._is_quorum(have),
                "configurations",
                f"{text(zxid)} is committed, and durable at {have} alone",
            )
        self._session(zxid, body)

    def _session(self, zxid: int, raw: bytes) -> None:
        body = read_body(raw)
        if body is None:
            return
        where = f"{raw!r} at {text(zxid)}"
        closes_again = body.kind is Body.CLOSE and body.connection  # no owner is checked
        if body.kind is Body.CREATE and body.session in self.group.ledger.revived:
            self._ended.discard(body.session)
        if body.kind not in (Body.ERROR, Body.MOVED) and not closes_again:
            self.demand(body.session not in self._ended, "sessions", f"{where}, after its end")
        if body.kind is Body.CLOSE:
            self._ended.add(body.session)
        if body.connection:
            self.group.ledger.committed(zxid, body)
        elif body.base:
            key = (body.session, body.base)
            before = self._last.get(key, body.base - 1)
            self.demand(body.cxid == before + 1, "sessions", f"{where}, after cxid {before}")
            self._last[key] = body.cxid

    # ---- configurations

    def activated(self, node: Node, membership: Membership) -> None:
        """A server uses a configuration from now on."""
        if counter_of(membership.version) and membership.version != self._given_version:
            self._activated.add(membership.version)
            self.group.count("configurations activated")

    def all_activated_are_committed(self) -> None:
        """At the end, when every server has the whole history."""
        lost = self._activated - {zxid for zxid, _ in self.history}
        self.demand(not lost, "configurations", f"activated, and lost: {sorted(map(text, lost))}")

    # ---- what is told

    def proposed(self, txns: Sequence[Txn]) -> None:
        for zxid, body in txns:
            first = self._bodies.setdefault(zxid, body)
            self.demand(first == body, "leaders", f"two transactions are {text(zxid)}")

    def notifies(self, node: Node, to_sid: int, said: Notification) -> None:
        """To those who do not vote any old vote may go."""
        second, pair = self.group.now // 1000, (node.sid, to_sid)
        of, votes = self._votes.get(pair, (second, 0))
        votes = votes + 1 if of == second else 1
        self._votes[pair] = (second, votes)
        self.demand(votes <= VOTES_A_SECOND, "quiet", f"{node.sid} floods {to_sid} with votes")
        own = said.leader == node.sid and said.state is ServerState.LOOKING
        if own and said.zxid >= 0 and to_sid in self.voters:
            disk = node.disk
            self.demand(
                (said.zxid, said.peer_epoch) == (disk.end(), disk.current),
                "durable",
                f"{node.sid} votes for itself with {text(said.zxid)} and epoch {said.peer_epoch},"
                f" its disk has {text(disk.end())} and {disk.current}",
            )

    def acknowledges(self, node: Node, last: int) -> None:
        self.demand(
            node.disk.end() >= last, "durable", f"{node.sid} acknowledges {text(last)} too early"
        )

    def sends(self, node: Node, conn: Conn, packets: Sequence[Packet]) -> None:
        for packet in packets:
            if packet[0] in _TELLS:
                self._tells(node, conn, packet)
            if packet[0] in _COUNTED:
                self.group.count(name(packet[0]))

    def _tells(self, node: Node, conn: Conn, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        sid, disk = node.sid, node.disk
        promised = self._promised.get(sid, 0)
        if kind == Kind.LEADER_INFO:
            conn.epoch = epoch_of(zxid)
            self.demand(disk.accepted >= conn.epoch, "durable", f"{sid} opens {conn.epoch} early")
            self._promised[sid] = max(promised, conn.epoch)
        elif kind == Kind.NEW_LEADER:
            kept = disk.current >= epoch_of(zxid)
            self.demand(kept, "durable", f"{sid} leads in {epoch_of(zxid)} too early")
        elif kind == Kind.ACK and not counter_of(zxid):
            epoch = epoch_of(zxid)
            self.demand(disk.current >= epoch, "durable", f"{sid} follows in {epoch} too early")
            self.demand(epoch >= promised, "promises", f"{sid} follows {epoch} after {promised}")
            early = self._delivered_early.get(sid)
            if early is not None and epoch_of(early[0]) == epoch:
                self.demand(disk.holds(early), "rejoins", f"{sid} follows without {text(early[0])}")
        elif kind in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO):
            accepted = epoch_of(zxid)
            self.demand(
                accepted >= promised, "promises", f"{sid} has {accepted}, promised was {promised}"
            )
        elif kind == Kind.ACK_EPOCH:
            epoch = conn.epoch
            self.demand(disk.accepted >= epoch, "durable", f"{sid} promises {epoch} too early")
            self.demand(epoch >= promised, "promises", f"{sid} promises {epoch} after {promised}")
            self._promised[sid] = epoch
            if read_int(data, "ACKEPOCH") != -1:
                to = self._promises.setdefault((sid, epoch), conn.id)
                self.demand(to == conn.id, "promises", f"{sid} promises {epoch} a second time")

    # ---- syncs

    def synced(self, node: Node, zxid: int, floor: int, epoch: int) -> None:
        """`zxid`: what the answer waits for at a front-end; `floor`: what was told before."""
        there = min(node.delivered, zxid)
        self.demand(
            there >= floor,
            "syncs",
            f"{node.sid} in epoch {epoch} is at {text(there)}, {text(floor)} was told before",
        )


def is_quorum(membership: Membership, sids: set[int]) -> bool:
    """By words of the documentation, not by the core's own verifiers."""
    voters = {line.id for line in membership.voters()}
    if not membership.groups:
        return 2 * len(voters & sids) > len(voters)
    weight = {sid: membership.weights.get(sid, 1) for sid in voters}
    groups = [[sid for sid in group if weight[sid]] for group in membership.groups.values()]
    won = [
        group
        for group in groups
        if 2 * sum(weight[sid] for sid in group if sid in sids) > sum(weight[s] for s in group)
    ]
    return 2 * len(won) > sum(bool(group) for group in groups)


def same_voters(one: Membership, other: Membership) -> bool:
    return {line.id for line in one.voters()} == {line.id for line in other.voters()}


_TELLS = frozenset(
    {
        Kind.LEADER_INFO,
        Kind.NEW_LEADER,
        Kind.ACK,
        Kind.FOLLOWER_INFO,
        Kind.OBSERVER_INFO,
        Kind.ACK_EPOCH,
    }
)
_COUNTED = frozenset({Kind.DIFF, Kind.TRUNC, Kind.SNAP, Kind.NEW_LEADER, Kind.UP_TO_DATE})
