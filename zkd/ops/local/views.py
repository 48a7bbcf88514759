"""Joins the members' answers about sessions, load and events, for the commands and the console.

zkd/server/admin/own_views.py makes the answers. Each result has `replies`, which names the members
that have answered and the silent ones. Nothing here applies an ACL.

`--json`, `--csv` and the API cover one member unless all are requested, because programs add up the
members. Each member filters and sorts its own connections, and sends one page. The top lists add up
the busiest entries of each member, but take writes from one member, because every member applies
all writes.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final

from zkd.base.escape import visible
from zkd.base.units import hexadecimal
from zkd.ops.local import members
from zkd.ops.local.members import Replies
from zkd.telemetry.status.connections import Connection, Paging
from zkd.telemetry.status.events import TimelineEvent, judged, place_in_time
from zkd.telemetry.status.top import SessionCost, TopLists, TopRow, joined_lists

Ask = Callable[[str, Mapping[str, Any]], Replies]
"""Asks some members about a topic, with these arguments."""

NAMED_MAX: Final = 5000
"""The most sessions that a question names. For more, each member sends all its connections."""
LONG_S: Final = 5.0
"""How long a command waits for a whole list."""


def all_members(sockets: Path, timeout_s: float = members.TIMEOUT_S) -> Ask:
    """Ask all members through the server that has its sockets in this directory."""
    return lambda topic, arguments: members.ask(sockets, topic, arguments, timeout_s=timeout_s)


def this_member(sockets: Path) -> Ask:
    """Ask only the server that has its sockets in this directory."""

    def ask(topic: str, arguments: Mapping[str, Any]) -> Replies:
        own_id = members.ask(sockets, "id", only=()).own_id
        return members.ask(sockets, topic, arguments, timeout_s=LONG_S, only=[own_id])

    return ask


def of_others(replies: Replies) -> Replies:
    """The replies without the own server's silence, for a caller that reads that server itself."""
    silent = {sid: silence for sid, silence in replies.silent.items() if sid != replies.own_id}
    return replace(replies, silent=silent)


def _made[T: (TimelineEvent, TopRow, SessionCost)](kind: type[T], row: Mapping[str, Any]) -> T:
    """An object from its JSON fields, without those that only a later release knows."""
    return kind(**{one.name: row[one.name] for one in fields(kind) if one.name in row})


def _rows(replies: Replies, name: str) -> list[dict[str, Any]]:
    """The list `name` of all answers, with the field `server` in each row."""
    answers = replies.answers.items()
    return [row | {"server": sid} for sid, answer in answers for row in answer.get(name) or ()]


# -- sessions --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ConnectionPage:
    """A page of connections. `total` counts all connected sessions, and `matching` those that
    contain the text. `more` says whether another page follows."""

    rows: list[Connection]
    more: bool
    total: int
    matching: int
    replies: Replies


def session_page(ask: Ask, paging: Paging) -> ConnectionPage:
    """One page of the connections of all members."""
    replies = ask("session_page", paging._asdict())
    answers = replies.answers.values()
    rows, more = paging.cut(_rows(replies, "rows"))
    total, matching = (sum(answer[name] for answer in answers) for name in ("total", "matching"))
    return ConnectionPage(
        rows, more or any(answer["more"] for answer in answers), total, matching, replies
    )


@dataclass(frozen=True, slots=True)
class Connections:
    """Connections by their signed session IDs."""

    by_session: dict[int, Connection]
    replies: Replies
    departed: dict[int, Connection] = field(default_factory=dict)
    """On request, the last `address`, `user`, `server` and `left_ms` of unconnected sessions."""


def connections(
    ask: Ask,
    sessions: Collection[int] | None,
    wanted: Sequence[str] = (),
    watch_paths: int = 0,
    *,
    requests: bool = False,
    departed: bool = False,
) -> Connections:
    """The connections of these sessions, or of all. They have `server`, and the `wanted` fields or
    else all fields. If two members have a session, its client has moved to the later connection."""
    named = sorted(sessions) if sessions is not None and len(sessions) <= NAMED_MAX else None
    names = ["session", "established_ms", *wanted] if wanted else []
    asked = {"sessions": named, "fields": names, "watch_paths": watch_paths, "requests": requests}
    replies = ask("connections", asked | {"departed": departed})
    rows = sorted(_rows(replies, "rows"), key=lambda row: row["established_ms"])
    by_session = {
        row["session"]: row for row in rows if sessions is None or row["session"] in sessions
    }
    left = sorted(_rows(replies, "departed"), key=lambda row: row["left_ms"])
    gone = {row["session"]: row for row in left if row["session"] not in by_session}
    return Connections(by_session, replies, gone)


