"""The small machine: a load that would overflow its memory and its volume, and their checks.

Each member has a budget of 512 MB and a volume of 300 MB. Neither the volume's image nor commands
such as `zkd backup` count as its memory. Six further clients offer 15 MB/s to 36 znodes, in values
of 2 kB to 1 MB that hardly compress. These checks follow each episode:

- memory: the kernel has killed no process, and no member's proportional set size has exceeded the
  budget.
- disk: each volume has kept 1 MiB free, unless disk-full has struck it in this or the previous
  episode.
- registers: a large znode has its last acknowledged value, or an intact value of a later version.
- answers: no large write is refused, unless a fault of the disk explains it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import shutil
import time
from collections.abc import Iterator, Sequence

from tests.faults.chaos.client import Client, is_lost
from tests.faults.chaos.history import History, Op
from tests.faults.nemesis import errors
from tests.faults.nemesis.plan import Fault
from tests.faults.nemesis.site import Site

WRITERS, ZNODES_EACH = 6, 6
BYTES_PER_S = 15_000_000
SIZES = (2_000, 20_000, 200_000, 1_000_000, 1_000_000, 1_000_000)
NO_ROOM_BYTES = 1 << 20
"""A volume with less free space has run out."""
_TIMEOUT_MS = 20_000
_NOISE = random.Random(0).randbytes(2 * max(SIZES)).translate(bytes(range(128)) * 2).decode()


def _value(offset: int, size: int) -> str:
    """A text that hardly compresses, and whose beginning determines the rest."""
    return f"{offset} {size} {_NOISE[offset : offset + size]}"


class SmallMachines:
    """Writers of large values, each with znodes of its own. A history of such values would not fit
    in memory, so each writer checks its answers at once."""

    def __init__(self, site: Site, seed: int) -> None:
        self._site = site
        self._random = random.Random(seed)
        self._tasks: list[asyncio.Task[None]] = []
        self._is_over = False
        self._found: set[tuple[str, str]] = set()
        self._free: dict[int, int] = {}
        """The least free bytes of each member's volume since the last check."""
        self._least_free: list[int] = []
        self._written = 0

    def start(self) -> None:
        jobs = [self._watch_volumes(), *map(self._write, range(WRITERS))]
        self._tasks = [asyncio.create_task(job) for job in jobs]

    async def finish(self) -> None:
        """End the writes, and read every znode."""
        self._is_over = True
        await asyncio.gather(*self._tasks)

    async def _watch_volumes(self) -> None:
        while not self._is_over:
            for sid in self._site.places:
                with contextlib.suppress(OSError):  # the disk has failed
                    free = shutil.disk_usage(self._site.volume(sid)).free
                    self._free[sid] = min(free, self._free.get(sid, free))
            await asyncio.sleep(0.1)

    async def _write(self, number: int) -> None:
        site, choice = self._site, self._random.choice
        client = Client(number, site.load_addresses(), History(), _TIMEOUT_MS, tls=site.tls)
        known = {f"/large-{number}-{index}": (0, "") for index in range(ZNODES_EACH)}
        await client.start()
        try:
            for path in known:
                while is_lost(made := await client.create(path)) or made.err == errors.NO_SPACE:
                    pass
            while not self._is_over:
                path, size = choice(list(known)), choice(SIZES)
                due = time.monotonic() + size * WRITERS / BYTES_PER_S
                await self._read(client, path, *known[path])
                value = _value(self._random.randrange(max(SIZES)), size)
                if self._has_succeeded(op := await client.set(path, value)):
                    known[path] = op.states[0].version, value
                    self._written += size
                client.history.ops.clear()
                await asyncio.sleep(due - time.monotonic())
            for path, last in known.items():
                await self._read(client, path, *last)
            await client.close()
        finally:
            await client.stop()

    async def _read(self, client: Client, path: str, version: int, value: str) -> None:
        """Compare a znode with its last acknowledged write. An unanswered one may have followed."""
        while is_lost(op := await client.get(path)):
            pass
        if self._has_succeeded(op):
            [state] = op.states
            if state.version > version:
                with contextlib.suppress(ValueError, TypeError):
                    value = _value(*map(int, state.value.split(" ", 2)[:2]))
            if state.version < version or state.value != value:
                text = f"{path} has wrong data at version {state.version}, after version {version}"
                self._found.add(("registers", text))

    def _has_succeeded(self, op: Op) -> bool:
        if op.err and not is_lost(op):
            self._found.add(("answers", f"{op.kind.value} of a large value: error {op.err}"))
        return op.answered

    def violations(self, faults: Sequence[Fault]) -> Iterator[tuple[str, str]]:
        """The checks that have failed since the last call, with their texts. `faults` are the
        faults that can still have an effect."""
        found, self._found, frees, self._free = self._found, set(), self._free, {}
        yield from (one for one in sorted(found) if not errors.may_refuse(one[1], faults))
        for sid, budget in self._site.budgets.items():
            if excess := budget.excess():
                yield "memory", f"member {sid} had {excess}; {budget}"
        for sid, free in frees.items():
            if not errors.is_filled(sid, faults):
                self._least_free.append(free)
                if free < NO_ROOM_BYTES:
                    yield "disk", f"member {sid} has filled its volume: {free} bytes were free"

    def __str__(self) -> str:
        largest = max(self._site.budgets.values(), key=lambda budget: budget.peak)
        free = min(self._least_free, default=0) >> 20
        return f"{self._written >> 20:,} MiB of large values, at least {free} MiB free, {largest}"
