"""Finds the change that `zkd undo PATH` undoes in a server's history."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import CLOSED, EXPIRED
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.ops.archive.history import ArchiveHistory, Moment, time_text
from zkd.ops.local.histories import server_history
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.storage.treefile.named import node_at
from zkd.tree import ephemeral
from zkd.tree.stat import owner

DELETE: Final = "delete"
CREATE: Final = "create"


@dataclass(frozen=True, slots=True)
class LastChange:
    """The last change of a znode. `first` is the zxid at which it began: a recursive delete may
    take many transactions. `warning` says why the undo may be incomplete."""

    entry: HistoryEntry
    first: int
    timeline: str
    warning: str | None = None

    @property
    def is_deletion(self) -> bool:
        return self.entry.op == DELETE

    @property
    def source(self) -> RestoreSource:
        """The state before the change."""
        return RestoreSource(None, False, Moment(self.first - 1), self.timeline)

    def __str__(self) -> str:
        entry = self.entry
        what = "deletion" if self.is_deletion else entry.op
        zxids = " to ".join(map(hex, sorted({self.first, entry.zxid})))
        return f"the {what} of {entry.path} at {zxids}, {time_text(entry.time_ms)}"

    def require_restorable(self, past: PastTree, server: Config) -> None:
        """Raise OperatorError if the znode was missing or ephemeral in `past`, the tree of
        `source`."""
        node = node_at(past.reader, self.entry.path)
        if node is None and not self.is_deletion:
            what = f"this znode has not changed since its creation at 0x{self.entry.zxid:x}"
            raise OperatorError(
                what,
                self.entry.path,
                "to undo the creation, delete the znode",
                code="nothing_to_undo",
            )
        if node and ephemeral.kind(owner(node.stat), tree_settings(server)) == ephemeral.NORMAL:
            what = "an ephemeral znode cannot be restored"
            raise OperatorError(
                what, self.entry.path, "its client must write it again", code="ephemeral_znode"
            )


def last_change(server: Config, path: str) -> LastChange:
    """Find the last change of a znode itself, not of its descendants. Raises OperatorError."""
    with server_history(server) as whole:
        return last_change_in(whole, path)


def last_change_in(whole: ArchiveHistory, path: str) -> LastChange:
    """Find the last change of a znode in an open history. Raises OperatorError.

    Only the last span of the history is read: a gap may hide a later change, and the changes of an
    earlier timeline may have been discarded.
    """
    timeline = whole.timelines[-1]
    history = ArchiveHistory([timeline], whole.where)
    if not (spans := timeline.spans()):
        raise OperatorError("the history is empty", whole.where, "restore from a backup")
    span = spans[-1]
    since = Moment(span.first + 1)
    last = deletion = None
    saw_creation = False
    for last in history.changes(path, since=since):
        deletion = last if last.op == DELETE else deletion
        saw_creation |= last.op == CREATE
    if timeline.spans()[-1].first > span.first and len(timeline.spans()) > len(spans):
        return last_change_in(whole, path)  # the search has met damage in the log
    elsewhere = f"find the change with `zkd history {shlex.quote(path)} -R`, and use --before ZXID"
    if last is None:
        what = f"the history has no change of this znode since {time_text(span.first_ms)}"
        raise OperatorError(
            what, path, f"check the path, or {elsewhere}", code="no_change_recorded"
        )
    if last.op not in (CREATE, DELETE):
        return LastChange(last, last.zxid, timeline.name)
    if deletion is None:
        what = f"this znode has not changed since its creation at 0x{last.zxid:x}"
        raise OperatorError(
            what, path, f"for a znode below it, {elsewhere}", code="nothing_to_undo"
        )
    below = history.changes(path, recursive=True, since=since, until=Moment(deletion.zxid))
    first, earliest = beginning_of(deletion, below)
    if last.op == CREATE:
        raise OperatorError(
            f"this znode was deleted at 0x{deletion.zxid:x}, but created again at 0x{last.zxid:x}",
            path,
            f"use `zkd undo` with --before 0x{first.zxid:x}; add --only-missing to keep newer data",
            code="node_exists",
        )
    warning = None
    if earliest < first.zxid:
        warning = (
            "earlier deletions in this subtree are not undone; to include them, use `zkd undo` "
            f"with --before 0x{earliest:x}"
        )
    elif earliest > first.zxid:
        warning = (
            "the subtree was changed between these deletions, and those changes are undone too; "
            f"to keep them, use `zkd undo` with --before 0x{earliest:x}"
        )
    elif not saw_creation and first.time_ms - span.first_ms <= PAUSE_MS:
        warning = "the deletion may have begun before this history; compare with a backup"
    return LastChange(last, first.zxid, timeline.name, warning)


def beginning_of(
    deletion: HistoryEntry, changes: Iterable[HistoryEntry]
) -> tuple[HistoryEntry, int]:
    """Find where a deletion began among the changes of its subtree, which end with it.

    The change starts the session's consecutive deletions, which are at most PAUSE_MS apart.
    Since the zxid, the subtree has had only deletions, by any session. Ephemeral znodes are
    ignored."""
    first = deletion
    earliest = previous_ms = None
    ephemerals: set[str] = set()
    for change in changes:
        if change.ephemeral:
            ephemerals.add(change.path)
        is_ignored = change.path in ephemerals or change.cause in (CLOSED, EXPIRED)
        if change.op == DELETE:
            ephemerals.discard(change.path)
        if is_ignored and change.path != deletion.path:
            continue
        earliest = (earliest or change.zxid) if change.op == DELETE else None
        if change.op == CREATE and change.path == deletion.path:
            previous_ms = None  # earlier deletions concern an earlier znode
        elif change.session == deletion.session:
            if previous_ms is None or abs(change.time_ms - previous_ms) > PAUSE_MS:
                first = change
            previous_ms = change.time_ms if change.op == DELETE else None
    return first, earliest or first.zxid
