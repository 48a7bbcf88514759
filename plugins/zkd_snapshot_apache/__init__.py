"""Apache ZooKeeper's snapshot format, for migrating back and for use with its tools.

The file is named `snapshot.ZXID` (in hexadecimal), followed by `.gz` or `.snappy` according to
`snapshot.compression.method`. To start an Apache ZooKeeper server from it, put it in
`dataDir/version-2`. Do not rename it, because Apache ZooKeeper takes the zxid from the name.
(`FileSnap.java`, `SnapStream.java`; the codec is `zkd/storage/apache/apache_format.py`)

Settings: `snapshot.compression.method` (none; gz, snappy) and `serializeLastProcessedZxid.enabled`
(true: the file ends with the zxid, which a restore over HTTP requires in Apache ZooKeeper 3.9).
"""

from __future__ import annotations

import gzip
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, cast

from zkd.plugins.api import (
    Config,
    SnapshotFormat,
    SnapshotNode,
    SnapshotSource,
    flag,
    hookimpl,
)
from zkd.storage.apache.apache_format import (
    FormatError,
    SnapshotReader,
    open_snapshot,
    write_snapshot,
    zxid_of,
)
from zkd.storage.apache.snappy import SnappyWriter
from zkd.tree.digest import MASK, node_digest

SUFFIXES: Final = {"": "", "gz": ".gz", "snappy": ".snappy"}
"""The file name suffix for each `snapshot.compression.method`."""
GZIP_LEVEL: Final = 1


class ApacheFormat(SnapshotFormat):
    """The Apache ZooKeeper snapshot format. If `last_zxid` is true, files end with the zxid."""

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
        digest = 0
        for node in source.nodes():
            digest += node_digest(node.path, node.data, node.stat)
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


@hookimpl
def zkd_snapshot_formats(config: Config) -> list[SnapshotFormat]:
    method = config.get("snapshot.compression.method", "").strip().lower()
    last_zxid = flag(config, "serializeLastProcessedZxid.enabled", True)
    return [ApacheFormat(SUFFIXES.get(method, ""), last_zxid=last_zxid)]
