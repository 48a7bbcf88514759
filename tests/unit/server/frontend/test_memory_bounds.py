"""The default bounds on watches and connections refuse the client that holds the most."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.jute.protocol import Err
from zkd.server.frontend.connections import states

Begin = Callable[..., InOneProcess]
SMALL = {"memory.budget": "256MB", "frontends": "64", "maxClientCnxns": "0"}
BOUND = 1 << 20
"""The front-end's part of each bound: 128 connections, or about 200 watches on these paths."""
HOG, OTHER = "192.0.2.1", "192.0.2.2"
NUMBERS = count()


def new_path() -> str:
    return f"/{next(NUMBERS):05000}"


def watch(client: Client, most: int) -> list[str]:
    """Set up to `most` watches, until one is refused. Return their paths."""
    paths: list[str] = []
    while len(paths) < most:
        path = new_path()
        err = client.ask(wire.EXISTS, wire.watched(path, 1))[0]
        if err == Err.QUOTA_EXCEEDED:
            break
        assert err == wire.NO_NODE
        paths.append(path)
    return paths


def restore(client: Client, paths: list[str]) -> bool:
    """Send setWatches; return whether the connection has survived it."""
    for start in range(0, len(paths), 50):
        client.request(wire.SET_WATCHES, wire.set_watches(0, ((), paths[start : start + 50], ())))
        if client.state == states.CLOSED:
            return False
    client.replies()
    return True


@pytest.mark.parametrize("address", [HOG, OTHER])
def test_the_client_with_the_most_watches_is_refused_and_keeps_them(
    begin: Begin, logged, address: str
) -> None:
    front = begin(**SMALL)
    hog, bystander = front.client(HOG), front.client(address)
    paths = watch(hog, 1000)
    assert len(paths) == 177
    [refusal] = logged("request.refused")
    assert (refusal["key"], refusal["limit"]) == ("memory.budget", BOUND)
    assert hog.ask(wire.ADD_WATCH, wire.text(paths[0]) + wire.int_(1))[0] == Err.QUOTA_EXCEEDED
    assert hog.ask(wire.EXISTS, wire.watched(paths[0], 1))[0] == wire.NO_NODE
    assert len(watch(bystander, 20)) == 20
    assert hog.state == states.OPEN
    assert front.frontend.replica.watches.refused == 2


@pytest.mark.parametrize("address", [HOG, OTHER])
def test_the_largest_connection_makes_room_and_cannot_take_it_back(
    begin: Begin, logged, address: str
) -> None:
    front = begin(**SMALL)
    hog, bystander = front.client(HOG), front.client(address)
    paths = watch(hog, 1000)
    assert len(watch(bystander, 50)) == 50
    assert hog.state == states.CLOSED
    assert not restore(front.client(HOG), paths)
    assert [one["reason"] for one in logged("client.refused")] == ["watch.limit"] * 2
    assert len(watch(bystander, 1)) == 1


def test_a_client_at_the_limit_can_reconnect_and_so_can_a_bystander(begin: Begin) -> None:
    front = begin(**SMALL)
    hog = front.client(HOG)
    paths = watch(hog, 1000)
    assert restore(front.client(OTHER), [new_path() for _ in range(20)])
    hog.protocol.connection_lost(None)
    hog = front.client(HOG)
    assert restore(hog, paths)
    assert watch(hog, 1) == []
    late = front.client("192.0.2.3")
    assert restore(late, [new_path() for _ in range(20)])
    assert hog.state == states.CLOSED


def test_many_small_connections_of_one_address_do_not_displace_a_larger_bystander(
    begin: Begin,
) -> None:
    front = begin(**SMALL)
    bystander = front.client(OTHER)
    assert len(watch(bystander, 40)) == 40
    for _ in range(100):
        watch(front.client(HOG), 5)
        assert front.frontend.replica.watches.size <= BOUND
    assert len(watch(bystander, 40)) == 40
    assert len(watch(front.client(HOG), 1)) == 1


@pytest.mark.parametrize(("limit", "expected"), [(0, 500), (5, 5), (400, 177), (4000, 404)])
def test_a_limit_that_the_operator_sets_has_room(begin: Begin, limit: int, expected: int) -> None:
    """These paths are far longer than usual."""
    front = begin(**SMALL, **{"watch.limit.connection": str(limit)})
    assert len(watch(front.client(), 500)) == expected


@pytest.mark.parametrize(("key", "limit"), [("watch.limit.connection", 2), ("watch.limit.path", 1)])
def test_a_configured_limit_is_logged_by_its_name(
    begin: Begin, logged, key: str, limit: int
) -> None:
    front = begin(**{key: str(limit)})
    watch(first := front.client(), 1)
    for client in (first, front.client()):
        client.ask(wire.EXISTS, wire.watched("/", 1))
    watch(first, 1)
    assert [(one["key"], one["limit"]) for one in logged("request.refused")] == [(key, limit)]


def test_the_address_with_the_most_connections_is_refused_and_makes_room(
    begin: Begin, logged
) -> None:
    front = begin(**SMALL)
    hogs = [front.connect(HOG) for _ in range(120)]
    assert [one.transport.closing for one in hogs] == [False] * 112 + [True] * 8
    assert all("memory.budget" in one["reason"] for one in logged("client.refused"))
    others = [front.client(OTHER) for _ in range(20)]
    assert [one.transport.closing for one in hogs[:112]] == [False] * 108 + [True] * 4
    for one in hogs[108:112]:
        one.protocol.connection_lost(None)
    assert front.connect(HOG).transport.closing
    assert not front.connect(trusted=True).transport.closing
    for one in others:
        one.protocol.connection_lost(None)
    assert not front.connect(HOG).transport.closing


def test_equal_addresses_do_not_displace_each_other(begin: Begin) -> None:
    front = begin(**SMALL)
    clients = [front.connect(f"192.0.2.{n}") for n in range(150)]
    assert [one.transport.closing for one in clients] == [False] * 112 + [True] * 38


@pytest.mark.parametrize(("limit", "expected"), [(0, 200), (150, 150)])
def test_max_cnxns_replaces_the_default(begin: Begin, limit: int, expected: int) -> None:
    front = begin(**SMALL, maxCnxns=str(limit))
    assert sum(not front.connect().transport.closing for _ in range(200)) == expected
