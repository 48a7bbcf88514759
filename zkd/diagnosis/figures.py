"""What `zkd top` shows, computed from two readings of a server. Pure.

The result is the object of `zkd top --json`. A figure that the server does not give is None.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from zkd.base.units import duration, size
from zkd.diagnosis.readings import Reading
from zkd.ensemble.member import Member
from zkd.ensemble.survey import ANSWERS
from zkd.metrics.table import SECONDS
from zkd.status.events import Event
from zkd.status.top import TopLists

EVENTS_MAX: Final = 20
UNKNOWN: Final = "unknown"
DISK_LOW_BYTES: Final = 1 << 30
LAG_TXNS: Final = 10_000
CERTIFICATE_S: Final = 14 * 86_400
FILES_SHARE: Final = 0.8
"""These four limits are those of conf/alerts.yaml."""
WRITE_P95_MS: Final = 50
WRITES_MIN: Final = 1.0
"""With fewer writes a second, a percentile of a few seconds means nothing."""
RECENT_MS: Final = 300_000
"""For so long an expiry, a crash or a stall counts as a problem."""
_RECENT: Final = {
    "session.expired": "runbooks/session-expiry.md",
    "process.died": "runbooks/out-of-memory.md",
    "loop.stalled": "runbooks/slow-writes.md",
    "log.slow_commit": "runbooks/slow-writes.md",
}
_PAGES: Final = {
    "full": "disk-full.md",
    "leader": "quorum-loss.md",
    "quorum": "quorum-loss.md",
    "Connection refused": "does-not-start.md",
}
"""The runbook for a fault, by a word in it."""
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
class Problem:
    """Something that needs an operator, and the page of the documentation that helps."""

    text: str
    page: str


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
    slow_requests: list[Event]
    events: list[Event]

    def as_object(self) -> dict[str, Any]:
        """The figures as JSON values."""
        return asdict(self)


def figures_of(
    server: str, before: Reading, now: Reading, members: Sequence[Member], time_ms: int
) -> Figures:
    """The rates and percentiles between two readings, and all else of the later one."""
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
    others = [one for one in members if one.id != now.server_id and one.status.server != server]
    return Figures(
        server=server,
        time_ms=time_ms,
        role=now.role,
        server_id=now.server_id,
        zxid=now.zxid,
        problems=list(_problems(now, writes, others, time_ms)),
        members=[
            {"id": one.id, "server": one.status.server, "role": _role(one), "lag": one.lag}
            for one in members
        ],
        reads=_timing(before, now, "zkd_read_latency_seconds", "readlatency"),
        writes=writes,
        fsyncs=_timing(before, now, "zkd_fsync_seconds", "fsynctime"),
        values=values,
        top=now.top,
        clients=now.clients,
        slow_requests=now.slow[::-1][:EVENTS_MAX],
        events=now.events[::-1][:EVENTS_MAX],
    )


def percentile_ms(counts: Sequence[int], share: float) -> float:
    """The time below which `share` of a histogram lies, interpolated within its bucket."""
    wanted, lower = share * sum(counts), 0.0
    for count, upper in zip(counts, SECONDS, strict=False):
        if count and wanted <= count:
            return round(1000 * (lower + (upper - lower) * wanted / count), 3)
        wanted, lower = wanted - count, upper
    return 1000 * lower


def _role(member: Member) -> str:
    """Empty if it does not serve. It is unknown if the server lines name no client ports, and
    another member answers at the address that was guessed."""
    return UNKNOWN if ANSWERS in (member.status.error or "") else member.mode


def _of_processes(reading: Reading, metric: str) -> list[str]:
    return [name for name in reading.values if name.endswith(f"_zkd_process_{metric}")]


def _rate(before: Reading, now: Reading, name: str) -> float | None:
    """The growth of a counter a second; None if it is unknown or was reset."""
    if name not in before.values or name not in now.values or now.at <= before.at:
        return None
    grown = now.values[name] - before.values[name]
    return round(grown / (now.at - before.at), 3) if grown >= 0 else None


def _timing(before: Reading, now: Reading, histogram: str, summary: str) -> Timing:
    """By zkd's histogram in seconds, or else by Apache ZooKeeper's summary in milliseconds."""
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
    return Timing(per_second, mean_ms, *(percentile_ms(counts, one) for one in (0.5, 0.95, 0.99)))


def _problems(
    now: Reading, writes: Timing, members: Sequence[Member], time_ms: int
) -> Iterator[Problem]:
    """What is wrong, the worst first."""
    for fault in now.faults:
        page = next((page for word, page in _PAGES.items() if word in fault), "README.md")
        yield Problem(fault, f"runbooks/{page}")
    for one in members:
        if one.status.error and _role(one) != UNKNOWN:
            yield Problem(f"{one.name}: {one.status.error}", "runbooks/quorum-loss.md")
        elif (one.lag or 0) > LAG_TXNS:
            yield Problem(f"{one.name} lags by {one.lag} transactions", "runbooks/slow-writes.md")
    yield from _beyond_limits(now.values)
    if (writes.per_second or 0) >= WRITES_MIN and (writes.p95_ms or 0) > WRITE_P95_MS:
        yield Problem(f"writes are slow: p95 is {writes.p95_ms:.0f} ms", "runbooks/slow-writes.md")
    recent = {one.event: one for one in now.events if time_ms - one.until_ms < RECENT_MS}
    for name, page in _RECENT.items():
        if event := recent.get(name):
            yield Problem(f"{duration(max(0, time_ms - event.until_ms))} ago: {event.text}", page)


def _beyond_limits(values: dict[str, float]) -> Iterator[Problem]:
    if values.get("zkd_tree_damage_total"):
        yield Problem("damaged data were read: run `zkd check`", "recovery.md")
    if values.get("zkd_rescued_trees"):
        yield Problem("data were put aside in dataDir/rescued-*", "recovery.md")
    if (free := values.get("zkd_disk_free_bytes", DISK_LOW_BYTES)) < DISK_LOW_BYTES:
        yield Problem(f"only {size(free)} of the disk are free", "runbooks/disk-full.md")
    files, most = (values.get(f"{name}_file_descriptor_count", 0) for name in ("open", "max"))
    if 0 < most * FILES_SHARE < files:
        yield Problem(f"{files:.0f} of {most:.0f} files are open", "runbooks/clients-refused.md")
    if (left := values.get("zkd_certificate_expiry_seconds", CERTIFICATE_S)) < CERTIFICATE_S:
        when = f"expires in {duration(left * 1000)}" if left > 0 else "has expired"
        yield Problem(f"a certificate {when}", "tls.md")
    if values.get("zkd_backup_failed") or values.get("zkd_backup_verify_failed"):
        yield Problem("the last backup or its verification failed", "runbooks/backup-fails.md")
    if any(count for name, count in values.items() if name.endswith("zkd_exposed_files")):
        yield Problem("every user can read or write files: run `zkd doctor files`", "security.md")
