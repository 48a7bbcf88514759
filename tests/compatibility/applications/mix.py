"""The summary of what an application asks of its servers, computed from the bytes of its
connections. This module does no I/O.

For each operation, mix.json has the numbers of requests, errors and watches, and the percentiles of
the sizes. A multi counts as one request. Errors include ordinary replies, such as "no such znode".
"""

from __future__ import annotations

import json
import re
import struct
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any

from tests.harness import wire

PERCENTILES = (10, 30, 50, 70, 90, 99, 100)
"""The first five are the middles of five equally frequent ranges, from which a benchmark draws."""
SHAPES_MAX = 20
FILTERED_LIST, CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE = 500, 501, 502, 503
"""ClickHouse Keeper's operations."""
CREATES = (wire.CREATE, wire.CREATE2, wire.CREATE_CONTAINER, wire.CREATE_TTL, CREATE_IF_NOT_EXISTS)
VERSIONED = (wire.SET_DATA, wire.DELETE, wire.CHECK, CHECK_NOT_EXISTS)
LISTS = (wire.GET_CHILDREN, wire.GET_CHILDREN2, FILTERED_LIST)
READS = (wire.EXISTS, wire.GET_DATA, *LISTS)
EVENTS = {1: "created", 2: "deleted", 3: "data_changed", 4: "children_changed"}
NAMES = wire.OP_NAMES | {
    FILTERED_LIST: "filtered_list",
    CHECK_NOT_EXISTS: "check_not_exists",
    CREATE_IF_NOT_EXISTS: "create_if_not_exists",
    REMOVE_RECURSIVE: "remove_recursive",
}


def percentiles(counts: Counter[int]) -> dict[str, int]:
    """The nearest-rank percentiles of values that are given with their frequencies."""
    values, total = sorted(counts), counts.total()
    ranks = list(zip(values, accumulate(counts[value] for value in values), strict=True))
    return {f"p{p}": next(v for v, rank in ranks if rank * 100 >= p * total) for p in PERCENTILES}


@dataclass
class Operation:
    """The requests of one type, or the parts of one type in multis."""

    counts: Counter[str] = field(default_factory=Counter)
    errors: Counter[int] = field(default_factory=Counter)
    values: defaultdict[str, Counter[int]] = field(default_factory=lambda: defaultdict(Counter))

    def summary(self) -> dict[str, Any]:
        errors = {str(code): count for code, count in self.errors.most_common()}
        values = {name: percentiles(found) for name, found in sorted(self.values.items())}
        return dict(self.counts) | ({"errors": errors} if errors else {}) | values

    def read(self, op: int, body: wire.Body) -> bool:
        """Count the request at the position of `body`. Return whether it asks for a watch."""
        self.counts["count"] += 1
        if op not in (*CREATES, *READS, *VERSIONED, REMOVE_RECURSIVE):
            return op == wire.ADD_WATCH
        self.values["path_bytes"][_skip(body)] += 1
        if op in READS:
            watch = body.data[body.at]
            body.at += 1 + (op == FILTERED_LIST)
            return bool(watch)
        if op in (*CREATES, wire.SET_DATA):
            self.values["data_bytes"][_skip(body)] += 1
        if op in CREATES:
            for _ in range(body.int_()):  # the ACL
                body.int_(), _skip(body), _skip(body)
            flags = body.int_()
            self.counts["ephemeral"] += flags in (1, 3)
            self.counts["sequential"] += flags in (2, 3, 6)
            body.at += 8 * (op == wire.CREATE_TTL)
        elif op in VERSIONED:
            self.counts["conditional"] += body.int_() != -1
        else:
            body.int_()  # the limit of a recursive removal
        return False


def _skip(body: wire.Body) -> int:
    """Pass over a string or a buffer, and return its length."""
    length = max(body.int_(), 0)
    body.at += length
    return length


class Mix:
    """The sums over all connections."""

    def __init__(self) -> None:
        self.operations: defaultdict[str, Operation] = defaultdict(Operation)
        self.parts: defaultdict[str, Operation] = defaultdict(Operation)
        self.shapes: Counter[str] = Counter()
        self.events: Counter[str] = Counter()
        self.words: Counter[str] = Counter()
        self.in_flight: Counter[int] = Counter()
        self.timeouts: dict[int, int] = {}
        self.connections = self.open = self.most_open = 0

    def summary(self) -> dict[str, Any]:
        def by_count(operations: dict[str, Operation]) -> dict[str, Any]:
            ordered = sorted(operations.items(), key=lambda item: -item[1].counts["count"])
            return {name: operation.summary() for name, operation in ordered}

        return {
            "sessions": len(self.timeouts),
            "timeouts_ms": sorted(set(self.timeouts.values())),
            "connections": self.connections,
            "connections_at_once": self.most_open,
            "in_flight": percentiles(self.in_flight or Counter([0])),
            "operations": by_count(self.operations),
            "multi_shapes": dict(self.shapes.most_common(SHAPES_MAX)),
            "multi_parts": by_count(self.parts),
            "events": dict(self.events.most_common()),
            "words": dict(self.words.most_common()),
        }

    def text(self) -> str:
        """The summary as JSON, with each set of percentiles on one line."""
        text = json.dumps(self.summary(), indent=1)
        return re.sub(r'\{\s+("p10"[^}]*?)\s+\}', lambda m: f"{{{' '.join(m[1].split())}}}", text)


