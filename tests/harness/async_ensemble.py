"""An ensemble for tests with an event loop, whose load continues while they wait for the members.

A member keeps its ID, ports and address, whatever kind of server is in its place. Each kind has its
own folder for each member, so a kind that comes back can find its old data.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import signal
import struct
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Self

from tests.harness import process_tree, wire
from tests.harness.apache import Apache
from tests.harness.ensemble import APACHE, FOUNDING
from tests.harness.network import Hosts, Loopback
from tests.harness.servers import Server, ServerFailed, folder_for
from tests.harness.waiting import until_async
from tests.harness.words import four_letters_async
from zkd.testing.ports import stable_ports

SERVES_WITHIN_S = 60.0
SETTINGS = {
    "tickTime": "500",
    "initLimit": "20",
    "syncLimit": "10",
    "extendedTypesEnabled": "true",
    "reconfigEnabled": "false",
}
QUICK = {
    "tickTime": "200",
    "initLimit": "50",
    "syncLimit": "25",
    "maxSessionTimeout": "30000",
}
"""Settings for short ticks. A server that hears nothing still has SYNC_LIMIT_S, more than a busy
machine lets any process wait."""
SYNC_LIMIT_S = 5.0
# What says how a learner is synchronised is logged by these two.
_TELLING = {"Learner": "info", "LearnerHandler": "debug", "QuorumPeer": "info"}
FLAGS = (
    "-Dzookeeper.extendedTypesEnabled=true",
    *(f"-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.quorum.{name}={level}"
      for name, level in _TELLING.items()),
)  # fmt: skip
SPOILED = 'NullPointerException: Cannot read field "hdr" because "pif" is null'
"""What an Apache learner logs that fails over a COMMIT between NEWLEADER and UPTODATE (3.8.0;
ZOOKEEPER-4394). It joins again and serves rightly, but its log on disk then has transactions out
of order, and a start from that log loses some."""
PING_S = 0.2
SERVING = frozenset({"leader", "follower", "observer", "standalone"})
_UNANSWERED = re.compile(
    r"\A(null)?\Z|not currently serving|did not answer in time|^zk_missing_processes", re.M
)
"""A server whose processes are late says so, or seems to serve nobody."""


@dataclass(frozen=True, slots=True)
class Place:
    """A member's line: where its servers listen for the others, and its role."""

    sid: int
    host: str
    client_port: int
    quorum_port: int
    election_port: int
    role: str
    more_hosts: tuple[str, ...] = ()

    @property
    def line(self) -> str:
        hosts = (self.host, *self.more_hosts)
        ports = f"{self.quorum_port}:{self.election_port}"
        return "|".join(f"{host}:{ports}" for host in hosts) + f":{self.role}"


def _applied(address: tuple[str, int]) -> int:
    """The zxid that a server answers a client's sync with; 0 if it does not serve."""
    host, port = address
    try:
        client = wire.Client(port, 5.0, host)
    except OSError:
        return 0
    try:
        client.send(wire.request(1, wire.SYNC, wire.text("/")))
        reply = client.receive()
        return struct.unpack_from(">iqi", reply)[1] if reply else 0
    except OSError, wire.ServerSilent:
        return 0
    finally:
        client.drop()


