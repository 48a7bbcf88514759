"""The route that lists the changes of a subtree.

An entry names only znodes that the caller could have found by listing from the requested path,
under the rules of history_routes.py. Its counts include all znodes, as getAllChildrenNumber does.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal
from zkd.ops.archive.changes import ChangeFinder
from zkd.ops.archive.server import ServerTimeline
from zkd.server.admin.console import history_routes, past, subtree_acls
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.change_runs import DELETE, Entry, Page, Position
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import DEPTH_MAX
from zkd.server.admin.console.values import Json
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.paths import parent_and_name

PAGE_WITHIN_S: Final = 2.0
PAGE_CHANGES: Final = 20_000
"""A page begins no further entry after this time, or with this many changes."""
DELETION_WITHIN_S: Final = 7.0
DELETION_CHANGES: Final = 200_000
"""The limits of the search for the beginning of a deletion."""
ACLS_WITHIN_S: Final = 5.0
NAMES_MAX: Final = 10


def subtree_changes(call: Call) -> Json:
    """A page of the changes of a subtree, grouped, the newest first."""
    path, limit = call.path(), call.number("limit", 30, 1, 100)
    if call.text("op") not in ("", DELETE):
        raise ApiError("bad_request", "`op` must be delete, or be left out.")
    cursors, cursor = call.console.change_cursors, call.text("cursor")
    position = cursors.place(cursor) if cursor else Position(MAX_ZXID, {})
    _, after = history_routes.allowed(call, path)
    page = Page(position, limit, only_deletions=bool(call.text("op")))
    with past.opened(call.config, history_routes.committed(call)) as timeline:
        _fill(timeline, page, path, after, position.upto)
        earlier = past.earlier_changes(timeline)
    shows_deleted = history_routes.sees_deleted(call, path, or_below=True)
    names, has_gaps = _names(call, path, page.entries, shows_deleted=shows_deleted)
    shown = [(entry, own) for entry, own in zip(page.entries, names, strict=True) if own]
    authors = history_routes.authors(call, [entry.newest for entry, _ in shown])
    following = page.following()
    return {
        "path": path,
        "next": None if following is None else cursors.add(following),
        "shows_deleted": shows_deleted,
        "unknown_acls": has_gaps,
        "earlier_changes": earlier,
        "changes": [_fields(*one) | author for one, author in zip(shown, authors, strict=True)],
    }


def _fill(timeline: ServerTimeline, page: Page, path: str, after: int, upto: int) -> None:
    began = time.monotonic()
    for part in past.parts(timeline, after, upto):
        page.add(list(ChangeFinder(path, recursive=True).changes(part))[::-1], part.first_ms)
        passed, has_more = time.monotonic() - began, part.after > after
        if has_more and (passed > DELETION_WITHIN_S or page.count > DELETION_CHANGES):
            page.give_up(part.after)
        elif has_more and (passed > PAGE_WITHIN_S or page.count > PAGE_CHANGES):
            page.close(part.after)
        if page.is_done:
            return


def _names(
    call: Call, top: str, entries: list[Entry], *, shows_deleted: bool
) -> tuple[list[list[str]], bool]:
    """For each entry, the paths among its first tops that the caller may see; and whether an ACL
    that was needed for this is unknown."""
    tops = [entry.tops()[:NAMES_MAX] for entry in entries]
    if call.caller.may_read_everything():
        return tops, False
    tops = [[path for path in own if path.count("/") <= DEPTH_MAX] for own in tops]
    places = {place for own in tops for path in own for place in _up_to(top, path)}
    nodes, deadline = call.console.frontends.znodes(places), time.monotonic() + ACLS_WITHIN_S
    with subtree_acls.opened(call.config, history_routes.committed(call), places, deadline) as acls:

        def may_read(path: str, zxid: int) -> bool:
            node = nodes.get(path)
            if not shows_deleted and (node is None or Stat.from_bytes(node.stat).czxid > zxid):
                return False
            then = acls.then(path, zxid, node)
            return call.caller.may_read(then, acls.last(path, zxid, then), path=path)

        def may_see(entry: Entry, path: str) -> bool:
            zxid = entry.zxids[path] - (entry.newest.op == DELETE)
            return all(may_read(place, zxid) for place in _up_to(top, path))

        pairs = zip(entries, tops, strict=True)
        return [[path for path in own if may_see(one, path)] for one, own in pairs], acls.has_gaps


def _up_to(top: str, path: str) -> Iterator[str]:
    """A path and the paths above it, up to `top`."""
    yield path
    while path != top:
        path = parent_and_name(path)[0]
        yield path


def _fields(entry: Entry, names: list[str]) -> Json:
    newest, oldest = entry.newest, entry.oldest
    return {
        "op": newest.op,
        "path": entry.path(),
        "paths": names,
        "tops": len(entry.tops()),
        "znodes": len(entry.zxids),
        "count": entry.count,
        "complete": entry.is_complete,
        "zxid": hexadecimal(newest.zxid),
        "time_ms": newest.time_ms,
        "first_zxid": hexadecimal(oldest.zxid),
        "first_time_ms": oldest.time_ms,
        "cause": newest.cause,
    }
