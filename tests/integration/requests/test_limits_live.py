"""Limits and throttles on a real server, each brought to its limit by clients that go beyond it.

Storage is stopped (SIGSTOP) where requests must be in flight for as long as a test looks at them.
"""

from __future__ import annotations

import re
import struct
import time
from pathlib import Path
from typing import Any

import pytest

from tests.harness import wire
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import last_zxid, metric
from tests.integration.requests.pipelines import answers, created, sets
from zkd import testing
from zkd.base.bus.queries import Statistics
from zkd.base.jute.protocol import Err
from zkd.config import load
from zkd.ops.local.processes import ask
from zkd.server.admin.metrics import as_families

QUICK = {"frontends": "1", "fsync.warningthresholdms": "60000"}
HELD = {**QUICK, "tickTime": "10000"}
"""Where the peer stands still: its clients' connections are kept for one tick."""


def version(server: testing.Server, path: str) -> int:
    client = wire.Client(server.port)
    err, body = client.call(wire.EXISTS, wire.watched(path))
    assert err == 0
    client.close()
    return int(struct.unpack_from(">i", body, 32)[0])


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        ({"maxClientCnxns": "3"}, "Too many connections from /127.0.0.1 - max is 3"),
        ({"maxCnxns": "3"}, "Too many connections max allowed is 3"),
    ],
    ids=["address", "all"],
)
def test_one_connection_too_many_is_refused_and_the_reason_logged(
    settings: dict[str, str], told: str
) -> None:
    """Counted over both front-ends."""
    with testing.server({**QUICK, "frontends": "2", **settings}) as server:
        clients = [wire.Client(server.port) for _ in range(3)]
        until(lambda: _refused(server))
        until(lambda: told in server.log.read_text())
        for client in clients:
            assert client.round_trip_s() < 5
        clients[0].close()
        until(lambda: not _refused(server))
        for client in clients[1:]:
            client.close()


def _refused(server: testing.Server) -> bool:
    """Is a connection refused now? (The front-ends tell each other a moment later.)"""
    connection = wire.Wire(server.port)
    connection.send(wire.connect_request())
    refused = connection.receive() is None
    if not refused:
        connection.send(wire.request(1, wire.CLOSE_SESSION))
        connection.wait_closed()
    connection.drop()
    return refused


def test_new_sessions_beyond_the_bucket_of_tokens_are_dropped() -> None:
    settings = {"connection_throttle_tokens": "5", "connection_throttle_fill_time": "600000"}
    with testing.server({**QUICK, **settings}) as server:
        clients = [wire.Client(server.port) for _ in range(5)]
        for _ in range(3):
            assert _refused(server)
        assert metric(server.port, "connection_drop_count") == 3
        until(lambda: "connection.throttled" in server.log.read_text())
        for client in clients:
            client.close()


def test_an_empty_bucket_has_new_sessions_dropped_by_chance() -> None:
    settings = {
        "connection_throttle_tokens": "1",
        "connection_throttle_fill_time": "600000",
        "connection_throttle_freeze_time": "0",
        "connection_throttle_drop_increase": "0.5",
    }
    with testing.server({**QUICK, **settings}) as server:
        client = wire.Client(server.port)
        assert metric(server.port, "connection_drop_probability") == 0
        until(lambda: _refused(server) and metric(server.port, "connection_drop_probability"))
        client.close()


def test_beyond_global_outstanding_limit_no_more_is_read_and_nothing_is_lost() -> None:
    with testing.server({**QUICK, "globalOutstandingLimit": "20"}) as server:
        clients = [created(server, f"/c{i}") for i in range(4)]
        with still(server, "storage"):
            for i, client in enumerate(clients):
                client.send(*sets(f"/c{i}", 500))
                until(lambda: metric(server.port, "outstanding_requests") >= 20)
            outstanding = metric(server.port, "outstanding_requests")
            assert 20 <= outstanding <= 20 + 4 * 500, "what one read brought is taken in"
            late = [created_later(server, i) for i in range(3)]
            assert metric(server.port, "outstanding_requests") <= outstanding + len(late)
        for connection in late:
            assert connection.receive() is not None
            connection.drop()
        for i, client in enumerate(clients):
            assert answers(client, 500) == [0] * 500
            assert version(server, f"/c{i}") == 500
            client.close()
        assert metric(server.port, "request_throttle_wait_count") > 0


