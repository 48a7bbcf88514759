"""Per-request counters, kept as plain numbers and lists, which are cheap in a compiled class.

request_metrics.py makes metrics of them a few times a second.
"""

from __future__ import annotations


class Counters:
    """The counters of one front-end. The lists hold what has come since the last tick."""

    def __init__(self) -> None:
        self.packets_received = 0
        self.bytes_received = 0
        self.bytes_sent = 0
        self.fast_reads = 0
        """Requests that were answered from prepared bytes."""
        self.slow_reads: list[int] = [0] * 128
        """Requests that were answered here otherwise, by opcode & 127."""
        self.done_ops: list[int] = []
        """Opcodes of the requests that the peer has answered,"""
        self.done_ms: list[float] = []
        """and how long each of them took."""
        self.refused_ops: list[int] = []
        """Opcodes of those among them that changed nothing."""
        self.reply_sizes: list[int] = []
        """Bytes of each reply but those from prepared bytes, which count when they are prepared."""
        self.waits: list[tuple[int, int, float]] = []
        """Reads that waited behind a write: opcode of the first, how many, how many ms."""
        self.sample_at = 0
        """The buffer of requests with which `packets_received` reaches this number is sampled."""
        self.traces = 0
        """How many requests may still be chosen for a trace (traces.py)."""
        self.tracing = False
        """Whether trace.rate is above 0."""
