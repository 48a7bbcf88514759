"""The core's view of the local log, and the rules for moving its positions.

    acked <= logged <= received        stored <= delivered <= committed <= received

Each position is a zxid. The log up to `received` was handed to the disk, up to `logged` it is
durable, up to `committed` it is never truncated, and up to `delivered` clients may see it.
`committed` may be ahead of `logged`. Either a quorum does not need this disk, or the commit is an
early one, which holds only once this disk has the transaction. So `delivered` passes `logged` only
with proof of a quorum, and readers of the files stop at `stored`. Truncation lowers `received` and
`logged`, but never below `committed`. Only a snapshot resets all positions.
"""

from __future__ import annotations

from typing import Protocol

from zkd.zab.faults import DriverFault
from zkd.zab.zxid import text


class LoggedHistory(Protocol):
    """The durable rows of the log, as the core needs them to synchronize a learner. Within an epoch
    the zxids have no gaps."""

    def first(self) -> int | None:
        """The lowest zxid; None for an empty log."""
        ...

    def last(self) -> int | None: ...

    def floor(self, zxid: int) -> int | None:
        """The highest zxid in the log that is not above `zxid`; None if all are above it."""
        ...

    def has(self, zxid: int) -> bool: ...

    def row_bytes(self, after: int, upto: int) -> int:
        """The approximate mean size of the rows above `after` up to `upto`."""
        ...

    def tree_bytes(self) -> int:
        """The approximate size of the tree on disk."""
        ...


class Positions:
    """A log's last zxids: received, durable, committed, and visible to clients (`delivered`)."""

    __slots__ = ("committed", "delivered", "logged", "received")

    def __init__(self, logged: int, committed: int) -> None:
        if committed > logged:
            raise DriverFault(f"the tree is at {text(committed)}, the log ends at {text(logged)}")
        self.received = logged
        self.logged = logged
        self.committed = committed
        self.delivered = committed

    @property
    def stored(self) -> int:
        """The last zxid that is both delivered and durable here."""
        return min(self.delivered, self.logged)

    def receive(self, upto: int) -> None:
        assert upto > self.received, "rows go to the disk in order"
        self.received = upto

    def log(self, upto: int) -> None:
        if not self.logged <= upto <= self.received:
            raise DriverFault(
                f"durable up to {text(upto)}, but it was {text(self.logged)} and"
                f" {text(self.received)} was handed in"
            )
        self.logged = upto

    def commit(self, upto: int) -> None:
        assert upto >= self.committed, "what is committed stays so"
        self.committed = upto

    def truncate(self, zxid: int) -> None:
        assert self.committed <= zxid <= self.received, "what is committed stays so"
        self.received = zxid
        self.logged = min(self.logged, zxid)

    def reset(self, zxid: int) -> None:
        """Move all positions to the zxid of a snapshot that replaces the log and the tree."""
        self.received = self.logged = self.committed = self.delivered = zxid

    def deliver(self, proven: int = 0) -> bool:
        """Advance `delivered` over the commits that are durable here, or that a quorum has logged,
        which is known up to `proven`. True if it moved."""
        upto = min(self.committed, max(self.logged, proven))
        if upto <= self.delivered:
            return False
        self.delivered = upto
        return True
