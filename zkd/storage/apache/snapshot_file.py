"""Reads and writes Apache ZooKeeper's snapshots as streams, without holding the znodes in memory.

A snapshot has a header, sessions, ACLs and znodes (parents first, the root as ""), then the digest
and the last zxid. The znodes and each later section end with a *seal*, the Adler-32 of all bytes
before it. Older servers write fewer sections, so a file may end after any seal. A leader sends the
same sessions, ACLs and znodes after a SNAP packet (conversion.py).

Sources: `FileSnap.java`, `DataTree.java` and `SnapStream.java` of Apache ZooKeeper.
"""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Protocol, cast
from zlib import adler32

from zkd.base.errors import OperatorError
from zkd.base.jute.txn import DIGEST_VERSION
from zkd.storage.apache.snappy import MAGIC as SNAPPY_MAGIC
from zkd.storage.apache.snappy import SnappyError, SnappyReader
from zkd.storage.treefile.generation import NodeRow
from zkd.tree import acl as acls

SNAPSHOT_MAGIC = b"ZKSN"
GZIP_MAGIC = b"\x1f\x8b"
FILE_VERSION = 2
NO_ACL = -1
"""The ID of the ACL world:anyone:31, which a snapshot does not list."""
FIELD_MAX = 1 << 30
"""The maximum length of a string, a buffer or a transaction, in bytes."""
ACLS_MAX = 256 << 20
"""The maximum bytes of all ACLs together, which are held in memory while the znodes are read."""
CHUNK = 1 << 18

_INT = Struct(">i")
_LONG = Struct(">q")
_SESSION = Struct(">qi")
_DIGEST = Struct(">qiQ")
_HEADER = Struct(">4siq")
_END_OF_NODES = b"\0\0\0\1/"


class Readable(Protocol):
    """A file or socket stream with a `read` method."""

    def read(self, size: int, /) -> bytes: ...


class Writable(Protocol):
    """A file or socket stream with a `write` method."""

    def write(self, data: bytes, /) -> object: ...


class FormatError(OperatorError):
    """A snapshot or log violates Apache ZooKeeper's format."""

    code = "file_damaged"

    def __init__(self, what: str, where: str) -> None:
        super().__init__(what, where, "use another snapshot or log of the same server")


class EndsTooEarly(FormatError):
    """A snapshot or log is truncated."""

    code = "truncated"


class SummingReader:
    """A buffered reader of Jute fields that keeps the Adler-32 of all consumed bytes."""

    def __init__(
        self, file: Readable, name: str, field_max: int = FIELD_MAX, advice: str = ""
    ) -> None:
        """Read `file`, called `name` in errors. A field over `field_max` bytes raises FormatError,
        with `advice` added to the message."""
        self._advice = advice
        self._file = file
        self.name = name
        self._field_max = field_max
        self._buffer = b""
        self._at = 0
        self._summed = 0
        self._sum = 1
        self._before = 0

    @property
    def offset(self) -> int:
        return self._before + self._at

    def adler(self) -> int:
        """Return the Adler-32 of all bytes consumed so far."""
        self._sum = adler32(memoryview(self._buffer)[self._summed : self._at], self._sum)
        self._summed = self._at
        return self._sum

    def has(self, size: int) -> bool:
        """Buffer `size` more bytes without consuming them. Returns False if the file is shorter."""
        if len(self._buffer) - self._at >= size:
            return True
        self.adler()
        parts = [self._buffer[self._at :]]
        buffered = len(parts[0])
        self._before += self._at
        while buffered < size:
            part = self._read(CHUNK)  # not `size`, which may be wrong: `read` would allocate it
            if not part:
                break
            parts.append(part)
            buffered += len(part)
        self._buffer = b"".join(parts)
        self._at = self._summed = 0
        return buffered >= size

    def _read(self, size: int) -> bytes:
        try:
            return self._file.read(size)
        except EOFError as e:
            raise EndsTooEarly(
                f"cannot be decompressed: {e}", f"{self.name}, byte {self.offset}"
            ) from e
        except (OSError, SnappyError, zlib.error) as e:
            raise self.error(f"cannot be decompressed: {e}") from e

    def take(self, size: int) -> bytes:
        if len(self._buffer) - self._at < size and not self.has(size):
            raise EndsTooEarly("unexpected end of file", f"{self.name}, byte {self.offset}")
        start = self._at
        self._at = start + size
        return self._buffer[start : self._at]

    def int_(self) -> int:
        return int(_INT.unpack(self.take(4))[0])

    def long(self) -> int:
        return int(_LONG.unpack(self.take(8))[0])

    def field(self) -> bytes | None:
        size = self.int_()
        if size == -1:
            return None
        if not 0 <= size <= self._field_max:
            advice = f": {self._advice}" if self._advice and size > 0 else ""
            raise self.error(f"invalid length ({size}){advice}")
        return self.take(size)

    def text(self) -> str:
        encoded = self.field()
        if encoded is None:
            raise self.error("a string is missing")
        return encoded.decode("utf-8", "replace")

    def rest(self) -> bytes:
        """Return the bytes that were read from the file but not consumed."""
        return self._buffer[self._at :]

    def error(self, what: str) -> FormatError:
        return FormatError(what, f"{self.name}, byte {self.offset}")


