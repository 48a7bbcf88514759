"""The ensemble of a scene, its bystanders, and the checks that all scenes share."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import threading
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from time import monotonic
from typing import TypeVar

from tests.faults.overload.clients import LOGIN, Session
from tests.harness import wire
from tests.harness.certificates import Authority
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import descendants, name_of
from tests.harness.waiting import until_async
from tests.harness.words import four_letters, last_zxid
from tests.integration.directories import pss_bytes

DEFAULTS = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "maxClientCnxns": 60}
"""In place of the harness's settings for quick tests."""
SERVER_MB = 80 + 256
CLIENT_MB, TLS_MB = 4 / 1024, 30 / 1024
"""An idle server with full caches, and an idle client: a little below docs/performance.md."""
NORMAL_S = 0.25
"""Service is normal when each bystander's write takes less than this."""
RECOVER_WITHIN_S = 60
AT_ONCE = 200
Kind = TypeVar("Kind", bound=Session)


@dataclass
class Row:
    """The result of a scene."""

    name: str
    before: float = 0
    during: float = 0
    after: float = 0
    wait_s: float = 0
    losses: int = 0
    elections: int = 0
    peak_mb: float = 0
    bound_mb: float = 0
    recover_s: float = 0
    faults: list[str] = field(default_factory=list)

    HEAD = (
        "| Scene | Requests/s before | During | After | Bystander's longest wait "
        "| Lost connections | Elections | Peak memory (bound) | Recovery | Result |\n"
        "|---|---:|---:|---:|---:|---:|---:|---:|---:|---|"
    )

    def __str__(self) -> str:
        return (
            f"| {self.name} | {self.before:,.0f} | {self.during:,.0f} | {self.after:,.0f} "
            f"| {self.wait_s:.1f} s | {self.losses:,} | {self.elections} "
            f"| {self.peak_mb:,.0f} MiB ({self.bound_mb:,.0f}) | {self.recover_s:.1f} s "
            f"| {'; '.join(self.faults) or 'passed'} |"
        )


class Bystanders(threading.Thread):
    """A client on each member that writes and waits for the reply. They have their own event loop,
    so that they do not wait for the load's."""

    def __init__(self, ports: Sequence[int], tls: ssl.SSLContext | None) -> None:
        super().__init__(daemon=True)
        self.sessions: list[Session] = []
        self.pause_s = self.longest_s = 0.0
        self.normal_at = dict.fromkeys(ports, 0.0)
        """When the last write that took a normal time was sent to each member."""
        self.ended = False
        self._tls = tls

    def run(self) -> None:
        asyncio.run(self._run())

    async def _run(self) -> None:
        writing = [asyncio.create_task(self._write(port)) for port in self.normal_at]
        await until_async(lambda: self.ended or any(one.done() for one in writing), float("inf"))

    async def _write(self, port: int) -> None:
        session = Session(port, self._tls)
        await session.create(session.path, 0, wire.EPHEMERAL)
        self.sessions.append(session)
        while True:
            began = monotonic()
            await session.ask(wire.SET_DATA, wire.set_data(session.path, bytes(100), -1))
            session.acknowledged += 1
            self.longest_s = max(self.longest_s, monotonic() - began)
            if monotonic() - began < NORMAL_S:
                self.normal_at[port] = began
            await asyncio.sleep(self.pause_s)

    def writes(self) -> int:
        return sum(one.acknowledged for one in self.sessions)


