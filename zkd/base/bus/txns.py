"""The indexes of a transaction on the bus. It is a plain tuple, because sending a NamedTuple takes
twice as long, and sending a compiled class a third longer."""

from __future__ import annotations

from typing import Any, Final

from zkd.base.bus.messages import Txn, TxnsMessage, rows_frame, txns_frame

ZXID: Final = 0
LAUNCH: Final = 1
"""The field with the launch of the front-end that sent the request; 0 if no local one sent it."""
CONN: Final = 2
"""The field with the number of the client's connection in the front-end that sent the request."""
XID: Final = 3
ERR: Final = 4
"""The field with the code of an error transaction; 0 for any other transaction."""
BODY: Final = 5
"""The field with the bytes for the log and other servers: TxnHeader, record, optional TxnDigest."""
EFFECTS: Final = 6
"""The field with the transaction's effects, in order (zkd/tree/effects.py)."""
RESULTS: Final = 7
"""The field with one int for each operation of a multi: its result type if the multi succeeded, or
its error code (never positive) if the multi failed. None for any other transaction."""

LARGE_BYTES: Final = 4096
"""From this average transaction size on, a batch carries znode data only once: in BODY for storage,
in EFFECTS for front-ends. Sending large data twice costs more than removing one copy."""
APART_BYTES: Final = 512
"""From this size on, an effect's znode data may be sent as offsets into the transaction's bytes."""
FEW_TXNS: Final = 4
"""The most transactions in a batch for which encoding ROWS costs more than it saves."""
RECORD: Final = 32
"""The byte offset of the record in an encoded transaction, which is the size of the TxnHeader."""
DATA: Final = 3
"""The index of the znode's data in the effects CREATED, CHANGED and QUOTA (tree/effects.py)."""


def body_bytes(batch: list[Txn]) -> int:
    """Return the total bytes of the encoded transactions in a batch."""
    size = 0
    for txn in batch:
        body: bytes = txn[BODY]
        size += len(body)
    return size


def are_large(batch: list[Txn]) -> bool:
    """Return whether the batch's encoded transactions average LARGE_BYTES bytes or more."""
    return body_bytes(batch) >= LARGE_BYTES * len(batch)


def for_storage(incarnation: int, seq: int, batch: list[Txn]) -> bytes:
    """Encode a TXNS message for storage. Large transactions omit the znode data from EFFECTS."""
    if are_large(batch):
        return txns_frame(incarnation, seq, without_data(batch), data_in_bodies=True)
    return txns_frame(incarnation, seq, batch)


def rows_of(batch: list[Txn]) -> list[Txn]:
    """Return the (zxid, encoded transaction) of each transaction, which is all that is logged."""
    return [(txn[ZXID], txn[BODY]) for txn in batch]


def with_rows(incarnation: int, batch: list[Txn], frame: bytes) -> bytes:
    """Wrap `frame`, the result of `for_storage`, in ROWS if the batch has many small writes."""
    if len(batch) <= FEW_TXNS or len(frame) >= LARGE_BYTES * len(batch):
        return frame
    return rows_frame(incarnation, rows_of(batch), frame)


def of_message(message: TxnsMessage) -> list[Txn]:
    """Return a TXNS message's transactions, with the znode data that `for_storage` omitted."""
    return with_data(message.txns) if message.data_in_bodies else message.txns


def without_bodies(batch: list[Txn]) -> list[Txn]:
    """Return the transactions with each body cut to its TxnHeader, all that a front-end reads."""
    return [txn[:BODY] + (txn[BODY][:RECORD], txn[EFFECTS], txn[RESULTS]) for txn in batch]


def without_data(batch: list[Txn]) -> list[Txn]:
    """Avoid sending large znode data twice: each first effect gets offsets into BODY instead."""
    return [_with_offsets(txn) for txn in batch]


def _with_offsets(txn: Txn) -> Txn:
    data = _first_data(txn)
    if not isinstance(data, bytes) or len(data) < APART_BYTES:
        return txn
    body: bytes = txn[BODY]
    path_bytes = int.from_bytes(body[RECORD : RECORD + 4], "big")
    begin = RECORD + 4 + path_bytes + 4
    end = begin + len(data)
    return _with_first_data(txn, (begin, end)) if body.startswith(data, begin) else txn


def with_data(batch: list[Txn]) -> list[Txn]:
    """Replace the offsets into BODY in each transaction's first effect with the znode data."""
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
    """Return a copy of the transaction with `data` as the znode data of its first effect."""
    effects: list[tuple[Any, ...]] = txn[EFFECTS].copy()
    effects[0] = effects[0][:DATA] + (data,) + effects[0][DATA + 1 :]
    return txn[:EFFECTS] + (effects, txn[RESULTS])
