"""What the commands make of other members' answers."""

from collections import Counter
from types import SimpleNamespace

from zkd.ops.archive.callers import Callers
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.ops.sql.sessions import SessionsView


def test_the_events_of_another_member_stay_text():
    event = {"time_ms": 1, "server": "2", "severity": "\x1b[1m", "kind": "\a", "text": "\x1b[2J"}
    replies = Replies(1, {2: {"time_ms": 1, "events": [event | {"fields": {}}], "more": False}})
    ((_, shown),) = views.timeline(lambda *_: replies, 0, None).events
    assert (shown.severity + shown.kind + shown.text).isprintable()


def test_an_event_after_the_present_time_of_its_member_is_not_the_latest():
    def answer(now_ms, *times):
        event = {"severity": "info", "kind": "server", "text": "", "fields": {}}
        return {"time_ms": now_ms, "events": [event | {"time_ms": t} for t in times], "more": False}

    replies = Replies(1, {1: answer(100, 50, 101), 2: answer(100, 70, 18_000_000)})
    events = views.timeline(lambda *_: replies, 0, None).events
    shown = [(one.time_ms, one.misdated) for _, one in events]
    assert shown == [(18_000_000, True), (50, False), (70, False), (101, False)]


def test_sql_shows_an_ipv6_address_without_brackets():
    tree = SimpleNamespace(sessions={}, ephemeral_counts=Counter())
    connection = {"address": "[::1]:5000", "timeout_ms": 1, "established_ms": 1}
    (row,) = SessionsView(tree, {7: connection}, Callers()).rows([], frozenset())
    assert row.address == "::1:5000"
