"""What server 1 reports about the ports and the name of server 2, over real sockets."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import uvloop

from tests.harness.errors import assert_facts
from tests.harness.servers import free_port
from tests.harness.waiting import until_async
from zkd import config
from zkd.base.system import lookups
from zkd.server.peer.member import settings
from zkd.server.peer.member.network import checks
from zkd.server.peer.member.network.ports import LearnerPorts
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.quorum_port import LinkSettings

pytestmark = pytest.mark.system


class Member:
    """A member's two ports and its checks, without a Zab core."""

    def __init__(self, folder: Path, sid: int, lines: dict[str, str], failures: list[Any]) -> None:
        (folder / str(sid)).mkdir()
        (folder / str(sid) / "myid").write_text(str(sid))
        limits = {"initLimit": "10", "syncLimit": "5", "dataDir": str(folder / str(sid))}
        own, loop = config.load(None, limits | lines), asyncio.get_running_loop()
        self.tasks, self.probed = sockets.Tasks(loop, failures.append), set[int]()
        self.election = ElectionNet(
            loop,
            settings.election_settings(own, sockets.PLAIN),
            settings.election_addresses(own.membership.servers),
            mock.Mock(),
            random.Random(sid),
        )
        link, pong = LinkSettings(), self.election.pong
        self.ports = LearnerPorts(
            loop, own, link, mock.Mock(), mock.Mock(), lambda _: (), self.tasks, pong
        )
        self.checks = checks.VoterChecks(
            own, self.election, self.tasks, probed=self.probed, own_name_moved=self.ports.move
        )

    def listening(self) -> list[tuple[str, int]]:
        return self.ports.quorum._listener.listening

    async def stop(self) -> None:
        await self.election.close()
        await self.tasks.cancel()
        await self.ports.close()


