"""Takes the values of history.omit out of transactions. Pure.

The digests go too. A digest is a sum of CRC-32s over values and known fields, so it would confirm
a guessed value.
"""

from __future__ import annotations

from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed, Reader, buffer, int_, int_at
from zkd.base.jute.names import CREATES
from zkd.base.jute.protocol import Op
from zkd.base.omitted import MARK, placeholder
from zkd.config.omission import Omission
from zkd.ops.archive.segment import Segment


def without_values(segment: Segment, omission: Omission) -> Segment:
    """Return a segment with placeholders for omitted values, and no digests. Raises Malformed."""
    bodies = [_transaction(body, omission) for body in segment]
    content, lengths = b"".join(bodies), list(map(len, bodies))
    return Segment(segment.after, content, lengths, segment.callers, is_filtered=True)


def is_same_transaction(body: bytes | None, other: bytes | None) -> bool:
    """Whether two timelines have the same transaction. Either may lack its digest. If one has a
    placeholder, only the headers are compared."""
    if body is None or other is None or body[: txn.HEADER_BYTES] != other[: txn.HEADER_BYTES]:
        return False
    if body == other or MARK in body or MARK in other:
        return True
    try:
        return _transaction(body, Omission()) == _transaction(other, Omission())
    except Malformed:
        return False


def _transaction(body: bytes, omission: Omission) -> bytes:
    head, kind = body[: txn.HEADER_BYTES], int_at(body, txn.HEADER_BYTES - 4)
    if kind == Op.CLOSE_SESSION and not txn.has_paths(body):
        return head
    return head + _record(kind, Reader(body, txn.HEADER_BYTES), omission)


def _multi(reader: Reader, omission: Omission) -> bytes:
    """Read a multi, and return it filtered. Of a failed multi only the results stay, because
    members may have its other parts in different forms (`txn.part_error`)."""
    parts = [(reader.int_(), Reader(reader.buffer() or b"")) for _ in range(reader.int_())]
    if any(kind == Op.ERROR for kind, _ in parts):
        codes = (txn.part_error(part.int_()) if kind == Op.ERROR else 0 for kind, part in parts)
        filtered = [int_(Op.ERROR) + buffer(int_(code)) for code in codes]
    else:
        filtered = [int_(kind) + buffer(_record(kind, part, omission)) for kind, part in parts]
    return int_(len(parts)) + b"".join(filtered)


def _record(kind: int, reader: Reader, omission: Omission) -> bytes:
    """Read the record of a transaction or of a part of a multi, and return it filtered."""
    body, start = reader.buf, reader.pos
    if kind == Op.MULTI:
        return _multi(reader, omission)
    if kind not in txn.RECORDS:
        raise Malformed(f"unknown transaction type {kind}")
    if kind != Op.SET_DATA and kind not in CREATES:
        txn.decode_record(kind, reader)
        return body[start : reader.pos]
    path, data_at = reader.string() or "", reader.pos
    data, data_end = reader.buffer(), reader.pos
    if kind == Op.SET_DATA:
        reader.int_()
    else:
        reader.pos = start
        txn.decode_record(kind, reader)
    if not omission.omits(path, data):
        return body[start : reader.pos]
    return body[start:data_at] + buffer(placeholder(len(data or b""))) + body[data_end : reader.pos]
