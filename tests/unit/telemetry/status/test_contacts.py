"""Since when a member is away, by the events of the members. Times are in minutes."""

from __future__ import annotations

import json

import pytest

from zkd.telemetry.status.contacts import Contacts, absent_since_ms, contacts_in
from zkd.telemetry.status.events import TimelineEvent

MINUTE_MS = 60_000
LEADS = "1 ready, 2 joined 2, 2 joined 3, 2 leads"


def report(story: str, now: float = 100) -> Contacts:
    """The contacts of a server, after they have travelled as JSON. A story is a list of events,
    each with its time and the ID of a server."""
    events = []
    for step in story.split(", "):
        minute, word, *sid = step.split()
        other = int(sid[0]) if sid else None
        name, fields = {
            "ready": ("server.ready", {}),
            "stops": ("server.stopping", {}),
            "crashes": ("process.died", {"name": "peer"}),
            "joined": ("member.joined", {"sid": other}),
            "left": ("member.left", {"sid": other}),
            "leads": ("election.finished", {"role": "leading", "leader": 1}),
            "follows": ("election.finished", {"role": "following", "leader": other}),
            "ends": ("role.ended", {}),
        }[word]
        events.append(TimelineEvent(int(float(minute) * MINUTE_MS), "", "", "", fields, event=name))
    found = contacts_in(events, int(now * MINUTE_MS))
    assert Contacts.of_object(json.loads(json.dumps(found.as_object()))) == found
    return found


def minutes(time_ms: int | None) -> float | None:
    return time_ms and time_ms / MINUTE_MS


@pytest.mark.parametrize(
    ("story", "since"),
    [
        ("1 ready", 1),
        ("1 ready, 2 follows 2", None),
        ("1 follows 2, 1.01 ready", None),
        ("1 ready, 2 follows 2, 9 ends", 9),
        ("1 ready, 2 follows 2, 9 ends, 20 stops, 21 ready, 30 ready", 9),
        ("1 ready, 2 follows 2, 9 ends, 10 leads, 30 ready", 30),
        ("1 ready, 2 follows 2, 9 crashes", 9),
        ("1 ready, 2 follows 2, 9 ends, 500 leads", 9),
    ],
)
def test_since_when_a_server_has_no_leader(story: str, since: int | None) -> None:
    assert minutes(report(story).leaderless_since_ms) == since


@pytest.mark.parametrize(
    ("stories", "since"),
    [
        ({1: f"{LEADS}, 9 left 3"}, 9),
        ({1: f"{LEADS}, 9 left 3, 20 ends"}, 9),
        ({1: f"{LEADS}, 9 left 3, 20 stops, 20 ends, 21 ready"}, 9),
        ({1: f"{LEADS}, 9 left 3, 10 joined 3, 20 ends"}, 20),
        ({1: "1 ready, 2 follows 3, 9 ends, 9 leads"}, 9),
        ({1: f"{LEADS}, 9 left 3", 2: "1 ready, 2 follows 1"}, 9),
        (
            {1: "1 ready, 2 follows 3, 9 ends, 9 follows 2", 2: "9 leads, 10 joined 3, 40 left 3"},
            40,
        ),
        # The leader stopped or was killed while server 3 was there.
        ({1: f"{LEADS}, 20 stops, 20 ends, 21 ready"}, None),
        ({1: f"{LEADS}, 21 ready, 22 leads, 30 ends"}, None),
        ({1: "1 ready, 2 follows 3, 9 ends", 2: "9 leads, 10 joined 3, 40 ready"}, None),
        # Server 3 may have come back under a leader that does not answer.
        ({1: "1 ready, 2 follows 3, 9 ends, 9 follows 2, 50 ends"}, None),
        ({1: "1 ready, 2 follows 3, 9 ends, 9 follows 2"}, None),
    ],
)
def test_since_when_server_3_is_away(stories: dict[int, str], since: int | None) -> None:
    reports = {sid: report(story) for sid, story in stories.items()}
    assert minutes(absent_since_ms(3, reports)) == since


@pytest.mark.parametrize(("asked", "since"), [(49.9, 9), (20, None)])
def test_the_last_report_of_a_dead_leader_counts_if_it_is_recent(
    asked: float, since: int | None
) -> None:
    reports = {1: report(f"{LEADS}, 9 left 3", now=asked), 2: report("2 follows 1, 50 ends")}
    assert minutes(absent_since_ms(3, reports)) == since
