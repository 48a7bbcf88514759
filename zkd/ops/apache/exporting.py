"""Writes the data directories that Apache ZooKeeper starts from, for `zkd export`.

Each `version-2` is written under another name, read back and compared, and renamed last. Arguments
that were meant for `zkd subtree export` are refused with a hint.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import chain, takewhile
from pathlib import Path
from typing import BinaryIO, Final

from zkd.base import failpoints, on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.base.system.files import open_descriptor, replacing, sync_folder
from zkd.base.system.ownership import give_to_owner, make_folder
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.apache.folders import EPOCH_FILES, ID_MAX, MYID, ApacheFolders, outer, read_number
from zkd.ops.apache.model import ApacheModel
from zkd.ops.apache.source import apply_log, counted, load_snapshot
from zkd.ops.local.replaying import passing_damage
from zkd.ops.snapshots.reading import FindConfig, opened_snapshot
from zkd.plugins.trees import open_current, reading_tree, require_data
from zkd.storage import database, identity
from zkd.storage.apache.log_file import FOLDER, write_txn_log
from zkd.storage.apache.snapshot_file import write_snapshot
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import TREES, find_log
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.generation import NodeRow
from zkd.storage.treefile.schema import split
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.log import LogReader
from zkd.tree.ephemeral import ENDED_SESSION_MS

UNFINISHED: Final = "zkd-export.tmp"
MAXBUFFER: Final = 0xFFFFF
"""The default of `jute.maxbuffer`."""
RECORD_BYTES: Final = 1 << 16
"""Room for the path and the ACL beside the data of a znode."""

_ADDRESS: Final = re.compile(r"[^/]+:\d+(/.*)?")


@dataclass(frozen=True, slots=True)
class ExportSource:
    """The data to export: a tree at `zxid`, and the rest of a server's state.

    `nodes` yields the znodes sorted by parent and name, and is called twice. `rows` are the log's
    (zxid, body) above the tree. `epochs` are the accepted and the current epoch.
    """

    zxid: int
    digest: int | None
    node_count: int
    nodes: Callable[[], Iterable[NodeRow]]
    sessions: Mapping[int, int]
    acls: Iterable[bytes | None]
    rows: Iterable[tuple[int, bytes]] = ()
    epochs: tuple[int, int] = (0, 0)


@dataclass(frozen=True, slots=True)
class Exported:
    """The result of an export. `properties` are the Java system properties that Apache ZooKeeper
    needs for the data."""

    snapshot: Path
    zxid: int
    nodes: int
    sessions: int
    transactions: int
    epochs: tuple[int, int]
    properties: dict[str, str]


def export_folders(
    source: ExportSource, data_dir: Path, log_dir: Path, my_id: int | None, progress: Progress
) -> Exported:
    """Write `version-2` into both directories, which may be the same, and the file myid.

    Raises OperatorError; nothing of the export is left then.
    """
    folders = list(dict.fromkeys((log_dir.resolve(), data_dir.resolve())))
    data_dir, log_dir = folders[-1], folders[0]
    for folder in folders:
        _require_unused(folder)
    old_id = read_number(data_dir / MYID, ID_MAX)
    if my_id is not None and old_id not in (None, my_id):
        what = f"this directory belongs to server {old_id}, not to server {my_id}"
        raise OperatorError(
            what,
            str(data_dir / MYID),
            f"specify --myid {old_id}, or another directory",
            code="wrong_server_id",
        )
    try:
        with ExitStack() as undo:
            for folder in folders:
                undo.enter_context(_staging(folder))
            staged = ApacheFolders(data_dir / UNFINISHED, log_dir / UNFINISHED)
            exported = _write(source, staged, data_dir / FOLDER, progress)
            failpoints.hit("export.written")
            _publish(folders, my_id if old_id is None else None)
    except (OSError, *database.DISK_ERRORS) as error:
        raise OperatorError(
            f"the export could not be written: {getattr(error, 'strerror', None) or error}",
            str(getattr(error, "filename", None) or data_dir),
            "check the free disk space, and that this user can write there",
            code=database.error_code(error),
        ) from error
    return exported


def _require_unused(folder: Path) -> None:
    if on_disk.exists(folder) and not on_disk.is_dir(folder):
        raise OperatorError(
            "this is not a directory",
            str(folder),
            "specify a new or empty directory",
            code="not_a_directory",
        )
    if on_disk.exists(find_log(folder)) or any(folder.glob(TREES)):
        raise OperatorError(
            "this directory contains zkd data",
            str(folder),
            "specify another directory",
            code="data_exists",
        )
    if any((folder / FOLDER).glob("*")):
        raise OperatorError(
            "this directory already contains Apache ZooKeeper data",
            str(folder / FOLDER),
            "stop that server and move the directory away, or specify another directory",
            code="apache_data",
        )


@contextmanager
def _staging(folder: Path) -> Iterator[None]:
    """Lock a directory, and make an empty UNFINISHED in it, which is gone when the context ends."""
    made = make_folder(folder)
    with open_descriptor(folder, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            what = "another export is writing to this directory"
            raise OperatorError(
                what,
                str(folder),
                "wait for it to finish, or specify another directory",
                code="directory_in_use",
            ) from None
        except OSError:
            pass  # a network file system that cannot lock directories
        try:
            shutil.rmtree(folder / UNFINISHED, ignore_errors=True)  # of one that was killed
            make_folder(folder / UNFINISHED)
            yield
        finally:
            shutil.rmtree(folder / UNFINISHED, ignore_errors=True)
            if made and not any(folder.iterdir()):
                folder.rmdir()


@contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    with path.open("xb") as file:
        yield file
        file.flush()
        os.fsync(file.fileno())


def _write(
    source: ExportSource, staged: ApacheFolders, final: Path, progress: Progress
) -> Exported:
    rows = iter(source.rows)
    first = next(rows, None)
    if first is not None:  # before the snapshot: a running server soon purges these rows
        with _new_file(staged.log_dir / f"log.{first[0]:x}") as file:
            write_txn_log(file, (body for _, body in chain([first], rows)))
    name = f"snapshot.{source.zxid:x}"
    with _new_file(staged.snapshot_dir / name) as file:
        write_snapshot(
            file,
            counted(source.nodes(), "write", source.node_count, progress),
            sessions=source.sessions,
            acl_lists=sorted(acl for acl in source.acls if acl is not None),
            zxid=source.zxid,
            digest=source.digest,
        )
    scratch = staged.snapshot_dir / "model.db"
    with closing(ApacheModel(scratch)) as model:
        state = load_snapshot(staged, model, progress)
        differs = model.first_difference(
            counted(source.nodes(), "compare", source.node_count, progress)
        )
        if differs is not None:
            what = f"the written snapshot differs from the tree: {differs}"
            raise OperatorError(what, str(staged.snapshot_dir / name), "see `zkd check`")
        apply_log(staged, model, state, progress, accept_log_end=True)
        properties = {f"zookeeper.{key}": value for key, value in model.needed_settings().items()}
        if (longest := model.largest_value()[1]) > MAXBUFFER:
            properties["jute.maxbuffer"] = str(longest + RECORD_BYTES)
        nodes, sessions = model.node_count(), len(model.sessions)
    scratch.unlink()
    current = max(source.epochs[1], state.zxid >> 32)
    epochs = (max(source.epochs[0], current), current)
    for file_name, epoch in zip(EPOCH_FILES, epochs, strict=True):
        with _new_file(staged.snapshot_dir / file_name) as file:
            file.write(b"%d" % epoch)
    return Exported(
        final / name, state.zxid, nodes, sessions, state.transactions, epochs, properties
    )


def _publish(folders: list[Path], my_id: int | None) -> None:
    """Write myid, and rename each finished directory to `version-2`. A failure undoes these steps.

    The log's directory is renamed first, because Apache ZooKeeper refuses a log without a snapshot.
    """
    data_dir = folders[-1]
    with ExitStack() as undo:
        if my_id is not None:
            draft = data_dir / UNFINISHED / MYID
            with replacing(data_dir / MYID, sync="content", adopted=True, draft=draft) as file:
                file.write(b"%d\n" % my_id)
            undo.callback((data_dir / MYID).unlink)
        for folder in folders:
            give_to_owner(folder / UNFINISHED)
            sync_folder(folder / UNFINISHED)
        for folder in folders:
            (folder / UNFINISHED).rename(folder / FOLDER)  # fails if that has files by now
            undo.callback((folder / FOLDER).rename, folder / UNFINISHED)
            sync_folder(folder)
        undo.pop_all()
    with contextlib.suppress(OSError):  # this user may be unable to open the directory above
        sync_folder(data_dir.parent)


def directories(target: Path, target_log: Path | None) -> tuple[Path, Path]:
    """The dataDir and the dataLogDir that the arguments of `zkd export` name."""
    return outer(target.absolute()), outer((target_log or target).absolute())


def export(
    source: Config | Path,
    target: Path,
    target_log: Path | None,
    my_id: int | None,
    progress: Progress,
    find_config: FindConfig = lambda: None,
) -> Exported:
    """Write a server or a snapshot file for Apache ZooKeeper. Raises OperatorError."""
    write = _export if isinstance(source, Path) else passing_damage(source, _export)
    return write(source, target, target_log, my_id, progress, find_config)


def _export(
    source: Config | Path,
    target: Path,
    target_log: Path | None,
    my_id: int | None,
    progress: Progress,
    find_config: FindConfig,
) -> Exported:
    if isinstance(source, Path):
        reading, where = _snapshot(source, find_config), source
    else:
        try:
            require_data(source)
        except OperatorError as error:
            mend = f"specify --server or --data; for a subtree: {_subtree_command(target)}"
            raise OperatorError(error.what, error.where, mend, code=error.code) from None
        my_id = read_number(source.data_dir / MYID, ID_MAX) if my_id is None else my_id
        reading, where = _server(source), source.data_dir
    with reading_tree(where), leaving_no_trace(), reading as tree:
        _require_no_znode(target, tree)
        return export_folders(tree, *directories(target, target_log), my_id, progress)


def _subtree_command(target: Path) -> str:
    return f"zkd subtree export {shlex.quote(str(target))}"


def _not_a_folder(what: str, target: Path) -> OperatorError:
    return OperatorError(
        f"{what}; `zkd export` writes a whole tree to Apache ZooKeeper data directories",
        str(target),
        f"for a subtree: {_subtree_command(target)}; for this directory: zkd export "
        + shlex.quote(str(target / FOLDER)),
        code="usage",
    )


def require_directories(target: Path, target_log: Path | None) -> None:
    """Raise OperatorError if the arguments look like those of `zkd subtree export`, and not like
    data directories."""
    if target_log is not None and not on_disk.is_dir(target_log):
        if on_disk.is_file(target_log) or target_log.suffix in (".json", ".jsonl"):
            mend = (
                f"specify a configuration with --server; for a subtree: {_subtree_command(target)}"
            )
            raise OperatorError(
                "this is a file, not a dataLogDir", str(target_log), mend, code="usage"
            )
        if _ADDRESS.fullmatch(str(target_log)):
            mend = f"for a subtree: {_subtree_command(target)} {target_log}"
            raise OperatorError(
                "this is an address, not a dataLogDir", str(target_log), mend, code="usage"
            )
    parent = target.parent
    new = target.name != FOLDER and not on_disk.exists(target)
    if new and (parent == Path("/") or not on_disk.is_dir(parent)):
        raise _not_a_folder("no such directory", target)


def _require_no_znode(target: Path, source: ExportSource) -> None:
    """Raise OperatorError if `target` is also the path of a znode and is not already a dataDir."""
    if not target.is_absolute() or target.name == FOLDER or on_disk.exists(target / MYID):
        return
    key = split(str(target))
    before = takewhile(lambda node: split(node[0]) <= key, source.nodes())
    if any(node[0] == str(target) for node in before):
        raise _not_a_folder("this is a znode path", target)


@contextmanager
def _server(server: Config) -> Iterator[ExportSource]:
    """Open a server's committed tree with the rest of its log, which a member may have
    acknowledged."""
    settings = tree_settings(server)
    with (
        closing(open_current(server.data_dir, server.data_log_dir, settings)) as tree,
        closing(LogReader(find_log(server.data_log_dir))) as log,
    ):
        meta, last = log.meta(), max(tree.zxid, log.last())
        floor = identity.read_or_empty(server.data_dir).floor
        rows: Iterable[tuple[int, bytes]] = log.read(tree.zxid, last)
        if floor and last >> 32 <= floor and not (server.distributed or is_member(tree.reader.db)):
            rows = chain(rows, _first_transactions(floor, tree.sessions()))
        yield ExportSource(
            tree.zxid,
            tree.digest,
            tree.node_count,
            tree.rows,
            tree.sessions(),
            tree.acls(),
            rows,
            (max(meta.accepted_epoch, floor), meta.current_epoch),
        )


@contextmanager
def _snapshot(path: Path, find_config: FindConfig) -> Iterator[ExportSource]:
    with opened_snapshot(path, find_config) as reader:
        yield ExportSource(
            reader.zxid,
            reader.digest or None,
            reader.node_count,
            lambda: reader.nodes(),
            reader.sessions(),
            reader.acl_lists(),
        )


def _first_transactions(floor: int, sessions: Mapping[int, int]) -> Iterator[tuple[int, bytes]]:
    """Return the transactions that a restored standalone server would write at its first start.
    They begin the epoch above `floor`, and close the ended sessions (renewal.py). Closing session 0
    changes nothing."""
    ended = sorted(session for session, timeout in sessions.items() if timeout == ENDED_SESSION_MS)
    now_ms = time.time_ns() // 1_000_000
    for zxid, session in enumerate(ended or [0], ((floor + 1) << 32) + 1):
        yield zxid, HEADER.pack(session, 0, zxid, now_ms, Op.CLOSE_SESSION)
