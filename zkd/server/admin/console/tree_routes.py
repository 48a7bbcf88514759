"""The routes that read the tree: children, search, a znode, the size of a subtree.

A front-end sorts children by name, and in any order up to 1,000. Otherwise each page is read from
the tree file. A cursor has the rank and the name of the last child, so the server keeps no state.
"""

from __future__ import annotations

import heapq
import operator
import re
import time
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from itertools import chain, islice
from typing import Final, NamedTuple

from zkd.base.jute.codec import long_at
from zkd.base.jute.protocol import PERM_LETTERS, Perm, letters
from zkd.base.jute.records import Stat
from zkd.server.admin.console import acl_edits, scans, values
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import DEPTH_MAX, RawZnode
from zkd.server.admin.console.values import Json
from zkd.server.admin.console.visibility import Homes
from zkd.server.admin.gate import Requester
from zkd.storage.treefile.named import NamedNode, node_at
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import join
from zkd.tree import ephemeral, quota
from zkd.tree import stat as stats
from zkd.tree.paths import ROOT

PAGE_MAX: Final = 1000
SORTED_MAX: Final = 100_000
WANTED_CHARS_MAX: Final = 1000
SEARCH_WITHIN_S: Final = 0.5
HOMES_MAX: Final = 100
CANDIDATES_MAX: Final = 1000
BORDERS_PAUSE: Final = 30
"""The result of a search for homes is used for this many times the duration of the search."""
SIZE_WITHIN_S: Final = 1.0
QUOTA_DEPTH_MAX: Final = 64
QUOTA_BYTES: Final = 1024
LAST_CHARACTER: Final = "\U0010ffff"
"""Sorts after every character of a name."""


def homes(call: Call) -> Json:
    """The subtrees that are meant for the caller, and that it cannot reach by listing from /."""
    nodes, is_complete = _homes(call)
    settings = call.console.settings
    return {
        "homes": [{"path": at} | values.summary(node.stat, settings) for at, node in nodes.items()],
        "complete": is_complete,
    }


def _homes(call: Call) -> tuple[dict[str, RawZnode], bool]:
    """The homes that no listing from another home reaches, sorted; and whether these are all."""
    caller, frontends, cached = call.caller, call.console.frontends, call.console.borders
    if not caller.signed or caller.may_read_everything():
        return {}, True
    borders = cached.get(cached.took_s * BORDERS_PAUSE)
    candidates = Homes(call.config, caller).candidates(borders)
    asked = list(islice((at for at in candidates if at.count("/") <= DEPTH_MAX), CANDIDATES_MAX))
    seen = frontends.visibility(caller, asked)
    paths = sorted(at for at in {*asked} - {ROOT} if seen.is_home(at) and not seen.is_listed(at))
    is_complete = borders.is_complete and len(asked) < CANDIDATES_MAX and len(paths) <= HOMES_MAX
    return {path: seen.znodes[path] for path in paths[:HOMES_MAX]}, is_complete


def children(call: Call) -> Json:
    """A page of the children of a znode."""
    path, order = call.path(), Order.parse(call.text("sort"))
    limit = call.number("limit", 200, 1, PAGE_MAX)
    total = stats.num_children(call.znode(path).stat)
    below = path.rstrip("/") + "/"
    with closing(_candidates(call, path, order, total, limit)) as rows:
        listed = (
            ListedChild(name, stat if call.caller.may_read(acl, path=below + name) else None)
            for name, stat, acl in rows
        )
        page, cursor = order.page(listed, call.text("cursor"), limit)
    settings = call.console.settings
    return {
        "path": path,
        "total": total,
        "next": cursor,
        "children": [{"name": child.name} | values.summary(child.stat, settings) for child in page],
    }


