"""Logins: auth packets, the book of a connection's logins, their ends, and calls to providers."""

from __future__ import annotations

import asyncio
import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.config.logins import check_schemes
from zkd.plugins.api import Login, Unavailable
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.frames import without_pings
from zkd.server.frontend.logins import login_book
from zkd.server.frontend.logins.login_book import LoginBook, LoginEntry, monotonic_end, recheck_at
from zkd.server.frontend.logins.login_queue import CallQueue, ProviderCall


def test_a_login_adds_an_identity_here_and_at_the_peer(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.AUTH, wire.auth("digest", b"ann:one"))
    assert [scheme for scheme, _ in client.connection.identities] == ["ip", "digest"]
    ((_, _, op, payload),) = front.peer.requests()
    assert (op, payload) == (bus.IDENTITIES, client.connection.identities)
    assert client.replies() == [(1, 0, 0, b"")]


def test_what_follows_a_login_is_done_by_who_has_logged_in(front: InOneProcess) -> None:
    client = front.client()
    auth = wire.request(1, wire.AUTH, wire.auth("digest", b"ann:one"))
    client.send(wire.frame(auth) + wire.frame(wire.request(2, wire.WHO_AM_I)))
    _, (_, _, _, body) = client.replies()
    assert wire.text("ann") in body


@pytest.mark.parametrize(("scheme", "data"), [("nobody", b"x"), ("digest", None)])
def test_a_login_that_fails_ends_the_connection(
    front: InOneProcess, scheme: str, data: bytes | None
) -> None:
    client = front.client()
    client.request(wire.AUTH, wire.auth(scheme, data))
    assert client.replies() == [(1, 0, -115, b"")]
    assert client.state == states.CLOSED
    assert front.frontend.metrics.auth_failed.value == 1


def test_a_client_cannot_have_identities_without_end(front: InOneProcess) -> None:
    client = front.client()
    for number in range(3):
        user = b"%d" % number + bytes(login_book.IDENTITIES_BYTES_MAX // 3)
        client.request(wire.AUTH, wire.auth("digest", user + b":one"))
    assert client.state == states.CLOSED


def test_a_scheme_that_nobody_has_cannot_be_required(front: InOneProcess) -> None:
    auth = front.frontend.auth
    check_schemes(front.frontend.config, auth.schemes)
    settings = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "kerberos"}
    config = load(None, {"dataDir": "/tmp", **settings})
    with pytest.raises(OperatorError, match="kerberos"):
        check_schemes(config, auth.schemes)


def test_nothing_is_answered_or_written_after_the_end(front: InOneProcess) -> None:
    client = front.client()
    client.connection.login_ends = time.monotonic() + 3600
    client.request(wire.EXISTS, wire.watched("/"))
    assert len(client.replies()) == 1
    client.connection.login_ends = time.monotonic()
    client.request(wire.EXISTS, wire.watched("/"))
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    assert (client.replies(), front.peer.requests()) == ([], [])


def test_a_write_that_has_waited_is_not_sent_after_the_end(front: InOneProcess) -> None:
    client = front.client()
    front.frontend.writes.outlasts_roles = True
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    assert len(front.peer.requests()) == 1
    client.connection.login_ends = time.monotonic()
    front.frontend.writes.send_again(client.connection)
    front.iterate()
    assert front.peer.requests() == []


IP = ("ip", "10.0.0.1")


def entry(names: str, end: float | None = None, step: float = 0.0) -> LoginEntry:
    """A login of the scheme `t`. `step` is the offset between the two clocks."""
    identities = tuple(("t", name) for name in names.split())
    user = None if names.startswith("@") else identities[0]
    return LoginEntry("t", user, Login(identities, end), math.inf if end is None else end + step)


def names(book: LoginBook) -> str:
    return " ".join(name for scheme, name in book.identities() if scheme == "t")


@pytest.mark.parametrize("order", list(permutations([("ann @a", 1), ("ann @b", 2), ("ann @c", 3)])))
def test_the_longest_login_of_a_user_stays_in_any_order(order: list[tuple[str, int]]) -> None:
    book = LoginBook((IP,))
    for login in order:
        book.add(entry(*login))
    assert book.identities() == (IP, ("t", "ann"), ("t", "@c"))
    assert [one.ends for one in book.entries] == [3]


