"""The storage process, as the peer sees it.

An incarnation is a period in which storage and the peer agree on the log's content. Storage begins
an incarnation when the peer sends OPEN; its number is kept in the log and grows each time. Every
message about transactions carries the number, and a process in another incarnation drops it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    FailedMessage,
    LearnersNeedMessage,
    Message,
    OpenedMessage,
    OpenMessage,
    decode,
)
from zkd.base.bus.txns import ZXID, for_storage, of_message
from zkd.zab.zxid import epoch_of

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.base.bus.sockets import Outbox

RETRY_S: Final = 1.0
"""The pause before a storage process that could not write is asked again."""
DISK_FULL: Final = "the disk is full"


class StorageLink:
    """The connection to the storage process, and the state that storage has reported."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self.outbox: Outbox | None = None
        self.incarnation = 0
        self.seq = 1
        """The number of the next message with transactions in this incarnation."""
        self.durable = 0
        """The last transaction that is durable in the log."""
        self.tree_version = 0
        """A number that changes whenever storage has written transactions to the tree's file."""

    def lost(self, launch: int) -> bool:
        """Return whether the connected process has ended. `launch`: storage's current launch, or
        0."""
        return not launch or self.outbox is None or self.outbox.launch < launch

    def connect(self, launch: int) -> None:
        """Connect and ask for an incarnation, if `launch` is a new launch of storage."""
        if launch and self.lost(launch):
            if self.outbox is not None:
                self.outbox.close()
            self.outbox = self._bus.connect("storage", launch)
            self.open()

    def open(self) -> None:
        """Ask for a new incarnation."""
        self.send(OpenMessage(self._bus.launch))

    def answers(self, message: OpenedMessage | FailedMessage) -> bool:
        """Return whether the message is for this launch of the peer, and not for an earlier
        launch."""
        return message.peer_launch == self._bus.launch

    def opened(self, incarnation: int) -> None:
        """Begin to count messages in a new incarnation."""
        self.incarnation, self.seq = incarnation, 1

    def keep_log_after(self, zxid: int) -> None:
        """Ask storage not to purge the rows above `zxid`, which learners need."""
        self.send(LearnersNeedMessage(self.incarnation, zxid))

    def send(self, message: Message) -> None:
        """Send a message to the storage process, which must be connected."""
        assert self.outbox is not None
        self.outbox.send(message)


class _Batch:
    __slots__ = ("count", "first", "frame", "last")

    def __init__(self, txns: list[tuple[Any, ...]], frame: bytes) -> None:
        self.first: int = txns[0][ZXID]
        self.last: int = txns[-1][ZXID]
        self.count = len(txns)
        """The number of transactions at the end of the batch that are still held."""
        self.frame = frame


class HeldTxns:
    """The consecutive transactions that the peer has sent and may have to send again, oldest first.

    They are kept as the messages that storage was sent, and decoded only when another process has
    restarted. So the objects of a batch are freed while they are still in the processor's cache."""

    def __init__(self) -> None:
        self._batches: list[_Batch] = []

    def __len__(self) -> int:
        return sum([batch.count for batch in self._batches])

    def size(self) -> int:
        """Return the size of the held messages in bytes."""
        return sum([len(batch.frame) for batch in self._batches])

    def last(self, otherwise: int) -> int:
        """Return the zxid of the newest transaction; `otherwise` if none is held."""
        return self._batches[-1].last if self._batches else otherwise

    def add(self, txns: list[tuple[Any, ...]], frame: bytes) -> None:
        """Hold a batch that is not empty. `frame` is its message from `for_storage`."""
        self._batches.append(_Batch(txns, frame))

    def replace(self, txns: list[tuple[Any, ...]]) -> None:
        """Hold these transactions and no others."""
        self._batches.clear()
        if txns:
            self.add(txns, for_storage(0, 0, txns))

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

    def txns(self) -> list[tuple[Any, ...]]:
        """Decode and return all held transactions."""
        return [txn for batch in self._batches for txn in _txns(batch)]


def _txns(batch: _Batch) -> list[tuple[Any, ...]]:
    return of_message(decode(batch.frame))[-batch.count :]
