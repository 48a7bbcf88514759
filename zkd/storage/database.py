"""Opening each SQLite file with the right options, and classifying SQLite's errors.

Nobody but the writer's two connections (one for transactions, one for checkpoints in a thread)
ever writes or checkpoints. Readers open read-only; all of them use WAL with normal locking.

A process must never open a database's main file or its `-shm` by other means: closing such a
descriptor drops the POSIX locks of the whole process. The `-wal` file carries no locks.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from struct import Struct

import apsw

from zkd.base.system.files import open_descriptor
from zkd.storage.files import database_files
from zkd.storage.paced_sync import Patience, write_back

BUSY_TIMEOUT_MS = 5000
CLOSING_WAIT_MS = 200
"""How long the last checkpoint waits for a reader's open transaction."""
WRITER_FLAGS = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
STATEMENTS = 512
"""Prepared statements that are kept, as many as apsw allows: the log has one for each size of a
batch, and of 100 those would go that were just needed less often."""
VALUES_BYTES = 128 << 10
"""A statement for several rows gets at most this many bytes of values. A prepared statement keeps
a copy of its last values, and there is one for each number of rows."""
ZEROS = bytes(64 * 1024)
WAL_KEPT_BYTES = 128 << 20
"""A WAL that has grown beyond this, because somebody read an old state for long while much was
written, is cut back when it begins again."""
PAGE_BYTES = 4096
"""The page size of a new database. Releases before 0.8 assume it after a failed sync."""
FRAME_HEADER_BYTES = 24
"""What precedes a page in a WAL. It begins with the number of the page."""
WAL_HEADER_BYTES = 32
FRAMES_AT_ONCE = 32
"""The number of frames of a WAL that are read at once."""
IN_USE_BYTE = 128
"""The byte of a `-shm` on which every connection holds a shared lock (UNIX_SHM_DMS in SQLite)."""
_FLOCK = Struct("hhqqi4x")
"""Linux's `struct flock`: type, whence, start, length, process."""

_in_use: dict[Path, bool] | None = None
"""In `leaving_no_trace`: whether another process has a database open, once it was looked at."""

INDEX_HEADER_BYTES = 96
"""The two copies of the header, at the start of a `-shm`."""
_INDEX_FRAMES = Struct("=14xHI")
"""`szPage` and `mxFrame` in that header, in the byte order of the machine."""
REWRITE_BYTES = 1 << 20


