"""A member's metrics: elections, proposals, commits, latencies and learner synchronization.

The names are Apache ZooKeeper's (`ServerMetrics.java`), and times are in milliseconds.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from time import monotonic
from typing import Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, ZXID
from zkd.base.jute.quorum import Kind, Packet
from zkd.base.jute.txn import time_of
from zkd.storage.txnlog.log import count_between
from zkd.telemetry.metrics.instruments import Sizes, Summary
from zkd.telemetry.metrics.moments import Marks
from zkd.telemetry.metrics.registry import Metrics
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import TXN_ZXID

TIMED_MAX: Final = 1024
"""The maximum number of uncommitted batches whose latency is being timed."""


class MemberMetrics:
    """Records a member's metrics of elections and replication, across all of its roles."""

    def __init__(self, metrics: Metrics, marks: Mapping[str, Marks]) -> None:
        """Register the metrics. `marks` records when transactions are prepared and committed."""
        self._metrics = metrics
        self._marks = marks
        self._looking = metrics.counter("looking_count")
        self.failovers = metrics.counter("zkd_failovers_total")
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
        """For each uncommitted batch: its last zxid, its size, and when it was proposed."""
        self._looking_since: float | None = monotonic()
        self._role_since = 0.0
        self._unserved_since: float | None = monotonic()
        self._counted_upto = self._unserved_since or 0.0
        self._committed = 0
        self._left = 0
        self._serves: ServerState | None = None

    def compressed(self, before: int, after: int) -> None:
        """Count the bytes sent to another region, before and after compression."""
        self._plain.value += before
        self._compressed.value += after

    # -- roles ---------------------------------------------------------------------------------

    def role(self, role: ServerState) -> None:
        """Record the beginning of a role or of an election."""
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
        """Record that serving begins. Return how many ms synchronization took; 0 on a leader."""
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
        """The sizes in bytes of the last, smallest and largest proposal; -1 if none was made."""
        return self._sizes.dump() if self._sizes is not None else (-1, -1, -1)

    def _count_leaderless(self, now: float) -> None:
        if self._unserved_since is not None:
            self._leaderless.value += now - self._counted_upto
            self._counted_upto = now

    def left_by_voters(self, times: int) -> None:
        """Record how often in all a voter seeking another leader made this server stop leading."""
        if times > self._left:
            counter = self._metrics.counter("quit_leading_due_to_disloyal_voter")
            counter.value += times - self._left
        self._left = times

    def refresh(self) -> None:
        """Update the counters that are computed on demand, before the metrics are read."""
        self._count_leaderless(monotonic())
        done = self._commits.value + self._commits_received.value
        self._metrics.counter("request_commit_queued").value = done

    # -- transactions --------------------------------------------------------------------------

    def proposed(self, batch: Sequence[Txn]) -> None:
        count = len(batch)
        self._proposals.value += count
        if self._sizes is not None:
            self._sizes.add_all([len(txn[BODY]) for txn in batch])
        if self.latencies.left:
            self.latencies.proposed(batch[-1][ZXID], batch[-1][BODY])
        if len(self._timed) < TIMED_MAX:
            self._timed.append((batch[-1][ZXID], count, monotonic()))

    def received(self, txns: Sequence[tuple[int, bytes]]) -> None:
        """Count proposals that this learner has received."""
        self._proposals_received.value += len(txns)
        self._marks["prepared"].add(txns[-1][TXN_ZXID], monotonic())
        if self.latencies.left:
            self.latencies.received(*txns[-1])

    def committed(self, zxid: int) -> None:
        """Count the transactions up to `zxid` as committed."""
        before, self._committed = self._committed, zxid
        now = monotonic()
        self._marks["committed"].add(zxid, now)
        if self._serves is None:
            return  # transactions from before this role are not counted
        count = count_between(before, zxid)
        if self._serves is not ServerState.LEADING:
            self._commits_received.value += count
            self.latencies.committed(zxid)
            return
        self._commits.value += count
        timed = self._timed
        while timed and timed[0][0] <= zxid:
            _, count, since = timed.popleft()
            self._acked.add_many(int((now - since) * 1000), count)

    # -- learners ------------------------------------------------------------------------------

    def forwarded(self, count: int) -> None:
        """Record the size of a batch of requests that this learner forwards to the leader."""
        self._forwarded.add(count)

    def snapshot(self, under_way: int) -> None:
        """Count a synchronization by SNAP; `under_way` of them are in progress."""
        self._snaps.value += 1
        self._in_flight[Kind.SNAP].add(under_way)

    def diff(self, under_way: int) -> None:
        """Count a synchronization by DIFF; `under_way` of them are in progress."""
        self._diffs.value += 1
        self._in_flight[Kind.DIFF].add(under_way)

    def master_sent(self, took_s: float) -> None:
        """Record the time that this observer master took to send commits to its observers."""
        self._metrics.summary("om_commit_process_time_ms").add(int(took_s * 1000))

    def master_received(self, took_s: float) -> None:
        """Record the time that this observer master took to handle proposals."""
        self._metrics.summary("om_proposal_process_time_ms").add(int(took_s * 1000))

    def link_closed(self, took_s: float) -> None:
        """Record the time that this server took to close a quorum connection."""
        self._metrics.summary("socket_closing_time").add(int(took_s * 1000))

    def revalidation_received(self) -> None:
        self._revalidated.value += 1

    def revalidation_sent(self) -> None:
        """Count a client that has connected to this learner with an existing session."""
        self._connections_revalidated.value += 1


