"""Exports a server or a snapshot, and recognises arguments meant for `zkd subtree export`."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from itertools import chain, takewhile
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.apache.exporting import Exported, ExportSource, export_folders
from zkd.ops.apache.folders import ID_MAX, MYID, outer, read_number
from zkd.ops.snapshots.reading import opened_snapshot
from zkd.plugins.trees import open_current, reading_tree, require_data
from zkd.storage import identity
from zkd.storage.apache.apache_log import FOLDER
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import find_log
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.schema import split
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.log import LogReader
from zkd.tree.ephemeral import ENDED_SESSION_MS

_ADDRESS: Final = re.compile(r"[^/]+:\d+(/.*)?")


def directories(target: Path, target_log: Path | None) -> tuple[Path, Path]:
    """The dataDir and the dataLogDir that the arguments of `zkd export` name."""
    return outer(target.absolute()), outer((target_log or target).absolute())


def export(
    source: Config | Path,
    target: Path,
    target_log: Path | None,
    my_id: int | None,
    progress: Progress,
) -> Exported:
    """Write a server or a snapshot file for Apache ZooKeeper. Raises OperatorError."""
    if isinstance(source, Path):
        reading, where = _snapshot(source), source
    else:
        try:
            require_data(source)
        except OperatorError as error:
            mend = f"specify --server or --data; for a subtree: {_subtree_command(target)}"
            raise OperatorError(error.what, error.where, mend) from None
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
    )


def require_directories(target: Path, target_log: Path | None) -> None:
    """Raises OperatorError for arguments that were meant for `zkd subtree export`."""
    if target_log is not None and not target_log.is_dir():
        if target_log.is_file() or target_log.suffix in (".json", ".jsonl"):
            mend = (
                f"specify a configuration with --server; for a subtree: {_subtree_command(target)}"
            )
            raise OperatorError("this is a file, not a dataLogDir", str(target_log), mend)
        if _ADDRESS.fullmatch(str(target_log)):
            mend = f"for a subtree: {_subtree_command(target)} {target_log}"
            raise OperatorError("this is an address, not a dataLogDir", str(target_log), mend)
    parent = target.parent
    new = target.name != FOLDER and not target.exists()
    if new and (parent == Path("/") or not parent.is_dir()):
        raise _not_a_folder("no such directory", target)


def _require_no_znode(target: Path, source: ExportSource) -> None:
    """Raises OperatorError if the directory has the name of a znode, and is no dataDir already."""
    if not target.is_absolute() or target.name == FOLDER or (target / MYID).exists():
        return
    key = split(str(target))
    before = takewhile(lambda node: split(node[0]) <= key, source.nodes())
    if any(node[0] == str(target) for node in before):
        raise _not_a_folder("this is a znode path", target)


@contextmanager
def _server(server: Config) -> Iterator[ExportSource]:
    """A server's committed tree, and the rest of its log: a member may have acknowledged that."""
    settings = tree_settings(server)
    with (
        closing(open_current(server.data_dir, server.data_log_dir, settings)) as tree,
        closing(LogReader(find_log(server.data_log_dir))) as log,
    ):
        meta, last = log.meta(), max(tree.zxid, log.last())
        floor = identity.if_sound(server.data_dir).floor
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
def _snapshot(path: Path) -> Iterator[ExportSource]:
    with opened_snapshot(path) as reader:
        yield ExportSource(
            reader.zxid,
            reader.digest or None,
            reader.node_count,
            lambda: reader.nodes(),
            reader.sessions(),
            reader.acl_lists(),
        )


def _first_transactions(floor: int, sessions: Mapping[int, int]) -> Iterator[tuple[int, bytes]]:
    """What a restored standalone server would write at its first start: it begins the epoch above
    `floor`, and closes the ended sessions (renewal.py). Closing session 0 changes nothing."""
    ended = sorted(one for one, timeout in sessions.items() if timeout == ENDED_SESSION_MS)
    now_ms = time.time_ns() // 1_000_000
    for zxid, session in enumerate(ended or [0], ((floor + 1) << 32) + 1):
        yield zxid, HEADER.pack(session, 0, zxid, now_ms, Op.CLOSE_SESSION)
