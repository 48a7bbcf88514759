"""Reads snapshots, `snapshot.ZXID.zkd[.gz]`: tree files that hold the tree at one zxid."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.storage import database, formats, identity
from zkd.storage.apache import snapshot_file
from zkd.storage.apache.conversion import write_tree_file
from zkd.storage.apache.snappy import SnappyError
from zkd.storage.files import TREE_FILE, find_log, tree_path
from zkd.storage.repair.check import Progress
from zkd.storage.snapshots import recognition
from zkd.storage.snapshots.recognition import NoSnapshot
from zkd.storage.snapshots.renewal import related
from zkd.storage.treefile.copying import as_generation, copy_pages, finish_generation
from zkd.storage.treefile.generation import GenerationWriter, NodeRow, remove_tree
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.schema import EMPTY_NODES, read_meta
from zkd.storage.txnlog.log import LogReader
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

NAME = re.compile(r"snapshot\.([0-9a-f]+)\.zkd(\.gz)?$")
TEMPORARY = ".tmp"
COPY_BYTES = 1 << 20
PROGRESS_NODES = 1000
"""The number of znodes that are copied between two reports of progress."""


@dataclass(frozen=True)
class SnapshotInfo:
    """A snapshot file in a server's directory."""

    path: Path
    zxid: int
    size: int
    """The size of the file in bytes."""
    taken_s: float
    """The file's modification time, as Unix time."""

    @property
    def packed(self) -> bool:
        """Whether the file is compressed."""
        return self.path.suffix == ".gz"


def list_snapshots(folder: Path) -> list[SnapshotInfo]:
    """Return all snapshots in a directory, the highest zxid first."""
    if not on_disk.is_dir(folder):
        return []
    snapshots = []
    for path in folder.iterdir():
        match = NAME.match(path.name)
        if match:
            stat = path.stat()
            snapshots.append(SnapshotInfo(path, int(match[1], 16), stat.st_size, stat.st_mtime))
    return sorted(snapshots, key=lambda s: (s.zxid, s.taken_s), reverse=True)


@contextmanager
def opened(path: Path, scratch: Path, settings: TreeSettings | None = None) -> Iterator[TreeReader]:
    """Open a snapshot as a tree, through a temporary file in the directory `scratch` if it is
    compressed or in Apache ZooKeeper's format. Raises NoSnapshot for an invalid file."""
    kind = recognition.recognize_file(path)
    if kind.apache:
        with _converted(path, scratch, settings) as reader:
            yield reader
        return
    plain = path
    if kind.packed:
        plain = scratch / f"snapshot-{os.getpid()}.zkd{TEMPORARY}"
    try:
        if plain != path:
            _unpack(path, plain)
        with closing(_tree_of(plain, path)) as reader:
            yield reader
    finally:
        if plain != path:
            remove_tree(plain)


def ensemble_of(path: Path, reader: TreeReader) -> EnsembleIdentity:
    """Return a snapshot's ensemble identity. For a tree-N.db, read the adjacent identity.json."""
    if TREE_FILE.match(path.name):
        return identity.read_or_empty(path.parent)
    return identity.of_snapshot(read_meta(reader.db), str(path))


