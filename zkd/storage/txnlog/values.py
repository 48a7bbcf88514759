"""Value files, which hold the log's large transactions in place of its rows.

SQLite writes a large row twice, page by page, and reads it again to delete it. A value file is
written once and removed whole. The row has a *reference* instead of the transaction, and the
transaction's CRC as usual. These rules keep rows and files consistent:

- A transaction and the name of its file are durable before the reference is committed.
- Bytes that a row may refer to never change. A process appends only to files that it has created,
  and their numbers are random, so no name is used twice.
- The log's `meta` lists the files. A file is removed only after it has durably left that list.
- A truncation leaves the files as they are, because a reader may still have the old rows.
- A start removes unlisted files only after it has accepted the log, which may have lost its WAL.
- A reader that misses a file repeats its query, because a read transaction does not keep the purge
  from removing a file. If the row is still there, its checksum counts as wrong.
- Storage keeps all files open, so it can rewrite one that was removed by mistake. It closes a
  purged file in a thread, so no write waits while blocks are freed.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from struct import Struct
from typing import Any, Final

import apsw

from zkd.base import failpoints
from zkd.base.system.files import sync_folder
from zkd.storage.database import is_full, never_repeated
from zkd.storage.files import value_files, value_path

REFERENCE: Final = Struct(">28s4sQQI")
"""A transaction's header with TAG in place of its type; the file's number, offset and length."""
REFERENCE_BYTES: Final = 52
HEADER_COPY_BYTES: Final = 28
TAG: Final = b"zkdv"
IS_REFERENCE: Final = f"length(body) = {REFERENCE_BYTES} AND substr(body, 29, 4) = x'{TAG.hex()}'"
"""The SQL form of `is_reference`."""
KEY: Final = re.compile(r"values-([0-9a-f]{16})")
"""The key of a file in `meta`, with the file's number. Its value is `ValueFile.last`."""
FILE_BYTES: Final = 16 << 20
"""The size of a file from which the next batch begins a new one."""
LARGE_BYTES: Final = 1024
"""The size from which a transaction counts as large, unless the threshold of a batch is lower."""
IOV_MAX: Final = 1024


def is_reference(body: object) -> bool:
    """Whether the `body` of a row refers to a value file."""
    return isinstance(body, bytes) and len(body) == REFERENCE_BYTES and body[28:32] == TAG


def length_of(reference: bytes) -> int:
    """Return the length of the transaction that a reference stands for."""
    return int(REFERENCE.unpack(reference)[4])


def wrong_checksum(zxid: int, body: object) -> str:
    """Return the message for a damaged transaction, given the result of `ValueReader.body`."""
    what = f"the checksum of transaction 0x{zxid:x} is wrong"
    if isinstance(body, bytes) and is_reference(body):
        what += f": {value_path(Path(), REFERENCE.unpack(body)[2])} is missing or too short"
    return what


@dataclass
class ValueFile:
    """A value file of the log's writer."""

    number: int
    path: Path
    last: int
    """No row above this zxid refers to the file."""
    fd: int = -1
    """Stays open, so that a removed file can be saved. -1 if the file was missing at startup."""
    size: int = 0
    purged: int = 0
    """The number of bytes at the file's beginning whose rows are known to be purged."""

    @property
    def key(self) -> str:
        return f"values-{self.number:016x}"


