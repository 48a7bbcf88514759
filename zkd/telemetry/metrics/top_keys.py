"""Counts the busiest paths, sessions and users of the last minutes, in bounded memory.

    slots = [the present one, ...], each at most KEYS_MAX keys while it is fed, then KEPT_MAX

What is counted stands for more (see shares.py), so the numbers are estimates
under load. A key that is never among the busiest of its slot is forgotten.
Source: `RequestPathMetricsCollector.java`; its keys `pathStats.*` set how much is kept.
"""

from __future__ import annotations

from collections import Counter, deque
from time import monotonic
from typing import Final

from zkd.config import Config
from zkd.telemetry.logs import Log
from zkd.telemetry.logs.format import Rows

KEYS_MAX: Final = 2000
KEPT_MAX: Final = 100
RECENT_S: Final = 3
"""Rates are the mean of this many whole seconds before the present one."""


class TopKeys:
    """Counts by key over `pathStats.slotCapacity` slots of `pathStats.slotDuration`."""

    def __init__(self, config: Config) -> None:
        self._slot_s = config.path_stats_slot_duration / 1000
        self._shown = config.path_stats_top_path_max
        self._counts: Counter[str] = Counter()
        self._slots: deque[dict[str, int]] = deque(maxlen=config.path_stats_slot_capacity)
        """Those that are over."""
        self._past: Counter[str] = Counter()
        """The sums of the slots that are over, and"""
        self._past_top: list[str] = []
        """the busiest keys of these."""
        self._ends = 0.0
        self._seconds: deque[tuple[int, Counter[str]]] = deque(maxlen=RECENT_S + 1)
        """The counts of the last seconds in which anything was counted."""

    def add(self, key: str, count: int, now: float) -> None:
        """`now` of the monotonic clock."""
        if now >= self._ends:
            self._next_slot(now)
        if not self._seconds or self._seconds[-1][0] != int(now):
            self._seconds.append((int(now), Counter()))
        second = self._seconds[-1][1]
        if len(second) < KEYS_MAX or key in second:
            second[key] = second.get(key, 0) + count
        counts = self._counts
        counts[key] = counts.get(key, 0) + count
        if len(counts) > KEYS_MAX:
            self._counts = Counter(dict(counts.most_common(KEPT_MAX)))

    def _next_slot(self, now: float) -> None:
        """Begin another slot; those of a silence are empty."""
        if self._ends:
            self._slots.append(dict(self._counts.most_common(KEPT_MAX)))
            self._counts = Counter()
            silent = int((now - self._ends) / self._slot_s)
            self._slots.extend({} for _ in range(min(silent, self._slots.maxlen or 0)))
            self._past = Counter()
            for slot in self._slots:
                self._past.update(slot)
            self._past_top = [key for key, _ in self._past.most_common(self._shown)]
        self._ends = now + self._slot_s

    def top(self, now: float) -> dict[str, int]:
        """The busiest keys, the first the busiest."""
        if self._ends and now >= self._ends:
            self._next_slot(now)
        total = Counter(self._counts)
        total.update({key: self._past[key] for key in (*total, *self._past_top)})
        return dict(total.most_common(self._shown))

    def rates(self, now: float) -> dict[str, float]:
        """The keys that were busiest in the last `RECENT_S` seconds, with their counts a second."""
        total: Counter[str] = Counter()
        for second, counts in self._seconds:
            if 0 < int(now) - second <= RECENT_S:
                total.update(counts)
        return {key: count / RECENT_S for key, count in total.most_common(self._shown)}


class TopKeysLog:
    """Logs the busiest keys as `pathStats.*` says. `look` may be called often."""

    def __init__(self, config: Config, log: Log, **busiest: TopKeys) -> None:
        self._config = config
        self._log = log
        self._busiest = busiest
        self._at = monotonic() + config.path_stats_initial_delay / 1000

    def look(self, now: float) -> None:
        if now < self._at or not self._config.path_stats_enabled:
            return
        self._at = now + self._config.path_stats_delay / 1000
        for what, busiest in self._busiest.items():
            if found := busiest.top(now):
                texts = [f"{key}={count}" for key, count in found.items()]
                rows = Rows(tuple({"path": key, "count": n} for key, n in found.items()))
                self._log.info("paths.busiest", what=what, paths=texts, busiest=rows)


def shortened(path: str, depth: int) -> str:
    """The first `depth` names of a path."""
    end = 0
    for _ in range(depth):
        end = path.find("/", end + 1)
        if end < 0:
            return path
    return path[:end]