class Connection:
    """Adds the bytes of one connection to a mix, however they were cut into segments."""

    def __init__(self, mix: Mix) -> None:
        self._mix = mix
        self._requests, self._replies = bytearray(), bytearray()
        self._asked = self._granted = self._word = False
        self._waiting: defaultdict[int, deque[tuple[int, bool]]] = defaultdict(deque)
        self._in_flight = 0

    def from_client(self, data: bytes) -> None:
        self._requests += data
        start = self._requests[:4]
        if not self._asked and len(start) == 4 and start.isalpha():
            self._asked = self._word = True
            self._mix.words[start.decode()] += 1
        for payload in () if self._word else _frames(self._requests):
            if self._asked:
                self._request(wire.Body(payload))
            self._asked = True

    def from_server(self, data: bytes) -> None:
        self._replies += data
        for payload in () if self._word else _frames(self._replies):
            if self._granted:
                self._reply(wire.reply(payload), len(payload))
            elif (granted := wire.connected(payload)).session:
                self._granted, mix = True, self._mix
                mix.timeouts[granted.session] = granted.timeout_ms
                mix.connections += 1
                mix.open += 1
                mix.most_open = max(mix.most_open, mix.open)

    def close(self) -> None:
        self._mix.open -= self._granted

    def _request(self, body: wire.Body) -> None:
        xid, op = body.int_(), body.int_()
        operation = self._mix.operations[NAMES.get(op, str(op))]
        self._waiting[xid].append((op, operation.read(op, body)))
        if op == wire.PING:
            return
        self._in_flight += 1
        self._mix.in_flight[self._in_flight] += 1
        operation.values["in_flight"][self._in_flight] += 1
        operation.values["request_bytes"][len(body.data)] += 1
        if op in (wire.MULTI, wire.MULTI_READ):
            names = []
            while (part := _part(body)) is not None:
                names.append(NAMES[part])
                self._mix.parts[NAMES[part]].read(part, body)
            operation.values["parts"][len(names)] += 1
            kinds = Counter(names).items()
            self._mix.shapes[", ".join(f"{count} {name}" for name, count in kinds)] += 1

    def _reply(self, reply: wire.Reply, size: int) -> None:
        if reply.xid == wire.EVENT_XID:
            self._mix.events[EVENTS.get(wire.event(reply.body)[0], "other")] += 1
            return
        op, watch = self._waiting[reply.xid].popleft()
        if not self._waiting[reply.xid]:
            del self._waiting[reply.xid]
        if op == wire.PING:
            return
        self._in_flight -= 1
        operation, body = self._mix.operations[NAMES.get(op, str(op))], wire.Body(reply.body)
        operation.values["reply_bytes"][size] += 1
        if watch and (not reply.err or (op, reply.err) == (wire.EXISTS, wire.NO_NODE)):
            operation.counts["watches"] += 1
        if reply.err:
            operation.errors[reply.err] += 1
        elif op == wire.GET_DATA:
            operation.values["data_bytes"][_skip(body)] += 1
        elif op in LISTS:
            operation.values["children"][body.int_()] += 1
        elif op == wire.MULTI and (error := _failure(body)):
            operation.errors[error] += 1


def _part(body: wire.Body) -> int | None:
    """Read a header in a multi, and return the type of the part that follows, if one does."""
    op, done, _ = struct.unpack_from(">ibi", body.data, body.at)
    body.at += 9
    return None if done else op


def _failure(body: wire.Body) -> int:
    """The error in the reply to a multi, or 0. If a multi fails, all its results are errors."""
    while _part(body) == wire.ERROR:
        if error := body.int_():
            return error
    return 0


def _frames(pending: bytearray) -> Iterator[bytes]:
    while len(pending) >= (end := 4 + int.from_bytes(pending[:4], "big")):
        yield bytes(pending[4:end])
        del pending[:end]
