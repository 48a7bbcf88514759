"""Carries notable events from the processes of a server into the event file in dataDir.

Every process puts entries into one queue and never waits. A thread of the admin process is the only
writer of the file, so a slow or full disk delays no other work. The supervisor owns the queue, and
writes what is left in it after the admin process has stopped.
"""

from __future__ import annotations

import json
import os
import select
import socket
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base.system.files import open_descriptor, replacing
from zkd.base.system.ownership import adopt
from zkd.telemetry.logs.event_feed import KINDS

FILE_NAME: Final = "timeline.jsonl"
FILE_BYTES_MAX: Final = 2 << 20
"""A file that grows beyond this size is shortened to half of it."""
WAITING_BYTES_MAX: Final = 256 << 10
"""Entries that are kept in memory while the file cannot be written."""
ENTRY_BYTES_MAX: Final = 64 << 10
RETRY_MS: Final = 1000


class Queue:
    """A pair of datagram sockets that the supervisor makes and all its children inherit."""

    def __init__(self) -> None:
        kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        self._sender, self._receiver = socket.socketpair(socket.AF_UNIX, kind)

    def put(self, line: bytes) -> None:
        """Add one entry without waiting. A full queue loses the entry."""
        with suppress(OSError):
            self._sender.send(line)

    def take(self, wait_ms: int | None = 0) -> list[bytes]:
        """All entries in the queue. Waits up to `wait_ms` for the first; None waits forever."""
        poller = select.poll()
        poller.register(self._receiver, select.POLLIN)
        poller.poll(wait_ms)
        lines: list[bytes] = []
        with suppress(BlockingIOError):
            while True:
                lines.append(self._receiver.recv(ENTRY_BYTES_MAX))
        return lines

    def close(self) -> None:
        """Close both sockets in this process."""
        self._sender.close()
        self._receiver.close()


class EventFileWriter:
    """Appends entries to the event file of a data directory. No method raises OSError.

    With `sync`, entries are on the disk when `add` returns. `started` says that the server owns the
    directory. Otherwise entries wait for `server.ready`, so a server that is refused writes
    nothing.
    """

    def __init__(self, data_dir: Path, *, sync: bool, started: bool) -> None:
        self._path = data_dir / FILE_NAME
        self._sync = sync
        self._started = started
        self._waiting: deque[bytes] = deque()

    def follow(self, queue: Queue) -> None:
        """Write the entries of a queue until the queue delivers an empty entry."""
        while True:
            lines = queue.take(RETRY_MS if self._waiting else None)
            self.add([line for line in lines if line])
            if b"" in lines:
                break
        for line in self._waiting:  # the supervisor tries once more
            queue.put(line)

    def add(self, lines: Sequence[bytes]) -> None:
        """Append entries. Those that cannot be written now are written by a later call."""
        self._waiting += lines
        self._started = self._started or any(b'"event":"server.ready"' in one for one in lines)
        if self._started and self._waiting:
            with suppress(OSError):
                size = self._append(b"".join(self._waiting))
                self._waiting.clear()
                if size > FILE_BYTES_MAX:
                    self._shorten()
        if sum(map(len, self._waiting)) > WAITING_BYTES_MAX:
            self._waiting = deque(newest_of_each_kind(self._waiting, WAITING_BYTES_MAX // 2))

    def _append(self, data: bytes) -> int:
        """Append all of `data` or nothing, and return the new size of the file."""
        with open_descriptor(self._path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600) as descriptor:
            size = os.fstat(descriptor).st_size
            if not size:
                adopt(self._path)
            elif os.pread(descriptor, 1, size - 1) != b"\n":  # torn by a loss of power
                data = b"\n" + data
            if os.write(descriptor, data) < len(data):
                os.ftruncate(descriptor, size)
                raise OSError("the disk is full")
            if self._sync:
                with suppress(OSError):  # a second attempt would write the entries twice
                    os.fdatasync(descriptor)
            return size + len(data)

    def _shorten(self) -> None:
        kept = newest_of_each_kind(self._path.read_bytes().splitlines(True), FILE_BYTES_MAX // 2)
        with replacing(self._path, sync="content and name", mode=0o600, adopted=True) as file:
            file.writelines(kept)


def newest_of_each_kind(lines: Sequence[bytes], size: int) -> list[bytes]:
    """The entries that fit into `size` bytes, in their order, without damaged lines.

    All kinds have equal shares, and what a rare kind does not need goes to the others. So a flood
    of one kind removes only older entries of the same kind.
    """
    by_kind: dict[str, list[tuple[int, bytes]]] = {}
    for place, line in enumerate(lines):
        with suppress(ValueError, KeyError, TypeError, RecursionError):
            by_kind.setdefault(KINDS.get(json.loads(line)["event"], ""), []).append((place, line))
    groups = sorted(by_kind.values(), key=lambda group: sum(len(line) for _, line in group))
    kept = []
    for done, group in enumerate(groups):
        share = size // (len(groups) - done)
        for place, line in reversed(group):
            if len(line) > share:
                break
            share -= len(line)
            size -= len(line)
            kept.append((place, line))
    return [line for _, line in sorted(kept)]
