"""Snapshots: compact, consistent copies of the tree at one zxid, beside a running server.

`snapshot.<zxid in hex>.zkd` is a tree file like tree-N.db (packed: `.zkd.gz`). It is written under
a temporary name, read back and checked (structure, counts, digest), synced and renamed: whatever
has the final name is whole. `take` reads in one read transaction of its own and needs no lock; it
is meant for a short-lived child, as SQLite copies in one long step.
"""

from __future__ import annotations

import gzip
import os
import re
import shutil
import tempfile
import threading
import time
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import apsw

from zkd.base import failpoints
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.jute.codec import Malformed
from zkd.storage import apache_format, database, formats, identity, recognition
from zkd.storage.check import Progress, check_tree_file, scan_all
from zkd.storage.files import TREE_FILE, find_log, sync_file, sync_folder
from zkd.storage.generation import GenerationWriter, NodeRow, remove_tree
from zkd.storage.log import LogReader
from zkd.storage.reader import TreeReader, open_tree, tree_path
from zkd.storage.recognition import NoSnapshot
from zkd.storage.renewal import related
from zkd.storage.schema import EMPTY_NODES, put_meta, read_meta
from zkd.storage.snappy import SnappyError
from zkd.storage.unfinished import claimed, remove_abandoned
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

NAME = re.compile(r"snapshot\.([0-9a-f]+)\.zkd(\.gz)?$")
TEMPORARY = ".tmp"
_UNFINISHED = re.compile(r"snapshot-\d+\.zkd" + re.escape(TEMPORARY))
SMOOTH_S = 0.05
"""How often what has been written is brought to the disk, so that no large fsync stands before
the log's."""
COPY_BYTES = 1 << 20
TELL_NODES = 1000
"""How often the progress is reported."""


@dataclass(frozen=True)
class SnapshotInfo:
    """One snapshot on disk."""

    path: Path
    zxid: int
    size: int
    """Bytes of the file."""
    taken_s: float
    """Unix time."""

    @property
    def packed(self) -> bool:
        """Whether it is compressed."""
        return self.path.suffix == ".gz"


def take(
    data_dir: Path,
    log_dir: Path,
    target: Path,
    settings: TreeSettings,
    *,
    packed: bool = False,
    progress: Progress | None = None,
) -> SnapshotInfo:
    """Copy the tree that the log names into the folder `target`, at the zxid that it is at.

    OperatorError if the copy is not sound (the tree is damaged then) or cannot be written."""
    log = LogReader(find_log(log_dir))
    try:
        meta = log.meta()
    finally:
        log.close()
    target.mkdir(parents=True, exist_ok=True)
    copy = target / f"snapshot-{os.getpid()}.zkd{TEMPORARY}"
    try:
        with claimed(copy):
            _copy(tree_path(data_dir, meta.generation), copy, identity.if_sound(data_dir))
            failpoints.hit("snapshot.written")
            zxid = _verified(copy, meta.id, settings, progress)
            return _publish(copy, target, zxid, packed)
    except (apsw.Error, OSError) as e:
        raise OperatorError(
            f"the snapshot could not be written: {e}", str(target), "is there space on the disk?"
        ) from e
    finally:
        remove_tree(copy)


def _copy(source: Path, copy: Path, ensemble: EnsembleIdentity) -> None:
    remove_tree(copy)
    db = database.open_reader(source, 4 << 20)
    try:
        db.pragma("query_only", False)
        with _smoothly(copy):
            db.execute("VACUUM INTO ?", (str(copy),))
    finally:
        db.close()
    made = apsw.Connection(str(copy))
    try:
        taken_ms = time.time_ns() // 1_000_000
        put_meta(made, {"taken_ms": taken_ms, identity.META_KEY: ensemble.text()})
    finally:
        made.close()


@contextmanager
def _smoothly(path: Path) -> Iterator[None]:
    """Sync the file all the time while it is written."""
    over = threading.Event()

    def sync() -> None:
        while not over.wait(SMOOTH_S):
            if path.exists():
                sync_file(path)

    thread = threading.Thread(target=sync, name="snapshot-sync")
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def _verified(copy: Path, tree_id: bytes, settings: TreeSettings, progress: Progress | None) -> int:
    """The zxid of a sound copy."""
    quiet = progress or (lambda what, done, total: None)
    findings = check_tree_file(copy, tree_id, settings, quiet)
    if findings:
        raise OperatorError(
            f"the copy is damaged: {'; '.join(f.what for f in findings)}",
            str(copy),
            "the tree itself is damaged: see `zkd check`",
        )
    reader = TreeReader(copy)
    try:
        return reader.zxid
    finally:
        reader.close()