class ValueWriter:
    """Writes and removes the value files of one log. Its methods raise OSError."""

    def __init__(self, log: Path, meta: Mapping[str, Any]) -> None:
        self._log = log
        self.files: dict[int, ValueFile] = {}
        self._current: ValueFile | None = None
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="values")
        """Closes removed files. That frees their blocks, which takes milliseconds."""
        self._closing: list[tuple[Future[None], int]] = []
        self.file_limit = FILE_BYTES
        """Replaces FILE_BYTES if it is lower, as on a small volume."""
        for key, last in meta.items():
            if match := KEY.fullmatch(str(key)):
                number = int(match[1], 16)
                file = ValueFile(number, value_path(log.parent, number), last)
                self.files[number] = file
                with suppress(FileNotFoundError):  # its rows are reported as damaged
                    file.fd = os.open(file.path, os.O_RDONLY)
                    file.size = os.fstat(file.fd).st_size

    def store(self, columns: list[Any], threshold: int) -> ValueFile | None:
        """Write the large bodies in a flat list of zxid, body, CRC, zxid, ... durably, replace them
        by references, and return their file. Does nothing if they total less than `threshold`, or
        if the volume has no room for a further file, which may only lack an inode."""
        least = min(LARGE_BYTES, threshold)
        places = [at for at in range(1, len(columns), 3) if len(columns[at]) >= least]
        bodies = [columns[at] for at in places]
        if sum(map(len, bodies)) < threshold:
            return None
        file = self._current
        if file is None or file.size >= min(FILE_BYTES, self.file_limit):
            try:
                file = self._current = self._create()
            except OSError as error:
                if is_full(error):
                    return None
                raise
        _write(file.fd, bodies, file.size)
        failpoints.hit("log.values-written")
        with never_repeated(file.path):
            os.fdatasync(file.fd)
        for at, body in zip(places, bodies, strict=True):
            columns[at] = REFERENCE.pack(body, TAG, file.number, file.size, len(body))
            file.size += len(body)
        file.last = max(file.last, columns[places[-1] - 1])
        return file

    def _create(self) -> ValueFile:
        """Create a file with the mode and owner of the database, as SQLite does for a WAL."""
        number = secrets.randbits(64)
        path = value_path(self._log.parent, number)
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        file = self.files[number] = ValueFile(number, path, 0, fd)
        with suppress(OSError):
            status = self._log.stat()
            os.fchown(fd, status.st_uid, status.st_gid)
            os.fchmod(fd, status.st_mode & 0o777)
        try:
            with never_repeated(path.parent):
                sync_folder(path.parent)
        except OSError:
            path.stat()  # FileNotFoundError lets the engine save the files of a removed directory
            raise
        return file

    def used_bytes(self) -> int:
        """Return the size of the files without their purged transactions."""
        return sum(file.size - file.purged for file in self.files.values())

    def file_bytes(self) -> int:
        """Return the size of the files."""
        return sum(file.size for file in self.files.values())

    def closing_bytes(self) -> int:
        """Return the size of the removed files whose blocks are not free yet."""
        self._closing = [(job, size) for job, size in self._closing if not job.done()]
        return sum(size for _, size in self._closing)

    def note_purged(self, reference: bytes) -> None:
        """Stop counting the bytes of a file up to the end of this transaction."""
        _, _, number, offset, length = REFERENCE.unpack(reference)
        if file := self.files.get(number):
            file.purged = min(file.size, offset + length)

    def ending_by(self, zxid: int) -> list[ValueFile]:
        """Return the files that no row above `zxid` refers to."""
        return [file for file in self.files.values() if file.last <= zxid]

    def remove(self, files: Iterable[ValueFile]) -> None:
        """Remove files that have durably left the log's list."""
        for file in files:
            failpoints.hit("log.values-unlisted")
            del self.files[file.number]
            if file is self._current:
                self._current = None
            with suppress(OSError):  # the next start removes it
                file.path.unlink()
            if file.fd >= 0:
                self._closing.append((self._worker.submit(os.close, file.fd), file.size))

    def unlisted(self) -> list[Path]:
        """Return the value files in the log's directory that do not belong to this log."""
        own = {file.path for file in self.files.values()}
        return [path for path in value_files(self._log.parent) if path not in own]

    def close(self) -> None:
        self._worker.shutdown()
        for file in self.files.values():
            if file.fd >= 0:
                os.close(file.fd)
                file.fd = -1


def _write(fd: int, bodies: list[bytes], offset: int) -> None:
    for at in range(0, len(bodies), IOV_MAX):
        part = bodies[at : at + IOV_MAX]
        size, done = sum(map(len, part)), os.pwritev(fd, part, offset)
        while done < size:  # on a full disk, only the next call fails
            done += os.pwrite(fd, b"".join(part)[done:], offset + done)
        offset += size


class _Vanished(Exception):
    """A value file is missing, perhaps because its rows were removed after the query began."""


class ValueReader:
    """Resolves references. `held` has the open files if this process is the log's writer."""

    def __init__(self, log: Path, held: Mapping[int, ValueFile] | None = None) -> None:
        self.log = log
        self._held = {} if held is None else held
        self._open: dict[int, tuple[int, int]] = {}
        """The descriptor of each open file, and its size when it was opened."""
        self._missing: set[int] = set()

    def run[T](self, read: Callable[..., T], *arguments: Any) -> T:
        """Call `read`, which queries rows and passes them to `body`. A read transaction does not
        keep files from being removed, so `read` is repeated once for each file that is missing."""
        try:
            while True:
                with suppress(_Vanished):
                    return read(*arguments)
        finally:
            self._missing.clear()
            while self._open:
                os.close(self._open.popitem()[1][0])

    def body(self, stored: Any) -> Any:
        """Return the unverified transaction for the `body` of a row, within `run`. If the file
        lacks the transaction, return the reference, which fails the row's checksum. A file that
        cannot be read raises the same errors as the database."""
        if not is_reference(stored):
            return stored
        header, _, number, offset, length = REFERENCE.unpack(stored)
        if number in self._missing:
            return stored
        try:
            fd, size = self._open.get(number) or self._opened(number)
            if offset + length > size and offset + length > os.fstat(fd).st_size:
                return stored
            body = os.pread(fd, length, offset)
        except FileNotFoundError:
            self._missing.add(number)
            raise _Vanished from None
        except OSError as e:
            kind = apsw.CantOpenError if e.filename else apsw.IOError
            raise kind(f"{value_path(self.log.parent, number)}: {e.strerror}") from e
        # Queries read the row's copy of the header, so the checksum must cover that copy too.
        return body if body.startswith(header) else header + body

    def adjacent(self, references: list[bytes]) -> bytes:
        """Like `body`, for transactions that follow each other in one file; otherwise empty."""
        places = [REFERENCE.unpack(reference) for reference in references]
        if not places:
            return b""
        header, _, file, start, _ = places[0]
        end = start
        for _, _, number, offset, length in places:
            if (number, offset) != (file, end):
                return b""
            end += length
        if end - start >= 1 << 32:  # a length is damaged
            return b""
        content: bytes = self.body(REFERENCE.pack(header, TAG, file, start, end - start))
        return content

    def _opened(self, number: int) -> tuple[int, int]:
        if (file := self._held.get(number)) and file.fd >= 0:
            return file.fd, file.size
        fd = os.open(value_path(self.log.parent, number), os.O_RDONLY)
        self._open[number] = fd, os.fstat(fd).st_size
        return self._open[number]
