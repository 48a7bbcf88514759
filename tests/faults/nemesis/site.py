"""The members of a topology on machines of their own: network namespace, disk and wall clock.

A member keeps its zoo.cfg over restarts, because reconfigurations rewrite that file.
"""

from __future__ import annotations

import asyncio
import compileall
import contextlib
import os
import re
import shutil
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.compatibility.contract.record import RELEASES
from tests.faults.nemesis import cold
from tests.faults.nemesis.topology import APACHE, PREVIOUS, ZKD, Layout, Topology
from tests.harness import preloads, process_tree
from tests.harness.apache import Reference
from tests.harness.async_ensemble import FLAGS, AsyncEnsemble
from tests.harness.certificates import Authority
from tests.harness.disks import Disk
from tests.harness.machine import Machine
from tests.harness.maven import cached
from tests.harness.network import Network
from tests.harness.releases import unpack_sources
from tests.harness.servers import Server
from tests.harness.trees import READER
from tests.harness.waiting import until_async
from tests.harness.words import four_letters_async
from zkd.config.servers import Membership, parse_membership
from zkd.zab.zxid import epoch_of

SECURE_PORT = 2281
OBSERVER_MASTER_PORT = 2191
SMALL_MEMORY_MIB, SMALL_VOLUME_MIB = 512, 300
SUPERUSER = b"super:test"
SETTINGS = {
    "tickTime": "250",
    "initLimit": "60",
    "syncLimit": "10",
    "maxSessionTimeout": "600000",
    "reconfigEnabled": "true",
    "standaloneEnabled": "false",
    "DigestAuthenticationProvider.superDigest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
}
_DEFAULT_TICKS = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5"}
_AS_USER = ("unshare", "--map-user=1000", "--map-group=1000", "--")
"""As root, SQLite calls fchown when it opens a file, so a reader would wait for a stalled disk."""
_APACHE_SETTINGS = {
    "preAllocSize": "1024",  # in KB; several logs of the default size would fill a disk
}
_APACHE_FLAGS = (*FLAGS, "-Dzookeeper.fips-mode=false")  # that mode forbids DIGEST-MD5
_JAAS = """\
QuorumServer {
    org.apache.zookeeper.server.auth.DigestLoginModule required user_member="shared";
};
QuorumLearner {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="member" password="shared";
};
"""
_UNREADABLE = "Unable to load database on disk"
_REMOVED = "not in the peer list"
_NOT_SERVING = "not currently serving"
_RESTART_AFTER_S = 0.5


def last_release() -> Path:
    """The sources of the last release, with their bytecode."""
    commit = list(RELEASES.values())[-1]

    def build(target: Path) -> None:
        compileall.compile_dir(unpack_sources(commit, target / "sources"), quiet=1)

    return cached("release", f"{commit} {sys.version}".encode(), build) / "sources"


