"""Plans the undo of an action for a user of the console, within the limits of restore_plans.py.

The merge is that of `zkd undo` (zkd/ops/restore/reversal.py). The caller must be allowed to read
a znode in every state that the merge uses, or the znode is neither shown nor written.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.omitted import is_omitted, size_of
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.replay import tree_at
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.acknowledged import current_tree
from zkd.ops.restore import aftermath, live, naming, reversal
from zkd.ops.restore.actions import Action
from zkd.ops.restore.as_user import OMITTED, SKIP, UNREADABLE, UNWRITABLE, Reducer, User, UserPlan
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.merging import State, is_same_content
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.remains import NEWER
from zkd.ops.restore.reversal import Merge, PartOfMulti, Reversal
from zkd.ops.restore.selection import EVERYONE
from zkd.ops.restore.sequel import Conflict, ConflictChoices
from zkd.plugins.trees import CurrentTree
from zkd.server.admin.console import (
    acl_edits,
    batches,
    change_routes,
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
from zkd.server.admin.gate import BY_LINK, Denied
from zkd.storage.treefile.named import NamedNode, node_at
from zkd.tree.acl import UNDECIDED
from zkd.tree.paths import is_below, upwards

NO_ACTION: Final = "The history has no such action in this subtree that you may see."
LISTED_MAX: Final = 50
"""The limit of the listed conflicts, and of each list of remaining differences."""
_TOKEN: Final = re.compile(r"[0-9a-f]{32}-([0-9a-f]{1,15})")


@dataclass(frozen=True, slots=True)
class _JudgedUser(User):
    """A user for whom the unreadable znodes are known."""

    closed: Container[str]

    def may_read(self, path: str, present: NamedNode | None, past: NamedNode | None) -> bool:
        return path not in self.closed


class _Decisions(ConflictChoices):
    """Choices that may also have `routine AUTHOR`, for only the routine conflicts of an author."""

    def deciding(self) -> Callable[[Conflict], bool]:
        def is_older(one: Conflict) -> bool:
            routine = (f"routine {one.author}", f"routine {EVERYONE}") if one.is_routine else ()
            return not self.older.isdisjoint((one.path, EVERYONE, *routine))

        return is_older


@dataclass(frozen=True, slots=True)
class PlannedUndo(Planned):
    """The plan of an undo against the tree at the zxid `seen`. `fields` are its further JSON
    fields. `mark` is None if there is nothing to record. `overridden` has the conflicts that take
    the older state."""

    action: Action
    seen: int
    fields: Json
    mark: UndoMark | None
    overridden: Mapping[str, Conflict]

    def token(self, seen: int) -> str:
        """The field `plan`. A client's write matters only where the plan would overwrite it; all
        other writes are kept by the next merge."""
        essence = self.action.name, self.mark and self.mark.choices, sorted(self.overridden)
        return f"{hashlib.sha256(ascii(essence).encode()).hexdigest()[:32]}-{seen:x}"

    def confirm(self, call: Call, shown: str) -> bool:
        """Whether this is the plan that was shown. Raises ApiError if another session than before
        has since written a znode that takes the older state."""
        if (match := _TOKEN.fullmatch(shown)) is None:
            return False
        then = int(match[1], 16)
        causes = [(one.change, path) for path, one in self.overridden.items() if one.change]
        pending = {last.path: (last.session, path) for last, path in causes if last.zxid > then}
        for change in self._changes(call, pending, self.action.oldest.zxid - 1, self.seen):
            session, path = pending[change.path]
            if change.session != session:
                raise batches.outdated(path, "changed")
            if change.zxid <= then:
                del pending[change.path]
        return shown == self.token(then)

    def overwritten(self, call: Call, session: int) -> list[str]:
        """The znodes in which the writes of `session` have replaced the write of a further client,
        which came after this plan."""
        lost: set[str] = set()
        written: set[str] = set()
        for change in self._changes(
            call, self.overridden, self.seen, history_routes.committed(call)
        ):
            last = self.overridden[change.path].change
            if change.header.session == session:
                written.add(change.path)
            elif change.path in written and not (last and last.session == change.session):
                lost.add(change.path)
        return sorted(lost)

    def _changes(
        self, call: Call, paths: Mapping[str, object], after: int, upto: int
    ) -> Iterator[HistoryEntry]:
        """Yield the changes of some znodes, the newest first, as long as `paths` has any."""
        if not paths:
            return
        with past.opened(call.config, upto) as timeline:
            history = HistoryReader(timeline, call.config)
            for changes, _ in history.backwards(self.action.path, after, upto):
                yield from (change for change in changes if change.path in paths)
                if not paths:
                    return


def make(call: Call, wish: Wish) -> PlannedUndo:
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

        def is_visible(path: str) -> bool:
            within = (above for above in upwards(path) if is_below(above, merge.top))
            return not any(place in user.closed for place in (path, *within))

        conflicts = {path: one for path, one in merge.conflicts.items() if is_visible(path)}
        older = {path: one for path, one in conflicts.items() if one.is_older}
        trees = merge.now, merge.wanted
        reducer = Reducer(user, *trees, settings, merge.top, only_missing=False, overridden=older)
        request = live.Request(call.config, merge.top, False, False, False, keeps_types=True)
        plan = restore_plans.reduced(reducer, *trees, request, limits)
        warnings = restore_plans.warnings_of(call, plan, present, merge.wanted)
        unwritten = Counter(_unwritten(read, merge, plan, user))
        missing = {reason: count for (reason, is_missing), count in unwritten.items() if is_missing}
        is_finished = all(reason == OMITTED for reason, _ in unwritten)
        is_recorded = plan.writes or (action.undos and is_finished and merge.undone is None)
        mark = UndoMark(
            wish.path,
            tuple(action.ranges),
            0,
            _user(call),
            choices.digest,
            is_finished,
            action.name,
        )
        fields = _remains(call, merge, is_visible) | _conflicts(call, merge, conflicts)
        fields |= {
            "summary": action.summary,
            "undone": change_routes.mark_fields(call, merge.undone),
            "partly_undone": change_routes.partly_undone(call, action),
            "finished": is_finished,
            "missing": sum(missing.values()),
            "missing_reasons": missing,
            "command": wish.command(),
            "exact": not (merge.remains or unwritten),
        }
        planned = plan, point.time_ms(), shows_deleted, warnings
        return PlannedUndo(
            *planned, action, present.zxid, fields, mark if is_recorded else None, older
        )


def larger_action(call: Call, part: Action) -> Json | None:
    """The action of which `part` is only a part, if the caller may list the changes at its top."""
    with past.opened(call.config, history_routes.committed(call)) as timeline:
        others = naming.left_out(HistoryReader(timeline, call.config), part)
    for other in others:
        is_whole = other.zxids & part.zxids and is_below(part.path, other.path)
        if is_whole and not (other.is_routine or other.undone):
            try:
                _, after = history_routes.allowed(call, other.path)
            except Denied:
                continue
            if after < other.oldest.zxid:
                return {"path": other.path, "action": other.name, "summary": other.summary}
    return None


def _user(call: Call) -> str:
    """The caller's logins as the history spells them, or else its address."""
    names = call.schemes.names(call.schemes.without_groups(call.caller.identities))
    logins = [f"{scheme}:{name}" for scheme, name in names if scheme not in ("ip", UNDECIDED)]
    return ",".join(logins) or call.origin.address or "the console"


