"""The samples of the charts: how they are computed, kept in memory, and saved across restarts.

The console keeps the samples of 10 minutes, and the highest values of each minute for a day. The
first sample of a process follows a gap. If the clock is set back, the samples from its future are
dropped.
"""

from __future__ import annotations

import json
import marshal
import os
import shutil
import statistics
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkd.base.system.files import open_descriptor, replacing
from zkd.telemetry.metrics.render import percentile_ms
from zkd.telemetry.metrics.table import SECONDS

FIELDS: Final = (
    "reads_per_s", "writes_per_s", "read_p50_ms", "read_p95_ms", "read_p99_ms", "write_p50_ms",
    "write_p95_ms", "write_p99_ms", "fsync_p50_ms", "fsync_p99_ms", "watches", "watch_events_per_s",
    "sessions", "connections", "outstanding", "znodes", "memory_bytes", "disk_used_percent",
    "lag_ms",
)  # fmt: skip
"""New fields are appended, so that the file of an earlier release stays readable."""
MINUTE_MS: Final = 60_000
RECENT_MINUTES: Final = 10
DAY_MINUTES: Final = 24 * 60
RECENT_MAX: Final = 800
PEAKS_MAX: Final = DAY_MINUTES + 360
"""A gap divides its minute, so a day can have more peaks than minutes."""
GAP_MS: Final = 15_000
"""Nothing is known about the time between two samples that are further apart."""
ROW_BYTES: Final = 16 * (len(FIELDS) + 2)
"""The room for a sample in memory. `marshal` needs at most 15 bytes for a number of 64 bits."""


class ChartSample(NamedTuple):
    """The values of FIELDS at a time. `after_gap`: the time before it was not measured."""

    time_ms: int
    after_gap: bool
    values: tuple[float | None, ...]

    def as_object(self) -> dict[str, Any]:
        """Return the sample as /series lists it."""
        named = dict(zip(FIELDS, self.values, strict=True))
        return {"time_ms": self.time_ms, "after_gap": self.after_gap, **named}


class _SampleRows:
    """The last `most` samples, in one block of memory. As separate objects, their numbers would be
    scattered over the heap, and each could keep a page from being returned to the kernel."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._rows = bytearray()

    def __iter__(self) -> Iterator[ChartSample]:
        return map(self._at, range(0, len(self._rows), ROW_BYTES))

    def newest(self) -> ChartSample | None:
        return self._at(len(self._rows) - ROW_BYTES) if self._rows else None

    def append(self, sample: ChartSample) -> None:
        self._rows += marshal.dumps(tuple(sample)).ljust(ROW_BYTES)
        del self._rows[: -self._most * ROW_BYTES]

    def drop_newest(self) -> None:
        del self._rows[-ROW_BYTES:]

    def _at(self, start: int) -> ChartSample:
        return ChartSample(*marshal.loads(self._rows[start : start + ROW_BYTES]))


class SampleStore:
    """Samples in the order of their arrival. The store is limited by number and not by age, so a
    clock that is wrong for a moment does not empty it. It is for one thread at a time."""

    def __init__(self, earlier: Iterable[ChartSample] = ()) -> None:
        """`earlier`: the samples of earlier runs of the server."""
        self._recent = _SampleRows(RECENT_MAX)
        self._peaks = _SampleRows(PEAKS_MAX)
        self._last_ms: int | None = None
        """The time of the last measurement in this run."""
        for sample in earlier:
            self._add(sample)

    def record(self, time_ms: int, values: Mapping[str, float | None]) -> ChartSample:
        """Add a measurement, and return its sample."""
        follows = self._last_ms is not None and 0 < time_ms - self._last_ms <= GAP_MS
        sample = ChartSample(time_ms, not follows, tuple(values[name] for name in FIELDS))
        self._last_ms = time_ms
        self._add(sample)
        return sample

    def last(self, minutes: int, now_ms: int) -> list[ChartSample]:
        """Return the samples of the last minutes; beyond RECENT_MINUTES, only the peaks. Where the
        clock was set back, the later measurements hide the earlier ones."""
        samples = self._recent if minutes <= RECENT_MINUTES else self._peaks
        shown: list[ChartSample] = []
        for sample in samples:
            if now_ms - minutes * MINUTE_MS <= sample.time_ms <= now_ms:
                while shown and shown[-1].time_ms >= sample.time_ms:
                    shown.pop()
                shown.append(sample)
        return shown

    def peaks(self) -> list[ChartSample]:
        """Return the highest values of each minute, with the time of the minute's last sample."""
        return list(self._peaks)

    def _add(self, sample: ChartSample) -> None:
        self._recent.append(sample)
        before, minute = self._peaks.newest(), sample.time_ms // MINUTE_MS
        if before and not sample.after_gap and before.time_ms // MINUTE_MS == minute:
            self._peaks.drop_newest()
            highest = tuple(map(_higher, before.values, sample.values, strict=False))
            sample = ChartSample(sample.time_ms, before.after_gap, highest)
        self._peaks.append(sample)


