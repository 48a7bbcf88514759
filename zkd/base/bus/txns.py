"""The indexes of a transaction on the bus. It is a plain tuple, because sending a NamedTuple takes
twice as long, and sending a compiled class a third longer."""

from __future__ import annotations

from typing import Any, Final

from zkd.base.bus.messages import (
    RowsMessage,
    Txn,
    TxnsMessage,
    decode,
    rows_frame,
    set_aside,
    txns_frame,
    with_values,
)
from zkd.base.pieces import Encoded, part_of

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
"""From this average transaction size on, storage gets znode data only once, in BODY. Sending large
data twice costs more than encoding the effects again without it."""
APART_BYTES: Final = 512
"""From this size on, an effect's znode data may be sent as offsets into the transaction's bytes."""
FEW_TXNS: Final = 4
"""The most small transactions for which one TXNS is cheaper than ROWS."""
RECORD: Final = 32
"""The byte offset of the record in an encoded transaction, which is the size of the TxnHeader."""
DATA: Final = 3
"""The index of the znode's data in the effects CREATED, CHANGED and QUOTA (tree/effects.py)."""


def rows_of(batch: list[Txn]) -> list[Txn]:
    """Return the (zxid, encoded transaction) of each transaction, which is all that is logged."""
    return [(txn[ZXID], txn[BODY]) for txn in batch]


def are_large(batch: list[Txn]) -> bool:
    """Return whether the batch's encoded transactions average LARGE_BYTES bytes or more."""
    size = 0
    for txn in batch:
        body: bytes = txn[BODY]
        size += len(body)
    return size >= LARGE_BYTES * len(batch)


def frames_of(incarnation: int, seq: int, batch: list[Txn]) -> tuple[Encoded, Encoded]:
    """Encode a batch as TXNS for the front-ends, and as TXNS or ROWS for storage."""
    if are_large(batch):
        return _large_txns(incarnation, seq, batch), _large_rows(incarnation, seq, batch)
    if len(batch) <= FEW_TXNS:
        frame = txns_frame(incarnation, seq, batch)
        return frame, frame
    frame = txns_frame(incarnation, seq, without_bodies(batch))
    return frame, rows_frame(incarnation, rows_of(batch), frame)


def _large_txns(incarnation: int, seq: int, batch: list[Txn]) -> Encoded:
    values: list[Any] = []
    txns: list[Txn] = []
    for txn in batch:
        effects: list[tuple[Any, ...]] = txn[EFFECTS]
        if _has_large_data(effects):
            effects = effects.copy()
            _set_first_data(effects, set_aside(_first_data(effects), values))
        txns.append(_cut(txn, effects))
    return with_values(txns_frame(incarnation, seq, txns), values)


def _large_rows(incarnation: int, seq: int, batch: list[Txn]) -> Encoded:
    values: list[Any] = []
    rows: list[Txn] = [(txn[ZXID], set_aside(txn[BODY], values)) for txn in batch]
    effects = txns_frame(incarnation, seq, [_cut(txn, _with_offsets(txn)) for txn in batch])
    return with_values(rows_frame(incarnation, rows, effects), values)


def without_bodies(batch: list[Txn]) -> list[Txn]:
    """Return the transactions with each body cut to its TxnHeader, all that a front-end reads."""
    return [_cut(txn, txn[EFFECTS]) for txn in batch]


def _cut(txn: Txn, effects: Any) -> Txn:
    body: bytes = txn[BODY]
    return (
        txn[ZXID], txn[LAUNCH], txn[CONN], txn[XID], txn[ERR], body[:RECORD], effects, txn[RESULTS]
    )  # fmt: skip


def of_message(message: TxnsMessage | RowsMessage) -> list[Txn]:
    """Return the whole transactions of a message for storage."""
    if isinstance(message, TxnsMessage):
        return message.txns
    whole: list[Txn] = []
    rows = message.rows
    txns: list[Txn] = decode(message.txns).txns
    for at, txn in enumerate(txns):
        row = rows[at]
        body: bytes = row[1]
        effects: list[tuple[Any, ...]] = txn[EFFECTS]
        offsets = _first_data(effects)
        if isinstance(offsets, tuple):
            _set_first_data(effects, part_of(body, offsets[0], offsets[1]))
        whole.append(
            (txn[ZXID], txn[LAUNCH], txn[CONN], txn[XID], txn[ERR], body, effects, txn[RESULTS])
        )
    return whole


def _with_offsets(txn: Txn) -> list[tuple[Any, ...]]:
    """Return a transaction's effects, the first with offsets into BODY in place of large data."""
    effects: list[tuple[Any, ...]] = txn[EFFECTS]
    if not _has_large_data(effects):
        return effects
    data, body = _first_data(effects), txn[BODY]
    path_bytes = int.from_bytes(body[RECORD : RECORD + 4], "big")
    begin = RECORD + 4 + path_bytes + 4
    if body.startswith(data, begin):
        effects = effects.copy()
        _set_first_data(effects, (begin, begin + len(data)))
    return effects


def _has_large_data(effects: list[tuple[Any, ...]]) -> bool:
    data = _first_data(effects)
    return isinstance(data, (bytes, memoryview)) and len(data) >= APART_BYTES


def _first_data(effects: list[tuple[Any, ...]]) -> Any:
    return effects[0][DATA] if effects and len(effects[0]) > DATA else None


def _set_first_data(effects: list[tuple[Any, ...]], data: Any) -> None:
    effects[0] = effects[0][:DATA] + (data,) + effects[0][DATA + 1 :]