NO_LIMIT = {
    "globalOutstandingLimit": "0",
    "maxBatchSize": "0",
    "flushDelay": "-1",
    "minSessionTimeout": "0",
    "admin.idleTimeout": "0",
    "clientPortListenBacklog": "0",
}


@pytest.mark.parametrize(
    "throttle", [{}, {"request_throttle_max_requests": "1", "request_throttle_stall_time": "0"}]
)
def test_a_server_works_with_zero_where_apache_zookeeper_does(throttle: dict[str, str]) -> None:
    with testing.server({**QUICK, **NO_LIMIT, **throttle}) as server:
        clients = [created(server, f"/c{i}") for i in range(3)]
        for i, client in enumerate(clients):
            client.send(*sets(f"/c{i}", 200))
        for i, client in enumerate(clients):
            assert answers(client, 200) == [0] * 200
            assert version(server, f"/c{i}") == 200
            client.close()
        assert metric(server.port, "outstanding_requests") == 0


def created_later(server: testing.Server, number: int) -> wire.Wire:
    """A client that asks for a session, which cannot be made at present."""
    late = wire.Wire(server.port)
    late.send(wire.connect_request())
    return late


def test_requests_of_a_connection_that_lost_its_session_do_not_stay_in_flight() -> None:
    """They reach the peer behind the re-attach of another connection, and are never done."""
    with testing.server({**HELD, "globalOutstandingLimit": "20"}) as server:
        client = created(server, "/n")
        told = client.session
        old: wire.Wire = client
        for _ in range(3):
            back = wire.Wire(server.port)
            with still(server, "peer"):  # which four-letter words wait for, too
                back.send(wire.connect_request(session=told.session, password=told.password))
                until(back.is_read)
                old.send(*sets("/n", 15))
                until(old.is_read)
            answer = back.receive()
            assert answer is not None
            assert wire.connected(answer).session == told.session
            old.wait_closed()
            old.drop()
            until(lambda: metric(server.port, "outstanding_requests") == 0)
            old = back
        old.drop()
        assert version(server, "/n") == 0


@pytest.mark.parametrize("drop", ["true", "false"])
def test_requests_beyond_the_throttle_wait_and_stale_ones_are_dropped(drop: str) -> None:
    settings = {
        "request_throttle_max_requests": "2",
        "request_throttle_stall_time": "20",
        "request_throttle_drop_stale": drop,
    }
    with testing.server({**QUICK, **settings}) as server:
        gone, there = created(server, "/gone"), created(server, "/there")
        with still(server, "storage"):
            gone.send(*sets("/gone", 10))
            until(lambda: metric(server.port, "outstanding_requests") == 2)
            there.send(*sets("/there", 10))
            gone.drop()
            until(lambda: metric(server.port, "num_alive_connections") == 2)  # + mntr's own
        assert answers(there, 10) == [0] * 10
        assert version(server, "/there") == 10
        assert version(server, "/gone") == (2 if drop == "true" else 10)
        assert metric(server.port, "stale_requests") >= 1
        assert metric(server.port, "stale_requests_dropped") == (8 if drop == "true" else 0)
        assert metric(server.port, "request_throttle_wait_count") >= 8
        there.close()


def test_a_closing_session_in_the_line_is_never_stale() -> None:
    settings = {"request_throttle_max_requests": "1", "request_throttle_stall_time": "20"}
    with testing.server({**QUICK, **settings}) as server:
        held, client = created(server, "/held"), wire.Client(server.port)
        client.call(wire.CREATE, wire.create("/mine", b"", wire.OPEN, 1))
        with still(server, "storage"):
            held.send(*sets("/held", 3))
            until(lambda: metric(server.port, "outstanding_requests") == 1)
            client.send(wire.request(7, wire.CLOSE_SESSION))
        assert client.receive() is not None
        assert client.receive() is None
        client.drop()
        assert answers(held, 3) == [0] * 3
        err, _ = held.call(wire.EXISTS, wire.watched("/mine"))
        assert err == Err.NO_NODE
        held.close()


