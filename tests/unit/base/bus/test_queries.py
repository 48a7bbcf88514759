"""zkd.base.bus.queries: the form of each query, as the servers of all releases read it."""

from __future__ import annotations

from typing import get_args

import pytest

from zkd.base.bus import queries as q
from zkd.base.bus.messages import QueryMessage, decode, encode

RELEASED = [
    (q.Statistics(), {"parts": []}),
    (q.Statistics({"sessions", "connections"}), {"parts": ["connections", "sessions"]}),
    (q.Statistics(steps=[7]), {"parts": ["steps"], "zxids": [7]}),
    (q.Statistics(["metrics"], clients=[7]), {"parts": ["metrics"], "clients": [7]}),
    (q.Statistics(owners=[7]), {"parts": [], "owners": [7]}),
    (q.Reset("connections"), {"parts": [], "reset": "connections"}),
    (q.Reset("server"), {"parts": [], "reset": "server"}),
    (q.Reset("observers"), {"parts": ["ensemble"], "reset": "observers"}),
    (q.SetTraceMask(0), {"parts": [], "trace_mask": 0}),
    (q.Shed(5), {"parts": [], "shed": 5}),
    (q.MoveLeader(0), {"parts": [], "move_leader": 0}),
    (q.AskMembers(b"body", 2.0, [2]), {"parts": [], "members": (b"body", 2.0, [2])}),
    (q.Applied(), {"console": ("applied", ())}),
    (q.Znodes(["/a"], 9), {"console": ("znodes", (["/a"], 9))}),
    (q.Children("/a", "b", 9), {"console": ("children", ("/a", "b", 9))}),
    (q.SessionPage(1, 9), {"console": ("session_page", (1, 9))}),
    (q.Sessions([7]), {"console": ("sessions", ([7],))}),
    (q.SessionCount(), {"console": ("session_count", ())}),
    (q.WatchPaths(7, 9), {"console": ("watch_paths", (7, 9))}),
    (q.Ephemerals(7, 9), {"console": ("ephemerals", (7, 9))}),
    (q.SlowRequests(), {"console": ("slow_requests", ())}),
    (q.CloseSession(7), {"console": ("close_session", (7,))}),
]


@pytest.mark.parametrize(("query", "form"), RELEASED)
def test_a_query_keeps_its_released_form(query, form):
    assert decode(encode(QueryMessage(1, q.pack(query), ("admin", 1)))).form == form
    assert type(q.unpack(form)) is type(query)
    assert q.pack(q.unpack(form)) == form


def test_every_query_has_a_released_form():
    assert {type(query) for query, _ in RELEASED} == set(get_args(q.Query))


def test_an_order_of_a_later_release_is_answered_with_statistics():
    assert isinstance(q.unpack({"parts": [], "later": 1}), q.Statistics)


def test_an_order_is_carried_out_before_the_figures_are_collected():
    done = []

    def statistics(asked):
        return {"done": len(done), "parts": asked.parts}

    orders = {q.Shed: lambda order: done.append(order) or {"shed": order.percent}}
    assert q.reply(q.MoveLeader(5), statistics, orders) == {"done": 0, "parts": ()}
    assert q.reply(q.Shed(5), statistics, orders) == {"done": 1, "parts": (), "shed": 5}
    assert q.reply(q.Statistics(["sizes"]), statistics, orders) == {"done": 1, "parts": ["sizes"]}