def _unwritten(
    read: Reversal, merge: Merge, plan: UserPlan, user: _JudgedUser
) -> Iterator[tuple[str, bool]]:
    """Yield a pair for each znode that the merge changes and the caller's plan does not: the reason
    of the highest skip at or above it, and whether the znode stays missing."""
    skips = {step.path: step.detail for step in plan.steps if step.verb == SKIP}
    if not (skips or user.closed):
        return
    written = {change.path for change in plan.changes}
    skips = {path: why for path, why in skips.items() if why in (OMITTED, UNWRITABLE, UNREADABLE)}
    for path in (path for path, _ in read.traces() if path not in written):
        now = node_at(merge.now, path)
        if not is_same_content(now, node_at(merge.wanted, path)):
            causes = [up for up in upwards(path) if up == path or merge.now.node(up) is None]
            reasons = (skips.get(up) for up in reversed(causes) if up not in written)
            yield next(filter(None, reasons), UNREADABLE), now is None


def _decisions(call: Call) -> ConflictChoices:
    """The conflicts in which the request takes the older state."""
    if call.text("conflicts") not in ("", "newer", "older"):
        raise ApiError("bad_request", "`conflicts` must be newer or older.")
    older = [text for text in call.text("older").split("\n") if text.startswith("/")]
    authors = set(call.text("older_routine").split("\n")) - {""}
    if authors - {EVERYONE} and not call.caller.sees_clients():
        raise Denied("no_auth", history_routes.AUTHOR_HIDDEN, BY_LINK)
    older += [f"routine {author}" for author in authors]
    return _Decisions(frozenset([*older, *[EVERYONE] * (call.text("conflicts") == "older")]))


