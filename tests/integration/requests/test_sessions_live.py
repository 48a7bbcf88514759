"""Sessions, order and watches on a real server with two front-ends, looked at byte by byte."""

from __future__ import annotations

import math
import struct
import threading
import time
from collections.abc import Iterator

import pytest

from tests.harness import wire
from tests.harness.waiting import quickest, until
from tests.harness.wire import RAW_STAT
from zkd import testing
from zkd.base.bus.places import TRANSPORTS

TICK_MS = 500
"""Where the time of sessions is measured. The ticks of the shared server are longer, so that its
stalls cost no connection."""
ACL_DENIED: tuple[wire.Acl, ...] = ((31, "digest", "nobody:AAAAAAAAAAAAAAAAAAAAAAAAAAA="),)


@pytest.fixture(name="server", scope="module", params=TRANSPORTS)
def _server(request: pytest.FixtureRequest) -> Iterator[testing.Server]:
    transport = {"bus.transport": request.param}
    with testing.server(frontends=2, tickTime=3000, **transport) as server:
        yield server


@pytest.fixture(name="quick", scope="module")
def _quick() -> Iterator[testing.Server]:
    with testing.server(frontends=2, tickTime=TICK_MS) as server:
        yield server


@pytest.fixture(name="client")
def _client(server: testing.Server) -> Iterator[wire.Client]:
    client = wire.Client(server.port)
    yield client
    client.close()


def make(client: wire.Client, path: str, flags: int = 0, acl: object = wire.OPEN) -> None:
    err, _ = client.call(wire.CREATE, wire.create(path, b"", acl, flags))  # type: ignore[arg-type]
    assert err == 0


def stat(client: wire.Client, path: str) -> tuple[int, ...] | None:
    """czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, length, children, pzxid."""
    err, body = client.call(wire.EXISTS, wire.watched(path))
    return None if err else RAW_STAT.unpack_from(body)


@pytest.mark.parametrize("timeout_ms", [1500, 2600])
def test_a_killed_clients_ephemerals_go_within_its_timeout_and_a_tick(
    quick: testing.Server, timeout_ms: int
) -> None:
    """All of them in one transaction, not before the timeout."""
    limit_ms = timeout_ms + TICK_MS + 250  # a quarter is for the machine
    assert quickest(lambda: gone_ms(quick, timeout_ms), limit_ms, attempts=8) <= limit_ms


def gone_ms(server: testing.Server, timeout_ms: int) -> float:
    """How long ephemerals outlive their killed client; for ever, if a stall of the server has ended
    the connections."""
    client = until(lambda: wire.Client(server.port))  # a stall may not be over yet
    owner = until(lambda: wire.Client(server.port, timeout_ms=timeout_ms))
    assert owner.session.timeout_ms == timeout_ms
    parents = [f"/{owner.session.session:x}-{i}" for i in range(5)]
    try:
        for parent in parents:
            make(client, parent)
        for parent in parents:
            heard = time.monotonic()
            make(owner, f"{parent}/e", 1)
        owner.drop()
        until(lambda: stat(client, f"{parents[0]}/e") is None)
        took_ms = (time.monotonic() - heard) * 1000
        found = [stat(client, parent) or () for parent in parents]
    except ConnectionError:
        return math.inf
    finally:
        client.drop()
        owner.drop()
    assert took_ms >= timeout_ms - 50
    assert {one[9] for one in found} == {0}
    assert len({one[10] for one in found}) == 1, "one transaction has removed them all"
    return took_ms


@pytest.mark.parametrize(("asked", "given"), [(1, 6000), (7000, 7000), (10**6, 60_000)])
def test_a_timeout_is_kept_between_two_and_twenty_ticks(
    server: testing.Server, asked: int, given: int
) -> None:
    client = wire.Client(server.port, timeout_ms=asked)
    assert client.session.timeout_ms == given
    client.close()


@pytest.mark.parametrize("wrong", ["password", "session"])
def test_a_session_that_is_refused_gets_zeros_and_the_end(
    server: testing.Server, client: wire.Client, wrong: str
) -> None:
    """Byte for byte."""
    known = client.session
    session = known.session if wrong == "password" else known.session + 77
    password = bytes(16) if wrong == "password" else known.password
    other = wire.Wire(server.port)
    other.send(wire.connect_request(session=session, password=password))
    assert other.receive() == bytes(16) + wire.int_(16) + bytes(16) + b"\0"
    assert other.receive() is None
    other.drop()
    if wrong == "password":  # Apache ZooKeeper closes the owner's connection first, so does zkd
        with pytest.raises(ConnectionError):
            client.call(wire.PING)
        client.drop()


def test_a_client_that_has_seen_more_is_sent_away(server: testing.Server) -> None:
    """Time never goes back for anybody."""
    ahead = wire.Wire(server.port)
    ahead.send(wire.connect_request(zxid=1 << 40))
    assert ahead.receive() is None
    ahead.drop()
    until(lambda: "client.ahead" in server.log.read_text())