def require_related(
    ensemble: EnsembleIdentity, where: str, data_dir: Path, log_dir: Path, option: str
) -> None:
    """Raise OperatorError if the snapshot `where`, with the identity `ensemble`, would replace the
    znodes of another ensemble. The error names `option`, the flag that permits this."""
    present = identity.read_or_empty(data_dir)
    if related(present, ensemble) is False and not _is_empty(data_dir, log_dir):
        raise OperatorError(
            f"this is a snapshot of another ensemble: its ID is {ensemble}, and the server's is "
            f"{present}",
            where,
            f"nothing was changed; check both IDs, and add {option} if this is intended",
            code="other_ensemble",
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
    except OperatorError, apsw.Error, Malformed, UnicodeDecodeError:
        return False


def _tree_of(plain: Path, path: Path) -> TreeReader:
    """Open the uncompressed snapshot `plain`, or raise NoSnapshot naming the original `path`."""
    with closing(database.open_reader(plain, 1 << 20)) as db:
        meta = read_meta(db)
        is_log = db.table_exists(None, "txn")
        is_empty = db.execute("SELECT count(*) FROM sqlite_schema").fetchone() == (0,)
    if is_empty:
        raise NoSnapshot(
            "this is an SQLite file without tables, not a snapshot",
            str(path),
            "it may have been copied without its -wal file; use a file written by `zkd snapshot`",
        )
    if is_log:
        raise NoSnapshot(
            "this is the transaction log of a zkd server, not a snapshot",
            str(path),
            "use a file written by `zkd snapshot`, or the server's tree-N.db",
        )
    form = meta.get("format")
    if not isinstance(form, int):
        raise NoSnapshot(
            "this is the SQLite database of another program, not a snapshot",
            str(path),
            "use a file that `zkd snapshot` or Apache ZooKeeper wrote",
        )
    if form not in formats.TREES:
        raise NoSnapshot(
            f"this snapshot has format {form}, written by a later version of zkd",
            str(path),
            f"this version reads format {formats.TREE} and earlier: restore it with the later "
            "version, or take the snapshot there with `zkd snapshot --format apache`",
            code="unknown_format",
        )
    return TreeReader(plain)


@contextmanager
def _converted(path: Path, scratch: Path, settings: TreeSettings | None) -> Iterator[TreeReader]:
    """Open an Apache ZooKeeper snapshot as a temporary tree file. The snapshot is fuzzy: without
    its log, it may contain parts of later transactions."""
    folder = Path(tempfile.mkdtemp(prefix="snapshot-", suffix=TEMPORARY, dir=scratch))
    try:
        try:
            tree = write_tree_file(path, folder, settings or TreeSettings(), log_follows=False)
        except snapshot_file.EndsTooEarly as error:
            raise NoSnapshot(
                "this snapshot is incomplete",
                error.where,
                "copy or download it again",
                code="truncated",
            ) from error
        with closing(TreeReader(tree)) as reader:
            yield reader
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _unpack(path: Path, plain: Path) -> None:
    try:
        with snapshot_file.open_snapshot(path) as packed, plain.open("wb") as out:
            shutil.copyfileobj(packed, out, COPY_BYTES)
    except EOFError as e:
        raise NoSnapshot(
            "this snapshot is incomplete: the end of the gzip stream is missing",
            str(path),
            "copy or download it again",
            code="truncated",
        ) from e
    except (OSError, SnappyError, zlib.error) as e:
        raise OperatorError(
            f"the snapshot cannot be decompressed: {e}",
            str(path),
            "use another snapshot",
            code="snapshot_damaged",
        ) from e


def restore_tree(
    reader: TreeReader,
    folder: Path,
    generation: int,
    tree_id: bytes,
    settings: TreeSettings,
    progress: Progress,
) -> Path:
    """Copy a snapshot to tree-`generation`.db of the log `tree_id`, and return the synced file."""
    path = tree_path(folder, generation)
    report = partial(progress, "copy")
    remove_tree(path)
    if verified := copy_pages(reader, path, as_generation(generation, tree_id, settings), report):
        try:
            finish_generation(path, verified, settings)
        except BaseException:
            remove_tree(path)
            raise
    else:
        with GenerationWriter(folder, generation, tree_id, settings) as writer:
            restore_into(writer, reader, progress)
    return path


def restore_into(
    writer: GenerationWriter, reader: TreeReader, progress: Progress | None = None
) -> int:
    """Copy a snapshot's tree into a new generation, finish that file, and return its zxid."""
    report = progress or (lambda what, done, total: None)

    def counted() -> Iterator[NodeRow]:
        for done, node in enumerate(reader.nodes()):
            if done % PROGRESS_NODES == 0:
                report("copy", done, reader.node_count)
            yield node

    writer.nodes(counted())
    writer.sessions(reader.sessions().items())
    writer.finish(reader.zxid)
    return reader.zxid