def open_writer(
    path: Path,
    *,
    synchronous: str,
    cache_bytes: int,
    vfs: str = "",
    page_size: int = PAGE_BYTES,
    second: bool = False,
) -> apsw.Connection:
    """A connection that may write: WAL, no automatic checkpoint, WAL file kept and reused.
    `second`: beside another one of this process, so all files must be there (FileNotFoundError).
    SQLite would make an empty one in the place of one that was removed."""
    if second:
        for file in database_files(path):
            file.stat()
    flags = apsw.SQLITE_OPEN_READWRITE if second else WRITER_FLAGS
    db = apsw.Connection(str(path), flags=flags, vfs=vfs or None, statementcachesize=STATEMENTS)
    db.set_busy_timeout(BUSY_TIMEOUT_MS)
    _keep_plans(db)
    db.pragma("page_size", page_size)
    if db.pragma("journal_mode", "wal") != "wal":
        raise apsw.CantOpenError(f"{path}: the file system does not support SQLite's WAL mode")
    db.pragma("synchronous", synchronous)
    db.pragma("wal_autocheckpoint", 0)
    db.pragma("journal_size_limit", WAL_KEPT_BYTES)
    db.pragma("cache_size", -max(64, cache_bytes // 1024))
    db.pragma("temp_store", "memory")
    return db


@contextlib.contextmanager
def leaving_no_trace() -> Iterator[None]:
    """Readers that are opened meanwhile make, change and lock no file of a stopped server. SQLite
    would leave a `-wal` and a `-shm` there. For a command that only looks, in a process of its own:
    finding out whether a database is in use drops the locks that this process has on it, so an
    inner use keeps what the outer one has found."""
    global _in_use
    before, _in_use = _in_use, {} if _in_use is None else _in_use
    try:
        yield
    finally:
        _in_use = before


def open_reader(path: Path, cache_bytes: int, vfs: str = "") -> apsw.Connection:
    """A read-only connection with a page cache of at most `cache_bytes`."""
    flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    name = str(path)
    if _at_rest(path):
        name = path.absolute().as_uri() + "?immutable=1"
    elif _in_use is not None and not vfs and not _is_in_use(path, _in_use):
        if has_wal(path):
            return _open_without_locks(path, flags, cache_bytes)
        name = path.absolute().as_uri() + "?immutable=1"
    return _prepared(apsw.Connection(name, flags=flags, vfs=vfs or None), cache_bytes)


def _open_without_locks(path: Path, flags: int, cache_bytes: int) -> apsw.Connection:
    """Read a database with its WAL, of which the index is made in memory: SQLite does that for the
    only user of a database."""
    db = apsw.Connection(str(path), flags=flags, vfs="unix-none")
    keep_wal(db)
    db.pragma("locking_mode", "exclusive")
    return _prepared(db, cache_bytes)


def _prepared(db: apsw.Connection, cache_bytes: int) -> apsw.Connection:
    db.set_busy_timeout(BUSY_TIMEOUT_MS)
    _keep_plans(db)
    db.pragma("cache_size", -max(64, cache_bytes // 1024))
    db.pragma("query_only", True)
    return db


def _keep_plans(db: apsw.Connection) -> None:
    """Have each statement compiled once. Otherwise SQLite compiles many again whenever other values
    are bound, because they could call for another plan: 17 us for a query that takes 3 us."""
    db.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)


def _is_in_use(path: Path, known: dict[Path, bool]) -> bool:
    """Whether another process has the database open. Only the first time it is looked at: then
    this process has no lock on it that could be dropped."""
    path = path.absolute()
    if path not in known:
        known[path] = has_connections(path)
    return known[path]


def has_connections(path: Path) -> bool:
    """Whether another process has the database open. Drops this process's locks on it."""
    try:
        fd = os.open(f"{path}-shm", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, IN_USE_BYTE, 1, 0)
        found = fcntl.fcntl(fd, fcntl.F_GETLK, wanted)
    finally:
        os.close(fd)
    return int(_FLOCK.unpack(found)[0]) != fcntl.F_UNLCK


def has_wal(path: Path) -> bool:
    """Whether something may stand in the WAL."""
    try:
        return wal_path(path).stat().st_size > 0
    except FileNotFoundError:
        return False


def _at_rest(path: Path) -> bool:
    """Whether a database lies in a directory where nothing can be written, and no process has it
    open. SQLite could not make its WAL there; it needs none if it knows that the file does not
    change.
    """
    if os.access(path.parent, os.W_OK):
        return False
    main, *beside = database_files(path)
    return main.exists() and not any(file.exists() for file in beside)


def wal_path(path: Path) -> Path:
    """The WAL file of a database."""
    return path.with_name(path.name + "-wal")


def settle_wal(path: Path) -> None:
    """Before SQLite reads a WAL: make what is in it durable, and read it from the disk itself.

    After a failed fsync Linux takes the pages for clean, so the page cache may show rows that the
    disk does not have. Dropping the cache shows the disk's own bytes.
    """
    try:
        fd = os.open(wal_path(path), os.O_RDWR)
    except FileNotFoundError:
        return
    try:
        os.fdatasync(fd)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(fd)


def extend_wal(path: Path, size: int, *, sync: bool = True) -> None:
    """Bring a quiet WAL file to `size` bytes by zeros behind its end: an fsync of a file that does
    not grow costs half of one that does. Zeros are no frame, SQLite stops there. `sync`: at once,
    not with the next commit. A full disk leaves it as it is."""
    fd = os.open(wal_path(path), os.O_RDWR | os.O_CLOEXEC)
    try:
        at = os.fstat(fd).st_size
        while at < size:
            at += os.pwrite(fd, ZEROS[: size - at], at)
        if sync:
            os.fdatasync(fd)
    except OSError as e:
        if not is_full(e):
            raise
    finally:
        os.close(fd)


def pages_in_wal(path: Path, page_bytes: int, first: int, end: int) -> set[int]:
    """The pages that the frames from `first` up to `end` (0 is the first one of the WAL) hold; the
    first page of a database is 1."""
    pages: set[int] = set()
    frame_bytes = FRAME_HEADER_BYTES + page_bytes
    with open_descriptor(wal_path(path), os.O_RDONLY | os.O_CLOEXEC) as fd:
        for at in range(first, end, FRAMES_AT_ONCE):
            size = min(FRAMES_AT_ONCE, end - at) * frame_bytes
            frames = os.pread(fd, size, WAL_HEADER_BYTES + at * frame_bytes)
            for begin in range(0, len(frames), frame_bytes):
                pages.add(int.from_bytes(frames[begin : begin + 4], "big"))
    return pages


def sync_wal(path: Path, begin: int, end: int, patience: Patience) -> None:
    """Make everything committed to a database with synchronous=NORMAL durable. What is new in the
    file, from `begin` to `end`, is written in pieces before."""
    with open_descriptor(wal_path(path), os.O_RDWR) as fd, never_repeated(wal_path(path)):
        write_back(fd, begin, end, patience)
        os.fdatasync(fd)


@contextlib.contextmanager
def never_repeated(path: Path) -> Iterator[None]:
    """Report every failure of a sync as EIO, also a full disk. The next sync would succeed, but
    without the pages that this one has lost."""
    try:
        yield
    except OSError as e:
        raise OSError(errno.EIO, f"fdatasync: {e.strerror}", str(path)) from e


def keep_wal(db: apsw.Connection) -> None:
    """Do not checkpoint and remove the WAL when this connection is closed."""
    db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)


def checkpoint(db: apsw.Connection) -> tuple[int, int]:
    """A PASSIVE checkpoint: (frames in the WAL, frames that are in the main file too)."""
    try:
        return db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
    except apsw.BusyError:
        return (1, 0)


def checkpoint_after_readers(db: apsw.Connection, wait_ms: int) -> bool:
    """Checkpoint the whole WAL, and wait for its readers at most `wait_ms`. True if the next
    transaction will begin the WAL again."""
    db.set_busy_timeout(wait_ms)
    try:
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_RESTART)
    except apsw.BusyError:
        return False
    finally:
        db.set_busy_timeout(BUSY_TIMEOUT_MS)
    return True


def empty_wal(db: apsw.Connection) -> None:
    """Move the whole WAL into the main file, before a close. SQLite itself does so only for the
    last connection of all processes. An open transaction or a full disk makes the WAL stay."""
    db.set_busy_timeout(CLOSING_WAIT_MS)
    with contextlib.suppress(apsw.BusyError, apsw.FullError):
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)


