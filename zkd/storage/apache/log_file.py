"""Reads and writes Apache ZooKeeper's transaction logs, `version-2/log.ZXID` (`FileTxnLog.java`).

A file has a header, then records of checksum, length, transaction and END_OF_RECORD, then zeros.
Apache ZooKeeper writes no snapshot when it stops, so its latest transactions are only here.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from struct import Struct
from typing import BinaryIO
from zlib import adler32

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.txn import HEADER_BYTES
from zkd.storage.apache.snapshot_file import (
    CHUNK,
    FIELD_MAX,
    FILE_VERSION,
    EndsTooEarly,
    FormatError,
    Writable,
    zxid_of,
)

LOG_MAGIC = b"ZKLG"
END_OF_RECORD = b"B"
LOG_HEADER_BYTES = 16
_ZXID_AT = 12
"""The offset of the zxid in a transaction, after the session and the cxid."""
_LONG = Struct(">q")
_HEADER = Struct(">4siq")
_RECORD = Struct(">qi")
FOLDER = "version-2"
_OTHER_MEMBER = "use the directories of another member, or a copy of this file"
TAIL_BYTES = 16 << 20
"""The number of bytes after the log's last intact record that are searched for further records."""


class LogDamaged(OperatorError):
    """The log has a gap or a damaged record; the transactions before it are good."""

    code = "log_corrupt"


class Flaw(Enum):
    """The ways in which a record of an Apache ZooKeeper log can be damaged."""

    TORN = auto()
    """The record lacks its end, as after a crash during the write."""
    LENGTH = auto()
    CHECKSUM = auto()


@dataclass(frozen=True)
class LogRecord:
    """One record of a log file. `body` is the transaction as on the wire."""

    offset: int
    size: int
    """The length of the body, as the record states it."""
    body: bytes = b""
    flaw: Flaw | None = None

    @property
    def zxid(self) -> int:
        return int(_LONG.unpack_from(self.body, _ZXID_AT)[0])

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return self.offset + _RECORD.size + self.size + len(END_OF_RECORD)


def read_records(file: BinaryIO) -> Iterator[LogRecord]:
    """Yield the records from the file's position up to its end or its padding, including damaged
    ones. Nothing follows a record that is torn or has an invalid length."""
    offset = file.tell()
    while (head := file.read(_RECORD.size)).strip(b"\0"):
        if len(head) < _RECORD.size:
            yield LogRecord(offset, 0, flaw=Flaw.TORN)
            return
        checksum, size = _RECORD.unpack(head)
        if not HEADER_BYTES <= size <= FIELD_MAX:
            yield LogRecord(offset, size, flaw=Flaw.LENGTH)
            return
        # `read` allocates the bytes that it is asked for, and the size may be wrong.
        body = file.read(size) if size <= CHUNK or size < _bytes_left(file) else b""
        if len(body) < size or file.read(1) != END_OF_RECORD:
            yield LogRecord(offset, size, flaw=Flaw.TORN)
            return
        record = LogRecord(offset, size, body, None if adler32(body) == checksum else Flaw.CHECKSUM)
        yield record
        offset = record.end


def _bytes_left(file: BinaryIO) -> int:
    position = file.tell()
    return file.seek(0, os.SEEK_END) - file.seek(position)


def read_txn_log(file: BinaryIO, name: str = "log") -> Iterator[LogRecord]:
    """Yield the intact records of a log file, as Apache ZooKeeper reads them at startup.

    A torn record ends the file without an error, because the next file may continue the log.
    Raises FormatError for a wrong header, length or checksum, and if the file cannot be read.
    """
    try:
        header = file.read(LOG_HEADER_BYTES)
        if 0 < len(header) < LOG_HEADER_BYTES:
            raise EndsTooEarly("unexpected end of file", f"{name}, byte 0")
        if header and not header.startswith(LOG_MAGIC):
            raise FormatError("not an Apache ZooKeeper transaction log", name)
        for record in read_records(file):
            if record.flaw is None:
                yield record
            elif record.flaw is Flaw.CHECKSUM:
                where = f"{name}, {record.offset}"
                raise FormatError("the checksum of a transaction is wrong", where)
            elif record.flaw is Flaw.LENGTH and record.size and record.size < _bytes_left(file):
                where = f"{name}, byte {record.offset + _RECORD.size}"
                raise FormatError(f"invalid length ({record.size})", where)
    except OSError as e:
        raise FormatError(f"cannot be decompressed: {e}", f"{name}, byte {file.tell()}") from e


def has_record(content: bytes, zxid: int) -> bool:
    """Whether `content`, any part of a log file, has an intact record of transaction `zxid`."""
    wanted = _LONG.pack(zxid)
    at = content.find(wanted, _RECORD.size + _ZXID_AT)
    while at >= 0:
        body = at - _ZXID_AT
        checksum, size = _RECORD.unpack_from(content, body - _RECORD.size)
        is_complete = HEADER_BYTES <= size <= len(content) - body
        if is_complete and adler32(content[body : body + size]) == checksum:
            return True
        at = content.find(wanted, at + 1)
    return False


