"""The net effect of many transactions, which the next flush of the tree writes.

`nodes` has one entry a path, in the form of an effect: the last state wins. An entry says as much
as is known: CREATED everything, CHANGED stat and data, ACL stat and acl, STAT the stat alone,
DELETED that the node is gone. `fold` is on the busiest process's path: one dict look-up an
effect, paths are split only when they are written.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from librt.strings import read_i32_be

from zkd.base.bus.txns import BODY, EFFECTS, ZXID
from zkd.base.jute import txn as jute
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.tree import stat
from zkd.tree.effects import ACL, CHANGED, CLOSED, CREATED, DELETED, QUOTA, SESSION, STAT, Effect

ENTRY_BYTES: Final = 400
"""Memory of one entry beside its path and data: tuple, stat, dict slot, object headers."""
CLOSE_TYPE: Final = b"\xff\xff\xff\xf5"


def _length(value: bytes | None) -> int:
    return 0 if value is None else len(value)


class Changes:
    """Net changes of consecutive transactions up to `zxid`."""

    __slots__ = (
        "_closed_digest",
        "_digest_body",
        "bytes",
        "nodes",
        "owners",
        "sessions",
        "txns",
        "zxid",
    )

    def __init__(self) -> None:
        self.nodes: dict[str, Effect] = {}
        self.owners: dict[tuple[int, str], bool] = {}
        """(raw owner, path) -> whether it is there: ephemerals, containers, TTL nodes."""
        self.sessions: dict[int, int | None] = {}
        """session -> timeout in ms, None when it is closed."""
        self.zxid = 0
        self.txns = 0
        self.bytes = 0
        """About how much memory all of this holds."""
        self._digest_body = b""
        self._closed_digest = 0

    def fold(self, txns: Iterable[tuple[Any, ...]]) -> None:
        """Take in Txns (or (zxid, .., body at 5, effects at 6) tuples) in order."""
        txn = None
        for txn in txns:
            body: bytes = txn[BODY]
            if len(body) < jute.HEADER_BYTES or read_i32_be(body, 28) != Op.ERROR:
                self._digest_body = body
                self.effects(txn[EFFECTS])
            self.txns += 1
        if txn is not None:
            self.zxid = txn[ZXID]

    def effects(self, effects: list[Effect]) -> None:
        """Take in the effects of one transaction."""
        nodes = self.nodes
        for effect in effects:
            kind: int = effect[0]
            if kind == CREATED:
                path: str = effect[1]
                nodes[path] = effect
                data: bytes | None = effect[3]
                acl: bytes | None = effect[4]
                self.bytes += ENTRY_BYTES + len(path) + (len(data) if data else 0)
                if acl is not None:
                    self.bytes += len(acl)
                owner = stat.owner(effect[2])
                if owner:
                    self.owners[(owner, path)] = True
            elif kind == STAT:
                path = effect[1]
                old = nodes.get(path)
                if old is None:
                    nodes[path] = effect
                    self.bytes += ENTRY_BYTES + len(path)
                elif old[0] == STAT:
                    nodes[path] = effect
                elif old[0] != DELETED:
                    nodes[path] = (old[0], path, effect[2], *old[3:])
            elif kind == CHANGED or kind == QUOTA:  # noqa: SIM109  faster
                self._data(effect)
            elif kind == DELETED:
                path = effect[1]
                if path not in nodes:
                    self.bytes += ENTRY_BYTES + len(path)
                nodes[path] = effect
                if effect[2]:
                    self.owners[(effect[2], path)] = False
            elif kind == ACL:
                self._acl(effect)
            elif kind == SESSION:
                self.sessions[effect[1]] = effect[2]
                self.bytes += 100
            elif kind == CLOSED:
                self.sessions[effect[1]] = None
                self._closed_digest = effect[2]
                self.bytes += 100

    def _data(self, effect: Effect) -> None:
        path: str = effect[1]
        data: bytes | None = effect[3]
        size = len(data) if data else 0
        old = self.nodes.get(path)
        if old is None:
            self.nodes[path] = effect
            self.bytes += ENTRY_BYTES + len(path) + size
            return
        before: int = old[0]
        if before == CREATED:
            self.nodes[path] = (CREATED, path, effect[2], data, old[4])
        elif before == ACL:
            self.nodes[path] = (CREATED, path, effect[2], data, old[3])
        elif before != DELETED:
            self.nodes[path] = effect
        if before in (CREATED, CHANGED, QUOTA):
            size -= _length(old[3])
        self.bytes += size

    def _acl(self, effect: Effect) -> None:
        path, acl = effect[1], effect[3]
        size = len(acl) if acl is not None else 0
        old = self.nodes.get(path)
        if old is None:
            self.nodes[path] = effect
            self.bytes += ENTRY_BYTES + len(path) + size
            return
        before = old[0]
        if before in (CREATED, CHANGED, QUOTA):
            self.nodes[path] = (CREATED, path, effect[2], old[3], acl)
        elif before != DELETED:
            self.nodes[path] = effect
        if before in (CREATED, ACL):
            replaced = old[-1]
            size -= len(replaced) if replaced is not None else 0
        self.bytes += size

    def digest(self) -> int | None:
        """The tree's digest after the last of these transactions: what it carries, or, if it is a
        closeSession without its list, what its effect says; 0 (unknown) if nobody says it. None if
        all of them are errors, which leave it as it was."""
        body = self._digest_body
        if not body:
            return None
        try:
            digest = jute.decode(body, len(body)).digest
        except Malformed:
            return 0
        if digest is None and body[28:32] == CLOSE_TYPE:
            return self._closed_digest
        return digest or 0