def is_full(error: BaseException) -> bool:
    """Whether an error means that the disk is full (rolled back, may be tried again)."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    if isinstance(error, apsw.FullError):
        return True
    return (
        isinstance(error, apsw.IOError)
        and getattr(error, "extendedresult", 0) == apsw.SQLITE_IOERR_SHMSIZE
    )


def revalidate_wal(path: Path) -> None:
    """Prepare a database for a new writer. This process must not have the database open."""
    if not has_connections(path) or not wal_path(path).exists():
        return
    with open_descriptor(f"{path}-shm", os.O_RDWR | os.O_CLOEXEC) as index:
        page_bytes, frames = _INDEX_FRAMES.unpack(
            os.pread(index, _INDEX_FRAMES.size, 0).ljust(_INDEX_FRAMES.size, b"\0")
        )
        frame_bytes = FRAME_HEADER_BYTES + page_bytes
        _write_again(path, WAL_HEADER_BYTES + frames * frame_bytes)
        settle_wal(path)
        os.pwrite(index, bytes(INDEX_HEADER_BYTES), 0)


def _write_again(path: Path, size: int) -> None:
    """Make the start of the WAL dirty in the page cache: readers may be using those frames."""
    with open_descriptor(wal_path(path), os.O_RDWR | os.O_CLOEXEC) as fd:
        at = 0
        while piece := os.pread(fd, min(REWRITE_BYTES, size - at), at):
            at += os.pwrite(fd, piece, at)
