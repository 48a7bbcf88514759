"""A tenant's rate and watches in one front-end, and how front-ends divide them."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from one_process import PASSWORD, SESSION, Client, InOneProcess

from tests.harness import wire
from zkd.base.jute.protocol import Err
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.frames import Backlog
from zkd.server.frontend.flow.tenant_meter import Report, TenantMeter, share
from zkd.tree.tenants import Tenant

Begin = Callable[..., InOneProcess]
PING = wire.frame(wire.request(wire.PING_XID, wire.PING))


def keys(**settings: str) -> dict[str, str]:
    return {f"tenant.shop.{name}": text for name, text in settings.items()}


def reload(front: InOneProcess, **settings: str) -> None:
    front.frontend.config.take({"tenant_settings": {f"shop.{k}": v for k, v in settings.items()}})
    front.frontend.child.on_reload()


def reads(count: int, path: str = "/shop") -> bytes:
    body = wire.watched(path)
    return b"".join(wire.frame(wire.request(n + 1, wire.EXISTS, body)) for n in range(count))


def xids(client: Client) -> list[int]:
    return [reply[0] for reply in client.replies()]


def returned(front: InOneProcess) -> Client:
    """A client that has reconnected to its session."""
    client, session = front.connect(), SESSION + 1000 + len(front.frontend.clients.connections)
    client.send(wire.frame(wire.connect_request(session=session, password=PASSWORD)))
    front.peer.work()
    assert client.state == states.OPEN
    client.transport.written = b""
    return client


def metric(front: InOneProcess, name: str) -> float:
    return front.frontend.metrics.registry.dump()[f"zkd_tenant_{name}"]["shop"]


@pytest.mark.parametrize(
    ("others", "own"),
    [
        ([], 900),
        ([(0.0, False, 7)], 900),
        ([(100.0, False, 0)], 800),
        ([(800.0, False, 0)], 450),
        ([(900.0, True, 0)], 450),
        ([(400.0, True, 0), (100.0, False, 0)], 400),
    ],
)
def test_share_of_a_front_end(others: list[Report], own: float) -> None:
    assert share(900, others) == own


def test_a_large_multi_is_paid_for_afterwards() -> None:
    meter = TenantMeter(Tenant("shop", requests=100), 0.0)
    assert meter.has_token(60.0)
    meter.take(300)
    assert not meter.has_token(62.0)
    assert meter.has_token(62.02)


def test_a_backlog_cuts_requests_however_they_arrive() -> None:
    chance = random.Random(1)
    requests = [wire.request(n, wire.SET_DATA, bytes(chance.randrange(90))) for n in range(200)]
    data = PING.join(map(wire.frame, requests)) + b"\0\0\0\x20half"
    backlog, pings = Backlog(1000), 0
    while data:
        size = chance.randrange(1, 70)
        pings, data = pings + backlog.add(data[:size]), data[size:]
    assert (list(backlog.requests), pings, backlog.rest()) == (requests, 199, b"\0\0\0\x20half")


def test_beyond_the_rate_only_that_client_waits_and_pings_are_answered(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", requests="2"))
    flooding, other = front.client(), front.client()
    flooding.send(reads(50) + PING)
    assert xids(flooding) == [1, 2, -2]
    flooding.send(PING)
    other.send(reads(50, "/shopping"))
    assert -2 in xids(flooding)
    assert len(xids(other)) == 50
    assert metric(front, "waiting_requests") + metric(front, "requests_total") == 50


def test_reads_writes_and_logins_that_wait_keep_their_order(begin: Begin) -> None:
    front = begin(**keys(identities="ip:127.0.0.1", requests="2"))
    client = front.client()
    steps = [(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))]
    for n in range(30):
        steps += [(wire.SET_DATA, wire.set_data("/n", b"%d" % n, n))]
        steps += [(wire.AUTH, wire.auth("digest", b"u%d:p" % n))] * (n % 10 == 5)
        steps += [(wire.GET_ALL_CHILDREN_NUMBER, wire.text("/"))] * (n % 10 == 7)
        steps += [(wire.GET_DATA, wire.watched("/n"))]
    data = b"".join(wire.frame(wire.request(n + 1, *step)) for n, step in enumerate(steps))
    client.send(data[:-9])
    reload(front, identities="ip:127.0.0.1", requests="2000")
    found = []

    def answered(count: int) -> bool:
        front.peer.work()
        found.extend(client.replies())
        return len(found) == count

    front.until(lambda: answered(len(steps) - 1))
    client.send(data[-9:])
    front.until(lambda: answered(len(steps)))
    assert [(xid, err) for xid, _, err, _ in found] == [(n + 1, 0) for n in range(len(steps))]
    values = [
        wire.Body(reply[3]).string()
        for reply, step in zip(found, steps, strict=True)
        if step[0] == wire.GET_DATA
    ]
    assert values == [str(n) for n in range(30)]


def test_a_long_backlog_stops_reading_until_the_tenant_is_removed(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", requests="1"))
    client = front.client()
    client.send(reads(1200, "/shop/" + "x" * 1000))
    assert not client.transport.reading
    heard_at = client.connection.heard_at
    client.connection.heard_at -= 10
    front.frontend.tick()
    assert client.connection.heard_at >= heard_at
    reload(front)
    front.until(lambda: client.connection.backlog is None)
    assert client.transport.reading
    assert xids(client) == list(range(1, 1201))


def test_a_bad_length_behind_waiting_requests_closes_after_them(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", requests="100"))
    client = front.client()
    client.send(reads(160) + b"\xff" * 20)  # some wait, even if a pause refills the bucket
    front.until(lambda: client.state == states.CLOSED)
    assert len(xids(client)) == 160


def test_operations_of_a_multi_count_for_the_tenant_of_their_paths(begin: Begin) -> None:
    front = begin(**keys(paths="/shop"))
    client = front.client()
    paths = ["/other", "/shop", "/shop/a", "/shops"]
    client.ask(wire.MULTI, wire.multi((wire.CHECK, wire.versioned(one, -1)) for one in paths))
    client.ask(wire.MULTI_READ, wire.multi((wire.GET_DATA, wire.watched(one)) for one in paths))
    assert client.ask(wire.GET_DATA, wire.int_(500) + b"/shop")[0] == Err.MARSHALLING_ERROR
    assert metric(front, "requests_total") == 4


def test_watches_are_counted_as_they_come_fire_and_move(begin: Begin) -> None:
    front = begin()
    client = front.client()
    for path in ("/shop", "/other"):
        client.ask(wire.EXISTS, wire.watched(path, 1))
    reload(front, paths="/shop", identities="digest:alice", watches="3")
    assert metric(front, "watches") == 1
    assert client.ask(wire.ADD_WATCH, wire.text("/shop/a") + wire.int_(0))[0] == 0
    assert client.ask(wire.EXISTS, wire.watched("/shop/b", 1))[0] == Err.QUOTA_EXCEEDED
    assert client.ask(wire.EXISTS, wire.watched("/shop", 1))[0] == Err.NO_NODE
    client.ask(wire.AUTH, wire.auth("digest", b"alice:secret"))
    assert metric(front, "watches") == 4
    front.client().ask(wire.CREATE, wire.create("/other", b"", wire.OPEN, 0))
    assert (metric(front, "watches"), metric(front, "watches_refused_total")) == (3, 1)
    client.protocol.connection_lost(None)
    assert metric(front, "watches") == 0


def test_watches_of_other_front_ends_count_but_a_reconnect_loses_none(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", watches="3"))
    client = returned(front)
    front.frontend.tenants.take_reports("frontend 2", {"shop": (0.0, False, 3)})
    assert client.ask(wire.EXISTS, wire.watched("/shop", 1))[0] == Err.QUOTA_EXCEEDED
    assert client.ask(wire.SET_WATCHES, wire.set_watches(0, [[], ["/shop"], []]))[0] == 0
    assert metric(front, "watches") == 1


def restore(client: Client, *lists: list[str]) -> list[int]:
    """Send setWatches; the types of the events that it fires."""
    client.request(wire.SET_WATCHES, wire.set_watches(1 << 40, lists))
    return [int.from_bytes(body[:4], "big") for xid, _, _, body in client.replies() if xid == -1]


def test_watches_beyond_the_bounds_of_a_reconnect_fire(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", watches="3"))
    paths, writer = ["/shop", *(f"/shop/{n}" for n in range(4))], front.client()
    for path in paths:
        writer.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
    first = returned(front)
    assert restore(first, paths[:3], ["/shop/missing"], ["/shop"]) == [3, 4]
    assert restore(first, paths[3:], [], []) == [3, 3]
    assert restore(front.client(), paths[:1], [], []) == [3], "a new session"
    assert metric(front, "watches") == 3
    assert restore(returned(front), paths[:3], [], []) == []
    assert restore(returned(front), paths[:1], [], []) == [3]
    assert (metric(front, "watches"), metric(front, "watches_refused_total")) == (6, 6)


def test_a_watch_that_can_be_neither_set_nor_fired_closes_the_connection(begin: Begin) -> None:
    front = begin(**keys(paths="/shop", watches="100"))
    for client in (front.client(), returned(front)):
        restore(client, [], [f"/shop/{n}" for n in range(5000)], [])
        assert (client.state, metric(front, "watches")) == (states.CLOSED, 0)


def test_a_login_does_not_bring_any_number_of_watches(begin: Begin) -> None:
    front = begin(**keys(identities="digest:alice", watches="3"))
    client = front.client()
    restore(client, [], [f"/{n}" for n in range(7)], [])
    client.request(wire.AUTH, wire.auth("digest", b"alice:secret"))
    assert (client.state, metric(front, "watches")) == (states.CLOSED, 0)


def test_an_unproved_name_does_not_replace_the_tenant_of_a_path(begin: Begin) -> None:
    front = begin(**keys(paths="/shop"), **{"tenant.batch.identities": "digest:batch"})
    client = front.client()
    client.ask(wire.AUTH, wire.auth("digest", b"batch:anything"))
    for path in ("/shop", "/other", "/other"):
        client.ask(wire.EXISTS, wire.watched(path, 1))
        client.ask(wire.MULTI, wire.multi([(wire.DELETE, wire.versioned(path, -1))]))
    dump = front.frontend.metrics.registry.dump()
    assert dump["zkd_tenant_requests_total"] == {"shop": 2, "batch": 4}
    assert dump["zkd_tenant_watches"] == {"shop": 1, "batch": 1}


@pytest.mark.parametrize("key", ["watch.limit.connection", "watch.limit.path"])
def test_the_limits_of_the_server_lose_no_watch_silently_either(begin: Begin, key: str) -> None:
    front = begin(**{key: "1"})
    first = front.client()
    first.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    if key == "watch.limit.path":
        assert restore(first, ["/a"], ["/b"], []) == []
    client = returned(front)
    assert restore(client, ["/a"], ["/c"], []) == [3]
    assert client.state == states.OPEN
    restore(client, [], ["/b"], [])
    assert client.state == states.CLOSED
    assert front.frontend.replica.watches.refused == 2
