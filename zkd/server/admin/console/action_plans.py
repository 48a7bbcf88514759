"""Plans the undo of an action for a user of the console, within the limits of restore_plans.py.

The merge is that of `zkd undo` (zkd/ops/restore/reversal.py). The caller must be allowed to read
a znode in every state that the merge uses, or the znode is neither shown nor written.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.omitted import is_omitted, size_of
from zkd.ops.archive.replay import tree_at
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.acknowledged import current_tree
from zkd.ops.restore import aftermath, live, naming, reversal
from zkd.ops.restore.actions import Action
from zkd.ops.restore.as_user import Reducer, User
from zkd.ops.restore.merging import State
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.remains import Remains
from zkd.ops.restore.reversal import Merge, PartOfMulti, Reversal
from zkd.ops.restore.selection import EVERYONE
from zkd.ops.restore.sequel import Choices
from zkd.plugins.trees import CurrentTree
from zkd.server.admin.console import (
    acl_edits,
    history_routes,
    past,
    past_acls,
    restore_plans,
    values,
)
from zkd.server.admin.console.call import DATA_BYTES, Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.restore_plans import Limits, Planned, Wish
from zkd.server.admin.console.values import Json
from zkd.storage.treefile.named import NamedNode, node_at
from zkd.tree.paths import is_below, upwards

NO_ACTION: Final = "The history has no such action in this subtree that you may see."
LISTED_MAX: Final = 50
"""The limit of the listed conflicts, and of each list of remaining differences."""


@dataclass(frozen=True, slots=True)
class _JudgedUser(User):
    """A user for whom the unreadable znodes are known."""

    closed: Container[str]

    def may_read(self, path: str, present: NamedNode | None, past: NamedNode | None) -> bool:
        return path not in self.closed


def make(call: Call, wish: Wish) -> Planned:
    """Plan the undo for the caller. Raises ApiError and Denied."""
    choices = _decisions(call)
    _, after = history_routes.allowed(call, wish.path)
    committed = history_routes.committed_including(call, wish.zxid + 1)
    history_routes.demand_later(call, wish.zxid, after)
    limits, settings = Limits(wish, call.config.console_restore_znodes), call.console.settings
    shows_deleted = history_routes.sees_deleted(call, wish.path)
    with past.opened(call.config, committed, limits.check_tree) as timeline, ExitStack() as stack:
        point = past.point_at(timeline, wish.zxid)
        action = _action(call, timeline, limits)
        place = point, settings, action.path, limits.check_time
        before = stack.enter_context(tree_at(*place, partial=True, flush_bytes=call.bytes_max // 2))
        try:
            reading = reversal.opened(
                timeline, action, before, point.zxid, call.config, limits.check_time
            )
            read = stack.enter_context(reading)
        except PartOfMulti as error:
            text = "A multi also wrote outside this subtree, and is undone only as a whole."
            raise ApiError("refused", f"{text} Undo it in the changes of {error.top}.") from error
        upto = history_routes.committed(call)
        present = stack.enter_context(closing(current_tree(call.config, upto)))
        user = _judged(call, read, present, limits, shows_deleted=shows_deleted)
        merge = read.merge(present, choices)
        reducer = Reducer(user, merge.now, merge.wanted, settings, merge.top, only_missing=False)
        request = live.Request(call.config, merge.top, False, False, False, keeps_types=True)
        plan = restore_plans.reduced(reducer, merge.now, merge.wanted, request, limits)
        warnings = restore_plans.warnings_of(call, plan, present, merge.wanted)

        def is_visible(path: str) -> bool:
            within = (above for above in upwards(path) if is_below(above, merge.top))
            return not any(place in user.closed for place in (path, *within))

        fields = _remains(call, merge.remains, is_visible)
        fields |= _conflicts(merge, is_visible) | {"summary": action.summary}
        return Planned(plan, point.time_ms(), shows_deleted, warnings, fields)


def _decisions(call: Call) -> Choices:
    """The conflicts in which the request takes the older state."""
    if call.text("conflicts") not in ("", "newer", "older"):
        raise ApiError("bad_request", "`conflicts` must be newer or older.")
    older = [text for text in call.text("older").split("\n") if text.startswith("/")]
    return Choices(frozenset([*older, *[EVERYONE] * (call.text("conflicts") == "older")]))


def _action(call: Call, timeline: ServerTimeline, limits: Limits) -> Action:
    wish, most = limits.wish, call.config.console_restore_znodes
    if wish.action[0].by and not call.caller.sees_clients():
        raise ApiError("no_history", NO_ACTION)

    def check(changes: int) -> None:
        limits.check_time()
        if changes > history_routes.DELETION_CHANGES:
            raise wish.beyond(f"the console's limit of {history_routes.DELETION_CHANGES:,} changes")

    try:
        action = naming.named(HistoryReader(timeline, call.config), wish.path, wish.action, check)
    except OperatorError as error:
        if error.code not in ("moment_unavailable", "no_change_recorded", "log_gap"):
            raise
        raise ApiError("no_history", NO_ACTION) from error
    if action.size > most:
        raise wish.beyond(f"console.restore.znodes ({most})")
    return action


def _judged(
    call: Call, read: Reversal, present: CurrentTree, limits: Limits, *, shows_deleted: bool
) -> _JudgedUser:
    """Find the znodes that the caller may not read. Raises Denied or ApiError if the top of the
    action cannot be reached from the requested path, or a missing ancestor is among them."""
    top = read.action.path
    paths = [path for path, _ in read.traces()]
    closed: set[str] = set()
    unnamed: set[str] = set()
    with past_acls.opened_acls(call.config, present.zxid, paths, limits.deadline) as acls:
        for path, trace in read.traces():
            now = node_at(present, path)
            created = [(step.zxid, step.after) for step in trace.steps if step.after]
            for zxid, node in trace.known or created:
                user = restore_plans.user_of(call, acls, zxid, shows_deleted)
                if not user.may_read(path, now, node):
                    closed.add(path)
                if node is not None and not user.may_read_past(path, node.acl):
                    unnamed.add(path)
    limits.check_time()
    for path in filter(closed.__contains__, reversed(upwards(top))):
        if len(path) > len(limits.wish.path):  # its name is hidden too
            raise ApiError("no_history", NO_ACTION)
        if path == limits.wish.path or present.node(path) is None:
            raise history_routes.closed(path)
    named = set(paths) - unnamed

    def may_read_past(path: str, acl: bytes | None) -> bool:
        return path in named or call.caller.may_read_open_past()

    return _JudgedUser(
        call.caller.may, may_read_past, (lambda *_: False) if shows_deleted else None, closed
    )


def _remains(call: Call, remains: Remains, is_visible: Callable[[str], bool]) -> Json:
    shown = replace(
        remains,
        kept={path: reason for path, reason in remains.kept.items() if is_visible(path)},
        more_open={path: acl for path, acl in remains.more_open.items() if is_visible(path)},
        lost=[lost for lost in remains.lost if is_visible(lost.path)],
    )
    if call.caller.sees_clients():
        aftermath.add_addresses(shown, call.config)
    count = len(shown.kept) + len(shown.more_open) + len(shown.lost)
    return shown.fields(LISTED_MAX) | {"still_different": count, "exact": not remains}


def _conflicts(merge: Merge, is_visible: Callable[[str], bool]) -> Json:
    """The first conflicts with both states. They share the limit that one read has for its data."""
    paths = list(filter(is_visible, merge.conflicts))
    listed = paths[:LISTED_MAX]
    conflicts = [
        {
            "path": path,
            "chosen": "older" if merge.conflicts[path].is_older else "newer",
            "newer": _state(node_at(merge.newer, path), DATA_BYTES // len(listed)),
            "older": _state(node_at(merge.older, path), DATA_BYTES // len(listed)),
        }
        for path in listed
    ]
    return {"conflicts": conflicts, "conflict_count": len(paths)}


def _state(node: State, limit: int) -> Json | None:
    if node is None:
        return None
    data = values.data_fields(None if is_omitted(node.data) else node.data, limit)
    acl = acl_edits.shown(node.acl, may_administer=False)
    return data | {"data_length": size_of(node.data), "omitted": is_omitted(node.data), "acl": acl}
