"""The peer's metrics. Values that follow from its state are computed on demand."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

from zkd.server.child import Child
from zkd.server.peer.sessions import SessionTable
from zkd.storage.errors import RowDamaged
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.loop_stalls import Stalls
from zkd.telemetry.metrics.moments import Marks, known
from zkd.telemetry.metrics.registry import Dump, Metrics
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import KEEPER
from zkd.tree.state import TreeState
from zkd.zab.zxid import counter_of, epoch_of

ITERATIONS_MAX = 64
"""The number of event loop iterations that are buffered before the metrics are updated."""


class PeerMetrics(Metrics):
    def __init__(
        self,
        child: Child,
        log: Log,
        sessions: SessionTable,
        *,
        tree: Callable[[], TreeState | None],
        held: Callable[[], int],
    ) -> None:
        """Register the metrics. `tree` returns the tree, or None while it is being loaded. `held`
        returns the number of transactions that are submitted and not committed."""
        name = child.name
        super().__init__(name)
        self._child = child
        self._log = log
        self._sessions = sessions
        self._tree = tree
        self._held = held
        self.began = time.monotonic()
        self._zxid = 0
        self._prepared = 0
        self._tree_opened_s = 0.0
        self._ephemerals_before = 0
        """The number of ephemeral znodes in the tree file when the tree was loaded."""
        self._replayed = self._replayed_ttl = (0, 0)
        self.mismatches_before = 0
        """The number of digest mismatches in the trees that this process has discarded."""
        self.before_dump: list[Callable[[], None]] = []
        """Callbacks that update metrics before they are read."""
        self._prepare = self.summary("prep_process_time")
        self.stalls = Stalls(self, child.config, log)
        self._iterations: list[tuple[int, int, int, float, float, float]] = []
        """The event loop iterations not yet added to the metrics. Each is (last zxid, number of
        requests, time the front-end sent them in ms, start time, submit time, end time)."""
        self.marks = {name: Marks() for name in ("begun", "prepared", "committed")}
        """When transactions reached each stage, for the log of slow requests."""
        self._queued = self.summary("prep_processor_queue_size")
        self._queue_ms = self.summary("prep_processor_queue_time_ms")
        self._submit_ms = self.summary("proposal_process_time")
        self._closing = self.summary("close_session_prep_time")
        self._stale = self.counter("stale_sessions_expired")
        self._damages = self.counter("zkd_tree_damage_total")
        self._expired = self.counter_set("zkd_sessions_expired_total")
        self._expired.add("timeout", 0)  # a rate misses the first expiries of a new series
        self.accepting = False
        """Whether the server accepted writes when its metrics were last read."""
        self.gauge("zkd_accepting_writes", lambda: int(self.accepting))
        self.gauge("global_sessions", lambda: len(sessions))
        self.gauge("uptime", self.uptime_ms)
        of_tree = self._of_tree
        self.gauge("znode_count", partial(of_tree, lambda tree: tree.node_count))
        self.gauge("approximate_data_size", partial(of_tree, lambda tree: tree.data_bytes))
        self.gauge("ephemerals_count", partial(of_tree, self._ephemerals))
        self.gauge_set(
            "zkd_pinned_bytes", lambda: {name: of_tree(lambda tree: tree.nodes.pinned_bytes)}
        )
        self.gauge_set(
            "zkd_cache_bytes", lambda: {name: of_tree(lambda tree: tree.nodes.cached_bytes)}
        )
        self.gauge("zkd_keeper_stored", partial(of_tree, _has_keeper))
        self.gauge_set("zkd_queued_txns", lambda: {name: held()})
        for what in ("count", "bytes"):
            for kind, read in (("limit", self._quota_limits), ("usage", self._quota_usage)):
                self.gauge_set(f"quota_{what}_{kind}_per_namespace", partial(read, what))
        self.gauge_set("zkd_quota_used_percent", self._quota_percent)

    def _of_tree(self, read: Callable[[TreeState], int]) -> int:
        tree = self._tree()
        return read(tree) if tree is not None else 0

    def uptime_ms(self) -> int:
        return int((time.monotonic() - self.began) * 1000)

    # -- fed -----------------------------------------------------------------------------------

    def damaged(self, fault: RowDamaged) -> None:
        """Log and count a damaged row of the tree file."""
        self._damages.value += 1
        self._log.error("tree.damaged", per=fault.what, **fault.fields())

    def tree_opened(self, took_s: float) -> None:
        self._tree_opened_s = took_s

    def loaded(self, ephemerals: int, tree: TreeState, zxid: int, took_s: float) -> None:
        """Record that the tree was loaded up to `zxid`. `ephemerals`: the tree file's count."""
        self._zxid = zxid
        self._ephemerals_before = ephemerals
        self._replayed = (tree.ephemerals_created, tree.ephemerals_deleted)
        self._replayed_ttl = (tree.ttl_created, tree.ttl_deleted)
        self.summary("startup_snap_load_time").add(round(self._tree_opened_s * 1000))
        self.summary("dbinittime").add(round(took_s * 1000))

    def iterated(
        self, zxid: int, asked_ms: int, began: float, submitted_at: float, now: float
    ) -> None:
        """Record the timing of an event loop iteration that prepared transactions up to `zxid`. A
        front-end sent the last requests at `asked_ms`. The iteration started at `began`, submitted
        its batch for logging at `submitted_at`, and ended at `now`."""
        before, self._zxid = self._zxid, zxid
        if zxid != before:
            fresh = counter_of(zxid)
            if epoch_of(zxid) == epoch_of(before):
                fresh -= counter_of(before)
            if fresh > 0:
                self._iterations.append((zxid, fresh, asked_ms, began, submitted_at, now))
                if len(self._iterations) >= ITERATIONS_MAX:
                    self._count()

    def _count(self) -> None:
        """Add the buffered event loop iterations to the metrics."""
        iterations, self._iterations = self._iterations, []
        for zxid, _, _, began, submitted, _ in iterations:
            self.marks["begun"].add(zxid, began)
            self.marks["prepared"].add(zxid, submitted)
        counts = [count for _, count, _, _, _, _ in iterations]
        self._prepared += sum(counts)
        self._queued.add_all(counts)
        waited_ms = [max(0, int(began * 1000) - sent) for _, _, sent, began, _, _ in iterations]
        self._queue_ms.add_batches(waited_ms, counts)
        each_ms = [int((now - began) * 1000 / count) for _, count, _, began, _, now in iterations]
        self._prepare.add_batches(each_ms, counts)
        self._submit_ms.add_all(
            [int((now - submitted) * 1000) for *_, submitted, now in iterations]
        )

    def steps(self, zxids: list[int]) -> dict[int, dict[str, float]]:
        """Return when each zxid was begun, prepared and committed, for the slow request log."""
        self._count()
        return known(self.marks, zxids)

    def session_closed(self, took_s: float) -> None:
        """Record the time that preparing a closeSession took."""
        self._closing.add(int(took_s * 1000))

    def session_expired(self) -> None:
        self._stale.value += 1
        self._expired.add("timeout")

    # -- derived -------------------------------------------------------------------------------

    def dump(self) -> Dump:
        """Update the counters that are computed on demand, and return all metrics."""
        self._count()
        tree = self._tree()
        done = max(0, self._prepared - self._held())
        self.counter("request_commit_queued").value = done
        for refresh in self.before_dump:
            refresh()
        self.counter("unrecoverable_error_count").value = self._child.deaths
        given_back_s = self._sessions.given_back_ms / 1000
        self.counter("zkd_stall_returned_seconds_total").value = given_back_s
        self.counter("prep_processor_request_queued").value = self._prepared
        self.counter("outstanding_changes_queued").value = self._prepared
        self.counter("outstanding_changes_removed").value = done
        if tree is not None:
            mismatches = self.mismatches_before + tree.digest_mismatches
            self.counter("digest_mismatches_count").value = mismatches
            created, deleted = self._replayed
            made = self.counter("zkd_ephemerals_created_total")
            made.value = tree.ephemerals_created - created
            gone = self.counter("zkd_ephemerals_deleted_total")
            gone.value = tree.ephemerals_deleted - deleted
            ttl_created, ttl_deleted = self._replayed_ttl
            self.counter("ttl_node_created_count").value = tree.ttl_created - ttl_created
            self.counter("ttl_node_deleted_count").value = tree.ttl_deleted - ttl_deleted
        return super().dump()

    def reset(self) -> None:
        """Reset the statistics, for the command `srst`."""
        self._count()
        self._prepared = 0
        super().reset()

    def _ephemerals(self, tree: TreeState) -> int:
        return self._ephemerals_before + tree.ephemerals_created - tree.ephemerals_deleted

    def _quota_limits(self, what: str) -> dict[str, int]:
        """Return the quotas of "count" or "bytes", summed by top-level znode. A hard limit replaces
        a soft limit (`QuotaMetricsUtils.java`)."""
        tree = self._tree()
        totals: dict[str, int] = {}
        for prefix, limits in tree.quotas.limits.items() if tree is not None else ():
            hard, soft = (
                (limits.count_hard, limits.count)
                if what == "count"
                else (limits.size_hard, limits.size)
            )
            name = namespace(prefix)
            totals[name] = totals.get(name, 0) + (hard if hard > -1 else soft)
        return totals

    def _quota_usage(self, what: str) -> dict[str, int]:
        tree = self._tree()
        totals: dict[str, int] = {}
        for prefix in tree.quotas.limits if tree is not None else ():
            usage = tree.quotas.usage_of(prefix) if tree is not None else None
            name = namespace(prefix)
            totals[name] = totals.get(name, 0) + (usage or {}).get(what, 0)
        return totals

    def _quota_percent(self) -> dict[str, int]:
        """Return, by top-level znode, the percentage used of its fullest enforced hard quota."""
        tree = self._tree()
        totals: dict[str, int] = {}
        if tree is None or not tree.settings.enforce_quota:
            return totals
        for prefix, limits in tree.quotas.limits.items():
            usage, name = tree.quotas.usage_of(prefix) or {}, namespace(prefix)
            for what, hard in (("count", limits.count_hard), ("bytes", limits.size_hard)):
                if hard > 0:
                    totals[name] = max(totals.get(name, 0), 100 * usage.get(what, 0) // hard)
        return totals


def _has_keeper(tree: TreeState) -> int:
    try:
        return int(tree.get(KEEPER) is not None)
    except ClientRefusal:  # the tree has reported the damage
        return 0


def namespace(path: str) -> str:
    """Return the first component of a path; "" for the root."""
    return path.split("/", 2)[1]
