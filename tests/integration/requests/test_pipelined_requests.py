"""Pipelined requests on two front-ends: every client gets every answer, and each in its place."""

from __future__ import annotations

import os
import random
import socket
import struct
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness import wire, words
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import last_zxid
from tests.integration.requests.pipelines import (
    COUNTER,
    CREDENTIAL,
    LARGE,
    SECRET,
    WITHIN_S,
    Session,
    Shared,
    prepare,
)
from zkd import testing
from zkd.base.bus.queries import Statistics
from zkd.config import load
from zkd.ops.local.processes import ask


def disturb(server: testing.Server, rng: random.Random) -> None:
    """Kill a process, or have it stand still for a moment."""
    name = rng.choice(("frontend 1", "frontend 2", "peer", "storage"))
    if name not in server.pids():
        return
    if rng.random() < 0.5:
        server.kill(name)
        return
    with still(server, name):
        time.sleep(rng.random() / 5)


@pytest.mark.parametrize("disturbed", [False, True])
def test_every_answer_is_the_one_that_is_due(disturbed: bool) -> None:
    """PIPELINES_S and PIPELINES_SEED: for how long, and which chances."""
    rng = random.Random(os.environ.get("PIPELINES_SEED", "1"))
    with testing.server({"frontends": "2", "tickTime": "2000"}) as server, ExitStack() as stack:
        prepare(server)
        shared = Shared(server.port)
        sessions = [Session(shared, rng, f"/s{i}") for i in range(6)]
        for session in sessions:
            stack.callback(lambda session=session: session.socket.close())
        end = time.monotonic() + float(os.environ.get("PIPELINES_S", "5"))
        while time.monotonic() < end:
            session = rng.choice(sessions)
            if len(session.expected) < 2000:
                for _ in range(rng.choice((0, 1, 5, 50))):
                    session.ask_something()
            session.send_some()
            session.receive_some()
            if rng.random() < 0.001:
                session.move()
            if disturbed and rng.random() < 0.0005:
                disturb(server, rng)
        end = time.monotonic() + WITHIN_S
        while any(session.expected for session in sessions):
            assert time.monotonic() < end, "something is not answered"
            for session in sessions:
                session.send_some()
                session.receive_some()
        log = server.log.read_text()
        assert "client.failed" not in log
        assert "process.failed" not in log


def test_what_follows_a_login_waits_for_it() -> None:
    """Also if the login itself has to wait, for the answer to a write."""
    with testing.server() as server:
        prepare(server)
        client = wire.Client(server.port)
        client.send(
            wire.request(1, wire.SET_DATA, wire.set_data(COUNTER, b"", -1)),
            wire.request(2, wire.EXISTS, wire.watched(COUNTER)),
            wire.request(-4, wire.AUTH, wire.auth("digest", CREDENTIAL)),
            wire.request(3, wire.GET_DATA, wire.watched(SECRET)),
            wire.request(4, wire.CREATE, wire.create(f"{SECRET}/new", b"", wire.OPEN, 0)),
        )
        replies = [client.receive() or b"" for _ in range(5)]
        found = [struct.unpack_from(">i8xi", reply) for reply in replies]
        assert found == [(1, 0), (2, 0), (-4, 0), (3, 0), (4, 0)]
        client.close()


def test_a_client_that_reads_slowly_keeps_its_session() -> None:
    """It asks for more than it can take within its timeout, and goes on to say that it lives."""
    with testing.server(tickTime=500, minSessionTimeout=6000) as server:
        prepare(server)
        client = wire.Client(server.port, timeout_ms=6000)
        assert client.session.timeout_ms == 6000
        mine = wire.create("/mine", b"", wire.OPEN, 1)
        assert client.call(wire.CREATE, mine)[0] == 0
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        count = 100
        client.send(*[wire.request(1, wire.GET_DATA, wire.watched(LARGE))] * count)
        for _ in range(count):
            assert client.receive() is not None
            client.send(wire.request(-2, wire.PING))
            time.sleep(0.08)  # it is slow
        for _ in range(count):
            assert client.receive() is not None
        assert client.call(wire.EXISTS, wire.watched("/mine"))[0] == 0
        client.close()


def front_end_of(server: testing.Server, run: Path, client: wire.Wire) -> str:
    """The name of the process that has this client."""
    config = load(None, {"dataDir": str(server.data_dir), "runtime.dir": str(run)})
    port = client.socket.getsockname()[1]
    for name, told in ask(config, ("frontend",), Statistics(["connections"])).items():
        if port in {one["port"] for one in told["connections"]}:
            return name
    raise AssertionError("no front-end has this client")


