"""The names of a server's files, and the small files beside the databases: lock and reserve.

No name of a live file matches what scheduled jobs remove from the directories of Apache ZooKeeper
(`log.*`, `snapshot.*`, `*log*`, `version-2/*`, `*.tmp`, `*.bak`); test_file_names.py has the list.
Files that an earlier version has named otherwise are renamed in renaming.py.

`zkd.lock` is held by flock as long as the process lives: one writer for one directory. The
directory itself is locked too, where its file system allows it, because the file can be removed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import time
import weakref
from pathlib import Path

from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.errors import OperatorError

LOG_NAME = "transactions.db"
"""In dataLogDir: the log."""
MARK_NAME = "transactions.mark"
OLD_LOG_NAME = "log.db"
OLD_MARK_NAME = "log.mark"
TREE_FILE = re.compile(r"tree-(\d+)\.db(-wal|-shm)?$")
TREES = "tree-*.db"
"""In dataDir: the tree's generations."""
WAL_SUFFIXES = ("-wal", "-shm")
"""What SQLite adds to the name of an open database."""
LOCK_NAME = "zkd.lock"
RESERVE_NAME = "reserve"
SNAPSHOTS_NAME = "snapshots"
HISTORY_NAME = "history"
"""In dataDir: the archive of past transactions (zkd/ops/archive)."""
SAVED = ".saved"
"""Ends the name of a database that is being written in the place of a lost one."""
MEMBERS_NAME = "members.json"
IDENTITY_NAME = "identity.json"
PERMIT_NAME = "initialize"
"""In dataDir: lets a server with db.autocreate=false start without data, once."""
END_SESSIONS_NAME = "end-sessions"
"""In dataDir: the next process that opens the data ends their sessions, and removes this file."""
SMALL_FILES: tuple[str, ...] = ("myid", "session.key", MEMBERS_NAME, IDENTITY_NAME)
"""In dataDir: files that the next start needs, a few bytes each."""
LIVE_FILES = (
    *(f"{LOG_NAME}*", MARK_NAME, f"{TREES}*", LOCK_NAME, RESERVE_NAME, *SMALL_FILES),
    *("process-starts.json", "observers/*"),
    *(SOCKETS_RECORD, f"{SOCKETS_NAME}/*"),
)
"""The files that a running server uses, or needs at its next start."""
UNPACKED = "snapshot-*.tmp*"
"""In dataDir, while a restore reads a snapshot: what it decompresses."""
PENDING_RESTORES = "restore-*.pending"
"""In dataDir: snapshots that the next start makes its files of, as a running server was asked."""
LOCK_RETRIES = 5
LOCK_RETRY_S = 0.01


def tree_path(folder: Path, generation: int) -> Path:
    """The file of one generation of the tree."""
    return folder / f"tree-{generation}.db"


def pending_restore(folder: Path, ident: str) -> Path:
    """Where the snapshot lies that one request wants restored."""
    return folder / PENDING_RESTORES.replace("*", ident)


def database_files(path: Path) -> list[Path]:
    """The files of one database."""
    return [path, *(path.with_name(path.name + suffix) for suffix in WAL_SUFFIXES)]


def find_log(folder: Path) -> Path:
    """The log in dataLogDir, for a command that only reads: a stopped server's files may still have
    their old names. If there is no log, the path where it would be."""
    path, old = folder / LOG_NAME, folder / OLD_LOG_NAME
    return old if old.exists() and not path.exists() else path


def find_mark(folder: Path) -> Path:
    """The mark that belongs to `find_log`."""
    return folder / (OLD_MARK_NAME if find_log(folder).name == OLD_LOG_NAME else MARK_NAME)


class DirectoryLock:
    """The right to write to a directory, until `release` or the process's end. Both the file in it
    and the directory are locked: the file can be removed, and some file systems cannot lock a
    directory.

    A forked child (a snapshot's) gives up its copy at once, so that it does not hold the lock
    longer than the process that it comes from.
    """

    _held: weakref.WeakSet[DirectoryLock] = weakref.WeakSet()

    def __init__(self, folder: Path) -> None:
        self.path = folder / LOCK_NAME
        self._fd = self._locked_file()
        self._folder_fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(self._folder_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as e:
            self.release()
            raise self._taken("unknown") from e
        except OSError:
            pass  # a network file system: the file's lock must do
        DirectoryLock._held.add(self)

    def _locked_file(self) -> int:
        fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            _lock_file(fd)
        except OSError as e:
            holder = os.pread(fd, 32, 0).decode("ascii", "replace").strip()
            os.close(fd)
            raise self._taken(holder or "unknown") from e
        with contextlib.suppress(OSError):  # a full disk: the lock counts, not the name
            os.ftruncate(fd, 0)
            os.pwrite(fd, b"%d\n" % os.getpid(), 0)
        return fd

    def _taken(self, holder: str) -> OperatorError:
        return OperatorError(
            f"another zkd server (pid {holder}) is using this directory",
            str(self.path.parent),
            "stop that server, or give this server another dataDir and dataLogDir",
        )

    def renew(self) -> None:
        """Make and lock the file again, which was removed. OperatorError if another server has."""
        fd = self._locked_file()
        os.close(self._fd)
        self._fd = fd

    def release(self) -> None:
        """Let go. The file stays: removing it would let two servers lock two files."""
        for fd in (self._fd, self._folder_fd):
            if fd >= 0:
                os.close(fd)
        self._fd = self._folder_fd = -1


def _lock_file(fd: int) -> None:
    """Lock a file, or raise OSError. A command that tests the lock holds it for an instant."""
    for _ in range(LOCK_RETRIES):
        with contextlib.suppress(BlockingIOError):
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        time.sleep(LOCK_RETRY_S)
    return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)


def is_locked(directory: Path) -> bool:
    """Whether a process has the lock of a data directory, also one in
    another container. Raises PermissionError."""
    try:
        with (directory / LOCK_NAME).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        pass
    return False


def _forget_locks() -> None:
    for lock in list(DirectoryLock._held):
        lock.release()


os.register_at_fork(after_in_child=_forget_locks)


class DiskReserve:
    """A file that holds room for an emergency: given up when the disk is full, made again later."""

    def __init__(self, folder: Path, size: int) -> None:
        self.path = folder / RESERVE_NAME
        self.size = size

    @property
    def held(self) -> bool:
        """Whether the whole reserve is there."""
        try:
            return self.path.stat().st_size >= self.size
        except FileNotFoundError:
            return self.size == 0

    def make(self, *, beside: int = 0) -> bool:
        """Take the reserve (again). False if there is no room for it, and `beside` bytes more."""
        if beside and self._free() < beside + (0 if self.held else self.size):
            return False
        if self.held:
            return True
        fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.posix_fallocate(fd, 0, self.size)
        except OSError:
            self.release()
            return False
        finally:
            os.close(fd)
        return True

    def _free(self) -> int:
        """What this user may still write there, in bytes."""
        found = os.statvfs(self.path.parent)
        blocks = found.f_bfree if os.geteuid() == 0 else found.f_bavail
        return blocks * found.f_frsize

    def release(self) -> None:
        """Give the room up."""
        self.path.unlink(missing_ok=True)
