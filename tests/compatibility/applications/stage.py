"""Three servers for an application, the faults that are done to them, and what was measured.

Both kinds of server have the timeouts of Apache ZooKeeper's sample configuration. zkd has two
front-ends, and the control has the heap and the compiler of its start script. The applications'
JVMs have only the quick compiler and small heaps, because up to a dozen share two cores.

Most waits check their condition every 0.1 s. Both kinds get 20 s of the benchmark's load before
Kafka, Solr, HBase, BookKeeper and Helix start, and again before Kafka's controller is killed. Other
times after the members' restarts are measured with new JVMs.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient

from tests.compatibility.applications.mix import Connection, Mix
from tests.compatibility.applications.programs import Program
from tests.harness.apache import Reference
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import APACHE, RETRY, ZKD
from tests.harness.proxy import Address, Link, Proxy
from tests.harness.waiting import until
from tests.performance.bench import generator, mixes

SETTINGS = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5", "maxClientCnxns": "60"}
"""The values of Apache ZooKeeper's sample configuration, and the default limit of connections."""
WARM_UP_S = 20.0


class Control(Reference):
    """Apache ZooKeeper with the heap, the compiler and the collector that its start script uses."""

    flags = ("-Xmx1000m", "-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC")

    def jvm(self) -> list[str]:
        """Without the archive of classes, which would shorten its starts."""
        return ["-cp", self.classpath()]


class Members(AsyncEnsemble):
    apache = Control
    frontends = 2

    def membership(self) -> dict[str, str]:
        """The lines with client addresses. Without them Solr assumes one port for all members."""
        return {
            f"server.{sid}": f"{place.line};{_joined([self.address(sid)])}"
            for sid, place in self.places.items()
        }

    @property
    def connect_string(self) -> str:
        return _joined(self.addresses())


def _joined(addresses: Sequence[tuple[str, int]]) -> str:
    return ",".join(f"{host}:{port}" for host, port in addresses)


@dataclass(frozen=True)
class Run:
    """One row of the table: an application, what it does, and what is done to it."""

    name: str
    """The name on the command line."""
    application: str
    version: str
    work: str
    faults: str
    play: Callable[[Stage], None]
    """Does all that; an AssertionError says what was lost or did not happen."""
    install: Callable[[], object]
    """Downloads and compiles what `play` needs, so that no measurement includes it."""
    settings: Callable[[Path], Mapping[str, str]] = field(default=lambda directory: {})
    """Further lines of zoo.cfg for both kinds of server; their files go into the directory."""
    kinds: tuple[str, ...] = (ZKD, APACHE)
    """The kinds of server on which it begins."""


class Stage:
    """A running ensemble of one kind, and the programs that end before it does."""

    def __init__(self, directory: Path, members: Members, stack: ExitStack) -> None:
        self.directory = directory
        self.members = members
        self.times: dict[str, float] = {}
        """Seconds that the application's users wait, by what they wait for."""
        self.checked: dict[str, int] = {}
        """How many acknowledged things were found again, by their name in the plural."""
        self.proxies: list[tuple[str, int]] = []
        """The addresses that the application is given while its requests are recorded."""
        self._stack = stack

    @property
    def hosts(self) -> str:
        """The connect string for the application."""
        return _joined(self.proxies or self.members.addresses())

    def place(self, name: str) -> Path:
        """The directory of the program with this name."""
        (self.directory / name).mkdir(exist_ok=True)
        return self.directory / name

    def start(
        self,
        name: str,
        command: Sequence[str],
        environment: Mapping[str, str] | None = None,
        *,
        answers: bool = False,
    ) -> Program:
        """Start a program in `place(name)`. It is killed at the end of the run."""
        program = Program(self.place(name), command, environment, answers=answers)
        self._stack.callback(program.kill)
        program.start()
        return program

    def client(self, **options: object) -> KazooClient:
        """A connected client, with which the run looks at the application's znodes."""
        hosts = self.members.connect_string
        client = KazooClient(hosts, 30, connection_retry=RETRY, command_retry=RETRY, **options)
        self._stack.callback(client.close)
        self._stack.callback(client.stop)
        client.start(60)
        return client

    def warm_up(self) -> None:
        """Load the servers before a measurement, because a JVM is slow until it has compiled its
        code. The load bypasses the proxies, and deletes its znodes."""
        generator.build()
        timing = generator.Timing(WARM_UP_S / len(mixes.WORKLOADS), warmup=0)
        for workload in mixes.WORKLOADS:
            result = generator.run(
                _joined(self.members.addresses()), generator.Case(workload, 3), timing
            )
            assert not result.bad, result.complaints

    @contextmanager
    def timed(self, what: str) -> Iterator[None]:
        """Measure something that users of the application wait for."""
        began = time.monotonic()
        yield
        self.times[what] = time.monotonic() - began

    # Each fault calls `progress` while the server is down, and again when it is back. `progress`
    # waits until the application has done more work.

    def kill_leader(self, progress: Callable[[], object]) -> None:
        """Kill the ensemble's leader, and start it again."""
        leader = asyncio.run(self.members.leader())
        self.members.kill(leader)
        asyncio.run(self.members.leader(*(sid for sid in self.members.voters if sid != leader)))
        self._bring_back(leader, progress)

    def restart_members(self, progress: Callable[[], object]) -> None:
        """Stop and start one member after the other."""
        for sid in self._leader_last():
            asyncio.run(self.members.stop(sid))
            self._bring_back(sid, progress)

    def move_to(self, kind: str, progress: Callable[[], object]) -> None:
        """Replace one member after the other by a server of this kind, as docs/migration.md
        says: a new server begins empty, and a server that returns has its old directory."""
        for sid in self._leader_last():
            asyncio.run(self.members.stop(sid))
            complaints = self.members.servers[sid].complaints()  # its successor has another log
            assert not complaints, complaints
            self.members.kinds[sid] = kind
            self._bring_back(sid, progress)

    def _leader_last(self) -> list[int]:
        leader = asyncio.run(self.members.leader())
        return sorted(self.members.voters, key=lambda sid: sid == leader)

    def _bring_back(self, sid: int, progress: Callable[[], object]) -> None:
        progress()
        asyncio.run(self.members.start(sid))
        asyncio.run(self.members.serving())
        asyncio.run(self.members.caught_up())
        progress()


