"""Detection and repair of a member whose tree differs from the trees of the other members.

Each proposal carries the digest of the leader's tree after it. A learner that serves compares it
with its own tree's before the proposal goes to the log, and before it serves it compares the digest
of the last transaction. If they differ it serves nobody from then on, tells the leader, and comes
back with a snapshot of a leader with whom a quorum agrees: who is wrong is decided there
(`zkd/zab/leading/disputes.py`). What was found is kept in dataDir: `diverged.json` until the
snapshot is installed, so that a restart forgets nothing, then `diverged-ZXID.json`.

A leader whose digests do not fit its own snapshot cannot be helped by another one: in one epoch
this happens once, later differences are only counted, as Apache ZooKeeper does with all of them.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zkd.base.jute.quorum import Kind, differs, encode
from zkd.base.system.files import replace_bytes
from zkd.tree import effects as fx
from zkd.zab import outputs as o
from zkd.zab.learning.learner import Learner

if TYPE_CHECKING:
    import asyncio
    from pathlib import Path

    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.network import Network
    from zkd.server.peer.metrics import PeerMetrics
    from zkd.server.peer.validator import Validator
    from zkd.telemetry.logs import Log
    from zkd.tree.apply import Applied
    from zkd.zab.peer import QuorumPeer

OPEN_NAME = "diverged.json"
WITH_A_PATH = frozenset({fx.CREATED, fx.DELETED, fx.CHANGED, fx.ACL, fx.STAT})


class Divergence:
    """Whether this server's tree is believed, and what is done if it is not."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        data_dir: Path,
        driver: Driver,
        network: Network,
        validator: Validator,
        metrics: PeerMetrics,
        begin_anew: Callable[[str], None],
    ) -> None:
        """`begin_anew`: leave the present role, and why."""
        self._loop = loop
        self._log = log
        self._driver = driver
        self._network = network
        self._validator = validator
        self._metrics = metrics
        self._begin_anew = begin_anew
        self.path = data_dir / OPEN_NAME
        self.sound = True
        """False: a quorum has said that this server's tree is wrong."""
        self.doubts: int | None = None
        """The leader whose tree was another."""
        self._healed_in = -1
        """The epoch in which a snapshot was installed because of this."""
        self._counter = metrics.counter("zkd_divergences_total")
        self._read()

    def _read(self) -> None:
        """What an earlier launch has left to be done."""
        try:
            kept = json.loads(self.path.read_text())
            self.sound, self.doubts = bool(kept["sound"]), kept["leader"]
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError) as e:
            self.sound = False
            self._log.warning("member.diverged_unreadable", path=str(self.path), error=str(e))

    # -- a learner -----------------------------------------------------------------------------

    def fences(self, applied: Applied) -> bool:
        """The tree differs after this transaction. Does this server stop serving?"""
        core, tree = self._driver.core, self._validator.tree
        assert tree is not None
        if core is None or not isinstance(core.role, Learner) or not core.serving:
            return False
        if not tree.digest_known:
            return False
        role = core.role
        if role.epoch == self._healed_in:
            self._log.error(
                "member.digests_unusable",
                per="epoch",
                leader=role.leader,
                zxid=hex(applied.zxid),
                reason="the leader's digests do not match its own snapshot either; further "
                "mismatches are only counted",
            )
            return False
        there, here = applied.digest, tree.digest
        self.doubts = role.leader
        paths = sorted({str(e[1]) for e in applied.effects if e[0] in WITH_A_PATH})
        self._keep(applied.zxid, told=f"{there:016x}", here=f"{here:016x}", paths=paths)
        self._loop.call_soon(self._leave, core, role, applied.zxid, here)
        return True

    def _leave(self, core: QuorumPeer, role: Learner, zxid: int, digest: int) -> None:
        """Notify the leader, and restart the core. The role may have ended, but the disk stays
        fenced as long as the core lives."""
        if self._driver.core is not core:
            return
        link = self._network.links.get(role.conn or 0)
        if link is not None and role.conn is not None:
            if not role.observer:
                link.send(encode(Kind.DIFFERS, zxid, differs(digest)))
            self._network.close(o.Close(role.conn, "the trees differ"))
        self._begin_anew(f"the tree differs from the tree of server {role.leader}")

    # -- a leader ------------------------------------------------------------------------------

    def outvoted(self, reason: str) -> None:
        """A quorum's trees are alike, and not like this leader's."""
        self.sound = False
        self._keep(self._validator.zxid, reason=reason)

    # -- what is kept --------------------------------------------------------------------------

    def _keep(self, zxid: int, **found: Any) -> None:
        self._counter.value += 1
        tree, digests = self._validator.tree, self._validator.digests
        if tree is not None:
            self._metrics.mismatches_before += tree.digest_mismatches
        agreed = digests[-1] if digests else None
        evidence = {
            "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "zxid": hex(zxid),
            "leader": self.doubts,
            "sound": self.sound,
            **found,
            "last_kept_digest": [hex(agreed[0]), f"{agreed[1]:016x}"] if agreed else None,
        }
        self._log.error("member.diverged", kept=str(self.path), **evidence)
        text = json.dumps(evidence, indent=2) + "\n"
        try:
            replace_bytes(self.path, text.encode(), sync="content and name")
        except OSError as e:
            self._log.error("member.diverged_not_kept", path=str(self.path), error=str(e))

    def healed(self, zxid: int) -> None:
        """A snapshot has taken the tree's place."""
        if not self.sound or self.doubts is not None:
            core = self._driver.core
            role = core.role if core is not None else None
            self._healed_in = role.epoch if isinstance(role, Learner) else -1
            self._over(zxid, "a snapshot has replaced the tree")

    def serves(self, committed: int) -> None:
        """This server serves. If something was open, another leader's tree is like this one: the
        last one's was wrong."""
        if self.doubts is not None:
            self._over(committed, "the tree matches the tree of the current leader")

    def _over(self, zxid: int, how: str) -> None:
        self.sound, self.doubts = True, None
        kept = self.path.with_name(f"diverged-{zxid:x}.json")
        self._log.warning("member.divergence_over", zxid=hex(zxid), how=how, kept=str(kept))
        try:
            self.path.replace(kept)
        except OSError as e:
            self._log.error("member.diverged_not_kept", path=str(self.path), error=str(e))
