"""The transactions that the peer has handed out and may have to hand out again.

They are kept as the messages that storage was sent, and decoded only when another process has
restarted. So the objects of a batch are freed while they are still in the processor's cache.
"""

from __future__ import annotations

from typing import Any

from zkd.base.bus.messages import decode
from zkd.base.bus.txns import ZXID, for_storage, of_message


class _Batch:
    __slots__ = ("count", "first", "frame", "last")

    def __init__(self, txns: list[tuple[Any, ...]], frame: bytes) -> None:
        self.first: int = txns[0][ZXID]
        self.last: int = txns[-1][ZXID]
        self.count = len(txns)
        """How many of its last transactions are still held."""
        self.frame = frame


class Held:
    """Consecutive transactions, the oldest first."""

    def __init__(self) -> None:
        self._batches: list[_Batch] = []

    def __len__(self) -> int:
        return sum([batch.count for batch in self._batches])

    def size(self) -> int:
        """The bytes of their messages."""
        return sum([len(batch.frame) for batch in self._batches])

    def last(self, otherwise: int) -> int:
        """The zxid of the newest transaction; `otherwise` if none is held."""
        return self._batches[-1].last if self._batches else otherwise

    def add(self, txns: list[tuple[Any, ...]], frame: bytes) -> None:
        """Hold a batch that is not empty. `frame`: from `for_storage`."""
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
        if upto >> 32 == first.last >> 32:
            first.count = min(first.count, first.last - upto)
        elif upto >= first.first:  # the batch has several epochs
            first.count = len([txn for txn in _txns(first) if txn[ZXID] > upto])

    def txns(self) -> list[tuple[Any, ...]]:
        """All of them."""
        return [txn for batch in self._batches for txn in _txns(batch)]


def _txns(batch: _Batch) -> list[tuple[Any, ...]]:
    return of_message(decode(batch.frame))[-batch.count :]