def _mode_settings(topology: Topology) -> dict[str, str]:
    modes = topology.modes
    settings = {
        Layout.PLAIN: {},
        Layout.RELAY: {"region.home": "1,2,3", "region.east": "4,5"},
        Layout.MASTERS: {"observerMasterPort": str(OBSERVER_MASTER_PORT)},
        Layout.FOLLOWER_RELAY: {"region.home": "2,3", "region.east": "1,4"},
        Layout.GROUPS: {"group.1": "1:2", "group.2": "3", "group.3": "4"},
    }[modes.layout]
    if modes.max_staleness_s:
        settings["observer.maxStaleness"] = f"{modes.max_staleness_s}s"
    if modes.local_sessions:
        settings |= {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    if modes.preferred_leader:
        settings |= {"leader.preferred": "2,1", "leader.preferred.after": "5s"}
    if modes.zeromq:
        settings["bus.transport"] = "zeromq"
    return settings


class Site(AsyncEnsemble):
    """Use it inside `equipped`. Without `own_disks`, data directories are on the machine's disk.
    `checkout` has the sources of the members that do not run a release."""

    def __init__(
        self, folder: Path, topology: Topology, network: Network, *, own_disks: bool, checkout: Path
    ) -> None:
        observers = range(topology.voters + 1, topology.size + 1)
        kinds = topology.releases.replace(PREVIOUS, ZKD)
        super().__init__(
            kinds, folder=folder, observers=observers, settings=SETTINGS, hosts=network
        )
        self.topology = topology
        self.network = network
        self.checkout = checkout
        disk = partial(Disk, mib=SMALL_VOLUME_MIB, allocated=True) if topology.small else Disk
        self.disks = {sid: disk(self.volume(sid)) for sid in self.places if own_disks}
        self.budgets: dict[int, process_tree.Budget] = {}
        self.clocks: preloads.Clocks | None = None
        self.tls: ssl.SSLContext | None = None
        """The context of clients, if they use TLS."""
        self.login = (READER[0].decode(), READER[1]) if topology.logins else None
        self.exits: list[tuple[int, int]] = []
        """The members that have ended by themselves, each with its exit status."""
        self._held: set[int] = set(self.places)
        self._proposal_at_start: dict[int, Membership | None] = {}
        """Apache ZooKeeper deletes this list's file when it starts, but still uses the list."""

    # -- equipment -----------------------------------------------------------------------------

    @contextlib.contextmanager
    def equipped(self) -> Iterator[None]:
        """The members can be started meanwhile. All are killed at the end."""
        self._secure()
        self.settings |= _mode_settings(self.topology)
        if self.topology.names:
            self._use_names()
        if self.topology.defaults:
            self.settings |= _DEFAULT_TICKS
        elif self.topology.is_current:  # the longer transactions go to value files
            self.settings["log.values.threshold"] = "90"
        (self.folder / "log.yaml").write_text("level: debug\n")  # says why a connection was closed
        if self.topology.clocks:
            (self.folder / "clocks").mkdir()
            self.clocks = preloads.Clocks(self.folder / "clocks", self.places)
        for sid, release in enumerate(self.topology.releases, 1):
            if release == PREVIOUS:
                self.sources[sid] = last_release()
        if PREVIOUS in self.topology.releases and APACHE not in self.topology.releases:
            # All members may get this checkout, and one may go back. No session may end then.
            (key := self.folder / "session.key").touch(0o600)
            key.write_text("the same key on all members\n")
            self.settings["session.key"] = str(key)
        with contextlib.ExitStack() as stack:
            for disk in self.disks.values():
                stack.enter_context(disk)
            self.servers = {sid: self._server(sid) for sid in self.places}
            for sid, server in self.servers.items() if self.topology.small else ():
                self.budgets[sid] = stack.enter_context(server.budget(SMALL_MEMORY_MIB << 20))
            stack.callback(self.end)
            yield

    def end(self) -> None:
        """Kill all members, and make their disks readable."""
        self._held.update(self.places)
        for disk in self.disks.values():
            disk.slow(0)  # a process that waits for its disk takes no signal
        self.kill(*self.servers)
        for disk in self.disks.values():
            disk.heal()

    def _use_names(self) -> None:
        """The members share one hosts file, and ask no DNS server."""
        (etc := self.folder / "etc").mkdir()
        (etc / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        self.places = {sid: replace(at, host=f"zk{sid}.test") for sid, at in self.places.items()}
        self.resolve(*self.places)

    def resolve(self, *sids: int) -> None:
        """From now on only the names of these members resolve."""
        names = {self.places[sid].host: [self.network.peer_host(sid)] for sid in sids}
        Machine(self.folder, self.network.switch).name(names)

    def _secure(self) -> None:
        # Certificates must be valid on clocks that are days behind.
        authority = Authority(self.folder, age_days=5)
        hosts = [self.network.peer_host(sid) for sid in self.places]
        hosts += [f"198.18.{sid}.{end}" for sid in self.places for end in (1, 2)]
        stores = {"keyStore": authority.issue("all", hosts), "trustStore": authority.trusted}
        if self.topology.quorum_tls:
            self.settings["sslQuorum"] = "true"
            self.settings |= {f"ssl.quorum.{key}.location": str(at) for key, at in stores.items()}
        if self.topology.client_tls:
            self.settings["secureClientPort"] = str(SECURE_PORT)
            self.settings |= {f"ssl.{key}.location": str(at) for key, at in stores.items()}
            self.tls = ssl.create_default_context(cafile=authority.trusted)
            self.tls.load_cert_chain(stores["keyStore"])
        if self.topology.logins:
            jaas = self.folder / "jaas.conf"
            jaas.write_text(_JAAS)
            self.settings["java.security.auth.login.config"] = str(jaas)
            for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl"):
                self.settings[f"quorum.auth.{key}"] = "true"

    def volume(self, sid: int) -> Path:
        """Where the member's disk is mounted."""
        return self.member_folder(sid) / "volume"

    def data(self, sid: int) -> Path:
        return self.volume(sid) / "data"

    def line(self, sid: int) -> str:
        """The value of a member's server line at the beginning."""
        host, port = self.address(sid)
        return f"{self.places[sid].line};{host}:{port}"

    def membership(self) -> dict[str, str]:
        return {f"server.{sid}": self.line(sid) for sid in self.places}

    def load_addresses(self) -> list[tuple[str, int]]:
        """Where the clients of the load connect. All others use the ports without TLS."""
        return [(host, SECURE_PORT if self.tls else port) for host, port in self.addresses()]

    def runs_zkd(self, sid: int) -> bool:
        return self.kinds[sid] != APACHE

    def _prefix(self, sid: int) -> tuple[str, ...]:
        space = self.network.members[sid]
        machine = Machine(self.folder, space) if self.topology.names else space
        user = _AS_USER if self.topology.defaults else ()
        return (*machine.prefix, *user, *(self.clocks.prefix(sid) if self.clocks else ()))

    def _environment(self, sid: int) -> dict[str, str]:
        sources = self.sources.get(sid)
        return {"PYTHONPATH": f"{sources}:{sources}/plugins" if sources else str(self.checkout)}

    def _server(self, sid: int) -> Server:
        folder, address, prefix = self.member_folder(sid), self.address(sid), self._prefix(sid)
        lines = self.settings | self.membership() | {"dataDir": str(self.data(sid))}
        if self.runs_zkd(sid):
            lines["frontends"] = str(self.topology.frontends)
            lines |= cold.SETTINGS if self.topology.cold else {}
            lines["log.config"] = str(self.folder / "log.yaml")
            return Server(lines, folder=folder, address=address, prefix=prefix)
        if self.tls:
            lines["serverCnxnFactory"] = "org.apache.zookeeper.server.NettyServerCnxnFactory"
        lines |= _APACHE_SETTINGS
        return Reference(lines, folder=folder, address=address, prefix=prefix, flags=_APACHE_FLAGS)

    # -- life ----------------------------------------------------------------------------------

    def spawn(self, *sids: int) -> None:
        for sid in sids or self.places:
            if not (self.data(sid) / "myid").exists():
                self.data(sid).mkdir(parents=True, exist_ok=True)
                (self.data(sid) / "myid").write_text(f"{sid}\n")
                self.sync(sid)
            self._proposal_at_start[sid] = self.proposal(sid)
            self.servers[sid].spawn(self._environment(sid))
            self._held.discard(sid)

    def sync(self, sid: int) -> None:
        """Make durable what the nemesis has written to a member's disk."""
        if disk := self.disks.get(sid):
            disk.sync()

    def drop_data(self, sid: int) -> None:
        shutil.rmtree(self.data(sid))

    @contextlib.asynccontextmanager
    async def held(self, *sids: int) -> AsyncIterator[None]:
        """The block ends these members. They are started after it, and not before."""
        self._held.update(sids)
        yield
        self.spawn(*sids)

    async def crash(self, *sids: int) -> None:
        """SIGKILL to all processes of these members; none sees another one die."""

        def kill() -> None:
            for sid in sids:
                if self.servers[sid].running:
                    process_tree.freeze_tree(self.servers[sid].pid)
            self.kill(*sids)

        await asyncio.to_thread(kill)

    async def restart_what_exits(self) -> None:
        """Do what a service manager does, until this is canceled."""
        while True:
            await asyncio.sleep(_RESTART_AFTER_S)
            for sid, server in self.servers.items():
                if sid not in self._held and server.process and not server.running:
                    if not (_REMOVED in server.tail() and self._list_as_joiner(sid)):
                        self.exits.append((sid, server.process.returncode))
                    if _UNREADABLE in server.tail():
                        await self._rebuild(sid)
                    if sid not in self._held and not server.running:
                        self.spawn(sid)
                elif not self.runs_zkd(sid):
                    await self.drop_lost_reconfig(sid)

    def _list_as_joiner(self, sid: int) -> bool:
        """Add a removed member of Apache ZooKeeper to its own configuration, without which it
        does not start. False if the configuration has its line."""
        named = re.search(r"(?m)^dynamicConfigFile=(.*)", self.servers[sid].config.read_text())
        if not named or f"server.{sid}=" in (lines := Path(named[1]).read_text()):
            return False
        Path(named[1]).write_text(f"{lines}\nserver.{sid}={self.line(sid)}\n")
        return True

    async def _rebuild(self, sid: int) -> None:
        """Empty a member of Apache ZooKeeper that cannot read its files, if another one leads."""
        modes = await asyncio.gather(*map(self.mode, self.places))
        if "leader" in modes and sid not in self._held and not self.servers[sid].running:
            self.drop_data(sid)

    def proposal(self, sid: int) -> Membership | None:
        """The uncommitted member list that a member of Apache ZooKeeper has stored."""
        try:
            return parse_membership(self._proposal_file(sid).read_text())
        except FileNotFoundError:
            return None

    def _proposal_file(self, sid: int) -> Path:
        return Path(f"{self.servers[sid].config}.dynamic.next")

    async def drop_lost_reconfig(self, sid: int) -> bool:
        """Restart a member of Apache ZooKeeper without its uncommitted member list, if that list
        keeps it from joining the leader. Returns whether it did."""
        proposal = self.proposal(sid) or self._proposal_at_start.get(sid)
        if proposal is None or not await self._is_kept_out(sid, proposal):
            return False
        if sid in self._held or sid in self.stopped:
            return False
        self.kill(sid)
        if self.proposal(sid) == proposal:  # it may have joined meanwhile, and stored another
            self._proposal_file(sid).unlink()
        self.spawn(sid)
        return True

    async def _is_kept_out(self, sid: int, proposal: Membership) -> bool:
        """Whether a later epoch has begun without `proposal`, and the other voters are no majority
        of it. Apache ZooKeeper needs that majority to join a leader, and does not count itself
        (FastLeaderElection.getVoteTracker)."""
        for other in self.places.keys() - {sid}:
            status = await four_letters_async(self.address(other), "srvr")
            leads = re.search(r"(?m)^Zxid: (\w+)\nMode: leader", status)
            if not leads or epoch_of(int(leads[1], 16)) <= epoch_of(proposal.version):
                continue
            settings = await four_letters_async(self.address(other), "conf")
            lines = re.findall(r"(?m)^(?:server\.\d+|version)=.*", settings)
            committed = parse_membership("\n".join(lines))
            voters = {line.id for line in proposal.voters()}
            heard = voters & {line.id for line in committed.voters()} - {sid}
            if 0 < committed.version < proposal.version and 2 * len(heard) <= len(voters):
                return _NOT_SERVING in await four_letters_async(self.address(sid), "srvr")
        return False

    async def command(self, sid: int, *words: object) -> subprocess.CompletedProcess[str]:
        """Run a command of a member's release on its machine. Both outputs are in `stdout`."""
        command = [*self._prefix(sid), sys.executable, "-m", "zkd", *map(str, words)]
        process = await asyncio.create_subprocess_exec(
            *command,
            cwd=self.folder,
            env=os.environ | self._environment(sid),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            preexec_fn=process_tree.die_with_parent,
        )
        try:
            printed, _ = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return subprocess.CompletedProcess(command, await process.wait(), printed.decode())

    # -- what it looks like --------------------------------------------------------------------

    async def is_healthy(self, sid: int) -> bool:
        """Whether all processes of a member run, and it serves in its role."""
        server = self.servers[sid]
        modes = ("leader", "follower") if sid in self.voters else ("observer",)
        return server.pids().keys() >= set(server.parts) and await self.mode(sid) in modes

    async def healthy(self, *sids: int) -> None:
        """Wait until each of these members (by default, of all) has been seen healthy."""
        for sid in sids or self.places:
            await until_async(partial(self.is_healthy, sid), float("inf"))

    async def feeder(self, sid: int) -> int:
        """The member from which a member gets its transactions, or 0."""
        answer = await four_letters_async(self.address(sid), "mntr")
        found = re.search(r"zkd_fed_by\t(\d+)", answer)
        return int(found[1]) if found else 0

    async def ranks(self) -> list[int]:
        """The server IDs in the order of the ranks of a plan."""
        leader = await self.leader(within_s=float("inf"))
        return [leader, *(sid for sid in self.places if sid != leader)]

    async def states(self) -> str:
        """What each member says of itself, for a report."""
        answers = await asyncio.gather(*(four_letters_async(at, "srvr") for at in self.addresses()))
        states = (re.sub(r"(?s).*Mode: (\w+).*", r"\1", answer).strip() for answer in answers)
        return "; ".join(f"member {n}: {one or 'no answer'}" for n, one in enumerate(states, 1))
