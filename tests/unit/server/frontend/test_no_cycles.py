"""An ended connection is freed by reference counts alone.

A front-end freezes what survives a collection (`collect_cycles`), so a cycle that is in use at that
moment would stay in memory for ever.
"""

from __future__ import annotations

import gc
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from one_process import InOneProcess, Transport

from tests.harness import wire
from tests.harness.certificates import Authority
from zkd.plugins.api import Origin
from zkd.server.frontend.connections.client import ClientConnection


@pytest.fixture(autouse=True)
def _no_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def connections(front: InOneProcess) -> int:
    context = front.frontend.context
    return sum(
        type(kept) is ClientConnection and kept._context is context for kept in gc.get_objects()
    )


def origins() -> int:
    return sum(type(one) is Origin for one in gc.get_objects())


def end(front: InOneProcess, socket: Transport) -> None:
    """As an event loop ends a connection."""
    socket.protocol.connection_lost(None)
    socket.protocol = None
    front.iterate()


@pytest.mark.parametrize("credential", [b"ann:one", None])
def test_a_login_leaves_nothing(front: InOneProcess, credential: bytes | None) -> None:
    before = origins()
    client = front.client()
    client.request(wire.AUTH, wire.auth("digest", credential))
    socket = client.transport
    del client
    assert connections(front) == 1
    end(front, socket)
    front.until(lambda: not connections(front) and origins() <= before)


@pytest.mark.parametrize("rate", ["0", "1000"])
def test_tls_leaves_nothing(begin: Callable[..., InOneProcess], tmp_path: Path, rate: str) -> None:
    ca = Authority(tmp_path)
    settings = {
        "secureClientPort": "2281",
        "ssl.keyStore.location": str(ca.issue("server")),
        "ssl.clientAuth": "none",
        "address.requests.rate": rate,
    }
    front = begin(**settings)
    socket = Transport("192.0.2.1")
    socket.protocol = front.frontend.tls.secure()
    socket.protocol.connection_made(socket)
    received, sent = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = ssl.create_default_context(cafile=ca.trusted)
    client = context.wrap_bio(received, sent, server_hostname="localhost")
    for _ in range(2):
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        socket.protocol.data_received(sent.read())
        front.iterate()
        received.write(socket.written)
        socket.written = b""
    assert connections(front) == 1
    end(front, socket)
    assert connections(front) == 0
