"""The marks that an undo leaves in the history, so that every member knows of it. Pure.

A mark is one transaction that creates and deletes a child of /zookeeper. It is therefore replicated
like any write, leaves nothing in the tree, and expires after the action that it names. Its ACL has
a scheme that no client can set, so no client can forge or read it.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields
from typing import Final

from zkd.base.errors import BAD_JSON
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.restore.runs import Run
from zkd.ops.restore.selection import EVERYONE, WriteRange
from zkd.tree import acl as acls
from zkd.tree import rewrite
from zkd.tree.paths import is_below

PARENT: Final = "/zookeeper"
_SCHEME: Final = "zkd undo"
_RESTORE: Final = "zkd restore"
"""The identity under which the history has the writes of the commands that restore."""


@dataclass(frozen=True, slots=True)
class UndoMark:
    """One undo of the writes in `ranges` at and below `path`.

    `session` sends its writes, and `by` names its user. `choices` is a `ConflictChoices.digest`.
    An undo is not finished if it was interrupted, if its user lacked a permission, or if an author
    was unknown. `action` is the name of the ranges. `asked` has the options that have led to it, if
    they could lead to another action later. The history adds the last two fields.
    """

    path: str
    ranges: tuple[WriteRange, ...]
    session: int
    by: str
    choices: str = ""
    is_finished: bool = False
    action: str = ""
    asked: str | None = None
    zxid: int = 0
    time_ms: int = 0

    def __str__(self) -> str:
        return f"by {self.by} at {time_text(self.time_ms)}"

    def parts(self) -> list[bytes]:
        """The writes (zkd/tree/rewrite.py) that put this mark into the history."""
        own = asdict(self) | {"session": self.session % (1 << 64)}
        del own["zxid"], own["time_ms"]
        path = f"{PARENT}/undo-{secrets.token_hex(8)}"  # no client's znode is in the way
        acl = acls.compact(acls.encode([(0, _SCHEME, "")]))
        return [rewrite.create(path, json.dumps(own).encode(), acl), rewrite.delete(path)]

    @classmethod
    def of(cls, change: HistoryEntry) -> UndoMark | None:
        """Return the mark that a change has written; None for any other change."""
        if [entry.id.scheme for entry in change.acl or ()] != [_SCHEME]:
            return None
        try:
            own = json.loads(change.data or b"")
            own["ranges"] = tuple(WriteRange(*writes) for writes in own["ranges"])
            known = {field.name: own[field.name] for field in fields(cls) if field.name in own}
            return cls(**known, zxid=change.zxid, time_ms=change.time_ms)
        except BAD_JSON:
            return None

    def touches(self, run: Run) -> bool:
        """Whether a range has writes of a run, regardless of their paths."""
        return any(
            own.includes(run.oldest) or own.includes(run.newest) or own.first in run.zxids
            for own in self.ranges
        )

    def covers(self, run: Run) -> bool:
        """Whether this undo has taken back all of a run."""
        paths = (path for entry in run.entries.values() for path in entry.zxids)
        has_ends = any(own.includes(run.oldest) and own.includes(run.newest) for own in self.ranges)
        return self.is_finished and has_ends and all(is_below(path, self.path) for path in paths)

    def overlaps(self, path: str) -> bool:
        return is_below(path, self.path) or is_below(self.path, path)

    def reverts(self, earlier: UndoMark) -> bool:
        """Whether this undo has taken an earlier undo back."""
        return (self.is_finished and self.overlaps(earlier.path)) and any(
            writes.by in (EVERYONE, hex(earlier.session)) and writes.first <= earlier.zxid
            for writes in self.ranges
        )


class UndoMarks:
    """The undos of a part of the history that reaches to its end."""

    def __init__(self, newest_first: Iterable[UndoMark] = ()) -> None:
        self.of_session: dict[int, UndoMark] = {}
        """The last mark of each undo."""
        self.valid: list[UndoMark] = []
        """The undos that were not taken back, the newest first."""
        self.add(newest_first)

    def add(self, newest_first: Iterable[UndoMark]) -> None:
        """Add marks that are older than the known ones."""
        for mark in newest_first:
            is_last = self.of_session.setdefault(mark.session, mark) is mark
            if is_last and not any(later.reverts(mark) for later in self.valid):
                self.valid.append(mark)

    def is_restored(self, change: HistoryEntry) -> bool:
        """Whether an undo or a restore has made a change."""
        caller = change.caller
        return change.session in self.of_session or bool(caller and caller.identity == _RESTORE)
