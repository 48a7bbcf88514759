"""The pure parts of the console's tree tools: orders, excerpts and the entries of an ACL."""

from __future__ import annotations

import gzip
import random

import pytest

from zkd.base.jute.protocol import Op
from zkd.base.jute.records import CreateTxn
from zkd.base.jute.txn import TxnHeader
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.server.admin.console import acl_edits, values
from zkd.server.admin.console.change_runs import Position, RunEntry, RunPage
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.tree_routes import ListedChild, Order
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree import stat as stats

ONE, TWO = "A" * 27 + "=", "B" * 27 + "="
CHILDREN = [
    ListedChild("n10", stats.of_new(1, 500, 0, 7)),
    ListedChild("n9", stats.of_new(3, 500, 0, 7)),
    ListedChild("n09", stats.of_new(4, 100, 0, 900)),
    ListedChild("a", stats.of_new(2, 500, 0, 0)),
    ListedChild("h10", None),
    ListedChild("h2", None),
]


@pytest.mark.parametrize("limit", [1, 4, 6])
@pytest.mark.parametrize(
    ("sort", "names"),
    [
        ("", "a h10 h2 n09 n10 n9"),
        ("-name", "n9 n10 n09 h2 h10 a"),
        ("number", "a h2 h10 n09 n9 n10"),
        ("-number", "n10 n9 n09 h10 h2 a"),
        ("time", "n09 n10 a n9 h2 h10"),
        ("-time", "n9 a n10 n09 h10 h2"),
        ("size", "a n9 n10 n09 h2 h10"),
        ("-size", "n09 n10 n9 a h10 h2"),
    ],
)
def test_the_pages_of_an_order_have_each_child_once(sort: str, names: str, limit: int) -> None:
    found, cursor = Order.parse(sort).page(CHILDREN, "", limit)
    while cursor:
        page, cursor = Order.parse(sort).page(CHILDREN, cursor, limit)
        assert page
        found += page
    assert [child.name for child in found] == names.split()


def test_a_number_may_have_more_digits_than_python_converts() -> None:
    names = ["9", "9" * 5000, "1" + "0" * 5000]
    page, _ = Order("number").page([ListedChild(name, None) for name in reversed(names)], "", 3)
    assert [child.name for child in page] == names


@pytest.mark.parametrize(
    ("data", "wanted", "parts"),
    [
        (b"host=DB-1\n", "db-", ("host=", "DB-", "1\n")),
        ("Maße: Straße 1".encode(), "strasse", ("Maße: ", "Straße", " 1")),
        (b"\xff\x00db", "db", ("\ufffd\0", "db", "")),
        (gzip.compress(b"a db", mtime=0), "db", ("a ", "db", "")),
        (b"aaaa", "(a+)+", None),
    ],
)
def test_an_excerpt_shows_the_match_as_it_is_written(
    data: bytes, wanted: str, parts: tuple[str, ...] | None
) -> None:
    found = values.excerpt(data, wanted)
    before, match, _ = parts or ("", "", "")
    place = {"start": len(before), "end": len(before + match)}
    assert found == (parts and {"text": "".join(parts)} | place)


def entries(id_: str, perms: str, *present: tuple[int, str], **more: object) -> list[str | None]:
    given = [{"scheme": "digest", "id": id_, "perms": perms} | more]
    before = [(bits, "digest", one) for bits, one in present]
    return [one[2] for one in acl_edits.entries(given, before, "hash of {}".format)]


def test_a_masked_hash_stands_for_the_present_one() -> None:
    assert entries("a:x", "rw", (1, f"a:{ONE}"), (1, f"b:{TWO}")) == [f"a:{ONE}"]
    assert entries("a:x", "w", (1, f"a:{ONE}"), (2, f"a:{TWO}")) == [f"a:{TWO}"]
    assert entries("a:odd", "r", (1, "a:odd")) == ["a:odd"]
    assert entries("a", "r", password="p") == ["hash of a:p"]


@pytest.mark.parametrize(
    ("id_", "perms", "more", "text"),
    [
        ("a:x", "rw", {}, "ACL"),
        ("new:x", "r", {}, "ACL"),
        ("new:hunter2", "r", {}, "USER:HASH"),
        ("new", "r", {}, "USER:HASH"),
        ("new:hunter2", "r", {"password": "hunter2"}, " ID"),
        (f"a:{ONE}", "rx", {}, "cdrwa"),
        ("\ud800", "r", {}, "Unicode"),
        ("a", "r", {"password": 1}, "`password`"),
    ],
)
def test_an_entry_is_refused_by_its_number(id_: str, perms: str, more: dict, text: str) -> None:
    with pytest.raises(ApiError, match=f"Entry 1: .*{text}") as refusal:
        entries(id_, perms, (1, f"a:{ONE}"), (2, f"a:{TWO}"), **more)
    assert "hunter2" not in str(refusal.value)


# -- the grouping of a subtree's changes into entries and pages ------------------------------------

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


def pages(changes: list[HistoryEntry], limit: int, *, deletions: bool = False) -> list[RunEntry]:
    entries: list[RunEntry] = []
    position: Position | None = Position(MAX_ZXID, {})
    while position is not None:
        page = RunPage(position, limit, only_deletions=deletions)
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
    page = RunPage(Position(MAX_ZXID, {}), 10, only_deletions=False)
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
