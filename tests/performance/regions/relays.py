"""Three observers behind one line: their traffic, and the reads of a client during faults."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import RETRY
from tests.performance.regions.line import HOME, RegionLine, regions
from tests.performance.regions.traffic import LEADER, WITHIN_S, connect, fill, path_of, write
from tests.performance.regions.values import random_values

AWAY = (4, 5, 6)
TREE_BYTES = 10_000_000
WRITES = 5000
CUT_S = 60.0
SESSION_S = 30.0
READ_EVERY_S = 0.01
PAUSE_S = 0.25
"""A longer time between two replies is a pause."""
AFTERWARDS_S = 3.0
SETTINGS = {"initLimit": "30", "observer.maxStaleness": "5m"}
TARGETS = {
    "three observers: traffic of writes, relative to one": ("1.1", lambda zkd, _: zkd <= 1.1),
    "three observers: traffic from empty, relative to one": ("1.1", lambda zkd, _: zkd <= 1.1),
    "election at home: longest gap between reads, s": ("no pause", lambda zkd, _: zkd < PAUSE_S),
    "election at home: lost connections": ("0", lambda zkd, _: zkd == 0),
    "cut: longest gap between reads, s": ("no pause", lambda zkd, _: zkd < PAUSE_S),
    "cut: lost connections": ("0", lambda zkd, _: zkd == 0),
}


async def bytes_from_empty(members: AsyncEnsemble, line: RegionLine, sids: Sequence[int]) -> int:
    """Start these observers at once, and count the bytes on the line until all serve."""
    before = line.carried()
    members.spawn(*sids)
    await members.serving(*sids, within_s=WITHIN_S)
    return line.carried() - before


def bytes_of_writes(
    members: AsyncEnsemble, line: RegionLine, sids: Sequence[int], count: int, nodes: int
) -> float:
    """Set values at home, and count the bytes per write until these observers have them."""
    values = random_values()
    written = [(path_of(n % nodes), next(values)) for n in range(count)]
    written.append((path_of(0), repr(sids).encode()))
    with contextlib.ExitStack() as stack:
        home, *away = (stack.enter_context(connect(members, sid)) for sid in (LEADER, *sids))
        before = line.carried()
        write(home, ((wire.SET_DATA, wire.set_data(path, value, -1)) for path, value in written))
        path, value = written[-1]
        for client in away:
            while wire.buffer(value) not in client.ask(wire.GET_DATA, wire.watched(path)).data:
                time.sleep(0.01)
        carried = line.carried() - before
        for client in (home, *away):
            client.close()
    return carried / len(written)


@dataclass
class Reader:
    """What a client has noticed."""

    read_at: float
    longest_s: float = 0.0
    lost: int = 0


@contextlib.contextmanager
def reading(address: tuple[str, int]) -> Iterator[Reader]:
    """A kazoo client of one server, which reads until the block ends."""
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    client = KazooClient(f"{address[0]}:{address[1]}", timeout=SESSION_S, connection_retry=RETRY)
    client.start(WITHIN_S)
    reader, over = Reader(time.monotonic()), threading.Event()

    def count(state: str) -> None:
        reader.lost += state == KazooState.SUSPENDED

    def read() -> None:
        while not over.wait(READ_EVERY_S):
            with contextlib.suppress(KazooException, client.handler.timeout_exception):
                client.get_async(path_of(0)).get(timeout=1.0)
                now = time.monotonic()
                reader.longest_s, reader.read_at = max(reader.longest_s, now - reader.read_at), now

    client.add_listener(count)
    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield reader
    finally:
        over.set()
        thread.join()
        reader.longest_s = max(reader.longest_s, time.monotonic() - reader.read_at)
        client.remove_listener(count)
        client.stop()
        client.close()


@contextlib.asynccontextmanager
async def noticed(
    members: AsyncEnsemble, fault: str, figures: dict[str, float]
) -> AsyncIterator[None]:
    """Add what a reader at each observer notices of the block, until all observers serve again."""
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(reading(members.address(sid))) for sid in AWAY]
        yield
        await members.leader()
        await members.serving(*AWAY, within_s=WITHIN_S)
        await asyncio.sleep(AFTERWARDS_S)
    figures[f"{fault}: longest gap between reads, s"] = max(one.longest_s for one in readers)
    figures[f"{fault}: lost connections"] = sum(one.lost for one in readers)


async def measure(kind: str, scale: float) -> dict[str, float]:
    figures: dict[str, float] = {}
    async with regions(kind, observers=len(AWAY), settings=SETTINGS) as (members, line):
        await members.start(*HOME[1:])  # so that LEADER is elected
        await members.start(HOME[0])
        nodes = await asyncio.to_thread(fill, members, random_values(), int(TREE_BYTES * scale))
        await members.caught_up(*HOME)
        count = int(WRITES * scale)
        first = await bytes_from_empty(members, line, AWAY[:1])
        await members.stop(AWAY[0])
        members.drop_data(AWAY[0])
        together = await bytes_from_empty(members, line, AWAY)
        three = await asyncio.to_thread(bytes_of_writes, members, line, AWAY, count, nodes)
        await members.stop(*AWAY[1:])
        await members.serving(AWAY[0], within_s=WITHIN_S)
        one = await asyncio.to_thread(bytes_of_writes, members, line, AWAY[:1], count, nodes)
        figures["three observers: bytes per write"] = round(three)
        figures["three observers: traffic of writes, relative to one"] = three / one
        figures["three observers: MB from empty"] = together / 1e6
        figures["three observers: traffic from empty, relative to one"] = together / first
        await bytes_from_empty(members, line, AWAY[1:])
        async with noticed(members, "election at home", figures):
            members.kill(LEADER)
            await asyncio.sleep(AFTERWARDS_S)
        await members.start(LEADER)
        async with noticed(members, "cut", figures):
            line.cut()
            await asyncio.sleep(CUT_S * scale)
            line.heal()
    return figures
