"""Validates requests against the tree as the last prepared transaction will leave it.

The changes of recent transactions are kept in memory, and everything else is read from the tree
file. Once storage has written changes to that file, they are freed a few at a time.
"""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import Mapping
from time import monotonic, thread_time, time
from typing import Any, Final

from zkd.base.bus.messages import ACCEPT, HOLD, HOLD_MULTIS, Txn
from zkd.base.bus.txns import BODY, ERR, ZXID
from zkd.base.defects import DEFECTS
from zkd.base.jute import txn as jute
from zkd.base.jute.protocol import WHY, Op
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.plugins.auth import AuthRegistry
from zkd.server.peer.growth import GrowthLimit
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.sessions import Conn, SessionTable
from zkd.server.peer.tenants import PeerTenants
from zkd.storage.treefile.prefetch import Prefetcher
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.telemetry.logs import Log
from zkd.telemetry.logs.malformed import MalformedRequests
from zkd.tree import dry_run
from zkd.tree.acl import AclLimits
from zkd.tree.containers import ContainerManager, ContainerSettings, WallClock
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.prepare import Preparer
from zkd.tree.state import TreeState

HOLD_SHARE: Final = 4
"""Large multis are delayed while the changes not yet in the tree file exceed `cache.bytes` /
HOLD_SHARE. All writes are delayed while those changes exceed 1.5 times that limit."""
RELEASE_PATHS: Final = 32
"""The number of changed znodes that are freed from memory between two checks of the clock."""
RELEASE_S: Final = 0.00005
"""The minimum time per loop iteration for freeing changes that the tree file already has."""
RELEASE_MAX_S: Final = 0.003
"""The maximum time per loop iteration for freeing changes that the tree file already has."""
READER_CACHE_BYTES: Final = 4 << 20
DIGESTS_MAX: Final = 1024
DIGEST_EVERY: Final = 128
"""The interval in zxids at which digests are kept for the command `hash` (`DataTree.java`)."""


def writes_at(pinned_bytes: int, cache_bytes: int) -> int:
    """Return whether front-ends accept all writes (ACCEPT), delay large multis (HOLD_MULTIS) or
    delay all writes (HOLD). The answer depends on the share of `cache_bytes` that the tree's
    changes in memory occupy (`pinned_bytes`). Multis are delayed first, to slow bulk imports."""
    held = cache_bytes // HOLD_SHARE
    if pinned_bytes < held:
        return ACCEPT
    return HOLD_MULTIS if pinned_bytes < held + held // 2 else HOLD


def release_s(pinned_bytes: int, cache_bytes: int) -> float:
    """Return the seconds for one round of freeing tree changes; longer if they use more memory."""
    share = min(HOLD_SHARE * pinned_bytes / cache_bytes, 1.0)
    return max(RELEASE_S, RELEASE_MAX_S * share)


DRY_SHARE: Final = 0.1
"""The share of a core for dry runs. A short question can cost as much as a write of a large ACL."""
DRY_CREDIT_S: Final = 2.0
"""How far ahead that share may be spent: a burst delays writes by at most 0.2 s."""