class Pair:
    """Two voters, a firewall between them, and the DNS that knows server 2 as `zk2`."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.quorum, self.election = free_port(), free_port()
        lines = {
            "server.1": f"127.0.0.1:{free_port()}:{free_port()}",
            "server.2": f"zk2:{self.quorum}:{self.election}",
        }
        self.failures: list[BaseException] = []
        self.one, self.two = (Member(folder, sid, lines, self.failures) for sid in (1, 2))
        self.names = {"zk2": "127.0.0.1"}
        self.rules: dict[int, str | tuple[str, int]] = {}
        """By port: "drop", "reject", or the address that gets its connections."""
        self.dialed: list[int] = []
        self._dial, self._look_up = sockets.dial, socket.getaddrinfo
        monkeypatch.setattr(sockets, "dial", self._filtered)
        monkeypatch.setattr(socket, "getaddrinfo", self._dns)

    async def _filtered(self, loop: Any, addresses: Any, *more: Any) -> Any:
        self.dialed.append(addresses[0][1])
        rule = self.rules.get(addresses[0][1], addresses[0])
        if rule == "drop":
            await asyncio.Event().wait()
        if rule == "reject":
            raise ConnectionRefusedError("Connection refused")
        return await self._dial(loop, [rule], *more)

    def _dns(self, host: str, port: int, **more: Any) -> Any:
        if not more["flags"] & socket.AI_NUMERICHOST:
            host = self.names.get(host, host)
        return self._look_up(host, port, **more | {"flags": socket.AI_NUMERICHOST})

    def codes(self) -> list[str]:
        return [problem.code for problem in self.one.checks.problems()]

    async def stop_two(self) -> None:
        """Stop server 2 when no probe is on its way: Python warns of a socket that is accepted
        during a stop."""
        self.rules = {self.quorum: "reject", self.election: "reject"}
        for _ in range(30):  # iterations of the loop, of which a probe takes fewer
            await asyncio.sleep(0.001)
        await self.two.stop()

    async def rounds(self, count: int, each: Callable[[], bool] = lambda: True) -> None:
        """Wait until server 1 has probed server 2 so often. `each` must hold meanwhile."""
        end = self.dialed.count(self.quorum) + count

        def is_over() -> bool:
            assert each()
            return self.dialed.count(self.quorum) >= end

        await until_async(is_over)


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(checks, "EVERY_S", 0.02)
    monkeypatch.setattr(checks, "WITHIN_S", 0.2)
    monkeypatch.setattr(lookups, "_last", {})

    @asynccontextmanager
    async def started(*, probed: bool = True) -> AsyncIterator[Pair]:
        made = Pair(tmp_path, monkeypatch)
        try:
            for member in (made.one, made.two):
                await member.election.start()
                member.ports.update()
                member.checks.update()
            made.two.election.reconnect(1)
            await until_async(lambda: made.one.election.connected() and made.two.listening())
            if probed:
                made.one.probed.add(2)
            yield made
        finally:
            await made.stop_two()
            await made.one.stop()
        assert made.failures == []

    return started


@pytest.mark.parametrize("rule", ["drop", "reject"])
@pytest.mark.parametrize("kinds", [["quorum"], ["election"], ["quorum", "election"]], ids="+".join)
def test_a_blocked_port_is_reported_until_it_is_open(
    pair: Any, kinds: list[str], rule: str
) -> None:
    async def work() -> None:
        async with pair() as both:
            both.rules = {getattr(both, kind): rule for kind in kinds}
            await until_async(lambda: both.codes() == ["port_unreachable"] * len(kinds))
            for kind, problem in zip(kinds, both.one.checks.problems(), strict=True):
                assert problem.member == 2
                assert_facts(problem.text, "server 2", f"{kind} port", f"zk2:{getattr(both, kind)}")
            both.rules = {}
            await until_async(lambda: not both.codes())

    uvloop.run(work())


@pytest.mark.parametrize("kind", ["quorum", "election"])
@pytest.mark.parametrize("greeting", [b"", b"SSH-2.0-OpenSSH_9.2\r\n"])
def test_another_program_at_the_port_is_reported(pair: Any, kind: str, greeting: bytes) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            writer.write(greeting)
            await reader.read()
        finally:
            writer.close()

    async def work() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1") as other, pair() as both:
            both.rules = {getattr(both, kind): other.sockets[0].getsockname()}
            await until_async(lambda: both.codes() == ["port_unreachable"])

    uvloop.run(work())


def test_another_zkd_at_the_quorum_port_is_reported(pair: Any) -> None:
    async def work() -> None:
        async with pair() as both:
            (both.rules[both.quorum],) = await until_async(both.one.listening)
            await until_async(lambda: both.codes() == ["port_unreachable"])

    uvloop.run(work())


@pytest.mark.parametrize("fate", ["stopped", "frozen"])
def test_a_member_that_does_not_run_is_not_reported(pair: Any, fate: str) -> None:
    async def work() -> None:
        async with pair() as both:
            if fate == "stopped":
                await both.stop_two()
                await until_async(lambda: not both.one.election.connected())
                await both.rounds(2)  # a slow `stop_two` blocks the ports of a member that runs
            else:
                for connection in both.two.election.connections:
                    connection.wait()
                both.rules = {both.quorum: "drop", both.election: "drop"}
            both.names = {}
            await both.rounds(checks.FAILURES + 2, lambda: not both.codes())

    uvloop.run(work())


def test_a_lost_election_connection_is_opened_again(pair: Any) -> None:
    async def work() -> None:
        async with pair() as both:
            port = both.one.election
            before = port.connected_at(2)
            port._peers[2].connection.abort("the test ends it")
            await until_async(lambda: port.connected_at(2) > before)

    uvloop.run(work())


def test_a_lost_name_is_reported_even_of_a_member_that_is_never_probed(pair: Any) -> None:
    async def work() -> None:
        async with pair(probed=False) as both:
            both.names = {}
            for member in (both.one, both.two):
                (problem,) = await until_async(member.checks.problems)
                assert (problem.code, problem.member) == ("name_lost", 2)
                assert_facts(problem.text, "server 2", "zk2", "127.0.0.1")
            both.names = {"zk2": "127.0.0.1"}
            await until_async(lambda: not both.codes())
            assert not {both.quorum, both.election} & set(both.dialed)

    uvloop.run(work())


def test_the_quorum_port_follows_the_members_name_to_a_new_address(pair: Any) -> None:
    async def work() -> None:
        async with pair() as both:
            both.names = {}
            await until_async(both.two.checks.problems)
            both.names = {"zk2": "127.0.0.2"}
            acceptor = both.two.ports.quorum._listener._acceptor
            await until_async(lambda: both.two.ports.quorum._listener._acceptor is not acceptor)
            assert both.two.listening() == [("127.0.0.2", both.quorum)]

    uvloop.run(work())


@pytest.mark.parametrize(
    ("more", "owns"),
    [
        ({}, True),
        ({"observerMasterPort": "2888"}, False),
        ({"server.2": "zk1:2888:3889"}, False),
    ],
)
def test_a_quorum_port_with_another_use_is_not_kept_open(
    tmp_path: Path, more: dict[str, str], owns: bool
) -> None:
    (tmp_path / "myid").write_text("1")
    lines = {f"server.{sid}": f"zk{sid}:2888:3888" for sid in (1, 2, 3)}
    limits = {"initLimit": "10", "syncLimit": "5", "dataDir": str(tmp_path)}
    assert settings.owns_quorum_port(config.load(None, limits | lines | more)) == owns