def read_sessions(source: SummingReader) -> Iterator[tuple[int, int]]:
    """Yield (session, timeout in ms) for each session of a snapshot."""
    for _ in range(source.int_()):
        session, timeout = _SESSION.unpack(source.take(_SESSION.size))
        yield session, timeout


def read_acls(source: SummingReader) -> dict[int, bytes | None]:
    """Read a snapshot's ACLs, and return the encoded ACL for each ID."""
    lists: dict[int, bytes | None] = {NO_ACL: None}
    start = source.offset

    def require_room() -> None:
        if source.offset - start > ACLS_MAX:
            raise source.error(f"more than {ACLS_MAX} bytes of ACLs")

    for _ in range(source.int_()):
        number = source.long()
        entries: list[acls.AclEntry] = []
        for _ in range(source.int_()):
            entries.append((source.int_(), source.text(), source.text()))
            require_room()
        lists[number] = acls.compact(acls.encode(entries))
        require_room()
    return lists


def read_nodes(
    source: SummingReader, lists: Mapping[int, bytes | None], unknown_acl: bytes | None = None
) -> Iterator[NodeRow]:
    """Yield a snapshot's znodes, parents first, with numChildren 0. A znode whose ACL ID is not in
    `lists` gets `unknown_acl`, or raises FormatError if `unknown_acl` is None."""
    while True:
        path = source.text()
        if path == "/":
            return
        if path and (path[0] != "/" or path[-1] == "/"):
            raise source.error(f"{path!r} is not a valid path")
        data = source.field()
        number = source.long()
        stat = source.take(60)
        if number not in lists and unknown_acl is None:
            raise source.error(f"{path or '/'} has the ACL {number}, which does not exist")
        length = len(data) if data else 0
        raw = stat[:52] + _INT.pack(length) + bytes(4) + stat[52:]
        yield path or "/", data, raw, lists.get(number, unknown_acl)


@dataclass(frozen=True)
class ZxidDigest:
    """The tree digest (unsigned, digest version 2) that a snapshot records, with its zxid."""

    zxid: int
    digest: int


class SnapshotReader:
    """Reads an Apache ZooKeeper snapshot; raises FormatError. The checksum follows the znodes, so
    they can be trusted, and `digest` and `last_zxid` are set, only after `nodes` is exhausted."""

    def __init__(
        self, file: BinaryIO, name: str = "snapshot", *, unknown_acl: bytes | None = None
    ) -> None:
        """Read the snapshot up to its znodes. Znodes whose ACL is missing get `unknown_acl`."""
        self._unknown_acl = unknown_acl
        self._source = source = SummingReader(file, name)
        magic, _, _ = _HEADER.unpack(source.take(_HEADER.size))
        if magic != SNAPSHOT_MAGIC:
            raise FormatError("not an Apache ZooKeeper snapshot", name)
        self.sessions = dict(read_sessions(source))
        self.acls = read_acls(source)

        self.digest: ZxidDigest | None = None
        """The tree's digest; None if the file has none or `nodes` has not ended."""
        self.last_zxid: int | None = None
        """The snapshot's lastProcessedZxid, if recorded. None until `nodes` is exhausted."""

    def nodes(self) -> Iterator[NodeRow]:
        """Yield the znodes, parents first, then verify the checksums. Call this only once."""
        source = self._source
        yield from read_nodes(source, self.acls, self._unknown_acl)
        self._seal()
        if source.has(_DIGEST.size):
            zxid, version, digest = _DIGEST.unpack(source.take(_DIGEST.size))
            if version == DIGEST_VERSION:
                self.digest = ZxidDigest(zxid, digest)
            self._seal()
        if source.has(_LONG.size):
            self.last_zxid = source.long()
            self._seal()

    def _seal(self) -> None:
        source = self._source
        wanted = source.adler()
        if source.long() != wanted or source.text() != "/":
            raise source.error("the snapshot checksum is wrong")