def _publish(copy: Path, target: Path, zxid: int, packed: bool) -> SnapshotInfo:
    """Pack, sync, rename, sync the folder."""
    path = target / f"snapshot.{zxid:x}.zkd{'.gz' if packed else ''}"
    ready = copy
    if packed:
        ready = copy.with_name(copy.name + ".gz")
    try:
        if packed:
            with copy.open("rb") as plain, gzip.open(ready, "wb", compresslevel=1) as out:
                shutil.copyfileobj(plain, out, COPY_BYTES)
        sync_file(ready)
        ready.rename(path)
    finally:
        if packed:
            ready.unlink(missing_ok=True)
    failpoints.hit("snapshot.renamed")
    sync_folder(target)
    return _info(path, zxid)


def _info(path: Path, zxid: int) -> SnapshotInfo:
    stat = path.stat()
    return SnapshotInfo(path, zxid, stat.st_size, stat.st_mtime)


def list_snapshots(folder: Path) -> list[SnapshotInfo]:
    """All snapshots in a folder, the newest zxid first."""
    if not folder.is_dir():
        return []
    found = []
    for path in folder.iterdir():
        match = NAME.match(path.name)
        if match:
            found.append(_info(path, int(match[1], 16)))
    return sorted(found, key=lambda s: (s.zxid, s.taken_s), reverse=True)


def purge(folder: Path, keep: int) -> list[Path]:
    """Remove all but the `keep` newest snapshots (at least one stays), and what a snapshot that
    was interrupted left behind; what was removed."""
    gone = [s.path for s in list_snapshots(folder)[max(1, keep) :]]
    for path in gone:
        path.unlink(missing_ok=True)
    return gone + remove_abandoned(folder, _UNFINISHED)


@contextmanager
def opened(path: Path, scratch: Path, settings: TreeSettings | None = None) -> Iterator[TreeReader]:
    """A snapshot to read from. One that is packed, or Apache ZooKeeper's, becomes a tree file in
    the folder `scratch` meanwhile. Raises NoSnapshot for a file that is none."""
    found = recognition.look_at(path)
    if found.apache:
        with _translated(path, scratch, settings) as reader:
            yield reader
        return
    plain = path
    if found.packed:
        plain = scratch / f"snapshot-{os.getpid()}.zkd{TEMPORARY}"
    try:
        if plain != path:
            _unpack(path, plain)
        reader = _tree_of(plain, path)
        try:
            yield reader
        finally:
            reader.close()
    finally:
        if plain != path:
            remove_tree(plain)


def ensemble_of(path: Path, reader: TreeReader) -> EnsembleIdentity:
    """The identity of the snapshot `path`, which `reader` reads. A server's tree-N.db has it in the
    file beside it. Raises OperatorError."""
    if TREE_FILE.match(path.name):
        return identity.if_sound(path.parent)
    return identity.of_snapshot(read_meta(reader.db), str(path))


def require_related(
    ensemble: EnsembleIdentity, where: str, data_dir: Path, log_dir: Path, option: str
) -> None:
    """Raises OperatorError if a snapshot with this identity would replace the znodes of another
    ensemble. `option` names what allows that."""
    present = identity.if_sound(data_dir)
    if related(present, ensemble) is False and not _is_empty(data_dir, log_dir):
        raise OperatorError(
            f"this is a snapshot of another ensemble: its ID is {ensemble}, and the server's is "
            f"{present}",
            where,
            f"nothing was changed; check both, and add {option} if this is intended",
        )


def _is_empty(data_dir: Path, log_dir: Path) -> bool:
    """Whether a server is known to have no znodes of clients, as after a start without its data."""
    try:
        with (
            database.leaving_no_trace(),
            closing(open_tree(data_dir, log_dir, cache_bytes=COPY_BYTES)) as tree,
            closing(LogReader(find_log(log_dir))) as log,
        ):
            state = TreeState(tree, cache_bytes=COPY_BYTES, settings=TreeSettings())
            for _, body in log.read(tree.zxid, log.last()):
                state.apply(body)
            return state.node_count <= EMPTY_NODES
    except (OperatorError, apsw.Error, Malformed, UnicodeDecodeError):
        return False


