"""The ensemble of a scene, its bystanders, and the checks that all scenes share.

Three new members have one front-end each, the default limits, and a cgroup of 512 MB. Without
cgroups, or with ZKD_NO_CGROUP=1, they get `memory.budget=512MB`, and nothing stops them at the
limit. A *bystander* on each member writes 100 bytes and waits for the reply.

Peak memory is the proportional set size of all processes of the largest member, without the
kernel's socket buffers. Recovery lasts from the end of the load until all sessions are connected,
and each bystander's write takes less than 250 ms. A scene fails in each of these cases:

- A znode's version is below the number of its acknowledged writes, or a large znode lacks its last
  acknowledged value.
- A client that reads its replies has lost its session or its ephemeral znode.
- A process has died, unless the scene has killed or frozen it.
- Requests still count as outstanding afterward.
- Recovery takes more than a minute, or the rate afterward is below a third of the rate before.
- A member's peak memory exceeds the budget.
- After a backlog, a member does not return to within 20% of its earlier size in a minute. The
  caches may stay full, because `cache.bytes` allows that.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import threading
import zlib
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from time import monotonic

from tests.faults.overload.clients import LOGIN, Session
from tests.harness import wire
from tests.harness.certificates import Authority
from tests.harness.ensemble import APACHE, FOUNDING, ZKD, Ensemble
from tests.harness.process_tree import Budget, in_mib
from tests.harness.waiting import until_async
from tests.harness.words import four_letters, last_zxid, monitor

DEFAULTS = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "maxClientCnxns": 60}
"""In place of the harness's settings for quick tests."""
BUDGET = 512 << 20
CACHES = BUDGET // 4
GROWTH = 1.2
"""The factor by which a member may be larger after a scene than before."""
NORMAL_S = 0.25
"""Service is normal when each bystander's write takes less than this."""
RECOVER_WITHIN_S = 60
AT_ONCE = 200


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
    recover_s: float = 0
    faults: list[str] = field(default_factory=list)

    HEAD = (
        "| Scene | Requests/s before | During | After | Bystander's longest wait "
        "| Lost connections | Elections | Peak memory | Recovery | Result |\n"
        "|---|---:|---:|---:|---:|---:|---:|---:|---:|---|"
    )

    def __str__(self) -> str:
        return (
            f"| {self.name} | {self.before:,.0f} | {self.during:,.0f} | {self.after:,.0f} "
            f"| {self.wait_s:.1f} s | {self.losses:,} | {self.elections} "
            f"| {self.peak_mb:,.0f} MiB | {self.recover_s:.1f} s "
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
    TLS and clients must log in. Member 3 leads, and runs Apache ZooKeeper if `apache` is true."""

    def __init__(
        self,
        row: Row,
        scale: float,
        certificates: Path | None,
        settings: Mapping[str, object],
        *,
        apache: bool,
    ) -> None:
        self.row, self.scale = row, scale
        self.tls: ssl.SSLContext | None = None
        self.generator_options: tuple[str, ...] = ()
        settings = DEFAULTS | dict(settings) | (self._secure(certificates) if certificates else {})
        self.ensemble = Ensemble(
            2 * ZKD + (APACHE if apache else ZKD), started=False, **FOUNDING, **settings
        )
        if apache:
            count = settings.get("commitLogCount", 500)
            self.ensemble.servers[3].flags = ("-Xmx14g", f"-Dzookeeper.commitLogCount={count}")
        self.ports = [server.port for server in self.ensemble.servers.values()]
        self.bystanders = Bystanders(self.ports, self.tls)
        self.sessions: list[Session] = []
        """The scene's well-behaved clients."""
        self.values: dict[str, int] = {}
        """The checksum of the last acknowledged value of each large znode."""
        self.budgets: dict[int, Budget] = {}
        self.notes: list[str] = []
        self.freezes = False
        """Whether the supervisor has a reason to replace silent processes."""

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Run the members, each member of zkd within its budget."""
        with contextlib.ExitStack() as stack, self.ensemble as ensemble:
            for sid, server in ensemble.servers.items():
                if server.kind == "zkd":
                    self.budgets[sid] = stack.enter_context(server.budget(BUDGET))
            for sids in ((2, 3), (1,)):
                ensemble.start(*sids)
                ensemble.serving(*sids)
            yield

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
            "maxCnxns": 0,  # the crowd has more TLS connections than BUDGET allows by default
            "enforce.auth.enabled": True,
            "enforce.auth.schemes": "digest",
        }

    def scaled(self, count: int) -> int:
        return max(3, round(count * self.scale))

    async def begin(self) -> None:
        """Start the bystanders."""
        first = Session(self.ports[0], self.tls)
        await first.create("/own")
        first.end()
        self.bystanders.start()
        await self.normal()

    async def connect[Kind: Session](
        self, kind: type[Kind], count: int, size: int = 0, sids: Sequence[int] = (1, 2, 3)
    ) -> list[Kind]:
        """Sessions on the members `sids`. Each has an ephemeral znode of `size` bytes."""
        made: list[Kind] = []
        for start in range(0, count, AT_ONCE):
            numbers = range(start, min(count, start + AT_ONCE))
            some = [kind(self.ports[sids[number % len(sids)] - 1], self.tls) for number in numbers]
            await asyncio.gather(*(one.create(one.path, size, wire.EPHEMERAL) for one in some))
            made += some
        return made

    async def rate(self) -> float:
        """The bystanders' writes a second."""
        began, writes = monotonic(), self.bystanders.writes()
        await asyncio.sleep(2)
        return (self.bystanders.writes() - writes) / (monotonic() - began)

    @contextlib.asynccontextmanager
    async def shrinking(self) -> AsyncIterator[None]:
        """After the context, wait until each member has about its size from before. What the
        caches have gained meanwhile is added to that size."""
        bare = {sid: one.used().total() - self._cached(sid) for sid, one in self.budgets.items()}
        yield
        ended = monotonic() - self.row.recover_s
        while bare:
            await asyncio.sleep(1)
            for sid in list(bare):
                before, used = bare[sid] + self._cached(sid), self.budgets[sid].used()
                if used.total() > GROWTH * before:
                    if monotonic() < ended + RECOVER_WITHIN_S:
                        continue
                    self.row.faults.append(f"member {sid} stays large")
                del bare[sid]
                self.notes.append(
                    f"member {sid}: {before >> 20} MiB before, {used.total() >> 20} MiB "
                    f"{monotonic() - ended:.0f} s after: {in_mib(used)}"
                )

    def _cached(self, sid: int) -> int:
        metrics = monitor(self.ports[sid - 1])
        sizes = [float(metrics[name]) for name in metrics if "zkd_cache_bytes" in name]
        assert sizes, f"member {sid} does not report its caches"
        return min(CACHES, int(sum(sizes)))

    @contextlib.asynccontextmanager
    async def overloaded(self) -> AsyncIterator[None]:
        """Measure the overload inside the context, then the recovery."""
        row, bystanders = self.row, self.bystanders
        epoch = last_zxid(self.ports[0]) >> 32
        began, writes, bystanders.longest_s = monotonic(), bystanders.writes(), 0.0
        try:
            yield
            ended = monotonic()
            await self.normal()
            row.recover_s = monotonic() - ended
            row.during = (bystanders.writes() - writes) / (monotonic() - began)
        finally:
            row.wait_s = bystanders.longest_s
            row.losses = sum(one.losses for one in self.sessions + bystanders.sessions)
        row.elections = (last_zxid(self.ports[0]) >> 32) - epoch

    async def normal(self) -> None:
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

    def check_memory(self) -> None:
        """Add the members' peaks to the row and the notes."""
        for sid, budget in self.budgets.items():
            self.row.peak_mb = max(self.row.peak_mb, budget.peak / 2**20)
            self.notes.append(f"member {sid}: {budget}")
            if excess := budget.excess():
                self.row.faults.append(f"member {sid} had {excess}")

    async def check(self) -> None:
        """Add to the row what is wrong after a scene."""
        row, sessions = self.row, self.sessions + self.bystanders.sessions
        self.bystanders.pause_s = 1
        for sid, server in self.ensemble.servers.items():
            log = server.log.read_text()
            replaced = log.count("process.silent") if self.freezes else 0
            if not server.running or log.count("process.died") > replaced:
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
            for path in list(self.values)[:: 1 if sid == 1 else 10]:
                reply = await reader.ask(wire.GET_DATA, wire.watched(path))
                checksum = zlib.crc32(reply.data[4 : 4 + reply.int_()])
                assert checksum == self.values[path], f"member {sid} has wrong data in {path}"
        if row.after < row.before / 3:
            row.faults.append("slow afterwards")


def _is_idle(port: int) -> bool:
    return "Outstanding: 0\n" in four_letters(port, "srvr")
