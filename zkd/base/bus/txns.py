"""The layout of a transaction that is sent between the processes of a server.

A transaction is a plain tuple that is read by the indexes below, because each request marshals one:
a named type would about double the cost of that."""

from __future__ import annotations

from typing import Any, Final

from zkd.base.bus.messages import Txn, TxnsMessage, encode

ZXID: Final = 0
LAUNCH: Final = 1
"""The launch of the front-end that sent the request; 0 if no client of this server sent it."""
CONN: Final = 2
"""The number of the client's connection in that front-end."""
XID: Final = 3
ERR: Final = 4
"""0, or the code of an error transaction."""
BODY: Final = 5
"""The bytes that go into the log and to other servers: TxnHeader, record, perhaps TxnDigest."""
EFFECTS: Final = 6
"""The transaction's changes to the tree, in order (zkd/tree/effects.py)."""
RESULTS: Final = 7
"""None except for a multi. For a successful multi: the type of each operation's result, whose path
and stat are in EFFECTS. For a failed one: each operation's error code, which is never positive."""

LARGE_BYTES: Final = 4096
"""The average size of bodies from which a batch is large. Each receiver then gets only the parts
that it needs, because a copy of a large value takes longer than trimming its transaction."""
APART_BYTES: Final = 512
"""Data that is shorter than this is always sent twice: in the body and in the effect."""
RECORD: Final = 32
"""The offset of the record in a body. Most records begin with a path and data."""
DATA: Final = 3
"""The index of the data in the effects that have data (zkd/tree/effects.py)."""


def body_bytes(batch: list[Txn]) -> int:
    """Return the total length of the bodies."""
    size = 0
    for txn in batch:
        body: bytes = txn[BODY]
        size += len(body)
    return size


def are_large(batch: list[Txn]) -> bool:
    """Return whether the average body has LARGE_BYTES or more."""
    return body_bytes(batch) >= LARGE_BYTES * len(batch)


def for_storage(incarnation: int, seq: int, batch: list[Txn]) -> bytes:
    """Encode the TXNS for storage. Unless the batch is large, front-ends get the same frame."""
    if are_large(batch):
        return encode(TxnsMessage(incarnation, seq, without_data(batch), data_in_bodies=True))
    return encode(TxnsMessage(incarnation, seq, batch))


def of_message(message: TxnsMessage) -> list[Txn]:
    """Return the transactions of a TXNS from `for_storage`, with the data in their effects."""
    return with_data(message.txns) if message.data_in_bodies else message.txns


def without_bodies(batch: list[Txn]) -> list[Txn]:
    """Cut each body down to its header, which is all that a front-end reads."""
    return [txn[:BODY] + (txn[BODY][:RECORD], txn[EFFECTS], txn[RESULTS]) for txn in batch]


def without_data(batch: list[Txn]) -> list[Txn]:
    """Replace the data of each first effect with its offsets in the body, if the body has the same
    data."""
    return [_with_offsets(txn) for txn in batch]


def _with_offsets(txn: Txn) -> Txn:
    data = _first_data(txn)
    if not isinstance(data, bytes) or len(data) < APART_BYTES:
        return txn
    body: bytes = txn[BODY]
    path_bytes = int.from_bytes(body[RECORD : RECORD + 4], "big")
    begin = RECORD + 4 + path_bytes + 4
    return (
        _with_first_data(txn, (begin, begin + len(data))) if body.startswith(data, begin) else txn
    )


def with_data(batch: list[Txn]) -> list[Txn]:
    """Reverse `without_data`."""
    return [_with_bytes(txn) for txn in batch]


def _with_bytes(txn: Txn) -> Txn:
    offsets = _first_data(txn)
    if not isinstance(offsets, tuple):
        return txn
    begin, end = offsets
    return _with_first_data(txn, txn[BODY][begin:end])


def _first_data(txn: Txn) -> Any:
    effects: list[tuple[Any, ...]] = txn[EFFECTS]
    return effects[0][DATA] if effects and len(effects[0]) > DATA else None


def _with_first_data(txn: Txn, data: Any) -> Txn:
    """Return a copy of the transaction in which the first effect has `data`."""
    effects: list[tuple[Any, ...]] = txn[EFFECTS].copy()
    effects[0] = effects[0][:DATA] + (data,) + effects[0][DATA + 1 :]
    return txn[:EFFECTS] + (effects, txn[RESULTS])
