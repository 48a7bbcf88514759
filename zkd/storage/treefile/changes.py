"""The net effect of many transactions, which is later written to the tree file in one commit.

`Changes.nodes` has each path's last state as an effect, whose kind tells which columns are known:
CREATED all, CHANGED stat and data, ACL stat and ACL, STAT only the stat. `fold` runs for every
write, so it does only one dict lookup for each effect; paths are split when they are written.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from librt.strings import read_i32_be

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, EFFECTS, ZXID
from zkd.base.jute import txn as jute
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.base.pieces import Data
from zkd.tree import effects as fx
from zkd.tree import stat

ENTRY_BYTES: Final = 400
"""The estimated bytes of memory for one changed znode, without its path and data."""
SESSION_BYTES: Final = 100
"""The estimated bytes of memory for one changed session."""
_TYPE_AT: Final = 28
"""The offset of the type in a transaction's header."""


def _length(value: Data) -> int:
    return 0 if value is None else len(value)


class Changes:
    """The net changes of consecutive transactions up to `zxid`."""

    __slots__ = (
        "_closed_digest",
        "_digest_body",
        "_true_digest",
        "bytes",
        "effect_count",
        "logged_bytes",
        "nodes",
        "owners",
        "sessions",
        "txns",
        "zxid",
    )

    def __init__(self) -> None:
        self.nodes: dict[str, fx.Effect] = {}
        self.owners: dict[tuple[int, str], bool] = {}
        """Maps (ephemeralOwner, path) of ephemeral, container and TTL znodes to True if the znode
        was created, and to False if it was deleted."""
        self.sessions: dict[int, int | None] = {}
        """The timeout in ms of each changed session, or None if the session was closed."""
        self.zxid = 0
        self.txns = 0
        self.effect_count = self.logged_bytes = 0
        """The number of the transactions' effects, and the size of the transactions in the log."""
        self.bytes = 0
        """The estimated bytes of memory that all changes take."""
        self._digest_body = b""
        self._closed_digest = 0
        self._true_digest: int | None = None

    def fold(self, txns: Iterable[Txn]) -> None:
        """Merge the effects of transactions, given in zxid order, into the net changes."""
        txn = None
        for txn in txns:
            body: bytes = txn[BODY]
            if len(body) < jute.HEADER_BYTES or read_i32_be(body, _TYPE_AT) != Op.ERROR:
                self._digest_body = body
                self.effects(txn[EFFECTS])
            self.txns += 1
            self.logged_bytes += len(body)
        if txn is not None:
            self.zxid = txn[ZXID]

    def effects(self, effects: list[fx.Effect]) -> None:
        """Add the effects of one transaction."""
        nodes = self.nodes
        self.effect_count += len(effects)
        path: str
        data: Data
        acl: bytes | None
        for effect in effects:
            kind: int = effect[fx.KIND]
            if kind == fx.CREATED:
                _, path, raw, data, acl = effect
                nodes[path] = effect
                self.bytes += ENTRY_BYTES + len(path) + _length(data) + _length(acl)
                owner = stat.owner(raw)
                if owner:
                    self.owners[(owner, path)] = True
            elif kind == fx.STAT:
                self._stat(effect)
            elif kind == fx.CHANGED or kind == fx.QUOTA:  # faster
                self._data(effect)
            elif kind == fx.DELETED:
                _, path, former_owner = effect
                if path not in nodes:
                    self.bytes += ENTRY_BYTES + len(path)
                nodes[path] = effect
                if former_owner:
                    self.owners[(former_owner, path)] = False
            elif kind == fx.ACL:
                self._acl(effect)
            elif kind == fx.SESSION:
                _, session, timeout_ms = effect
                self.sessions[session] = timeout_ms
                self.bytes += SESSION_BYTES
            elif kind == fx.CLOSED:
                _, session, digest = effect
                self.sessions[session] = None
                self._closed_digest = digest
                self.bytes += SESSION_BYTES
            elif kind == fx.DIGEST:
                _, self._true_digest = effect
                self._digest_body = b""

    def _stat(self, effect: fx.Effect) -> None:
        path: str
        _, path, raw = effect
        old = self.nodes.get(path)
        if old is None:
            self.nodes[path] = effect
            self.bytes += ENTRY_BYTES + len(path)
            return
        before: int = old[fx.KIND]
        if before == fx.STAT:
            self.nodes[path] = effect
        elif before != fx.DELETED:
            self.nodes[path] = (before, path, raw, *old[fx.DATA :])

    def _data(self, effect: fx.Effect) -> None:
        path: str
        data: Data
        _, path, raw, data = effect
        size = _length(data)
        old = self.nodes.get(path)
        if old is None:
            self.nodes[path] = effect
            self.bytes += ENTRY_BYTES + len(path) + size
            return
        before: int = old[fx.KIND]
        if before in (fx.CREATED, fx.ACL):
            self.nodes[path] = (fx.CREATED, path, raw, data, old[fx.NEW_ACL])
        elif before != fx.DELETED:
            self.nodes[path] = effect
        if before in (fx.CREATED, fx.CHANGED, fx.QUOTA):
            size -= _length(old[fx.DATA])
        self.bytes += size

    def _acl(self, effect: fx.Effect) -> None:
        _, path, raw, acl = effect
        size = _length(acl)
        old = self.nodes.get(path)
        if old is None:
            self.nodes[path] = effect
            self.bytes += ENTRY_BYTES + len(path) + size
            return
        before = old[fx.KIND]
        if before in (fx.CREATED, fx.CHANGED, fx.QUOTA):
            self.nodes[path] = (fx.CREATED, path, raw, old[fx.DATA], acl)
        elif before != fx.DELETED:
            self.nodes[path] = effect
        if before in (fx.CREATED, fx.ACL):
            size -= _length(old[fx.NEW_ACL])
        self.bytes += size

    def digest(self) -> int | None:
        """Return the tree's digest after these transactions: 0 if unknown, and None if all are
        error transactions, which leave the digest unchanged."""
        body = self._digest_body
        if not body:
            return self._true_digest
        try:
            digest = jute.decode(body, len(body)).digest
        except Malformed:
            return 0
        # A closeSession without a list of paths has the digest only in its effect.
        if digest is None and read_i32_be(body, _TYPE_AT) == Op.CLOSE_SESSION:
            return self._closed_digest
        return digest or 0
