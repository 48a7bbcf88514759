"""The paths that a write will look up, for prefetching. Malformed bytes yield fewer paths."""

from __future__ import annotations

from typing import Final

from zkd.base.jute.codec import Malformed, Reader, int_at
from zkd.base.jute.names import WITH_PATH
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER_BYTES
from zkd.tree import multi
from zkd.tree.paths import ROOT

WITHOUT_PARENT: Final = frozenset({Op.SET_DATA, Op.SET_ACL, Op.CHECK})


def of_request(op: int, body: bytes) -> list[str]:
    """Return the paths for a request, given without its header."""
    paths: list[str] = []
    try:
        if op == Op.MULTI:
            for part, request in multi.split(body, multi.is_extended(body)):
                paths += _of_operation(part, Reader(request))
        else:
            paths = _of_operation(op, Reader(body))
    except Malformed:
        pass
    return paths


def of_txn(body: bytes) -> list[str]:
    """Return the paths for an encoded transaction."""
    paths: list[str] = []
    try:
        op = int_at(body, HEADER_BYTES - 4)
        reader = Reader(body, HEADER_BYTES)
        if op == Op.MULTI:
            for _ in range(reader.int_()):
                part = reader.int_()
                paths += _of_operation(part, reader.part())
        else:
            paths = _of_operation(op, reader)
    except Malformed:
        pass
    return paths


def _of_operation(op: int, reader: Reader) -> list[str]:
    path = reader.string() if op in WITH_PATH and op != Op.SYNC else None
    if not path:
        return []
    return [path] if op in WITHOUT_PARENT else [path.rpartition("/")[0] or ROOT, path]
