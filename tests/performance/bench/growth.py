"""Does a server stay as fast when its tree grows? The same servers with trees of several sizes.

Each tree is written offline, with the znodes that zkbench would make. All clients use the same
small part of it, so what differs is the size of the rest. The servers are measured in turn.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from tests.harness import wire
from tests.harness.data_files import fill
from tests.harness.servers import folder_for
from tests.harness.wire import RAW_STAT
from tests.performance.bench import servers
from tests.performance.bench.compare import Contender, Row, compare, rate
from tests.performance.bench.generator import Case, Timing
from tests.performance.bench.settling import cpu_s
from tests.runner import markdown
from zkd.base import budget
from zkd.storage.treefile.generation import NodeRow

SIZE = 100
"""Bytes of data of each znode."""
PER_GROUP = 1000
"""Of the znodes in zkbench's tree so many have the same parent."""
HOT = 10_000
"""So many of them are read and written in all trees."""
SLOWER = 0.9
"""Least ratio of the rate with a larger tree to the rate with the smallest."""
START_S = 1.0
SETTINGS = {"frontends": "1", "memory.budget": f"{budget.SMALL_BUDGET >> 20}MB"}
CACHE_BYTES = budget.CACHES.of(budget.SMALL_BUDGET)
BESIDE_CACHE_BYTES = 150 << 20
"""What the processes of a server take beside `cache.bytes`, whatever the tree."""
STARTS = 3
BUSY_SHARE = 0.05
"""A server without clients uses less than this share of a core."""


# -- the tree that zkbench expects ---------------------------------------------------------------


def pattern(words: int) -> int:
    """The random words of zkbench's values (xorshift64*), as one little-endian number."""
    state, found = 0x9E3779B97F4A7C15, 0
    for number in range(words):
        state ^= state >> 12
        state ^= state << 25 & WORD
        state ^= state >> 27
        found |= (state * 0x2545F4914F6CDD1D & WORD) << 64 * number
    return found


WORD = (1 << 64) - 1
WORDS = SIZE // 8
PATTERN = pattern(WORDS)
IN_EACH_WORD = sum(1 << 64 * number for number in range(WORDS))


def value(key: int) -> bytes:
    """The first value of a key: its number, the stamp 0, and the pattern as the key masks it."""
    mask = (key ^ key >> 30) * 0xBF58476D1CE4E5B9 & WORD
    mask = (mask ^ mask >> 27) * 0x94D049BB133111EB & WORD
    masked = PATTERN ^ (mask ^ mask >> 31) * IN_EACH_WORD
    return key.to_bytes(8, "big") + bytes(8) + masked.to_bytes(8 * WORDS, "little")[: SIZE - 16]


def key_path(key: int) -> str:
    return f"/zkbench/keys/{key // PER_GROUP:05}/{key % PER_GROUP:03}"


