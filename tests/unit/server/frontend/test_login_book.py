"""The pure logic of logins: replacement, ends, the spread of rechecks, and waiting pings."""

from __future__ import annotations

import math
from itertools import permutations

import pytest

from tests.harness import wire
from zkd.plugins.api import Login
from zkd.server.frontend.connections.frames import without_pings
from zkd.server.frontend.logins.login_book import LoginBook, LoginEntry, monotonic_end, recheck_at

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
