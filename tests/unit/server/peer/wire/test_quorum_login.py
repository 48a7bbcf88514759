"""Servers that log in at each other, without sockets: who is let in, who is not, what is said."""

from __future__ import annotations

import asyncio
import json
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from election_ports import Group
from hypothesis import given, settings
from hypothesis import strategies as st
from net_support import LOOPS, Events, MakeConfig, Pair, run, until

from tests.harness.errors import raises
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import encode_commits
from zkd.base.sasl import users
from zkd.base.sasl.digest import SERVERS, DigestServer, keys
from zkd.base.sasl.mechanism import SaslFailed
from zkd.server.peer.member import settings as standing
from zkd.server.peer.wire import login
from zkd.server.peer.wire.login import QuorumLogins, ServerLogin
from zkd.server.peer.wire.quorum_port import LinkSettings, connect
from zkd.server.peer.wire.sockets import Exchange

VECTORS = Path(__file__).parents[4] / "vectors" / "quorum-packets.json"
FIRST_PACKET = bytes.fromhex("0000000b") + bytes(30)


async def meet(one: Exchange, other: Exchange) -> None:
    """Carry what both say until both are done."""
    turn = asyncio.Event()
    one.woken = other.woken = turn.set
    to_one, to_other = other.begin(), one.begin()
    while not (one.done and other.done):
        turn.clear()
        to_other += b"" if one.done else one.feed(to_one)
        to_one = b"" if other.done else other.feed(to_other)
        to_other = b""
        if not to_one and not (one.done and other.done):
            await asyncio.wait_for(turn.wait(), 10)


def on_loop(work: Callable[[asyncio.AbstractEventLoop], Any]) -> None:
    async def inner() -> None:
        await work(asyncio.get_running_loop())

    run("asyncio", inner())


def test_members_know_each_other(config: MakeConfig) -> None:
    async def work(loop: asyncio.AbstractEventLoop) -> None:
        logins = QuorumLogins(config(), loop)
        client, server = logins.client("zk2.example.com"), logins.server()
        await meet(client, server)
        assert client.rest == server.rest == b""

    on_loop(work)


def test_outgoing_logins_that_wait_for_a_kdc_delay_no_incoming_one(config: MakeConfig) -> None:
    answered = threading.Event()

    def wait_for_kdc() -> Any:
        answered.wait(30)
        raise SaslFailed("no KDC")

    async def work(loop: asyncio.AbstractEventLoop) -> None:
        for _ in range(33):  # more than any default pool has threads
            login.ClientLogin(loop, wait_for_kdc).begin()
        server, stepped = QuorumLogins(config(), loop).server(), asyncio.Event()
        server.woken = stepped.set
        try:
            server.feed(login.packet(login.IN_PROGRESS, b""))
            await asyncio.wait_for(stepped.wait(), 10)
            assert b"nonce" in server.feed(b"")
        finally:
            answered.set()

    on_loop(work)