class Stage:
    """Three members that are not started yet. With `certificates`, a directory, all connections use
    TLS and clients must log in."""

    def __init__(self, row: Row, scale: float, certificates: Path | None) -> None:
        self.row, self.scale = row, scale
        self.tls: ssl.SSLContext | None = None
        self.generator_options: tuple[str, ...] = ()
        settings = DEFAULTS | (self._secure(certificates) if certificates else {})
        self.ensemble = Ensemble(3, **settings)
        self.ports = [server.port for server in self.ensemble.servers.values()]
        self.bystanders = Bystanders(self.ports, self.tls)
        self.sessions: list[Session] = []
        """The scene's well-behaved clients."""
        self.peak: list[str] = []
        """The memory of each process at the peak."""
        self._supervisors: list[int] = []

    def _secure(self, folder: Path) -> dict[str, object]:
        authority = Authority(folder)
        server, client = authority.issue("server"), authority.issue("client")
        self.tls = ssl.create_default_context(cafile=authority.trusted)
        self.tls.load_cert_chain(client)
        self.generator_options = ("--tls", str(client), "--auth", f"digest:{LOGIN}")
        stores = {"keyStore.location": server, "trustStore.location": authority.trusted}
        return {
            **{side + key: stores[key] for side in ("ssl.", "ssl.quorum.") for key in stores},
            "sslQuorum": True,
            "client.portUnification": True,  # the harness asks its four-letter words without TLS
            "enforce.auth.enabled": True,
            "enforce.auth.schemes": "digest",
        }

    def scaled(self, count: int) -> int:
        return max(3, round(count * self.scale))

    async def begin(self) -> None:
        """Start the bystanders."""
        self.find_processes()
        first = Session(self.ports[0], self.tls)
        await first.create("/own")
        first.end()
        self.bystanders.start()
        await self._normal()

    def find_processes(self) -> None:
        self._supervisors = [one.pids()["supervisor"] for one in self.ensemble.servers.values()]

    async def connect(self, kind: type[Kind], count: int, size: int = 0) -> list[Kind]:
        """Sessions on all members. Each has an ephemeral znode of `size` bytes."""
        made: list[Kind] = []
        for start in range(0, count, AT_ONCE):
            numbers = range(start, min(count, start + AT_ONCE))
            some = [kind(self.ports[number % 3], self.tls) for number in numbers]
            await asyncio.gather(*(one.create(one.path, size, wire.EPHEMERAL) for one in some))
            made += some
        self.row.bound_mb += count / 3 * (CLIENT_MB + TLS_MB * bool(self.tls))
        return made

    async def rate(self) -> float:
        """The bystanders' writes a second."""
        began, writes = monotonic(), self.bystanders.writes()
        await asyncio.sleep(2)
        return (self.bystanders.writes() - writes) / (monotonic() - began)

    @contextlib.asynccontextmanager
    async def overloaded(self, buffers_mb: float = 0) -> AsyncIterator[None]:
        """Measure the overload inside the context, then the recovery. `buffers_mb`: what the limits
        allow a member to hold for this load."""
        row, bystanders = self.row, self.bystanders
        row.bound_mb += SERVER_MB + buffers_mb
        epoch = last_zxid(self.ports[0]) >> 32
        over = threading.Event()
        threading.Thread(target=self._watch_memory, args=(over,), daemon=True).start()
        began, writes, bystanders.longest_s = monotonic(), bystanders.writes(), 0.0
        try:
            yield
            ended = monotonic()
            await self._normal()
            row.recover_s = monotonic() - ended
            row.during = (bystanders.writes() - writes) / (monotonic() - began)
        finally:
            over.set()
            row.wait_s = bystanders.longest_s
            row.losses = sum(one.losses for one in self.sessions + bystanders.sessions)
        row.elections = (last_zxid(self.ports[0]) >> 32) - epoch

    async def _normal(self) -> None:
        """Wait until all sessions are connected, and then each member answers in a normal time."""
        await until_async(
            lambda: all(one.ready.is_set() or one.expired for one in self.sessions),
            RECOVER_WITHIN_S,
            "the return of all sessions",
        )
        expired = sum(one.expired for one in self.sessions + self.bystanders.sessions)
        assert not expired, f"{expired} sessions expired"
        since, normal_at = monotonic(), self.bystanders.normal_at
        await until_async(lambda: min(normal_at.values()) > since, RECOVER_WITHIN_S, "quick writes")

    def _watch_memory(self, over: threading.Event) -> None:
        while not over.wait(0.5):
            for root in self._supervisors:
                used = {pid: pss_bytes([pid]) / 2**20 for pid in [root, *descendants(root)]}
                if sum(used.values()) > self.row.peak_mb:
                    self.row.peak_mb = sum(used.values())
                    self.peak = [f"{name_of(pid) or 'other'}: {used[pid]:.0f} MiB" for pid in used]

    async def check(self) -> None:
        """Add to the row what is wrong after a scene."""
        row, sessions = self.row, self.sessions + self.bystanders.sessions
        self.bystanders.pause_s = 1
        for sid, server in self.ensemble.servers.items():
            if not server.running or "process.died" in server.log.read_text():
                row.faults.append(f"a process of member {sid} died")
            await until_async(partial(_is_idle, server.port), why="no outstanding requests")
            written = {one.path: one.acknowledged for one in sessions if one.acknowledged}
            reader = Session(server.port, self.tls)
            await reader.ask(wire.SYNC, wire.text("/"))
            names = set((await reader.ask(wire.GET_CHILDREN, wire.watched("/own"))).strings())
            gone = sum(str(one.number) not in names for one in sessions)
            assert not gone, f"member {sid} lacks {gone} ephemeral znodes"
            for path, count in written.items():
                stat = (await reader.ask(wire.EXISTS, wire.watched(path))).stat()
                assert stat.version >= count, f"member {sid} lacks writes of {path}"
        if row.peak_mb > row.bound_mb:
            row.faults.append("too much memory")
        if row.after < row.before / 3:
            row.faults.append("slow afterwards")


def _is_idle(port: int) -> bool:
    return "Outstanding: 0\n" in four_letters(port, "srvr")
