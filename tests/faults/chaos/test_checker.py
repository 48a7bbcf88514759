"""The checker finds every planted fault, and nothing in a history without one."""

from __future__ import annotations

import pytest

from tests.faults.chaos.checker import Floors, check, contents, describe, unhealed, watches
from tests.faults.chaos.history import Event, History, Kind, Mark, Note, Op, State
from tests.faults.chaos.model import FAULTS, Model, assert_found


@pytest.mark.parametrize("seed", range(25))
def test_nothing_is_found_in_a_correct_history(seed: int) -> None:
    history = Model(seed).run()
    assert len(history.ops) > 50
    assert check(history) == []


@pytest.mark.parametrize("fault", FAULTS)
def test_planted_fault_is_found(fault: str) -> None:
    assert_found(fault, check)


def test_same_seed_gives_the_same_history() -> None:
    assert Model(7).run().ops == Model(7).run().ops


def test_floor_is_what_was_told_before_and_not_at_a_moment() -> None:
    floors = Floors([(5, 10), (3, 20), (9, 15)])
    assert [floors.before(t) for t in (3, 4, 5, 6, 10)] == [0, 20, 20, 20, 20]


def _get(client: int, called: int, returned: int, mzxid: int) -> Op:
    state = State("/r", f"v{mzxid}", mzxid, mzxid)
    return Op(client, client, Kind.GET, "/r", called, returned, zxid=mzxid, states=(state,))


def test_stale_read_on_another_front_end_is_named() -> None:
    """A write told to one client at tick 2 is not seen by another's read called at tick 3."""
    write = Op(
        0, 0, Kind.SET, "/r", 1, 2, zxid=5, states=(State("/r", "v5", 5, 5),)
    )  # fmt: skip
    history = History(ops=[write, _get(1, 3, 4, 4)])
    assert [v.text for v in check(history) if "stale or lost" in v.text]


def test_read_that_overlaps_a_write_may_show_either() -> None:
    write = Op(0, 0, Kind.SET, "/r", 1, 9, zxid=5, states=(State("/r", "v5", 5, 5),))
    for mzxid in (4, 5):
        reads = [_get(1, 3, 4, mzxid)]
        found = [v for v in check(History(ops=[*reads, write])) if "stale" in v.text]
        assert found == []


def test_uncertain_write_may_happen_or_not_but_not_be_undone() -> None:
    write = Op(0, 0, Kind.SET, "/r", 1, None, states=(State("/r", "v5"),))
    seen, gone = _get(1, 3, 4, 5), _get(1, 7, 8, 4)
    old = Op(2, 2, Kind.SET, "/r", 0, 1, zxid=4, states=(State("/r", "v4", 4, 4),))

    def stale(ops: list[Op]) -> bool:
        return any("stale or lost" in v.text for v in check(History(ops=ops)))

    assert not stale([old, write, gone])
    assert not stale([old, write, seen])
    assert stale([old, write, seen, gone])


def test_client_that_stays_away_is_found() -> None:
    marks = [
        Mark(Note.LOST, 1, 1.0, client=3),
        Mark(Note.HEALED, 2, 2.0),
        Mark(Note.ATTACHED, 3, 6.5, client=3),
        Mark(Note.LOST, 4, 9.0, client=4),
    ]
    found = [v.text for v in unhealed(History(marks=marks), 4.0)]
    assert found == ["client 3 was back after 4.50 s", "client 4 never came back (lost at 9.00 s)"]
    assert unhealed(History(marks=marks[:3]), 5.0) == []


def test_client_that_is_back_before_the_server_is_known_to_be_whole_is_in_time() -> None:
    marks = [
        Mark(Note.FAULT, 1, 1.0),
        Mark(Note.LOST, 2, 1.0, client=3),
        Mark(Note.ATTACHED, 3, 9.0, client=3),
        Mark(Note.HEALED, 4, 9.1),
    ]
    assert unhealed(History(marks=marks), 4.0) == []


def _create(name: str, zxid: int, tick: int) -> Op:
    path = f"/f/{name}"
    return Op(0, 0, Kind.CREATE, path, tick, tick + 1, zxid=zxid, created=path)


