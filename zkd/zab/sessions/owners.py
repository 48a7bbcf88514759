"""The owners of sessions behind a relay or an observer master.

The leader takes that member for the owner of the sessions of all its observers. So that member
refuses a write from an observer that the client has left for another one. It decides in the order
in which it forwards, which is the order at the leader. See docs/development/regions.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.zab.inputs import Txn

HERE: Final = -1
"""In place of an observer's connection: the relay's own client."""

_TYPE: Final = txn.HEADER_BYTES - 4
_CLOSE: Final = Op.CLOSE_SESSION.to_bytes(4, "big", signed=True)


class Owners:
    """The member that has created or revalidated each session last, by its connection."""

    def __init__(self) -> None:
        self.known: dict[int, int] = {}

    def claim(self, session: int, conn: int) -> None:
        """A revalidation is forwarded."""
        self.known[session] = conn

    def admits(self, session: int, op: int, conn: int) -> bool:
        """Whether a request may be forwarded. A createSession claims its session."""
        if op == Op.CREATE_SESSION:
            self.claim(session, conn)
        return op == Op.SYNC or self.known.get(session, conn) == conn

    def forget(self, session: int) -> None:
        """The session has ended."""
        self.known.pop(session, None)

    def delivered(self, txns: Sequence[Txn]) -> None:
        """Forget the sessions that these transactions close."""
        for _, body in txns:
            if body.startswith(_CLOSE, _TYPE):
                self.forget(int.from_bytes(body[:8], "big", signed=True))
