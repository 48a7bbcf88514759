"""Monotonic server-wide counters, despite processes that do not respond or have died.

A server's counter is the sum of the counters of its processes. If a process times out or restarts,
the sum would fall. A monitoring system would take that for a reset, and `rate()` would show the
whole total as a spike.

A process that does not respond therefore counts with its last reported values, and the sums of a
dead process are kept. They are lost if the admin process itself restarts.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Any, Final

from zkd.telemetry.metrics.registry import Dump, merge
from zkd.telemetry.metrics.table import BY_NAME, HISTOGRAMS, SUMMARIES, SUMMARY_SETS, Kind

GROWING: Final = {Kind.COUNTER, Kind.COUNTER_SET, *HISTOGRAMS, *SUMMARIES, *SUMMARY_SETS}


class CounterTotals:
    """Adds what ended processes had counted to what the present ones count. For any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last: dict[str, tuple[int, Dump]] = {}
        """Process -> its pid, and what has grown there so far."""
        self._left: Dump = {}

    def complete(self, answers: Mapping[str, Mapping[str, Any]]) -> list[Dump]:
        """The dumps in these answers of processes, and what is missing in their sums."""
        dumps: list[Dump] = [answer.get("metrics", {}) for answer in answers.values()]
        with self._lock:
            for (name, answer), dump in zip(answers.items(), dumps, strict=True):
                pid, before = answer.get("pid", 0), self._last.get(name)
                if before is not None and before[0] != pid:
                    self._left = merge((self._left, before[1]))
                self._last[name] = pid, _sums(dump)
            silent = [dump for name, (_, dump) in self._last.items() if name not in answers]
            return [*dumps, *silent, self._left]


def _sums(dump: Dump) -> Dump:
    """What grows, without the samples of summaries: quantiles come from live processes."""
    found = {}
    for name, value in dump.items():
        kind = BY_NAME[name].kind if name in BY_NAME else None
        if kind in SUMMARIES:
            value = (*value[:4], ())
        elif kind in SUMMARY_SETS:
            value = {key: (*one[:4], ()) for key, one in value.items()}
        if kind in GROWING:
            found[name] = value
    return found
