"""The end of a front-end, and clients whose TLS has not begun."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from one_process import InOneProcess, Transport

from tests.harness import wire
from tests.harness.certificates import Authority
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.listener import STOP_LIMIT_S
from zkd.server.frontend.connections.tls import TlsPort

Begin = Callable[..., InOneProcess]


def test_what_is_in_flight_is_answered_before_the_end(front: InOneProcess) -> None:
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
