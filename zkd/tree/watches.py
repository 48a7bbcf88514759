"""The watches of one server's client connections.

As in Apache ZooKeeper, there are two tables: data (getData, exists, addWatch) and child
(getChildren, persistent addWatch). A connection, any hashable object, has at most one watch per
table, path and mode. To save memory, a path with a single one-time watch maps directly to its
connection; any other path maps to `_Watchers`.

Source: `WatchManager.java`, `WatchStats.java`, `PathParentIterator.java`, `DataTree.java` of Apache
ZooKeeper 3.9.5; docs/development/client-protocol.md 12.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from heapq import nlargest
from itertools import islice
from typing import Final

from zkd.base.jute.codec import long_at
from zkd.base.jute.protocol import Err, WatcherType
from zkd.tree.effects import CHANGED, CREATED, DELETED, KIND, PATH, Effect
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import ancestors
from zkd.tree.stat import MZXID, PZXID

DATA: Final = 1
CHILD: Final = 2
PERSISTENT: Final = 3
RECURSIVE: Final = 4
"""The kind of a persistent recursive watch, for `WatchManager.add`."""

NODE_CREATED: Final = 1
NODE_DELETED: Final = 2
NODE_DATA_CHANGED: Final = 3
NODE_CHILDREN_CHANGED: Final = 4

CROWD: Final = 8
"""From this many watchers on, a path is tracked for the report of the most watched paths."""
LOOKED_AT: Final = 5000
"""The number of paths per watch table (data, child) sampled to find the most watched paths."""

WATCH_BYTES: Final = 200
"""The memory of a data watch or a child watch beside its path. It is less on a crowded path."""
LASTING_BYTES: Final = 280
"""The further memory of a persistent or recursive watch, which always has a `_Watchers`."""
SHRINK_ABOVE: Final = 64
"""The watches of a connection above which its sets are rebuilt once three quarters are gone."""

_STANDARD: Final = 1
_PERSISTENT: Final = 2
_RECURSIVE: Final = 4
_ALL: Final = 7

type Event[C] = tuple[int, str, str, list[C]]
"""A watch event: (type, path, the path whose ACL must permit reading, connections to notify)."""


class NoRoom(Exception):
    """A limit refuses a watch that setWatches asks to restore after a reconnection."""


class AtLimit(NoRoom):
    """A limit other than a tenant's keeps setWatches from restoring a watch."""


class _Watchers[C: Hashable]:
    """The connections that watch one path, each with the bit mask of its watch modes."""

    __slots__ = ("modes", "path")

    def __init__(self, path: str) -> None:
        self.path = path
        self.modes: dict[C, int] = {}


class _WatchedPaths:
    """The paths on which one connection has data watches and child watches."""

    __slots__ = ("child", "data", "most", "size")

    def __init__(self) -> None:
        self.data: set[str] = set()
        self.child: set[str] = set()
        self.size = 0
        """The estimated memory of these watches, in bytes."""
        self.most = 0
        """The largest number of paths that the sets have had when one was removed."""