class Validator:
    """Holds the tree against which writes are validated, and the batch of new transactions."""

    def __init__(
        self,
        config: Config,
        log: Log,
        registry: AuthRegistry,
        sessions: SessionTable,
        metrics: PeerMetrics,
    ) -> None:
        self._config = config
        self._dry_paid_at = 0.0
        """The time by which the dry runs so far are within DRY_SHARE."""
        self._log = log
        self._malformed = MalformedRequests(log)
        self.registry = registry
        self._sessions = sessions
        self._metrics = metrics
        self.settings = tree_settings(config)
        self.tenants = PeerTenants(config, log, metrics)
        self.growth = GrowthLimit(config.my_id or 0, log, metrics)
        self.tree: TreeState | None = None
        """The tree after the last prepared transaction; None while it is being loaded."""
        self.zxid = 0
        """The zxid of the last prepared transaction."""
        self.batch: list[Txn] = []
        """The prepared transactions that are not submitted for logging yet."""
        self.submitted_at = 0.0
        """When the last batch was submitted for logging, by the monotonic clock."""
        self.backlog = False
        """Whether memory holds changes that are already in the tree file and can be freed."""
        self.digests: deque[tuple[int, int]] = deque(maxlen=DIGESTS_MAX)
        """Recent zxids, with the tree's digest after each."""
        self.prefetcher = Prefetcher()
        self._has_dropped = False
        self._clock = WallClock(int(monotonic() * 1000), int(time() * 1000))

    # -- the tree's state ----------------------------------------------------------------------

    def open_tree(self) -> TreeReader:
        """Open a reader of the tree file, and record how long that took."""
        config = self._config
        began = monotonic()
        tree = open_tree(
            config.data_dir,
            config.data_log_dir,
            cache_bytes=READER_CACHE_BYTES,
            on_damage=self._metrics.damaged,
        )
        self._metrics.tree_opened(monotonic() - began)
        tree.prefetch_with(self.prefetcher)
        return tree

    def state_over(self, base: TreeReader) -> TreeState:
        """Return a tree state that reads from `base` and has no changes yet."""
        config = self._config
        cache_bytes = config.cache_bytes // (config.frontends + 1) // 2
        tree = TreeState(base, cache_bytes=cache_bytes, settings=self.settings)
        tree.has_views = True  # the effects only go to the bus
        return tree

    def begin(self, base: TreeReader, tree: TreeState, zxid: int, took_s: float) -> None:
        """Start validating against `tree`, loaded from `base` up to `zxid` in `took_s`."""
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
        if self._has_dropped:  # the old preparer has cycles, and this state's cache is still small
            gc.collect()

    def reloaded(self) -> None:
        """Apply the tenants and the ACL limits after a reload of the configuration."""
        self.tenants.configure()
        if self.tree is not None:
            self._limit_acls()

    def _limit_acls(self) -> None:
        config = self._config
        self.preparer.operations.limit_acls(
            AclLimits(config.acl_limit_entries, config.acl_limit_bytes)
        )

    def drop(self) -> None:
        """Discard the tree, and close the tree file. `tree` is None until the next `begin`."""
        if self.tree is not None:
            base = self.tree.nodes.base
            self.tree = None
            self._has_dropped = True
            self.tenants.use(None)
            self.growth.end()
            assert isinstance(base, TreeReader)
            base.close()

    def tree_sessions(self) -> Mapping[int, int]:
        """Return the tree's sessions with their timeouts; empty while the tree is being loaded."""
        return {} if self.tree is None else self.tree.sessions

    def rebase(self) -> None:
        """Reopen the tree file at its newest version, so that `release` can free older changes."""
        assert self.tree is not None
        old = self.tree.nodes.base
        self.tree.nodes.rebase(self.open_tree())
        self.backlog = True
        assert isinstance(old, TreeReader)
        old.close()

    def release(self) -> None:
        """Free in-memory changes that have reached the tree file, for a limited time."""
        tree = self.tree
        if tree is None:
            return
        until = monotonic() + release_s(tree.nodes.pinned_bytes, self._config.cache_bytes)
        self.backlog = tree.nodes.release(RELEASE_PATHS)
        while self.backlog and monotonic() < until:
            self.backlog = tree.nodes.release(RELEASE_PATHS)

    def writes(self) -> int:
        """Return whether front-ends must delay writes, given the memory used by tree changes."""
        assert self.tree is not None
        return writes_at(self.tree.nodes.pinned_bytes, self._config.cache_bytes)

    # -- transactions --------------------------------------------------------------------------

    def prefetch(self, writes: list[list[str]]) -> None:
        """Have the disk read in parallel what a batch will look up: some paths for each write.
        Call this only while `prefetcher` has credit."""
        assert self.tree is not None
        nodes = self.tree.nodes
        missing = {path: None for paths in writes for path in paths if not nodes.is_in_memory(path)}
        self.prefetcher.credit -= max(len(writes), len(missing))
        if len(missing) > 1:
            self.prefetcher.fetch_all(missing)

    def prepare(
        self,
        launch: int,
        number: int,
        xid: int,
        op: int,
        payload: Any,
        session: int,
        identities: Any,
    ) -> Txn:
        """Turn one request into a transaction, add that to the batch, and return it."""
        self.zxid += 1
        err, body, effects, results = self.preparer.prepare(
            op, payload, session, xid, identities, self.zxid, int(time() * 1000)
        )
        txn = (self.zxid, launch, number, xid, err, body, effects, results)
        self.batch.append(txn)
        return txn

    def decide(self, sync: bytes, session: int, identities: Any) -> bytes | None:
        """Return the decision on the question of `why` in a sync; None for an ordinary sync, and
        if such questions have used up their share of the time."""
        if WHY not in sync or self._dry_paid_at > (now := monotonic()) + DRY_CREDIT_S:
            return None
        began = thread_time()
        try:
            defaults = DefaultAcls(self._config.default_acls)
            return dry_run.decide(sync, identities, self.preparer.operations, defaults)
        except DEFECTS as defect:
            self._log_defect(defect, Op.SYNC, session)
            return None
        finally:
            self._dry_paid_at = max(self._dry_paid_at, now) + (thread_time() - began) / DRY_SHARE

    def delete_containers(self, now: float) -> None:
        """Prepare the deletion of empty containers and expired TTL nodes."""
        assert self.tree is not None
        for path in self.containers.due(self.tree, int(now * 1000), int(time() * 1000)):
            request = self.containers.request(path)
            self.prepare(0, 0, 0, Op.DELETE_CONTAINER, request, 0, ())

    def take_batch(self) -> list[Txn]:
        """Remove and return the prepared transactions. The caller must submit them."""
        self.submitted_at = monotonic()
        batch, self.batch = self.batch, []
        self._note_digest(batch)
        self.growth.prepared(self.zxid)
        return batch

    def _note_digest(self, batch: list[Txn]) -> None:
        """Keep the tree's digest for the batch's last zxid that is a multiple of DIGEST_EVERY."""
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
        self._log.exception("request.failed", defect, session=hexadecimal(session), opcode=op)

    def log_refusals(self) -> None:
        """Log the writes that were refused by a quota, a tenant's limit, or a size limit."""
        while self.preparer.refusals.acls:
            long_acl = self.preparer.refusals.acls.popleft()
            self._log.warning(
                "request.refused",
                session=hexadecimal(long_acl.session),
                path=long_acl.path,
                key=long_acl.key,
                limit=long_acl.limit,
            )
        for session, path, reason in self.preparer.refusals.tenants:
            self.tenants.refused(session, path, reason)
        self.preparer.refusals.tenants.clear()
        while self.preparer.refusals.too_large:
            refusal = self.preparer.refusals.too_large.popleft()
            conn = self._sessions.owners.get(refusal.session)
            self._log.warning(
                "request.too_large",
                session=hexadecimal(refusal.session),
                frontend=conn.link.name if isinstance(conn, Conn) else "",
                connection=conn.number if isinstance(conn, Conn) else 0,
                opcode=refusal.op,
                path=refusal.path,
                bytes=refusal.size,
            )
        while self.preparer.refusals.quotas:
            over = self.preparer.refusals.quotas.popleft()
            self._log.warning(
                "quota.exceeded",
                per=over.prefix,
                session=hexadecimal(over.session),
                path=over.path,
                quota=over.prefix,
                hard=over.hard,
            )
            if over.hard:
                namespace = over.prefix.split("/")[1]
                self._metrics.counter_set("quota_exceeded_error_per_namespace").add(namespace)
