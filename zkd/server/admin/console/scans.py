"""The console's long reads of the tree file, which bypass the front-ends.

`tree_file` has storage flush a file that is over 2 s behind the tree that clients see. Deadlines
are instants of the monotonic clock.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Any, Final, NamedTuple

import apsw

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.ops.local.processes import FLUSH_WITHIN_S, refresh_tree_file
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.gate import Requester
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.schema import split
from zkd.storage.treefile.siblings import SiblingScan
from zkd.tree.acl import NO_PATH
from zkd.tree.errors import ClientRefusal
from zkd.tree.stat import data_length, num_children

Place = tuple[str, str]
"""The parent ("" for the root) and the name of a znode: the order of the file's index."""

CACHE_BYTES: Final = 2 << 20
SLICE_ROWS: Final = 5000
SHORT_WAIT_S: Final = 0.5
"""The wait for a flush where a late answer is worse than an old one."""
FLUSH_PAUSE_S: Final = 0.2
"""The wait before a flush that one request demands. It limits how many flushes callers can cause,
and is short enough that a user does not notice it."""
RANGE: Final = "FROM node WHERE (parent, name) > (?, ?) AND parent < ? ORDER BY parent, name"
BETWEEN: Final = "parent = ? AND name > ? AND name < ?"


@contextmanager
def tree_file(config: Config, wait_s: float = FLUSH_WITHIN_S) -> Iterator[TreeReader]:
    """A reader of the server's tree, after at most `wait_s` for a flush. Errors of the file are
    raised as ApiError."""
    refresh_tree_file(config, wait_s)
    try:
        reader = open_tree(config.data_dir, config.data_log_dir, cache_bytes=CACHE_BYTES)
        with closing(reader):
            yield reader
    except (apsw.Error, OperatorError, ClientRefusal, OSError) as error:
        text = "The tree file cannot be read now. If the error persists, run `zkd check`."
        raise ApiError("unavailable", text) from error


@contextmanager
def present_tree_file(config: Config) -> Iterator[TreeReader]:
    """As `tree_file`, but with the changes up to now."""
    time.sleep(FLUSH_PAUSE_S)
    refresh_tree_file(config, age_s=0.0)
    with tree_file(config, SHORT_WAIT_S) as reader:
        yield reader


def slices(
    reader: TreeReader, path: str, columns: str = "", after: Place | None = None
) -> Iterator[list[Any]]:
    """The rows of all znodes below `path` that follow `after`, in lists. A row has parent, name
    and `columns`, which is SQL that begins with a comma. The rows are not verified: they are for
    sums, and for finding znodes that are then read."""
    top = path.rstrip("/")
    sql = f"SELECT parent, name{columns} {RANGE} LIMIT {SLICE_ROWS}"
    for begin, end in (((top, ""), top + "\0"), ((top + "/", ""), top + "0")):
        place = max(begin, after or begin)
        while rows := list(reader.db.execute(sql, (*place, end))):
            yield rows
            place = rows[-1][0], rows[-1][1]


def own_row(reader: TreeReader, path: str, columns: str) -> list[Any]:
    """The row of the znode at `path` as one list of `slices`, which it precedes."""
    sql = f"SELECT parent, name{columns} FROM node WHERE parent = ? AND name = ?"
    return list(reader.db.execute(sql, split(path)))


class Size(NamedTuple):
    """The size of a subtree. `by_acls` has the bytes of data by the ACLs that protect them below
    the top: the ACL of their znode, and the ACLs of the znodes above it."""

    znodes: int
    by_acls: Counter[frozenset[bytes]]
    is_complete: bool

    def fields(self, caller: Requester) -> dict[str, Any]:
        """The size for a caller that may read the top. As in `getAllChildrenNumber`, all znodes are
        counted; the data count only where the caller could list and read them."""
        size = sum(
            count for every, count in self.by_acls.items() if caller.may_read(*every, path=NO_PATH)
        )
        return {"znodes": self.znodes, "bytes": size, "complete": self.is_complete}


def size_of(
    reader: TreeReader, path: str, stat: bytes, deadline: float, caller: Requester | None = None
) -> Size:
    """The size of the subtree at `path`, whose top has the raw stat `stat`. Without `caller`, the
    size is for all callers, and schemes that decide by path grant nothing in it."""
    none: frozenset[bytes] = frozenset()
    count, by_acls, is_complete = 0, Counter({none: data_length(stat)}), True
    protected: dict[str, frozenset[bytes]] = {}

    def closes(acl: bytes, place: str) -> bool:
        return not (caller and caller.may_read(acl, path=place))

    scan = SiblingScan(reader, path, {})
    for some in scan:  # a parent comes before its children
        if count >= SLICE_ROWS and time.monotonic() > deadline:
            is_complete = False
            break
        count += some.znodes
        above = protected.get(some.parent) or protected.get(split(some.parent)[0], none)
        if above:
            protected[some.parent] = above
        acl = some.acl
        if some.has_one_acl and (acl is None or acl in above or not closes(acl, NO_PATH)):
            by_acls[above] += some.data_bytes
            continue
        for child, size, acl in scan.members(some):
            every = above
            if acl is not None and acl not in above and closes(acl, child):
                protected[child] = every = above | {acl}
            by_acls[every] += size
    return Size(max(count, num_children(stat)) + 1, by_acls, is_complete)


def ephemeral_counts(reader: TreeReader, sessions: Iterable[int]) -> dict[int, int]:
    """The number of ephemeral znodes of each of these sessions."""
    sql = "SELECT count(*) FROM ephemeral WHERE owner = ?"
    return {session: reader.db.execute(sql, (session,)).get for session in sessions}


def ephemeral_paths(reader: TreeReader, limit: int) -> list[str]:
    """The paths of at most `limit` ephemeral znodes."""
    rows: Any = reader.db.execute("SELECT path FROM ephemeral LIMIT ?", (limit,))
    return [path for (path,) in rows]


def child_stats(reader: TreeReader, path: str, limit: int) -> list[tuple[str, bytes]]:
    """The name and the raw stat of at most `limit` children."""
    rows = reader.rows("parent = ? AND name > '' LIMIT ?", (path.rstrip("/"), limit), data=False)
    return [(name, stat) for _, name, _, stat, _ in rows]


def children_between(
    reader: TreeReader, path: str, after: str, before: str, limit: int
) -> Iterator[tuple[str, bytes, bytes | None]]:
    """The name, the raw stat and the ACL of the last `limit` children between two names."""
    values = path.rstrip("/"), after, before, limit
    rows = reader.rows(f"{BETWEEN} ORDER BY name DESC LIMIT ?", values, data=False)
    return ((name, stat, acl) for _, name, _, stat, acl in rows)


def has_more_between(reader: TreeReader, path: str, after: str, before: str, most: int) -> bool:
    """Whether more than `most` children are between two names."""
    sql = f"SELECT 1 FROM node WHERE {BETWEEN} LIMIT 1 OFFSET ?"
    return bool(reader.db.execute(sql, (path.rstrip("/"), after, before, most)).get)
