"""The scenes in which more values of 1 MB wait for a member than its memory can hold.

- catch-up: a follower is stopped while 2,000 znodes get 1 MB each. It returns while they are
  overwritten at 15 MB/s. The leader chooses between a DIFF and a snapshot.
- catch-up-diff: the same, but the leader keeps its whole log and must send a DIFF.
- snapshot: a follower without data joins a tree of 600 MB that is overwritten at 15 MB/s.
- frozen-follower, frozen-leader: each process of a member in that role is frozen in turn for
  `syncLimit`. The other members' clients offer 50 MB/s to 500 znodes.
- unread-values: 1,000 clients of one follower each request 20 of 250 values, and read nothing for
  15 s.
- pipelined-values: 1,000 clients of one follower each offer two writes a second for 15 s, and wait
  for no reply.

The first three scenes raise `initLimit` to six minutes. With `--apache`, the leader has no budget,
and its heap may grow to 14 GB.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import zlib
from collections import deque
from collections.abc import AsyncIterator, Sequence
from functools import partial
from time import monotonic

from tests.faults.overload.clients import NOISE, Flooder, NonReader, Session
from tests.faults.overload.stage import DEFAULTS, Stage
from tests.harness import wire
from tests.harness.ensemble import wipe
from tests.harness.process_tree import still
from tests.harness.waiting import until_async
from tests.harness.words import four_letters_async

SYNC_LIMIT_S = DEFAULTS["syncLimit"] * DEFAULTS["tickTime"] / 1000
JOIN_WITHIN_S = 360
WRITERS = 6


async def _store(stage: Stage, session: Session, path: str) -> None:
    value = random.randbytes(8) + NOISE[8:]
    await session.ask(wire.SET_DATA, wire.set_data(path, value, -1))
    stage.values[path] = zlib.crc32(value)


async def _fill(stage: Stage, paths: Sequence[str], writers: int = WRITERS) -> None:
    """Write 1 MB to each path, as fast as the leader takes it."""

    async def write(session: Session, own: Sequence[str]) -> None:
        for path in own:
            await _store(stage, session, path)
        session.end()

    sessions = await stage.connect(Session, writers, sids=[3])
    await asyncio.gather(*(write(one, paths[at::writers]) for at, one in enumerate(sessions)))


@contextlib.asynccontextmanager
async def _writing(
    stage: Stage, paths: Sequence[str], mb_per_s: int, spared: int
) -> AsyncIterator[None]:
    """Overwrite the paths in turn during the context, through the members other than `spared`."""
    waiting, began, written, is_over = deque(paths), monotonic(), 0, False

    async def write(session: Session) -> None:
        nonlocal written
        while not is_over:
            if not waiting or written > (monotonic() - began) * stage.scaled(mb_per_s):
                await asyncio.sleep(0.05)
                continue
            written += 1
            await _store(stage, session, path := waiting.popleft())
            waiting.append(path)
        session.end()

    sessions = await stage.connect(Session, WRITERS, sids=sorted({1, 2, 3} - {spared}))
    writers = [asyncio.create_task(write(one)) for one in sessions]
    yield
    is_over, seconds = True, monotonic() - began
    stage.notes.append(f"    load: {written / seconds:.0f} MB/s for {seconds:.0f} s")
    await asyncio.gather(*writers)


@contextlib.asynccontextmanager
async def _scene(stage: Stage, znodes: int) -> AsyncIterator[list[str]]:
    """Create empty znodes, and measure the scene inside the context. The members first take a few
    large values, one at a time, so that the baseline is the memory of a server in use."""
    stage.bystanders.pause_s = 0.05
    paths = [f"/large-{number}" for number in range(stage.scaled(znodes))]
    [session] = await stage.connect(Session, 1, sids=[3])
    await asyncio.gather(*map(session.create, paths))
    session.end()
    await _fill(stage, paths[:3] * 3, writers=1)
    stage.row.before = await stage.rate()
    async with stage.shrinking(), stage.overloaded():
        yield paths
    stage.row.after = await stage.rate()


async def rejoin(missed_mb: int, mb_per_s: int, expected: str, stage: Stage) -> None:
    """Member 1 misses writes, and returns under load. `expected` is DIFF or SNAP, or empty if the
    leader may choose. For SNAP, the member loses its data."""
    server = stage.ensemble.servers[1]
    [bystander] = (one for one in stage.bystanders.sessions if one.port == server.port)

    async def follows() -> bool:
        return "Mode: follower" in await four_letters_async(server.address, "srvr", 1.0)

    async with _scene(stage, missed_mb) as paths:
        bystander.port = stage.ports[1]  # its session would expire
        await asyncio.to_thread(server.stop)
        if expected == "SNAP":
            wipe(server, 1)
        await _fill(stage, paths)
        logged = len(server.log.read_text())
        async with _writing(stage, paths, mb_per_s, spared=1):
            server.spawn()
            try:
                await until_async(follows, JOIN_WITHIN_S, "member 1 follows")
            finally:
                kinds = re.findall(r"synchronising .*by=(\w+)", server.log.read_text()[logged:])
                stage.notes.append(f"member 1 synchronized by {', '.join(kinds)}")
            async with asyncio.timeout(JOIN_WITHIN_S):
                [returned] = await stage.connect(Session, 1, sids=[1])
            stage.sessions.append(returned)
        if expected and kinds[0] != expected:
            stage.row.faults.append(f"the leader sent no {expected}")


async def frozen(role: str, stage: Stage) -> None:
    """Each process of a member in this role stands still for syncLimit, under large writes."""
    ensemble, stage.freezes = stage.ensemble, True
    async with _scene(stage, 500) as paths:
        for name in sorted(ensemble.servers[3 if role == "leader" else 1].parts):
            await asyncio.to_thread(ensemble.all_serve)
            sid = min(sid for sid in ensemble.servers if ensemble.role(sid) == role)
            stage.notes.append(f"{name} of member {sid} is frozen")
            async with _writing(stage, paths, 50, spared=sid):
                with still(ensemble.servers[sid], name):
                    await asyncio.sleep(SYNC_LIMIT_S * min(1, stage.scale))
            await stage.normal()


async def unread_values(stage: Stage) -> None:
    """1,000 clients of member 1 ask for large values, and read none of them."""
    async with _scene(stage, 250) as paths:
        await _fill(stage, paths)
        clients = await stage.connect(NonReader, stage.scaled(1000), sids=[1])
        for one in clients:
            for path in random.choices(paths, k=20):
                one.stop_reading(wire.GET_DATA, wire.watched(path), 1)
        await asyncio.sleep(stage.scaled(15))
        for one in clients:
            one.end()


async def pipelined_values(stage: Stage) -> None:
    """1,000 clients of member 1 send large writes, and wait for no reply."""
    async with _scene(stage, 0):
        clients = await stage.connect(Flooder, stage.scaled(1000), sids=[1])
        stage.sessions += clients
        async with asyncio.TaskGroup() as floods:
            for one in clients:
                floods.create_task(one.flood(wire.SET_DATA, len(NOISE), 2, float("inf")))
                await asyncio.sleep(0)  # filling gigabytes of buffers must not delay the pings
            await asyncio.sleep(stage.scaled(15))
            for one in clients:
                one.stops = True


REPLICATION = {
    "catch-up": partial(rejoin, 2000, 15, ""),
    "catch-up-diff": partial(rejoin, 2000, 15, "DIFF"),
    "snapshot": partial(rejoin, 600, 15, "SNAP"),
    "frozen-follower": partial(frozen, "follower"),
    "frozen-leader": partial(frozen, "leader"),
}
SCENES = REPLICATION | {"unread-values": unread_values, "pipelined-values": pipelined_values}
_TIME_TO_JOIN = {"initLimit": JOIN_WITHIN_S * 1000 // DEFAULTS["tickTime"]}
_WHOLE_LOG = {"commitLogCount": 100_000, "snapshotSizeFactor": 0, "txnLogSizeLimitInKb": 16 << 20}
SETTINGS = {
    "catch-up": _TIME_TO_JOIN,
    "catch-up-diff": _TIME_TO_JOIN | _WHOLE_LOG,
    "snapshot": _TIME_TO_JOIN,
}
