"""The cases of `make bench`, their targets, and the tables of its report. No I/O."""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from tests.performance.bench import mixes
from tests.performance.bench.compare import Ratio, p99
from tests.performance.bench.generator import KEYS, OPEN, Case, Result, parse_case
from tests.performance.bench.rounds import DELETE, Measured, cpu_us, sustained_rate, thread_us
from tests.performance.bench.warmth import WarmUp
from tests.runner import markdown

BASE, ZKD = "Apache", "zkd"
PUBLISHED: dict[str, dict[int, float]] = {
    "get@64x1": {1: 2.21, 3: 2.13},
    "set@64x1": {1: 1.2, 3: 1.3},
    "set@8x1": {1: 1.0, 3: 0.95},
    "set@1x1": {1: 0.95, 3: 0.75},
    "set@8x100": {1: 1.8, 3: 1.5},
    "multi@64x1": {1: 1.1, 3: 0.9},
    "watch@64x1": {1: 1.7, 3: 1.3},
    "create@64x1": {1: 1.2, 3: 1.1},
    "ephemeral@64x1": {1: 1.2},
    "kafka@3": {1: 1.0, 3: 1.0},
    "solr@3": {1: 1.0, 3: 1.1},
    "delete@1x8:100:100000": {1: 0.8, 3: 0.6},
    "set@64x1:100:1000000": {1: 1.0, 3: 0.8},
    "set@64x1:1000": {1: 1.0, 3: 0.9},
    "set@64x1:10000": {1: 1.0, 3: 0.7},
    "set@16x1:200000:200": {1: 1.0, 3: 0.5},
}
"""The cases of the geometric mean, each with the least ratio of zkd's rate to Apache ZooKeeper's,
by the number of members.

Large values come last, so that no other case pays for purging them from the log.
"""
FURTHER: dict[str, dict[int, float]] = {"clickhouse@3": {3: 1.2}, "open@64": {3: 1.0}}
"""These cases get new servers: they neither disturb the others nor pay for the large values.

The target of the open loop is the greatest ratio of the latencies in `JUDGED_FIGURES`.
"""
TARGETS = PUBLISHED | FURTHER
MEAN_TARGETS = {3: 1.0}
FIGURES = ("p50", "p99", "p99.9", "maximum")
JUDGED_FIGURES = ("p99", "maximum")
LATE_SHARE = 0.25
"""The generator was late if a percentile of its delays exceeds this share of that of a latency."""
HEAD = (
    "Case", f"{BASE} ops/s", f"{ZKD} ops/s", "Ratio", f"{BASE} CPU µs", f"{ZKD} CPU µs",
    "p99 ratio", "Unadjusted ratio", "All rounds", "Target", "Met",
)  # fmt: skip
OPEN_HEAD = (
    "Latency", f"{BASE} ms", f"{ZKD} ms", "Ratio", "Target", "Met",
    f"Generator's delay, {BASE} / {ZKD} ms", "Generator",
)  # fmt: skip


@dataclass(slots=True)
class Section:
    """The rows of one pair of servers or ensembles, and the first warm-up of the JVMs."""

    members: int
    judged: bool = True
    further: bool = False
    warm: WarmUp | None = None
    rows: list[Measured] = field(default_factory=list)

    @property
    def title(self) -> str:
        title = {1: "One server", 3: "Three servers"}.get(self.members, f"{self.members} servers")
        return f"{title}, further cases" if self.further else title


def groups(cases: Sequence[Case]) -> dict[bool, list[Case]]:
    """The cases that share their servers, by whether their workloads are those of `FURTHER`."""
    workloads = {parse_case(text).workload for text in FURTHER}
    found: dict[bool, list[Case]] = {}
    for case in cases:
        found.setdefault(case.workload in workloads, []).append(case)
    return found


