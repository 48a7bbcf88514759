"""The beginning of an outage, as the events of the members show it. Pure.

A leader is in contact with its learners, and a learner only with its leader. So the time at which
a member went away is in the events of the server that was the leader then, or of its learners.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Self

if TYPE_CHECKING:
    from zkd.telemetry.status.events import TimelineEvent

SLACK_MS: Final = 30_000
"""A leader's report covers its term if the term ended at most this much later."""
START_MS: Final = 3000
"""A member may finish its first election this long before it logs `server.ready`."""


@dataclass(slots=True)
class Contacts:
    """What one server's events say about the other members. All times are Unix times, and the keys
    are server IDs."""

    time_ms: int
    """When the events were read."""
    leaderless_since_ms: int | None = None
    """Since when the server has had no leader; None while it has one."""
    met: dict[int, int] = field(default_factory=dict)
    """When the last contact began, unless its end is in `lost`."""
    lost: dict[int, int] = field(default_factory=dict)
    """When the last contact ended, unless the server itself had stopped."""
    followed: dict[int, int] = field(default_factory=dict)
    """The last time at which the server is known to have had this leader."""

    def as_object(self) -> dict[str, Any]:
        """Return the contacts as JSON values."""
        tables = {"met": self.met, "lost": self.lost, "followed": self.followed}
        pairs = {name: [list(pair) for pair in table.items()] for name, table in tables.items()}
        return {"time_ms": self.time_ms, "leaderless_since_ms": self.leaderless_since_ms, **pairs}

    def earlier_by(self, ms: int) -> Contacts:
        """Return the contacts by a clock that is `ms` behind the reporting server's clock."""
        tables = (self.met, self.lost, self.followed)
        shifted = ({sid: time_ms - ms for sid, time_ms in one.items()} for one in tables)
        since_ms = self.leaderless_since_ms
        return Contacts(self.time_ms - ms, None if since_ms is None else since_ms - ms, *shifted)

    @classmethod
    def of_object(cls, found: Mapping[str, Any]) -> Self:
        """The inverse of `as_object`."""
        tables = (dict(found[name]) for name in ("met", "lost", "followed"))
        return cls(found["time_ms"], found["leaderless_since_ms"], *tables)


def contacts_in(events: Iterable[TimelineEvent], now_ms: int) -> Contacts:
    """Return what the events of one server say, which must be in the order of their times. Events
    after `now_ms` are from a clock that has been set back since, and are ignored."""
    found = Contacts(now_ms)
    present: set[int] = set()
    leader: int | None = None
    elected_ms = 0

    def meet(sid: int, time_ms: int) -> None:
        present.add(sid)
        found.met[sid] = time_ms
        found.lost.pop(sid, None)

    def lose(sid: int, time_ms: int) -> None:
        present.discard(sid)
        found.met.pop(sid, None)
        found.lost[sid] = time_ms

    for one in events:
        name, time_ms = one.event, one.time_ms
        sid = one.fields.get("leader" if name == "election.finished" else "sid")
        if time_ms > now_ms:
            break
        if leader is not None:
            found.followed[leader] = time_ms
        if name == "member.joined" and isinstance(sid, int):
            meet(sid, time_ms)
        elif name == "member.left" and isinstance(sid, int):
            lose(sid, time_ms)
        elif name == "election.finished":
            found.leaderless_since_ms, leader, elected_ms = None, None, time_ms
            if isinstance(sid, int) and one.fields.get("role") != "leading":
                leader, found.followed[sid] = sid, time_ms
                meet(sid, time_ms)
        elif name == "role.ended":
            for other in list(present):
                lose(other, time_ms)
            found.leaderless_since_ms, leader = time_ms, None
        elif _interrupts(one, elected_ms):
            present.clear()
            found.leaderless_since_ms, leader = found.leaderless_since_ms or time_ms, None
    if leader is not None:
        found.followed[leader] = now_ms
    return found


def _interrupts(one: TimelineEvent, elected_ms: int) -> bool:
    """Whether an event ends the server's role for a reason that says nothing about the others."""
    if one.event == "process.died":
        return one.fields.get("name") == "peer"
    if one.event == "server.ready":
        return one.time_ms - elected_ms > START_MS
    return one.event == "server.stopping"


def absent_since_ms(sid: int, reports: Mapping[int, Contacts]) -> int | None:
    """Return when a member that is away was last in contact with the ensemble, by the reports of
    the other members. The result is None if the member may have come back after that time."""
    others = [report for reporter, report in reports.items() if reporter != sid]
    lost_ms = max((one.lost[sid] for one in others if sid in one.lost), default=None)
    if lost_ms is None or any(one.met.get(sid, 0) > lost_ms for one in others):
        return None
    for one in others:
        for leader, until_ms in one.followed.items():
            covered_ms = reports[leader].time_ms if leader in reports else lost_ms
            if leader != sid and until_ms > max(lost_ms, covered_ms) + SLACK_MS:
                return None
    return lost_ms
