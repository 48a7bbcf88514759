"""SQLite connections with the right options, the handling of WAL files, and SQLite's errors.

Only the writer's two connections ever write or checkpoint: one for transactions, and one for
checkpoints in a thread. Readers open read-only. All connections use WAL mode with normal locking.

A process must never open a database's main file or its `-shm` by other means, because closing such
a descriptor drops the POSIX locks of the whole process. The `-wal` file carries no locks.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from struct import Struct

import apsw

from zkd.base import on_disk
from zkd.base.errors import system_code
from zkd.base.system.files import open_descriptor
from zkd.storage.files import database_files
from zkd.storage.paced_sync import Patience, write_back

BUSY_TIMEOUT_MS = 5000
CLOSING_WAIT_MS = 200
"""The longest that the checkpoint before a close waits for a reader's open transaction."""
WRITER_FLAGS = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
STATEMENTS = 512
"""The size of the cache of prepared statements, which is apsw's maximum. The log has a statement
for each batch size, and the default of 100 would evict some that are still in use."""
VALUES_BYTES = 128 << 10
"""The maximum bytes of values in a statement for several rows. A prepared statement keeps a copy of
its last values, and there is a statement for each number of rows."""
ZEROS = bytes(64 * 1024)
WAL_KEPT_BYTES = 128 << 20
"""The size to which a larger WAL is cut back when it restarts. A WAL grows that large when a reader
holds an old state during heavy writes."""
PAGE_BYTES = 4096
"""The page size of a new database. zkd before 0.8 assumes it when recovering from a failed sync."""
INCREMENTAL = 2
"""The value of `PRAGMA auto_vacuum` with which a file can shrink (space/shrinking.py)."""
FRAME_HEADER_BYTES = 24
"""The size of the header before each page in a WAL. It begins with the page number."""
WAL_HEADER_BYTES = 32
FRAMES_AT_ONCE = 32
"""The number of frames of a WAL that are read at once."""
IN_USE_BYTE = 128
"""The byte of a `-shm` on which every connection holds a shared lock (UNIX_SHM_DMS in SQLite)."""
_FLOCK = Struct("hhqqi4x")
"""Linux's `struct flock`: type, whence, start, length, process."""

_in_use: dict[Path, bool] | None = None
"""Whether another process has each database open; cached within `leaving_no_trace`, else None."""

INDEX_HEADER_BYTES = 96
"""The size of the two copies of the WAL index header, at the start of a `-shm`."""
_INDEX_FRAMES = Struct("=14xHI")
"""The fields `szPage` and `mxFrame` of the WAL index header, in the machine's byte order."""
REWRITE_BYTES = 1 << 20
DISK_ERRORS = (apsw.CantOpenError, apsw.FullError, apsw.IOError)
"""SQLite's errors about the disk or the permissions, and not about the content of a file."""


def open_writer(
    path: Path,
    *,
    synchronous: str,
    cache_bytes: int,
    vfs: str = "",
    page_size: int = PAGE_BYTES,
    second: bool = False,
) -> apsw.Connection:
    """Open a connection that may write, in WAL mode and without automatic checkpoints.

    `second` means that this process already has the database open. A missing file then raises
    FileNotFoundError, because SQLite would create an empty file in place of a removed one.
    """
    if second:
        for file in database_files(path):
            file.stat()
    flags = apsw.SQLITE_OPEN_READWRITE if second else WRITER_FLAGS
    db = apsw.Connection(str(path), flags=flags, vfs=vfs or None, statementcachesize=STATEMENTS)
    db.set_busy_timeout(BUSY_TIMEOUT_MS)
    _keep_plans(db)
    db.pragma("page_size", page_size)
    with noting_cause(db):
        if not db.pragma("page_count"):  # in an existing file, the pragma would be a write
            db.pragma("auto_vacuum", INCREMENTAL)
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
    """Within the block, open readers without creating a stopped server's `-wal` and `-shm` files,
    and without changing or locking any. Use this only in a process that does not write: testing
    whether a database is in use drops this process's locks on it."""
    global _in_use
    before, _in_use = _in_use, {} if _in_use is None else _in_use
    try:
        yield
    finally:
        _in_use = before


def open_reader(path: Path, cache_bytes: int, vfs: str = "") -> apsw.Connection:
    """Open a read-only connection with a page cache of at most `cache_bytes`."""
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
    """Open a database and its WAL without a `-shm`. In exclusive locking mode, SQLite builds the
    WAL's index in memory."""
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