def _higher(value: float | None, other: float | None) -> float | None:
    return other if value is None else value if other is None else max(value, other)


# -- a sample, from two successive answers of the processes ----------------------------------------

SAMPLES_MIN: Final = 3
"""A rate or a latency is typical only if at least this number of samples have it."""
ByProcess = Mapping[str, Mapping[str, Any]]
"""The answers to a query for the part "sample", by the name of the process."""


def sample_values(before: ByProcess, now: ByProcess, seconds: float) -> dict[str, Any]:
    """Rates and percentiles of the `seconds` between two answers, and the gauges of the second. A
    process that was silent or has restarted adds nothing to the rates."""
    pairs = [
        (before[name], answer)
        for name, answer in now.items()
        if name in before and before[name]["pid"] == answer["pid"]
    ]

    def added(key: str) -> list[int]:
        counts = [0] * (len(SECONDS) + 1)
        for old, new in pairs:
            for sign, answer in ((-1, old), (1, new)):
                for histogram in answer.get(key, ()):
                    counts = [a + sign * b for a, b in zip(counts, histogram, strict=True)]
        return counts

    def gauge(key: str) -> int | None:
        values = [answer[key] for answer in now.values() if key in answer]
        return sum(values) if values else None

    reads, writes, fsyncs = added("reads"), added("writes"), added("fsyncs")
    events = sum(new.get("events", 0) - old.get("events", 0) for old, new in pairs)
    return {
        "reads_per_s": round(sum(reads) / seconds, 1),
        "writes_per_s": round(sum(writes) / seconds, 1),
        **{f"read_p{n}_ms": percentile_ms(reads, n / 100) for n in (50, 95, 99)},
        **{f"write_p{n}_ms": percentile_ms(writes, n / 100) for n in (50, 95, 99)},
        **{f"fsync_p{n}_ms": percentile_ms(fsyncs, n / 100) for n in (50, 99)},
        "watches": gauge("watches"),
        "watch_events_per_s": round(events / seconds, 1),
        "sessions": gauge("session_count"),
        "connections": gauge("connections"),
        "outstanding": gauge("outstanding"),
        "znodes": gauge("node_count"),
        "lag_ms": gauge("lag_ms"),
    }


def typical(samples: Sequence[Mapping[str, Any]], name: str) -> float | None:
    """Return the median of one field of the samples, or None if too few samples have it. If the
    median of the latest samples is lower, return that, so that a problem ends with its cause."""
    values: list[float] = [sample[name] for sample in samples if sample[name] is not None]
    if len(values) < SAMPLES_MIN:
        return None
    return min(statistics.median(values), statistics.median(values[-SAMPLES_MIN:]))