def test_ten_thousand_requests_in_flight_are_answered_in_order(client: wire.Client) -> None:
    """Reads between writes, each read sees the write before it."""
    make(client, "/order")
    requests = []
    for i in range(5000):
        body = wire.set_data("/order", str(i).encode(), -1)
        requests += [
            wire.request(2 * i, wire.SET_DATA, body),
            wire.request(2 * i + 1, wire.GET_DATA, wire.watched("/order")),
        ]
    sender = threading.Thread(target=client.send, args=requests)
    sender.start()
    zxids = []
    for xid in range(10_000):
        reply = client.receive()
        assert reply is not None
        got, zxid, err = struct.unpack_from(">iqi", reply)
        assert (got, err) == (xid, 0)
        zxids.append(zxid)
        if xid % 2:
            (size,) = struct.unpack_from(">i", reply, 16)
            assert reply[20 : 20 + size] == str(xid // 2).encode()
    sender.join()
    assert zxids == sorted(zxids)


def test_sequential_names_have_no_gap_and_no_duplicate(
    server: testing.Server, client: wire.Client
) -> None:
    """Several clients at once, on both front-ends."""
    make(client, "/sequence")
    names: list[str] = []

    def create() -> None:
        own = wire.Client(server.port)
        for _ in range(200):
            body = wire.create("/sequence/n-", b"", wire.OPEN, 2)
            err, reply = own.call(wire.CREATE, body)
            assert err == 0
            names.append(reply[4:].decode())
        own.close()

    threads = [threading.Thread(target=create) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(names) == [f"/sequence/n-{i:010d}" for i in range(1000)]


def test_what_one_client_was_told_another_reads_at_once(
    server: testing.Server, client: wire.Client
) -> None:
    """zkd's own promise: within one server no sync is needed."""
    make(client, "/told")
    others = [wire.Client(server.port) for _ in range(4)]
    for i in range(300):
        data = str(i).encode()
        assert client.call(wire.SET_DATA, wire.set_data("/told", data, -1))[0] == 0
        other = others[i % 4]
        if i % 2:
            assert other.call(wire.SYNC, wire.text("/told"))[0] == 0
        _, body = other.call(wire.GET_DATA, wire.watched("/told"))
        assert body[4 : 4 + len(data)] == data
    for other in others:
        other.close()


def test_a_container_is_not_removed_for_a_client(
    client: wire.Client, server: testing.Server
) -> None:
    """The opcode of the container manager ends the connection, also behind a write that waits."""
    sender = wire.Wire(server.port)
    sender.send(wire.connect_request())
    assert sender.receive() is not None
    sender.send(
        wire.request(1, wire.CREATE_CONTAINER, wire.create("/container", b"", wire.OPEN, 4)),
        wire.request(2, wire.DELETE_CONTAINER, wire.text("/container")),
        wire.request(3, wire.CREATE, wire.create("/container/behind", b"", wire.OPEN, 0)),
    )
    sender.wait_closed()
    sender.drop()
    until(lambda: stat(client, "/container"))  # a sync can overtake an unacknowledged write
    assert client.call(wire.SYNC, wire.text("/"))[0] == 0
    assert stat(client, "/container") is not None
    assert stat(client, "/container/behind") is None


def test_an_event_carries_the_zxid_of_its_change(
    client: wire.Client, server: testing.Server
) -> None:
    watcher = wire.Wire(server.port)
    watcher.send(wire.connect_request())
    assert watcher.receive() is not None
    watcher.send(wire.request(1, wire.EXISTS, wire.watched("/with-zxid", 1)))
    assert watcher.receive() is not None
    make(client, "/with-zxid")
    made = stat(client, "/with-zxid")
    assert made is not None
    event = watcher.receive()
    assert event is not None
    assert event[:16] == struct.pack(">iqi", wire.EVENT_XID, made[0], 0)
    watcher.send(wire.request(2, wire.CLOSE_SESSION))
    watcher.wait_closed()
    watcher.drop()


def test_nobody_hears_of_what_he_may_not_read(server: testing.Server, client: wire.Client) -> None:
    """A recursive watch above, and setWatches for what changed while away."""
    watcher = wire.Client(server.port)
    make(client, "/open")
    assert watcher.call(wire.ADD_WATCH, wire.text("/open") + wire.int_(1))[0] == 0
    make(client, "/open/secret", acl=ACL_DENIED)
    make(client, "/open/plain")
    watcher.call(wire.PING)
    assert watcher.events == [(1, "/open/plain")]
    watcher.events.clear()
    paths = ("/open/secret", "/open/plain")
    err, _ = watcher.call(wire.SET_WATCHES, wire.set_watches(0, (paths, (), ())))
    assert err == 0
    watcher.call(wire.PING)
    assert watcher.events == [(3, "/open/plain")]
    watcher.close()


def test_a_new_peer_gives_every_session_its_whole_time() -> None:
    """Nobody expires because the process that counts was away."""
    timeout_ms = 6000
    with testing.server(frontends=2, tickTime=TICK_MS, minSessionTimeout=timeout_ms) as server:
        client = wire.Client(server.port, timeout_ms=timeout_ms)
        make(client, "/kept", 1)
        heard = time.monotonic()
        other = wire.Client(server.port)
        client.drop()
        time.sleep(3.5)  # what is tested is the passing of time
        before = server.kill("peer")
        until(lambda: server.pids().get("peer", before) != before)
        over = heard + (timeout_ms + TICK_MS + 500) / 1000
        until(lambda: time.monotonic() > over)  # the old peer would have ended it by now
        back = again(server, client)
        back.send(wire.request(1, wire.EXISTS, wire.watched("/kept")))
        reply = back.receive()
        assert reply is not None
        assert reply[12:16] == bytes(4)
        back.drop()
        other.drop()


def again(server: testing.Server, client: wire.Client) -> wire.Wire:
    """The session on another connection, which is tried for until the server serves."""
    told = client.session
    while True:
        back = wire.Wire(server.port)
        back.send(wire.connect_request(session=told.session, password=told.password))
        answer = back.receive()
        if answer is not None:
            assert wire.connected(answer).session == told.session
            return back
        back.drop()
        time.sleep(0.01)  # between two attempts
