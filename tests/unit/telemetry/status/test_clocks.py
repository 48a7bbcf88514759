"""A member's wrong clock is reported, and does not move the beginning of an outage."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from zkd.config.servers import Membership
from zkd.ops.ensemble.reports import of_replies
from zkd.ops.ensemble.verdict import judge
from zkd.ops.local.members import Replies
from zkd.server.admin.console.members import Reports
from zkd.telemetry.status.contacts import Contacts, absent_since_ms

HOUR_MS = 3_600_000
NOW_MS = 100 * HOUR_MS
AHEAD_MS = {1: 0, 2: 3000, 3: 5 * HOUR_MS - 800, 4: -61_000}
REPLIES = Replies(1, {sid: {"time_ms": NOW_MS + ms} for sid, ms in AHEAD_MS.items()})


def test_commands_warn_of_clocks_but_not_of_late_answers() -> None:
    ahead, behind = REPLIES.warnings()
    assert_facts(ahead, "server 3", "5 h 0 m", "ahead")
    assert_facts(behind, "server 4", "1 m 0 s", "behind")
    assert Replies(5, REPLIES.answers).warnings() == Replies(1, {1: 1, 2: {}}).warnings() == []


def test_a_differing_clock_is_a_problem_of_its_member() -> None:
    healthy = {"role": "follower", "serving": True, "problems": []}
    replies = Replies(1, {sid: REPLIES.answers[sid] | healthy for sid in (1, 2, 3)})
    (problem,) = judge(list(of_replies(replies).values()), Membership()).problems()
    assert (problem.code, problem.member, problem.page) == ("clock_skew", 3, "ensembles.md")


@pytest.mark.parametrize("ahead_ms", [5 * HOUR_MS, -5 * HOUR_MS])
def test_an_outage_begins_by_the_own_clock(monkeypatch: pytest.MonkeyPatch, ahead_ms: int) -> None:
    """Server 2 leads with a wrong clock, and has lost server 3 a minute ago."""
    own = Contacts(NOW_MS, followed={2: NOW_MS})
    leader = Contacts(NOW_MS + ahead_ms, lost={3: NOW_MS + ahead_ms - 60_000})
    replies = Replies(1, {1: own.as_object(), 2: leader.as_object()})
    monkeypatch.setattr("zkd.ops.local.members.ask", lambda *_, **__: replies)
    assert absent_since_ms(3, Reports(Path, Replies).contacts()) == NOW_MS - 60_000
