"""The names of a server's files, the lock of a directory, and the file that reserves disk space.

Cron jobs written for Apache ZooKeeper remove `log.*`, `snapshot.*`, `*log*`, `version-2/*`, `*.tmp`
or `*.bak`, so no file that a server needs has such a name; test_file_names.py has the list.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import time
import weakref
from pathlib import Path

from zkd.base import on_disk
from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.errors import OperatorError, system_code
from zkd.base.system.file_systems import NOT_SUPPORTED, Feature, unsuitable

LOG_NAME = "transactions.db"
"""The name of the transaction log, in dataLogDir."""
VALUES = f"{LOG_NAME}-values-*"
"""The glob pattern of the files in dataLogDir that hold the log's large transactions."""
MARK_NAME = "transactions.mark"
OLD_LOG_NAME = "log.db"
OLD_MARK_NAME = "log.mark"
TREE_FILE = re.compile(r"tree-(\d+)\.db(-wal|-shm)?$")
TREES = "tree-*.db"
"""The glob pattern of the tree files in dataDir, one for each generation."""
WAL_SUFFIXES = ("-wal", "-shm")
"""The suffixes of the files that SQLite keeps beside an open database."""
LOCK_NAME = "zkd.lock"
RESERVE_NAME = "reserve"
LIMIT_NAME = "disk.limit"
"""A file in dataDir or dataLogDir with the bytes to which a quota limits the server there."""
SNAPSHOTS_NAME = "snapshots"
HISTORY_NAME = "history"
"""The directory in dataDir with the archive of past transactions."""
SAVED = ".saved"
"""The suffix of the copy that is being written to replace a removed database file."""
MEMBERS_NAME = "members.json"
IDENTITY_NAME = "identity.json"
PROGRESS_NAME = "progress.json"
KEY_NAME = "ensemble.key"
KEY_UNUSED_NAME = "ensemble.key.unused"
"""An empty file in dataDir that keeps new sessions from using the session key in KEY_NAME."""
PERMIT_NAME = "initialize"
"""A file in dataDir that lets a server start without data in spite of datadir.autocreate=false, or
once in spite of db.autocreate=false."""
END_SESSIONS_NAME = "end-sessions"
"""A file in dataDir that makes the next process that opens the data end all sessions, once."""
LINK_NAME = "console.url"
"""A file in dataDir with the operator's link to the console, while the admin server runs."""
SMALL_FILES: tuple[str, ...] = ("myid", "session.key", KEY_NAME, MEMBERS_NAME, IDENTITY_NAME)
"""The names of the small files in dataDir that the next start needs."""
LIVE_FILES = (
    *(f"{LOG_NAME}*", MARK_NAME, f"{TREES}*", LOCK_NAME, RESERVE_NAME, *SMALL_FILES),
    *("process-starts.json", LIMIT_NAME, PROGRESS_NAME, KEY_UNUSED_NAME, "observers/*"),
    *(SOCKETS_RECORD, f"{SOCKETS_NAME}/*", LINK_NAME),
)
"""Glob patterns of the files that a running server uses, or needs at its next start."""
UNPACKED = "snapshot-*.tmp*"
"""The glob pattern of a snapshot's decompressed copy, which a restore keeps in dataDir."""
PENDING_RESTORES = "restore-*.pending"
"""The glob pattern of the snapshots in dataDir that the server will restore at its next start."""
LOCK_RETRIES = 5
LOCK_RETRY_S = 0.01


def tree_path(folder: Path, generation: int) -> Path:
    return folder / f"tree-{generation}.db"


def value_path(folder: Path, number: int) -> Path:
    return folder / VALUES.replace("*", f"{number:016x}")


def value_files(folder: Path) -> list[Path]:
    """Return the value files in dataLogDir. They must be moved and copied with the log."""
    return sorted(folder.glob(VALUES.replace("*", "[0-9a-f]" * 16)))


def pending_restore(folder: Path, ident: str) -> Path:
    """Return the path of the snapshot for the restore request with the ID `ident`."""
    return folder / PENDING_RESTORES.replace("*", ident)