def descriptor(db: apsw.Connection, path: Path) -> int:
    """Return SQLite's own descriptor of the main file at `path`, or raise OSError. It is valid
    while `db` is open, and must not be closed. SQLite has no call for this, so the number is taken
    from `struct unixFile` (os_unix.c), where it follows three pointers, and is then verified."""
    file = ctypes.c_void_p()
    if db.open_vfs == "unix":
        db.file_control("main", apsw.SQLITE_FCNTL_FILE_POINTER, ctypes.addressof(file))
    if file.value:
        fd = ctypes.c_int.from_address(file.value + 3 * ctypes.sizeof(file)).value
        if os.path.samestat(os.fstat(fd), path.stat()):
            return fd
    raise OSError(errno.EBADF, os.strerror(errno.EBADF), str(path))


def _keep_plans(db: apsw.Connection) -> None:
    """Make SQLite compile each statement once. Replanning for new values turns 3 us into 17 us."""
    db.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)


def _is_in_use(path: Path, known: dict[Path, bool]) -> bool:
    """Whether another process has the database open, cached in `known`. The test drops this
    process's locks on the database, so it must not be repeated once the database is open here."""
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
        holder = fcntl.fcntl(fd, fcntl.F_GETLK, wanted)
    finally:
        os.close(fd)
    return int(_FLOCK.unpack(holder)[0]) != fcntl.F_UNLCK


def has_wal(path: Path) -> bool:
    """Whether the database has a WAL file that is not empty."""
    try:
        return wal_path(path).stat().st_size > 0
    except FileNotFoundError:
        return False


def _at_rest(path: Path) -> bool:
    """Whether a database is in a read-only directory and no process has it open. SQLite cannot
    create a WAL there, so the file must be opened as immutable."""
    if os.access(path.parent, os.W_OK):
        return False
    main, *beside = database_files(path)
    return on_disk.exists(main) and not any(on_disk.exists(file) for file in beside)


def wal_path(path: Path) -> Path:
    return path.with_name(path.name + "-wal")


def settle_wal(path: Path) -> None:
    """Sync a WAL and drop it from the page cache, before SQLite reads it. After a failed fsync,
    Linux marks the pages as clean, so the page cache may show rows that the disk does not have."""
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
    """Pad a WAL with zeros to `size` bytes, between commits; a full disk is ignored. An fsync takes
    half as long if the file does not grow, and SQLite stops reading at the zeros."""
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
    """Return the page numbers in the WAL's frames `first` to `end` - 1, which count from 0."""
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
    """Sync a database's WAL. To avoid delaying other files' syncs, first write the bytes from
    `begin` to `end` in pieces; `patience` returns the ratio of each pause to the write time."""
    with open_descriptor(wal_path(path), os.O_RDWR) as fd, never_repeated(wal_path(path)):
        write_back(fd, begin, end, patience)
        os.fdatasync(fd)


@contextlib.contextmanager
def never_repeated(path: Path) -> Iterator[None]:
    """Turn every OSError of a sync in the block, even a full disk, into EIO, so that no caller
    retries. A second sync would succeed, but without the pages that the first has lost."""
    try:
        yield
    except OSError as e:
        raise OSError(errno.EIO, f"fdatasync: {e.strerror}", str(path)) from e


def keep_wal(db: apsw.Connection) -> None:
    """Prevent SQLite from checkpointing and removing the WAL when this connection is closed."""
    db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)


def checkpoint(db: apsw.Connection) -> tuple[int, int]:
    """Run a PASSIVE checkpoint. Returns the number of frames in the WAL, and how many of them are
    now in the main file."""
    try:
        return db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
    except apsw.BusyError:
        return (1, 0)
    except apsw.IOError as error:
        note_cause(error, db)
        raise


def checkpoint_after_readers(
    db: apsw.Connection, wait_ms: int, mode: int = apsw.SQLITE_CHECKPOINT_RESTART
) -> bool:
    """Checkpoint the whole WAL, waiting at most `wait_ms` for its readers. Returns True if the next
    transaction will restart the WAL."""
    db.set_busy_timeout(wait_ms)
    try:
        with noting_cause(db):
            db.wal_checkpoint(mode=mode)
    except apsw.BusyError:
        return False
    finally:
        db.set_busy_timeout(BUSY_TIMEOUT_MS)
    return True