def test_a_request_that_waited_too_long_is_not_done_and_says_so() -> None:
    with testing.server({**HELD, "throttled_op_wait_time": "2000"}) as server:
        client = created(server, "/n")
        with still(server, "peer"):
            client.send(*sets("/n", 5))
            until(client.is_read)
            time.sleep(2.5)  # what is tested is the passing of time
        assert answers(client, 5) == [Err.THROTTLED_OP] * 5
        assert version(server, "/n") == 0
        err, _ = client.call(wire.SET_DATA, wire.set_data("/n", b"", -1))
        assert err == 0
        assert metric(server.port, "throttled_ops") == 5
        client.close()


def test_a_request_that_waited_too_long_in_the_throttles_line_says_so_too() -> None:
    settings = {"throttled_op_wait_time": "2000", "request_throttle_max_requests": "1"}
    with testing.server({**QUICK, **settings}) as server:
        client = created(server, "/n")
        with still(server, "storage"):
            client.send(*sets("/n", 4))
            until(lambda: metric(server.port, "outstanding_requests") == 1)
            time.sleep(2.5)  # what is tested is the passing of time
        assert answers(client, 4) == [0, *[Err.THROTTLED_OP] * 3]
        assert metric(server.port, "cnt_request_throttle_queue_time_ms") == 3
        assert version(server, "/n") == 1
        client.close()


def test_large_requests_in_flight_have_a_limit_and_small_ones_pass() -> None:
    settings = {"largeRequestThreshold": "10000", "largeRequestMaxBytes": "25000"}
    with testing.server({**QUICK, **settings}) as server:
        large, other, small = (created(server, f"/{name}") for name in ("large", "other", "small"))
        with still(server, "storage"):
            large.send(*sets("/large", 2, bytes(11_000)))
            until(lambda: metric(server.port, "outstanding_requests") == 2)
            other.send(*sets("/other", 1, bytes(11_000)))
            assert other.receive() is None, "one too many costs its connection"
            other.drop()
            small.send(*sets("/small", 5))
            until(lambda: metric(server.port, "outstanding_requests") == 7)
        assert answers(large, 2) == [0, 0]
        assert answers(small, 5) == [0] * 5
        assert version(server, "/other") == 0
        until(lambda: "request.large" in server.log.read_text())
        assert metric(server.port, "large_requests_rejected") == 1
        large.send(*sets("/large", 2, bytes(11_000)))
        assert answers(large, 2) == [0, 0], "what is answered is given back"
        large.close()
        small.close()


def test_a_slow_write_is_logged_with_its_path() -> None:
    with testing.server({**QUICK, "slow.request.ms": "100"}) as server:
        client = created(server, "/slow")
        with still(server, "storage"):
            before = last_zxid(server.port)
            client.send(*sets("/slow", 1))
            until(lambda: last_zxid(server.port) > before)
            time.sleep(0.3)  # what is tested is the passing of time
        assert answers(client, 1) == [0]
        slow = r".* request\.slow .*op=SETD.*"
        until(lambda: re.search(slow, server.log.read_text()))
        [line] = re.findall(slow, server.log.read_text())
        parts = {k: int(v) for k, v in re.findall(r" (\w+_ms|ms)=(\d+)", line)}
        assert parts["log_ms"] > 200, "storage stood still"
        assert abs(parts.pop("ms") - sum(parts.values())) < 5
        assert "path=/slow" in line
        client.close()


def test_watches_beyond_the_limits_are_refused_and_counted_and_events_are_timed(
    tmp_path: Path,
) -> None:
    run = tmp_path / "run"
    limits = {"watch.limit.connection": "2", "watch.limit.path": "3", "runtime.dir": str(run)}
    with testing.server({**QUICK, **limits}) as server:
        clients = [created(server, f"/c{i}") for i in range(4)]
        found = [client.call(wire.EXISTS, wire.watched("/c0", 1))[0] for client in clients]
        assert found == [0, 0, 0, Err.QUOTA_EXCEEDED]
        own = [clients[0].call(wire.EXISTS, wire.watched(f"/c{i}", 1))[0] for i in (1, 2)]
        assert own == [0, Err.QUOTA_EXCEEDED]
        assert clients[0].call(wire.EXISTS, wire.watched("/c0", 1))[0] == 0, "it has that one"
        began = time.monotonic()
        assert clients[3].call(wire.SET_DATA, wire.set_data("/c0", b"x", -1))[0] == 0
        for client in clients[:3]:
            client.call(wire.PING)
            assert client.events == [(3, "/c0")]
        config = load(None, {"dataDir": str(server.data_dir), "runtime.dir": str(run)})
        [answer] = ask(config, ("frontend",), Statistics(["metrics"])).values()
        families = as_families([answer["metrics"]], 0, [])
        values: Any = {one.name: one.samples.get("") for one in families}
        assert values["zkd_watches_refused_total"] == 2
        assert values["zkd_watch_events_total"] == 3
        assert values["zkd_watch_delivery_seconds"].buckets[-1][1] == 3
        assert 0 < values["zkd_watch_delivery_seconds"].sum < 3 * max(1, time.monotonic() - began)
        for client in clients:
            client.close()


