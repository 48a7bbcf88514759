"""ClickHouse Keeper's writes between a client and the leader: their requests and replies.

Each such write travels as an *extended multi*, so that whatever limits, resends or audits a multi
covers the write. The last four bytes of a multi have no meaning, and here name the client's opcode.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from zkd.base.jute.codec import Reader, int_, string
from zkd.base.jute.messages import join_multi
from zkd.base.jute.protocol import CLICKHOUSE_WRITES, Err, Op
from zkd.base.jute.records import MultiHeader
from zkd.tree import effects as fx
from zkd.tree import multi
from zkd.tree.clickhouse.writes import ANY_VERSION
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat

_PARTS: Final = re.compile(b"|".join(re.escape(int_(op) + b"\0") for op in CLICKHOUSE_WRITES))
"""Finds the header of one of Keeper's writes in a multi. A match within data does no harm."""
_END: Final = join_multi(())


def extended(op: int, body: bytes) -> bytes | None:
    """Return a request as an extended multi; None if the request has none of Keeper's writes."""
    if op in CLICKHOUSE_WRITES:
        body = join_multi([(op, body)])
    elif op != Op.MULTI or not _PARTS.search(body):
        return None
    return body[:-4] + multi.EXTENDED + op.to_bytes(2)


def reply(
    body: bytes, results: Sequence[int], effects: Sequence[fx.Effect], settings: TreeSettings
) -> tuple[int, bytes]:
    """Return the error code and the body of the reply to the extended multi `body`, given the
    `results` and `effects` of its transaction."""
    requests = multi.split(body, extended=True)
    is_alone = int.from_bytes(body[-2:]) != Op.MULTI
    if results and results[0] <= 0:
        codes = results[-len(requests) :]  # only the requests before the failure have more parts
        if is_alone:
            return codes[0], b""
        failures = (MultiHeader(Op.ERROR, False, code).encode() + int_(code) for code in codes)
        return Err.OK, b"".join(failures) + _END
    changes = (effect for effect in effects if effect[fx.KIND] in (fx.CREATED, fx.CHANGED))
    answers = []
    for op, request, parts in _with_parts(requests, results):
        result, answer = parts[-1], b""
        if result not in (Op.CHECK, Op.DELETE):
            effect = next(changes)
            answer = b"" if result == Op.SET_DATA else string(effect[fx.PATH])
            answer += b"" if result == Op.CREATE else client_stat(effect[fx.NEW_STAT], settings)
        if op == Op.CREATE_IF_NOT_EXISTS:
            answer = string(Reader(request).string())
        if not is_alone:
            kind = op if op in CLICKHOUSE_WRITES else result
            answer = MultiHeader(kind, False, Err.OK).encode() + answer
        answers.append(answer)
    return Err.OK, b"".join(answers) + (b"" if is_alone else _END)


def executed(body: bytes, results: Sequence[int] | None, effects: Sequence[fx.Effect]) -> bytes:
    """Return the ordinary multi that makes the same changes as the extended multi `body` has."""
    if not results or results[0] <= 0:
        return _END
    deleted = (effect[fx.PATH] for effect in effects if effect[fx.KIND] == fx.DELETED)
    requests = []
    for op, request, parts in _with_parts(multi.split(body, extended=True), results):
        for part in parts:
            if part == Op.DELETE:
                requests.append((part, string(next(deleted)) + ANY_VERSION))
            elif part != Op.CHECK:
                requests.append((Op.CREATE if op == Op.CREATE_IF_NOT_EXISTS else op, request))
    return join_multi(requests)


def _with_parts(
    requests: list[tuple[int, bytes]], results: Sequence[int]
) -> Iterator[tuple[int, bytes, Sequence[int]]]:
    """Yield each request of a successful multi with the results of its parts (writes.py)."""
    start = 0
    for op, request in requests:
        last = results.index(Op.CHECK, start) if op == Op.REMOVE_RECURSIVE else start
        yield op, request, results[start : last + 1]
        start = last + 1