class AsyncEnsemble:
    """`kinds` has a letter per member, the ids from 1 on: "AAZ" is two Apache servers and zkd as 3.

    Use it with `async with`. Nothing runs before `start`. `observers` are IDs among the members.
    `settings` are further lines of zoo.cfg for all. `hosts` is a `Network`, or loopback by default.
    """

    apache: type[Apache] = Apache
    """The release of its Apache members."""
    frontends = 1

    def __init__(
        self,
        kinds: str,
        *,
        folder: Path | None = None,
        observers: Collection[int] = (),
        settings: Mapping[str, str] | None = None,
        hosts: Hosts | None = None,
    ) -> None:
        self._stack = ExitStack()
        self.folder = folder or self._stack.enter_context(folder_for("ensemble"))
        self.hosts = hosts or Loopback()
        self.settings = SETTINGS | dict(settings or {})
        self.kinds = dict(enumerate(kinds, 1))
        ports = iter(stable_ports(3 * len(kinds)))
        self.places = {
            sid: Place(
                sid, self.hosts.peer_host(sid), next(ports), next(ports), next(ports),
                "observer" if sid in observers else "participant",
                self.hosts.more_peer_hosts(sid),
            )
            for sid in self.kinds
        }  # fmt: skip
        self.servers: dict[int, Server] = {}
        self.stopped: dict[int, list[int]] = {}
        """Processes under SIGSTOP, by member."""
        self.sources: dict[int, Path] = {}
        """The folder with another version of zkd, for members that run it."""
        self._founds = False
        self._data_since: dict[Path, int] = {}
        """Where the log in a member's folder was when the data beside it began."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """After a failure, print the ends of the logs, and copy the members' folders to the
        directory that ZKD_KEEP names."""
        with self._stack:
            try:
                if kind is not None:
                    print(self.tails())
                    if keep := os.environ.get("ZKD_KEEP"):
                        sockets = shutil.ignore_patterns("run")
                        shutil.copytree(self.folder, Path(keep) / self.folder.name, ignore=sockets)
            finally:
                await self.close()

    @property
    def voters(self) -> list[int]:
        return [sid for sid, place in self.places.items() if place.role == "participant"]

    def address(self, sid: int) -> tuple[str, int]:
        return self.hosts.client_host(sid), self.places[sid].client_port

    def addresses(self, *sids: int) -> list[tuple[str, int]]:
        """Where clients connect to, of all members or of some."""
        return [self.address(sid) for sid in sids or self.places]

    # -- starting and stopping -----------------------------------------------------------------

    def member_folder(self, sid: int) -> Path:
        """The folder of the member's present kind."""
        return self.folder / f"{sid}-{self.kinds[sid]}"

    def membership(self) -> dict[str, str]:
        """The lines of zoo.cfg that make them an ensemble."""
        return {f"server.{place.sid}": place.line for place in self.places.values()}

    def _server(self, sid: int) -> Server:
        folder, place = self.member_folder(sid), self.places[sid]
        (folder / "data").mkdir(parents=True, exist_ok=True)
        (folder / "data" / "myid").write_text(f"{sid}\n")
        lines = (FOUNDING if self._founds else {}) | self.settings | self.membership()
        if place.role == "observer":
            lines["peerType"] = "observer"
        where = self.hosts.listen_host(sid), place.client_port
        prefix = self.hosts.prefix(sid)
        server: Server
        if self.kinds[sid] == APACHE:
            server = self.apache(lines, folder=folder, address=where, prefix=prefix, flags=FLAGS)
        else:
            lines["frontends"] = str(self.frontends)
            server = Server(lines, folder=folder, address=where, prefix=prefix)
        server.address = self.address(sid)
        return server

    def spawn(self, *sids: int) -> None:
        """Start members, without waiting for anything. If the first ones lack a voter, they found
        the ensemble without it."""
        self._founds = bool(sids) and not self.servers and not set(sids) >= set(self.voters)
        for sid in sids or self.places:
            self.servers[sid] = self._server(sid)
            sources = self.sources.get(sid)
            self.servers[sid].spawn(
                {"PYTHONPATH": f"{sources}:{sources}/plugins"} if sources else {}
            )

    async def start(self, *sids: int) -> None:
        """Start members (all of them by default) and wait until they serve.

        An Apache member with data of its own making that cannot be relied on (`SPOILED`) begins
        without any, as its operator would have it, if there is a leader to give it all.
        """
        for sid in sids:
            if SPOILED in self.log_from(sid, self._data_since.get(self.member_folder(sid), 0)):
                others = [other for other in self.voters if other != sid]
                if "leader" in await asyncio.gather(*map(self.mode, others)):
                    self.drop_data(sid)
        self.spawn(*sids)
        await self.serving(*sids)

    async def start_led_by(self, leader: int) -> None:
        """Start all members of a new ensemble so that this one leads.

        With equal histories the greatest id is elected: it begins with as many members of smaller
        ids as make a quorum of it, and the others find it leading.
        """
        quorum = len(self.voters) // 2 + 1
        first = [sid for sid in self.voters if sid <= leader][-quorum:]
        if len(first) < quorum:
            raise ValueError(f"member {leader} has too few members of smaller ids")
        await self.start(*first)
        rest = [sid for sid in self.places if sid not in first]
        if rest:
            await self.start(*rest)
        if (found := await self.leader()) != leader:
            raise ServerFailed(f"member {found} leads, not {leader}")

    async def stop(self, *sids: int) -> None:
        """SIGTERM, and wait for the end."""
        await asyncio.gather(*(asyncio.to_thread(self.servers[s].stop) for s in sids))

    def kill(self, *sids: int) -> None:
        """SIGKILL to all processes of these members."""
        for sid in sids:
            self.stopped.pop(sid, None)
            self.servers[sid].kill()

    def freeze(self, sid: int) -> None:
        """SIGSTOP to all processes of a member."""
        self.stopped[sid] = process_tree.freeze_tree(self.servers[sid].pid)

    def thaw(self, sid: int) -> None:
        process_tree.signal_all(reversed(self.stopped.pop(sid)), signal.SIGCONT)

    async def replace(self, sid: int, kind: str, *, keep: bool = False) -> None:
        """Put a server of this kind in the member's place and wait until it serves.

        It begins without any data; with `keep` on what that kind had there before.
        """
        if sid in self.servers and self.servers[sid].running:
            await self.stop(sid)
        self.kinds[sid] = kind
        if not keep:
            self.drop_data(sid)
        await self.start(sid)

    def drop_data(self, sid: int) -> None:
        """Remove what a member that does not run has on its disk."""
        folder = self.member_folder(sid)
        shutil.rmtree(folder / "data", ignore_errors=True)
        self._data_since[folder] = self.log_end(sid)

    async def close(self) -> None:
        """End all that still runs; raises ServerFailed for one that does not obey SIGTERM."""
        for sid in list(self.stopped):
            self.thaw(sid)
        running = [sid for sid, server in self.servers.items() if server.process is not None]
        done = await asyncio.gather(
            *(asyncio.to_thread(self.servers[sid].stop) for sid in running), return_exceptions=True
        )
        for error in done:
            if isinstance(error, BaseException):
                raise error

    @contextlib.contextmanager
    def awake(self) -> Iterator[None]:
        """Keep a second client on each Apache member, which sends pings. Apache ZooKeeper 3.8.0 may
        not notice that the request of its only client is committed until another request or commit
        comes (ZOOKEEPER-4537)."""
        ended = threading.Event()

        def ping(host: str, port: int) -> None:
            with wire.Client(port, SERVES_WITHIN_S, host) as client:
                while not ended.wait(PING_S):
                    client.call(wire.PING)
                client.close()

        members = [sid for sid, kind in self.kinds.items() if kind == APACHE]
        with ThreadPoolExecutor(max(1, len(members))) as threads:
            pinging = [threads.submit(ping, *self.address(sid)) for sid in members]
            try:
                yield
            finally:
                ended.set()
        for one in pinging:
            one.result()

    # -- what it looks like --------------------------------------------------------------------

    async def mode(self, sid: int) -> str:
        """leader, follower, observer; "" while it serves nobody."""
        found = re.search(
            r"^Mode: ([\w-]+)", await four_letters_async(self.address(sid), "srvr"), re.M
        )
        return found.group(1) if found and found.group(1) in SERVING else ""

    async def serving(self, *sids: int, within_s: float = SERVES_WITHIN_S) -> None:
        """Wait until these members serve."""
        waiting = list(sids or self.places)

        async def serve() -> bool:
            waiting[:] = [sid for sid in waiting if not await self.mode(sid)]
            if dead := [sid for sid in waiting if not self.servers[sid].running]:
                self.servers[dead[0]].examine_refusal()
                raise ServerFailed(f"members {dead} have ended\n{self.tails(*dead)}")
            return not waiting

        await until_async(serve, within_s, lambda: self.tails(*waiting))

    async def leader(self, *sids: int, within_s: float = SERVES_WITHIN_S) -> int:
        """The member (of these, by default of all) that leads; waits until there is one."""

        async def leading() -> int:
            for sid in sids or self.voters:
                if await self.mode(sid) == "leader":
                    return sid
            return 0

        found: int = await until_async(leading, within_s, self.tails)
        return found

    async def mode_is(self, sid: int, mode: str, within_s: float = SERVES_WITHIN_S) -> None:
        """Wait until a member is what `mode` says; "" is one that serves nobody."""

        async def is_it() -> bool:
            return await self.mode(sid) == mode

        await until_async(is_it, within_s, lambda: f"not {mode!r}: {self.tails(sid)}")

    async def answer(self, sid: int, word: str, within_s: float = SERVES_WITHIN_S) -> str:
        """The whole answer to a four-letter word of a member that serves, if for reads alone."""

        async def ask() -> str:
            answer = await four_letters_async(self.address(sid), word)
            return "" if _UNANSWERED.search(answer) else answer

        answer: str = await until_async(ask, within_s, lambda: f"{word}: {self.tails(sid)}")
        return answer

    async def monitor(self, sid: int) -> dict[str, str]:
        """`mntr` of a member."""
        text = await self.answer(sid, "mntr")
        pairs = (line.split("\t", 1) for line in text.splitlines() if "\t" in line)
        return {name.strip(): value.strip() for name, value in pairs}

    async def zxid(self, sid: int) -> int:
        """The last zxid that a member has applied, as `srvr` says."""
        found = re.search(r"^Zxid: 0x([0-9a-f]+)", await self.answer(sid, "srvr"), re.M)
        assert found
        return int(found.group(1), 16)

    async def caught_up(self, *sids: int, within_s: float = SERVES_WITHIN_S) -> None:
        """Wait until members have applied all that the leader had applied when this was called."""
        wanted = await self.zxid(await self.leader())

        async def applied(sid: int) -> bool:
            return await asyncio.to_thread(_applied, self.address(sid)) >= wanted

        for sid in sids or self.places:
            why = partial(self.tails, sid)
            await until_async(partial(applied, sid), within_s, why)

    async def at_rest(self, within_s: float = SERVES_WITHIN_S) -> int:
        """Wait until all members show one zxid, which is returned.

        They are asked one after another, and sessions of clients gone may still be expiring.
        """
        zxids: set[int] = set()

        async def equal() -> bool:
            zxids.clear()
            zxids.update([await self.zxid(sid) for sid in self.places])
            return len(zxids) == 1

        await until_async(equal, within_s, lambda: f"zxids {sorted(zxids)}")
        return zxids.pop()

    def log_from(self, sid: int, position: int = 0) -> str:
        """What the member has logged since a position (`log_end`)."""
        log = self.member_folder(sid) / "log"
        return log.read_bytes()[position:].decode("utf-8", "replace") if log.exists() else ""

    def log_end(self, sid: int) -> int:
        log = self.member_folder(sid) / "log"
        return log.stat().st_size if log.exists() else 0

    def tails(self, *sids: int) -> str:
        """The ends of the logs of some members, or of all."""
        return "\n".join(
            f"member {sid}: {server.tail()}"
            for sid, server in self.servers.items()
            if sid in sids or not sids
        )

    def complaints(self) -> Iterable[str]:
        """What logs say went wrong beyond what was done to the members."""
        for sid, server in self.servers.items():
            yield from (f"member {sid}: {line}" for line in server.complaints())
