"""A member's metrics: elections, proposals, commits and learner synchronization.

The words are Apache ZooKeeper's (`ServerMetrics.java`); times are ms. Nothing here costs more than
a few additions a batch. What can be read from the core when somebody asks is in `status.py`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.txns import BODY, ZXID
from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.latencies import Latencies
from zkd.storage.txnlog.log import count_between
from zkd.zab.electing.votes import ServerState

if TYPE_CHECKING:
    from zkd.telemetry.metrics.instruments import Sizes
    from zkd.telemetry.metrics.moments import Marks
    from zkd.telemetry.metrics.registry import Metrics

TIMED_MAX: Final = 1024
"""This many batches on their way to a quorum are timed, not more."""


class MemberMetrics:
    """The counters of one process, over all its roles."""

    def __init__(self, metrics: Metrics, marks: Mapping[str, Marks]) -> None:
        """`marks`: "prepared" and "committed" are fed here (frontend/slow_requests.py)."""
        self._metrics = metrics
        self._marks = marks
        self._looking = metrics.counter("looking_count")
        self._proposals = metrics.counter("proposal_count")
        self._commits = metrics.counter("commit_count")
        self._proposals_received = metrics.counter("learner_proposal_received_count")
        self._commits_received = metrics.counter("learner_commit_received_count")
        self._diffs = metrics.counter("diff_count")
        self._snaps = metrics.counter("snap_count")
        self._revalidated = metrics.counter("revalidate_count")
        self._connections_revalidated = metrics.counter("connection_revalidate_count")
        self._leaderless = metrics.counter("zkd_leaderless_seconds_total")
        self._plain = metrics.counter("zkd_compression_input_bytes_total")
        self._compressed = metrics.counter("zkd_compression_output_bytes_total")
        self._elections = metrics.histogram("zkd_election_seconds")
        self._acked = metrics.summary("quorum_ack_latency")
        self._forwarded = metrics.summary("learner_request_processor_queue_size")
        self._in_flight = {
            Kind.SNAP: metrics.summary("inflight_snap_count"),
            Kind.DIFF: metrics.summary("inflight_diff_count"),
        }
        self.latencies = Latencies(metrics)
        self._sizes: Sizes | None = None
        self._timed: deque[tuple[int, int, float]] = deque()
        """Last zxid, number of transactions, when: of batches that are proposed, not committed."""
        self._looking_since: float | None = monotonic()
        self._role_since = 0.0
        self._unserved_since: float | None = monotonic()
        self._counted_upto = self._unserved_since or 0.0
        self._committed = 0
        self._left = 0
        self._serves: ServerState | None = None

    def compressed(self, before: int, after: int) -> None:
        """Count the bytes of packets for another region."""
        self._plain.value += before
        self._compressed.value += after

    # -- roles ---------------------------------------------------------------------------------

    def role(self, role: ServerState) -> None:
        """Another role has begun."""
        now = self._role_since = monotonic()
        self._serves = None
        if self._sizes is not None:  # only a leader has them
            self._metrics.drop("proposal_size")
            self._sizes = None
        self._timed.clear()
        self.latencies.role()
        if role is ServerState.LOOKING:
            self._looking.value += 1
            self._looking_since = now
            if self._unserved_since is None:
                self._unserved_since = self._counted_upto = now
        elif self._looking_since is not None:
            ms = round((now - self._looking_since) * 1000)
            self._metrics.summary("election_time").add(ms)
            self._looking_since = None

    def serving(self, role: ServerState) -> int:
        """The role serves; for how long a learner was brought up to date, in ms (a leader: 0)."""
        now, since = monotonic(), self._unserved_since
        self._count_leaderless(now)
        self._unserved_since = None
        if since is not None:
            ms = round((now - since) * 1000)
            self._elections.add(now - since)
            self._metrics.summary("unavailable_time").add(ms)
            if role is ServerState.LEADING:
                self._metrics.summary("leader_unavailable_time").add(ms)
        self._serves = role
        if role is not ServerState.LEADING:
            name = "follower" if role is ServerState.FOLLOWING else "observer"
            took_ms = round((now - self._role_since) * 1000)
            self._metrics.summary(f"{name}_sync_time").add(took_ms)
            return took_ms
        if self._sizes is None:
            self._sizes = self._metrics.sizes("proposal_size")
        return 0

    @property
    def proposal_sizes(self) -> tuple[int, int, int]:
        """Last, least and greatest proposal of this leader in bytes; -1 before the first."""
        return self._sizes.dump() if self._sizes is not None else (-1, -1, -1)

    def _count_leaderless(self, now: float) -> None:
        if self._unserved_since is not None:
            self._leaderless.value += now - self._counted_upto
            self._counted_upto = now

    def left_by_voters(self, times: int) -> None:
        """So often the present core has given up to lead because a voter looked elsewhere."""
        if times > self._left:
            counter = self._metrics.counter("quit_leading_due_to_disloyal_voter")
            counter.value += times - self._left
        self._left = times

    def refresh(self) -> None:
        """Before the counters are read."""
        self._count_leaderless(monotonic())
        done = self._commits.value + self._commits_received.value
        self._metrics.counter("request_commit_queued").value = done

    # -- transactions --------------------------------------------------------------------------

    def proposed(self, batch: Sequence[tuple[Any, ...]]) -> None:
        """This leader has proposed whole transactions."""
        count = len(batch)
        self._proposals.value += count
        if self._sizes is not None:
            self._sizes.add_all([len(txn[BODY]) for txn in batch])
        if self.latencies.left:
            self.latencies.proposed(batch[-1][ZXID], batch[-1][BODY])
        if len(self._timed) < TIMED_MAX:
            self._timed.append((batch[-1][ZXID], count, monotonic()))

    def received(self, txns: Sequence[tuple[int, bytes]]) -> None:
        """The leader has proposed these to this server."""
        self._proposals_received.value += len(txns)
        self._marks["prepared"].add(txns[-1][0], monotonic())
        if self.latencies.left:
            self.latencies.received(*txns[-1])

    def committed(self, zxid: int) -> None:
        """All up to here is committed."""
        before, self._committed = self._committed, zxid
        now = monotonic()
        self._marks["committed"].add(zxid, now)
        if self._serves is None:
            return  # what was there before
        count = count_between(before, zxid)
        if self._serves is not ServerState.LEADING:
            self._commits_received.value += count
            self.latencies.committed(zxid)
            return
        self._commits.value += count
        timed = self._timed
        if timed and timed[0][0] <= zxid:
            while timed and timed[0][0] <= zxid:
                _, count, since = timed.popleft()
                self._acked.add_many(int((now - since) * 1000), count)

    # -- learners ------------------------------------------------------------------------------

    def forwarded(self, count: int) -> None:
        """This learner sends this many requests to the leader at once."""
        self._forwarded.add(count)

    def snapshot(self, under_way: int) -> None:
        """A learner gets one, as this many do now."""
        self._snaps.value += 1
        self._in_flight[Kind.SNAP].add(under_way)

    def diff(self, under_way: int) -> None:
        """A learner is brought up to date by transactions, as this many are now."""
        self._diffs.value += 1
        self._in_flight[Kind.DIFF].add(under_way)

    def commits_sent(self, took_s: float) -> None:
        """This observer master has sent commits to its observers."""
        self._metrics.summary("om_commit_process_time_ms").add(int(took_s * 1000))

    def taken_in(self, took_s: float) -> None:
        """This observer master has taken in proposals."""
        self._metrics.summary("om_proposal_process_time_ms").add(int(took_s * 1000))

    def link_closed(self, took_s: float) -> None:
        """A connection to another server has been closed by this one."""
        self._metrics.summary("socket_closing_time").add(int(took_s * 1000))

    def asked(self) -> None:
        """A learner wants a session revalidated."""
        self._revalidated.value += 1

    def connection_asked(self) -> None:
        """A client has come to this learner with a session."""
        self._connections_revalidated.value += 1
