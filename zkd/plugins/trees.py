"""The sources for snapshot formats: a tree file, and the tree file at zxid T plus the log after T.

A running server's tree on disk lags behind what its clients have seen; the log does not. What the
log changes above T is kept in `ChangedNodes`, whose number the server's flushing bounds. Read
beside the running server, without a lock: one read transaction on the tree, short ones on the log.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.plugins.api import SnapshotNode, SnapshotSource, flag
from zkd.plugins.changed_nodes import ChangedNodes
from zkd.storage import database
from zkd.storage.errors import DiskFull, LogCorrupt
from zkd.storage.files import find_log
from zkd.storage.identity import META_KEY
from zkd.storage.treefile.generation import NodeRow
from zkd.storage.treefile.reader import (
    ABOVE,
    SLICE_BYTES,
    Node,
    Row,
    TreeReader,
    first_rows,
    open_tree,
)
from zkd.storage.treefile.schema import join, read_meta, split
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.log import MAX_ZXID, LogReader
from zkd.storage.txnlog.mark import marked_committed
from zkd.tree import effects as fx
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

CACHE_BYTES: Final = 8 << 20
ATTEMPTS: Final = 3
"""Between opening the tree and reading the log the server may have purged what lies between."""
PROGRESS_NODES: Final = 1000

Progress = Callable[[int, int], None]
"""(nodes read, of about how many)"""


def quiet(done: int, total: int) -> None:
    """Report no progress."""


def tree_settings(config: Mapping[str, str]) -> TreeSettings:
    """Return the settings that give an ephemeral owner its meaning, from a plugin's `config`."""
    return TreeSettings(
        extended_types_enabled=flag(config, "extendedTypesEnabled", False),
        emulate_353=flag(config, "emulate353TTLNodes", False),
    )


class TreeSource(SnapshotSource):
    """A tree file (tree-N.db or a snapshot), as the read transaction of `reader` sees it.

    The digest is None where the file does not know it. Raises apsw errors for a damaged file.
    """

    def __init__(self, reader: TreeReader) -> None:
        self.reader = reader
        self.zxid = reader.zxid
        self.digest = reader.digest or None
        self.ensemble = str(read_meta(reader.db).get(META_KEY, ""))

    @property
    def path(self) -> Path:
        return self.reader.path

    def sessions(self) -> Mapping[int, int]:
        return self.reader.sessions()

    def nodes(self) -> Iterator[SnapshotNode]:
        for path, data, stat, acl in self.reader.nodes():
            yield SnapshotNode(path, data, stat, acl)

    def acls(self) -> set[bytes | None]:
        return {None, *self.reader.acl_lists()}

    def close(self) -> None:
        """End the read transaction."""
        self.reader.close()


class CurrentTree(SnapshotSource):
    """The tree after the last of `rows` (zxid, body), which are those above `reader`'s.

    Raises apsw errors for a damaged file. `close` closes the reader.
    """

    def __init__(
        self,
        reader: TreeReader,
        rows: Iterable[tuple[int, bytes]],
        settings: TreeSettings,
        progress: Progress = quiet,
    ) -> None:
        self.reader = reader
        self._progress = progress
        self.changed = ChangedNodes(SLICE_BYTES)
        """The znodes that differ from those of `reader`; None for a deleted one."""
        state = TreeState(reader, cache_bytes=CACHE_BYTES, settings=settings)
        for _, body in rows:
            for effect in state.apply(body):
                self._install(effect)
        self.zxid = state.zxid
        self.digest = state.digest if reader.digest and settings.digest_enabled else None
        self.node_count = state.node_count
        self._sessions = dict(state.sessions)

    def _install(self, effect: fx.Effect) -> None:
        kind = effect[fx.KIND]
        if kind in (fx.SESSION, fx.CLOSED):
            return
        path = effect[fx.PATH]
        if kind == fx.DELETED:
            self.changed[path] = None
            return
        stat: bytes = effect[fx.NEW_STAT]
        if kind == fx.CREATED:
            self.changed[path] = (effect[fx.DATA], stat, effect[fx.NEW_ACL])
            return
        old = self.node(path)
        assert old is not None, f"{path} was changed, but does not exist"
        data, _, acl = old
        if kind in (fx.CHANGED, fx.QUOTA):
            data = effect[fx.DATA]
        elif kind == fx.ACL:
            acl = effect[fx.NEW_ACL]
        self.changed[path] = (data, stat, acl)

    def node(self, path: str) -> Node | None:
        """Data, raw stat and ACL of a znode; None if there is none."""
        return self.changed[path] if path in self.changed else self.reader.node(path)

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        """As `TreeReader.scan`."""
        rows, keys = self.reader.rows(ABOVE, (*after, -1)), self._keys
        stored = (row for row in rows if join(row[0], row[1]) not in self.changed)
        later = (keys[index] for index in range(bisect_right(keys, after), len(keys)))
        changed = ((*key, *node) for key in later if (node := self.changed[join(*key)]))
        return first_rows(heapq.merge(stored, changed), limit)

    @cached_property
    def _keys(self) -> list[tuple[str, str]]:
        """Parent and name of each changed znode, sorted."""
        return sorted(map(split, self.changed))

    def sessions(self) -> Mapping[int, int]:
        return self._sessions

    def nodes(self) -> Iterator[SnapshotNode]:
        for done, node in enumerate(self._nodes()):
            if done % PROGRESS_NODES == 0:
                self._progress(done, self.node_count)
            yield node
        self._progress(self.node_count, self.node_count)

    def rows(self) -> Iterator[NodeRow]:
        """The znodes as tuples of path, data, raw stat and ACL."""
        return ((one.path, one.data, one.stat, one.acl) for one in self.nodes())

    def _nodes(self) -> Iterator[SnapshotNode]:
        """The znodes in the order of the tree's file: by parent, then by name."""
        waiting = sorted(self.changed, key=split, reverse=True)
        for node in TreeSource(self.reader).nodes():
            while waiting and split(waiting[-1]) < split(node.path):
                yield from self._now(waiting.pop())
            if waiting and waiting[-1] == node.path:
                yield from self._now(waiting.pop())
            else:
                yield node
        while waiting:
            yield from self._now(waiting.pop())

    def _now(self, path: str) -> Iterator[SnapshotNode]:
        """A changed znode, if it still exists."""
        now = self.changed[path]
        if now is not None:
            yield SnapshotNode(path, *now)

    def acls(self) -> set[bytes | None]:
        changed = {node[2] for node in self.changed.values() if node is not None}
        return {None, *self.reader.acl_lists(), *changed}

    def close(self) -> None:
        """End the read transaction."""
        self.reader.close()
        self.changed.close()


