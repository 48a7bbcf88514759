"""Validates requests against the tree as the last transaction will leave it.

    tree on disk <= durable <= zxid

Most of what was prepared is not in the tree's file yet. The state keeps those changes in memory and
reads everything else from the file; when the file has moved on, they are forgotten bit by bit.
"""

from __future__ import annotations

import gc
from collections import deque
from time import monotonic, time
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import ACCEPT, HOLD, HOLD_MULTIS
from zkd.base.bus.txns import BODY, ERR, ZXID
from zkd.base.jute import txn as jute
from zkd.base.jute.protocol import Op
from zkd.config.derived import tree_settings
from zkd.server.peer.frontend_link import Conn
from zkd.server.peer.tenants import PeerTenants
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.telemetry.logs.malformed import MalformedRequests
from zkd.tree.acl import Limits
from zkd.tree.containers import ContainerManager, ContainerSettings
from zkd.tree.prepare import Preparer
from zkd.tree.state import TreeState
from zkd.tree.wall_clock import WallClock

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.plugins.auth import AuthRegistry
    from zkd.server.peer.metrics import PeerMetrics
    from zkd.server.peer.sessions import Sessions
    from zkd.telemetry.logs import Log

HOLD_SHARE: Final = 4
"""Large multis are held while changes take a fourth of `cache.bytes`, other writes while they take
half as much again."""
RELEASE_PATHS: Final = 32
"""This many changed paths that are on disk now are forgotten between two looks at the clock."""
RELEASE_S: Final = 0.00005
"""How long that takes in one iteration of the loop while few changes are in memory."""
RELEASE_MAX_S: Final = 0.003
"""How long it takes when writes are held because of them."""
READER_CACHE_BYTES: Final = 4 << 20
DIGESTS_MAX: Final = 1024
DIGEST_EVERY: Final = 128
"""One digest of 128 transactions is kept for the word `hash` (server/DataTree.java)."""


def writes_at(pinned_bytes: int, cache_bytes: int) -> int:
    """ACCEPT, HOLD_MULTIS or HOLD: who imports many znodes waits before all others have to."""
    held = cache_bytes // HOLD_SHARE
    if pinned_bytes < held:
        return ACCEPT
    return HOLD_MULTIS if pinned_bytes < held + held // 2 else HOLD


def release_s(pinned_bytes: int, cache_bytes: int) -> float:
    """How long changes that are on disk are forgotten in one iteration of the loop."""
    share = min(HOLD_SHARE * pinned_bytes / cache_bytes, 1.0)
    return max(RELEASE_S, RELEASE_MAX_S * share)