def _action(call: Call, timeline: ServerTimeline, limits: Limits) -> Action:
    wish, most = limits.wish, call.config.console_restore_znodes
    if wish.action[0].by and not call.caller.sees_clients():
        raise ApiError("no_history", NO_ACTION)

    def check(changes: int) -> None:
        limits.check_time()
        if changes > change_routes.DELETION_CHANGES:
            raise wish.beyond(f"the console's limit of {change_routes.DELETION_CHANGES:,} changes")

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


def _remains(call: Call, merge: Merge, is_visible: Callable[[str], bool]) -> Json:
    """The remaining differences. The znodes that are kept for routine writes come last."""
    remains = merge.remains
    newer = {path: merge.conflicts[path] for path, why in remains.kept.items() if why == NEWER}
    routine = {path for path, conflict in newer.items() if conflict.is_routine}
    kept = sorted(filter(is_visible, remains.kept), key=routine.__contains__)
    shown = replace(
        remains,
        kept={path: remains.kept[path] for path in kept},
        more_open={path: acl for path, acl in remains.more_open.items() if is_visible(path)},
        lost=[lost for lost in remains.lost if is_visible(lost.path)],
    )
    if call.caller.sees_clients():
        aftermath.add_addresses(shown, call.config)
    fields = shown.fields(LISTED_MAX)
    for one in fields["kept"]:
        one |= {"author": _author(call, newer.get(one["path"])), "routine": one["path"] in routine}
    return fields | {"still_different": len(shown.kept) + len(shown.more_open) + len(shown.lost)}


def _conflicts(call: Call, merge: Merge, conflicts: Mapping[str, Conflict]) -> Json:
    """The first conflicts with both states, and the routine ones by author. The states share the
    limit that one read has for its data."""
    listed = sorted(conflicts.values(), key=lambda one: one.is_routine)[:LISTED_MAX]
    routine: dict[str | None, list[Conflict]] = {}
    for conflict in (one for one in conflicts.values() if one.is_routine):
        routine.setdefault(_author(call, conflict), []).append(conflict)
    groups = [
        {
            "author": author,
            "count": len(own),
            "path": posixpath.commonpath([one.path for one in own]),
            "kept": sum(merge.remains.kept.get(one.path) == NEWER for one in own),
        }
        for author, own in sorted(routine.items(), key=lambda group: -len(group[1]))[:LISTED_MAX]
    ]
    states = [
        {
            "path": one.path,
            "author": _author(call, one),
            "routine": one.is_routine,
            "chosen": "older" if one.is_older else "newer",
            "newer": _state(node_at(merge.newer, one.path), DATA_BYTES // len(listed)),
            "older": _state(node_at(merge.older, one.path), DATA_BYTES // len(listed)),
        }
        for one in listed
    ]
    return {"conflicts": states, "conflict_count": len(conflicts), "routine_conflicts": groups}


def _author(call: Call, conflict: Conflict | None) -> str | None:
    return conflict.author if conflict and conflict.change and call.caller.sees_clients() else None


def _state(node: State, limit: int) -> Json | None:
    if node is None:
        return None
    data = values.data_fields(None if is_omitted(node.data) else node.data, limit)
    acl = acl_edits.shown(node.acl, may_administer=False)
    return data | {"data_length": size_of(node.data), "omitted": is_omitted(node.data), "acl": acl}
