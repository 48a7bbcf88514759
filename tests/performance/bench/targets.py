"""The cases of `make bench`, their targets, and the tables of its report. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.performance.bench import mixes
from tests.performance.bench.compare import Ratio, p99
from tests.performance.bench.generator import KEYS, Case, Result, parse_case
from tests.performance.bench.rounds import DELETE, Measured, cpu_us, sustained_rate
from tests.performance.bench.warmth import WarmUp
from tests.runner import markdown

BASE, ZKD = "Apache", "zkd"
TARGETS: dict[str, dict[int, float]] = {
    "get@64x1": {1: 2.21, 3: 1.92},
    "set@64x1": {1: 1.2, 3: 1.2},
    "set@8x1": {1: 1.0, 3: 1.0},
    "set@1x1": {1: 0.95, 3: 0.9},
    "set@8x100": {1: 1.8, 3: 1.5},
    "multi@64x1": {1: 1.1, 3: 1.1},
    "watch@64x1": {1: 1.7, 3: 1.3},
    "create@64x1": {1: 1.2, 3: 1.2},
    "ephemeral@64x1": {1: 1.2},
    "kafka@3": {1: 1.0, 3: 1.0},
    "solr@3": {1: 1.0, 3: 1.0},
    "delete@1x8:100:100000": {1: 0.8, 3: 0.8},
    "set@64x1:100:1000000": {1: 1.0, 3: 1.0},
    "set@64x1:1000": {1: 1.0, 3: 1.0},
    "set@64x1:10000": {1: 1.0, 3: 1.0},
    "set@16x1:200000:200": {1: 1.0},
}
"""The least ratio of zkd's rate to Apache ZooKeeper's, by case and number of members.

Large values come last, so that no other case pays for purging them from the log.
"""
HEAD = (
    "Case", f"{BASE} ops/s", f"{ZKD} ops/s", "Ratio", f"{BASE} CPU µs", f"{ZKD} CPU µs",
    "p99 ratio", "Unadjusted ratio", "Target", "Met",
)  # fmt: skip


@dataclass(slots=True)
class Section:
    """The rows of one pair of servers or ensembles, and the first warm-up of the JVMs."""

    members: int
    judged: bool = True
    warm: WarmUp | None = None
    rows: list[Measured] = field(default_factory=list)

    @property
    def title(self) -> str:
        return {1: "One server", 3: "Three servers"}.get(self.members, f"{self.members} servers")


def name(case: Case) -> str:
    """The name of a case in the manual."""
    if case.workload in mixes.WORKLOADS:
        return case.workload.capitalize()
    parts = [f"{case.workload} {case.conns}x{case.depth}"]
    if case.workload == DELETE:
        parts = ["delete by multis"]
    if case.size != Case.__dataclass_fields__["size"].default:
        parts.append(f"{case.size / 1000:g} kB")
    if case.keys != KEYS:
        parts.append(f"{case.keys:,} znodes")
    return ", ".join(parts)


def _range(ratio: Ratio) -> str:
    return f"{ratio.median:.2f} ({ratio.least:.2f} to {ratio.greatest:.2f})"


def cells(section: Section, row: Measured) -> list[str]:
    """One line of the table. A row that is cold or has wrong answers gets no ratio."""
    targets = {parse_case(text): by_members for text, by_members in TARGETS.items()}
    target = targets.get(row.case, {}).get(section.members) if section.judged else None
    rate, latency = row.ratio(BASE, ZKD, sustained_rate), row.ratio(BASE, ZKD, p99)
    unadjusted = row.ratio(BASE, ZKD, lambda result: result.ops_per_s)
    others, met = ["-", "-"], "-"
    if row.bad or rate is None or latency is None or unadjusted is None:
        ratio = "invalid"
    elif row.cold or not (section.warm and section.warm.warm):
        ratio = "cold"
    else:
        ratio, others = _range(rate), [f"{one.median:.2f}" for one in (latency, unadjusted)]
        met = "-" if target is None else "yes" if round(rate.median, 2) >= target else "NO"
    return [
        name(row.case),
        *(f"{row.median(server, sustained_rate):,.0f}" for server in (BASE, ZKD)),
        ratio,
        *(f"{row.median(server, cpu_us) / section.members:,.1f}" for server in (BASE, ZKD)),
        *others,
        "-" if target is None else f"{target:.2f}",
        met,
    ]


def _deferred(result: Result) -> float:
    return result.deferred_cpu_s / ((result.load_cpu_s + result.deferred_cpu_s) or 1)


def _evidence(section: Section) -> str:
    head = ["Case", f"{BASE} warm-up", f"{ZKD} warm-up", f"{BASE} rounds"]
    head += [f"{BASE} deferred CPU", f"{ZKD} deferred CPU"]
    lines = [
        [
            name(row.case),
            *(str(row.warm_ups[server]) for server in (BASE, ZKD)),
            " ".join(f"{result.ops_per_s:,.0f}" for result in row.runs[BASE]),
            *(f"{row.median(server, _deferred):.0%}" for server in (BASE, ZKD)),
        ]
        for row in section.rows
    ]
    return (
        f"### Warm-up: {section.title.lower()}\n\n"
        "Each warm-up has its duration and the rates of its last windows. "
        f"{BASE} ZooKeeper first ran a mixed load for {section.warm}.\n\n{markdown(head, lines)}"
    )


def report(sections: Sequence[Section]) -> str:
    """The tables for the manual, then the tables that show that the servers were warm."""
    results = [
        f"### {section.title}\n\n{markdown(HEAD, [cells(section, row) for row in section.rows])}"
        for section in sections
    ]
    return "\n\n".join([*results, *map(_evidence, sections)])
