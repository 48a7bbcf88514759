"""TLS between servers: both kinds on one port, and whose certificates are taken."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from net_support import FIRST, LOCAL, Events, OnLoop, Pair, until

from tests.harness import certificates
from tests.harness.certificates import Authority
from tests.harness.servers import free_port
from zkd.config.tls import authority
from zkd.config.tls.contexts import Stores
from zkd.config.tls.names import stands_for
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.admission import Gate
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect


class Made(asyncio.Protocol):
    """Keeps its transport."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport


class Gone(asyncio.Transport):
    """Of a peer that has reset the connection: nothing can be asked of its socket."""

    def __init__(self) -> None:
        super().__init__({"peercert": {"subjectAltName": (("DNS", "zk2.example"),)}})
        self.aborted = False

    def pause_reading(self) -> None:
        pass

    def is_closing(self) -> bool:
        return self.aborted

    def abort(self) -> None:
        self.aborted = True


@pytest.mark.parametrize("secure", [True, False])
@pytest.mark.system
def test_one_port_takes_both(
    on_loop: OnLoop,
    tls: sockets.Security,
    secure: bool,
) -> None:
    async def work() -> None:
        either = LinkSettings(security=replace(tls, either=True))
        client = LinkSettings(security=tls if secure else sockets.PLAIN)
        async with Pair(either, client) as pair:
            assert pair.leader.under_tls is secure

    on_loop(work())


@pytest.mark.system
def test_who_says_nothing_is_taken_for_a_plain_one(
    on_loop: OnLoop,
    tls: sockets.Security,
) -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        [listener] = await sockets.bind([(LOCAL, 0)])
        silent = socket.create_connection(listener.getsockname())
        ours, _ = await loop.sock_accept(listener)
        protocol = Made()
        await sockets.adopt(
            loop, protocol, ours, replace(tls, either=True, first_byte_s=0.05), None
        )
        assert protocol.transport.get_extra_info("sslcontext") is None
        protocol.transport.abort()
        silent.close()
        listener.close()
        await asyncio.sleep(0)

    on_loop(work())


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01"])
def test_an_aborted_handshake_has_a_reason(
    on_loop: OnLoop,
    tls: sockets.Security,
    sent: bytes,
) -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        [listener] = await sockets.bind([(LOCAL, 0)])
        with listener, socket.create_connection(listener.getsockname()) as theirs:
            ours, _ = await loop.sock_accept(listener)
            theirs.sendall(sent)
        with pytest.raises(OSError, match="handshake"):
            await sockets.adopt(loop, Made(), ours, tls, None)

    on_loop(work())


def test_a_peer_that_is_gone_when_its_certificate_is_looked_at_is_refused() -> None:
    gate = Gate(Made(), lambda certificate, address: address == LOCAL)
    transport = Gone()
    gate.connection_made(transport)
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(gate.decide(5, explain=False))
    assert transport.aborted


def security_of(ca: Authority, own: Path) -> sockets.Security:
    """The security of a server whose configuration has one other member, zk1.example."""
    stores = Stores(certificates.settings(own, ca.trusted), "ssl.quorum.")
    return sockets.Security(
        server_tls=stores.accepting,
        client_tls=stores.client,
        allows=lambda certificate, _: stands_for(certificate, "zk1.example"),
    )


@pytest.mark.parametrize(
    ("name", "hosts", "serves", "admitted"),
    [
        ("new", ["localhost"], True, True),
        ("new", ["127.0.0.4"], True, True),
        ("new", ["192.0.2.4"], True, False),
        ("member", ["zk1.example"], True, True),
        ("zk1.example", [], True, True),
        ("app", ["localhost"], False, False),
        ("localhost", [], True, False),
        ("zk1.example", [], False, False),
        ("app", ["zk1.example"], False, False),
    ],
)
def test_a_new_server_is_admitted_by_its_name_and_a_client_is_not(
    on_loop,
    tmp_path,
    name,
    hosts,
    serves,
    admitted,
):
    ca = Authority(tmp_path)
    made = authority.issue(ca.identity, authority.subject(name), hosts, ca.now, 1, serves=serves)
    own = tmp_path / "own.pem"
    own.write_bytes(made.key_pem() + made.certificate_pem())
    own.chmod(0o600)

    async def work() -> None:
        loop = asyncio.get_running_loop()
        at_leader, at_learner = Events(), Events()
        settings = LinkSettings(security=security_of(ca, ca.issue("leader")))
        listener = LearnerListener(loop, settings, at_leader)
        await listener.start([(LOCAL, free_port())])
        theirs = LinkSettings(security=security_of(ca, own))
        link = await connect(loop, listener.listening, theirs, at_learner, within_s=5)
        link.send(FIRST)
        await until(lambda: at_learner.closed or at_leader.learners)
        learners = len(at_leader.learners)
        link.abort("the test is over")
        await listener.close("the test is over")
        await until(lambda: at_learner.closed)
        assert learners == admitted

    on_loop(work())
