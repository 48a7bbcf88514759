"""Pages of connections and sums of top lists, from the answers of several members."""

from __future__ import annotations

import json
import random

import pytest

from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.telemetry.status.connections import ORDERS, Paging
from zkd.telemetry.status.top import TopLists, TopRow, joined_lists


def connections(server: int, count: int) -> list[dict]:
    dice = random.Random(server)
    numbers = ("ephemerals", "watches", "received", "latency_ms", "established_ms")
    return [
        {
            "session": (server << 56) + number - (1 << 64) * (server > 127),
            "server": server,
            "address": dice.choice(["10.0.0.9", "10.0.0.10", "[::1]"]) + f":{dice.randrange(12)}",
            "user": dice.choice([None, "Ann", "bob", "x" * 500]),
            **{name: dice.randrange(3) for name in numbers},
        }
        for number in range(count)
    ]


MEMBERS = {1: connections(1, 40), 2: connections(2, 3), 3: [], 200: connections(200, 25)}


def ask(_: str, asked: dict) -> Replies:
    paging, answers = Paging(**json.loads(json.dumps(asked))), {}
    for sid, rows in MEMBERS.items():
        matching = paging.matching(rows)
        page, more = paging.cut(matching)
        answers[sid] = {"rows": page, "more": more, "total": len(rows), "matching": len(matching)}
    return Replies(1, answers)


def all_pages(paging: Paging) -> list[dict]:
    page = views.session_page(ask, paging)
    if not page.more:
        return page.rows
    after = json.loads(json.dumps(paging.position(page.rows[-1])))
    assert len(page.rows) == paging.limit
    assert paging.is_position(after)
    return page.rows + all_pages(paging._replace(after=after))


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("order", ORDERS)
def test_the_pages_have_each_connection_once_and_in_order(order: str, descending: bool) -> None:
    paging = Paging(7, "", order, descending)
    every = [row for rows in MEMBERS.values() for row in rows]
    assert all_pages(paging) == sorted(every, key=paging.position, reverse=descending)


def test_addresses_are_sorted_by_their_numbers() -> None:
    wanted = ["10.0.0.9:9", "10.0.0.9:10", "10.0.0.10:1", "[2001:db8::1]:1"]
    rows = [{"session": -n, "server": 1, "address": one} for n, one in enumerate(wanted)]
    assert [row["address"] for row in Paging(9, order="address").cut(rows[::-1])[0]] == wanted


def test_a_filter_applies_before_the_page_is_cut() -> None:
    wanted = [row for rows in MEMBERS.values() for row in rows if row["user"] == "Ann"]
    assert all_pages(Paging(2, "aNN")) == wanted
    page = views.session_page(ask, Paging(2, "aNN"))
    assert (page.total, page.matching) == (68, len(wanted))


@pytest.mark.parametrize("value", [None, [], [1, 2], ["a", 1, 1], [1, "a", 1], [True, 1, 1]])
def test_what_is_not_a_position(value: object) -> None:
    assert not Paging(1).is_position(value)


def test_reads_are_added_up_and_writes_are_not() -> None:
    def lists(rate: float) -> TopLists:
        rows = [TopRow("/a/b", 10, rate), TopRow("/", 1, 0)]
        return TopLists(rows, rows, [], [], []).marked(2)

    joined = joined_lists({1: lists(1.0), 2: lists(4.0)}, 1, 1)
    assert joined.reads == [TopRow("/a/b", 20, 5.0, (2, 1), subtree=True)]
    assert joined.writes == [TopRow("/a/b", 10, 1.0, subtree=True), TopRow("/", 1, 0)]
    assert joined_lists({}, 1, 1) == TopLists([], [], [], [], [])