def test_a_canonical_name_outlasts_an_outage_of_dns(
    config: MakeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    answered, asked = threading.Event(), set()

    def look_up(host: str) -> tuple[str]:
        if host in asked:
            answered.wait(30)
            raise socket.herror
        asked.add(host)
        return (f"real.{host}",)

    async def work(loop: asyncio.AbstractEventLoop) -> None:
        logins = QuorumLogins(config(**{"kerberos.canonicalizeHostNames": "true"}), loop)
        who = "zookeeper/real.zk2.example.com@REALM"
        member: Any = SimpleNamespace(who=who, wanted=who)
        assert [logins._refusal(member) for _ in range(3)] == [""] * 3
        answered.set()

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    on_loop(work)


def test_a_withdrawn_canonical_name_is_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    def look_up(host: str) -> None:
        raise socket.herror(1, "Unknown host")

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    assert login.canonical_name("zk2") == "zk2"


def test_a_host_that_dns_forgets_gets_no_other_canonical_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def look_up(host: str) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    with pytest.raises(socket.gaierror):
        login.canonical_name("zk2")


def test_a_stranger_is_told_and_then_kept_out(config: MakeConfig) -> None:
    async def work(loop: asyncio.AbstractEventLoop) -> None:
        server = QuorumLogins(config(), loop).server()
        client = QuorumLogins(config("guessed"), loop).client("zk2.example.com")
        with pytest.raises(Malformed, match=login.REJECTED):
            await meet(client, server)
        with pytest.raises(Malformed, match="password"):
            server.feed(b"")

    on_loop(work)


def test_who_does_not_log_in_is_let_in_until_it_is_required(config: MakeConfig) -> None:
    async def work(loop: asyncio.AbstractEventLoop) -> None:
        lenient = {"quorum.auth.serverRequireSasl": "false"}
        server = QuorumLogins(config(**lenient), loop).server()
        assert server.feed(FIRST_PACKET[:3]) == b""
        assert server.done
        assert server.rest == FIRST_PACKET[:3]
        with pytest.raises(Malformed, match="serverRequireSasl"):
            QuorumLogins(config(), loop).server().feed(FIRST_PACKET)

    on_loop(work)


def test_the_packets_are_those_of_apache() -> None:
    found = [
        packet
        for packet in json.loads(VECTORS.read_text())
        if packet["name"].startswith("QuorumAuthPacket")
    ]
    assert len(found) == 4
    for packet in found:
        token = packet["decoded"]["token"].encode()
        assert login.packet(packet["decoded"]["status"], token).hex() == packet["hex"]


@pytest.mark.parametrize("kind", list(LOOPS))
def test_on_both_ports(config: MakeConfig, kind: str) -> None:
    """A login stands before the first vote and before the first packet; a stranger gets to
    neither."""

    async def work() -> None:
        loop = asyncio.get_running_loop()
        known, strange = (
            standing.security(config(password), loop) for password in ("shared", "guessed")
        )
        async with Group() as group:
            for sid, security in ((1, known), (2, known), (3, strange)):
                await group.start(sid, security=security)
                for other in {1, 2} - {sid}:
                    group.nets[sid].send(other, b"%d" % sid)
            await until(lambda: set(group.events[1].messages) == {(2, b"2")})
            await until(lambda: set(group.events[2].messages) == {(1, b"1")})
            assert group.events[3].messages == []
        of_known = LinkSettings(security=known)
        async with Pair(of_known, of_known) as pair:
            pair.leader.send(encode_commits([1]))
            await until(lambda: pair.at_learner.packets)
            of_stranger = LinkSettings(security=strange)
            at = pair.listener.listening
            with pytest.raises(ConnectionError):
                await connect(loop, at, of_stranger, Events(), within_s=10, tries=1)
            assert len(pair.at_leader.learners) == 1

    run(kind, work())


class Kerberos:
    """A client that has a ticket, in the place of gss.GssServer."""

    done = True

    def __init__(self, who: str, wanted: str = "") -> None:
        self.who = who
        self.wanted = wanted or who

    def step(self, token: bytes) -> bytes | None:
        return None


@pytest.mark.parametrize(
    ("who", "wanted", "let_in"),
    [
        ("zkquorum/zk2.example.com@R", "", True),
        ("zkquorum/ZK2.example.com@R", "", True),
        ("zkquorum/zk9.example.com@R", "", False),
        ("eve@R", "", False),  # CVE-2023-44981
        ("zk2.example.com@R", "", False),
        ("eve@R", "zkquorum/zk2.example.com@R", False),
        ("zkquorum/zk2.example.com", "", False),
        ("a/zk2.example.com/b@R", "", False),
    ],
)
def test_who_is_a_member_by_kerberos(
    config: MakeConfig, who: str, wanted: str, let_in: bool
) -> None:
    async def work(loop: asyncio.AbstractEventLoop) -> None:
        refusal = QuorumLogins(config(), loop)._refusal(Kerberos(who, wanted))
        assert (refusal == "") == let_in

    on_loop(work)


@settings(max_examples=50)
@given(st.lists(st.binary(max_size=40), max_size=4), st.booleans())
def test_rubbish_ends_one_connection_and_nothing_else(tokens: list[bytes], framed: bool) -> None:
    """What is not caught here would end the process."""

    def begin(token: bytes) -> DigestServer:
        if token:
            raise SaslFailed("not a Kerberos")
        return DigestServer(SERVERS, {"member": keys("member", SERVERS.realm, "x")}.get)

    async def work(loop: asyncio.AbstractEventLoop) -> None:
        server = ServerLogin(loop, begin, lambda _: "", required=True)
        turn = asyncio.Event()
        server.woken = turn.set
        try:
            for token in [b"", *tokens]:
                turn.clear()
                if not server.feed(login.packet(0, token) if framed else login.MAGIC + token):
                    if server._step is None:
                        continue
                    await asyncio.wait_for(turn.wait(), 10)
                    server.feed(b"")
        except Malformed:
            return
        assert not server.done

    on_loop(work)


def test_what_is_missing_is_told_at_the_start(config: MakeConfig, tmp_path: Path) -> None:
    async def work(loop: asyncio.AbstractEventLoop) -> None:
        empty = tmp_path / "empty.yaml"
        users.write(empty, {})
        with raises("no_credentials", "quorum.auth.enableSasl"):
            QuorumLogins(config(**{"sasl.users": str(empty)}), loop)
        with raises("conflicting_keys", "fips-mode"):
            QuorumLogins(config(**{"fips-mode": "true"}), loop)
        sides = ("quorum.auth.learnerRequireSasl", "quorum.auth.serverRequireSasl")
        accepting = config(**{"fips-mode": "true"}, **dict.fromkeys(sides, "false"))
        logins = QuorumLogins(accepting, loop)
        with pytest.raises(SaslFailed, match="fips-mode"):
            logins._accept(b"")

    on_loop(work)
