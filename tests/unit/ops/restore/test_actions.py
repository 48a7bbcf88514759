"""Which changes of a subtree form a run, and which runs form an action."""

from __future__ import annotations

import math
import random

import pytest

from zkd.base.jute.protocol import Op
from zkd.base.jute.records import CreateTxn
from zkd.base.jute.txn import TxnHeader
from zkd.ops.archive.callers import Caller
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.ops.restore.actions import REPEAT_MS, actions_of
from zkd.ops.restore.marks import UndoMarks
from zkd.ops.restore.runs import Position, RunEntry, RunPage
from zkd.ops.restore.selection import WriteRange, read_name
from zkd.storage.txnlog.log import MAX_ZXID

OPS = {"+": Op.CREATE, "e": Op.CREATE, "-": Op.DELETE, "=": Op.SET_DATA, "a": Op.SET_ACL}
PAUSES = {".": PAUSE_MS + 1, "...": REPEAT_MS + 1}
OTHER_HOST = 9


def history(script: str) -> list[HistoryEntry]:
    """`1-/a` is session 1's delete of /a, `1-/a&+/b` is a multi, and dots are a pause. The newest
    change comes first."""
    found, time_ms = [], 0
    for zxid, word in enumerate(script.split(), 1):
        time_ms += PAUSES.get(word, 0)
        for write in word[1:].split("&") if word not in PAUSES else ():
            session, op, path = int(word[0]), OPS[write[0]], write[1:]
            record = CreateTxn(path, b"", (), True, 0) if write[0] == "e" else None
            header = TxnHeader(session, 1, zxid, time_ms, Op.MULTI if "&" in word else op)
            caller = Caller(session, 0, MAX_ZXID, f"host{session == OTHER_HOST}:{session}", "", 0)
            found.append(HistoryEntry(header, op, path, record, caller))
    return found[::-1]


def pages(changes: list[HistoryEntry], limit: int, *, deletions: bool = False) -> list[RunEntry]:
    entries: list[RunEntry] = []
    position: Position | None = Position(MAX_ZXID, {})
    while position is not None:
        page = RunPage(position, limit, only_deletions=deletions)
        page.add([one for one in changes if one.zxid <= position.upto], 0)
        entries, position = (
            entries + [one for run in page.runs for one in run.entries.values()],
            page.following(),
        )
    return entries


def listed(script: str, limit: int = 100, *, deletions: bool = False) -> list[str]:
    entries = pages(history(script), limit, deletions=deletions)
    return [f"{one.newest.op} {one.path()} {one.count} from {one.oldest.zxid}" for one in entries]


def test_other_sessions_and_the_end_of_a_page_do_not_split_a_deletion() -> None:
    script = "1-/a/b/1 2=/a/x 1-/a/b/2 3=/a/y 1-/a/b"
    wanted = ["delete /a/b 3 from 1", "setData /a/y 1 from 4", "setData /a/x 1 from 2"]
    assert listed(script) == listed(script, 1) == wanted
    assert listed(script, 1, deletions=True) == wanted[:1]


def test_a_pause_or_another_operation_of_the_session_ends_a_run() -> None:
    assert listed("1-/a/1 . 1-/a/2 1-/a/3") == ["delete /a 2 from 3", "delete /a/1 1 from 1"]
    wanted = ["delete /a/2 1 from 3", "delete /a/1 1 from 1"]
    assert listed("1-/a/1 1+/a/2 1-/a/2", deletions=True) == wanted


def test_ephemeral_znodes_are_left_out() -> None:
    assert listed("1e/lock 1=/lock 1-/lock 1+/lock") == ["create /lock 1 from 4"]


def test_a_deletion_whose_beginning_was_not_reached_says_so() -> None:
    page = RunPage(Position(MAX_ZXID, {}), 10, only_deletions=False)
    page.add(history("2-/old . 1-/a/1 1-/a"), 0)
    page.give_up(0)
    assert [one.is_complete for one in page.runs] == [True, False]
    assert page.is_done


def test_pages_of_any_size_list_each_change_once() -> None:
    dice = random.Random(1)
    for limit in range(1, 30):
        script = " ".join(f"{dice.randint(1, 3)}{dice.choice('---=+')}/{n}" for n in range(60))
        entries = pages(history(script), limit)
        assert sorted(zxid for one in entries for zxid in one.zxids.values()) == [*range(1, 61)]
        deletions = [one.zxids for one in entries if one.newest.op == "delete"]
        assert deletions == [one.zxids for one in pages(history(script), 99, deletions=True)]


def test_another_sessions_deletion_of_an_ephemeral_is_listed() -> None:
    assert listed("1e/lock 2-/lock") == ["delete /lock 1 from 2"]


def test_a_child_that_only_moves_a_counter_is_left_out() -> None:
    assert listed("1+/a/x&-/a/x&=/a") == ["setData /a 1 from 1"]


@pytest.mark.parametrize(
    ("script", "newest"),
    [
        pytest.param("1-/a/w&-/a/x 2+/a/y . 3-/a/y 3-/a", "0x1,0x4..0x5", id="repeated"),
        pytest.param("1-/a/w&-/a/x . 1-/a/y&-/a/z . 1-/a", "0x1..0x5", id="repeated in one shell"),
        pytest.param("1-/a/x 1-/a 2+/a 3-/a", "0x1..0x2,0x4", id="repeated after it came back"),
        pytest.param("1-/a/x 1-/a 2+/a 2+/a/x 3-/a/x 3-/a", "0x5..0x6", id="after an undo"),
        pytest.param("1-/a/w&-/a/x ... 3-/a", "0x3", id="much later"),
        pytest.param("1-/a/x 3-/a", "0x2", id="after a single delete"),
        pytest.param("1+/a 2-/a 1+/a", "0x3", id="a creation after another client's deletion"),
        pytest.param("9-/a/w&-/a/x 3-/a", "0x2", id="from another host"),
        pytest.param("1+/a/x 1-/a/w&-/a/x 3-/a", "0x3", id="after an application's own deletion"),
        pytest.param("1-/b&-/c 3-/a", "0x2", id="elsewhere"),
        pytest.param(
            "1-/a/1 2+/a/2 1-/a/2 2+/a/3 1-/a/3 3-/a", "0x6", id="after the consumer of a queue"
        ),
        pytest.param("1=/a&+/a/x 2=/b 1+/a/y 1a/a 1-/a/z", "0x1..0x5", id="an import"),
        pytest.param("1+/a&+/a/x 1=/a/x", "0x2", id="a change of what a multi created"),
        pytest.param("1=/a 1a/a", "0x2", id="an ACL after a value"),
        pytest.param("1=/a 1-/b", "0x1..0x2", id="an overwrite and a deletion"),
        pytest.param("1+/a 1=/b", "0x2", id="single writes of two kinds"),
        pytest.param("1+/a&+/a/x . 1=/b", "0x3", id="a multi before a pause"),
    ],
)
def test_runs_that_belong_together_are_one_action(script: str, newest: str) -> None:
    page = RunPage(Position(MAX_ZXID, {}), math.inf)
    page.add(history(script), 0)
    assert actions_of(page, UndoMarks())[0].name == newest


def test_a_name_is_read_as_it_is_written() -> None:
    ranges = [WriteRange(1, 1), WriteRange(2, 0x1F), WriteRange(0x20, MAX_ZXID)]
    assert read_name("0x20.., 0X2..0x1F,0x1") == read_name(",".join(map(str, ranges))) == ranges