def _candidates(
    call: Call, path: str, order: Order, total: int, limit: int
) -> Generator[tuple[str, bytes, bytes | None]]:
    """The name, the raw stat and the ACL of children, which include the wanted page and the child
    after it. The front-ends list only by ascending name, so many children in another order are
    read from the tree file."""
    prefix, cursor = call.text("prefix"), call.text("cursor")
    after, before = _just_before(prefix), prefix + LAST_CHARACTER
    if order == Order() or total <= PAGE_MAX:
        after, most = (max(after, cursor), limit + 1) if order == Order() else (after, PAGE_MAX)
        page = call.console.frontends.children(path, after, most)[0]
        yield from ((name, node.stat, node.acl) for name, node in page.items() if name < before)
        return
    with scans.tree_file(call.config) as reader:
        most = SORTED_MAX
        if order.field == "name":
            before, most = min(before, cursor or before), limit + 1
        elif scans.has_more_between(reader, path, after, before, most):
            raise ApiError(
                "too_large",
                f"The console sorts at most {most:,} children by {order.field}. "
                "Sort by name, or enter the beginning of the names.",
            )
        yield from scans.children_between(reader, path, after, before, most)


def _just_before(prefix: str) -> str:
    """A text that sorts before all names with this prefix, and behind all smaller names."""
    if not prefix or prefix[-1] in "\0\ue000":  # no name has them, and they have no predecessor
        return prefix
    return prefix[:-1] + chr(ord(prefix[-1]) - 1) + LAST_CHARACTER


def search(call: Call) -> Json:
    """The znodes below a path whose name or path contains a text."""
    wanted = call.text("q").casefold()
    if not wanted:
        raise ApiError("bad_request", "`q` must be part of a name or path.")
    in_path = "/" in wanted

    def is_candidate(parent: str, name: str) -> bool:
        return wanted in (f"{parent}/{name}" if in_path else name).casefold()

    def fields(path: str, node: NamedNode) -> Json:
        readable = call.caller.may_read(node.acl, path=path)
        return values.summary(node.stat if readable else None, call.console.settings)

    return _matches(call, "", is_candidate, fields)


def search_values(call: Call) -> Json:
    """The znodes below a path whose data contain a text."""
    wanted = call.text("q").casefold()
    if not 0 < len(call.text("q")) <= WANTED_CHARS_MAX:
        raise ApiError("bad_request", f"`q` must have between 1 and {WANTED_CHARS_MAX} characters.")

    def fields(path: str, node: NamedNode) -> Json | None:
        data, stat, acl = node
        # The ACL comes first, so that not even the duration depends on whether hidden data match.
        is_readable = call.caller.may_read(acl, path=path)
        if is_readable and (excerpt := values.excerpt(data or b"", wanted)):
            return values.summary(stat, call.console.settings) | {"excerpt": excerpt}
        return None

    return _matches(call, ", length(data)", lambda parent, name, size: bool(size), fields)


def _matches(
    call: Call,
    columns: str,
    is_candidate: Callable[..., bool],
    fields: Callable[[str, NamedNode], Json | None],
) -> Json:
    """One page of a search among the znodes that the caller could list from `path`, or else from
    the root and from its homes. `is_candidate` gets a row of `scans.slices`. `fields` returns None
    for a candidate that does not match."""
    limit, cursors = call.number("limit", 100, 1, PAGE_MAX), call.console.cursors
    begun, place = cursors.place(call.text("cursor")) if call.text("cursor") else ("", None)
    own, has_all_homes = ({}, True) if call.text("path") else _homes(call)
    tops = own_tops = list(own)
    if not own_tops or call.may_on_root(Perm.READ):
        tops = [call.path(ROOT), *own_tops]
        call.znode(tops[0])
    matches: list[Json] = []
    tree_file = scans.tree_file if call.text("cursor") else scans.present_tree_file
    with tree_file(call.config) as reader:
        deadline = time.monotonic() + SEARCH_WITHIN_S
        for top in (top for top in tops if top >= begun):
            after = place if top == begun else None
            listable = dict.fromkeys((top.rstrip("/"), top.rpartition("/")[0]), True)
            first = scans.own_row(reader, top, columns) if top in own_tops and not after else []
            for rows in chain([first], scans.slices(reader, top, columns, after)):
                for row in rows:
                    if not is_candidate(*row):
                        continue
                    parent, name, *_ = row
                    path = join(parent, name)
                    is_listed = _may_list(call.caller, reader, parent, listable)
                    node = node_at(reader, path) if is_listed else None
                    if node and (details := fields(path, node)):
                        matches.append({"path": path} | details)
                    if len(matches) == limit or time.monotonic() > deadline:
                        return {"matches": matches, "next": cursors.add((top, row[:2]))}
                if rows and time.monotonic() > deadline:
                    return {"matches": matches, "next": cursors.add((top, rows[-1][:2]))}
    return {"matches": matches, "next": None, "has_all_homes": has_all_homes}