class Validator:
    """The tree's state, and the transactions that were prepared against it."""

    def __init__(
        self,
        config: Config,
        log: Log,
        registry: AuthRegistry,
        sessions: Sessions,
        metrics: PeerMetrics,
    ) -> None:
        self._config = config
        self._log = log
        self._malformed = MalformedRequests(log)
        self.registry = registry
        self._sessions = sessions
        self._metrics = metrics
        self.settings = tree_settings(config)
        self.tenants = PeerTenants(config, log, metrics)
        self.tree: TreeState | None = None
        """None while it is loaded."""
        self.zxid = 0
        """Of the last transaction that was prepared."""
        self.batch: list[tuple[Any, ...]] = []
        """Transactions that were prepared and not handed on yet (zkd/base/bus/txns.py)."""
        self.handing_at = 0.0
        """When the last of them began to be handed on."""
        self.backlog = False
        """The tree's state has more to forget that is on disk now."""
        self.digests: deque[tuple[int, int]] = deque(maxlen=DIGESTS_MAX)
        """Zxids, and the tree's digest after each."""
        self._has_dropped = False
        self._clock = WallClock(int(monotonic() * 1000), int(time() * 1000))

    # -- the tree's state ----------------------------------------------------------------------

    def open_tree(self) -> TreeReader:
        """The tree on disk."""
        config = self._config
        began = monotonic()
        tree = open_tree(
            config.data_dir,
            config.data_log_dir,
            cache_bytes=READER_CACHE_BYTES,
            on_damage=self._metrics.damaged,
        )
        self._metrics.tree_opened(monotonic() - began)
        return tree

    def state_over(self, base: TreeReader) -> TreeState:
        """A state without changes of its own."""
        config = self._config
        cache_bytes = config.cache_bytes // (config.frontends + 1) // 2
        return TreeState(base, cache_bytes=cache_bytes, settings=self.settings)

    def begin(self, base: TreeReader, tree: TreeState, zxid: int, took_s: float) -> None:
        """Validate against this state from now on, which is that at `zxid`."""
        config = self._config
        self.tree = tree
        self.zxid = zxid
        self.preparer = Preparer(tree, self.settings, self.registry)
        self.preparer.on_defect = self._log_defect
        self.preparer.on_bad_form = self._malformed.report
        self._limit_acls()
        self.containers = ContainerManager(
            ContainerSettings(
                config.container_check_interval,
                config.container_max_per_minute,
                config.container_max_never_used_interval,
            ),
            self.settings,
            int(monotonic() * 1000),
            self._clock,
        )
        owners = base.ephemeral_owners()
        for owner, _ in owners:
            if owner > 0 and owner not in tree.sessions:  # a negative one may be a TTL of 3.5.3
                tree.lost_sessions.add(owner)
        self.tenants.use(tree.tenants)
        self._metrics.loaded(sum(count for _, count in owners), tree, zxid, took_s)
        if self._has_dropped:  # the earlier state has cycles, and this one has little in its cache
            gc.collect()

    def reloaded(self) -> None:
        """Apply the limits of the configuration, which has been read again."""
        self.tenants.configure()
        if self.tree is not None:
            self._limit_acls()

    def _limit_acls(self) -> None:
        config = self._config
        self.preparer.limit_acls(Limits(config.acl_limit_entries, config.acl_limit_bytes))

    def drop(self) -> None:
        """The state is not what the log says: there is none until `begin`."""
        if self.tree is not None:
            base = self.tree.base
            self.tree = None
            self._has_dropped = True
            self.tenants.use(None)
            assert isinstance(base, TreeReader)
            base.close()

    def rebase(self) -> None:
        """The tree on disk has moved on: read from there, keep only what is above."""
        assert self.tree is not None
        old = self.tree.base
        self.tree.rebase(self.open_tree())
        self.backlog = True
        assert isinstance(old, TreeReader)
        old.close()

    def release(self) -> None:
        """Forget changes that are on disk now: the more memory they take, the longer at a time."""
        tree = self.tree
        if tree is None:
            return
        until = monotonic() + release_s(tree.pinned_bytes, self._config.cache_bytes)
        self.backlog = tree.release(RELEASE_PATHS)
        while self.backlog and monotonic() < until:
            self.backlog = tree.release(RELEASE_PATHS)

    def writes(self) -> int:
        """What front-ends may do with writes, by the memory that changes take."""
        assert self.tree is not None
        return writes_at(self.tree.pinned_bytes, self._config.cache_bytes)

    # -- transactions --------------------------------------------------------------------------

    def prepare(
        self,
        launch: int,
        number: int,
        xid: int,
        op: int,
        payload: Any,
        session: int,
        identities: Any,
    ) -> tuple[Any, ...]:
        """Make one transaction that no client's ordinary request asked for."""
        self.zxid += 1
        err, body, effects, results = self.preparer.prepare(
            op, payload, session, xid, identities, self.zxid, int(time() * 1000)
        )
        txn = (self.zxid, launch, number, xid, err, body, effects, results)
        self.batch.append(txn)
        return txn

    def delete_containers(self, now: float) -> None:
        """Delete containers and TTL nodes whose time has come."""
        assert self.tree is not None
        for path in self.containers.due(self.tree, int(now * 1000), int(time() * 1000)):
            request = self.containers.request(path)
            self.prepare(0, 0, 0, Op.DELETE_CONTAINER, request, 0, ())

    def take_batch(self) -> list[tuple[Any, ...]]:
        """The transactions that have been prepared since the last call, to be handed on now."""
        self.handing_at = monotonic()
        batch, self.batch = self.batch, []
        self._note_digest(batch)
        return batch

    def _note_digest(self, batch: list[tuple[Any, ...]]) -> None:
        """Keep one digest of many, for the word `hash`: every server keeps it at the same zxid."""
        first: int = batch[0][ZXID]
        at: int = batch[-1][ZXID] // DIGEST_EVERY * DIGEST_EVERY
        if at < first:
            return
        place = at - first
        while place >= 0:
            txn = batch[place]
            if txn[ERR] == 0:
                body: bytes = txn[BODY]
                if self.settings.digest_enabled and len(body) > jute.HEADER_BYTES:
                    self.digests.append((at, int.from_bytes(body[-8:], "big")))
                return
            place -= 1

    def _log_defect(self, defect: BaseException, op: int, session: int) -> None:
        self._log.exception(
            "request.failed", defect, session=hex(session & (1 << 64) - 1), opcode=op
        )

    def log_refusals(self) -> None:
        """Log the requests that were refused by a quota, a tenant's key or a limit of ACLs, or
        whose transaction would have been too large to be read again."""
        while self.preparer.acl_refusals:
            long_acl = self.preparer.acl_refusals.popleft()
            self._log.warning(
                "request.refused",
                session=hex(long_acl.session & (1 << 64) - 1),
                path=long_acl.path,
                key=long_acl.key,
                limit=long_acl.limit,
            )
        for session, path, reason in self.preparer.tenant_refusals:
            self.tenants.refused(session, path, reason)
        self.preparer.tenant_refusals.clear()
        while self.preparer.refusals:
            refusal = self.preparer.refusals.popleft()
            conn = self._sessions.owners.get(refusal.session)
            self._log.warning(
                "request.too_large",
                session=hex(refusal.session & (1 << 64) - 1),
                frontend=conn.link.name if isinstance(conn, Conn) else "",
                connection=conn.number if isinstance(conn, Conn) else 0,
                opcode=refusal.op,
                path=refusal.path,
                bytes=refusal.size,
            )
        while self.preparer.quota_exceeded:
            over = self.preparer.quota_exceeded.popleft()
            self._log.warning(
                "quota.exceeded",
                per=over.prefix,
                session=hex(over.session & (1 << 64) - 1),
                path=over.path,
                quota=over.prefix,
                hard=over.hard,
            )
            if over.hard:
                namespace = over.prefix.split("/")[1]
                self._metrics.counter_set("quota_exceeded_error_per_namespace").add(namespace)
