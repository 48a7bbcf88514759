"""Public: the two built-in snapshot formats, which a plugin can wrap, for example to encrypt."""

from __future__ import annotations

import gzip
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file, sync_folder
from zkd.plugins.api import (
    Config,
    SnapshotFormat,
    SnapshotNode,
    SnapshotSource,
)
from zkd.plugins.trees import TreeSource, tree_settings
from zkd.storage import database
from zkd.storage.apache.snappy import SnappyWriter
from zkd.storage.apache.snapshot_file import (
    FormatError,
    SnapshotReader,
    open_snapshot,
    write_snapshot,
    zxid_of,
)
from zkd.storage.identity import META_KEY
from zkd.storage.repair.check import check_tree_file
from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import TreeReader, first_rows
from zkd.tree import ephemeral, stat
from zkd.tree.digest import MASK, node_digest

__all__ = ["ApacheFormat", "ZkdFormat"]

GZIP_LEVEL: Final = 1
BATCH: Final = 1000
CACHE_BYTES: Final = 8 << 20
PAGE_BYTES: Final = 32 << 10
"""The SQLite page size. A row that fits in a page is not split, so with the default of 4096 bytes,
1 kB znodes would leave a quarter of each page empty.
"""
FINDINGS_SHOWN: Final = 5


class ZkdFormat(SnapshotFormat):
    """zkd's snapshot format: one SQLite file with the tables of tree-N.db and no WAL.

    The file is written under a temporary name, so a file with the final name is complete and on
    disk. Each snapshot has its own random ID, so it is never mistaken for a server's tree. The keys
    in `config` determine whether an owner is a session or a TTL.
    """

    name = "zkd"
    suffix = ".zkd"

    def __init__(self, config: Config | None = None) -> None:
        self._settings = tree_settings(config or {})

    def write(self, source: SnapshotSource, path: Path) -> None:
        if on_disk.exists(path):
            raise FileExistsError(f"{path} exists")
        part = path.with_name(path.name + ".part")
        part.unlink(missing_ok=True)
        try:
            self._fill(source, part)
            sync_file(part)
            part.replace(path)
            sync_folder(path.parent)
        finally:
            part.unlink(missing_ok=True)

    def verify(self, path: Path) -> int:
        try:
            found = check_tree_file(path, None)
        except OperatorError as error:
            if getattr(error.__cause__, "extendedresult", 0) == apsw.SQLITE_IOERR_SHORT_READ:
                raise ValueError(f"{path}: the file is truncated") from error
            raise
        if found:
            findings = "; ".join(finding.what for finding in found[:FINDINGS_SHOWN])
            raise ValueError(f"{path}: {findings}")
        with closing(self.read(path)) as source:
            return source.zxid

    def read(self, path: Path) -> TreeSource:
        try:
            return TreeSource(TreeReader(path, cache_bytes=CACHE_BYTES))
        except OperatorError as error:
            raise ValueError(f"{path}: {error.what}") from error
        except apsw.Error as error:
            raise ValueError(f"{path}: cannot be read: {error}") from error

    def _fill(self, source: SnapshotSource, path: Path) -> None:
        with database.writing(apsw.Connection(str(path))) as db:
            # Nobody sees the file before it is complete: no journal, no sync but one at the end.
            db.pragma("page_size", PAGE_BYTES)
            db.pragma("journal_mode", "off")
            db.pragma("synchronous", "off")
            db.pragma("cache_size", -CACHE_BYTES // 1024)
            schema.create_tree(db, os.urandom(16), 0)
            with db:
                count, size = self._put_nodes(db, source.nodes())
                sessions = [schema.session_row(*item) for item in source.sessions().items()]
                db.executemany(schema.PUT_SESSION, sessions)
                digest = schema.signed(source.digest or 0)
                schema.put_tree_meta(
                    db,
                    {
                        "zxid": source.zxid,
                        "digest": digest,
                        "node_count": count + 1,
                        "data_bytes": size,
                    },
                )
                if source.ensemble:
                    schema.put_meta(db, {META_KEY: source.ensemble})

    def _put_nodes(self, db: apsw.Connection, nodes: Iterator[SnapshotNode]) -> tuple[int, int]:
        """Insert the znodes, and return their count and the total size of their paths and data."""
        count = size = 0
        rows = (schema.node_row(node.path, node.data, node.stat, node.acl) for node in nodes)
        while batch := first_rows(rows, BATCH):
            db.executemany(schema.PUT_NODE, batch)
            self._put_owners(db, batch)
            count += len(batch)
            size += sum(len(row[0]) + 1 + len(row[1]) + len(row[2] or b"") for row in batch)
        return count, size

    def _put_owners(self, db: apsw.Connection, rows: Iterable[tuple[Any, ...]]) -> None:
        sessions: list[tuple[Any, ...]] = []
        specials: list[tuple[Any, ...]] = []
        for row in rows:
            owner = stat.owner(row[3])
            kind = ephemeral.kind(owner, self._settings)
            if kind == ephemeral.NORMAL:
                sessions.append((owner, schema.join(row[0], row[1])))
            elif kind != ephemeral.VOID:
                specials.append((schema.join(row[0], row[1]), owner))
        db.executemany("INSERT INTO ephemeral VALUES(?, ?)", sessions)
        db.executemany("INSERT INTO special VALUES(?, ?)", specials)


class ApacheFormat(SnapshotFormat):
    """Apache ZooKeeper's snapshot format (`FileSnap.java`, `SnapStream.java`).

    `suffix` selects the compression: "", ".gz" or ".snappy". If `last_zxid` is true, a file ends
    with the zxid.
    """

    name = "apache"

    def __init__(self, suffix: str = "", *, last_zxid: bool = True) -> None:
        self.suffix = suffix
        self._last_zxid = last_zxid

    def write(self, source: SnapshotSource, path: Path) -> None:
        with path.open("xb") as file:
            with self._packing(file) as packed:
                write_snapshot(
                    packed,
                    ((node.path, node.data, node.stat, node.acl) for node in source.nodes()),
                    sessions=source.sessions(),
                    acl_lists=sorted(acl for acl in source.acls() if acl is not None),
                    zxid=source.zxid,
                    digest=source.digest,
                    last_zxid=self._last_zxid,
                )
            file.flush()
            os.fsync(file.fileno())

    @contextmanager
    def _packing(self, file: BinaryIO) -> Iterator[BinaryIO]:
        if self.suffix == ".gz":
            with gzip.GzipFile(
                filename="", mode="wb", fileobj=file, compresslevel=GZIP_LEVEL
            ) as gz:
                yield cast(BinaryIO, gz)
        elif self.suffix == ".snappy":
            with SnappyWriter(file) as snappy:
                yield cast(BinaryIO, snappy)
        else:
            yield file

    def verify(self, path: Path) -> int:
        """Verify the checksums, and the tree digest if the file has one, and return the zxid."""
        source = self.read(path)
        digest = sum(node_digest(node.path, node.data, node.stat) for node in source.nodes())
        if source.digest is not None and source.digest != digest & MASK:
            raise ValueError(
                f"{path}: its digest is {source.digest:x}, but the digest of its znodes is "
                f"{digest & MASK:x}"
            )
        return source.zxid

    def read(self, path: Path) -> ApacheSource:
        return ApacheSource(path)


class ApacheSource(SnapshotSource):
    """A reader of a snapshot file. Raises ValueError if the file is damaged.

    `zxid` comes from the file name until all znodes have been read. After that, it is the zxid
    stored in the file, if there is one, and `digest` is also set.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.zxid = zxid_of(path.name)
        with self._opened() as snapshot:
            self._sessions = dict(snapshot.sessions)

    @contextmanager
    def _opened(self) -> Iterator[SnapshotReader]:
        try:
            with open_snapshot(self._path) as file:
                yield SnapshotReader(file, str(self._path))
        except FormatError as error:
            raise ValueError(str(error)) from error

    def sessions(self) -> Mapping[int, int]:
        return self._sessions

    def nodes(self) -> Iterator[SnapshotNode]:
        with self._opened() as snapshot:
            for node in snapshot.nodes():
                yield SnapshotNode(*node)
            if snapshot.last_zxid is not None:
                self.zxid = snapshot.last_zxid
            if snapshot.digest is not None and snapshot.digest.zxid == self.zxid:
                self.digest = snapshot.digest.digest or None