def open_current(
    data_dir: Path,
    log_dir: Path,
    settings: TreeSettings,
    *,
    upto: int = MAX_ZXID,
    progress: Progress = quiet,
) -> CurrentTree:
    """The tree of the server, running or not, that has these directories.

    `upto`: what the log holds above the tree is committed up to there; without it all of it is, if
    the server is alone, and a member's mark file decides, as it does for 0. Raises OperatorError
    (LogCorrupt is one), apsw errors.
    """
    with closing(LogReader(find_log(log_dir))) as log:
        for attempt in range(1, ATTEMPTS + 1):
            reader = open_tree(data_dir, log_dir, cache_bytes=CACHE_BYTES)
            try:
                end = min(upto, log.last())  # a busy server may write faster than this reads
                if upto in (0, MAX_ZXID) and is_member(reader.db):
                    end = _intact_upto(log, reader.zxid, marked_committed(log_dir, log))
                rows = log.read(reader.zxid, end)
                return CurrentTree(reader, rows, settings, progress)
            except LogCorrupt as corrupt:
                reader.close()
                if attempt == ATTEMPTS or log.meta().purged_to <= corrupt.good:
                    raise
            except BaseException:
                reader.close()
                raise
        raise AssertionError("unreachable")


def log_end(log_dir: Path) -> int:
    """Return the `upto` for a server that cannot say what is committed. A member's mark file lags
    behind, so only its whole log has every acknowledged write. Raises as `open_current`."""
    with closing(LogReader(find_log(log_dir))) as log:
        return log.last()


def _intact_upto(log: LogReader, after: int, upto: int) -> int:
    """The last zxid up to which the log is readable, so that damage does not hide the tree."""
    with suppress(LogCorrupt, apsw.CorruptError):
        for zxid, _ in log.read(after, upto):
            after = zxid
    return after


def require_data(server: Config) -> None:
    """Raises OperatorError if no server has ever written to these directories."""
    if on_disk.exists(find_log(server.data_log_dir)):
        return
    mend = "specify the server's configuration file or its dataDir"
    if on_disk.is_dir(server.data_dir / "version-2"):
        mend = "this is the dataDir of an Apache ZooKeeper server: its data is in version-2"
    raise OperatorError("no zkd server data found", str(server.data_log_dir), mend, code="no_data")


@contextmanager
def reading_tree(where: Path) -> Iterator[None]:
    """Raise the errors of a damaged tree as OperatorError."""
    try:
        yield
    except (apsw.Error, UnicodeDecodeError) as error:
        if database.is_full(error):
            raise DiskFull(str(where)) from error
        what = f"the tree cannot be read: {error}"
        raise OperatorError(what, str(where), "see `zkd check`", code="tree_damaged") from error
