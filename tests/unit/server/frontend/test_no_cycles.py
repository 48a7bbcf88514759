"""An ended connection is freed by reference counts alone.

A front-end freezes what survives a collection (`collect_cycles`), so a cycle that is in use at that
moment would stay in memory for ever.
"""

from __future__ import annotations

import ast
import gc
import re
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from one_process import Client, InOneProcess, Transport

from tests.harness import wire
from tests.harness.certificates import Authority
from zkd.plugins.api import Origin
from zkd.server import frontend
from zkd.server.frontend.connections.client import ClientConnection

UNSUBSCRIBED = {
    "Clients": "it calls the subscribers",
    "CallerReports": "`Reporters` removes a connection from it",
    "Commits": "it only reads the table of `CallerReports`",
    "Misses": "a connection leaves when its fetches end",
    "Sightings": "`Reporters` removes a connection from it",
    "Streams": "a connection leaves at the next step of its stream",
    "TenantQueue": "a connection leaves at its next turn",
    "Throttle": "the peer must still get a closed connection's entries, in their order",
    "Traces": "a connection leaves at the next tick",
}
"""The parts that hold connections without `Clients.on_close`, and why that is no leak."""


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


def watch(client: Client) -> None:
    client.ask(wire.GET_CHILDREN, wire.watched("/", 1))
    client.ask(wire.EXISTS, wire.watched("/absent", 1))


def write(client: Client) -> None:
    """Leave one write answered, one in flight, and others waiting if a limit applies."""
    for number in range(4):
        client.request(wire.CREATE, wire.create(f"/n{number}", b"x" * 50_000, wire.OPEN, 0))
        if not number:
            client.front.peer.work()


def log_in(client: Client) -> None:
    client.request(wire.AUTH, wire.auth("digest", b"ann:one"))


def probe_for_keeper(client: Client) -> None:
    client.ask(wire.GET_DATA, wire.watched("/keeper/feature_flags"))


def leave_replies_unread(client: Client) -> None:
    client.transport.is_full = True
    for _ in range(3):
        client.request(wire.GET_CHILDREN, wire.watched("/"))


def send_half_a_request(client: Client) -> None:
    client.send(wire.frame(bytes(500_000))[:250_000])


@pytest.mark.parametrize(
    "act", [watch, write, log_in, probe_for_keeper, leave_replies_unread, send_half_a_request]
)
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"globalOutstandingLimit": "1", "clickhouse.extensions": "true"},
        {"request_throttle_max_requests": "1", "tenant.shop.identities": "ip:127.0.0.1"},
    ],
    ids=["default", "queued", "throttled"],
)
def test_no_part_holds_a_closed_connection(
    begin: Callable[..., InOneProcess], settings: dict[str, str], act: Callable[[Client], None]
) -> None:
    front = begin(**settings)
    client = front.client()
    act(client)
    socket = client.transport
    del client
    assert connections(front) == 1
    end(front, socket)
    front.until(lambda: front.peer.work() or not connections(front))
    assert front.frontend.admission.counter.total == 0


def test_each_part_with_a_table_of_connections_subscribes_to_their_end() -> None:
    """This also covers new parts, and those that only a member of an ensemble uses."""
    constructors = {
        part.name: ast.unparse(method)
        for path in Path(frontend.__path__[0]).rglob("*.py")
        for part in ast.parse(path.read_text()).body
        if isinstance(part, ast.ClassDef)
        for method in part.body
        if isinstance(method, ast.FunctionDef) and method.name == "__init__"
    }
    wrappers = [name for name, code in constructors.items() if "self.client = client" in code]
    held = "|".join(["ClientConnection", *wrappers])
    table = re.compile(rf"self\.\w+: (?!Callable)\w+\[[^=]*\b({held})\b")
    holders = {name for name, code in constructors.items() if table.search(code)}
    subscribers = {name for name, code in constructors.items() if "clients.on_close(" in code}
    assert holders - subscribers == UNSUBSCRIBED.keys()
