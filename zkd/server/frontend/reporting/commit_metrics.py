"""Metrics of applying commits, by the names of Apache ZooKeeper's commit processor.

There a thread takes committed writes out of a queue, for each session the reads that waited behind
them, and a pool answers. Here a front-end applies a batch of commits and answers, in one iteration
of its loop. BATCHES_A_TICK of them are measured between two ticks, and at each tick the requests
that wait in some sessions are counted.
Source: `CommitProcessor.java`.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from time import monotonic
from typing import TYPE_CHECKING, Final

from zkd.server.frontend.connections.client import Client

if TYPE_CHECKING:
    from zkd.telemetry.metrics.registry import Metrics

BATCHES_A_TICK: Final = 20
SESSIONS_MAX: Final = 1000
"""How many sessions are looked at."""


class CommitMetrics:
    """The commit metrics of one front-end."""

    def __init__(self, registry: Metrics, *, sampling: bool) -> None:
        self._budget = BATCHES_A_TICK if sampling else 0
        self.batches = self._budget
        """How many are still measured before the next tick."""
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
        """A batch of `count` transactions was applied since `began`, `own` of them writes of this
        front-end's clients, and `drained` sessions were answered."""
        self.batches -= 1
        took_ms = (monotonic() - began) * 1000
        count = max(count, own, 1)
        self._waited.add(count)
        self._own.add(own)
        self._drained.add(drained)
        for one in self._times:
            one.add(int(took_ms))
        self._final.add_many(int(took_ms / count), count)
        self._local.add_many(int(took_ms), own)
        self._others.add_many(int(took_ms), count - own)

    def tick(self, in_flight: int, clients: Iterable[Client]) -> None:
        """Look at what waits. `in_flight`: requests at the peer."""
        self.batches = self._budget
        self._writes.add(in_flight)
        lines = [len(one.pending) for one in islice(clients, SESSIONS_MAX) if one.pending]
        self._sessions.add(len(lines))
        self._reads.add(max(0, sum(lines) - in_flight))
