"""The route that lists the changes of a subtree, by action.

An entry names only znodes that the caller could have found by listing from the requested path,
under the rules of history_routes.py. Its counts include all znodes, as getAllChildrenNumber does.

An entry's `tops` counts the changed znodes whose parents did not change. `complete` is false if the
action reaches back beyond the search's limits, or if the page has cut a run. The page offers no
undo of an incomplete deletion. What a session does to its own ephemeral znodes is left out, if
their creation is among the transactions that are read together.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Final

from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal
from zkd.ops.restore.actions import Action, actions_of
from zkd.ops.restore.focus import Focus
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.runs import CREATE, DELETE, Position, Run, RunEntry, RunPage, is_routine
from zkd.ops.restore.selection import EVERYONE, author_of, is_by, read_author
from zkd.server.admin.console import history_routes, past, past_acls
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import DEPTH_MAX
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import BY_LINK, Denied
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.paths import upwards

PAGE_WITHIN_S: Final = 2.0
PAGE_CHANGES: Final = 20_000
"""A page begins no further entry after this time, or with this many changes."""
DELETION_WITHIN_S: Final = 7.0
DELETION_CHANGES: Final = 200_000
"""The limits of the search for the beginning of a deletion."""
ACLS_WITHIN_S: Final = 5.0
NAMES_MAX: Final = 10
GROWTH: Final = 4
"""A page that is short after filtering and folding is read again with this many times the runs.
The discarded reads then cost a third of the last one."""


@dataclass(slots=True)
class _Entry:
    """The changes with one operation of an action, or of the routine actions of an author. `first`
    is the run with the newest change, and `action` is its action."""

    changes: RunEntry
    first: Run
    action: Action
    names: set[str] = field(default_factory=set)
    """The names of its actions."""
    sessions: set[int] = field(default_factory=set)

    def add(self, older: RunEntry, action: Action) -> None:
        own = self.changes
        own.oldest = min(own.oldest, older.oldest, key=lambda change: change.zxid)
        own.count += older.count
        for path, zxid in older.zxids.items():
            own.zxids.setdefault(path, zxid)
        self.names.add(action.name)
        self.sessions.add(older.newest.session)


@dataclass(frozen=True, slots=True)
class _Query:
    """What a request lists: the changes of `by` in the subtree `path`, above the zxid `after`."""

    path: str
    after: int
    position: Position
    limit: int
    by: str
    only_deletions: bool
    folds: bool
    sees_clients: bool

    @classmethod
    def of(cls, call: Call) -> _Query:
        path, limit = call.path(), call.number("limit", 30, 1, 100)
        for name, value in (("op", DELETE), ("routine", "fold")):
            if call.text(name) not in ("", value):
                raise ApiError("bad_request", f"`{name}` must be {value}, or be left out.")
        cursor, sees_clients = call.text("cursor"), call.caller.sees_clients()
        position = call.console.change_cursors.place(cursor) if cursor else Position(MAX_ZXID, {})
        _, after = history_routes.allowed(call, path)
        if call.text("by") and not sees_clients:
            raise Denied("no_auth", history_routes.AUTHOR_HIDDEN, BY_LINK)
        by = read_author(call.text("by")) or EVERYONE
        options = bool(call.text("op")), bool(call.text("routine")), sees_clients
        return cls(path, after, position, limit, by, *options)


def subtree_changes(call: Call) -> Json:
    """A page of the changes of a subtree, grouped, the newest first."""
    query = _Query.of(call)
    with past.opened(call.config, history_routes.committed(call)) as timeline:
        entries, following = _page(HistoryReader(timeline, call.config), query)
        earlier = past.earlier_changes(timeline)
    shows_deleted = history_routes.sees_deleted(call, query.path)
    changed = [entry.changes for entry in entries]
    names, has_gaps = _names(call, query.path, changed, shows_deleted=shows_deleted)
    shown = [(entry, own) for entry, own in zip(entries, names, strict=True) if own]
    senders = history_routes.authors(call, [entry.changes.newest for entry, _ in shown])
    changes = [_fields(call, entry, own) for entry, own in shown]
    return {
        "path": query.path,
        "next": None if following is None else call.console.change_cursors.add(following),
        "shows_deleted": shows_deleted,
        "unknown_acls": has_gaps,
        "only_named": not call.caller.may_read_open_past(),
        "earlier_changes": earlier,
        "changes": [fields | author for fields, author in zip(changes, senders, strict=True)],
    }


def _page(history: HistoryReader, query: _Query) -> tuple[list[_Entry], Position | None]:
    """The entries of a page, and the position of the next page. Only a longer stretch of the
    history shows that writes are routine, so the runs that a page needs are found by trying."""
    began, room = time.monotonic(), query.limit
    while True:
        page, entries = _read(history, query, room)
        is_full = sum(len(run.entries) for run in page.runs) >= room and page.following()
        is_short = len(entries) < query.limit and (query.folds or query.by != EVERYONE)
        is_spent = time.monotonic() - began > DELETION_WITHIN_S or page.count > PAGE_CHANGES
        if is_spent or not (is_full and is_short):
            break
        room *= GROWTH
    if room > query.limit and len(entries) > query.limit:
        beyond = entries[query.limit].first
        room = sum(len(run.entries) for run in takewhile(lambda run: run is not beyond, page.runs))
        page, entries = _read(history, query, max(room, 1))
    return entries, page.following()


def _read(history: HistoryReader, query: _Query, room: int) -> tuple[RunPage, list[_Entry]]:
    page = RunPage(query.position, room, only_deletions=query.only_deletions, follows=_is_followed)
    began, lowest = time.monotonic(), query.position.upto
    focus = Focus(page, [query.by])
    for changes, part in history.backwards(query.path, query.after, lowest, focus=focus):
        page.add(changes, part.first_ms)
        passed, has_more, lowest = time.monotonic() - began, part.after > query.after, part.after
        if has_more and (passed > DELETION_WITHIN_S or page.count > DELETION_CHANGES):
            page.give_up(part.after)
        elif has_more and (passed > PAGE_WITHIN_S or page.count > PAGE_CHANGES):
            page.close(part.after)
        if page.is_done:
            break
    return page, _entries(page, actions_of(page, history.marks(lowest)), query)


def _is_followed(run: Run) -> bool:
    """Whether a page reads on to the beginning of a run. The steady work of an application, which
    includes creations, may have no beginning within reach."""
    return run.is_deletion or not (is_routine([run]) or CREATE in run.ops)


def _entries(page: RunPage, actions: list[Action], query: _Query) -> list[_Entry]:
    """Join the runs of a page. Whoever may not see authors gets all routine writes together."""
    wanted = (one for one in actions if any(is_by(run.newest, query.by) for run in one.runs))
    of_run = {run: action for action in wanted for run in action.runs}
    entries: dict[tuple[str, Run | str], _Entry] = {}
    for run in filter(of_run.__contains__, page.runs):
        action, author = of_run[run], author_of(run.newest) if query.sees_clients else EVERYONE
        is_folded = query.folds and action.is_routine and not (action.is_undo or action.undos)
        for op, changes in run.entries.items():
            key = op, author if is_folded else action.runs[0]
            if key not in entries:
                entries[key] = _Entry(RunEntry(changes.newest, changes.oldest), run, action)
            entries[key].add(changes, action)
    return list(entries.values())


def _names(
    call: Call, top: str, entries: list[RunEntry], *, shows_deleted: bool
) -> tuple[list[list[str]], bool]:
    """For each entry, the paths among its first tops that the caller may see; and whether an ACL
    that was needed for this is unknown."""
    tops = [entry.tops()[:NAMES_MAX] for entry in entries]
    if call.caller.may_read_all_past():
        return tops, False
    tops = [[path for path in own if path.count("/") <= DEPTH_MAX] for own in tops]
    places = {place for own in tops for path in own for place in _up_to(top, path)}
    nodes, deadline = call.console.frontends.znodes(places), time.monotonic() + ACLS_WITHIN_S
    with past_acls.opened_acls(
        call.config, history_routes.committed(call), places, deadline
    ) as acls:

        def may_read(path: str, zxid: int, *, is_changed: bool) -> bool:
            node = nodes.get(path)
            if not shows_deleted and (node is None or Stat.from_bytes(node.stat).czxid > zxid):
                return False
            then = acls.then(path, zxid, node)
            may = call.caller.may_read_past if is_changed else call.caller.may_read
            return may(then, acls.last(path, zxid, then), path=path)

        def may_see(entry: RunEntry, path: str) -> bool:
            zxid = entry.zxids[path] - (entry.newest.op == DELETE)
            return all(may_read(at, zxid, is_changed=at == path) for at in _up_to(top, path))

        pairs = zip(entries, tops, strict=True)
        names = [[path for path in own if may_see(entry, path)] for entry, own in pairs]
        return names, acls.has_gaps


def _up_to(top: str, path: str) -> list[str]:
    """A path and the paths above it, up to `top`."""
    return [place for place in upwards(path) if len(place) >= len(top)]


def _fields(call: Call, entry: _Entry, names: list[str]) -> Json:
    changes, action, sees_clients = entry.changes, entry.action, call.caller.sees_clients()
    newest, oldest, is_one = changes.newest, changes.oldest, len(entry.names) == 1
    return {
        "op": newest.op,
        "path": changes.path(),
        "paths": names,
        "tops": len(changes.tops()),
        "znodes": len(changes.zxids),
        "count": changes.count,
        "complete": action.is_complete,
        "action": action.name if is_one else None,
        "action_path": action.path if is_one else None,
        "routine": action.is_routine,
        "undone": mark_fields(call, action.undone),
        "partly_undone": partly_undone(call, action),
        "is_undo": action.is_undo,
        "undo": mark_fields(call, action.marks.of_session.get(newest.session)),
        "author": author_of(newest) if sees_clients and not newest.by_server else None,
        "sessions": len(entry.sessions) if sees_clients else None,
        "zxid": hexadecimal(newest.zxid),
        "time_ms": newest.time_ms,
        "first_zxid": hexadecimal(oldest.zxid),
        "first_time_ms": oldest.time_ms,
        "cause": newest.cause,
    }


def partly_undone(call: Call, action: Action) -> Json | None:
    """The last undo of an action that is not undone as a whole."""
    return mark_fields(call, action.undos[0]) if action.undos and not action.undone else None


def mark_fields(call: Call, mark: UndoMark | None) -> Json | None:
    """When an undo ran and, for a caller who may see authors, who ran it."""
    if mark is None:
        return None
    return {"by": mark.by if call.caller.sees_clients() else None, "time_ms": mark.time_ms}
