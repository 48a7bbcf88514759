"""Rebuilds the tree at any zxid of a timeline from a snapshot and the transactions after it."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.ops.archive.changes import needles_of_subtree
from zkd.ops.archive.history import Point
from zkd.ops.archive.omitted_files import insert_placeholders
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.timeline import Timeline
from zkd.storage import database
from zkd.storage.repair.check import Progress, wrong_types
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile import schema
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import count_between
from zkd.storage.txnlog.replay import REPLAY_CACHE_BYTES
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

FLUSH_TXNS: Final = 50_000
FLUSH_BYTES: Final = 32 << 20
"""The changes in memory are written when they reach either number of transactions or of bytes.
A server passes a bound from its budget instead."""


@contextmanager
def tree_at(
    point: Point,
    settings: TreeSettings,
    below: str,
    progress: Progress,
    *,
    partial: bool,
    flush_bytes: int = FLUSH_BYTES,
) -> Iterator[TreeReader]:
    """Open the tree of a point in a temporary file, in which only the subtree `below` is right.
    `partial`: see `write_tree_at`. Raises OperatorError."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
        place = point.timeline, point.zxid, Path(scratch)
        path = write_tree_at(
            *place,
            settings,
            below=below,
            progress=progress,
            partial=partial,
            flush_bytes=flush_bytes,
        )
        with closing(TreeReader(path)) as reader:
            yield reader


def no_such_znode(path: str, zxid: int) -> OperatorError:
    """The error for a znode that did not exist at a moment."""
    mend = f"`zkd history {path}` shows when it was created and deleted"
    return OperatorError(f"this znode did not exist at 0x{zxid:x}", path, mend, code="no_node")


def write_tree_at(
    timeline: Timeline,
    zxid: int,
    folder: Path,
    settings: TreeSettings,
    *,
    below: str = "/",
    progress: Progress | None = None,
    partial: bool = False,
    flush_bytes: int = FLUSH_BYTES,
) -> Path:
    """Write the tree at `zxid` into `folder` as a zkd snapshot, and return the file's path.

    With `below`, only that subtree is correct in the file, and digests are not compared. A history
    with omitted values is refused unless `partial` is set. A partial tree has placeholders, so no
    server may get the file. Raises OperatorError, and leaves no file then.
    """
    path = folder / f"snapshot.{zxid:x}.zkd"
    lacks_values = False

    def note(lacking: bool) -> None:
        nonlocal lacks_values
        lacks_values |= lacking
        if lacking and not partial:
            raise OperatorError(
                f"the whole tree at 0x{zxid:x} cannot be restored, because this history omits "
                "values (history.omit)",
                timeline.store.where,
                "restore a backup or a snapshot; on a running server, --live and --path restore "
                "all other znodes",
                code="values_omitted",
            )

    def bodies(segments: Iterable[Segment], needles: list[bytes]) -> Iterator[bytes]:
        for segment in segments:
            note(segment.lacks_values)
            yield from segment.containing(needles)

    try:
        base, certain = _write_base(timeline, zxid, path)
        note(insert_placeholders(path))
        needles = needles_of_subtree(below if certain else "/")
        segments = _counted(timeline.unbroken(base, zxid), zxid, progress)
        agrees = _replay(path, bodies(segments, needles), zxid, settings, flush_bytes)
        if not agrees and needles == [b""] and not lacks_values:
            raise Damaged(
                f"the tree at 0x{base:x} and the transactions after it do not match the server's "
                f"digest at 0x{zxid:x}",
                timeline.store.where,
                code="digest_mismatch",
            )
    except BaseException as error:
        cause = _damage_behind(error, path)
        remove_tree(path)
        if isinstance(error, apsw.Error | OSError) and database.is_full(error):
            mend = (
                "this requires as much free space as the tree; set TMPDIR to use another directory"
            )
            raise OperatorError("the disk is full", str(folder), mend, code="disk_full") from error
        if cause:
            raise Damaged(f"the tree cannot be rebuilt: {cause}", timeline.store.where) from error
        raise
    return path


def _damage_behind(error: BaseException, tree: Path) -> str | None:
    """Describe the damage that explains the error of a replay, or return None if there is none. The
    types of the rows are examined only after an error, because that reads the whole tree."""
    if isinstance(error, apsw.Error | Malformed | UnicodeDecodeError):
        return str(error)
    if isinstance(error, Exception) and not isinstance(error, OperatorError | OSError):
        with suppress(apsw.Error), closing(database.open_reader(tree, 1 << 20)) as db:
            return "; ".join(wrong_types(db)) or None
    return None


def _write_base(timeline: Timeline, zxid: int, path: Path) -> tuple[int, bool]:
    """Write the newest sound snapshot at or below `zxid`. Return its zxid, and whether it
    certainly belongs to the timeline."""
    span = next(
        (candidate for candidate in timeline.spans() if candidate.first <= zxid <= candidate.last),
        None,
    )
    bases = {base for base, _ in timeline.bases() if span and span.first <= base <= zxid}
    refusal: OperatorError = Damaged(
        f"there is no snapshot from which 0x{zxid:x} can be reached", timeline.store.where
    )
    for base in sorted(bases, reverse=True):
        try:
            return base, timeline.unpack_snapshot(base, path)
        except Damaged as error:
            refusal = error
            path.unlink(missing_ok=True)
    if span is None or span.first != 0:
        raise refusal
    with closing(apsw.Connection(str(path))) as db, db:
        schema.create_tree(db, os.urandom(16), 0)
        schema.fill_fresh(db)
    return 0, True


def _counted(
    segments: Iterable[Segment], zxid: int, progress: Progress | None
) -> Iterator[Segment]:
    done = 0
    for segment in segments:
        yield segment
        done += len(segment)
        if progress is not None:
            progress("transactions", done, done + count_between(segment.last, zxid))


def _replay(
    path: Path,
    bodies: Iterator[bytes],
    zxid: int,
    settings: TreeSettings,
    flush_bytes: int = FLUSH_BYTES,
) -> bool:
    """Apply transactions to the tree file at `path`, which then has the tree at `zxid`. Return
    False if the tree's digest differs from the last digest that a transaction carries."""
    agrees = True
    with closing(TreeWriter(path, StorageSettings(tree=settings))) as tree:
        digest = tree.digest
        more = True
        while more:
            more = False
            with closing(TreeReader(path)) as reader:
                state = TreeState(reader, cache_bytes=REPLAY_CACHE_BYTES, settings=settings)
                state.digest = digest
                for body in islice(bodies, FLUSH_TXNS):
                    more = True
                    applied = state.process(body)
                    tree.accumulate([(applied.zxid, 0, 0, 0, 0, body, applied.effects, None)])
                    if applied.digest is not None and state.digest_known:
                        agrees = applied.digest == state.digest
                    if tree.pinned_bytes > flush_bytes:
                        break
                digest = state.digest
            tree.flush()
            database.checkpoint(tree.db)
        with tree.db:
            schema.put_tree_meta(tree.db, {"zxid": zxid})
        tree.db.pragma("journal_mode", "delete")
    return agrees
