"""Finds the changes of a znode or a subtree in the segments of a history."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zkd.base.errors import Reason
from zkd.base.jute import txn
from zkd.base.jute.changes import TxnChange, changes
from zkd.base.jute.codec import int_
from zkd.base.jute.names import ZNODE_WRITES
from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import Caller, Callers
from zkd.ops.archive.segment import Segment
from zkd.tree.paths import ROOT, is_below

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


def needles_of_subtree(path: str) -> list[bytes]:
    """Return byte strings such that every transaction that changes the subtree, or a znode above
    it, contains one. The empty string matches all transactions: quotas count changes elsewhere."""
    if path == ROOT or is_below(path, "/zookeeper"):
        return [b""]
    own = path.encode()
    above = [own[:at] for at in range(1, len(own)) if own[at : at + 1] == b"/"]
    return [own, _CLOSE_SESSION, *(int_(len(ancestor)) + ancestor for ancestor in above)]


class ChangeFinder:
    """Finds the changes of a znode, or of a subtree, in segments that it is given in order."""

    def __init__(self, path: str, *, recursive: bool) -> None:
        self._path = path
        self._recursive = recursive
        own = path.encode()
        self._needles = [own if recursive else int_(len(own)) + own, _CLOSE_SESSION]
        self._ephemerals: dict[int, set[str]] = {}
        """The wanted ephemerals that each session was seen to create, and that still exist."""
        self._owners: dict[str, int] = {}

    def changes(self, segment: Segment) -> Iterator[HistoryEntry]:
        """Yield the wanted changes in a segment. Raises Malformed."""
        callers = Callers(segment.callers)
        for body in segment.containing(self._needles):
            entry = txn.decode(body)
            header = entry.header
            expired = header.type == Op.CLOSE_SESSION and not header.cxid
            for change in self._applied(entry):
                path = change.path
                wanted = path == self._path or (self._recursive and is_below(path, self._path))
                if not wanted or change.type not in ZNODE_WRITES:
                    continue
                if change.type != Op.SET_DATA:
                    self._note_owner(change)
                caller = None if expired else callers.find(header.session, header.zxid)
                yield HistoryEntry(header, change.type, path, change.record, caller)

    def _applied(self, entry: txn.DecodedTxn) -> list[TxnChange]:
        """Return the changes of a transaction unless it has failed. The end of a session need not
        name its ephemeral znodes, so the ones that the session was seen to create are added."""
        header, listed = entry.header, changes(entry)
        if header.type == Op.MULTI and Op.ERROR in [change.type for change in listed]:
            return []
        if header.type == Op.CLOSE_SESSION and (seen := self._ephemerals.get(header.session)):
            unnamed = sorted(seen - {change.path for change in listed})
            listed += [TxnChange(header, Op.DELETE, path, None) for path in unnamed]
        return listed

    def _note_owner(self, change: TxnChange) -> None:
        path, session = change.path, change.header.session
        if change.ephemeral:
            self._owners[path] = session
            self._ephemerals.setdefault(session, set()).add(path)
        elif path in self._owners and change.op == "delete":
            owner = self._owners.pop(path)
            self._ephemerals[owner].discard(path)
            if not self._ephemerals[owner]:
                del self._ephemerals[owner]
