"""Finds the changes of a znode or a subtree in the segments of a history."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from zkd.base.errors import Reason
from zkd.base.jute import txn
from zkd.base.jute.changes import TxnChange, changes
from zkd.base.jute.codec import int_, long_at
from zkd.base.jute.names import ZNODE_WRITES
from zkd.base.jute.path_filter import session_key, subtree_key
from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import Caller, Callers
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.timeline import KEYS_MAX
from zkd.tree.paths import OBSERVERS, ROOT, is_below

PAUSE_MS: Final = 10_000
"""A session's deletions belong to one recursive delete if they are at most this far apart."""
_CLOSE_SESSION: Final = int_(Op.CLOSE_SESSION)
"""These bytes are in every closeSession, which may delete znodes without naming them."""


@dataclass(slots=True)
class HistoryEntry(TxnChange):
    """A change of a znode with its client. `caller` is None if it was not recorded here."""

    caller: Caller | None
    author_unknown: Reason | None = None
    """Why a client's change has no caller, as a sentence (zkd/ops/local/authors.py)."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """The changes that a question is about: those of a znode, with `recursive` also those below it.
    `operations` and the unsigned `session` narrow them if they are given."""

    path: str
    recursive: bool = False
    operations: Collection[str] = ()
    session: int | None = None

    def has_operation(self, name: str) -> bool:
        """Whether the changes by this operation are wanted."""
        return not self.operations or name in self.operations

    def admits(self, change: TxnChange) -> bool:
        """Whether a change of a wanted znode has a wanted operation and session."""
        return self.has_operation(change.op) and self.session in (None, change.session)


def needs_whole_tree(path: str) -> bool:
    """Whether every transaction can change a subtree. Quotas count changes elsewhere."""
    return path == ROOT or is_below(path, "/zookeeper")


def keys_of(path: str, *, recursive: bool) -> set[bytes]:
    """Return the `Keys` of the transactions that name a znode, or a znode of its subtree."""
    own = path.encode()
    return {own, subtree_key(own)} if recursive else {own}


class SubtreeSelector:
    """Selects at least the transactions that change a subtree or a znode above it, from segments
    that it is given in order. `owners`: the sessions that have ephemerals there at first."""

    def __init__(self, path: str, owners: Iterable[int]) -> None:
        self._own = own = path.encode()
        above = [own[:at] for at in range(1, len(own)) if own[at : at + 1] == b"/"]
        self._needles = [own, _CLOSE_SESSION, *(int_(len(other)) + other for other in above)]
        self.keys = {*keys_of(path, recursive=True), *above, *map(session_key, owners)}

    def bodies(self, segment: Segment) -> Iterator[bytes]:
        """Yield the selected transactions of a segment."""
        for body in segment.containing(self._needles):
            if len(self.keys) <= KEYS_MAX and self._own in body:  # it may create an ephemeral
                self.keys.add(session_key(long_at(body, 0)))
            yield body


class ChangeFinder:
    """Finds the changes of a znode, or of a subtree, in segments that it is given in order."""

    def __init__(self, path: str, *, recursive: bool) -> None:
        self._path = path
        self._recursive = recursive
        own = path.encode()
        self._needles = [own if recursive else int_(len(own)) + own, _CLOSE_SESSION]
        self.keys = keys_of(path, recursive=recursive)
        self._ephemerals: dict[int, set[str]] = {}
        """The wanted ephemerals that each session was seen to create, and that still exist."""
        self._owners: dict[str, int] = {}

    def changes(
        self, segment: Segment, select: Callable[[Iterable[bytes]], Iterable[bytes]] = iter
    ) -> Iterator[HistoryEntry]:
        """Yield the wanted changes in a segment. `select` may drop transactions before they are
        decoded. Raises Malformed."""
        callers = Callers(segment.overlapping_callers())
        for body in select(segment.containing(self._needles)):
            entry = txn.decode(body)
            for change in self._entries([*self._unlisted(entry), *changes(entry)], callers):
                if change.type != Op.SET_DATA:
                    self._note_owner(change)
                yield change

    def listed(self, body: bytes, callers: Callers) -> list[HistoryEntry]:
        """Return the wanted changes that a transaction lists. Unlike `changes`, this takes
        transactions in any order. Raises Malformed."""
        return self._entries(changes(txn.decode(body)), callers)

    def _entries(self, operations: list[TxnChange], callers: Callers) -> list[HistoryEntry]:
        """Return the wanted changes among a transaction's operations; none if it has failed."""
        entries = []
        for change in operations:
            header, path = change.header, change.path
            if change.type == Op.ERROR:
                return []
            wanted = path == self._path or (self._recursive and is_below(path, self._path))
            if self._path == ROOT and is_below(path, OBSERVERS):
                continue  # a position follows every write
            if wanted and change.type in ZNODE_WRITES:
                expired = header.type == Op.CLOSE_SESSION and not header.cxid
                caller = None if expired else callers.find(header.session, header.zxid)
                entries.append(HistoryEntry(header, change.type, path, change.record, caller))
        return entries

    def _unlisted(self, entry: txn.DecodedTxn) -> list[TxnChange]:
        """The end of a session need not list its ephemeral znodes. If it has no list, return the
        deletions of the ones that the session was seen to create."""
        header = entry.header
        if header.type != Op.CLOSE_SESSION or entry.record is not None:
            return []
        seen = self._ephemerals.get(header.session, ())
        return [TxnChange(header, Op.DELETE, path, None) for path in sorted(seen)]

    def _note_owner(self, change: TxnChange) -> None:
        path, session = change.path, change.header.session
        if change.ephemeral:
            self._owners[path] = session
            self._ephemerals.setdefault(session, set()).add(path)
            self.keys.add(session_key(session))
        elif path in self._owners and change.op == "delete":
            owner = self._owners.pop(path)
            self._ephemerals[owner].discard(path)
            if not self._ephemerals[owner]:
                del self._ephemerals[owner]
                self.keys.discard(session_key(owner))
