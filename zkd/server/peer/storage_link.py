"""The peer's link to the storage process, and the transactions that may have to be sent again.

Storage begins an incarnation when the peer sends OPEN. The incarnation's number is kept in the log,
grows each time, and is part of every message about transactions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from zkd.base.bus import messages
from zkd.base.bus.txns import ZXID, of_message
from zkd.base.pieces import Encoded, joined
from zkd.server.peer.backlog import TxnBacklog
from zkd.zab.zxid import epoch_of

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.base.bus.sockets import Outbox

RETRY_S: Final = 1.0
"""The pause before the peer asks storage to reopen the log after a failed write."""


class StorageLink:
    """The connection to the storage process, and the state that storage has reported."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self.outbox: Outbox | None = None
        self.incarnation = 0
        self.seq = 1
        """The sequence number of the next TXNS message in this incarnation."""
        self.durable = 0
        """The last zxid that storage has reported as durable."""
        self.tree_version = 0
        """A number that changes whenever storage has written transactions to the tree file."""
        self.backlog = TxnBacklog()
        """The sizes of the transactions that were sent to storage."""

    def lost(self, launch: int) -> bool:
        """Return whether the link is dead, given storage's current `launch` (0 if it is down)."""
        return not launch or self.outbox is None or self.outbox.launch < launch

    def connect(self, launch: int) -> None:
        """Connect and ask for an incarnation, if `launch` is a new launch of storage."""
        if launch and self.lost(launch):
            if self.outbox is not None:
                self.outbox.close()
            self.outbox = self._bus.connect("storage", launch)
            self.open()

    def open(self) -> None:
        """Ask storage to begin a new incarnation."""
        self.send(messages.OpenMessage(self._bus.launch))

    def answers(self, message: messages.OpenedMessage | messages.FailedMessage) -> bool:
        """Return whether storage's reply is addressed to this launch of the peer."""
        return message.peer_launch == self._bus.launch

    def opened(self, incarnation: int) -> None:
        """Enter a new incarnation, and restart the sequence numbers of TXNS messages."""
        self.incarnation, self.seq = incarnation, 1

    def keep_log_after(self, zxid: int) -> None:
        """Ask storage not to purge the log above `zxid`, which learners still need."""
        self.send(messages.LearnersNeedMessage(self.incarnation, zxid))

    def send(self, message: messages.Message) -> None:
        assert self.outbox is not None
        self.outbox.send(message)


class _Batch:
    __slots__ = ("count", "first", "frame", "last")

    def __init__(self, txns: list[messages.Txn], frame: Encoded) -> None:
        self.first: int = txns[0][ZXID]
        self.last: int = txns[-1][ZXID]
        self.count = len(txns)
        """How many of the batch's transactions are still held. The oldest are dropped first."""
        self.frame = frame


class HeldTxns:
    """Transactions, oldest first, that the peer resends if storage or a front-end restarts. They
    are kept encoded, so that their Python objects can be freed while still in the CPU cache."""

    def __init__(self) -> None:
        self._batches: list[_Batch] = []

    def __len__(self) -> int:
        return sum([batch.count for batch in self._batches])

    def last(self, otherwise: int) -> int:
        """Return the zxid of the newest transaction; `otherwise` if none is held."""
        return self._batches[-1].last if self._batches else otherwise

    def add(self, txns: list[messages.Txn], frame: Encoded) -> None:
        """Append a nonempty batch. `frame` is the batch as encoded for storage."""
        self._batches.append(_Batch(txns, frame))

    def replace(self, txns: list[messages.Txn]) -> None:
        self._batches.clear()
        if txns:
            self.add(txns, messages.txns_frame(0, 0, txns))

    def drop(self, upto: int) -> None:
        """Forget the transactions up to this zxid."""
        batches = self._batches
        while batches and batches[0].last <= upto:
            batches.pop(0)
        if not batches:
            return
        first = batches[0]
        if epoch_of(upto) == epoch_of(first.last):
            first.count = min(first.count, first.last - upto)
        elif upto >= first.first:  # the batch has several epochs
            first.count = len([txn for txn in _txns(first) if txn[ZXID] > upto])

    def txns(self) -> list[messages.Txn]:
        return [txn for batch in self._batches for txn in _txns(batch)]


def _txns(batch: _Batch) -> list[messages.Txn]:
    return of_message(messages.decode(joined(batch.frame)))[-batch.count :]
