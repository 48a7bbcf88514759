"""Computes the statistics of `zkd top` from two readings of a server. Does no I/O.

The result is the object that `zkd top --json` prints. A value that the server does not report is
None.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final

from zkd.config.servers import Membership
from zkd.ops.diagnosis.readings import Reading
from zkd.ops.ensemble.member import MemberInfo
from zkd.ops.ensemble.reports import MemberReport, of_symptoms
from zkd.ops.ensemble.verdict import Verdict, judge
from zkd.ops.local.views import Load
from zkd.telemetry.metrics.render import percentile_ms
from zkd.telemetry.status.events import TimelineEvent
from zkd.telemetry.status.problems import Problem, Symptoms
from zkd.telemetry.status.top import TopLists

EVENTS_MAX: Final = 20
UNKNOWN: Final = "unknown"
WRITES_MIN: Final = 1.0
"""With fewer writes a second, a percentile of a few seconds means nothing."""
_GAUGES: Final = {
    "uptime_ms": "uptime",
    "sessions": "global_sessions",
    "connections": "num_alive_connections",
    "outstanding": "outstanding_requests",
    "watches": "watch_count",
    "znodes": "znode_count",
    "ephemerals": "ephemerals_count",
    "data_bytes": "approximate_data_size",
    "disk_free_bytes": "zkd_disk_free_bytes",
}


@dataclass(frozen=True, slots=True)
class Timing:
    """How often something happened between two readings, and how long it took."""

    per_second: float | None = None
    mean_ms: float | None = None
    p50_ms: float | None = None
    p95_ms: float | None = None
    p99_ms: float | None = None


@dataclass(frozen=True, slots=True)
class Figures:
    """One screen of `zkd top`."""

    server: str
    time_ms: int
    role: str
    server_id: int
    zxid: str
    problems: list[Problem]
    members: list[dict[str, Any]]
    reads: Timing
    writes: Timing
    fsyncs: Timing
    values: dict[str, float | None]
    top: TopLists | None
    clients: dict[str, str]
    slow_requests: list[TimelineEvent]
    events: list[TimelineEvent]
    unknown_members: list[int] = field(default_factory=list)
    """The members whose own problems are not known."""
    included_members: list[int] = field(default_factory=list)
    """The members in `top`, `clients`, `slow_requests` and `events`; empty for only this server."""
    silent_members: list[dict[str, Any]] = field(default_factory=list)

    def as_object(self) -> dict[str, Any]:
        """The figures as JSON values."""
        return asdict(self) | {"problems": [problem.as_object() for problem in self.problems]}


@dataclass(frozen=True, slots=True)
class Members:
    """The last known state of the ensemble; empty until it has been asked, and without one."""

    members: Sequence[MemberInfo] = ()
    reports: Sequence[MemberReport] = ()
    membership: Membership = field(default_factory=Membership)


def figures_of(
    server: str, before: Reading, now: Reading, ensemble: Members, time_ms: int
) -> Figures:
    """Compute the rates and percentiles between two readings; all else is from the later one."""
    if before.processes != now.processes:
        before = now
    writes = _timing(before, now, "zkd_write_latency_seconds", "updatelatency")
    cpu = [_rate(before, now, name) for name in _of_processes(now, "cpu_seconds_total")]
    memory = [now.values[name] for name in _of_processes(now, "resident_bytes")]
    values = {name: now.values.get(metric) for name, metric in _GAUGES.items()} | {
        "packets_per_second": _rate(before, now, "packets_received"),
        "watch_events_per_second": _rate(before, now, "zkd_watch_events_total"),
        "memory_bytes": sum(memory) if memory else None,
        "cpu_percent": None if None in cpu or not cpu else round(100 * sum(filter(None, cpu)), 1),
    }
    fsyncs = _timing(before, now, "zkd_fsync_seconds", "fsynctime")
    rates = {"watch_events_per_s": values["watch_events_per_second"]}
    if (writes.per_second or 0) >= WRITES_MIN:
        rates |= {"write_p95_ms": writes.p95_ms, "fsync_p99_ms": fsyncs.p99_ms}
    verdict = _verdict(server, now, replace(now.symptoms, rates=rates), ensemble)
    members = ensemble.members
    return Figures(
        server=server,
        time_ms=time_ms,
        role=now.role,
        server_id=now.server_id,
        zxid=now.zxid,
        problems=verdict.problems(),
        members=[
            {
                "id": member.id,
                "server": member.status.server,
                "role": _role(member),
                "lag": member.lag,
            }
            for member in members
        ],
        reads=_timing(before, now, "zkd_read_latency_seconds", "readlatency"),
        writes=writes,
        fsyncs=fsyncs,
        values=values,
        top=now.top,
        clients=now.clients,
        slow_requests=now.slow[::-1][:EVENTS_MAX],
        events=list(now.symptoms.events[::-1][:EVENTS_MAX]),
        unknown_members=verdict.unknown,
    )


def _verdict(server: str, now: Reading, seen: Symptoms, ensemble: Members) -> Verdict:
    """Judge the ensemble with the present reading of the shown server."""
    at_address = (one.id for one in ensemble.members if one.status.server == server)
    own_id = now.server_id or next(at_address, None)
    reports = {one.id: replace(one, is_asked=False) for one in ensemble.reports}
    if own_id not in reports:
        return judge([of_symptoms(None, seen)], Membership())
    earlier = reports[own_id]
    reports[own_id] = replace(of_symptoms(own_id, seen), lag=earlier.lag, settings=earlier.settings)
    return judge(list(reports.values()), ensemble.membership)


def with_load(figures: Figures, load: Load) -> Figures:
    """Replace the top lists and the events of one server by those of all members."""
    figures = replace(figures, silent_members=load.replies.silent_json())
    if not load.replies.answers:
        return figures
    return replace(
        figures,
        members=[
            member | {"connections": load.connections.get(member["id"])}
            for member in figures.members
        ],
        top=load.lists,
        clients={session: client["address"] for session, client in load.clients.items()},
        slow_requests=load.slow[::-1][:EVENTS_MAX],
        events=load.events[::-1][:EVENTS_MAX],
        included_members=list(load.replies.answers),
    )


def _role(member: MemberInfo) -> str:
    """Return a member's role, which is empty if it does not serve. The role is unknown if the
    server lines name no client ports, and another member answers at the guessed address."""
    return member.mode if member.status.other_id is None else UNKNOWN


def _of_processes(reading: Reading, metric: str) -> list[str]:
    return [name for name in reading.values if name.endswith(f"_zkd_process_{metric}")]


def _rate(before: Reading, now: Reading, name: str) -> float | None:
    """The growth of a counter a second; None if it is unknown or was reset."""
    if name not in before.values or name not in now.values or now.at <= before.at:
        return None
    grown = now.values[name] - before.values[name]
    return round(grown / (now.at - before.at), 3) if grown >= 0 else None


def _timing(before: Reading, now: Reading, histogram: str, summary: str) -> Timing:
    """Compute a timing from zkd's histogram, or else from Apache ZooKeeper's summary."""
    is_zkd = f"{histogram}_count" in now.values
    count = f"{histogram}_count" if is_zkd else f"cnt_{summary}"
    total = f"{histogram}_sum" if is_zkd else f"sum_{summary}"
    per_second = _rate(before, now, count)
    if not per_second:
        return Timing(per_second)
    mean = (now.values[total] - before.values[total]) / (now.values[count] - before.values[count])
    mean_ms = round(mean * (1000 if is_zkd else 1), 3)
    if histogram not in now.dump:
        return Timing(per_second, mean_ms)
    later = now.dump[histogram][0]
    earlier = before.dump.get(histogram, ([0] * len(later),))[0]
    counts = [new - old for new, old in zip(later, earlier, strict=True)]
    return Timing(
        per_second, mean_ms, *(percentile_ms(counts, quantile) for quantile in (0.5, 0.95, 0.99))
    )
