"""A server's record of one backup destination, in a directory under dataDir/backup.

`lock` is held by the running backup. `sent` has a line `NAME SIZE` for each file that a command has
stored, and `NAME -` for each that it has removed. `outbox` has the files that are being sent.
`timelines` has the name of each timeline there that belongs to this server. `command` has the
`name_for` the command backup.put of the last good round. `identity.json` says whose data was sent
to a destination that cannot be read.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import ownership
from zkd.base.system.files import open_descriptor, replacing, sync_folder
from zkd.ops.archive.store import write_in_pieces
from zkd.ops.backup.status import FOLDER
from zkd.storage.files import IDENTITY_NAME

_REMOVED: Final = "-"
_SIZE_DIGITS_MAX: Final = 19
"""A longer size is damage: no file has that size."""


class Locked(OperatorError):
    """Another process backs this server up to the same destination."""

    code = "directory_in_use"


def name_for(text: str) -> str:
    """The name of a destination without backup.name, from its path or its command backup.put."""
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:12]


class BackupState:
    """The directory of one destination. Only the holder of `locked` may change it."""

    def __init__(self, data_dir: Path, name: str) -> None:
        """`name`: backup.name, or the result of `name_for`."""
        self.name = name
        self.folder = data_dir / FOLDER / name
        self.scratch = self.folder / "scratch"
        """The directory for temporary files. It is emptied when the lock is taken."""
        self._outbox = self.folder / "outbox"
        self._sent = self.folder / "sent"
        self._timelines = self.folder / "timelines"

    @contextlib.contextmanager
    def locked(self, where: str) -> Iterator[None]:
        """Hold the lock. Raises Locked, which names the destination `where`, and OSError."""
        if not on_disk.is_dir(data_dir := self.folder.parents[1]):
            mend = "specify the server's CONFIG, or its dataDir with --data"
            raise OperatorError("no such directory", str(data_dir), mend, code="directory_missing")
        ownership.make_folder(self._outbox)
        with _appending(self.folder / "lock") as descriptor:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                holder = os.pread(descriptor, 32, 0).decode(errors="replace").strip()
                raise Locked(
                    f"another zkd backup (pid {holder or 'unknown'}) of this server is running",
                    where,
                    "wait for it to finish; use either the timer or --follow, not both",
                ) from None
            os.ftruncate(descriptor, 0)
            os.write(descriptor, b"%d\n" % os.getpid())
            self.empty_scratch()
            yield

    def empty_scratch(self) -> None:
        """Remove the temporary files that a killed process has left."""
        shutil.rmtree(self.scratch, ignore_errors=True)
        self.scratch.mkdir(mode=0o700, exist_ok=True)
        ownership.adopt(self.scratch)

    def timelines(self) -> set[str]:
        """The names of this server's timelines at the destination, also of removed ones."""
        with contextlib.suppress(FileNotFoundError):
            return set(self._timelines.read_text(errors="replace").split())
        return set()

    def record_timeline(self, name: str) -> None:
        """Record that a timeline at the destination belongs to this server."""
        if name not in self.timelines():
            _append(self._timelines, name)

    def forget(self) -> None:
        """Forget all that was sent, for a destination that was emptied."""
        for path in (self._timelines, self._sent, self.folder / IDENTITY_NAME, *self.unsent()):
            path.unlink(missing_ok=True)

    def others(self) -> list[BackupState]:
        """The states of the server's other destinations."""
        folders = (path for path in self.folder.parent.iterdir() if on_disk.is_dir(path))
        names = sorted({path.name for path in folders} - {self.name})
        return [BackupState(self.folder.parents[1], name) for name in names]

    def absorb(self, other: BackupState) -> None:
        """Take over and remove another state of the same destination. The caller holds both locks.
        If this is interrupted, it can be repeated."""
        for timeline in other.timelines():
            self.record_timeline(timeline)
        self._write_sent(self.sent() | other.sent())
        for path in other.unsent():
            path.replace(self._outbox / path.name)
        shutil.rmtree(other.folder)

    def command(self) -> str | None:
        """Return the `name_for` of the backup.put command in the last good round; None if it is
        unknown."""
        with contextlib.suppress(FileNotFoundError):
            return (self.folder / "command").read_text(errors="replace")
        return None

    def record_command(self, name: str) -> None:
        """Record the `name_for` of the backup.put command after a good round."""
        self._write(self.folder / "command", [name.encode()])

    def sent(self) -> dict[str, int]:
        """The size in bytes of each file that was sent and not removed, by its name."""
        sizes: dict[str, int] = {}
        with contextlib.suppress(FileNotFoundError), self._sent.open(errors="replace") as lines:
            for line in lines:
                name, _, size = line.rstrip("\n").partition(" ")
                if size.isdecimal() and len(size) <= _SIZE_DIGITS_MAX:
                    sizes[name] = int(size)
                elif size == _REMOVED:
                    sizes.pop(name, None)
        return sizes

    def record_sent(self, name: str, size: int) -> None:
        """Record that a file of `size` bytes is at the destination."""
        _append(self._sent, f"{name} {size}")

    def record_removed(self, name: str) -> None:
        """Record that a file is no longer at the destination."""
        _append(self._sent, f"{name} {_REMOVED}")

    def compact(self) -> None:
        """Rewrite `sent` with one line for each file that still exists."""
        if on_disk.exists(self._sent):
            self._write_sent(self.sent())

    def _write_sent(self, sizes: dict[str, int]) -> None:
        self._write(self._sent, (f"{name} {size}\n".encode() for name, size in sizes.items()))

    def spool(self, name: str, chunks: Iterable[bytes]) -> Path:
        """Write a whole file durably into the outbox, and return its path."""
        self._write(self._outbox / name, chunks)
        return self._outbox / name

    def unsent(self) -> list[Path]:
        """The files in the outbox, the oldest first."""
        times = {}
        for path in self._outbox.glob("*"):
            with contextlib.suppress(FileNotFoundError):  # a snapshot has just arrived
                times[path] = path.stat().st_mtime_ns
        return sorted(times, key=times.__getitem__)

    def _write(self, path: Path, chunks: Iterable[bytes]) -> None:
        draft = self.scratch / f"writing-{os.getpid()}"
        mend = "dataDir needs free space for one snapshot"
        with (
            os_errors_as("a backup file cannot be written", self.folder, mend),
            replacing(path, sync="content and name", adopted=True, draft=draft) as file,
        ):
            write_in_pieces(file, chunks)


def _append(path: Path, line: str) -> None:
    """Add a line durably. A line end comes first as well, to end a line that was cut."""
    with _appending(path) as descriptor:
        is_new = not os.fstat(descriptor).st_size
        os.write(descriptor, f"\n{line}\n".encode())
        os.fdatasync(descriptor)
    if is_new:
        sync_folder(path.parent)


@contextlib.contextmanager
def _appending(path: Path) -> Iterator[int]:
    """The descriptor of a file, which is created for the directory's owner if it is missing."""
    with open_descriptor(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o600) as fd:
        ownership.adopt(path)
        yield fd
