"""ClickHouse Keeper's writes between a client and the leader: their requests and replies.

Each such write travels as an *extended multi*, so that whatever limits, resends or audits a multi
covers the write. The last four bytes of a multi have no meaning, and here name the client's opcode.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from zkd.base.jute.codec import Malformed, Reader, int_, string
from zkd.base.jute.messages import join_multi
from zkd.base.jute.names import CLICKHOUSE_WRITES
from zkd.base.jute.protocol import Op
from zkd.tree import effects as fx
from zkd.tree import multi
from zkd.tree.clickhouse.writes import ANY_VERSION

_PARTS: Final = re.compile(b"|".join(re.escape(int_(op) + b"\0") for op in CLICKHOUSE_WRITES))
"""Finds the header of one of Keeper's writes in a multi. A match within data does no harm."""


def extended(op: int, body: bytes) -> bytes | None:
    """Return a request as an extended multi; None if the request has none of Keeper's writes."""
    if op in CLICKHOUSE_WRITES:
        body = join_multi([(op, body)])
        with suppress(Malformed):  # the leader refuses the request
            body = join_multi(multi.split(body, extended=True)[:1])
    elif op != Op.MULTI or not (_PARTS.search(body) or multi.is_extended(body)):
        return None
    return body[:-4] + multi.EXTENDED + op.to_bytes(2)


def asked(body: bytes) -> int:
    """Return the opcode with which a client has sent the extended multi `body`."""
    return int.from_bytes(body[-2:])


def outcome(
    body: bytes, results: list[int], effects: list[fx.Effect]
) -> tuple[list[int], list[fx.Effect]]:
    """Return the result type of each request in the extended multi `body`, and an effect for each
    request whose reply has a path or a stat. `results` and `effects` are the transaction's."""
    if not results or results[0] <= 0:
        return results, effects
    changes = (effect for effect in effects if effect[fx.KIND] in (fx.CREATED, fx.CHANGED))
    kinds, shown = [], []
    for op, request, parts in _with_parts(multi.split(body, extended=True), results):
        kinds.append(op if op in CLICKHOUSE_WRITES else parts[0])
        if parts[-1] not in (Op.CHECK, Op.DELETE):
            shown.append(next(changes))
        elif op == Op.CREATE_IF_NOT_EXISTS:
            shown.append((fx.CREATED, Reader(request).string()))
    return kinds, shown


def executed(body: bytes, results: Sequence[int] | None, effects: Sequence[fx.Effect]) -> bytes:
    """Return an ordinary multi with the changes that the extended multi `body` has made."""
    if not results or results[0] <= 0:
        return join_multi(())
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
