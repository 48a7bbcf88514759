"""The bytes that writes cause on the line, and the time in which an empty observer gets a tree."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator
from itertools import islice

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.performance.regions.line import HOME, RegionLine, regions
from tests.performance.regions.values import json_values, random_values

TREE_BYTES = 100_000_000
"""The sum of all values in the tree."""
PACES = {"streamed": (5000, 0.0), "one at a time": (1000, 0.02), "far apart": (200, 0.1)}
"""The number of writes, and the pause after each. Without a pause, UNDER_WAY are sent at a time."""
IDLE_S = 20.0
UNDER_WAY = 100
LEADER, OBSERVER = 3, 4
WITHIN_S = 600.0
SETTINGS = {"initLimit": "150"}
"""Apache ZooKeeper needs an initLimit that covers the whole transfer."""
TARGETS = {
    "JSON: bytes per write, streamed": ("a third", lambda zkd, apache: zkd <= apache / 3),
    "JSON: bytes per write, one at a time": ("a third", lambda zkd, apache: zkd <= apache / 3),
    "JSON: seconds from empty": ("half", lambda zkd, apache: zkd <= apache / 2),
}


def connect(members: AsyncEnsemble, sid: int) -> wire.Client:
    host, port = members.address(sid)
    return wire.Client(port, WITHIN_S, host)


def write(client: wire.Client, requests: Iterable[tuple[int, bytes]]) -> None:
    """Send the requests, UNDER_WAY at a time."""
    waiting = 0
    for op, body in requests:
        client.begin(op, body)
        waiting += 1
        if waiting == UNDER_WAY:
            assert client.next().err == 0
            waiting -= 1
    for _ in range(waiting):
        assert client.next().err == 0


def path_of(number: int) -> str:
    return f"/group-{number % 100}/item-{number}"


def fill(members: AsyncEnsemble, values: Iterator[bytes], size: int) -> int:
    """Create znodes until their values have `size` bytes; their number."""
    count = 0

    def creates() -> Iterator[tuple[int, bytes]]:
        nonlocal count, size
        while size > 0:
            batch = list(enumerate(islice(values, 50), count))
            count += len(batch)
            size -= sum(len(value) for _, value in batch)
            bodies = [wire.create(path_of(number), value, wire.OPEN, 0) for number, value in batch]
            yield wire.MULTI, wire.multi((wire.CREATE, body) for body in bodies)

    with connect(members, LEADER) as client:
        for group in range(100):
            client.ask(wire.CREATE, wire.create(f"/group-{group}", b"", wire.OPEN, 0))
        write(client, creates())
        client.close()
    return count


def idle_bytes_per_s(line: RegionLine) -> float:
    """The traffic of heartbeats and keep-alive probes. The first period is for earlier work."""
    time.sleep(IDLE_S)
    before = line.carried()
    time.sleep(IDLE_S)
    return (line.carried() - before) / IDLE_S


def bytes_per_write(
    members: AsyncEnsemble, line: RegionLine, values: Iterator[bytes], nodes: int
) -> dict[str, float]:
    """Set values at home, and count the bytes on the line until the observer has them. The bytes
    that an idle ensemble sends in the same time are a figure of their own, and are subtracted."""
    idle = idle_bytes_per_s(line)
    figures: dict[str, float] = {"bytes per second, idle": round(idle)}
    for name, (count, pause_s) in PACES.items():
        written = [(path_of(n * 7919 % nodes), next(values)) for n in range(count)]
        requests = [(wire.SET_DATA, wire.set_data(path, value, -1)) for path, value in written]
        with connect(members, LEADER) as home:
            before, began = line.carried(), time.monotonic()
            if not pause_s:
                write(home, requests)
            else:
                for request in requests:
                    home.ask(*request)
                    time.sleep(pause_s)
            home.close()
        with connect(members, OBSERVER) as away:  # its session follows the writes in the stream
            path, value = written[-1]
            assert away.ask(wire.GET_DATA, wire.watched(path)).data.startswith(wire.buffer(value))
            carried = line.carried() - before - idle * (time.monotonic() - began)
            away.close()
        figures[f"bytes per write, {name}"] = round(carried / count)
        figures.setdefault("bytes per value", sum(len(value) for _, value in written) // count)
    return figures


async def measure(kind: str, scale: float) -> dict[str, float]:
    figures = {}
    for name, values in (("JSON", json_values()), ("random", random_values())):
        async with regions(kind, settings=SETTINGS) as (members, line):
            await members.start(*HOME[1:])  # so that LEADER is elected
            await members.start(HOME[0])
            nodes = await asyncio.to_thread(fill, members, values, int(TREE_BYTES * scale))
            await members.caught_up(*HOME)
            before, began = line.carried(), time.monotonic()
            members.spawn(OBSERVER)
            await members.serving(OBSERVER, within_s=WITHIN_S)
            found = {
                "seconds from empty": round(time.monotonic() - began, 1),
                "MB from empty": (line.carried() - before) / 1e6,
            }
            found |= await asyncio.to_thread(bytes_per_write, members, line, values, nodes)
            figures |= {f"{name}: {what}": figure for what, figure in found.items()}
    return figures
