"""What has happened to the znodes of an action since the action wrote them.

The present tree does not show who has written a znode, or that an undo has returned a znode which
a client then deleted. `Sequel` reads that from the history.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Container
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from zkd.base.jute.changes import named_znodes
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.config import Config
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.restore.actions import Action
from zkd.ops.restore.merging import ACL, DATA, Event, State
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.runs import CREATE, DELETE, SET_ACL, SET_DATA
from zkd.ops.restore.selection import EVERYONE, author_of, is_by
from zkd.storage.database import leaving_no_trace
from zkd.tree.paths import upwards

ROUTINE_WRITES: Final = 2
"""A person who retypes a znode creates it and sets it. A session that writes more is an
application."""
_WRITTEN: Final = {SET_DATA: DATA, SET_ACL: ACL}


class Conflict(NamedTuple):
    """A znode that another client has written since the action. `change` is that client's last
    write; None if the history lacks it. `is_older`: the undo takes the older state."""

    path: str
    change: HistoryEntry | None
    is_routine: bool = False
    is_older: bool = False

    @property
    def author(self) -> str:
        if self.change is None:
            return "another client"
        return "the server" if self.change.by_server else author_of(self.change)

    def is_named_by(self, text: str) -> bool:
        """Whether a text is this conflict's path or author, or EVERYONE."""
        return text in (self.path, EVERYONE) or bool(self.change and is_by(self.change, text))


class ConflictChoices(NamedTuple):
    """The conflicts that take the older state: paths, authors, or EVERYONE."""

    older: frozenset[str] = frozenset()

    def deciding(self) -> Callable[[Conflict], bool]:
        authors = [text for text in self.older if not text.startswith("/")]
        return lambda one: one.path in self.older or any(map(one.is_named_by, authors))

    @property
    def digest(self) -> str:
        """A short text by which a mark recognizes the same choices."""
        return hashlib.sha256(ascii(sorted(self.older)).encode()).hexdigest()[:16]


@dataclass(slots=True)
class Later:
    """One znode since the action's last write to it. The numbers are sets of DATA and ACL."""

    change: HistoryEntry | None = None
    """The last write of another client, also during the action."""
    repeats: int = 0
    """The number of writes in a row by the session of `change`."""
    restored: int = 0
    """What an undo or a restore was the last to write."""
    undone: int = 0
    """What an undo of this action has written."""
    undone_at: int = 0
    """The zxid of the last such write."""
    settled: int = 0
    """What a client has written after an undo of this action. No repeat writes it again."""
    is_blank: bool = False
    """A client has created the znode empty, and has left it so until an undo began to fill it."""
    unfillable: int = 0
    """What a client has written since that undo began."""
    left: dict[int, int] = field(default_factory=dict)
    """By part, the hash of the client's state that the finished undo has left in place."""
    afterward: int = 0
    """What a client has written since the undo was finished."""
    is_reopened: bool = False
    """Another undo or a restore has written the znode, and may have brought the mistake back."""
    is_deleted: bool = False
    """A client has deleted a znode here that was not ephemeral."""
    is_ephemeral: bool = False

    def unchangeable(self, older: State) -> int:
        """What no choice overrides. `older` is the state without the action. Where a finished undo
        has left no conflict, a later write does not make one."""
        hashes = _hashes(older and older.data, older and older.acl, exists=older is not None)
        conflicts = sum(part for part, own in self.left.items() if own != hashes[part])
        return self.settled | (self.afterward & ~conflicts)