def write_txn_log(file: Writable, bodies: Iterable[bytes]) -> None:
    """Write a log file with these transactions, without padding."""
    file.write(_HEADER.pack(LOG_MAGIC, FILE_VERSION, 0))
    for body in bodies:
        file.write(_RECORD.pack(adler32(body), len(body)) + body + END_OF_RECORD)


def newest_snapshot(folder: Path) -> Path | None:
    """Return the snapshot with the highest zxid in an Apache ZooKeeper dataDir, if any."""
    snapshots = [path for path in (folder / FOLDER).glob("snapshot.*") if zxid_of(path.name) >= 0]
    return max(snapshots, key=lambda path: zxid_of(path.name), default=None)


def refuse_folders(data_dir: Path, log_dir: Path) -> None:
    """Raise OperatorError if either directory contains data of Apache ZooKeeper."""
    for folder in (data_dir, log_dir):
        old = folder / FOLDER
        if on_disk.is_dir(old) and any(old.iterdir()):
            source = shlex.join(map(str, dict.fromkeys((data_dir, log_dir))))
            raise OperatorError(
                "this directory contains Apache ZooKeeper data and no zkd data",
                str(old),
                "choose another dataDir; an ensemble member gets its data from the leader; for a "
                f"standalone server, run: zkd import {source} --server CONFIG",
                code="apache_data",
            )


def rows_above(snapshot: Path, zxid: int) -> Iterator[tuple[int, bytes]]:
    """Yield (zxid, body) above `zxid` from the log files in the snapshot's directory, if that is
    named `version-2`. Raises OperatorError if it has no log files, or if they have a gap."""
    if snapshot.parent.name != FOLDER:
        return
    if not log_files(snapshot.parent, zxid):
        raise OperatorError(
            "the transactions that Apache ZooKeeper logged after this snapshot are not in the "
            "same directory",
            str(snapshot.parent),
            f"run `zkd import {shlex.quote(str(snapshot.parent.parent))} DATALOGDIR`; to import "
            "without them, copy the snapshot to a directory with another name",
        )
    yield from logged_above(snapshot.parent, zxid)


def logged_above(
    folder: Path, zxid: int, warn: Callable[[str], None] = lambda text: None
) -> Iterator[tuple[int, bytes]]:
    """Yield (zxid, body) of the transactions above `zxid` in the log files of a directory. Calls
    `warn` if the last file ends with an incomplete record. Raises LogDamaged."""
    last = zxid
    logs = log_files(folder, zxid)
    for path in logs:
        end, last_in_file = LOG_HEADER_BYTES, _first(path) - 1
        with path.open("rb") as file:
            try:
                for record in read_txn_log(file, str(path)):
                    end, last_in_file = record.end, record.zxid
                    if record.zxid > last:
                        _require_next(record.zxid, last, path)
                        last = record.zxid
                        yield last, record.body
            except EndsTooEarly:  # the server was killed while it wrote the header
                continue
            except FormatError as error:
                raise LogDamaged(error.what, error.where, _OTHER_MEMBER) from error
            file.seek(end)
            tail = file.read(TAIL_BYTES) if path == logs[-1] else b""
        if tail.count(0) == len(tail):
            continue
        if has_record(tail, last_in_file + 2):
            what = (
                f"transaction 0x{last_in_file + 1:x} is damaged, and later transactions follow it"
            )
            raise LogDamaged(what, f"{path}, byte {end}", _OTHER_MEMBER)
        warn(f"{path} ends with an incomplete transaction at byte {end}, which was ignored")


def _require_next(zxid: int, last: int, path: Path) -> None:
    """Raise LogDamaged unless `zxid` follows `last` or is the first of a later epoch."""
    if zxid != last + 1 and not (zxid >> 32 > last >> 32 and zxid & 0xFFFFFFFF <= 1):
        raise LogDamaged(
            f"the transactions between 0x{last:x} and 0x{zxid:x} are missing",
            str(path),
            "use a newer snapshot, or restore the log files that were removed",
            code="log_gap",
        )


def log_files(folder: Path, zxid: int) -> list[Path]:
    """Return the log files in order, from the one that may hold the transaction after `zxid`."""
    paths = folder.iterdir() if on_disk.is_dir(folder) else ()  # glob would hide a PermissionError
    logs = sorted((_first(path), path) for path in paths if _first(path) >= 0)
    begun = [index for index, (first, _) in enumerate(logs) if first <= zxid + 1]
    return [path for _, path in logs[begun[-1] if begun else 0 :]]


def _first(path: Path) -> int:
    """Return the first zxid of a log file, by its name; -1 for any other name."""
    match = re.fullmatch(r"log\.([0-9a-f]{1,16})", path.name)
    return int(match[1], 16) if match else -1
