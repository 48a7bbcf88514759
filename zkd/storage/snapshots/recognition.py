"""Recognizes a snapshot's format and compression by its first bytes, or what else the file is."""

from __future__ import annotations

import json
import re
import zlib
from dataclasses import dataclass
from pathlib import Path
from struct import Struct
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.storage.apache.log_file import LOG_MAGIC
from zkd.storage.apache.snappy import HEADER_BYTES as SNAPPY_HEADER_BYTES
from zkd.storage.apache.snappy import MAGIC as SNAPPY_MAGIC
from zkd.storage.apache.snappy import SnappyError, decode_block
from zkd.storage.apache.snapshot_file import FILE_VERSION, GZIP_MAGIC, SNAPSHOT_MAGIC

HEAD_BYTES: Final = 64 << 10
"""The number of leading bytes needed to recognize a file's type: a whole snappy-java block."""
SQLITE_MAGIC: Final = b"SQLite format 3\0"
UTF8_MARK: Final = b"\xef\xbb\xbf"
SHOWN_MAX: Final = 60
"""The maximum number of characters of a text file that an error quotes."""

_VERSION: Final = Struct(">i").unpack_from
_PAGES: Final = Struct(">16xH6xII60xI").unpack_from
"""Unpacks an SQLite header: page size, change counter, page count, version-valid-for number."""
_GZIP_WINDOW: Final = 31
"""The `wbits` value that makes zlib expect a gzip header."""
_ARCHIVES: Final = (
    (0, b"PK\x03\x04", "a zip archive"),
    (0, b"\x28\xb5\x2f\xfd", "a zstd-compressed file"),
    (0, b"\xfd7zXZ\0", "an xz-compressed file"),
    (0, b"BZh", "a bzip2-compressed file"),
    (0, b"\x04\x22\x4d\x18", "an lz4-compressed file"),
    (257, b"ustar", "a tar archive"),
)
_ANOTHER: Final = "use a file that `zkd snapshot` or Apache ZooKeeper wrote"
_UNPACK: Final = "unpack it and use the snapshot inside"
_BINARY: Final = "copy or send the original unmodified (curl: --data-binary @FILE)"


class NoSnapshot(OperatorError):
    """A file is not a snapshot, or is truncated."""

    code = "no_snapshot"


@dataclass(frozen=True, slots=True)
class SnapshotKind:
    """The format of a snapshot: Apache ZooKeeper's or SQLite, and whether compressed (`packed`)."""

    apache: bool
    packed: bool


def recognize(head: bytes, where: str) -> SnapshotKind:
    """Return the kind of the snapshot that begins with `head`, which is the whole file or its first
    HEAD_BYTES. Raises NoSnapshot, which names the file as `where`."""
    content, packing = _unpacked(head, where)
    if content.startswith(SQLITE_MAGIC):
        return SnapshotKind(apache=False, packed=bool(packing))
    if content.startswith(SNAPSHOT_MAGIC) and len(content) >= 8:
        version = _VERSION(content, 4)[0]
        if version == FILE_VERSION:
            return SnapshotKind(apache=True, packed=bool(packing))
        if FILE_VERSION < version < 1000:
            raise NoSnapshot(
                f"this snapshot has a newer Apache ZooKeeper format ({version})",
                where,
                f"this version of zkd reads format {FILE_VERSION}",
                code="unknown_format",
            )
    if not content:
        raise NoSnapshot(f"this is not a snapshot: the file is empty{packing}", where, _ANOTHER)
    if (SQLITE_MAGIC + SNAPSHOT_MAGIC).find(content) in (0, len(SQLITE_MAGIC)):
        raise _cut_off(len(head), None, where)
    resembles, mend = _resembles(content)
    raise NoSnapshot(f"this is not a snapshot; it looks like {resembles}{packing}", where, mend)


def recognize_file(path: Path) -> SnapshotKind:
    """Return the kind of a snapshot file. Raises NoSnapshot, also for a truncated SQLite file."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    kind = recognize(head, str(path))
    if (
        not kind.apache
        and not kind.packed
        and not on_disk.exists(path.with_name(path.name + "-wal"))
    ):
        refuse_cut_off(head, path.stat().st_size, str(path))
    return kind


def refuse_cut_off(head: bytes, size: int, where: str) -> None:
    """Raise NoSnapshot if an SQLite file of `size` bytes is truncated, by its header in `head`."""
    if len(head) < 100:
        raise _cut_off(size, None, where)
    page_bytes, changes, pages, valid_for = _PAGES(head)
    wanted = pages * (65536 if page_bytes == 1 else page_bytes)
    if changes == valid_for and size < wanted:
        raise _cut_off(size, wanted, where)


def _cut_off(size: int, wanted: int | None, where: str) -> NoSnapshot:
    of = "" if wanted is None else f" of {wanted}"
    return NoSnapshot(
        f"this snapshot is incomplete: it has {size}{of} bytes",
        where,
        "copy or download it again",
        code="truncated",
    )


def _unpacked(head: bytes, where: str) -> tuple[bytes, str]:
    """Return the first decompressed bytes, and a phrase that names the compression, if any."""
    if head.startswith(GZIP_MAGIC):
        try:
            return zlib.decompressobj(_GZIP_WINDOW).decompress(head, HEAD_BYTES), " (inside gzip)"
        except zlib.error as error:
            raise NoSnapshot(
                f"this is a damaged gzip file: {error}",
                where,
                "copy or download it again",
                code="snapshot_damaged",
            ) from None
    if head.startswith(SNAPPY_MAGIC):
        size = int.from_bytes(head[SNAPPY_HEADER_BYTES : SNAPPY_HEADER_BYTES + 4], "big")
        block = head[SNAPPY_HEADER_BYTES + 4 :][:size]
        try:
            if size and len(block) == size:
                return decode_block(block), " (compressed with snappy)"
        except SnappyError as error:
            raise NoSnapshot(
                f"this is a damaged snappy file: {error}",
                where,
                "copy or download it again",
                code="snapshot_damaged",
            ) from None
        raise NoSnapshot(
            "this snappy file is incomplete", where, "copy or download it again", code="truncated"
        )
    return head, ""


def _resembles(content: bytes) -> tuple[str, str]:
    """Return what a file that is not a snapshot looks like, and the remedy."""
    if content.startswith(LOG_MAGIC):
        return (
            "an Apache ZooKeeper transaction log",
            "use the file snapshot.ZXID in the same directory; the log is read along with it",
        )
    if content.startswith(GZIP_MAGIC):
        return "a gzip file", _UNPACK
    for at, magic, name in _ARCHIVES:
        if content.startswith(magic, at):
            return name, _UNPACK
    if content.removeprefix(UTF8_MARK).startswith((SNAPSHOT_MAGIC, SQLITE_MAGIC[:-1])):
        return "a snapshot that was corrupted by a transfer in text mode", _BINARY
    return _resembles_text(content)


def _resembles_text(content: bytes) -> tuple[str, str]:
    text = content.decode(json.detect_encoding(content), "replace").strip()
    start = text[:1024].lower()
    if "content-disposition: form-data" in start:
        return (
            "a multipart form, as sent by `curl -F`",
            "send the file itself: curl --data-binary @FILE",
        )
    if start.startswith("<!doctype html") or "<html" in start:
        return "an HTML page", _ANOTHER
    line = text.split("\n", 1)[0].strip()[:SHOWN_MAX]
    if not line or not re.fullmatch(r"[^\x00-\x08\x0e-\x1f\ufffd]+", text[:1024]):
        return "binary data from another program", _ANOTHER
    return f"text that starts with {line!a}", _ANOTHER
