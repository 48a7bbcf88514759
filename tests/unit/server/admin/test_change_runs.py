"""The grouping of a subtree's changes into entries and pages."""

from __future__ import annotations

import random

from zkd.base.jute.protocol import Op
from zkd.base.jute.records import CreateTxn
from zkd.base.jute.txn import TxnHeader
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.server.admin.console.change_runs import Entry, Page, Position
from zkd.storage.txnlog.log import MAX_ZXID

OPS = {"+": Op.CREATE, "e": Op.CREATE, "-": Op.DELETE, "=": Op.SET_DATA}


def history(script: str) -> list[HistoryEntry]:
    """`1-/a` is session 1's delete of /a, and `.` is a pause. The newest change comes first."""
    found, time_ms = [], 0
    for zxid, word in enumerate(script.split(), 1):
        if word == ".":
            time_ms += PAUSE_MS + 1
            continue
        op, path = OPS[word[1]], word[2:]
        record = CreateTxn(path, b"", (), True, 0) if word[1] == "e" else None
        header = TxnHeader(int(word[0]), 1, zxid, time_ms, op)
        found.append(HistoryEntry(header, op, path, record, None))
    return found[::-1]


def pages(changes: list[HistoryEntry], limit: int, *, deletions: bool = False) -> list[Entry]:
    entries: list[Entry] = []
    position: Position | None = Position(MAX_ZXID, {})
    while position is not None:
        page = Page(position, limit, only_deletions=deletions)
        page.add([one for one in changes if one.zxid <= position.upto], 0)
        entries, position = entries + page.entries, page.following()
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
    page = Page(Position(MAX_ZXID, {}), 10, only_deletions=False)
    page.add(history("2-/old . 1-/a/1 1-/a"), 0)
    page.give_up(0)
    assert [one.is_complete for one in page.entries] == [True, False]
    assert page.is_done


def test_pages_of_any_size_list_each_change_once() -> None:
    dice = random.Random(1)
    for limit in range(1, 30):
        script = " ".join(f"{dice.randint(1, 3)}{dice.choice('---=+')}/{n}" for n in range(60))
        entries = pages(history(script), limit)
        assert sorted(zxid for one in entries for zxid in one.zxids.values()) == [*range(1, 61)]
        deletions = [one.zxids for one in entries if one.newest.op == "delete"]
        assert deletions == [one.zxids for one in pages(history(script), 99, deletions=True)]