def name(case: Case) -> str:
    """The name of a case in the manual."""
    if case.workload in mixes.WORKLOADS:
        return mixes.WORKLOADS[case.workload]
    parts = [f"{case.workload} {case.conns}x{case.depth}"]
    if case.workload == DELETE:
        parts = ["delete by multis"]
    if case.workload == OPEN:
        parts = ["open loop"]
    if case.size != Case.__dataclass_fields__["size"].default:
        parts.append(f"{case.size / 1000:g} kB")
    if case.keys != KEYS:
        parts.append(f"{case.keys:,} znodes")
    if case.evicted_percent:
        parts.append(f"{case.evicted_percent}% evicted")
    return ", ".join(parts)


def _range(ratio: Ratio) -> str:
    return f"{ratio.median:.2f} ({ratio.least:.2f} to {ratio.greatest:.2f})"


def _target(section: Section, case: Case) -> float | None:
    targets = {parse_case(text): by_members for text, by_members in TARGETS.items()}
    return targets.get(case, {}).get(section.members) if section.judged else None


def _flaw(section: Section, row: Measured) -> str:
    """Why a row gets no ratio, or an empty string."""
    if row.bad or not any(result.ops for result in row.runs[BASE]):
        return "invalid"
    return "cold" if row.cold or not (section.warm and section.warm.warm) else ""


def _ratio(section: Section, row: Measured, value: Callable[[Result], float]) -> Ratio | None:
    return None if _flaw(section, row) else row.ratio(BASE, ZKD, value)


def _verdict(
    ratio: float | None, target: float | None, meets: Callable[[float, float], bool] = operator.ge
) -> list[str]:
    """The cells of the columns Target and Met."""
    if target is None:
        return ["-", "-"]
    met = "-" if ratio is None else "yes" if meets(round(ratio, 2), target) else "NO"
    return [f"{target:.2f}", met]


def _overall(row: Measured) -> float:
    """The ratio of all rounds together. A median omits rare work, such as a flush or a snapshot."""
    return sustained_rate(*row.runs[ZKD]) / sustained_rate(*row.runs[BASE])


def cells(section: Section, row: Measured) -> list[str]:
    """One line of the table. A row that is cold or has wrong answers gets no ratio."""
    rate = _ratio(section, row, sustained_rate)
    others = [_ratio(section, row, value) for value in (p99, lambda result: result.ops_per_s)]
    return [
        name(row.case),
        *(f"{row.median(server, sustained_rate):,.0f}" for server in (BASE, ZKD)),
        _range(rate) if rate else _flaw(section, row),
        *(f"{row.median(server, cpu_us) / section.members:,.1f}" for server in (BASE, ZKD)),
        *(f"{one.median:.2f}" if one else "-" for one in others),
        f"{_overall(row):.2f}" if rate else "-",
        *_verdict(rate and rate.median, _target(section, row.case)),
    ]


def _figure(kind: str, figure: str) -> Callable[[Result], float]:
    return lambda result: getattr(result, kind)[figure]


def _latency_cells(section: Section, row: Measured, kind: str, figure: str) -> list[str]:
    latency, delay = _figure(kind, figure), _figure("delays", figure)
    ratio = _ratio(section, row, latency)
    target = _target(section, row.case) if figure in JUDGED_FIGURES else None
    late = [s for s in (BASE, ZKD) if row.median(s, delay) > LATE_SHARE * row.median(s, latency)]
    return [
        f"{kind}, {figure}",
        *(f"{row.median(server, latency) / 1000:,.2f}" for server in (BASE, ZKD)),
        _range(ratio) if ratio else _flaw(section, row),
        *_verdict(ratio and ratio.median, target, operator.le),
        " / ".join(f"{row.median(server, delay) / 1000:,.2f}" for server in (BASE, ZKD)),
        f"LATE for {' and '.join(late)}" if late else "on time",
    ]


def lines(section: Section, row: Measured) -> list[list[str]]:
    """The lines of a row in its table: one for a rate, and one for each latency of an open loop."""
    if row.case.workload != OPEN:
        return [cells(section, row)]
    kinds = ("reads", "writes")
    return [_latency_cells(section, row, kind, figure) for kind in kinds for figure in FIGURES]


