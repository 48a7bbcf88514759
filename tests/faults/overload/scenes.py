"""The scenes. Each one overloads a stage, and fills in its row.

- small-writes, large-writes, small-reads, large-reads: the benchmark's generator measures the
  capacity for values of 100 bytes or 1 MB. Then 150 sessions offer ten times that rate for 15 s,
  without waiting for replies. At the end, they reset their connections and reconnect.
- crowd: 10,000 sessions have an ephemeral znode and a watch each. All members are killed and
  started again. After the sessions have returned, each watch must fire once.
- non-readers: 450 clients ping, but read nothing for 20 s. A third each get replies of 1 MB, events
  of 50 kB, and small events.
- busy-machine: 150 busy processes run beside 150 idle sessions, for at least a minute and until the
  load average is 100. Each has its own scheduler autogroup, as each member has.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from functools import partial
from time import monotonic

from tests.faults.overload import backlogs
from tests.faults.overload.clients import READ, Flooder, NonReader, Session
from tests.faults.overload.stage import Stage
from tests.harness import wire
from tests.harness.process_tree import die_with_parent
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters
from tests.performance.bench import generator

SMALL, LARGE = 100, 1_000_000
FLOOD_S, UNREAD_S = 15, 20
RECURSIVE_WATCH = 1


async def flood(workload: str, size: int, depth: int, stage: Stage) -> None:
    """Ten times the requests that the benchmark's generator gets served with `depth` requests in
    flight on each connection."""
    row, servers = stage.row, ",".join(f"127.0.0.1:{port}" for port in stage.ports)
    case = generator.Case(workload, 12, depth, size, 12)
    stage.bystanders.pause_s = 0.05

    async def capacity() -> float:
        run = partial(generator.run, options=stage.generator_options)
        for seconds in (2, 15):  # a slow machine needs longer
            result = await asyncio.to_thread(run, servers, case, generator.Timing(seconds, 0.5))
            assert not result.bad, f"wrong answers: {result.bad_kinds}"
            if result.ops >= 2 * case.conns * case.depth:
                break
        assert result.ops, "the generator got no replies"
        return result.ops_per_s

    row.before = await capacity()
    [first] = await stage.connect(Session, 1)
    await first.create(READ, size)
    clients = await stage.connect(Flooder, stage.scaled(150))
    stage.sessions += clients
    op, rate = wire.SET_DATA if workload == "set" else wire.GET_DATA, 10 * row.before / len(clients)
    async with stage.overloaded():
        began = monotonic()
        await asyncio.gather(*(one.flood(op, size, rate, stage.scaled(FLOOD_S)) for one in clients))
        served = sum(one.served for one in clients) / (monotonic() - began)
    row.during, row.after = served, await capacity()


async def crowd(stage: Stage) -> None:
    """All members are killed under 10,000 sessions, and started again."""
    clients = await stage.connect(Session, stage.scaled(10_000))
    stage.sessions += clients
    watched = clients[0].path
    await asyncio.gather(*(one.ask(wire.SYNC, wire.text("/")) for one in clients[:3]))
    await asyncio.gather(*(one.ask(wire.GET_DATA, wire.watched(watched, 1)) for one in clients))
    for one in clients:
        one.watches.append(watched)
    stage.row.before = await stage.rate()
    async with stage.overloaded():
        for sid in stage.ensemble.servers:
            stage.ensemble.kill(sid)
        stage.ensemble.start()
        for port in stage.ports:  # blocks the clients, so that all of them return at once
            until(partial(four_letters, port, "ruok"))
        for one in clients:
            one.drop()
    await clients[0].ask(wire.SET_DATA, wire.set_data(watched, b"", -1))
    await until_async(lambda: all(one.events == 1 for one in clients), why="one event for each")
    stage.row.after = await stage.rate()


async def non_readers(stage: Stage) -> None:
    """Clients ask for large replies, large events or small events, and read none of them."""
    [writer] = await stage.connect(Session, 1, LARGE)
    stage.sessions.append(writer)
    long_path = "/" + "x" * 50_000
    await writer.create(long_path)
    requests = [
        (wire.GET_DATA, wire.watched(writer.path), 1000),
        (wire.ADD_WATCH, wire.text(long_path) + wire.int_(RECURSIVE_WATCH), 1),
        (wire.ADD_WATCH, wire.text("/own") + wire.int_(RECURSIVE_WATCH), 1),
    ]
    clients = await stage.connect(NonReader, stage.scaled(450))
    stage.row.before = await stage.rate()
    async with stage.overloaded():
        for number, one in enumerate(clients):
            one.stop_reading(*requests[number // 3 % 3])
        end = monotonic() + stage.scaled(UNREAD_S)
        while monotonic() < end:
            await writer.ask(wire.SET_DATA, wire.set_data(long_path, b"", -1))
        for one in clients:
            one.end()
    stage.row.after = await stage.rate()


async def busy_machine(stage: Stage) -> None:
    """Busy processes run until the load average is 100. That takes 150 of them about a minute."""
    stage.sessions += await stage.connect(Session, stage.scaled(150))
    stage.row.before = await stage.rate()
    async with stage.overloaded():
        with contextlib.ExitStack() as stack:
            busy = []
            for _ in range(stage.scaled(150)):
                process = subprocess.Popen(
                    ["sh", "-c", "read go; while :; do :; done"],
                    stdin=subprocess.PIPE,
                    start_new_session=True,  # in one autogroup, all would count as one process
                    preexec_fn=die_with_parent,
                )
                busy.append(stack.enter_context(process))
            for process in busy:
                stack.callback(process.kill)
                process.stdin.close()
            await asyncio.sleep(stage.scaled(60))
            await until_async(lambda: os.getloadavg()[0] >= 100 * stage.scale, 60, os.getloadavg)
    stage.row.after = await stage.rate()


SCENES = {
    "small-writes": partial(flood, "set", SMALL, 250),
    "large-writes": partial(flood, "set", LARGE, 1),
    "small-reads": partial(flood, "get", SMALL, 2000),
    "large-reads": partial(flood, "get", LARGE, 2),
    "crowd": crowd,
    "non-readers": non_readers,
    "busy-machine": busy_machine,
    **backlogs.SCENES,
}
