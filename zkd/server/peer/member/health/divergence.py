"""Detects and repairs a member whose tree differs from the trees of the other members.

A learner compares the leader's digest with its own tree's: once before it serves, and then before
it logs each proposal. After a mismatch the learner stops serving, notifies the leader, and gets a
snapshot from a leader whose digest a quorum shares (`zkd/zab/leading/learners.py`). The mismatch is
recorded in dataDir/diverged.json, which becomes `diverged-ZXID.json` after the repair.

If a leader's digests do not match its own snapshot, another snapshot cannot help. A learner is
therefore repaired once per epoch, and later mismatches are only counted, as in Apache ZooKeeper.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from zkd.base.jute.quorum import Kind, differs, encode
from zkd.base.system.files import replace_bytes
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.validator import Validator
from zkd.telemetry.logs import Log
from zkd.tree import effects as fx
from zkd.tree.state import Applied
from zkd.zab import outputs as o
from zkd.zab.learning.learner import Learner
from zkd.zab.peer import QuorumPeer

OPEN_NAME = "diverged.json"
WITH_A_PATH = frozenset({fx.CREATED, fx.DELETED, fx.CHANGED, fx.ACL, fx.STAT})


class Divergence:
    """Tracks whether this server's tree may be wrong, and ends the role after a digest mismatch."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        data_dir: Path,
        driver: Driver,
        links: QuorumLinks,
        validator: Validator,
        metrics: PeerMetrics,
        restart_core: Callable[[str], None],
    ) -> None:
        """Load any unresolved digest mismatch. `restart_core` takes the reason for a restart."""
        self._loop = loop
        self._log = log
        self._driver = driver
        self._links = links
        self._validator = validator
        self._metrics = metrics
        self._restart_core = restart_core
        self.path = data_dir / OPEN_NAME
        self.sound = True
        """False once a quorum has agreed on a digest that differs from this server's."""
        self.doubts: int | None = None
        """The ID of the leader whose digest differed from this server's; None once resolved."""
        self._healed_in = -1
        """The epoch in which a snapshot has last repaired the tree."""
        self._counter = metrics.counter("zkd_divergences_total")
        self._read()

    def _read(self) -> None:
        """Load the unresolved digest mismatch, if any, from diverged.json."""
        try:
            kept = json.loads(self.path.read_text())
            self.sound, self.doubts = bool(kept["sound"]), kept["leader"]
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError) as e:
            self.sound = False
            self._log.warning("member.diverged_unreadable", path=str(self.path), error=str(e))

    @property
    def suspected(self) -> bool:
        """Whether the tree is wrong or may be wrong."""
        return not self.sound or self.doubts is not None

    # -- a learner -----------------------------------------------------------------------------

    def fences(self, applied: Applied) -> bool:
        """Handle a wrong digest after the transaction `applied`. Return True to stop serving."""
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
        paths = sorted({str(e[fx.PATH]) for e in applied.effects if e[fx.KIND] in WITH_A_PATH})
        self._keep(applied.zxid, told=f"{there:016x}", here=f"{here:016x}", paths=paths)
        self._loop.call_soon(self._leave, core, role, applied.zxid, here)
        return True

    def _leave(self, core: QuorumPeer, role: Learner, zxid: int, digest: int) -> None:
        """Report a digest mismatch to the leader, and restart the Zab core, even if the role has
        ended: the mismatch has blocked all disk writes, and only a new core unblocks them."""
        if self._driver.core is not core:
            return
        link = self._links.by_number.get(role.conn or 0)
        if link is not None and role.conn is not None:
            if not role.observer:
                link.send(encode(Kind.DIFFERS, zxid, differs(digest)))
            self._links.close(o.Close(role.conn, "the trees differ"))
        self._restart_core(f"the tree differs from the tree of server {role.leader}")

    # -- a leader ------------------------------------------------------------------------------

    def outvoted(self, reason: str) -> None:
        """Record that a quorum agrees on a tree that differs from this leader's tree."""
        self.sound = False
        self._keep(self._validator.zxid, reason=reason)

    # -- the evidence --------------------------------------------------------------------------

    def _keep(self, zxid: int, **details: Any) -> None:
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
            **details,
            "last_kept_digest": [hex(agreed[0]), f"{agreed[1]:016x}"] if agreed else None,
        }
        self._log.error("member.diverged", kept=str(self.path), **evidence)
        text = json.dumps(evidence, indent=2) + "\n"
        try:
            replace_bytes(self.path, text.encode(), sync="content and name")
        except OSError as e:
            self._log.error("member.diverged_not_kept", path=str(self.path), error=str(e))

    def healed(self, zxid: int) -> None:
        """Clear a recorded digest mismatch, because a snapshot has replaced the tree."""
        if self.suspected:
            core = self._driver.core
            role = core.role if core is not None else None
            self._healed_in = role.epoch if isinstance(role, Learner) else -1
            self._over(zxid, "a snapshot has replaced the tree")

    def serves(self, committed: int) -> None:
        """Clear a recorded digest mismatch when this server serves again. Its tree matches the
        current leader's, so the fault lay with the earlier leader."""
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
