"""Lists that servers keep, and tell each other as comments behind a configuration."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.group import membership_of
from zkd.config.servers import Membership, PeerAddress, parse_membership
from zkd.zab.electing.lists import (
    Served,
    begun,
    established,
    lists_in,
    moved,
    others,
    proposed_in,
    text_with,
    without_superseded,
)
from zkd.zab.quorum import verifier_of

OLD, NEW, NEXT = (membership_of(range(1, last)) for last in (4, 6, 8))
GROUPED = Membership(NEW.servers, {1: (1, 2), 2: (3, 4, 5)}, {1: 2})
KEPT = (Served(OLD, 3), Served(GROUPED, 7))


def test_who_knows_nothing_of_lists_reads_the_configuration_alone() -> None:
    """As a Java properties file: every line behind it is a comment."""
    text = text_with(NEW, KEPT)
    assert parse_membership(text) == parse_membership(NEW.text())
    behind = text.removeprefix(NEW.text() + "\n").split("\n")
    assert all(line.startswith("#") for line in behind)


def test_lists_are_read_as_they_were_written() -> None:
    found = lists_in(text_with(NEW, KEPT))
    assert [(one.membership.text(), one.epoch) for one in found] == [
        (OLD.text(), 3),
        (GROUPED.text(), 7),
    ]
    assert lists_in(NEW.text()) == ()


def test_a_configuration_that_is_proposed_stands_before_the_lists() -> None:
    """Whoever looks for lists alone finds the same as without it."""
    text = text_with(NEW, KEPT, NEXT)
    assert parse_membership(text) == parse_membership(NEW.text())
    assert lists_in(text) == lists_in(text_with(NEW, KEPT))
    assert proposed_in(text) == proposed_in(text_with(NEW, (), NEXT)) == NEXT
    assert proposed_in(text_with(NEW, KEPT)) is None


@pytest.mark.parametrize("behind", ["#served", "#served 3", "#served 3\n#server.1=nowhere"])
def test_a_list_that_cannot_be_read_is_a_fault(behind: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        lists_in(NEW.text() + "\n" + behind)


def test_a_list_is_kept_beside_those_before_it_until_it_is_established() -> None:
    lists = begun((Served(OLD, 1),), NEW, 2)
    assert lists == (Served(OLD, 1), Served(NEW, 2))
    assert begun(lists, NEXT, 3) == (*lists, Served(NEXT, 3))
    assert begun(lists, OLD, 3) == (Served(NEW, 2), Served(OLD, 3)), "the last is the newest"
    assert established(lists, NEW, 2) == (Served(NEW, 2),)


def test_a_list_that_stays_counts_since_its_first_epoch() -> None:
    assert begun((Served(OLD, 1),), OLD, 5) == (Served(OLD, 1),)


def test_lists_that_call_the_same_servers_a_majority_need_no_second_one() -> None:
    observer = membership_of([1, 2, 3], [9])
    assert others((verifier_of(OLD),), (Served(observer, 1),)) == ()
    assert others((verifier_of(NEW),), KEPT) == (verifier_of(OLD), verifier_of(GROUPED))


@pytest.mark.parametrize(
    ("host", "has_moved"), [("s3", False), ("elsewhere", True), ("0.0.0.0", False)]
)
def test_a_number_has_moved_if_its_addresses_are_others(host: str, has_moved: bool) -> None:
    line = replace(OLD.servers[3], addresses=(PeerAddress(host, 2888, 3888),))
    members = Membership({**OLD.servers, 3: line})
    assert moved(3, members, (Served(OLD, 1),)) is has_moved


FIRST, SECOND, THIRD = (Served(one, at) for at, one in enumerate((OLD, NEW, NEXT), 1))


@pytest.mark.parametrize(
    ("kept", "theirs", "left"),
    [
        ((FIRST, SECOND), (SECOND,), (SECOND,)),
        ((FIRST, SECOND), (Served(NEW, 5),), (SECOND,)),
        ((FIRST, SECOND, THIRD), (SECOND,), (SECOND, THIRD)),
        ((FIRST, SECOND), (FIRST,), (FIRST, SECOND)),
        ((FIRST, SECOND), (THIRD,), (FIRST, SECOND)),
        ((FIRST, SECOND), (FIRST, SECOND), (FIRST, SECOND)),
        ((FIRST, SECOND), (), (FIRST, SECOND)),
    ],
)
def test_what_another_server_has_dropped_is_superseded(
    kept: tuple[Served, ...], theirs: tuple[Served, ...], left: tuple[Served, ...]
) -> None:
    """If the list that it keeps alone is kept here, too, and began later."""
    assert without_superseded(kept, theirs) == left