def perform(run: Run, kind: str, directory: Path, mix: Mix | None = None) -> Stage:
    """Play a run on a new ensemble of this kind. No zkd server may log an error meanwhile.
    The requests of the application are added to `mix`."""
    run.install()
    settings = SETTINGS | dict(run.settings(directory))
    members = Members(kind * 3, folder=directory / "ensemble", settings=settings)
    with ExitStack() as stack:
        stack.callback(lambda: asyncio.run(members.close()))
        asyncio.run(members.start())
        stage = Stage(directory, members, stack)
        if mix is not None:
            stage.proxies = stack.enter_context(recording(mix, members.addresses()))
        run.play(stage)
        assert stage.checked, "the run has not counted what it found again"
        complaints = list(members.complaints())
        assert not complaints, complaints
    return stage


class Recorder(Proxy):
    def __init__(self, mix: Mix) -> None:
        super().__init__()
        self.failures: list[Exception] = []
        self.connections: dict[Link, Connection] = {}
        self._mix = mix
        self._mix_lock = threading.Lock()

    def opened(self, link: Link) -> None:
        self.connections[link] = Connection(self._mix)

    def passing(self, link: Link, data: bytes, is_answer: bool) -> None:
        connection = self.connections[link]
        try:
            with self._mix_lock:
                (connection.from_server if is_answer else connection.from_client)(data)
        except Exception as failure:  # noqa: BLE001
            self.failures.append(failure)
            link.reset()

    def closed(self, link: Link) -> None:
        with self._mix_lock:
            self.connections.pop(link).close()


@contextmanager
def recording(mix: Mix, servers: Sequence[Address]) -> Iterator[list[Address]]:
    """Yield an address for each server. `mix` is complete afterwards."""
    with Recorder(mix) as recorder:
        yield [recorder.forward(server) for server in servers]
    until(lambda: not recorder.connections)
    if recorder.failures:
        raise ExceptionGroup("the recorder could not read a connection", recorder.failures)


def shows_leader(stage: Stage, path: str, role: str, member: str, waiting: int = 0) -> None:
    """Wait until `zkd locks -R PATH` shows `member` in `role`, with at least `waiting` waiters.

    `member` may be only the first words of the name, as "nn1" is of "nn1 on host:8020".
    """
    hosts = stage.members.connect_string
    command = [sys.executable, "-m", "zkd", "locks", "--json", "-R", path, hosts]
    printed: list[Any] = []

    def shown() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        printed[:] = done.stdout[:3000], done.stderr
        return any(
            lock["role"] == role
            and f"{lock['holders'][0]['member']} ".startswith(f"{member} ")
            and lock["holders"][0]["session"]
            and len(lock["waiters"]) >= waiting
            for lock in json.loads(done.stdout or "{}").get("locks", ())
        )

    until(shown, 60, lambda: f"zkd locks does not show {role}: {member}, but {printed}")
