"""Log destinations: a stream, a rotated file or the syslog socket.

A sink never raises and never blocks for longer than the system call: a line that cannot be
written is counted in `lost`. A line is one write, so that the processes of a server can share a
file; they agree on its rotation by a lock on a file beside it.
"""

from __future__ import annotations

import fcntl
import os
import select
import socket
import stat
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from select import PIPE_BUF
from time import monotonic
from typing import Protocol

from zkd.base import on_disk
from zkd.base.system.files import open_descriptor
from zkd.base.system.ownership import adopt, make_folder
from zkd.base.system.rights import keep_access, open_log
from zkd.telemetry.logs.format import PRIORITIES, LogEvent, as_fields

Render = Callable[[LogEvent], str]
_CHECK_EVERY = 64
"""A file's identity and size are checked once in this number of lines."""

_CHECK_EVERY_S = 1.0
"""A file is also checked at the first line after this time."""
STREAM_WAIT_MS = 100
"""How long a line waits for the reader of a pipe or terminal."""

_FACILITY_DAEMON = 3


class Sink(Protocol):
    """A destination. `level`: what is below is not sent there."""

    level: int
    lost: int

    def write(self, event: LogEvent) -> None: ...

    def close(self) -> None: ...


def _bytes(line: str) -> bytes:
    return (line + "\n").encode("utf-8", "backslashreplace")


def _may_block(fd: int) -> bool:
    """Whether a stream is no file: a write to a pipe or terminal may wait for its reader."""
    try:
        return not stat.S_ISREG(os.fstat(fd).st_mode)
    except OSError:  # closed
        return False


class StreamSink:
    """Standard error or output. `priorities` puts `<6>` before a line, as journald reads it."""

    def __init__(self, fd: int, render: Render, level: int, *, priorities: bool) -> None:
        self.fd = fd
        self.level = level
        self.lost = 0
        self._render = render
        self._priorities = priorities
        self._piece = PIPE_BUF if _may_block(fd) else sys.maxsize
        self._is_stuck = False

    def write(self, event: LogEvent) -> None:
        line = self._render(event)
        if self._priorities:
            line = f"<{PRIORITIES[event.level]}>{line}"
        try:
            data = _bytes(line)
            for start in range(0, len(data), self._piece):
                if not self._takes_more():
                    self.lost += 1
                    return
                os.write(self.fd, data[start : start + self._piece])
        except OSError:
            self.lost += 1

    def _takes_more(self) -> bool:
        """Whether a write returns at once. A pipe that is not read and a terminal that is stopped
        (Ctrl-S) are waited for once, and then only looked at."""
        poller = select.poll()
        poller.register(self.fd, select.POLLOUT)
        taken = bool(poller.poll(0 if self._is_stuck else STREAM_WAIT_MS))
        self._is_stuck = not taken
        return taken

    def close(self) -> None:
        """The stream belongs to the process; it stays open."""


_open_logs: dict[Path, int] = {}
"""The descriptor of each log file that this process writes. When the settings are read again, the
new sink finds here whose owner, group and mode its file has to have."""