class WatchManager[C: Hashable]:
    """The watches of client connections, by path, with optional limits per connection and path."""

    def __init__(self, *, connection_limit: int = 0, path_limit: int = 0) -> None:
        self.connection_limit = connection_limit
        """The maximum number of data and child watches of one connection."""
        self.path_limit = path_limit
        """The maximum number of connections with a data watch, or a child watch, on one path."""
        self.count = 0
        """The number of data and child watches; a persistent watch counts as one of each."""
        self.size = 0
        """The estimated memory of all watches, in bytes."""
        self.refused = 0
        self.on_refused: Callable[[C, str, int], None] | None = None
        """Called with the connection, and the key and the value of the limit, at each refusal."""
        self.counted: Callable[[C, str, int], None] | None = None
        """Called with (connection, path, 1 or -1) whenever a watch is added or removed."""
        self._data: dict[str, C | _Watchers[C]] = {}
        self._child: dict[str, C | _Watchers[C]] = {}
        self._held: dict[C, _WatchedPaths] = {}
        self._recursive: dict[int, int] = {}
        """The number of recursive watches, by the length of their paths."""
        self._data_count = 0
        self._data_watchers = 0
        """The number of connections that have a data watch."""
        self._crowded: set[str] = set()
        """The paths with many watchers (CROWD), the candidates for the most watched paths."""

    # ---- setting and removing

    def add(self, conn: C, path: str, kind: int) -> None:
        """Add a watch. Raises ClientRefusal(QUOTA_EXCEEDED) if that would exceed a limit."""
        if self.connection_limit or self.path_limit:
            self._check_limits(conn, path, kind)
        held = self._held.get(conn)
        if held is None:
            held = self._held[conn] = _WatchedPaths()
        if kind == DATA:
            self._add(self._data, held, conn, path, _STANDARD)
        elif kind == CHILD:
            self._add(self._child, held, conn, path, _STANDARD)
        elif kind == PERSISTENT:
            self._add(self._data, held, conn, path, _PERSISTENT)
            self._add(self._child, held, conn, path, _PERSISTENT)
        else:
            self._add(self._data, held, conn, path, _RECURSIVE)

    def _add(
        self, table: dict[str, C | _Watchers[C]], held: _WatchedPaths, conn: C, path: str, mode: int
    ) -> None:
        entry = table.get(path)
        if entry is None and mode == _STANDARD:
            table[path] = conn
        elif entry is None or not isinstance(entry, _Watchers):
            if entry == conn and mode == _STANDARD:
                return
            watchers: _Watchers[C] = _Watchers(path)
            if entry is not None:
                watchers.modes[entry] = _STANDARD
            table[path] = watchers
            self._add_mode(watchers, held, conn, mode)
        else:
            path = entry.path
            self._add_mode(entry, held, conn, mode)
        paths = held.data if table is self._data else held.child
        before = len(paths)
        paths.add(path)
        if len(paths) != before:
            self.count += 1
            self._charge(held, _watch_bytes(path))
            if self.counted is not None:
                self.counted(conn, path, 1)
            if table is self._data:
                self._data_count += 1
                if not before:
                    self._data_watchers += 1

    def _charge(self, held: _WatchedPaths, size: int) -> None:
        held.size += size
        self.size += size

    def _add_mode(self, watchers: _Watchers[C], held: _WatchedPaths, conn: C, mode: int) -> None:
        before = watchers.modes.get(conn, 0)
        if before <= _STANDARD < mode:
            self._charge(held, LASTING_BYTES)
        watchers.modes[conn] = before | mode
        if len(watchers.modes) == CROWD:
            self._crowded.add(watchers.path)
        if mode == _RECURSIVE and not before & _RECURSIVE:
            self._count_recursive(watchers.path, 1)

    def _count_recursive(self, path: str, change: int) -> None:
        size = len(path)
        count = self._recursive.get(size, 0) + change
        if count:
            self._recursive[size] = count
        else:
            del self._recursive[size]

    def _check_limits(self, conn: C, path: str, kind: int) -> None:
        held = self._held.get(conn)
        new = 0
        for wanted, table, own in (
            (kind != CHILD, self._data, held.data if held is not None else ()),
            (kind in (CHILD, PERSISTENT), self._child, held.child if held is not None else ()),
        ):
            if wanted and path not in own:
                new += 1
                if self.path_limit and _size(table.get(path)) >= self.path_limit:
                    self.refuse(conn, "watch.limit.path", self.path_limit)
        held_now = len(held.data) + len(held.child) if held is not None else 0
        if self.connection_limit and new and held_now + new > self.connection_limit:
            self.refuse(conn, "watch.limit.connection", self.connection_limit)

    def missing(self, conn: C, path: str, kind: int) -> int:
        """Return how many watches (0, 1 or 2: data and child) a new watch of `kind` would add."""
        held = self._held.get(conn)
        data = kind != CHILD and (held is None or path not in held.data)
        child = kind in (CHILD, PERSISTENT) and (held is None or path not in held.child)
        return int(data) + int(child)

    def paths_of(self, conn: C) -> list[str]:
        """Return the paths of a connection's data watches, followed by its child watches."""
        held = self._held.get(conn)
        return [] if held is None else [*held.data, *held.child]

    def growth(self, conn: C, path: str, kind: int) -> int:
        """Return the bytes that a new watch of `kind` would add to `size`."""
        size = self.missing(conn, path, kind) * _watch_bytes(path)
        if kind >= PERSISTENT and self._modes(self._data, conn, path) <= _STANDARD:
            size += LASTING_BYTES
        if kind == PERSISTENT and self._modes(self._child, conn, path) <= _STANDARD:
            size += LASTING_BYTES
        return size

    def refuse(self, conn: C, key: str, limit: int) -> None:
        """Count a watch that the limit `key` refuses, and raise ClientRefusal(QUOTA_EXCEEDED)."""
        self.refused += 1
        if self.on_refused is not None:
            self.on_refused(conn, key, limit)
        raise ClientRefusal(Err.QUOTA_EXCEEDED)

    def check(self, conn: C, path: str, type_code: int) -> bool:
        """Answer checkWatches. Raises ClientRefusal if `type_code` is not a `WatcherType`."""
        data = self._modes(self._data, conn, path)
        child = self._modes(self._child, conn, path)
        if type_code == WatcherType.CHILDREN:
            return bool(child & _STANDARD)
        if type_code == WatcherType.DATA:
            return bool(data & _STANDARD)
        if type_code == WatcherType.ANY:
            return bool(data | child)
        if type_code == WatcherType.PERSISTENT:
            return bool(data & _PERSISTENT)
        if type_code == WatcherType.PERSISTENT_RECURSIVE:
            return bool(data & _RECURSIVE)
        raise ClientRefusal(Err.MARSHALLING_ERROR)

    def _modes(self, table: dict[str, C | _Watchers[C]], conn: C, path: str) -> int:
        entry = table.get(path)
        if entry is None:
            return 0
        if isinstance(entry, _Watchers):
            return entry.modes.get(conn, 0)
        return _STANDARD if entry == conn else 0

    def remove(self, conn: C, path: str, type_code: int) -> bool:
        """Remove a watch; return False if absent. Raises ClientRefusal for an unknown type."""
        if not self.check(conn, path, type_code):
            return False
        if type_code in (WatcherType.CHILDREN, WatcherType.ANY, WatcherType.PERSISTENT):
            self._remove(self._child, conn, path, _REMOVED_CHILD[type_code])
        if type_code != WatcherType.CHILDREN:
            self._remove(self._data, conn, path, _REMOVED_DATA[type_code])
        return True

    def _remove(self, table: dict[str, C | _Watchers[C]], conn: C, path: str, modes: int) -> None:
        """Clear the bits `modes` of a connection's watch; remove the watch if no mode is left."""
        before = self._modes(table, conn, path)
        if not before & modes:
            return
        if before & modes & _RECURSIVE:
            self._count_recursive(path, -1)
        entry = table[path]
        if isinstance(entry, _Watchers):
            left = before & ~modes
            if left <= _STANDARD < before:
                self._charge(self._held[conn], -LASTING_BYTES)
            if left:
                entry.modes[conn] = left
                return
            del entry.modes[conn]
            if not entry.modes:
                del table[path]
        else:
            del table[path]
        self._drop(table, conn, path)

    def _drop(self, table: dict[str, C | _Watchers[C]], conn: C, path: str) -> None:
        """Update the counts after a connection has stopped watching a path in one table."""
        held = self._held[conn]
        self.count -= 1
        self._charge(held, -_watch_bytes(path))
        if self.counted is not None:
            self.counted(conn, path, -1)
        if table is self._data:
            self._data_count -= 1
            held.data.discard(path)
            if not held.data:
                self._data_watchers -= 1
        else:
            held.child.discard(path)
        left = len(held.data) + len(held.child)
        if not left:
            del self._held[conn]
        elif left > held.most:
            held.most = left
        elif held.most > SHRINK_ABOVE and left < held.most // 4:  # a set never shrinks by itself
            held.data, held.child, held.most = set(held.data), set(held.child), left

    def remove_connection(self, conn: C) -> None:
        """Remove all watches of a connection that has ended."""
        if self.counted is not None:
            for path in self.paths_of(conn):
                self.counted(conn, path, -1)
        held = self._held.pop(conn, None)
        if held is None:
            return
        for table, paths in ((self._data, held.data), (self._child, held.child)):
            for path in paths:
                entry = table[path]
                if isinstance(entry, _Watchers):
                    if entry.modes.pop(conn) & _RECURSIVE:
                        self._count_recursive(path, -1)
                    if entry.modes:
                        continue
                del table[path]
        self.count -= len(held.data) + len(held.child)
        self._data_count -= len(held.data)
        if held.data:
            self._data_watchers -= 1
        self.size -= held.size

    # ---- firing

    def triggered(self, effect: Effect) -> Sequence[Event[C]]:
        """Return the watch events that an effect fires, and remove the fired one-time watches.

        The order is: the node's data watches, its child watches, the parent's child watches. A
        connection with both kinds of watch on a deleted node is notified once.
        """
        if not self.count:
            return ()
        kind = effect[KIND]
        if kind > CHANGED:
            return ()
        path: str = effect[PATH]
        events: list[Event[C]] = []
        watchers = self._fire_data(path) if path in self._data or self._recursive else None
        if watchers:
            events.append((kind, path, path, watchers))
        if kind == CHANGED or not self._child:
            return events
        if kind == DELETED and path in self._child:
            others = self._fire(self._child, path)
            if watchers:
                informed = set(watchers)
                others = [conn for conn in others if conn not in informed]
            if others:
                events.append((NODE_DELETED, path, path, others))
        parent = path[: path.rfind("/")] or "/"
        if parent in self._child:
            events.append((NODE_CHILDREN_CHANGED, parent, parent, self._fire(self._child, parent)))
        return events

    def _fire_data(self, path: str) -> list[C]:
        """Fire a path's data watches and recursive watches above it; return each watcher once."""
        watchers = self._fire(self._data, path) if path in self._data else []
        if not self._recursive:
            return watchers
        unique = dict.fromkeys(watchers)
        for above in ancestors(path, self._recursive):
            entry = self._data.get(above)
            if isinstance(entry, _Watchers):
                for conn, modes in entry.modes.items():
                    if modes & _RECURSIVE:
                        unique[conn] = None
        return list(unique)

    def _fire(self, table: dict[str, C | _Watchers[C]], path: str) -> list[C]:
        """Return all watchers of a path that is in `table`, and remove their one-time watches."""
        entry = table[path]
        if not isinstance(entry, _Watchers):
            del table[path]
            self._drop(table, entry, path)
            return [entry]
        watchers = list(entry.modes)
        for conn in watchers:
            left = entry.modes[conn] & ~_STANDARD
            if left:
                entry.modes[conn] = left
            else:
                del entry.modes[conn]
                self._drop(table, conn, path)
        if not entry.modes:
            del table[path]
        return watchers

    # ---- a client comes back

    def set_watches(
        self,
        conn: C,
        relative_zxid: int,
        data: Iterable[str],
        exist: Iterable[str],
        child: Iterable[str],
        persistent: Iterable[str],
        recursive: Iterable[str],
        lookup: Callable[[str], bytes | None],
        fits: Callable[[str, int], bool] | None = None,
    ) -> list[tuple[int, str]]:
        """Handle setWatches: restore a client's watches, and return the missed events (type, path).

        `lookup` returns a node's stat. Persistent watches get no missed events. If a limit or the
        check `fits(path, kind)` refuses a one-time watch on an existing node, the watch fires, so
        the client reads again. All other watches get room first; refusing one raises NoRoom.
        """
        events: list[tuple[int, str]] = []
        last: list[tuple[str, int]] = []

        is_limited = fits is not None or self.connection_limit > 0 or self.path_limit > 0

        def restore(path: str, kind: int, *, can_fire: bool = False) -> None:
            if not is_limited:
                self.add(conn, path, kind)
            elif can_fire:
                last.append((path, kind))
            else:
                self._restore(conn, path, kind, fits)

        for path in data:
            stat = lookup(path)
            if stat is None:
                events.append((NODE_DELETED, path))
            elif long_at(stat, MZXID) > relative_zxid:
                events.append((NODE_DATA_CHANGED, path))
            else:
                restore(path, DATA, can_fire=True)
        for path in exist:
            if lookup(path) is not None:
                events.append((NODE_CREATED, path))
            else:
                restore(path, DATA)
        for path in child:
            stat = lookup(path)
            if stat is None:
                events.append((NODE_DELETED, path))
            elif long_at(stat, PZXID) > relative_zxid:
                events.append((NODE_CHILDREN_CHANGED, path))
            else:
                restore(path, CHILD, can_fire=True)
        for path in persistent:
            restore(path, PERSISTENT)
        for path in recursive:
            restore(path, RECURSIVE)
        for path, kind in last:
            try:
                self._restore(conn, path, kind, fits)
            except NoRoom:
                events.append((NODE_DATA_CHANGED if kind == DATA else NODE_CHILDREN_CHANGED, path))
        return events

    def _restore(
        self, conn: C, path: str, kind: int, fits: Callable[[str, int], bool] | None
    ) -> None:
        """Add a setWatches watch. Raises NoRoom at a watch limit, or if `fits` returns False."""
        try:
            self._check_limits(conn, path, kind)
        except ClientRefusal:
            raise AtLimit from None
        if fits is not None and not fits(path, kind):
            raise NoRoom
        self.add(conn, path, kind)

    # ---- statistics (Apache ZooKeeper's four-letter words show only the data table)

    def summary(self) -> tuple[int, int, int]:
        """Return the numbers of connections, paths and watches for `wchs`: data watches only."""
        return self._data_watchers, len(self._data), self._data_count

    def busiest(self, most: int) -> dict[str, int]:
        """Return the watch counts of the `most` most watched paths. In a large tree, paths with
        fewer than CROWD watchers may be overlooked."""
        self._crowded = {
            path
            for path in self._crowded
            if max(_size(self._data.get(path)), _size(self._child.get(path))) >= CROWD
        }
        paths = set(self._crowded)
        for table in (self._data, self._child):
            paths.update(islice(table, LOOKED_AT))
        sizes = {path: _size(self._data.get(path)) + _size(self._child.get(path)) for path in paths}
        return dict(nlargest(most, sizes.items(), key=lambda item: item[1]))

    def count_of(self, conn: C) -> int:
        """Return the number of a connection's data and child watches."""
        held = self._held.get(conn)
        return 0 if held is None else len(held.data) + len(held.child)

    def size_of(self, conn: C) -> int:
        """Return the estimated memory of a connection's watches, in bytes."""
        held = self._held.get(conn)
        return 0 if held is None else held.size

    def sizes(self) -> list[tuple[C, int]]:
        """Return each connection that has watches, with their estimated memory in bytes."""
        return [(conn, held.size) for conn, held in self._held.items()]

    def some_paths_of(self, conn: C, most: int) -> list[str]:
        """At most `most` of the paths that a connection watches, sorted."""
        held = self._held.get(conn)
        if held is None:
            return []
        return sorted(set(islice(held.data, most)) | set(islice(held.child, most)))[:most]

    def by_connection(self) -> dict[C, set[str]]:
        """Return the paths of each connection's data watches, for `wchc`."""
        return {conn: set(held.data) for conn, held in self._held.items() if held.data}


def _watch_bytes(path: str) -> int:
    """Return the memory of one watch. One wide character widens all of a Python string."""
    return WATCH_BYTES + (len(path) if path.isascii() else 4 * len(path))


def most_bytes(watches: int, path_bytes: int) -> int:
    """Return an upper bound on the memory of `watches` watches whose paths total `path_bytes`."""
    return 2 * (watches * (WATCH_BYTES + LASTING_BYTES) + 4 * path_bytes)


def _size(entry: object) -> int:
    if entry is None:
        return 0
    return len(entry.modes) if isinstance(entry, _Watchers) else 1


_REMOVED_DATA: Final = {
    WatcherType.DATA: _STANDARD,
    WatcherType.ANY: _ALL,
    WatcherType.PERSISTENT: _PERSISTENT,
    WatcherType.PERSISTENT_RECURSIVE: _RECURSIVE,
}
_REMOVED_CHILD: Final = {
    WatcherType.CHILDREN: _STANDARD,
    WatcherType.ANY: _ALL,
    WatcherType.PERSISTENT: _PERSISTENT,
}

assert (NODE_CREATED, NODE_DELETED, NODE_DATA_CHANGED) == (CREATED, DELETED, CHANGED)
