"""The instruments that record metrics: counters, summaries, histograms and keyed sets of them.

Each has `dump`, which gives plain values for marshal (see registry.py), and all but zkd's own
histograms `reset`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from operator import mul
from random import choices, random
from typing import Any, Final

from zkd.telemetry.metrics.namespace_writes import OTHER
from zkd.telemetry.metrics.table import SECONDS

Number = int | float

SAMPLE_MAX: Final = 4096
"""Values that an ADVANCED summary keeps for its quantiles, as Apache ZooKeeper's."""

BASIC_SAMPLE_MAX: Final = 256

KEYS_MAX: Final = 1000
"""Keys of one set; what comes beyond is counted under OTHER: clients choose namespaces."""


_LOW: Final = -(1 << 63)
_HIGH: Final = (1 << 63) - 1


class Counter:
    """`value` only grows: `counter.value += n` or `counter.add(n)`."""

    __slots__ = ("value",)

    def __init__(self) -> None:
        self.value: Number = 0

    def add(self, n: Number = 1) -> None:
        self.value += n

    def dump(self) -> Number:
        return self.value

    def reset(self) -> None:
        self.value = 0


class Summary:
    """Count, sum, least, greatest and a uniform sample of whole numbers (mostly ms).

    (`AvgMinMaxCounter.java`, `AvgMinMaxPercentileCounter.java`)
    """

    __slots__ = ("_room", "_sample", "count", "max", "min", "total")

    def __init__(self, sample_max: int = SAMPLE_MAX) -> None:
        self._room = sample_max
        self.reset()

    def reset(self) -> None:
        self.count = 0
        self.total = 0
        self.min = _HIGH
        self.max = _LOW
        self._sample = array("q")

    def add(self, value: int) -> None:
        """One data point."""
        count = self.count = self.count + 1
        self.total += value
        if value < self.min:
            self.min = value
        if value > self.max:
            self.max = value
        if count <= self._room:
            self._sample.append(value)
        else:
            slot = int(random() * count)
            if slot < self._room:
                self._sample[slot] = value

    def add_many(self, value: int, times: int) -> None:
        """`times` equal data points, at the price of one: for a batch with one latency."""
        if times <= 0:
            return
        self.count += times
        self.total += value * times
        self.min = min(self.min, value)
        self.max = max(self.max, value)
        sample, room = self._sample, self._room
        free = min(room - len(sample), times)
        if free > 0:
            sample.extend([value] * free)
            times -= free
        expected = times * room / self.count
        for _ in range(min(room, int(expected) + (random() < expected % 1))):
            sample[int(random() * room)] = value

    def add_sum(self, count: int, total: int, least: int, greatest: int, *some: int) -> None:
        """Data points of which this is known, and `some` of them."""
        self.count += count
        self.total += total
        self.min = min(self.min, least)
        self.max = max(self.max, greatest)
        sample, room = self._sample, self._room
        sample.extend(some[: room - len(sample)])
        if len(sample) < room:
            return
        expected = count * room / self.count
        for n in range(min(room, int(expected) + (random() < expected % 1))):
            sample[int(random() * room)] = some[n % len(some)]

    def add_batches(self, values: list[int], times: list[int]) -> None:
        """Each value this many times, at the price of a few: for batches with one latency each."""
        if not values:
            return
        total = sum(map(mul, values, times, strict=False))
        some = choices(values, times, k=len(values)) if max(times) > 1 else values
        self.add_sum(sum(times), total, min(values), max(values), *some)

    def add_all(self, values: list[int]) -> None:
        """Many data points, at a tenth of the price of as many `add`."""
        if not values:
            return
        self.count += len(values)
        self.total += sum(values)
        self.min = min(self.min, min(values))
        self.max = max(self.max, max(values))
        sample, room = self._sample, self._room
        free = room - len(sample)
        sample.extend(values[:free])
        rest = values[free:] if free < len(values) else []
        taken = min(len(rest), room, int(len(rest) * room / self.count + random()))
        for value in choices(rest, k=taken):
            sample[int(random() * room)] = value

    def dump(self) -> tuple[Any, ...] | None:
        if not self.count:
            return None
        sample = (self.count, self._sample.tobytes())
        return (self.count, self.total, self.min, self.max, (sample,))