class FileSink:
    """A file that is renamed to `.1`, `.2` ... when it is larger than `size` bytes.

    `keep` old files stay; a `size` of 0 leaves rotation to others (logrotate): the file is opened
    again when its name leads elsewhere. A new file has the owner, group and mode of the one before.
    Raises OSError only when it is made.
    """

    def __init__(self, path: Path, render: Render, level: int, *, size: int, keep: int) -> None:
        self.level = level
        self.lost = 0
        self._path = path
        self._render = render
        self._size = size
        self._keep = keep
        self._lock = threading.Lock()
        self._until_check = _CHECK_EVERY
        self._check_at = monotonic() + _CHECK_EVERY_S
        self._is_torn = False
        """The last line was written in part: the disk was full."""
        make_folder(path.parent)
        self._folder = path.parent.stat()
        is_new = path not in _open_logs and not on_disk.exists(path)
        self._fd = self._open()
        if is_new:
            adopt(path)

    def _open(self) -> int:
        before = _open_logs.get(self._path)
        fd = open_log(self._path, None if before is None else os.fstat(before))
        _open_logs[self._path] = fd
        return fd

    def write(self, event: LogEvent) -> None:
        data = _bytes(self._render(event))
        with self._lock:
            self._until_check -= 1
            if self._until_check <= 0 or monotonic() >= self._check_at:
                self._until_check = _CHECK_EVERY
                self._check_at = monotonic() + _CHECK_EVERY_S
                with suppress(OSError):  # what is open now is still written to
                    self._check()
            try:
                if self._is_torn:
                    data = b"\n" + data
                written = os.write(self._fd, data)
                self._is_torn = written < len(data)
                self.lost += self._is_torn
            except OSError:
                self.lost += 1

    def _check(self) -> None:
        if self._moved():
            self._reopen()
        if self._size and os.fstat(self._fd).st_size >= self._size:
            self._rotate()

    def _moved(self) -> bool:
        mine = os.fstat(self._fd)
        try:
            named = self._path.stat()
        except FileNotFoundError:
            return True
        return (mine.st_dev, mine.st_ino) != (named.st_dev, named.st_ino)

    def _reopen(self) -> None:
        self._make_folder()
        fresh = self._open()
        os.close(self._fd)
        self._fd = fresh

    def _make_folder(self) -> None:
        """Make the log's directory again if it was removed."""
        folder = self._path.parent
        if not on_disk.is_dir(folder):
            folder.mkdir(parents=True, exist_ok=True)
            with open_descriptor(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC) as fd:
                keep_access(fd, self._folder)

    def _rotate(self) -> None:
        """One process renames; the others find the file moved and open the new one."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
        with open_descriptor(Path(f"{self._path}.lock"), flags, 0o640) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not self._moved():
                self._shift()
            self._reopen()

    def _shift(self) -> None:
        for number in range(self._keep - 1, 0, -1):
            older = Path(f"{self._path}.{number}")
            if on_disk.exists(older):
                older.replace(f"{self._path}.{number + 1}")
        if self._keep:
            self._path.replace(f"{self._path}.1")
        else:
            self._path.unlink(missing_ok=True)

    def close(self) -> None:
        if _open_logs.get(self._path) == self._fd:
            del _open_logs[self._path]
        os.close(self._fd)


class _DatagramSink:
    """A Unix socket that gets one datagram for each event."""

    def __init__(self, address: str, level: int, *, tag: str) -> None:
        self.level = level
        self.lost = 0
        self._address = address
        self._tag = tag
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)

    def _send(self, datagram: bytes) -> None:
        try:
            self._socket.sendto(datagram, self._address)
        except OSError:
            self.lost += 1

    def close(self) -> None:
        self._socket.close()


class JournalSink(_DatagramSink):
    """journald's own socket, where each field can be searched for: `journalctl ZKD_EVENT=...`.

    Without waiting, as syslog. A value with an end of line has its length before it.
    (systemd's Native Journal Protocol)
    """

    def write(self, event: LogEvent) -> None:
        parts = []
        for name, value in {"SYSLOG_IDENTIFIER": self._tag, **as_fields(event)}.items():
            raw = value.encode("utf-8", "backslashreplace")
            if b"\n" in raw:
                parts.append(name.encode() + b"\n" + len(raw).to_bytes(8, "little") + raw)
            else:
                parts.append(name.encode() + b"=" + raw)
        self._send(b"\n".join(parts) + b"\n")


class SyslogSink(_DatagramSink):
    """The local syslog socket, without waiting: a full queue loses the line, and it is counted."""

    def __init__(self, address: str, render: Render, level: int, *, tag: str) -> None:
        super().__init__(address, level, tag=tag)
        self._render = render

    def write(self, event: LogEvent) -> None:
        priority = _FACILITY_DAEMON * 8 + PRIORITIES[event.level]
        line = f"<{priority}>{self._tag}[{event.pid}]: {self._render(event)}"
        self._send(line.encode("utf-8", "backslashreplace"))