SAMPLES_MAX: Final = 25
"""The maximum number of batches whose latency is measured in one sampling period."""


class Latencies:
    """Sampled latencies of transactions between servers, under Apache ZooKeeper's metric names.

    A leader times each follower's ACK of a proposal. A learner times a transaction's arrival, fsync
    and commit from the leader's timestamp, so its figures include any clock skew. Source:
    `Follower.java`, `Leader.java`, `Request.logLatency`.
    """

    def __init__(self, metrics: Metrics) -> None:
        self.left = SAMPLES_MAX
        """How many more batches may be timed in this sampling period. Callers must stop at 0."""
        self.proposed_at: tuple[int, float] | None = None
        """The zxid and the time of the proposal whose ACKs are being timed."""
        self._acked: set[int] = set()
        self._undurable: deque[tuple[int, int]] = deque()
        self._uncommitted: deque[tuple[int, int]] = deque()
        """The zxid and the preparation time in ms of each sampled, uncommitted transaction."""
        self._since: dict[int, float] = {}
        """When each learner's send queue became nonempty, by server ID."""
        self._received = metrics.summary("proposal_latency")
        self._created = metrics.summary("proposal_ack_creation_latency")
        self._committed = metrics.summary("commit_propagation_latency")
        self._acks = metrics.summary_set("ack_latency")
        self._queue = metrics.summary_set("learner_handler_qp_size")
        self._queue_ms = metrics.summary_set("learner_handler_qp_time_ms")

    def role(self) -> None:
        """Drop the unfinished latency samples, because the role has changed."""
        self.proposed_at = None
        self._undurable.clear()
        self._uncommitted.clear()
        self._since.clear()

    def proposed(self, zxid: int, body: bytes) -> None:
        """Begin to time the fsync and the ACKs of a transaction that this leader has proposed."""
        self.left -= 1
        self._undurable.append((zxid, time_of(body)))
        now = monotonic()
        if self.proposed_at is None or now - self.proposed_at[1] > 1.0:
            self.proposed_at = (zxid, now)
            self._acked.clear()

    def received(self, zxid: int, body: bytes) -> None:
        """Record the latency of a proposal that this learner has received, and keep timing it."""
        self.left -= 1
        prepared_ms = time_of(body)
        _add(self._received, prepared_ms)
        self._undurable.append((zxid, prepared_ms))
        self._uncommitted.append((zxid, prepared_ms))

    def durable(self, zxid: int) -> None:
        """Record the latency until durability of the sampled transactions up to `zxid`."""
        waiting = self._undurable
        while waiting and waiting[0][0] <= zxid:
            _add(self._created, waiting.popleft()[1])

    def committed(self, zxid: int) -> None:
        """Record the commit latency of the sampled transactions up to `zxid`."""
        waiting = self._uncommitted
        while waiting and waiting[0][0] <= zxid:
            _add(self._committed, waiting.popleft()[1])

    def acknowledged(self, sid: int, packets: Sequence[Packet], followers: int) -> None:
        """Record follower `sid`'s ACK latency if `packets` acknowledge the timed proposal."""
        assert self.proposed_at is not None
        zxid, at = self.proposed_at
        if sid in self._acked or not any(k == Kind.ACK and z >= zxid for k, z, _, _ in packets):
            return
        self._acked.add(sid)
        self._acks.add(str(sid), int((monotonic() - at) * 1000))
        if len(self._acked) >= followers:
            self.proposed_at = None

    def sample_queues(self, waiting: Iterable[tuple[int, int]]) -> None:
        """Record the learners' send queues as (server ID, length); begin a new sampling period."""
        self.left = SAMPLES_MAX
        now = monotonic()
        for sid, items in waiting:
            since = self._since.setdefault(sid, now) if items else now
            if not items:
                self._since.pop(sid, None)
            self._queue.add(str(sid), items)
            self._queue_ms.add(str(sid), int((now - since) * 1000))


def _add(summary: Summary, since_ms: int) -> None:
    """Add to `summary` the ms since Unix time `since_ms`, unless clock skew makes them negative."""
    ms = int(time.time() * 1000) - since_ms
    if ms >= 0:
        summary.add(ms)