class Sizes:
    """Last, least and greatest size in bytes; -1 before the first. (`BufferStats.java`)"""

    __slots__ = ("last", "max", "min")

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.last = self.min = self.max = -1

    def add(self, size: int) -> None:
        self.last = size
        if size < self.min or self.min < 0:
            self.min = size
        if size > self.max:
            self.max = size

    def add_all(self, sizes: list[int]) -> None:
        """Many sizes, in order."""
        if sizes:
            self.add(min(sizes))
            self.add(max(sizes))
            self.last = sizes[-1]

    def dump(self) -> tuple[int, int, int]:
        return (self.last, self.min, self.max)


class Histogram:
    """Seconds, counted in the buckets SECONDS: adds up over processes and time."""

    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        self.counts = [0] * (len(SECONDS) + 1)
        self.total = 0.0

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(SECONDS, seconds)] += 1
        self.total += seconds

    def add_many(self, seconds: float, times: int) -> None:
        """`times` equal observations."""
        self.counts[bisect_left(SECONDS, seconds)] += times
        self.total += seconds * times

    def add_all(self, seconds: list[float]) -> None:
        """Many observations."""
        self.add_some(seconds, len(seconds), sum(seconds))

    def add_some(self, seconds: list[float], count: int, total: float) -> None:
        """`count` observations with this sum, of which some are known."""
        if not seconds:
            return
        ordered, known = sorted(seconds), len(seconds)
        before = place = 0
        for bucket, bound in enumerate(SECONDS):
            place = bisect_right(ordered, bound, place)
            upto = place * count // known
            self.counts[bucket] += upto - before
            before = upto
        self.counts[-1] += count - before
        self.total += total

    def dump(self) -> tuple[list[int], float]:
        return (list(self.counts), self.total)


class HistogramSet:
    """Histograms by key; the keys are zkd's own, so there are few."""

    __slots__ = ("values",)

    def __init__(self) -> None:
        self.values: dict[str, Histogram] = {}

    def of(self, key: str) -> Histogram:
        """The histogram of a key."""
        return self.values.setdefault(key, Histogram())

    def dump(self) -> dict[str, tuple[list[int], float]]:
        return {key: histogram.dump() for key, histogram in self.values.items()}


class CounterSet:
    """Counters by key."""

    __slots__ = ("values",)

    def __init__(self) -> None:
        self.values: dict[str, Number] = {}

    def add(self, key: str, n: Number = 1) -> None:
        values = self.values
        if key not in values and len(values) >= KEYS_MAX:
            key = OTHER
        values[key] = values.get(key, 0) + n

    def dump(self) -> dict[str, Number]:
        return dict(self.values)

    def reset(self) -> None:
        self.values = dict.fromkeys(self.values, 0)


class SummarySet:
    """Summaries by key."""

    __slots__ = ("_sample_max", "values")

    def __init__(self, sample_max: int) -> None:
        self._sample_max = sample_max
        self.values: dict[str, Summary] = {}

    def add(self, key: str, value: int) -> None:
        summary = self.values.get(key)
        if summary is None:
            summary = self._new(key)
        summary.add(value)

    def add_many(self, key: str, value: int, times: int) -> None:
        """`times` equal data points."""
        (self.values.get(key) or self._new(key)).add_many(value, times)

    def add_sum(self, key: str, *known: int) -> None:
        """Data points of one key: see `Summary.add_sum`."""
        (self.values.get(key) or self._new(key)).add_sum(*known)

    def _new(self, key: str) -> Summary:
        if len(self.values) >= KEYS_MAX:
            key = OTHER
        return self.values.setdefault(key, Summary(self._sample_max))

    def dump(self) -> dict[str, Any]:
        return {key: summary.dump() for key, summary in self.values.items() if summary.count}

    def reset(self) -> None:
        for summary in self.values.values():
            summary.reset()