def _tree_of(plain: Path, path: Path) -> TreeReader:
    """Open the SQLite file `plain`, which is the content of the snapshot `path`."""
    db = database.open_reader(plain, 1 << 20)
    try:
        found = read_meta(db)
        is_log = db.table_exists(None, "txn")
        is_empty = db.execute("SELECT count(*) FROM sqlite_schema").fetchone() == (0,)
    finally:
        db.close()
    if is_empty:
        raise NoSnapshot(
            "this is not a snapshot but an SQLite file without tables",
            str(path),
            "was it copied without the -wal file beside it? Give a file of `zkd snapshot`",
        )
    if is_log:
        raise NoSnapshot(
            "this is not a snapshot but the transaction log of a zkd server",
            str(path),
            "give a file of `zkd snapshot`, or the server's tree-N.db",
        )
    form = found.get("format")
    if not isinstance(form, int):
        raise NoSnapshot(
            "this is not a snapshot but the SQLite database of another program",
            str(path),
            "give a file that `zkd snapshot` or Apache ZooKeeper wrote",
        )
    if form not in formats.TREES:
        raise NoSnapshot(
            f"this snapshot has format {form}, written by a later version of zkd",
            str(path),
            f"this version reads format {formats.TREE} and earlier: restore it with the later "
            "version, or take it there with `zkd snapshot --format apache`",
        )
    return TreeReader(plain)


@contextmanager
def _translated(path: Path, scratch: Path, settings: TreeSettings | None) -> Iterator[TreeReader]:
    """A snapshot of Apache ZooKeeper's as a tree file. What its server had not finished when it
    wrote the file may be in it already, as in Java: its log would say."""
    folder = Path(tempfile.mkdtemp(prefix="snapshot-", suffix=TEMPORARY, dir=scratch))
    try:
        writer = GenerationWriter(folder, 0, os.urandom(16), settings or TreeSettings())
        try:
            with apache_format.open_snapshot(path) as file:
                snapshot = apache_format.SnapshotReader(file, str(path))
                writer.nodes(snapshot.nodes())
                writer.sessions(snapshot.sessions.items())
            zxid = snapshot.last_zxid
            if zxid is None:
                zxid = apache_format.zxid_of(path.name)
            if zxid < 0:
                raise OperatorError(
                    "its zxid is neither in the file nor in its name",
                    str(path),
                    "give the file its original name, snapshot.ZXID",
                )
            writer.finish(zxid)
        except BaseException as error:
            writer.abandon()
            if isinstance(error, apache_format.EndsTooEarly):
                raise NoSnapshot(
                    "this snapshot is incomplete", error.where, "copy or download it again"
                ) from error
            raise
        reader = TreeReader(writer.path)
        try:
            yield reader
        finally:
            reader.close()
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _unpack(path: Path, plain: Path) -> None:
    try:
        with apache_format.open_snapshot(path) as packed, plain.open("wb") as out:
            shutil.copyfileobj(packed, out, COPY_BYTES)
    except EOFError as e:
        raise NoSnapshot(
            "this snapshot is incomplete: the end of its gzip is missing",
            str(path),
            "copy or download it again",
        ) from e
    except (OSError, SnappyError, zlib.error) as e:
        raise OperatorError(
            f"the snapshot cannot be unpacked: {e}", str(path), "use another snapshot"
        ) from e


def verify(path: Path, scratch: Path, settings: TreeSettings) -> list[str]:
    """What is wrong with a snapshot; empty if nothing is."""
    try:
        with opened(path, scratch) as reader:
            return [f.what for f in check_tree_file(reader.path, None, settings)]
    except (OperatorError, apsw.Error, UnicodeDecodeError) as e:
        return [e.what if isinstance(e, OperatorError) else str(e)]


def restore_into(
    writer: GenerationWriter, reader: TreeReader, progress: Progress | None = None
) -> int:
    """Copy a snapshot's tree into the next generation and finish it; its zxid."""
    tell = progress or (lambda what, done, total: None)

    def counted() -> Iterator[NodeRow]:
        for done, node in enumerate(scan_all(reader)):
            if done % TELL_NODES == 0:
                tell("copy", done, reader.node_count)
            yield node

    writer.nodes(counted())
    writer.sessions(reader.sessions().items())
    writer.finish(reader.zxid)
    return reader.zxid