def _list(names: str, zxid: int, called: int = 1, returned: int = 20, *, watch: bool = False) -> Op:
    found = frozenset(names)
    return Op(1, 1, Kind.LIST, "/f", called, returned, zxid=zxid, names=found, watch=watch)


def _contents(*ops: Op) -> list[str]:
    return [v.text.partition(", ")[2] for v in contents(History(ops=list(ops)))]


MADE = (_create("a", 5, 2), _create("b", 7, 4))
GONE = Op(0, 0, Kind.DELETE, "/f/a", 6, 7, zxid=9)


def test_listing_must_show_its_zxid_and_nothing_later() -> None:
    """Each listing was under way while everything else happened, so that only zxids judge it."""
    for names, zxid in (("", 4), ("a", 5), ("a", 6), ("ab", 7), ("ab", 8), ("b", 9), ("b", 12)):
        assert _contents(*MADE, GONE, _list(names, zxid)) == []
    assert _contents(*MADE, GONE, _list("a", 8)) == ["with zxid 0x8, lacks b"]
    assert _contents(*MADE, GONE, _list("ab", 6)) == [
        "with zxid 0x6, has b, which was made later, at 0x7"
    ]
    assert _contents(*MADE, GONE, _list("ab", 10)) == [
        "with zxid 0xa, still has a, which was removed at 0x9"
    ]


def test_listing_has_what_one_of_a_lower_zxid_has() -> None:
    """Also if the create was never answered; a delete without an answer may explain it."""
    lost = Op(0, 0, Kind.CREATE, "/f/a", 1, None)
    maybe = Op(0, 0, Kind.DELETE, "/f/a", 2, None)
    assert _contents(lost, _list("a", 5), _list("", 6)) == ["with zxid 0x6, lacks a"]
    assert _contents(lost, _list("", 5), _list("a", 6)) == []
    assert _contents(lost, maybe, _list("a", 5), _list("", 6)) == []
    assert _contents(lost, maybe, _list("a", 5), _list("", 6), _list("a", 7)) == [
        "with zxid 0x6, lacks a"
    ]


def test_read_must_show_its_zxid_and_nothing_later() -> None:
    writes = [
        Op(0, 0, Kind.SET, "/r", t, t + 1, zxid=z, states=(State("/r", f"v{z}", z, z),))
        for t, z in ((2, 5), (4, 7))
    ]

    def read(mzxid: int, zxid: int) -> list[str]:
        state = State("/r", f"v{mzxid}", mzxid, mzxid)
        op = Op(1, 1, Kind.GET, "/r", 1, 20, zxid=zxid, states=(state,))
        return _contents(*writes, op)

    assert read(5, 5) == read(5, 6) == read(7, 7) == read(7, 9) == []
    assert read(5, 8) == ["with zxid 0x8, shows 0x5, but not the change of 0x7"]
    assert read(7, 6) == ["with zxid 0x6, shows the later change of 0x7"]


def test_change_of_a_listed_folder_brings_an_event_before_its_zxid_is_told() -> None:
    later = _get(1, 21, 23, 8)
    ops = [*MADE, _list("a", 6, watch=True), later]

    def found(*events: Event) -> list[str]:
        return [v.text for v in watches(History(ops=ops, events=list(events)))]

    assert found(Event(1, "/f", 4, 22)) == []
    assert found() == [f"{describe(later)} tells of 0x8 before the event of /f at 0x7"]
    assert found(Event(1, "/f", 4, 19), Event(1, "/f", 4, 22)) == ["client 1: event of /f, unasked"]


def test_the_end_of_a_session_changes_a_folder_only_if_its_ephemeral_was_still_there() -> None:
    made = Op(0, 3, Kind.CREATE, "/f/a", 2, 3, zxid=5, created="/f/a", ephemeral=True)
    closed = Op(0, 3, Kind.CLOSE, "", 8, 9, zxid=8)

    def missed(names: str, *deletes: Op) -> int:
        ops = [made, *deletes, closed, _list(names, 7, watch=True), _get(1, 21, 23, 8)]
        return len(list(watches(History(ops=ops))))

    assert missed("a") == 1
    assert missed("", Op(0, 3, Kind.DELETE, "/f/a", 4, 5, zxid=6)) == 0
    assert missed("", Op(0, 3, Kind.DELETE, "/f/a", 4, None)) == 0
