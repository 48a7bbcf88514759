"""What transactions did to single znodes, and how to find those that concern a path."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zkd.archive.callers import Caller, Callers
from zkd.archive.segment import Segment
from zkd.jute import records as rec
from zkd.jute import txn
from zkd.jute.codec import Reader, int_
from zkd.jute.protocol import Op
from zkd.tree.paths import ROOT, is_below

OPERATIONS: Final[dict[int, str]] = {
    Op.CREATE: "create",
    Op.CREATE2: "create",
    Op.CREATE_CONTAINER: "create",
    Op.CREATE_TTL: "create",
    Op.DELETE: "delete",
    Op.DELETE_CONTAINER: "delete",
    Op.SET_DATA: "setData",
    Op.SET_ACL: "setAcl",
    Op.RECONFIG: "reconfig",
}
MULTI: Final = "multi"
CLOSED: Final = "session closed"
EXPIRED: Final = "session expired"
REAPED: Final = "container or TTL"
"""Values of `Change.cause`."""

_CLOSE_SESSION: Final = int_(Op.CLOSE_SESSION)
"""Is in every closeSession, which may delete znodes without naming them."""


@dataclass(frozen=True, slots=True)
class Change:
    """What one transaction did to one znode.

    `op`: a value of OPERATIONS. `cause`: empty for a request of its own. `session`: unsigned, 0 for
    the server. `version`: the new one of the data, or of the ACL. `version` and `size` (bytes of
    the data) are None where the operation has none. `caller` is None if it was not recorded here.
    `acl`: the ACL that a create or a setAcl has set.
    """

    time_ms: int
    zxid: int
    op: str
    cause: str
    path: str
    session: int
    version: int | None
    size: int | None
    data: bytes | None
    caller: Caller | None
    acl: tuple[rec.ACL, ...] | None = None

    @property
    def by_server(self) -> bool:
        """Whether no client has asked for it."""
        return self.cause in (EXPIRED, REAPED)


def needles_of_subtree(path: str) -> list[bytes]:
    """Bytes of which every transaction has some that changes a subtree or a znode above it. The
    empty needle stands for all transactions: quotas count what happens elsewhere."""
    if path == ROOT or is_below(path, "/zookeeper"):
        return [b""]
    own = path.encode()
    above = [own[:at] for at in range(1, len(own)) if own[at : at + 1] == b"/"]
    return [own, _CLOSE_SESSION, *(int_(len(one)) + one for one in above)]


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

    def changes(self, segment: Segment) -> Iterator[Change]:
        """The wanted changes in a segment. Raises Malformed."""
        callers = Callers(segment.callers)
        for body in segment.containing(self._needles):
            entry = txn.decode(body)
            header = entry.header
            cause = _cause(header)
            for kind, path, record in self._parts(entry):
                if path != self._path and not (self._recursive and is_below(path, self._path)):
                    continue
                op = OPERATIONS[kind]
                self._note_owner(op, path, record, header.session)
                data = getattr(record, "data", None)
                yield Change(
                    header.time_ms,
                    header.zxid,
                    op,
                    cause,
                    path,
                    header.session & (1 << 64) - 1,
                    0 if op == "create" else getattr(record, "version", None),
                    len(data or b"") if hasattr(record, "data") else None,
                    data,
                    None if cause == EXPIRED else callers.find(header.session, header.zxid),
                    getattr(record, "acl", None),
                )

    def _parts(self, entry: txn.DecodedTxn) -> list[tuple[int, str, rec.Record | None]]:
        """Type, path and record of each change that a transaction has made."""
        kind, record = entry.header.type, entry.record
        if kind == Op.CLOSE_SESSION:
            named = record.paths2Delete or () if isinstance(record, rec.CloseSessionTxn) else ()
            seen = sorted(self._ephemerals.get(entry.header.session, ()))
            return [(Op.DELETE, path, None) for path in dict.fromkeys([*named, *seen]) if path]
        parts = [(kind, record)]
        if isinstance(record, rec.MultiTxn):
            inner = record.txns or ()
            if any(part.type == Op.ERROR for part in inner):
                return []
            parts = [
                (one.type, txn.decode_record(one.type, Reader(one.data or b""))) for one in inner
            ]
        return [(kind, getattr(one, "path", ""), one) for kind, one in parts if kind in OPERATIONS]

    def _note_owner(self, op: str, path: str, record: rec.Record | None, session: int) -> None:
        if isinstance(record, rec.CreateTxn) and record.ephemeral:
            self._owners[path] = session
            self._ephemerals.setdefault(session, set()).add(path)
        elif op == "delete" and (owner := self._owners.pop(path, None)) is not None:
            self._ephemerals[owner].discard(path)
            if not self._ephemerals[owner]:
                del self._ephemerals[owner]


def _cause(header: txn.TxnHeader) -> str:
    if header.type == Op.CLOSE_SESSION:
        return CLOSED if header.cxid else EXPIRED
    if header.type == Op.DELETE_CONTAINER and not header.session:
        return REAPED
    return MULTI if header.type == Op.MULTI else ""
