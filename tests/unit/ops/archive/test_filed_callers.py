"""Other members' callers in a history's journal and segments, and in the answers about them."""

from __future__ import annotations

from pathlib import Path

import pytest
from archives import NAME, body

from tests.harness.errors import assert_facts
from zkd.config.omission import Omission
from zkd.ops.archive import filed_callers
from zkd.ops.archive.callers import JOURNAL, OPEN, Caller, Callers, read_journal, read_reached
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.omitting import without_values
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import put_segment, timelines
from zkd.ops.local.authors import NOT_RECORDED, callers_of, ranges_of, why_unknown
from zkd.ops.local.members import Replies, Silence
from zkd.server.admin import author_answers, callers
from zkd.server.admin.author_collector import Progress, next_stored
from zkd.server.admin.callers import CallerJournal


def caller(first: int, last: int, session: int = 1, server: int = 2) -> Caller:
    return Caller(session, first, last, f"10.0.0.{server}:1", "", server)


def segment(after: int, last: int, *known: Caller) -> Segment:
    return Segment.of(after, [body(zxid) for zxid in range(after + 1, last + 1)], known)


def servers(store: FolderStore) -> list[int | None]:
    changes = ArchiveHistory(timelines(store), "").changes("/a")
    return [one.caller and one.caller.server for one in changes]


@pytest.fixture
def store(tmp_path: Path) -> FolderStore:
    return FolderStore(tmp_path)


def test_a_late_caller_goes_only_into_segments_in_which_its_session_has_written(store):
    file = put_segment(store, NAME, segment(0, 4, caller(1, 1, server=1)))
    inode = (store.path / file.name).stat().st_ino
    filed_callers.amend(store, file, Callers([caller(1, 4, session=7), caller(1, 1, server=1)]))
    assert (store.path / file.name).stat().st_ino == inode
    filed_callers.amend(store, file, Callers([caller(2, 3)]))
    assert servers(store) == [1, 2, 2, None]
    filed_callers.amend(store, file, Callers([caller(2, 2)]))
    assert servers(store) == [1, 2, 2, None]


def test_an_amended_segment_still_omits_its_values(store):
    file = put_segment(store, NAME, without_values(segment(0, 1), Omission(["/a"])))
    filed_callers.amend(store, file, Callers([caller(1, 1)]))
    (change,) = ArchiveHistory(timelines(store), "").changes("/a")
    assert (change.omitted, change.caller) == (True, caller(1, 1))


def test_damaged_and_removed_segments_are_passed_over(store):
    file = segment(0, 1).file(NAME)
    filed_callers.amend(store, file, Callers([caller(1, 1)]))
    assert not store.names()
    store.put(file.name, [b"damaged"])
    filed_callers.amend(store, file, Callers([caller(1, 1)]))
    assert filed_callers.callers_in(store, file) == []


@pytest.mark.parametrize("names", [("0000000a", "0000000b"), ("0000000b", "0000000a")])
def test_a_shorter_copy_in_another_timeline_hides_nothing(store, names):
    put_segment(store, names[0], segment(0, 3, caller(1, OPEN)))
    put_segment(store, names[1], segment(0, 3, caller(1, 1)))
    assert servers(store) == [2, 2, 2]


def test_the_journal_keeps_how_far_it_has_collected(store, monkeypatch):
    journal = CallerJournal(store)
    journal.add(1, [caller(1, OPEN, server=1)])
    for zxid in range(2, 30):
        journal.learn([caller(1, zxid, server=1), caller(2, zxid, session=2)], {2: zxid})
    monkeypatch.setattr(callers, "SPARE_LINES", 0)
    journal.compact()
    assert len((store.path / JOURNAL).read_bytes().split(b"\n")) == 4
    with (store.path / JOURNAL).open("ab") as file:
        file.write(b'\n["reached", {"2": 3')
    assert read_reached(store.path) == CallerJournal(store).reached == {2: 29}
    assert set(read_journal(store.path)) == {caller(1, OPEN, server=1), caller(2, 29, session=2)}


@pytest.mark.parametrize(("files", "most"), [(2, 1000), (1000, 3), (1, 1)])
def test_pages_bring_every_caller_and_none_beyond_the_answer(store, monkeypatch, files, most):
    monkeypatch.setattr(author_answers, "PAGE_FILES", files)
    monkeypatch.setattr(author_answers, "PAGE_CALLERS", most)
    for after in range(0, 25, 5):
        short = [caller(zxid, zxid, session=10 + zxid) for zxid in range(after + 1, after + 6)]
        put_segment(store, NAME, segment(after, after + 5, caller(1, OPEN), *short))
    unfiled = [caller(1, 28), caller(27, 27, session=37)]
    known, after, rounds = Callers(), 0, 0
    while after < 28:
        page = author_answers.page(store, unfiled, 2, after, 28)
        assert all(one.last <= page["upto"] for one in page["callers"])
        assert page["upto"] > after
        known.widen(page["callers"])
        after, rounds = page["upto"], rounds + 1
    assert rounds > 2
    assert known.find(1, 28)
    assert all(known.find(10 + zxid, zxid) for zxid in (*range(1, 26), 27))


