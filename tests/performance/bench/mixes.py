"""Turns the recorded mix of an application into a script for zkbench (script.h has the format).

A lap has the mix's operations in their proportions, with its sizes, watches, errors, multis and
depths of pipelining. The order is random, because a mix records none. A model of the session's
znodes gives the expected reply to every request. Apart from reading the mix, nothing here does I/O.

The script differs from the application in further ways:

- Pipelined requests come in bursts of one operation.
- Each session plays the whole mix. In Kafka, the controller's session sends most requests.
- Watch events come from two znodes that all sessions watch and change. Per 1,000 requests there are
  about 60 events instead of 85 for Solr, and fewer than 1 instead of 4 for Kafka.
- Values are hexadecimal digits, and differ in each lap.
- The largest 1% of sizes, pings, logins and reconnections are left out. Only the checks in multis
  specify a version.
"""

from __future__ import annotations

import json
import random
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.performance.bench import clickhouse

WORKLOADS = {"kafka": "Kafka", "solr": "Solr", "clickhouse": "ClickHouse"}
"""The workloads, with the names of their applications."""
ROOT = "/zkbench-mix"
LAP = 5000
"""The number of requests in a lap, roughly."""
WEIGHTS = {"p10": 20, "p30": 20, "p50": 20, "p70": 20, "p90": 18, "p99": 2}
"""The percentage of values for which each recorded percentile stands."""
CREATES = ("create", "create2")
LISTS = ("get_children", "get_children2")
READS = ("exists", "get_data")
PLAYED = (*CREATES, *LISTS, *READS, "set_data", "delete", "multi", "sync")
"""The other operations, such as pings and logins, are left out."""
BURST_DEPTH = 4
"""From this depth on, requests are a pipeline of one operation, not the work of several threads."""

_OPS = {name: op for op, name in wire.OP_NAMES.items()}
_OWN = f"{ROOT}/@@@@@"
_NEW = f"{_OWN}/#########"
_VARIED, _VARIED_BYTES_MIN = b"$$$$", 12
"""The mark of a value that zkbench varies, so that no lap repeats it."""
_MISSING = f"{_OWN}/missing/znode"
_SHARED_DATA, _SHARED_LIST = f"{ROOT}/watched-data", f"{ROOT}/watched-children"
_SHARED_CHILDREN_MAX = 4
_SWEEP_LEAVES = 20
"""A clean-up leaves this many znodes, so that the deletes after it succeed."""
_NODE_EXISTS = -110
_STAT = 68
Recorded = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Step:
    """A request, and the error, the length (-1 for any) and the first bytes of its reply."""

    op: int
    request: bytes
    length: int = 0
    begins: bytes = b""
    err: int = 0

    def encoded(self, depth: int) -> bytes:
        request = wire.int_(depth) + wire.int_(self.op) + wire.buffer(self.request)
        return request + wire.int_(self.err) + wire.int_(self.length) + wire.buffer(self.begins)


def recorded(application: str) -> Recorded:
    if application == "clickhouse":
        return clickhouse.MIX
    return json.loads(
        (
            Path(__file__).parents[2] / "compatibility/applications" / application / "mix.json"
        ).read_text()
    )


@cache
def script(application: str, sessions: int) -> bytes:
    """The script of an application's mix for this number of sessions."""
    planner = Planner(recorded(application), sessions)
    lap = [step.encoded(depth) for depth, step in planner.lap()]
    shared, own = ([step.encoded(64) for step in steps] for steps in (planner.shared, planner.own))
    return b"".join(map(wire.vector, (shared, own, lap)))


def _create(path: str, data: bytes = b"", flags: int = 0, op: str = "create", n: int = 0) -> Step:
    """`n` is the number of children that have been created in the parent."""
    made = wire.text(f"{path}{n:010}" if flags & wire.SEQUENTIAL else path)
    request = wire.create(path, data, wire.OPEN, flags)
    return Step(_OPS[op], request, len(made) + _STAT * (op == "create2"), made)


def _delete(path: str) -> Step:
    return Step(wire.DELETE, wire.versioned(path, -1))


def _shares(events: int, watches: int, writes: int, sessions: int) -> tuple[float, float]:
    """The shares of the watches and of the writes that must go to a znode of all sessions.

    A session that sets `a` watches on a znode during `w` writes gets a * w / (a + w) events.
    """
    if not (events and watches and writes):
        return 0.0, 0.0
    set_there = min(2 * events, watches)
    written = events * set_there / (set_there - events) if set_there > events else float("inf")
    if written > writes * sessions:
        written = writes * sessions
        set_there = events * written / (written - events) if written > events else watches
    return set_there / watches, written / sessions / writes


