"""A client that takes watches or connections without end is refused within the memory budget."""

from __future__ import annotations

import resource
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.certificates import Authority
from tests.harness.servers import Server, free_port
from tests.harness.waiting import until
from zkd.base.jute.protocol import Err
from zkd.telemetry.metrics.descriptors import raise_limit

BUDGET = 256 << 20
HOG = "127.0.0.2"
TIMEOUT_MS = 120_000


@contextmanager
def beside_a_bystander(settings: Mapping[str, object]) -> Iterator[Server]:
    """A server in a cgroup. After the block, an earlier client still has its session and its watch,
    a new one is served, and the log names the limit."""
    own = {"maxClientCnxns": 0, "maxSessionTimeout": TIMEOUT_MS, "memory.budget": "256MB"}
    with (
        closing(Server({**own, **settings})) as server,
        server.budget(BUDGET) as memory,
        server,
        wire.Client(server.port, timeout_ms=TIMEOUT_MS) as bystander,
    ):
        bystander.ask(wire.CREATE, wire.create("/lock", b"", wire.OPEN, wire.EPHEMERAL))
        bystander.ask(wire.EXISTS, wire.watched("/lock", 1))
        try:
            yield server
        finally:
            print(f"\n{memory}; now {memory.used().total() >> 20} MiB; {memory.oom_kills()} killed")
        bystander.ask(wire.GET_CHILDREN, wire.watched("/", 1))
        with wire.Client(server.port) as newcomer:
            newcomer.ask(wire.GET_DATA, wire.watched("/lock", 1))
            newcomer.ask(wire.SET_DATA, wire.set_data("/lock", b"x", -1))
            assert newcomer.events == [(wire.DATA_CHANGED, "/lock")]
        stat = bystander.ask(wire.EXISTS, wire.watched("/lock")).stat()
        assert (stat.version, bystander.events) == (1, [(wire.DATA_CHANGED, "/lock")])
        assert not memory.excess()
        until(lambda: any(" client.refused " in line or " request.refused " in line
                          for line in server.log.read_text().splitlines()
                          if "memory.budget" in line))  # fmt: skip


def watches_until_refused(client: wire.Client, stem: str, op: int) -> int:
    """Set watches on ever new paths. Return how many were accepted."""
    batch, accepted = max(100_000 // (len(stem) + 100), 1), 0
    while True:
        paths = [f"{stem}{accepted + n}" for n in range(batch)]
        mode = wire.int_(1) if op == wire.ADD_WATCH else b"\1"
        client.send(*[wire.request(1, op, wire.text(path) + mode) for path in paths])
        refused = [client.next().err for _ in paths].count(Err.QUOTA_EXCEEDED)
        accepted += batch - refused
        if refused:
            return accepted
        assert accepted * (len(stem) + 150) < 2 * BUDGET, "no watch is refused"


@pytest.mark.parametrize(
    ("frontends", "op", "length", "least"),
    [(1, wire.EXISTS, 25, 250_000), (2, wire.ADD_WATCH, 25, 50_000), (2, wire.EXISTS, 500_000, 50)],
)
def test_a_client_that_sets_watches_without_end_is_refused(
    frontends: int, op: int, length: int, least: int
) -> None:
    """It then tries again with further sessions."""
    with ExitStack() as hogs, beside_a_bystander({"frontends": frontends}) as server:
        for number in range(3):
            hog = wire.Client(server.port, 60, source=HOG, timeout_ms=TIMEOUT_MS)
            stem = f"/{number}".ljust(length, "x")
            assert watches_until_refused(hogs.enter_context(hog), stem, op) > least


@pytest.mark.parametrize(("tls", "least"), [(False, 7100), (True, 1150)])
def test_an_address_that_connects_without_end_is_refused(
    tls: bool, least: int, tmp_path: Path
) -> None:
    raise_limit()
    most = 8000
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > most + 1000
    authority, secure_port = Authority(tmp_path), free_port()
    context = ssl.create_default_context(cafile=authority.trusted)
    settings = {
        "frontends": 1,
        "secureClientPort": secure_port,
        "ssl.keyStore.location": authority.issue("server"),
        "ssl.clientAuth": "none",
    }

    def gets_session(port: int) -> bool:
        try:
            one = hogs.enter_context(socket.create_connection(("127.0.0.1", port), 60, (HOG, 0)))
            if tls:
                one = hogs.enter_context(context.wrap_socket(one, server_hostname="localhost"))
            one.sendall(wire.frame(wire.connect_request(timeout_ms=TIMEOUT_MS)))
            return bool(one.recv(100))
        except ConnectionError, ssl.SSLError:
            return False

    with ExitStack() as hogs, beside_a_bystander(settings) as server:
        accepted = 0
        while accepted < most and gets_session(secure_port if tls else server.port):
            accepted += 1
        assert least < accepted < most