def database_files(path: Path) -> list[Path]:
    """Return the paths of a database's main file, WAL and shared memory, in this order."""
    return [path, *(path.with_name(path.name + suffix) for suffix in WAL_SUFFIXES)]


def find_log(folder: Path) -> Path:
    """Return the log's path in dataLogDir: log.db, its former name, if only that file exists."""
    path, old = folder / LOG_NAME, folder / OLD_LOG_NAME
    return old if not on_disk.exists(path) and on_disk.exists(old) else path


def find_mark(folder: Path) -> Path:
    """Return the path of the mark file, which records the log's last durable zxid."""
    return folder / (OLD_MARK_NAME if find_log(folder).name == OLD_LOG_NAME else MARK_NAME)


class DirectoryLock:
    """The exclusive right to write to a directory, until `release` or the end of the process.

    Both `zkd.lock` and the directory are locked with flock: the file can be removed, and some file
    systems cannot lock a directory. A forked child closes its copy at once, so that the lock does
    not outlive the parent.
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
            if e.errno in NOT_SUPPORTED:
                raise unsuitable(self.path.parent, Feature.LOCKS) from e
            raise self._taken(holder or "unknown") from e
        with contextlib.suppress(OSError):  # on a full disk, the lock works without the process ID
            os.ftruncate(fd, 0)
            os.pwrite(fd, b"%d\n" % os.getpid(), 0)
        return fd

    def _taken(self, holder: str) -> OperatorError:
        return OperatorError(
            f"another zkd server (pid {holder}) is using this directory",
            str(self.path.parent),
            "stop that server, or give this server another dataDir and dataLogDir",
            code="directory_in_use",
        )

    def renew(self) -> None:
        """Recreate and lock the lock file after its removal. Raises OperatorError if another server
        has locked it."""
        fd = self._locked_file()
        os.close(self._fd)
        self._fd = fd

    def release(self) -> None:
        """Release the lock. Removing the lock file could let two servers lock different files."""
        for fd in (self._fd, self._folder_fd):
            if fd >= 0:
                os.close(fd)
        self._fd = self._folder_fd = -1


def _lock_file(fd: int) -> None:
    """Lock a file or raise OSError, retrying briefly because `is_locked` may hold the lock."""
    for _ in range(LOCK_RETRIES):
        with contextlib.suppress(BlockingIOError):
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        time.sleep(LOCK_RETRY_S)
    return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)


def is_locked(directory: Path) -> bool:
    """Whether a data directory is locked, even from another container. Raises PermissionError."""
    try:
        with (directory / LOCK_NAME).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError as error:
        if not isinstance(error, FileNotFoundError) and error.errno not in NOT_SUPPORTED:
            raise
    return False


def _forget_locks() -> None:
    for lock in list(DirectoryLock._held):
        lock.release()


os.register_at_fork(after_in_child=_forget_locks)


class DiskReserve:
    """A file that reserves disk space. It is released on a full disk, and recreated later."""

    def __init__(self, folder: Path, size: int) -> None:
        self.path = folder / RESERVE_NAME
        self.size = size

    @property
    def held(self) -> bool:
        """Whether the file exists with its full size."""
        try:
            return self.path.stat().st_size >= self.size
        except FileNotFoundError:
            return self.size == 0

    def make(self, *, beside: int = 0) -> bool:
        """Create the file that reserves disk space, unless it exists in full. Returns False if the
        disk has no room for that file plus `beside` bytes."""
        if beside and self._free() < beside + (0 if self.held else self.size):
            return False
        if self.held:
            return True
        try:
            fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            if system_code(error) == "disk_full":  # there is no inode
                return False
            raise
        try:
            os.posix_fallocate(fd, 0, self.size + beside)  # `_free` does not know of quotas
            os.ftruncate(fd, self.size)
        except OSError:
            self.release()
            return False
        finally:
            os.close(fd)
        return True

    def _free(self) -> int:
        """Return the bytes that this user may still write to the file system of this file."""
        disk = os.statvfs(self.path.parent)
        blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
        return blocks * disk.f_frsize

    def release(self) -> None:
        """Remove the file to free its space."""
        self.path.unlink(missing_ok=True)
