"""What `reconfig` commits ends no process, and lasts over restarts, templates and upgrades."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.network import Network
from tests.harness.servers import ROOT, Server, free_port
from tests.harness.trees import CONFIG

SETTINGS = QUICK | {"reconfigEnabled": "true", "standaloneEnabled": "false", "skipACL": "yes"}
RELEASE = "b080f3f"
SYSTEM_CALLS = """
import ctypes, os

libc = ctypes.CDLL(None)
os.memfd_create = lambda name: libc.memfd_create(name.encode(), 0)
os.pidfd_open = lambda pid: libc.pidfd_open(pid, 0)
"""
"""That release needs two functions that portable builds of Python, such as conda-forge's, lack."""
BAD_ARGUMENTS = -8


class Templated(AsyncEnsemble):
    """Each start writes zoo.cfg again, with the `first` members and the server itself."""

    first = 3
    own_wildcard = False
    _starting = 0

    def _server(self, sid: int) -> Server:
        self._starting = sid
        return super()._server(sid)

    def membership(self) -> dict[str, str]:
        lines = {}
        for sid, place in self.places.items():
            if sid == self._starting and self.own_wildcard:
                lines[f"server.{sid}"] = place.line.replace(place.host, "0.0.0.0")
            elif sid <= self.first or sid == self._starting:
                lines[f"server.{sid}"] = place.line
        return lines

    def line(self, sid: int, role: str = "participant") -> str:
        value = self.places[sid].line.rpartition(":")[0]
        return "server.{}={}:{};{}:{}".format(sid, value, role, *self.address(sid))

    def reconfig(
        self, sid: int, joining: str | None, leaving: str | None = None, whole: str | None = None
    ) -> int:
        host, port = self.address(sid)
        with wire.Client(port, 30.0, host) as client:
            body = b"".join(map(wire.text, (joining, leaving, whole))) + wire.long(-1)
            return client.call(wire.RECONFIG, body)[0]

    def shown(self, sid: int) -> str:
        host, port = self.address(sid)
        with wire.Client(port, 30.0, host) as client:
            client.call(wire.SYNC, wire.text("/"))
            return client.ask(wire.GET_DATA, wire.watched(CONFIG)).string()

    async def undisturbed(self, leader: int) -> None:
        """The first epoch lasts, and no process has ended."""
        assert await self.zxid(leader) >> 32 == 1
        for sid in self.servers:
            assert "server.begins_anew" not in self.log_from(sid)
            assert "process.died" not in self.log_from(sid)


def unreadable() -> dict[str, str]:
    """Lines of observers that release 0.2 has committed, by their numbers."""
    ports = f"{free_port()}:{free_port()}"
    return {
        "4": f"127.0.0.1:{ports}|[::1]:{ports}:observer;{free_port()}",
        "5": f"127.0.0.1:{free_port()}:{free_port()}:observer;{free_port()};{free_port()}",
        str(2**63): f"127.0.0.1:{free_port()}:{free_port()}:observer;{free_port()}",
    }


async def test_a_list_that_a_member_could_not_use_is_refused_and_the_leader_stays() -> None:
    async with Templated("ZZZ", settings=SETTINGS) as members:
        await members.start_led_by(3)
        before = members.shown(1)
        whole = ",".join(map(members.line, (1, 2, 3)))
        for sid in (1, 3):
            assert members.reconfig(sid, None, None, f"{whole},group.1=1:2:3:4") == BAD_ARGUMENTS
            for number, line in unreadable().items():
                assert members.reconfig(sid, f"server.{number}={line}") == BAD_ARGUMENTS
        assert members.shown(1) == before
        await members.undisturbed(3)


async def test_members_start_with_what_an_earlier_release_has_committed(tmp_path: Path) -> None:
    archive = ["git", "-C", ROOT, "archive", RELEASE, "zkd", "plugins"]
    sources = subprocess.run(archive, capture_output=True, check=True).stdout
    subprocess.run(["tar", "x", "-C", tmp_path], input=sources, check=True)
    (tmp_path / "sitecustomize.py").write_text(SYSTEM_CALLS)
    async with Templated("ZZZ", settings=SETTINGS) as members:
        members.sources = dict.fromkeys(members.places, tmp_path)
        await members.start_led_by(3)
        lines = unreadable()
        assert members.reconfig(3, ",".join(f"server.{n}={v}" for n, v in lines.items())) == 0
        (committed,) = {members.shown(sid) for sid in members.places}
        await members.stop(1, 2, 3)
        for server in members.servers.values():
            assert "dynamicConfigFile" in server.config.read_text()
            server.spawn()
        await members.serving()
        assert {members.shown(sid) for sid in members.places} == {committed}
        assert members.reconfig(1, None, ",".join(lines)) == 0
        assert members.shown(2).count("server.") == 3


async def test_a_rolling_restart_from_templates_keeps_the_members() -> None:
    async with Templated("ZZZZ", settings=SETTINGS) as members:
        await members.start(1, 2)
        await members.start(3, 4)
        assert members.reconfig(1, members.line(4), "3") == 0
        await members.stop(3)
        committed = members.shown(1)
        for sid in (1, 2, 4):
            await members.stop(sid)
            await members.start(sid)
            await members.serving(1, 2, 4)
            assert {members.shown(one) for one in (1, 2, 4)} == {committed}
        members.kill(1)
        await members.leader(2, 4)


async def test_the_second_voter_joins_without_an_election() -> None:
    """It is added as an observer, removed, and added as a voter."""
    async with Templated("ZZ", settings=SETTINGS) as members:
        members.first = 1
        await members.start(1)
        await members.start(2)
        assert members.reconfig(1, members.line(2, "observer")) == 0
        await members.mode_is(2, "observer")
        assert members.reconfig(1, None, "2") == 0
        await members.mode_is(2, "follower")
        assert members.reconfig(1, members.line(2)) == 0
        assert members.line(2) in members.shown(2)
        await members.stop(2)  # its supervisor has looked at the last change by now
        assert "epoch=2" not in members.log_from(1)
        assert "server.begins_anew" not in members.log_from(2)


@pytest.mark.needs("namespaces")
async def test_members_on_three_hosts_with_their_own_lines_as_wildcards(network: Network) -> None:
    """All store the first leader's 0.0.0.0, and still find that server after a restart."""
    with network.inside():
        async with Templated("ZZZ", settings=SETTINGS, hosts=network) as members:
            members.own_wildcard = True
            await members.start_led_by(3)
            assert "server.3=0.0.0.0:" in members.shown(1)
            await members.stop(1)
            members.servers[1].spawn()  # with the files that it has written
            await members.serving(1)
            await members.stop(2)
            await members.start(2)  # from the template
            assert members.reconfig(3, ",".join(map(members.line, (1, 2, 3)))) == 0
            assert "0.0.0.0" not in members.shown(1) + members.shown(2)
            await members.undisturbed(3)
