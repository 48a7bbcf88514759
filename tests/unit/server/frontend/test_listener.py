"""The ports of a front-end: its shutdown, TLS, and the names of TLS clients."""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from one_process import InOneProcess, Transport

from tests.harness import wire
from tests.harness.certificates import Authority
from zkd.server.frontend.connections import states
from zkd.server.frontend.ports.listener import CHECK_EVERY_S, STOP_LIMIT_S
from zkd.server.frontend.ports.tls import ClientNames, TlsPort, TlsTransport

Begin = Callable[..., InOneProcess]


def test_what_is_in_flight_is_answered_before_the_end(
    front: InOneProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkd.server.frontend.ports.listener.monotonic", lambda: 0.0)
    client = front.client()
    client.request(wire.SYNC, wire.text("/"))
    front.frontend.listener.shut_down()
    front.iterate()
    assert client.state == states.OPEN
    front.peer.work()
    front.loop.run_forever()  # until the listener stops it
    assert [reply[0] for reply in client.replies()] == [1]
    assert client.state == states.CLOSED


def test_the_end_does_not_wait_for_long(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.SYNC, wire.text("/"))
    began = front.loop.time()
    front.frontend.listener.shut_down()
    front.loop.run_forever()
    assert client.state == states.CLOSED
    assert front.loop.time() - began >= STOP_LIMIT_S


@pytest.mark.parametrize("is_check_due", [False, True])
def test_a_closed_listener_does_not_open_its_unix_socket_again(
    front: InOneProcess, tmp_path: Path, is_check_due: bool
) -> None:
    [place] = tmp_path.glob("*.trusted")
    if is_check_due:
        time.sleep(CHECK_EVERY_S)
        front.turn()  # the timer creates the check's task, which has not run yet
    front.frontend.listener.close()
    assert not place.exists()
    front.loop.run_until_complete(asyncio.sleep(0 if is_check_due else CHECK_EVERY_S))
    front.iterate()
    assert not place.exists()


@pytest.fixture(name="port")
def _port(begin: Begin, tmp_path: Path) -> TlsPort:
    authority = Authority(tmp_path)
    settings = {
        "ssl.keyStore.location": str(authority.issue("server")),
        "ssl.trustStore.location": str(authority.trusted),
        "client.portUnification": "true",
    }
    return begin(**settings).frontend.tls


def test_a_plain_client_at_the_port_for_both_goes_on_without_tls(port: TlsPort) -> None:
    transport = Transport("127.0.0.1")
    transport.protocol = port.either()
    transport.protocol.connection_made(transport)
    assert port.handshakes == 1
    transport.protocol.data_received(b"ruok")
    assert (transport.written, port.handshakes) == (b"imok", 0)


def test_who_leaves_during_the_handshake_counts_no_more(port: TlsPort) -> None:
    transport = Transport("127.0.0.1")
    protocol = port.secure()
    protocol.connection_made(transport)
    admission = port.admission
    assert (port.handshakes, admission.secure_counter.total) == (1, 1)
    protocol.connection_lost(None)
    assert (port.handshakes, admission.secure_counter.total) == (0, 0)


def test_a_task_is_kept_until_it_is_done(front: InOneProcess) -> None:
    async def work() -> None:
        await asyncio.sleep(0)

    front.frontend.tasks.start(work())
    assert len(front.frontend.tasks.running) == 1
    front.iterate()
    assert not front.frontend.tasks.running


class Socket:
    """A transport whose client takes nothing: `close` does not end it."""

    def __init__(self) -> None:
        self.aborted = self.closing = False

    def write(self, data: bytes) -> None:
        pass

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        self.closing = True

    def abort(self) -> None:
        self.aborted = True


def shaken_hands(server_file: Path) -> tuple[ssl.SSLObject, ssl.MemoryBIO, ssl.MemoryBIO]:
    """A server's side whose handshake is done, its input and its output."""
    accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    accepting.load_cert_chain(server_file)
    connecting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    connecting.check_hostname = False
    connecting.verify_mode = ssl.CERT_NONE
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = accepting.wrap_bio(to_server, to_client, server_side=True)
    client = connecting.wrap_bio(to_client, to_server)
    for side in (client, server, client, server):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            pass
    return server, to_server, to_client


@pytest.mark.parametrize("nonsense", [b"GET / HTTP/1.1\r\n\r\n", b"\x17\x03\x03\0\x20" + bytes(32)])
def test_what_is_written_to_a_client_that_broke_tls_ends_him_alone(
    tmp_path: Path, nonsense: bytes
) -> None:
    """An event for him came from the loop: its error ended the front-end, with all its clients."""
    log = SimpleNamespace(warning=lambda event, **more: None)
    port: Any = SimpleNamespace(log=log)
    client = TlsTransport(port, secure=True)
    client.transport = below = Socket()
    client._tls, client._in, client._out = shaken_hands(Authority(tmp_path).issue("server"))
    client.connection = SimpleNamespace(eof_received=lambda: False)
    client.write(b"\0\0\0\4ping")
    client.data_received(nonsense)
    assert below.closing
    client.write(b"\0\0\0\4ping")
    assert below.aborted


def test_clients_of_one_address_share_a_lookup(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def look_up(address: str) -> tuple[str, list[str], list[str]]:
        asked.append(address)
        if address != "127.0.0.2":
            raise socket.herror
        return "app.example", [], [address]

    async def names_of(*addresses: str) -> list[str]:
        return await asyncio.gather(*map(names.name_of, addresses))

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    names = ClientNames()
    found = asyncio.run(names_of("127.0.0.2", "127.0.0.3", "127.0.0.2"))
    assert found == ["app.example", "", "app.example"]
    assert sorted(asked) == ["127.0.0.2", "127.0.0.3"]
    asyncio.run(names_of("127.0.0.2"))
    assert len(asked) == 3