def _may_list(caller: Requester, reader: TreeReader, path: str, known: dict[str, bool]) -> bool:
    """Whether the caller may list a znode and all above it, up to one that is in `known`. The
    results are added to `known`."""
    unknown = []
    while path not in known:
        unknown.append(path)
        path = path.rpartition("/")[0]
    allowed = known[path]
    for below in reversed(unknown):
        node = node_at(reader, below) if allowed else None
        allowed = known[below] = node is not None and caller.may_read(node.acl, path=below)
    return allowed


def znode(call: Call) -> Json:
    """A znode with its data, stat, ACL and quota."""
    path, limit, settings = call.path(), call.data_limit(), call.console.settings
    node = call.znode(path, data_bytes=1 << 31)
    kind = values.kind_of(node.stat, settings)
    asked = dict.fromkeys((Perm.CREATE, Perm.DELETE), path.rstrip("/") + "/")  # any child
    allowed = sum(
        bit for bit in PERM_LETTERS.values() if call.caller.may(node.acl, bit, asked.get(bit, path))
    )
    nearest, is_readable = nearest_quota(call, path)
    return {
        "path": path,
        "kind": kind,
        "ttl_ms": ephemeral.ttl_ms(stats.owner(node.stat)) if kind == "ttl" else None,
        **values.data_fields(node.data, limit),
        "stat": values.stat_fields(Stat.from_bytes(stats.client_stat(node.stat, settings))),
        "acl": acl_edits.shown(node.acl, may_administer=bool(allowed & Perm.ADMIN)),
        "allowed": letters(allowed),
        "quota": nearest if is_readable else None,
        "quota_hidden": nearest is not None and not is_readable,
    }


def nearest_quota(call: Call, path: str) -> tuple[Json | None, bool]:
    """The nearest quota at or above a path, and whether the caller may read its znodes."""
    names = path.rstrip("/").split("/")[:QUOTA_DEPTH_MAX]
    subtrees = ["/".join(names[:depth]) for depth in range(len(names), 0, -1)]
    wanted = [make(size) for size in subtrees for make in (quota.limits_path, quota.stats_path)]
    nodes = call.console.frontends.znodes(wanted, QUOTA_BYTES)
    data_at = {place: node.data for place, node in nodes.items()}
    nearest = next((size for size in subtrees if quota.limits_path(size) in data_at), None)
    if nearest is None:
        return None, True
    own = nodes.keys() & {quota.limits_path(nearest), quota.stats_path(nearest)}
    limits = quota.QuotaLimits.parse(data_at[quota.limits_path(nearest)])
    used = quota.parse(data_at.get(quota.stats_path(nearest)))
    numbers = {
        "count": limits.count,
        "bytes": limits.size,
        "hard_count": limits.count_hard,
        "hard_bytes": limits.size_hard,
        "used_count": used.get("count", -1),
        "used_bytes": used.get("bytes", -1),
    }
    fields = {"path": nearest or ROOT} | {key: n if n >= 0 else None for key, n in numbers.items()}
    return fields, all(call.caller.may_read(nodes[place].acl, path=place) for place in own)