def cut_wal(db: apsw.Connection, wait_ms: int) -> bool:
    """Checkpoint the whole WAL and cut its file to nothing, waiting at most `wait_ms` for its
    readers. Returns False if a reader has prevented that."""
    return checkpoint_after_readers(db, wait_ms, apsw.SQLITE_CHECKPOINT_TRUNCATE)


def cut_unused_wal(db: apsw.Connection, path: Path) -> None:
    """Cut off what follows the last commit in a WAL, such as the pages of a transaction that did
    not fit on the disk. Unlike a checkpoint, this needs no space. No write may be in progress."""
    frames: int = db.execute("PRAGMA wal_checkpoint(NOOP)").get[1]
    size = WAL_HEADER_BYTES + frames * (FRAME_HEADER_BYTES + db.pragma("page_size"))
    if frames >= 0 and size < wal_path(path).stat().st_size:
        os.truncate(wal_path(path), size)


def empty_wal(db: apsw.Connection) -> None:
    """Move the whole WAL into the main file before a close; SQLite does that only for the last
    connection of all processes. The WAL stays if a reader is active or the disk is full."""
    db.set_busy_timeout(CLOSING_WAIT_MS)
    with contextlib.suppress(apsw.BusyError), unless_full(db):
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)


def error_code(error: BaseException) -> str:
    """Return the code of an OperatorError that reports this error of SQLite or of the system."""
    if isinstance(error, OSError):
        return system_code(error)
    return "disk_full" if is_full(error) else "system_error"


def is_full(error: BaseException, db: apsw.Connection | None = None) -> bool:
    """Whether a write has failed for lack of space, quota or inodes. It was rolled back, and may be
    retried; a failed sync may not (`never_repeated`).

    SQLite reports an exhausted quota like any failed write, and only the connection knows the
    cause. So pass the connection as `db`, unless the error has passed through `noting_cause`.
    """
    if isinstance(error, OSError):
        return system_code(error) == "disk_full"
    result = getattr(error, "extendedresult", 0)
    if result == apsw.SQLITE_IOERR_WRITE:
        if db is not None:
            note_cause(error, db)
        return error.__cause__ is not None and is_full(error.__cause__)
    return isinstance(error, apsw.FullError) or result == apsw.SQLITE_IOERR_SHMSIZE


def note_cause(error: BaseException, db: apsw.Connection) -> None:
    """Make the system's error the cause of a failed write of an open connection."""
    is_write = getattr(error, "extendedresult", 0) == apsw.SQLITE_IOERR_WRITE
    if is_write and error.__cause__ is None and (number := db.system_errno):
        error.__cause__ = OSError(number, os.strerror(number))


@contextlib.contextmanager
def noting_cause(db: apsw.Connection) -> Iterator[None]:
    """Let `is_full` judge the block's failed writes in any thread, and after `db` is closed."""
    try:
        yield
    except apsw.IOError as error:
        note_cause(error, db)
        raise


@contextlib.contextmanager
def writing(db: apsw.Connection) -> Iterator[apsw.Connection]:
    """Close a connection that writes after the block; see `noting_cause`."""
    with contextlib.closing(db), noting_cause(db):
        yield db


@contextlib.contextmanager
def unless_full(db: apsw.Connection) -> Iterator[None]:
    """Leave the block without an error if a write of this connection fails for lack of space."""
    try:
        yield
    except (apsw.Error, OSError) as error:
        if not is_full(error, db):
            raise


def revalidate_wal(path: Path) -> None:
    """Make SQLite rebuild a WAL's index (`-shm`) although other processes have the database open.
    Call this before a new writer opens the database in this process.

    After a failed sync, the index may count pages that never reach the disk, because Linux marks
    them as clean. SQLite rebuilds an index that is in use only if its header is invalid
    (`walIndexReadHdr` in wal.c), so this function invalidates the header. The new index ends at the
    last frame with a valid checksum, and the next checkpoint copies the whole WAL again.
    """
    if not has_connections(path) or not on_disk.exists(wal_path(path)):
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
    """Overwrite the first `size` bytes of the WAL with the same content, so that the next sync
    writes them to disk. Concurrent readers see no change."""
    with open_descriptor(wal_path(path), os.O_RDWR | os.O_CLOEXEC) as fd:
        at = 0
        while piece := os.pread(fd, min(REWRITE_BYTES, size - at), at):
            at += os.pwrite(fd, piece, at)