@pytest.mark.parametrize("end", [None, 5])
def test_of_logins_with_the_same_end_the_newer_one_stays(end: float | None) -> None:
    book = LoginBook(())
    first = book.add(entry("ann @a", end))
    assert book.add(entry("ann @b", end, step=-0.001)) is first
    assert names(book) == "ann @b"


def test_a_connection_ends_with_the_first_of_its_logins() -> None:
    book = LoginBook(())
    book.add(entry("ann @all"))
    assert book.first_to_end() is None
    book.add(entry("bob @all", 9))
    first = book.add(entry("eve", 4))
    assert book.first_to_end() is first
    assert names(book) == "ann @all bob eve"


def test_a_login_with_only_groups_replaces_only_its_like() -> None:
    book = LoginBook(())
    for login in (("@a @b", 1), ("@a @c", 2), ("@b @a", 3)):
        book.add(entry(*login))
    assert [one.ends for one in book.entries] == [3, 2]


def test_a_lost_group_stays_if_it_is_also_a_lasting_identity() -> None:
    book = LoginBook((("t", "@a"),))
    book.add(entry("ann @a @b"))
    book.add(entry("ann"))
    assert names(book) == "@a ann"


def test_a_step_of_the_wall_clock_does_not_move_an_end() -> None:
    one = entry("ann", 100)
    one.update(one.login, monotonic_end(one.login, wall_now=-3600, now=0))
    assert one.ends == 100


def test_ends_are_converted_to_the_monotonic_clock() -> None:
    assert monotonic_end(Login((), 1010), wall_now=1000, now=5) == 15
    assert monotonic_end(Login((), 10), wall_now=1000, now=5) == 5
    assert monotonic_end(Login(()), wall_now=1000, now=5) == math.inf


def test_rechecks_are_spread_and_never_late() -> None:
    assert [recheck_at(100, 60, chance) for chance in (0, 1)] == [160, 145]


@pytest.mark.parametrize("tail", [b"", b"\0\0", b"\0\0\0\x20" + bytes(9), b"\xff" * 16])
def test_only_whole_pings_are_taken_from_waiting_requests(tail: bytes) -> None:
    ping = wire.frame(wire.request(wire.PING_XID, wire.PING))
    write = wire.frame(wire.request(1, wire.SET_DATA, wire.set_data("/a", ping, -1)))
    assert without_pings(ping + write + ping + write + tail) == (write + write + tail, 2)


@pytest.mark.parametrize(("clients_wait", "order"), [(True, [0, 999, 1]), (False, [0, 1, 999])])
def test_dropped_calls_never_run(clients_wait: bool, order: list[int]) -> None:
    async def run() -> None:
        release, ran = threading.Event(), []
        results: asyncio.Queue[object] = asyncio.Queue()
        with ThreadPoolExecutor(1) as threads:
            loop = asyncio.get_running_loop()
            queue = CallQueue(loop, threads, 1, pytest.fail, clients_wait=clients_wait)
            calls = [
                ProviderCall(lambda n=n: release.wait() and ran.append(n), results.put_nowait, 60)
                for n in range(1000)
            ]
            for call in calls:
                queue.add(call)
            for call in calls[2:-1]:
                queue.drop(call)
            release.set()
            assert len(queue.waiting) == 2
            for _ in order:
                await results.get()
        assert ran == order

    asyncio.run(run())


def test_running_and_waiting_calls_time_out_and_a_late_result_is_ignored() -> None:
    async def run() -> None:
        release, late = threading.Event(), []
        results: asyncio.Queue[object] = asyncio.Queue()
        with ThreadPoolExecutor(1) as threads:
            loop = asyncio.get_running_loop()
            queue = CallQueue(loop, threads, 1, lambda: late.append(1), clients_wait=True)
            for _ in range(3):
                queue.add(ProviderCall(release.wait, results.put_nowait, 0.01))
            found = [type(await results.get()) for _ in range(3)]
            release.set()
            assert (found, late, len(queue.waiting)) == ([Unavailable] * 3, [1], 0)
            queue.add(ProviderCall(lambda: "next", results.put_nowait, 60))
            assert await results.get() == "next"

    asyncio.run(run())