def test_the_pages_of_all_members_are_joined():
    def answer(after, upto):
        return {
            "pages": [{"server": 2, "after": after, "upto": upto, "callers": [caller(1, upto)]}]
        }

    replies = Replies(1, {2: answer(0, 9), 3: answer(3, 5)})
    assert (list(callers_of(replies)), ranges_of(replies)) == (
        [caller(1, 9)],
        {2: [(0, 9), (3, 5)]},
    )


@pytest.mark.parametrize(
    ("asked", "wanted"),
    [((0, 99), (10, 30)), ((15, 25), (15, 25)), ((30, 99), (50, 99)), ((30, 40), (40, 40))],
)
def test_a_page_covers_only_what_its_member_has_kept(asked, wanted):
    assert author_answers.first_run([(50, OPEN), (18, 30), (10, 20)], *asked) == wanted


@pytest.mark.parametrize(
    ("ranges", "silent", "wanted"),
    [
        ([(0, 5), (4, 9)], {2: "timeout"}, 9),
        ([(0, 3), (6, 9)], {}, 3),
        ([(6, 9)], {}, 9),
        ([(6, 9)], {2: "timeout"}, 0),
        ([(6, 9)], {4: "unreachable"}, 0),
        ([(6, 9)], {5: "apache"}, 9),
    ],
)
def test_a_gap_is_skipped_only_if_nobody_can_fill_it(ranges, silent, wanted):
    silences = {sid: Silence(reason, "") for sid, reason in silent.items()}
    assert Progress().advance({2: 0}, {2: 0}, {2: ranges}, silences, set()) == {2: wanted}


def test_a_gap_that_is_waited_for_does_not_hold_up_later_pages():
    progress, dead = Progress(), {3: Silence("unreachable", "")}
    assert progress.advance({2: 5}, {2: 5}, {2: [(10, 20)]}, {}, {4}) == {2: 5}, "4 was not asked"
    assert progress.ahead == {}
    assert progress.advance({2: 5}, {2: 5}, {2: [(10, 20)]}, dead, set()) == {2: 5}
    assert progress.advance({2: 5}, progress.ahead, {2: [(20, 30)]}, {}, {3}) == {2: 5}
    assert progress.ahead == {2: 30}
    assert progress.advance({2: 5}, progress.ahead, {2: [(30, 40)]}, {}, set()) == {2: 5}
    assert progress.ahead == {}, "3 has answered, so the next round asks for the gap"
    assert progress.advance({2: 5}, {2: 5}, {2: [(5, 12), (10, 20)]}, {}, set()) == {2: 20}


def test_an_idle_member_keeps_asking_the_silent_member_that_may_fill_a_gap():
    progress = Progress()
    reached = progress.advance({2: 5}, {2: 5}, {2: [(10, 20)]}, {2: Silence("timeout", "")}, set())
    assert progress.behind(reached, {2}, needed=20) == {2}
    reached = progress.advance(reached, progress.ahead, {}, {}, set())
    assert progress.behind(reached, {2}, needed=20) == {2}, "it has answered, so ask for the gap"
    reached = progress.advance(reached, reached, {2: [(5, 20)]}, {}, set())
    assert progress.behind(reached, {2}, needed=20) == set()


@pytest.mark.parametrize(("zxid", "wanted"), [(0, 10), (15, 15), (20, 50), (60, 60)])
def test_no_callers_are_asked_for_outside_the_history(zxid, wanted):
    assert next_stored([(50, 60), (10, 20)], zxid, 60) == wanted


FINE = {"records": True, "applied": 9}


@pytest.mark.parametrize(
    ("replies", "code", "facts"),
    [
        (Replies(0, {0: FINE}), "not_recorded", [NOT_RECORDED.text]),
        (Replies(0, {0: FINE | {"records": False}}), "not_recorded", ["history.retain=off"]),
        (Replies(1, {}, {1: Silence("timeout", "")}), "no_answer", []),
        (Replies(1, {1: FINE, 3: FINE}), "not_a_member", [2]),
        (Replies(1, {1: FINE, 2: FINE}), "not_recorded", [2]),
        (Replies(1, {1: FINE, 2: FINE | {"applied": 8}}), "member_behind", [2]),
        (Replies(1, {1: FINE}, {2: Silence("timeout", "slow")}), "no_answer", [2, "slow"]),
        (Replies(2, {2: FINE}, {3: Silence("apache", "")}), "not_recorded", [2, 3, "ZooKeeper"]),
    ],
)
def test_the_reason_names_the_member_that_opened_the_session(replies, code, facts):
    reason = why_unknown(2 << 56 | 77, 9, replies)
    assert reason.code == code
    assert_facts(reason.text, *facts)
    assert ("2" in reason.text) == (2 in facts)
