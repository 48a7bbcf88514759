"""The file in dataDir that keeps the samples of the charts across restarts.

The file is no storage format: zkd ignores what it cannot read, and writes the file again. The first
line names the server and the fields. Each further line is a sample as a JSON array. New samples are
appended, and a file that has reached its limit is replaced by the peaks.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base.system.files import open_descriptor, replacing
from zkd.server.admin.console.sample_store import FIELDS, Sample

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
        self._head = json.dumps({"server": server_id, "fields": FIELDS}).encode()
        self._size: int | None = None
        """The size of the file after the last read or write; None if it must be replaced."""

    def read(self) -> list[Sample]:
        """Return the samples in the file. A sample behind a damaged line follows a gap."""
        try:
            with open_descriptor(self._path, os.O_RDONLY | _PLAIN_FILE) as descriptor:
                content = os.read(descriptor, FILE_BYTES_MAX)
        except OSError:
            return []
        head, *lines = content.split(b"\n")
        if head != self._head:
            return []
        self._size = len(content)
        parsed = [_parse(line) for line in lines]
        return [
            sample if before else sample._replace(after_gap=True)
            for before, sample in zip([None, *parsed], parsed, strict=False)
            if sample
        ]

    def write(self, new: Sequence[Sample], peaks: Callable[[], Iterable[Sample]]) -> None:
        """Append new samples. If that is not possible, replace the file by `peaks()`."""
        size, self._size = self._size, None
        with suppress(OSError):
            if shutil.disk_usage(self._path.parent).free < FREE_BYTES_MIN:
                return
            lines = _lines(new)
            if size is not None and size + len(lines) <= FILE_BYTES_MAX and self._add(size, lines):
                self._size = size + len(lines)
                return
            content = self._head + _lines(peaks())
            with replacing(self._path, sync="nothing", mode=0o600, adopted=True) as file:
                file.write(content)
            self._size = len(content)

    def _add(self, size: int, lines: bytes) -> bool:
        """Append lines if the file still has this size, and return whether all were written."""
        flags = os.O_WRONLY | os.O_APPEND | _PLAIN_FILE
        with suppress(OSError), open_descriptor(self._path, flags) as descriptor:
            if os.fstat(descriptor).st_size == size:
                return os.write(descriptor, lines) == len(lines)
        return False


def _lines(samples: Iterable[Sample]) -> bytes:
    """Encode samples. Each line begins with a line feed, which ends a torn line before it."""
    rows = ([one.time_ms, int(one.after_gap), *one.values] for one in samples)
    return "".join(f"\n{json.dumps(row, separators=(',', ':'))}" for row in rows).encode()


def _parse(line: bytes) -> Sample | None:
    try:
        time_ms, after_gap, *values = json.loads(line)
        numbers = [time_ms, *(value for value in values if value is not None)]
        if len(values) == len(FIELDS) and all(abs(number) < VALUE_MAX for number in numbers):
            return Sample(int(time_ms), bool(after_gap), tuple(values))
    except (ValueError, TypeError, RecursionError):
        pass
    return None
