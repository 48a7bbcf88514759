"""Limits under overload that depend on real sockets. The scenes are in tests/faults/overload."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.process_tree import frontend_bytes, holder, still
from tests.harness.secured import tls_server
from tests.harness.waiting import until
from zkd.testing import Server

LARGE = wire.create("/large", bytes(1_000_000), wire.OPEN, 0)


def test_hundreds_of_connections_can_wait_to_be_accepted(zookeeper: Server) -> None:
    with still(zookeeper, "frontend 1"):
        for _ in range(300):
            wire.Wire(zookeeper.port).drop()


def test_the_socket_of_a_client_that_never_reads_is_released(zookeeper: Server) -> None:
    frontend = zookeeper.pids()["frontend 1"]
    with wire.Client(zookeeper.port) as client:
        client.ask(wire.CREATE, LARGE)
        port = client.socket.getsockname()[1]
        until(lambda: holder(port, zookeeper.port, [frontend]))
        sync = wire.request(1, wire.SYNC, wire.text("/"))
        client.send(sync, *[wire.request(2, wire.GET_DATA, wire.watched("/large"))] * 200, sync)
        until(lambda: "client.slow" in zookeeper.log.read_text())
        until(lambda: not holder(port, zookeeper.port, [frontend]), 10)


@pytest.mark.slow("repetitions")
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
