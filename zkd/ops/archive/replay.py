"""Rebuilds the tree at any zxid of a timeline from a snapshot and the transactions after it."""

from __future__ import annotations

import functools
import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.ops.archive.changes import SubtreeSelector, needs_whole_tree
from zkd.ops.archive.excerpt import write_excerpt
from zkd.ops.archive.history import Point
from zkd.ops.archive.omitted_files import insert_placeholders
from zkd.ops.archive.overwritten import without_overwritten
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
from zkd.tree.paths import is_below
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
    keeps_rest: bool = False,
    flush_bytes: int = FLUSH_BYTES,
) -> Iterator[TreeReader]:
    """Open the tree of a point in a temporary file, in which only the subtree `below` is right.
    `partial` and `keeps_rest`: see `write_tree_at`. Raises OperatorError."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
        place = point.timeline, point.zxid, Path(scratch)
        path = write_tree_at(
            *place,
            settings,
            below=below,
            progress=progress,
            partial=partial,
            keeps_rest=keeps_rest,
            flush_bytes=flush_bytes,
        )
        with closing(TreeReader(path)) as reader:
            yield reader


@contextmanager
def trees_at(
    points: tuple[Point, Point], settings: TreeSettings, below: str, progress: Progress
) -> Iterator[tuple[TreeReader, TreeReader]]:
    """Open the partial trees of two points, as `tree_at` does. One replay makes both if it can."""
    earlier, later = sorted(points, key=lambda point: point.zxid)
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
        write = functools.partial(write_tree_at, settings=settings, below=below, progress=progress)
        early = Path(scratch, "earlier", _file_name(earlier.zxid))
        early.parent.mkdir()
        stop = (earlier.zxid, early) if earlier.timeline is later.timeline else None
        late = write(later.timeline, later.zxid, Path(scratch), partial=True, stop=stop)
        if not on_disk.exists(early):
            write(earlier.timeline, earlier.zxid, early.parent, partial=True)
        paths = (early, late) if earlier is points[0] else (late, early)
        with closing(TreeReader(paths[0])) as first, closing(TreeReader(paths[1])) as second:
            yield first, second


def _file_name(zxid: int) -> str:
    return f"snapshot.{zxid:x}.zkd"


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
    keeps_rest: bool = False,
    flush_bytes: int = FLUSH_BYTES,
    stop: tuple[int, Path] | None = None,
) -> Path:
    """Write the tree at `zxid` into `folder` as a zkd snapshot, and return the file's path.

    With `below`, only that subtree is correct in the file, and digests are not compared. A history
    with omitted values is refused unless `partial` is set. A partial tree has placeholders, so no
    server may get the file. Raises OperatorError, and leaves no file then.
    With `keeps_rest`, the file also has the other znodes of the snapshot that the replay begins at.
    `stop` is an earlier zxid, and a file that gets its tree if the replay passes it.
    """
    path = folder / _file_name(zxid)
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

    def bodies(segments: Iterable[Segment], selector: SubtreeSelector | None) -> Iterator[bytes]:
        for segment in segments:
            note(segment.lacks_values)
            yield from segment if selector is None else selector.bodies(segment)

    try:
        is_whole = needs_whole_tree(below)
        base, certain = _write_base(timeline, zxid, path, None if is_whole or keeps_rest else below)
        note(insert_placeholders(path))
        selector = (
            SubtreeSelector(below, _owners(path, below)) if certain and not is_whole else None
        )
        keys = selector.keys if selector and partial else ()
        stops = [stop] if stop is not None and stop[0] >= base else []
        after = base
        for upto, copy in [*stops, (zxid, None)]:
            segments = _counted(timeline.unbroken(after, upto, keys), base, zxid, progress)
            needed = bodies(segments, selector)
            if partial:
                needed = without_overwritten(needed, keeps_digest=selector is None)
            agrees = _replay(path, needed, upto, settings, flush_bytes)
            if not agrees and selector is None and not lacks_values:
                raise Damaged(
                    f"the tree at 0x{base:x} and the transactions after it do not match the "
                    f"server's digest at 0x{upto:x}",
                    timeline.store.where,
                    code="digest_mismatch",
                )
            if copy is not None:
                shutil.copyfile(path, copy)
            after = upto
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


def _owners(tree: Path, below: str) -> set[int]:
    """Return the sessions that own znodes of a subtree."""
    sql = "SELECT owner, path FROM ephemeral UNION ALL SELECT owner, path FROM special"
    with database.writing(apsw.Connection(str(tree))) as db:
        rows: Any = db.execute(sql)
        return {owner for owner, path in rows if is_below(path, below)}


def _try_excerpt(timeline: Timeline, base: int, top: str, path: Path) -> bool:
    """Write a subtree of a timeline's snapshot as a tree file. If that fails, return False: the
    caller copies the whole snapshot, which also reports any damage."""
    with (
        suppress(apsw.Error, OperatorError, Malformed, UnicodeDecodeError),
        timeline.open_snapshot(base) as source,
    ):
        if source is not None and write_excerpt(source, top, path):
            return True
    remove_tree(path)
    return False


def _write_base(timeline: Timeline, zxid: int, path: Path, top: str | None) -> tuple[int, bool]:
    """Write the newest sound snapshot at or below `zxid`, or at least its subtree `top`. Return its
    zxid, and whether it certainly belongs to the timeline."""
    span = next(
        (candidate for candidate in timeline.spans() if candidate.first <= zxid <= candidate.last),
        None,
    )
    bases = {base for base, _ in timeline.bases() if span and span.first <= base <= zxid}
    refusal: OperatorError = Damaged(
        f"there is no snapshot from which 0x{zxid:x} can be reached", timeline.store.where
    )
    for base in sorted(bases, reverse=True):
        if top is not None and _try_excerpt(timeline, base, top, path):
            return base, True
        try:
            return base, timeline.unpack_snapshot(base, path)
        except Damaged as error:
            refusal = error
            path.unlink(missing_ok=True)
    if span is None or span.first != 0:
        raise refusal
    with database.writing(apsw.Connection(str(path))) as db, db:
        schema.create_tree(db, os.urandom(16), 0)
        schema.fill_fresh(db)
    return 0, True


def _counted(
    segments: Iterable[Segment], base: int, zxid: int, progress: Progress | None
) -> Iterator[Segment]:
    done = 0
    for segment in segments:
        yield segment
        done = done or count_between(base, segment.after)
        done += max(len(segment), count_between(segment.after, segment.last))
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