class Planner:
    """Draws the requests of a lap, and collects the steps that create the znodes for them."""

    def __init__(self, mix: Recorded, sessions: int) -> None:
        self._random = random.Random(1)
        self._mix = mix
        self._operations = {op: one for op, one in mix["operations"].items() if op in PLAYED}
        written = self._operations.get("set_data", {}).get("data_bytes", {})
        self._shared_data = self._data(written.get("p50", 0))
        self.shared = [
            _create(ROOT),
            _create(_SHARED_DATA, self._shared_data),
            _create(_SHARED_LIST),
        ]
        self.own = [_create(_OWN)]
        self._lists: dict[int, tuple[str, int]] = {}
        self._created = 0
        self._live: list[str] = []
        self._live_shared: list[str] = []
        self._unread: defaultdict[int, dict[str, bytes]] = defaultdict(dict)
        """What has been written in this lap and not read since, by the bit length of its size."""
        listed = mix["events"].get("children_changed", 0)
        others = sum(mix["events"].values()) - listed
        self._data_watches, self._data_writes = _shares(
            others, self._sum(READS, "watches"), self._succeeded("set_data"), sessions
        )
        creates = sum(map(self._succeeded, CREATES))
        pairs = min(creates, self._succeeded("delete"))
        self._list_watches, share = _shares(
            listed, self._sum(LISTS, "watches"), 2 * pairs, sessions
        )
        self._list_writes = share * pairs / max(creates, 1)

    def lap(self) -> Iterator[tuple[int, Step]]:
        """The steps with their depths."""
        yield 1, _create(_NEW)
        for op, depth in self._order():
            yield depth, self._step(op, self._operations[op])
        for path in self._live_shared:
            yield 1, _delete(path)

    def _order(self) -> list[tuple[str, int]]:
        """The operations with their depths, in bursts that are long enough to reach the depth."""
        total = self._sum(PLAYED, "count")
        alike: defaultdict[tuple[str, int], list[tuple[str, int]]] = defaultdict(list)
        for op, one in self._operations.items():
            for _ in range(round(LAP * one["count"] / total)):
                depth = self._draw(one["in_flight"])
                alike[op * (depth >= BURST_DEPTH), depth].append((op, depth))
        bursts = []
        for (_, depth), requests in alike.items():
            self._random.shuffle(requests)
            length = max(20 * (depth - 1), 1)
            bursts += [requests[at : at + length] for at in range(0, len(requests), length)]
        self._random.shuffle(bursts)
        return [request for burst in bursts for request in burst]

    def _step(self, op: str, one: Recorded) -> Step:
        failed = sum(one.get("errors", {}).values())
        fails = self._chance(failed, one["count"])
        if op == "multi":
            return self._multi(fails)
        if op == "sync":
            return Step(wire.SYNC, wire.text(_OWN), len(wire.text(_OWN)), wire.text(_OWN))
        if op not in (*READS, *LISTS):
            return self._failing_write(op, one) if fails else self._write(op, one)
        watch = self._chance(one.get("watches", 0), one["count"] - failed * (op != "exists"))
        if fails:
            return Step(_OPS[op], wire.watched(_MISSING, watch), err=wire.NO_NODE)
        return self._list(op, one, watch) if op in LISTS else self._read(op, one, watch)

    def _read(self, op: str, one: Recorded, watch: bool) -> Step:
        """A read prefers a znode that has just been written, so that it finds no cached reply."""
        size = self._draw(one["data_bytes"]) if op == "get_data" else 0
        if watch and self._chance(self._data_watches):
            path, data = _SHARED_DATA, self._shared_data
        elif unread := self._unread[size.bit_length()]:
            path, data = unread.popitem()
        else:
            data = self._data(size)
            path = self._existing(data)
        begins = wire.buffer(data) if op == "get_data" else b""
        return Step(_OPS[op], wire.watched(path, watch), len(begins) + _STAT, begins)

    def _list(self, op: str, one: Recorded, watch: bool) -> Step:
        if watch and self._chance(self._list_watches):
            return Step(_OPS[op], wire.watched(_SHARED_LIST, watch), -1)
        count = self._draw(one["children"])
        if count not in self._lists:
            path, names = self._existing(b""), [f"child-{n:010}" for n in range(count)]
            self.own += [_create(f"{path}/{name}") for name in names]
            self._lists[count] = path, len(wire.texts(names))
        path, length = self._lists[count]
        length += _STAT * (op == "get_children2")
        return Step(_OPS[op], wire.watched(path, watch), length, wire.int_(count))

    def _write(self, op: str, one: Recorded) -> Step:
        if op == "check":
            return Step(wire.CHECK, wire.versioned(_OWN, 0))
        if op == "delete":
            if not (live := self._live_shared or self._live):
                return self._failing_write(op, one)
            path = live.pop()
            for unread in self._unread.values():
                unread.pop(path, None)
            return _delete(path)
        data = self._data(self._draw(one["data_bytes"]))
        if len(data) >= _VARIED_BYTES_MIN:
            data = _VARIED + data[len(_VARIED) :]
        if op == "set_data":
            if self._chance(self._data_writes):
                path, data = _SHARED_DATA, self._shared_data
            else:
                path = self._existing(data)
                self._unread[len(data).bit_length()][path] = data
            return Step(wire.SET_DATA, wire.set_data(path, data, -1), _STAT)
        if len(self._live_shared) < _SHARED_CHILDREN_MAX and self._chance(self._list_writes):
            self._live_shared.append(f"{_SHARED_LIST}/@@@@@-{self._random.getrandbits(40):x}")
            return _create(self._live_shared[-1], data, op=op)
        flags = wire.EPHEMERAL * self._chance(one["ephemeral"], one["count"])
        flags += wire.SEQUENTIAL * self._chance(one["sequential"], one["count"])
        stem, number = f"{_NEW}/znode-", self._created
        path = f"{stem}{number:010}"
        self._created += 1
        self._live.append(path)
        self._unread[len(data).bit_length()][path] = data
        return _create(stem if flags & wire.SEQUENTIAL else path, data, flags, op, number)

    def _failing_write(self, op: str, one: Recorded) -> Step:
        if op in ("check", "delete"):
            return Step(_OPS[op], wire.versioned(_MISSING, -1), err=wire.NO_NODE)
        data = self._data(self._draw(one["data_bytes"]))
        if op == "set_data":
            return Step(wire.SET_DATA, wire.set_data(_MISSING, data, -1), err=wire.NO_NODE)
        return Step(_OPS[op], wire.create(_OWN, data, wire.OPEN, 0), err=_NODE_EXISTS)

    def _multi(self, fails: bool) -> Step:
        shapes, recorded_parts = self._mix["multi_shapes"], self._mix["multi_parts"]
        (shape,) = self._random.choices(list(shapes), list(shapes.values()))
        kinds = (kind.split() for kind in shape.split(", ") if kind)
        ops = list(Counter({op: int(count) for count, op in kinds}).elements())
        if (sweep := self._mix.get("sweep")) and len(self._live) >= sweep + _SWEEP_LEAVES:
            ops = ["delete"] * sweep  # a clean-up comes when enough znodes have gathered
        if ops.count("delete") > len(self._live) + len(self._live_shared):
            fails = True
        write = self._failing_write if fails else self._write
        parts = [write(op, recorded_parts[op]) for op in ops]
        request = wire.multi((part.op, part.request) for part in parts)
        length = sum(9 + (4 if fails else part.length) for part in parts) + 9
        first = wire.ERROR if fails or not parts else parts[0].op
        return Step(wire.MULTI, request, length, wire.int_(first))

    def _existing(self, data: bytes) -> str:
        """The path of a new znode that each session creates before its first lap."""
        path = f"{_OWN}/existing-{len(self.own):010}"
        self.own.append(_create(path, data))
        return path

    def _data(self, size: int) -> bytes:
        return self._random.randbytes(size).hex()[:size].encode()

    def _draw(self, percentiles: Mapping[str, int]) -> int:
        return percentiles[self._random.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]]

    def _chance(self, some: float, of: float = 1) -> bool:
        return self._random.random() * of < some

    def _sum(self, ops: tuple[str, ...], key: str) -> int:
        return sum(self._operations.get(op, {}).get(key, 0) for op in ops)

    def _succeeded(self, op: str) -> int:
        """The number of these writes that have succeeded, alone or in a multi."""
        one = self._operations.get(op, {})
        parts = self._mix["multi_parts"].get(op, {}).get("count", 0)
        return one.get("count", 0) - sum(one.get("errors", {}).values()) + parts