# -- load ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Load:
    """The top lists of all members. `clients` has `address`, `user` and `server` by the names of
    the sessions in the lists. The events and the slow requests are sorted by time."""

    lists: TopLists
    clients: dict[str, Connection]
    connections: dict[int, int | None]
    """The number of each member's connections."""
    events: list[TimelineEvent]
    slow: list[TimelineEvent]
    replies: Replies


def load(ask: Ask, limit: int, *, with_events: bool = False) -> Load:
    """The busiest paths, sessions and users, at most `limit` of each."""
    replies = ask("top", {"limit": limit, "events": with_events})
    answers = replies.answers
    lists = {
        sid: _top_lists(answer["lists"]).marked(answer["path_depth"])
        for sid, answer in answers.items()
    }
    return Load(
        joined_lists(lists, replies.own_id, limit),
        {hexadecimal(row["session"]): row for row in _rows(replies, "clients")},
        {sid: answer["connections"] for sid, answer in answers.items()},
        [event for _, event in _by_time(replies, "events")],
        [event for _, event in _by_time(replies, "slow")],
        replies,
    )


def _top_lists(lists: Mapping[str, Any]) -> TopLists:
    """The lists in a member's answer."""
    reads, writes, watches, sessions, users, paths = (
        [_made(TopRow, row) for row in lists[name]]
        for name in ("reads", "writes", "watches", "sessions", "users", "costly_paths")
    )
    costs = [_made(SessionCost, row) for row in lists["costly_sessions"]]
    return TopLists(reads, writes, watches, sessions, users, paths, costs)


def series(ask: Ask, minutes: int, since_ms: int) -> tuple[list[dict[str, Any]], Replies]:
    """Each member's ID, time and chart samples. All times are by that member's clock."""
    replies = ask("series", {"minutes": minutes, "since_ms": since_ms})
    return [
        {"id": sid, "time_ms": answer["time_ms"], "samples": answer["samples"]}
        for sid, answer in replies.answers.items()
    ], replies


def slow_requests(ask: Ask, limit: int) -> tuple[list[dict[str, Any]], Replies]:
    """The last `limit` slow requests of all members, the newest first, each with `server`."""
    replies = ask("slow_requests", {})
    requests = sorted(
        _rows(replies, "requests"), key=lambda request: request["time_ms"], reverse=True
    )
    return requests[:limit], replies


# -- events ----------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class EventTimeline:
    """Events with the IDs of their servers, the oldest first by each server's own clock, but
    misdated events before all others. `more` says whether earlier events were left out."""

    events: list[tuple[int, TimelineEvent]]
    more: bool
    replies: Replies


def timeline(
    ask: Ask, since_ms: int, until_ms: int | None, limit: int | None = None
) -> EventTimeline:
    """The last `limit` events of all members between two Unix times."""
    replies = ask("events", {"since_ms": since_ms, "until_ms": until_ms, "limit": limit})
    recorded = _by_time(replies, "events")
    events = [(sid, judged(event, replies.answers[sid]["time_ms"])) for sid, event in recorded]
    events.sort(key=lambda pair: place_in_time(pair[1]))
    last = events[-limit:] if limit else events
    more = len(last) < len(events) or any(answer["more"] for answer in replies.answers.values())
    return EventTimeline(last, more, replies)


def _by_time(replies: Replies, name: str) -> list[tuple[int, TimelineEvent]]:
    events = ((sid, _event(row)) for sid, answer in replies.answers.items() for row in answer[name])
    return sorted(events, key=lambda pair: pair[1].time_ms)


def _event(row: Mapping[str, Any]) -> TimelineEvent:
    """An event whose words are safe for a terminal, whatever the other member has sent."""
    words = {name: visible(row[name]) for name in ("severity", "kind", "text")}
    return _made(TimelineEvent, {**row, **words})