def test_watches_set_again_beyond_the_limit_end_with_their_connection() -> None:
    with testing.server({**QUICK, "watch.limit.connection": "2"}) as server:
        client = wire.Client(server.port)
        again = wire.set_watches(0, ([], ["/a", "/b", "/c"], []))
        client.send(wire.request(-8, wire.SET_WATCHES, again))
        until(lambda: "reason=watch.limit" in server.log.read_text())
        assert metric(server.port, "watch_count") == 0
        client.drop()


@pytest.mark.parametrize(("size", "kept"), [("0", False), ("400", True)])
def test_a_response_cache_of_size_zero_is_off(size: str, kept: bool) -> None:
    settings = {"maxResponseCacheSize": size, "maxGetChildrenResponseCacheSize": size}
    with testing.server({**QUICK, **settings}) as server:
        client = created(server, "/n")
        for _ in range(20):
            assert client.call(wire.GET_DATA, wire.watched("/n"))[0] == 0
            assert client.call(wire.GET_CHILDREN2, wire.watched("/"))[0] == 0
        assert (metric(server.port, "response_packet_cache_hits") > 0) == kept
        client.close()


def test_a_read_is_not_stale_when_its_node_has_left_the_cache_in_between() -> None:
    """Its prepared reply stayed, and the node was read in another way before it changed."""
    with testing.server({**QUICK, "cache.bytes": "8MB"}) as server:
        created(server, "/n").close()
        server.restart()  # now it is on disk, and need not stay in memory
        client = wire.Client(server.port)
        read = wire.watched("/n")
        assert client.call(wire.GET_DATA, read)[1][:4] == wire.int_(0)
        elsewhere = [
            wire.request(100 + i, wire.EXISTS, wire.watched(f"/absent-{i}")) for i in range(8000)
        ]
        client.send(*elsewhere)
        assert set(answers(client, len(elsewhere))) == {Err.NO_NODE}
        assert client.call(wire.GET_DATA, wire.watched("/n", 1))[0] == 0
        assert client.call(wire.SET_DATA, wire.set_data("/n", b"new", -1))[0] == 0
        assert client.call(wire.GET_DATA, read)[1][:7] == wire.buffer(b"new")
        client.close()


def test_requests_of_one_address_keep_its_pace_and_others_do_not_wait() -> None:
    """300 at once, of which 100 may pass at once and 100 in each second."""
    with testing.server(QUICK, **{"address.requests.rate": 100, "address.rate.burst": 1000}) as one:
        busy = created(one, "/a")
        read = wire.request(7, wire.GET_DATA, wire.watched("/a"))
        began = time.monotonic()
        busy.send(*[read] * 300)
        other = wire.Client(one.port, source="127.0.0.2")
        for _ in range(20):
            assert other.call(wire.GET_DATA, wire.watched("/a"))[0] == 0
        others = time.monotonic() - began
        assert all(busy.receive() is not None for _ in range(300))
        took = time.monotonic() - began
        assert took > 1.9
        assert others < took
        busy.close()
        other.close()


def test_new_connections_of_one_address_have_a_rate() -> None:
    told = {"address.connections.rate": 0.01, "address.rate.burst": "500s"}
    with testing.server(QUICK, **told) as server:
        outcomes = []
        for _ in range(10):
            connection = wire.Wire(server.port, source="127.0.0.3")
            connection.send(wire.connect_request())
            outcomes.append(connection.receive() is not None)
            connection.drop()
        assert outcomes == [True] * 5 + [False] * 5
        until(lambda: "address.connections.rate" in server.log.read_text())
        wire.Client(server.port).close()
