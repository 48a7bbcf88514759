"""The counts that are taken for each request and each batch of commits. They must be cheap."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import Any, Final

from zkd.base.jute.names import LOCAL_OPS
from zkd.telemetry.metrics.registry import Metrics

BATCHES_A_TICK: Final = 20
"""The maximum number of transaction batches that `CommitMetrics` measures between two ticks."""


class Tally:
    """A count that its user keeps a reference to, so that counting needs no lookup."""

    def __init__(self) -> None:
        self.count = 0


class Charges:
    """What a session has cost in one period (costs.py). Each connection has one."""

    __slots__ = ("events", "followed", "operations", "recent", "session", "size")

    def __init__(self, session: int) -> None:
        self.session = session
        self.operations = 0
        self.size = 0
        """The bytes of requests and replies."""
        self.events = 0
        self.recent: deque[Any] | None = None
        """The connection's recent requests, once the console has asked for them."""
        self.followed = 0
        """The number of further requests that enter `recent` even if they are not sampled."""


class Counters:
    """Cheap counts that each request adds to, and that periodically become metrics."""

    def __init__(self) -> None:
        self.packets_received = 0
        self.packets_sent = 0
        self.bytes_received = 0
        self.bytes_sent = 0
        self.fast_reads = 0
        """The number of requests that were answered with a cached reply."""
        self.slow_reads: dict[int, Tally] = {op: Tally() for op in LOCAL_OPS}
        """The number of requests answered by reads.py and not from the cache, by opcode."""
        self.done_ops: list[int] = []
        """The opcodes of the requests that the peer has answered."""
        self.done_ms: list[float] = []
        """The latency of each request in `done_ops`."""
        self.refused_ops: list[int] = []
        """The opcodes of the requests in `done_ops` that were refused."""
        self.reply_sizes: list[int] = []
        """The size of each reply in bytes. A cached reply counts only when it is first built."""
        self.waits: list[tuple[int, int, float]] = []
        """(first opcode, number of reads, ms waited) for each series of reads behind a write."""
        self.long_begun: list[int] = []
        """The opcodes of the reads that have begun to run in steps. Streams are left out, because
        the client sets their pace."""
        self.long_ended: list[tuple[int, float]] = []
        """The opcode and the seconds of each such read that has ended."""
        self.sample_at = 0
        """The value of `packets_received` at which `RequestMetrics.sample` is next called."""
        self.traces = 0
        """The number of requests that may still be chosen for a trace (traces.py)."""
        self.tracing = False
        """Whether trace.rate is above 0."""
        self.slow_ms = float("inf")
        """The latency in ms above which a request is logged as slow (slow.request.ms)."""


class CommitMetrics:
    """Metrics of applying commits, under the names of Apache ZooKeeper's `CommitProcessor.java`,
    although a front-end applies and answers a batch in one loop iteration, without threads."""

    def __init__(self, registry: Metrics, *, sampling: bool) -> None:
        self._budget = BATCHES_A_TICK if sampling else 0
        self.batches = self._budget
        """The number of transaction batches that may still be measured until the next `tick`."""
        summary = registry.summary
        self._waited = summary("commit_commit_proc_req_queued")
        self._own = summary("write_commit_proc_issued")
        self._drained = summary("session_queues_drained")
        self._times = [
            summary("commit_process_time"),
            summary("write_batch_time_in_commit_processor"),
        ]
        self._final = summary("write_final_proc_time_ms")
        self._local = summary("local_write_committed_time_ms")
        self._others = summary("server_write_committed_time_ms")
        self._writes = summary("write_commit_proc_req_queued")
        self._reads = summary("read_commit_proc_req_queued")
        self._sessions = summary("pending_session_queue_size")

    def applied(self, began: float, count: int, own: int, drained: int) -> None:
        """Record metrics for `count` transactions, applied since the time `began`. `own` of them
        came from this front-end's clients. `drained` connections were sent replies or events."""
        self.batches -= 1
        took_ms = (monotonic() - began) * 1000
        count = max(count, own, 1)
        self._waited.add(count)
        self._own.add(own)
        self._drained.add(drained)
        for summary in self._times:
            summary.add(int(took_ms))
        self._final.add_many(int(took_ms / count), count)
        self._local.add_many(int(took_ms), own)
        self._others.add_many(int(took_ms), count - own)

    def tick(self, in_flight: int, queue_lengths: list[int]) -> None:
        """Record the writes in flight and the sessions' pending requests; reset `batches`."""
        self.batches = self._budget
        self._writes.add(in_flight)
        self._sessions.add(len(queue_lengths))
        self._reads.add(max(0, sum(queue_lengths) - in_flight))
