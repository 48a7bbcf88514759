"""Limits under overload that depend on real sockets. The scenes are in tests/faults/overload."""

from __future__ import annotations

import contextlib
import socket
import ssl
import struct
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.process_tree import frontend_bytes, holder, still
from tests.harness.secured import tls_server
from tests.harness.waiting import until
from zkd.testing import Server

LARGE = wire.create("/large", bytes(1_000_000), wire.OPEN, 0)
SMALL = {"memory.budget": "256MB", "frontends": 1, "maxClientCnxns": 0}
FLOODERS = 100


def test_hundreds_of_connections_can_wait_to_be_accepted(zookeeper: Server) -> None:
    with still(zookeeper, "frontend 1"):
        for _ in range(300):
            wire.Wire(zookeeper.port).drop()


@pytest.mark.zookeeper(**SMALL)
def test_the_socket_of_a_client_that_never_reads_is_released(zookeeper: Server) -> None:
    frontend = zookeeper.pids()["frontend 1"]
    with wire.Client(zookeeper.port) as client:
        client.ask(wire.CREATE, LARGE)
        port = client.socket.getsockname()[1]
        until(lambda: holder(port, zookeeper.port, [frontend]))
        client.ask(wire.ADD_WATCH, wire.text("/") + (1).to_bytes(4, "big"))  # recursive
        with wire.Client(zookeeper.port) as writer:
            for number in range(25):
                path = "/" + "".join(f"{number}-{part:0996}" for part in range(900))
                writer.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
        until(lambda: "client.slow" in zookeeper.log.read_text())
        until(lambda: not holder(port, zookeeper.port, [frontend]), 10)


def test_a_tls_connection_does_not_keep_the_memory_of_its_largest_reply(tmp_path: Path) -> None:
    with tls_server(tmp_path) as tls, contextlib.ExitStack() as stack:
        stack.enter_context(wire.Client(tls.server.port)).ask(wire.CREATE, LARGE)
        read = wire.request(1, wire.GET_DATA, wire.watched("/large"))
        before = frontend_bytes(tls.server)
        for _ in range(40):
            connection = stack.enter_context(tls.connect(tls.client_file))
            connection.sendall(wire.frame(wire.connect_request()) + wire.frame(read))
            with connection.makefile("rb") as replies:
                assert len(replies.read(1_000_000)) == 1_000_000
        assert frontend_bytes(tls.server) - before < 25_000_000


def kernel_bytes(port: int) -> int:
    """Return the bytes in the send and receive queues of a server's sockets."""
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:])
    queues = [row[4].split(":") for row in rows if row[1].endswith(f":{port:04X}")]
    return sum(int(size, 16) for sizes in queues for size in sizes)


@pytest.mark.parametrize("kind", ["plain", "tls"])
@pytest.mark.parametrize("flood", ["unread replies", "partial requests"])
def test_a_flood_takes_little_memory_and_a_bystander_is_served(
    tmp_path: Path, flood: str, kind: str
) -> None:
    read = wire.frame(wire.request(1, wire.GET_DATA, wire.watched("/large")))
    write = wire.set_data("/large", bytes(1_000_000), -1)
    sent = (
        read * 20
        if flood == "unread replies"
        else wire.frame(wire.request(1, wire.SET_DATA, write))[:-1]
    )
    with tls_server(tmp_path, **SMALL) as tls, contextlib.ExitStack() as stack:
        port = tls.port if kind == "tls" else tls.server.port

        def connect() -> socket.socket:
            made = (
                tls.connect(tls.client_file)
                if kind == "tls"
                else socket.create_connection(("127.0.0.1", port))
            )
            stack.enter_context(made).sendall(wire.frame(wire.connect_request()))
            made.recv(100)
            made.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return made

        flooders = [connect() for _ in range(FLOODERS)]
        bystander = stack.enter_context(wire.Client(tls.server.port, 15))
        bystander.socket.close()
        bystander.socket = connect()
        bystander.socket.settimeout(15)
        bystander.ask(wire.CREATE, LARGE)
        before = frontend_bytes(tls.server)
        for flooder in flooders:
            flooder.setblocking(False)
            with contextlib.suppress(ssl.SSLWantWriteError):
                flooder.send(sent)
        bystander.ask(wire.PING)
        bystander.ask(wire.SET_DATA, write)
        assert len(bystander.ask(wire.GET_DATA, wire.watched("/large")).data) > 1_000_000
        assert frontend_bytes(tls.server) - before < 35_000_000
        assert 0 < kernel_bytes(port) < FLOODERS * 250_000
        assert "client.slow" in tls.server.log.read_text()
