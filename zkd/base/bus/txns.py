"""The tuple layout of a transaction that is sent between the processes of a server."""

from __future__ import annotations

from typing import Any, Final

from zkd.base.bus.messages import TxnsMessage, encode

ZXID: Final = 0
LAUNCH: Final = 1
"""Of the front-end that sent the request, 0 for a request of no client of this server."""
CONN: Final = 2
"""The number of the client's connection there."""
XID: Final = 3
ERR: Final = 4
"""0, or the code of an error transaction."""
BODY: Final = 5
"""The bytes that go into the log and to other servers: TxnHeader, record, perhaps TxnDigest."""
EFFECTS: Final = 6
"""What it does to the tree, in order (zkd/tree/effects.py)."""
RESULTS: Final = 7
"""None, but for a multi. If it was done, the type of each operation's result, whose path and stat
are in EFFECTS; otherwise the error code of each operation, which is never positive."""

LARGE_BYTES: Final = 4096
"""Transactions whose bodies have this many bytes on average are sent to each receiver without what
it does not need: every copy of a large value takes longer than looking at its transaction."""
APART_BYTES: Final = 512
"""Data of fewer bytes are sent twice, in the body and in the effect."""
RECORD: Final = 32
"""Where the record begins in a body; most records begin with a path and data."""
DATA: Final = 3
"""The place of the data in those effects that have some (zkd/tree/effects.py)."""


def body_bytes(batch: list[tuple[Any, ...]]) -> int:
    """The bytes of all bodies."""
    size = 0
    for txn in batch:
        body: bytes = txn[BODY]
        size += len(body)
    return size


def are_large(batch: list[tuple[Any, ...]]) -> bool:
    """Whether transactions are to be sent without what their receiver does not need."""
    return body_bytes(batch) >= LARGE_BYTES * len(batch)


def for_storage(incarnation: int, seq: int, batch: list[tuple[Any, ...]]) -> bytes:
    """The encoded TXNS for storage. Unless the batch is large, front-ends get the same."""
    if are_large(batch):
        return encode(TxnsMessage(incarnation, seq, without_data(batch), data_in_bodies=True))
    return encode(TxnsMessage(incarnation, seq, batch))


def of_message(message: TxnsMessage) -> list[tuple[Any, ...]]:
    """The batch that `for_storage` was given."""
    return with_data(message.txns) if message.data_in_bodies else message.txns


def without_bodies(batch: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """Transactions whose bodies are only the header, for front-ends, which read no more."""
    return [txn[:BODY] + (txn[BODY][:RECORD], txn[EFFECTS], txn[RESULTS]) for txn in batch]


def without_data(batch: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """Transactions for storage. Data that the first effect has in common with the body are only
    there; in their place the effect has where they begin and end."""
    return [_pointing(txn) for txn in batch]


def _pointing(txn: tuple[Any, ...]) -> tuple[Any, ...]:
    data = _first_data(txn)
    if not isinstance(data, bytes) or len(data) < APART_BYTES:
        return txn
    body: bytes = txn[BODY]
    path_bytes = int.from_bytes(body[RECORD : RECORD + 4], "big")
    begin = RECORD + 4 + path_bytes + 4
    return _with(txn, (begin, begin + len(data))) if body.startswith(data, begin) else txn


def with_data(batch: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """What `without_data` was given."""
    return [_whole(txn) for txn in batch]


def _whole(txn: tuple[Any, ...]) -> tuple[Any, ...]:
    place = _first_data(txn)
    return _with(txn, txn[BODY][place[0] : place[1]]) if isinstance(place, tuple) else txn


def _first_data(txn: tuple[Any, ...]) -> Any:
    effects: list[tuple[Any, ...]] = txn[EFFECTS]
    return effects[0][DATA] if effects and len(effects[0]) > DATA else None


def _with(txn: tuple[Any, ...], data: Any) -> tuple[Any, ...]:
    """The transaction with something else as the data of its first effect."""
    effects: list[tuple[Any, ...]] = txn[EFFECTS].copy()
    effects[0] = effects[0][:DATA] + (data,) + effects[0][DATA + 1 :]
    return txn[:EFFECTS] + (effects, txn[RESULTS])