def znodes(keys: int) -> Iterator[NodeRow]:
    """All znodes of a tree with so many keys."""
    leaf = RAW_STAT.pack(1, 1, 1, 1, 0, 0, 0, 0, SIZE, 0, 1)
    for path in ("/", "/zookeeper", "/zkbench", "/zkbench/keys"):
        yield path, b"", bytes(68), None
    for group in range(-(-keys // PER_GROUP)):
        parent = f"/zkbench/keys/{group:05}"
        yield parent, b"", bytes(68), None
        first = group * PER_GROUP
        for key in range(first, min(first + PER_GROUP, keys)):
            yield f"{parent}/{key - first:03}", value(key), leaf, None


# -- measuring -----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Grown:
    """One server: how many znodes it has, its quickest start, its memory after all runs."""

    znodes: int
    start_s: float
    pss_bytes: int

    @property
    def name(self) -> str:
        return f"{self.znodes:,}"


def started(server: servers.Contestant) -> float:
    """Start it, and read a znode; the seconds until the answer."""
    began = time.monotonic()
    server.spawn()
    while True:
        try:
            client = wire.Client(server.port)
            break
        except ConnectionError:
            assert server.running, server.tail()
            time.sleep(0.002)  # between two tries
    err, _ = client.call(wire.GET_DATA, wire.watched(key_path(0)))
    took_s = time.monotonic() - began
    assert err == 0, err
    client.close()
    return took_s


def rest(server: Contender, within_s: float = math.inf) -> None:
    """Wait until a server is idle: after its first start, it scans the tree for high counters."""
    busy_s, end = BUSY_SHARE * len(server.pids.split(",")), time.monotonic() + within_s
    used_s, before_s = cpu_s(server), -busy_s
    while used_s - before_s >= busy_s and time.monotonic() < end:
        time.sleep(1.0)
        used_s, before_s = cpu_s(server), used_s


@contextmanager
def _running(keys: int) -> Iterator[tuple[Contender, float]]:
    """A server with a tree of this size, and its start time."""
    with folder_for("growth") as folder:
        server = servers.Contestant(folder, SETTINGS, servers.zkd_command())
        fill(folder / "data", znodes(keys))
        times = [started(server)]
        try:
            while len(times) < STARTS:
                server.stop()
                times.append(started(server))
            contender = Contender(f"{keys:,}", server.hosts, str(server.pid), ("--no-setup",))
            rest(contender)
            yield contender, min(times)
        finally:
            server.stop()


def measure(sizes: Sequence[int], timing: Timing, rounds: int) -> tuple[list[Row], list[Grown]]:
    """The cases on a server for each size, in turn. Then the whole tree is read for a while, which
    fills the caches, and the memory is taken."""
    cases = [Case(workload, 64, 1, SIZE, HOT) for workload in ("get", "set")]
    with ExitStack() as stack:
        running = [stack.enter_context(_running(keys)) for keys in sizes]
        contenders = [contender for contender, _ in running]
        compare(contenders, cases, timing, 1)  # fills the caches
        rows = compare(contenders, cases, timing, rounds)
        grown = []
        for keys, (contender, start_s) in zip(sizes, running, strict=True):
            result = contender.run(Case("get", 8, 100, SIZE, keys), Timing(3 * timing.seconds, 0))
            grown.append(Grown(keys, start_s, result.server_pss_kb << 10))
    return rows, grown


# -- the report ----------------------------------------------------------------------------------


def misses(rows: Sequence[Row], grown: Sequence[Grown]) -> list[str]:
    """The targets that were missed, a line each."""
    found = []
    for row in rows:
        for one in grown[1:]:
            ratio = row.ratio(grown[0].name, one.name, rate)
            if ratio is None or ratio.median < SLOWER:
                found.append(f"{row.case} with {one.name} znodes: {ratio} of the rate")
    for one in grown:
        if one.start_s > START_S:
            found.append(f"{one.name} znodes: the start takes {one.start_s:.2f} s")
        if one.pss_bytes > CACHE_BYTES + BESIDE_CACHE_BYTES:
            found.append(f"{one.name} znodes: {one.pss_bytes >> 20} MB of memory")
    return found


def table(rows: Sequence[Row], grown: Sequence[Grown]) -> str:
    """A line for each size; ratios are to the smallest tree."""
    head = ["znodes", "start s", "memory MB"]
    for row in rows:
        head += [f"{row.case.workload} {row.case.conns}x{row.case.depth} ops/s", "ratio (min-max)"]
    lines = []
    for one in grown:
        cells = [one.name, f"{one.start_s:.2f}", str(one.pss_bytes >> 20)]
        for row in rows:
            ratio = row.ratio(grown[0].name, one.name, rate)
            cells += [f"{row.median(one.name, rate):,.0f}", str(ratio or "-")]
        lines.append(cells)
    return markdown(head, lines)


def report(sizes: Sequence[int], timing: Timing, rounds: int) -> tuple[str, int]:
    """The table with the missed targets below, and the number of wrong answers."""
    rows, grown = measure(sizes, timing, rounds)
    missed = misses(rows, grown)
    verdict = "\n".join(f"- missed: {line}" for line in missed) or "All targets are met."
    return f"{table(rows, grown)}\n\n{verdict}", sum(row.bad for row in rows)
