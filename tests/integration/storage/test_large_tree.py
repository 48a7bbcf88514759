"""A start costs what was not flushed, not the tree: a server with a large tree is ready as soon as
one with none.

What it took is printed. Nor does the tree have to fit in memory.
"""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness import servers, wire
from tests.harness.data_files import fill
from tests.harness.waiting import quickest
from tests.harness.wire import RAW_STAT
from zkd.storage.treefile.generation import NodeRow
from zkd.testing.throwaway import Server

READY_S = 5.0
"""Far above what it takes on a quiet machine (0.5 s), far below what reading a large tree would."""
CHILDREN = 1000


def nodes(count: int) -> Iterator[NodeRow]:
    stat = RAW_STAT.pack(1, 1, 1, 1, 0, 0, 0, 0, 100, 0, 1)
    yield "/", b"", bytes(68), None
    yield "/zookeeper", b"", bytes(68), None
    for i in range(count // CHILDREN):
        yield f"/p{i}", b"", bytes(68), None
        for j in range(CHILDREN - 1):
            yield f"/p{i}/n{j}", bytes(100), stat, None


def start(folder: Path, count: int) -> None:
    data = folder / "data"
    data.mkdir()
    began = time.monotonic()
    fill(data, nodes(count))
    filled_s = time.monotonic() - began
    path = f"/p{count // CHILDREN - 1}/n{CHILDREN - 2}"
    with Server({"frontends": "1", "dataDir": str(data)}) as server:
        ready_s = quickest(lambda: started_s(server, path), READY_S)
        size = sum(p.stat().st_size for p in data.glob("tree-*.db"))
        print(
            f"\n{count} znodes ({size >> 20} MiB, written in {filled_s:.0f} s): started, connected "
            f"and read one in {ready_s:.2f} s"
        )
        assert ready_s <= READY_S


def started_s(server: Server, path: str) -> float:
    """How long a start takes until this node is read; then it is written, too."""
    server.stop()
    began = time.monotonic()
    server.start()
    client = wire.Client(server.port)
    assert client.call(wire.GET_DATA, wire.watched(path))[0] == 0
    took_s = time.monotonic() - began
    assert client.call(wire.SET_DATA, wire.set_data(path, b"x", -1))[0] == 0
    client.close()
    return took_s


def test_two_hundred_thousand_znodes_are_no_reason_to_wait(tmp_path: Path) -> None:
    start(tmp_path, 200_000)


@pytest.mark.suite("scale")
def test_ten_million_znodes_are_no_reason_to_wait(tmp_path: Path) -> None:
    start(tmp_path, 10_000_000)


def test_a_tree_of_twice_the_memory_is_served() -> None:
    budget, size = 256 << 20, 500_000
    paths = [f"/n{number:04}" for number in range(2 * budget // size)]

    def value(path: str) -> bytes:
        return random.Random(path).randbytes(size)

    def rows() -> Iterator[NodeRow]:
        yield from nodes(0)
        stat = RAW_STAT.pack(1, 1, 1, 1, 0, 0, 0, 0, size, 0, 1)
        yield from ((path, value(path), stat, None) for path in paths)

    with closing(servers.Server({"frontends": 1})) as server:
        fill(server.data_dir, rows())
        with server.budget(budget) as memory, server, wire.Client(server.port) as client:
            for path in paths:
                assert client.call(wire.GET_DATA, wire.watched(path))[1][4:].startswith(value(path))
            client.ask(wire.SET_DATA, wire.set_data(paths[0], b"changed", -1))
            assert not memory.excess()
