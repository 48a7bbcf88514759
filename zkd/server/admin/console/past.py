"""Opens the server's history and its past trees for the console, within limits."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.units import size as size_text
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive.history import ArchiveHistory, Moment, Point, time_text
from zkd.ops.archive.packing import unpacked
from zkd.ops.archive.replay import tree_at
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.timeline import timelines
from zkd.server.admin.console.errors import ApiError
from zkd.storage.files import tree_path
from zkd.storage.treefile.named import NamedNode, node_at

REBUILD_WITHIN_S: Final = 20
TREE_BYTES_MAX: Final = 512 << 20
"""The largest copy of the whole tree that is decompressed into TMPDIR."""


class _WatchedTimeline(ServerTimeline):
    """A timeline that reports the bytes of each tree that it writes, before it writes them."""

    def __init__(self, config: Config, committed: int, watch: Callable[[int], None]) -> None:
        super().__init__(config.data_dir, config.data_log_dir, committed, config.history_omit)
        self._watch = watch
        self.uses_snapshots = not self.omission

    def unpack_snapshot(self, zxid: int, path: Path) -> bool:
        name = {snapshot.zxid: snapshot.name for snapshot in self.snapshots}.get(zxid)
        if name is None:  # a copy that is about as large as the present tree
            self._watch(tree_path(self.data_dir, self.meta.generation).stat().st_size)
            return super().unpack_snapshot(zxid, path)
        with self.store.open(name) as stream, path.open("xb") as file:
            for piece in unpacked(stream, self.store.place(name)):
                self._watch(file.tell() + len(piece))
                file.write(piece)
        return True


@contextmanager
def opened(
    config: Config, committed: int, watch: Callable[[int], None] = lambda size: None
) -> Iterator[ServerTimeline]:
    """The server's present timeline. Errors of its files are raised as ApiError. `watch` gets the
    size of a tree that is being decompressed, and may raise to end that."""
    try:
        with closing(_WatchedTimeline(config, committed, watch)) as timeline:
            yield timeline
    except (OperatorError, Malformed, apsw.Error, OSError) as error:
        text = "The history cannot be read; `zkd history` shows the reason."
        raise ApiError("unavailable", text) from error


def point_at(timeline: ServerTimeline, zxid: int) -> Point:
    """The point just after `zxid`. Raises ApiError unless its tree can be rebuilt."""
    try:
        return ArchiveHistory([timeline], "").find(Moment(zxid))
    except OperatorError:
        spans = timeline.restorable()
        reach = f" It can restore since {time_text(spans[-1].first_ms)}." if spans else ""
        text = f"The history of this server does not have the tree at this zxid.{reach}"
        raise ApiError("no_history", text) from None


def needs_whole_copy(timeline: ServerTimeline) -> bool:
    """Whether reading a recent state of a subtree may take a copy of the whole tree."""
    if not timeline.snapshots:
        return bool(timeline.bases())
    with timeline.open_snapshot(timeline.snapshots[-1].zxid) as db:
        return db is None


def rebuilt_znode(
    config: Config, committed: int, path: str, zxid: int, flush_bytes: int, tree_bytes_max: int
) -> NamedNode | None:
    """The znode just after `zxid`, rebuilt from a copy of the tree as `zkd show` does it; None if
    it did not exist. No ACL is checked. Raises ApiError."""
    deadline = time.monotonic() + REBUILD_WITHIN_S
    mend = f"On a server, use `{shlex.join(['zkd', 'show', path, '--at', hex(zxid)])}`."

    def check_time(*progress: object) -> None:
        if time.monotonic() > deadline:
            text = f"The old version was not found within {REBUILD_WITHIN_S} s."
            raise ApiError("no_history", f"{text} {mend}")

    def check_tree(tree_bytes: int) -> None:
        check_time()
        if tree_bytes > tree_bytes_max:
            text = f"The console reads no old tree above {size_text(tree_bytes_max)}."
            raise ApiError("no_history", f"{text} {mend}")

    with opened(config, committed, check_tree) as timeline:
        place = point_at(timeline, zxid), tree_settings(config), path
        with tree_at(*place, check_time, partial=True, flush_bytes=flush_bytes) as tree:
            return node_at(tree, path)


def earlier_changes(timeline: ServerTimeline) -> str | None:
    """A note if other timelines have changes, which the console does not read; otherwise None."""
    others = [
        other for other in timelines(timeline.store) if other.name != timeline.name and other.files
    ]
    if not others:
        return None
    before, now = others[-1].ensemble, timeline.ensemble
    is_renewed = before.floor < now.floor and before.copy_of == now.copy_of
    cause = "a restore or a recovery" if is_renewed else "a new timeline of this server"
    return f"The history shown begins with {cause}. zkd history has the earlier changes."
