"""The load of the nemesis: the load on ensembles with many more writes, and with locks, sets that
require a version, reads after sync, and a client that lets its sessions expire.

`ResidentLoad` adds clients that stay at one member, so that every member has each kind of session.
`SteadyLoad` is the load of the scenes, whose clients only write, at a fixed rate.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass, replace

from tests.faults.chaos.client import Client, is_lost
from tests.faults.chaos.history import Mark, Note, Op
from tests.faults.chaos.load import SETUP_CLIENT, VISITORS, Shape, Worker
from tests.integration.ensembles.load import SERVED_WITHIN_S, EnsembleLoad

SHAPE = Shape(clients=5, timeout_ms=10_000, pace_s=0.15, crowd=100)
RESIDENT_SHAPE = Shape(clients=3, timeout_ms=10_000, pace_s=0.4, crowd=100)
BURST = 32
"""Writes that a client sends together. Servers commit them together, which costs far less."""
SLEEPER = VISITORS
"""The number of the client that falls silent while it holds the lock. Visitors follow it."""
RESIDENTS = 1000
"""The numbers of the residents begin here."""
RESIDENT_RETRY_S = 0.2
WRITES_PER_S = 10
"""Of each client of a `SteadyLoad`."""
LOOK_AGAIN_S = 1.0
"""A client that waits for the lock lists it this often without an event: its watch may have ended
with its session."""


@dataclass
class NemesisLoad(EnsembleLoad):
    """Each client sends `burst` writes, and pauses for about `shape.pace_s`."""

    shape: Shape = SHAPE
    short_timeout_ms: int = 3_000
    """The session timeout of the sleeper and of the visitors, whose sessions are to expire."""
    burst: int = BURST

    def __post_init__(self) -> None:
        super().__post_init__()
        self.counters = (f"{self.top}/c0", f"{self.top}/c1")
        """The registers that are set on the condition of a version."""
        self.lock = f"{self.top}/lock"
        self.folders: tuple[str, ...] = (self.ephemeral, self.lock)
        """The folders with ephemeral znodes."""
        self.fenced = f"{self.top}/fenced"
        """The register that the holder of the lock writes."""
        self.readable = (*self.registers, *self.group, *self.counters, self.fenced)
        self._sleeper: Client | None = None

    def client(self, number: int) -> Client:
        client = super().client(number)
        if SLEEPER <= number < SETUP_CLIENT:
            client.timeout_ms = self.short_timeout_ms
        return client

    def permanent(self) -> tuple[str, ...]:
        return (*super().permanent(), *self.counters, self.lock, self.fenced)

    def workers(self) -> list[Worker]:
        return [self._burster, self._counter, self._creator, self._lister, self._locker]

    def work(self) -> None:
        super().work()
        self._sleeper = self.client(SLEEPER)
        self._workers.append(asyncio.create_task(self._sleep_with_lock(self._sleeper)))

    async def stop(self) -> None:
        await super().stop()
        if self._sleeper is not None:
            await self._sleeper.stop()

    async def read_after_sync(self, client: Client, path: str) -> Op:
        """Read a register as of now; the sync instead, if that has failed."""
        sync = await client.sync(path)
        return await client.get(path, synced=sync.called) if sync.answered else sync

    async def _read_any_after_sync(self, client: Client) -> None:
        await self.read_after_sync(client, self.random.choice(self.readable))

    async def _pipeline(self, client: Client) -> None:
        """Sends a set, a sync, a read and another set on one connection, without waiting."""
        first, read, last = self.random.choices(self.registers, k=3)
        await client.attached.wait()
        await asyncio.gather(
            client.set(first, self.value(client)),
            client.sync(read),
            client.get(read, synced=self.history.tick()),
            client.set(last, self.value(client)),
        )

    # -- registers -----------------------------------------------------------------------------

    async def _burster(self, client: Client) -> None:
        """Writes, and among them a multi and reads with and without a watch or a sync."""
        choice = self.random.choice
        while not self.stopping:
            paths = self.random.choices(self.registers, k=self.burst)
            calls: list[Awaitable[object]] = [
                client.set(path, self.value(client)) for path in paths
            ]
            calls += [
                client.multi(self.group, self.value(client)),
                client.get(choice(self.readable), watch=True),
                client.get(choice(self.readable)),
                choice((self._pipeline, self._read_any_after_sync))(client),
            ]
            self.random.shuffle(calls)
            await asyncio.gather(*calls)
            await self._pause()

    async def _counter(self, client: Client) -> None:
        """Reads a counter, and sets it if no other client has done so since."""
        while not self.stopping:
            read = await self.read_after_sync(client, self.random.choice(self.counters))
            if read.answered:
                await client.set(read.path, self.value(client), read.states[0].version)
            await self._pause(2)

    # -- the lock ------------------------------------------------------------------------------

    async def _locker(self, client: Client) -> None:
        while not self.stopping:
            if lock := await self._acquire(client, self.lock):
                await self._write_fenced(client, lock)
                await self._pause()
                await self._write_fenced(client, lock)
                await client.delete(lock)
                if self.random.random() < 0.25:
                    await self._write_fenced(client, lock)
            await self._pause(2)

    async def _acquire(self, client: Client, lock: str) -> str:
        """The recipe: create a sequential ephemeral znode, and wait until it is the first. Returns
        its path, or "" if the attempt has failed. Removes what earlier attempts have left."""
        own = f"l{client.number}."
        made = await client.create(
            f"{lock}/l{self.value(client)}-", sequential=True, ephemeral=True
        )
        name = made.created.rpartition("/")[2]
        while made.answered and client.session == made.session and not self.stopping:
            listing = await client.list(lock, watch=True)
            if not listing.answered or client.session != made.session:
                continue
            if name == min(listing.names, key=lambda one: one[-10:], default=""):
                client.holds(made.created)
                return made.created
            for left in sorted(listing.names - {name}):
                if left.startswith(own):
                    await client.delete(f"{lock}/{left}")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_AGAIN_S):
                    while client.watches(lock):
                        await client.notified.wait()
                        client.notified.clear()
        return ""

    async def _write_fenced(self, client: Client, lock: str) -> None:
        await client.multi((self.fenced,), self.value(client), guard=lock)

    async def _sleep_with_lock(self, client: Client) -> None:
        """Writes for a while, takes the lock, is silent for less or more than its session timeout,
        and then writes as if it still held the lock."""
        await client.start()
        while not self.stopping:
            name = f"{self.ephemeral}/s{self.value(client)}-"
            own = await client.create(name, sequential=True, ephemeral=True)
            until = time.monotonic() + client.timeout_ms / 1000
            while time.monotonic() < until and not self.stopping:
                await client.set(self.registers[0], self.value(client))
                await self._pause()
            if lock := await self._acquire(client, self.lock):
                await self._write_fenced(client, lock)
                await self._be_silent(client, self.random.uniform(0.2, 2.0))
                await self._write_fenced(client, lock)
                await client.delete(lock)
            if own.answered and own.session == client.session:
                await client.delete(own.created)
        await client.close()

    async def _be_silent(self, client: Client, timeouts: float) -> None:
        until = time.monotonic() + timeouts * client.timeout_ms / 1000
        client.silent = True
        client.drop()
        while time.monotonic() < until and not self.stopping:
            await asyncio.sleep(self.shape.pace_s)
        client.silent = False

    # -- the end -------------------------------------------------------------------------------

    async def come_to_rest(self, within_s: float = SERVED_WITHIN_S) -> None:
        """End all operations under way, and give the sessions that have ended the time to expire.
        Each client then reads all there is, and shows by a write that its session still lives."""
        await self.finish(within_s)
        with contextlib.suppress(TimeoutError):  # the checker names the znodes that stay
            async with asyncio.timeout(within_s / 2):
                await self._until_expired()
        self.history.marks.append(Mark(Note.AT_REST, self.history.tick(), time.monotonic()))
        await super().come_to_rest(within_s)
        await self.served(within_s)

    async def _until_expired(self) -> None:
        owners = {op.path: op.session for op in self.history.ops if op.ephemeral}
        client = self.clients[0]
        while True:
            await self.synced(client)
            listings = [await client.list(folder) for folder in self.folders]
            found = {owners.get(f"{op.path}/{name[:-10]}") for op in listings for name in op.names}
            living = {one.session for one in self.clients}
            if all(op.answered for op in listings) and found - {None} <= living:
                return
            await asyncio.sleep(self.shape.pace_s)

    async def _audit(self, client: Client) -> None:
        await super()._audit(client)
        while is_lost(await client.list(self.lock)):
            pass
        for path in self.readable:
            while is_lost(await self.read_after_sync(client, path)):
                pass


@dataclass
class ResidentLoad(NemesisLoad):
    """Each member has a writer, which owns no ephemeral znode, and a keeper, which holds a lock
    with a short session. Each address in `observers` also has a reader and a guest."""

    burst: int = 8
    observers: Sequence[tuple[str, int]] = ()

    def __post_init__(self) -> None:
        super().__post_init__()
        self.latches = [f"{self.top}/latch{index}" for index in range(len(self.addresses))]
        self.folders += tuple(self.latches)
        self._numbers = itertools.count(RESIDENTS)
        self._short: list[Client] = []

    def permanent(self) -> tuple[str, ...]:
        return (*super().permanent(), *self.latches)

    def work(self) -> None:
        super().work()
        jobs = []
        for index, address in enumerate(self.addresses):
            jobs.append(self._write(self._resident(address, short=False)))
            jobs.append(self._keep(self._resident(address, short=True), index))
        for address in self.observers:
            jobs.append(self._read(self._resident(address, short=False)))
            jobs.append(self._stay_as_guest(self._resident(address, short=True)))
        self._workers += map(asyncio.create_task, jobs)

    def _resident(self, address: tuple[str, int], *, short: bool) -> Client:
        client = self.client(next(self._numbers))
        client.addresses, client.retry_s = [address], RESIDENT_RETRY_S
        if short:
            client.timeout_ms = self.short_timeout_ms
        (self._short if short else self.clients).append(client)
        return client

    async def stop(self) -> None:
        await super().stop()
        await asyncio.gather(*(client.stop() for client in self._short))

    async def _write(self, client: Client) -> None:
        await client.start()
        while not self.stopping:
            await self._pipeline(client)
            await asyncio.sleep(self.random.uniform(0, self.shape.pace_s))

    async def _read(self, client: Client) -> None:
        await client.start()
        await self.synced(client)
        while not self.stopping:
            await client.get(self.random.choice(self.readable), watch=self.random.random() < 0.5)
            await self._pause()

    async def _stay_as_guest(self, client: Client) -> None:
        """Mostly reads. Its session expires in a long cut, and `maxStaleness` restores it."""
        await client.start()
        await self.synced(client)
        while not self.stopping:
            await client.get(self.random.choice(self.readable), watch=True)
            if self.random.random() < 0.1:
                await self._pipeline(client)
            await self._pause()
        await client.close()

    async def _keep(self, client: Client, index: int) -> None:
        """Holds the latch of its member, and waits for the latch of the member before."""
        await client.start()
        await asyncio.gather(
            self._hold(client, self.latches[index]), self._wait_for(client, self.latches[index - 1])
        )
        await client.close()

    async def _hold(self, client: Client, latch: str) -> None:
        while not self.stopping:
            if await self._acquire(client, latch):
                session = client.session
                while client.session == session and not self.stopping:
                    await client.get(self.registers[0])
                    await self._pause()

    async def _wait_for(self, client: Client, latch: str) -> None:
        while not self.stopping:
            if lock := await self._acquire(client, latch):
                await client.delete(lock)
            await self._pause()


@dataclass
class SteadyLoad(NemesisLoad):
    """One client begins on each member for each session timeout. A client has one write in flight,
    and does not make up for the writes that it has missed."""

    timeouts_ms: Sequence[int] = ()
    value_bytes: int = 0

    def __post_init__(self) -> None:
        self.shape = replace(self.shape, clients=len(self.addresses) * len(self.timeouts_ms))
        super().__post_init__()

    def client(self, number: int) -> Client:
        client = super().client(number)
        if number < self.shape.clients:
            client.timeout_ms = self.timeouts_ms[number // len(self.addresses)]
        return client

    def value(self, client: Client) -> str:
        """The padding is random, so that no compression makes the packets small."""
        return f"{super().value(client)} {self.random.randbytes(self.value_bytes // 2).hex()}"

    def work(self) -> None:
        self._workers += (asyncio.create_task(self._write(client)) for client in self.clients)

    async def _write(self, client: Client) -> None:
        due = time.monotonic() + self.random.random() / WRITES_PER_S
        while not self.stopping:
            await asyncio.sleep(due - time.monotonic())
            await client.set(self.registers[client.number], self.value(client))
            due = max(due + 1 / WRITES_PER_S, time.monotonic())