def open_snapshot(path: Path) -> BinaryIO:
    """Open a snapshot file for reading, and decompress gzip or snappy if necessary."""
    file = path.open("rb")
    head = file.read(len(SNAPPY_MAGIC))
    file.seek(0)
    if head.startswith(GZIP_MAGIC):
        file.close()
        return cast(BinaryIO, gzip.open(path, "rb"))
    if head != SNAPPY_MAGIC:
        return file
    try:
        return io.BufferedReader(SnappyReader(file), CHUNK)
    except SnappyError as e:
        file.close()
        raise FormatError(str(e), str(path)) from e


def is_snapshot(path: Path) -> bool:
    """Whether a file begins like an Apache ZooKeeper snapshot, compressed or not."""
    try:
        with open_snapshot(path) as file:
            return file.read(len(SNAPSHOT_MAGIC)) == SNAPSHOT_MAGIC
    except FormatError, OSError, EOFError, SnappyError, zlib.error:
        return False


def zxid_of(name: str) -> int:
    """Return the zxid in a snapshot's file name, as Apache ZooKeeper parses it, or -1."""
    match = re.match(r"snapshot\.([0-9a-f]{1,16})(?![0-9a-zA-Z])", name)
    return int(match[1], 16) if match else -1


class SummingWriter:
    """A buffered writer that keeps the Adler-32 of all bytes. Call `flush` at the end."""

    def __init__(self, file: Writable) -> None:
        self._file = file
        self._parts: list[bytes] = []
        self._size = 0
        self._sum = 1

    def put(self, data: bytes) -> None:
        self._parts.append(data)
        self._size += len(data)
        if self._size >= CHUNK:
            self.flush()

    def flush(self) -> None:
        data = b"".join(self._parts)
        self._sum = adler32(data, self._sum)
        self._file.write(data)
        self._parts.clear()
        self._size = 0

    def seal(self) -> None:
        self.flush()
        self.put(_LONG.pack(self._sum) + _END_OF_NODES)


def write_tree(
    sink: SummingWriter,
    nodes: Iterable[NodeRow],
    *,
    sessions: Mapping[int, int],
    acl_lists: Iterable[bytes | None],
) -> int:
    """Write the sessions, ACLs and znodes of a snapshot, and return the number of znodes."""
    sink.put(_INT.pack(len(sessions)))
    for session, timeout in sessions.items():
        sink.put(_SESSION.pack(session, timeout))
    ids: dict[bytes | None, bytes] = {None: _LONG.pack(NO_ACL)}
    lists = [acl for acl in acl_lists if acl is not None]
    sink.put(_INT.pack(len(lists)))
    for number, listed in enumerate(lists, 1):
        ids[listed] = _LONG.pack(number)
        sink.put(ids[listed] + listed)
    count = 0
    for path, data, raw, acl in nodes:
        name = b"" if path == "/" else path.encode()
        size = -1 if data is None else len(data)
        sink.put(
            b"".join(
                (
                    _INT.pack(len(name)),
                    name,
                    _INT.pack(size),
                    data or b"",
                    ids[acl],
                    raw[:52],
                    raw[60:],
                )
            )
        )
        count += 1
    sink.put(_END_OF_NODES)
    return count


def write_snapshot(
    file: BinaryIO,
    nodes: Iterable[NodeRow],
    *,
    sessions: Mapping[int, int],
    acl_lists: Iterable[bytes | None],
    zxid: int,
    digest: int | None,
    last_zxid: bool = True,
) -> int:
    """Write a snapshot that Apache ZooKeeper 3.5 to 3.9 loads, and return the number of znodes.

    `nodes` must have the root first and parents before children. `acl_lists` must contain every ACL
    that occurs, or KeyError is raised. `digest` is the tree's digest at `zxid`. `last_zxid` is
    whether the last section is written (`serializeLastProcessedZxid.enabled`).
    """
    sink = SummingWriter(file)
    sink.put(_HEADER.pack(SNAPSHOT_MAGIC, FILE_VERSION, -1))
    count = write_tree(sink, nodes, sessions=sessions, acl_lists=acl_lists)
    sink.seal()
    known = (0, DIGEST_VERSION, 0) if digest is None else (zxid, DIGEST_VERSION, digest)
    sink.put(_DIGEST.pack(*known))
    sink.seal()
    if last_zxid:
        sink.put(_LONG.pack(zxid))
        sink.seal()
    sink.flush()
    return count