# -- the file in dataDir ---------------------------------------------------------------------------
# The file is no storage format: zkd ignores what it cannot read, and writes the file again. The
# first line names the server and the fields. Each further line is a sample as a JSON array. New
# samples are appended without fsync, and a file at its limit is replaced by the peaks.

FILE_NAME: Final = "charts.jsonl"
FILE_BYTES_MAX: Final = 512 << 10
FREE_BYTES_MIN: Final = 64 << 20
"""Nothing is written to a disk with less free space, which the log and the tree need."""
VALUE_MAX: Final = 1 << 53
_PLAIN_FILE: Final = os.O_NOFOLLOW | os.O_NONBLOCK
"""A link or a pipe with the file's name is neither followed nor waited for."""


class SampleFile:
    """Reads and writes the file of one server. No method raises OSError."""

    def __init__(self, data_dir: Path, server_id: int) -> None:
        self._path = data_dir / FILE_NAME
        self._server_id = server_id
        self._size: int | None = None
        """The size of the file after the last read or write; None if it must be replaced."""

    def read(self) -> list[ChartSample]:
        """Return the samples in the file. A sample behind a damaged line follows a gap."""
        try:
            with open_descriptor(self._path, os.O_RDONLY | _PLAIN_FILE) as descriptor:
                content = os.read(descriptor, FILE_BYTES_MAX)
        except OSError:
            return []
        head, *lines = content.split(b"\n")
        width = next((n for n in range(len(FIELDS), 0, -1) if head == self._head(n)), None)
        if width is None:
            return []
        self._size = len(content) if width == len(FIELDS) else None
        parsed = [_parse(line, width) for line in lines]
        return [
            sample if before else sample._replace(after_gap=True)
            for before, sample in zip([None, *parsed], parsed, strict=False)
            if sample
        ]

    def write(self, new: Sequence[ChartSample], peaks: Callable[[], Iterable[ChartSample]]) -> None:
        """Append new samples. If that is not possible, replace the file by `peaks()`."""
        size, self._size = self._size, None
        with suppress(OSError):
            if shutil.disk_usage(self._path.parent).free < FREE_BYTES_MIN:
                return
            lines = _lines(new)
            if size is not None and size + len(lines) <= FILE_BYTES_MAX and self._add(size, lines):
                self._size = size + len(lines)
                return
            content = self._head(len(FIELDS)) + _lines(peaks())
            with replacing(self._path, sync="nothing", mode=0o600, adopted=True) as file:
                file.write(content)
            self._size = len(content)

    def _head(self, width: int) -> bytes:
        """The first line of a file that has the first `width` fields."""
        return json.dumps({"server": self._server_id, "fields": FIELDS[:width]}).encode()

    def _add(self, size: int, lines: bytes) -> bool:
        """Append lines if the file still has this size, and return whether all were written."""
        flags = os.O_WRONLY | os.O_APPEND | _PLAIN_FILE
        with suppress(OSError), open_descriptor(self._path, flags) as descriptor:
            if os.fstat(descriptor).st_size == size:
                return os.write(descriptor, lines) == len(lines)
        return False


def _lines(samples: Iterable[ChartSample]) -> bytes:
    """Encode samples. Each line begins with a line feed, which ends a torn line before it."""
    rows = ([sample.time_ms, int(sample.after_gap), *sample.values] for sample in samples)
    return "".join(f"\n{json.dumps(row, separators=(',', ':'))}" for row in rows).encode()


def _parse(line: bytes, width: int) -> ChartSample | None:
    try:
        time_ms, after_gap, *values = json.loads(line)
        numbers = [time_ms, *(value for value in values if value is not None)]
        if len(values) == width and all(abs(number) < VALUE_MAX for number in numbers):
            values += [None] * (len(FIELDS) - width)
            return ChartSample(int(time_ms), bool(after_gap), tuple(values))
    except ValueError, TypeError, RecursionError:
        pass
    return None