class Sequel:
    """Follows the znodes of an action through the history. Raises OperatorError."""

    def __init__(self, server: Config, action: Action, check: Callable[[], None]) -> None:
        self.action = action
        """The action, with the marks that were read last."""
        self.has_gap = False
        self._server, self._check = server, check
        self._read = action.oldest.zxid - 1
        self._later: dict[str, Later] = {}
        self._writes: Counter[int] = Counter()
        """By session, the writes of the connections that are older than the action."""
        self._applications: set[int] = set()

    def read_until(self, zxid: int) -> None:
        """Read on, up to a zxid that the server has committed."""
        if zxid <= self._read:
            return
        server, action = self._server, self.action
        files = server.data_dir, server.data_log_dir, zxid, server.history_omit
        with leaving_no_trace(), closing(ServerTimeline(*files)) as timeline:
            history = HistoryReader(timeline, server)
            self.action = action = replace(action, marks=history.marks(action.oldest.zxid))
            undos = {mark.session for mark in action.undos}
            paths = set(action.paths())
            finder = ChangeFinder(action.path, recursive=paths != {action.path})
            concerns = partial(self._concerns, paths, undos)
            # An undo also returns the missing ancestors.
            above = upwards(action.path)[1:-1] if undos else ()
            finders = [finder, *(ChangeFinder(path, recursive=False) for path in above)]
            finder.keys.update(path.encode() for path in above)
            for segment in timeline.segments(self._read, zxid, finder.keys):
                self._check()
                self.has_gap |= segment.after != self._read
                self._read = segment.last
                wanted = []
                found = (one.changes(segment, partial(filter, concerns)) for one in finders)
                for change in chain.from_iterable(found):
                    if change.zxid in action.zxids or change.session in undos:
                        self._later.setdefault(change.path, Later())
                    wanted += [change] * (change.path in self._later)
                for change in history.completed(wanted):
                    self._add(change, is_undo=change.session in undos)

    def _concerns(self, paths: Container[str], undos: Container[int], body: bytes) -> bool:
        """Whether a transaction belongs to the action or to one of its undos, or may write one of
        their znodes. The end of a session need not name its znodes."""
        session, _, zxid, _, op = HEADER.unpack_from(body)
        if op == Op.CLOSE_SESSION or zxid in self.action.zxids or session % (1 << 64) in undos:
            return True
        return any(path in paths or path in self._later for _, path in named_znodes(body))

    def _add(self, change: HistoryEntry, *, is_undo: bool) -> None:
        later, written = self._later[change.path], _WRITTEN.get(change.op, DATA | ACL)
        if change.zxid in self.action.zxids:
            self._later[change.path] = Later(later.change, later.repeats)
        elif is_undo:
            later.restored, later.undone = later.restored | written, later.undone | written
            later.is_reopened = later.is_deleted = False
            later.is_blank &= change.op in _WRITTEN
            later.undone_at = change.zxid
        elif self.action.marks.is_restored(change):
            restored = later.restored | written
            self._later[change.path] = Later(_bare(change), restored=restored, is_reopened=True)
        else:
            self._add_of_client(change, later, written)
            self._count(change, later)

    def _add_of_client(self, change: HistoryEntry, later: Later, written: int) -> None:
        later.restored &= ~written
        if later.undone:
            later.settled |= written if later.undone & written else 0
            later.unfillable |= written
        else:
            later.is_blank = change.op == CREATE and not change.size
        if change.op == CREATE:
            later.is_ephemeral = change.ephemeral
        elif change.op == DELETE and not (later.is_ephemeral or change.by_server):
            later.is_deleted = True
        if (finished := self.action.undone) is None:
            return
        if change.zxid > finished.zxid:
            later.afterward |= written
        else:
            event = Event.of(change, is_own=False)
            hashes = _hashes(event.data, event.acl, exists=change.op != DELETE)
            later.left |= {part: own for part, own in hashes.items() if part & written}

    def _count(self, change: HistoryEntry, later: Later) -> None:
        session, caller = change.session, change.caller
        is_same = later.change is not None and later.change.session == session
        later.change, later.repeats = _bare(change), later.repeats * is_same + 1
        if caller is not None and caller.first < self.action.oldest.zxid:
            self._writes[session] += 1
        if max(later.repeats, self._writes[session]) > ROUTINE_WRITES:
            self._applications.add(session)

    def of(self, path: str) -> Later:
        return self._later.get(path) or Later()

    def removed_above(self, path: str) -> str | None:
        """The ancestor that an undo of this action has returned and a client has deleted."""
        above = (place for place in upwards(path)[1:] if place in self._later)
        return next((up for up in above if self.of(up).settled and self.of(up).is_deleted), None)

    def conflict(self, path: str, cause: str) -> Conflict:
        """The conflict at a path, which the last write of the znode `cause` has made."""
        change = self.of(cause).change
        return Conflict(path, change, change is not None and change.session in self._applications)


def _hashes(data: bytes | None, acl: bytes | None, *, exists: bool) -> dict[int, int]:
    """What stands for a state, so that the values of a large action need not be held."""
    return {DATA: hash((exists, data or b"")), ACL: hash((exists, acl))}


def _bare(change: HistoryEntry) -> HistoryEntry:
    return replace(change, record=None)