def subtree(call: Call) -> Json:
    """The number of znodes and the bytes of data in a subtree."""
    path = call.path()
    node = call.znode(path)
    with scans.tree_file(call.config) as reader:
        deadline = time.monotonic() + SIZE_WITHIN_S
        size = scans.size_of(reader, path, node.stat, deadline, call.caller)
    return {"path": path} | size.fields(call.caller)


# -- the orders in which children are listed -------------------------------------------------------
# A cursor has the rank and the name of the last child of a page, so the next page neither repeats
# nor skips an unchanged child. Children that the caller may not read have no time and no size. They
# come last in both directions, so that their place reveals nothing.

RANKS: Final[dict[str, Callable[[bytes], int]]] = {
    "time": lambda stat: (long_at(stat, stats.MTIME) << 64) + long_at(stat, stats.MZXID),
    "size": stats.data_length,
}
"""The number by which an order compares raw stats. The zxid orders changes of one millisecond."""
FIELDS: Final = ("name", "number", *RANKS)
_DIGITS: Final = re.compile(r"[0-9]+")
_CURSOR: Final = re.compile(r"(-?[0-9]{1,40})?/(.+)", re.DOTALL)


class ListedChild(NamedTuple):
    """A child with its raw stat, which is None if the caller may not read the child."""

    name: str
    stat: bytes | None


def natural(name: str) -> str:
    """A text that sorts as the name does if each run of digits counts as one number."""

    def number(match: re.Match[str]) -> str:
        digits = match[0].lstrip("0")
        return f"{len(digits):08}{digits}"

    return _DIGITS.sub(number, name)


class Order(NamedTuple):
    """One of FIELDS, and a direction."""

    field: str = "name"
    descending: bool = False

    @classmethod
    def parse(cls, text: str) -> Order:
        """The order that the argument `sort` names. Raises ApiError."""
        field = text.removeprefix("-") if text else "name"
        if field not in FIELDS:
            choices = ", ".join(FIELDS)
            raise ApiError("bad_request", f"`sort` must be one of {choices}; `-` reverses it.")
        return cls(field, text.startswith("-"))

    def page(
        self, children: Iterable[ListedChild], cursor: str, limit: int
    ) -> tuple[list[ListedChild], str | None]:
        """The children that follow a cursor, and the next cursor. Raises ApiError."""
        keyed = ((self._key(self._rank(child), child.name), child) for child in children)
        if cursor:
            last = self._key(*self._place(cursor))
            follows = operator.lt if self.descending else operator.gt
            keyed = (pair for pair in keyed if follows(pair[0], last))
        first = heapq.nlargest if self.descending else heapq.nsmallest
        selected = [child for _, child in first(limit + 1, keyed)]
        has_more = len(selected) > limit
        return selected[:limit], self._cursor(selected[limit - 1]) if has_more else None

    def _rank(self, child: ListedChild) -> int | None:
        rank = RANKS.get(self.field)
        return None if rank is None or child.stat is None else rank(child.stat)

    def _key(self, rank: int | None, name: str) -> tuple[bool, int, str, str]:
        text = name if self.field == "name" else natural(name)
        return (rank is None) != self.descending, rank or 0, text, name

    def _cursor(self, child: ListedChild) -> str:
        if self.field not in RANKS:
            return child.name
        rank = self._rank(child)
        return f"{'' if rank is None else rank}/{child.name}"

    def _place(self, cursor: str) -> tuple[int | None, str]:
        if self.field not in RANKS:
            return None, cursor
        if (match := _CURSOR.fullmatch(cursor)) is None:
            raise ApiError("bad_request", "`cursor` must be the `next` of a page in this order.")
        return int(match[1]) if match[1] else None, match[2]