def test_storage_dies_while_a_front_end_stands_still(tmp_path: Path) -> None:
    """It hears what is durable and what the peer has answered only behind the next incarnation:
    its client is answered all the same."""
    run = tmp_path / "run"
    settings = {"frontends": "2", "tickTime": "5000", "runtime.dir": str(run)}
    for attempt in range(3):
        with testing.server(settings) as server:
            prepare(server)
            try:
                write_while_storage_dies(server, run)
            except AssertionError, ConnectionError:
                # It was not back in time: then nobody is made to wait for it.
                if attempt == 2 or "storage.away" not in server.log.read_text():
                    raise
            else:
                return


def write_while_storage_dies(server: testing.Server, run: Path) -> None:
    clients = [wire.Client(server.port)]
    where = front_end_of(server, run, clients[0])
    while front_end_of(server, run, clients[-1]) == where:
        clients.append(wire.Client(server.port))
    client, other = clients[0], clients[-1]
    change = wire.set_data(COUNTER, b"", -1)
    with ExitStack() as standing:
        with still(server, "storage"):
            before = last_zxid(server.port)
            client.send(
                wire.request(1, wire.SET_DATA, change),
                wire.request(2, wire.SYNC, wire.text("/")),
            )
            until(lambda: last_zxid(server.port) > before)
            standing.enter_context(still(server, where))
        end = time.monotonic() + 0.2  # until the peer has heard that it is durable, too
        while time.monotonic() < end:
            assert other.call(wire.SET_DATA, change)[0] == 0
        server.kill("storage")
        assert other.call(wire.SET_DATA, change)[0] == 0
    for xid in (1, 2):
        reply = client.receive()
        assert reply is not None
        assert struct.unpack_from(">i8xi", reply) == (xid, 0)
    for one in clients:
        one.close()


def test_a_session_leaves_a_front_end_that_is_behind_with_a_request_under_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request is read first; before it is served the front-end hears that the session has moved
    and that another one has told what is not durable as far as is known here."""
    monkeypatch.setenv("ZKD_FAILPOINTS", "storage.between-announcements=sleep:0.3")
    monkeypatch.setenv("ZKD_FAILPOINTS_PROCESS", "storage")
    run = tmp_path / "run"
    with testing.server({"frontends": "2", "tickTime": "5000", "runtime.dir": str(run)}) as server:
        pids = server.pids()
        clients: dict[str, list[wire.Client]] = {"frontend 1": [], "frontend 2": []}
        while min(map(len, clients.values())) < 3:
            client = wire.Client(server.port)
            clients[front_end_of(server, run, client)].append(client)
        others: list[wire.Wire] = []
        for here, there in (tuple(clients), tuple(clients)[::-1]) * 2:
            client = clients[here].pop()
            session, password = client.session.session, client.session.password
            again = wire.connect_request(session=session, password=password)
            with still(server, here):
                client.send(wire.request(1, wire.EXISTS, wire.watched("/")))
                some = [wire.Wire(server.port) for _ in range(8)]  # one of them gets there
                for other in some:
                    other.send(again)
                change = wire.set_data("/", b"", -1)
                assert clients[there][0].call(wire.SET_DATA, change)[0] == 0
            client.wait_closed()
            others += [client, *some]
        for one in (*others, *clients["frontend 1"], *clients["frontend 2"]):
            one.drop()
        until(lambda: "Connections: 1\n" in words.served(server.port, "srvr"))
        assert server.pids() == pids
        assert "process.failed" not in server.log.read_text()


def test_what_happens_during_a_long_listing_is_told_behind_it() -> None:
    """Clients know of their watch when the listing has come; an event before it would be lost."""
    with testing.server() as server:
        client, other = wire.Client(server.port), wire.Client(server.port)
        count = 10_000
        names = (wire.create(f"/d/{i}", b"", wire.OPEN, 0) for i in range(count))
        assert other.call(wire.CREATE, wire.create("/d", b"", wire.OPEN, 0))[0] == 0
        assert other.call(wire.MULTI, wire.multi((wire.CREATE, name) for name in names))[0] == 0
        for _ in range(20):
            body = wire.create("/d/new", b"", wire.OPEN, 2)
            other.send(*[wire.request(1, wire.CREATE, body)] * 50)
            client.send(wire.request(1, wire.GET_CHILDREN, wire.watched("/d", 1)))
            count += sum(other.receive() is not None for _ in range(50))
            while (reply := client.receive() or b"")[:4] == wire.int_(wire.EVENT_XID):
                pass
            client.events.clear()
            client.call(wire.PING)
            assert struct.unpack_from(">i", reply, 16)[0] == count or client.events == [(4, "/d")]
        client.close()
        other.close()