def _open_loop(section: Section, row: Measured) -> str:
    first = row.runs[BASE][0]
    seconds = first.ops / (first.ops_per_s or 1)
    cores = [row.median(s, lambda result: result.load_cpu_s / result.load_s) for s in (BASE, ZKD)]
    return (
        f"Open loop of {row.case.conns} sessions: {len(row.runs[BASE])} rounds of {seconds:.0f} s, "
        f"each with {first.writes['count']:,} writes and {first.reads['count']:,} reads. "
        f"{BASE} ZooKeeper used {cores[0]:.2f} cores, and {ZKD} used {cores[1]:.2f}. "
        "The latencies include the generator's delay. It was LATE where that delay is more than "
        f"{LATE_SHARE:.0%} of the figure.\n\n{markdown(OPEN_HEAD, lines(section, row))}"
    )


def mean(section: Section) -> str:
    """The sentence with the geometric mean of the published cases, which needs all of them."""
    found = {row.case: _ratio(section, row, sustained_rate) for row in section.rows}
    ratios = [ratio.median for text in PUBLISHED if (ratio := found.get(parse_case(text)))]
    if len(ratios) < len(PUBLISHED):
        return f"No geometric mean: {len(ratios)} of the {len(PUBLISHED)} cases have a ratio."
    value = math.prod(ratios) ** (1 / len(ratios))
    target, met = _verdict(value, MEAN_TARGETS.get(section.members) if section.judged else None)
    verdict = "" if target == "-" else f" Target: {target}. Met: {met}."
    published = set(map(parse_case, PUBLISHED))
    overall = math.prod(_overall(row) for row in section.rows if row.case in published)
    return (
        f"Geometric mean over all rounds: {overall ** (1 / len(ratios)):.2f}. "
        f"Geometric mean of the {len(ratios)} cases: {value:.2f}.{verdict}"
    )


def _results(section: Section) -> str:
    rates = [cells(section, row) for row in section.rows if row.case.workload != OPEN]
    parts = [f"### {section.title}"]
    parts += [markdown(HEAD, rates)] if rates else []
    parts += [] if section.further else [mean(section)]
    parts += [_open_loop(section, row) for row in section.rows if row.case.workload == OPEN]
    return "\n\n".join(parts)


def thread_cells(section: Section, row: Measured) -> list[str]:
    """The busiest thread of each server in its median round."""
    middle = [sorted(row.runs[s], key=thread_us)[len(row.runs[s]) // 2] for s in (BASE, ZKD)]
    ratio = _ratio(section, row, thread_us)
    return [
        name(row.case),
        # The kernel cuts a name after 15 bytes, and so within the brackets of zkd's titles.
        *(re.sub(r" \[\S*", "", result.thread_name) or "-" for result in middle),
        *(f"{thread_us(result):,.1f}" for result in middle),
        _range(ratio) if ratio else _flaw(section, row) or "-",
    ]


def _threads(section: Section) -> str:
    head = ["Case", f"{BASE} thread", f"{ZKD} thread", f"{BASE} µs", f"{ZKD} µs", "Ratio"]
    table = markdown(head, [thread_cells(section, row) for row in section.rows], text_columns=3)
    return (
        f"### Busiest thread: {section.title.lower()}\n\n"
        f"The CPU time per operation of the thread that used the most, in any member.\n\n{table}"
    )


def _deferred(result: Result) -> float:
    return result.deferred_cpu_s / ((result.load_cpu_s + result.deferred_cpu_s) or 1)


def _evidence(section: Section) -> str:
    head = ["Case", f"{BASE} warm-up", f"{ZKD} warm-up", f"{BASE} rounds"]
    head += [f"{BASE} deferred CPU", f"{ZKD} deferred CPU"]
    table = [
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
        f"{BASE} ZooKeeper first ran a mixed load for {section.warm}.\n\n{markdown(head, table)}"
    )


def report(sections: Sequence[Section]) -> str:
    """The tables for the manual, the busiest threads, and the evidence of warm servers."""
    return "\n\n".join(part(one) for part in (_results, _threads, _evidence) for one in sections)
