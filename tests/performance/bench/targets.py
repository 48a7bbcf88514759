"""The cases of `make bench`, their targets, and the tables of its report. No I/O.

One operation of a workload is a request, with these exceptions and details:

- multi: one check and five setData.
- create: a new znode. The znodes are removed after each round.
- ephemeral: a create or a delete of an ephemeral znode, in turn.
- watch: an event for one client. The next setData follows when all have set their watch again.
- delete: a znode that is deleted in a multi of 1,000. A round creates its znodes unmeasured.

The znodes of a recipe are *members*: ephemeral children of one parent, with names of 17 bytes. They
are created again before each round, so a round pays for the first listing.

- list, get-ephemerals: a getChildren2, whose reply Apache ZooKeeper caches, or a getEphemerals.
- relist: one watcher's event and new listing. A member joins or leaves when all have listed.
- lock: a handoff. The holder deletes its znode and queues again, and its successor lists the queue.
- connect-digest, connect-sasl: a connect, a login and a close. SASL uses DIGEST-MD5.
- close: a member that is removed. A round is the closing of the sessions.

The round trips go through a follower, and the benchmark does not check that a sync is linearizable.

- set-beside-syncs: a setData, while three other clients of the follower call sync without a pause.
- reconnect: a client resumes its session on the next follower, and reads a znode there.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from statistics import geometric_mean

from tests.performance.bench import mixes
from tests.performance.bench.compare import Ratio, p99
from tests.performance.bench.generator import (
    BY_CPU_TIME,
    IDLE,
    KEYS,
    OPEN,
    Case,
    Result,
    parse_case,
)
from tests.performance.bench.rounds import (
    DELETE,
    Measured,
    cpu_us,
    serving_us,
    sustained_rate,
    thread_us,
)
from tests.runner import markdown

BASE, EARLIER, ZKD = "Apache", "earlier zkd", "zkd"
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
by the number of members."""
FURTHER: dict[str, dict[int, float]] = {"clickhouse@3": {3: 1.2}, "open@64": {3: 1.0}}
"""The target of the open loop is the greatest ratio of the latencies in `JUDGED_FIGURES`."""
DISTANT: dict[str, dict[int, float]] = {
    "set@1x1/2ms": {3: 1.15},
    "set@64x1/2ms": {},
    "set@1x1/30ms": {3: 1.7},
    "set@64x1/30ms": {},
}
RECIPES: dict[str, dict[int, float]] = {
    "list@8x1:100:2001": {1: 2.0},
    "list@8x1:100:20000": {1: 2.0},
    "relist@200x1:100:5000": {1: 2.0},
    "get-ephemerals@1x1:100:5000": {1: 1.0},
    "lock@10x1": {},
    "connect-digest@32x1": {},
    "connect-sasl@32x1": {1: 0.7},
    "close@4x1:100:40000": {},
}
"""Each target is the least ratio of Apache ZooKeeper's CPU time to zkd's."""
ROUND_TRIPS: dict[str, dict[int, float]] = {
    "sync@1x1/100ms": {3: 1.1},
    "set-beside-syncs@4x1/100ms": {3: 1.1},
    "reconnect@1x1/100ms": {3: 2.2},
}
"""Each target is the most round trips that an operation of zkd may take on average."""
FIVE = ("get@64x1", "set@64x1", "set@1x1", "set@1x1/30ms", *ROUND_TRIPS)
"""The cases of five voters, where a follower and the leader are no quorum. They have no targets."""
GROUPS = {
    "published": PUBLISHED, "further": FURTHER, "distant": DISTANT, "recipes": RECIPES,
    "round-trips": ROUND_TRIPS, "five": FIVE,
}  # fmt: skip
TARGETS = PUBLISHED | FURTHER | DISTANT | RECIPES | ROUND_TRIPS
EARLIER_TARGETS = {"set@64x1/30ms": {3: 1.25}}
"""The least ratios to the rates of zkd 1.2.0."""
MEAN_TARGETS = {3: 1.0}
KINDS = ("reads", "writes")
FIGURES = ("p50", "p99", "p99.9", "maximum")
JUDGED_FIGURES = ("p99", "maximum")
LATE_SHARE = 0.25
"""The generator was late if a percentile of its delays exceeds this share of that of a latency."""
QUEUED_US = 50_000
"""A server has not sustained an open loop if a median latency of any round is above this time."""
HEAD = (
    "Case", "{} ops/s", f"{ZKD} ops/s", "Ratio", "{} CPU µs", f"{ZKD} CPU µs", "p99 ratio",
    "Target", "Met",
)  # fmt: skip
DISTANT_HEAD = (*HEAD, "{} p50 ms", f"{ZKD} p50 ms", f"Round trip, {{}} / {ZKD} ms")
CPU_HEAD = (*HEAD[:3], "{} CPU µs", f"{ZKD} CPU µs", "CPU ratio", "Target", "Met")
ROUND_TRIPS_HEAD = (
    "Case", "{} round trips", f"{ZKD} round trips", f"Medians, {{}} / {ZKD}", "Target", "Met",
)  # fmt: skip
OPEN_HEAD = (
    "Latency", "{} ms", f"{ZKD} ms", "Ratio", "Target", "Met",
    f"Generator's delay, {{}} / {ZKD} ms", "Generator",
)  # fmt: skip


@dataclass(slots=True)
class Section:
    """The cases for one number of members, and the rows that have been measured so far."""

    members: int
    cases: Sequence[Case] = ()
    base: str = BASE
    judged: bool = True
    rows: list[Measured] = field(default_factory=list)

    @property
    def title(self) -> str:
        titles = {1: "One server", 3: "Three servers", 5: "Five servers"}
        return titles.get(self.members, f"{self.members} servers")

    @property
    def names(self) -> tuple[str, str]:
        return self.base, ZKD

    def table(self, head: Sequence[str], lines: Sequence[Sequence[str]], **layout: int) -> str:
        """A table in whose head `{}` stands for the reference."""
        return markdown([title.format(self.base) for title in head], lines, **layout)


def name(case: Case) -> str:
    """The name of a case in the manual."""
    if case.workload in mixes.WORKLOADS:
        return mixes.WORKLOADS[case.workload]
    parts = [f"{case.workload} {case.conns}x{case.depth}"]
    if case.workload == DELETE:
        parts = ["delete by multis"]
    if case.workload == OPEN:
        parts = ["open loop"]
    if case.workload == IDLE:
        parts = ["an idle second"]
    if case.size != Case.__dataclass_fields__["size"].default:
        parts.append(f"{case.size / 1000:g} kB")
    if case.keys != KEYS:
        parts.append(f"{case.keys:,} znodes")
    return ", ".join(parts + case.conditions)


def _range(ratio: Ratio) -> str:
    return f"{ratio.median:.2f} ({ratio.least:.2f} to {ratio.greatest:.2f})"


def _target(section: Section, case: Case) -> float | None:
    known = TARGETS if section.base == BASE else EARLIER_TARGETS
    targets = {parse_case(text): by_members for text, by_members in known.items()}
    return targets.get(case, {}).get(section.members) if section.judged else None


def _overloaded(row: Measured) -> list[str]:
    """The servers that have not sustained the load of an open loop."""
    return [
        server
        for server, runs in row.runs.items()
        if any(getattr(run, kind).get("p50", 0) > QUEUED_US for run in runs for kind in KINDS)
    ]


def _flaw(row: Measured) -> str:
    """Why a row gets no ratio, or an empty string."""
    runs = [run for results in row.runs.values() for run in results]
    if row.bad or not all(run.ops for run in runs):
        return "invalid"
    needs_leader = row.case.workload == "set" or row.case.counts_round_trips
    if needs_leader and any(run.p50_us < 1000 * row.case.apart_ms for run in runs):
        return "not delayed"
    if overloaded := _overloaded(row):
        return f"not sustained by {' and '.join(overloaded)}"
    return "cold" if row.cold else ""


def _ratio(section: Section, row: Measured, value: Callable[[Result], float]) -> Ratio | None:
    return None if _flaw(row) else row.ratio(*section.names, value)


def _verdict(
    ratio: float | None, target: float | None, meets: Callable[[float, float], bool] = operator.ge
) -> list[str]:
    """The cells of the columns Target and Met."""
    if target is None:
        return ["-", "-"]
    met = "-" if ratio is None else "yes" if meets(round(ratio, 2), target) else "NO"
    return [f"{target:.2f}", met]


def rate_ratio(section: Section, row: Measured) -> float | None:
    """The ratio of all rounds together. A median would omit rare work, such as a snapshot."""
    base, zkd = (sustained_rate(*row.runs[server]) for server in section.names)
    return None if _flaw(row) else zkd / base


def cells(section: Section, row: Measured) -> list[str]:
    """One line of the table. A row with a flaw gets no ratio."""
    ratio = rate_ratio(section, row)
    each, tail = _ratio(section, row, sustained_rate), _ratio(section, row, p99)
    line = [
        name(row.case),
        *(f"{sustained_rate(*row.runs[server]):,.0f}" for server in section.names),
        f"{ratio:.2f} ({each.least:.2f} to {each.greatest:.2f})" if each else _flaw(row),
        *(f"{cpu_us(*row.runs[server]) / section.members:,.1f}" for server in section.names),
        f"{tail.median:.2f}" if tail else "-",
        *_verdict(ratio, _target(section, row.case)),
    ]
    if row.case.apart_ms:
        line += [f"{row.median(s, lambda run: run.p50_us) / 1000:.2f}" for s in section.names]
        line.append(" / ".join(f"{row.round_trips_ms[server]:.2f}" for server in section.names))
    return line


def _cpu_cells(section: Section, row: Measured) -> list[str]:
    base, zkd = (serving_us(*row.runs[server]) for server in section.names)
    each = None if _flaw(row) else row.ratio(ZKD, section.base, serving_us)
    return [
        name(row.case),
        *(f"{sustained_rate(*row.runs[server]):,.0f}" for server in section.names),
        *(f"{used / section.members:,.1f}" for used in (base, zkd)),
        _range(replace(each, median=base / zkd)) if each else _flaw(row),
        *_verdict(each and base / zkd, _target(section, row.case)),
    ]


def _round_trip_cells(section: Section, row: Measured) -> list[str]:
    def trips(latency: Callable[[Result], float]) -> list[float]:
        return [row.median(s, latency) / 1000 / row.round_trips_ms[s] for s in section.names]

    flaw, means = _flaw(row), trips(lambda run: run.mean_us)
    return [
        name(row.case),
        *(flaw or f"{one:.2f}" for one in means),
        flaw or " / ".join(f"{one:.2f}" for one in trips(lambda run: run.p50_us)),
        *_verdict(None if flaw else means[1], _target(section, row.case), operator.le),
    ]


def _head(case: Case) -> Sequence[str]:
    """The head of the table to which a case belongs."""
    if case.workload == OPEN:
        return OPEN_HEAD
    if case.workload in BY_CPU_TIME:
        return CPU_HEAD
    if case.counts_round_trips:
        return ROUND_TRIPS_HEAD
    return DISTANT_HEAD if case.apart_ms else HEAD


def _figure(kind: str, figure: str) -> Callable[[Result], float]:
    return lambda result: getattr(result, kind)[figure]


def _latency_cells(section: Section, row: Measured, kind: str, figure: str) -> list[str]:
    latency, delay = _figure(kind, figure), _figure("delays", figure)
    ratio = _ratio(section, row, latency)
    target = _target(section, row.case) if figure in JUDGED_FIGURES else None
    late = [s for s in section.names if row.median(s, delay) > LATE_SHARE * row.median(s, latency)]
    return [
        f"{kind}, {figure}",
        *(f"{row.median(server, latency) / 1000:,.2f}" for server in section.names),
        _range(ratio) if ratio else _flaw(row),
        *_verdict(ratio and ratio.median, target, operator.le),
        " / ".join(f"{row.median(server, delay) / 1000:,.2f}" for server in section.names),
        f"LATE for {' and '.join(late)}" if late else "on time",
    ]


def lines(section: Section, row: Measured) -> list[list[str]]:
    """The lines of a row in its table: one for each latency of an open loop, or else just one."""
    if (head := _head(row.case)) != OPEN_HEAD:
        line = {CPU_HEAD: _cpu_cells, ROUND_TRIPS_HEAD: _round_trip_cells}.get(head, cells)
        return [line(section, row)]
    return [_latency_cells(section, row, kind, figure) for kind in KINDS for figure in FIGURES]


def _open_loop(section: Section, row: Measured) -> str:
    first, *others = row.runs[section.base]
    seconds = first.ops / (first.ops_per_s or 1)
    cores = [row.median(s, lambda result: result.load_cpu_s / result.load_s) for s in section.names]
    return (
        f"Open loop of {row.case.conns} sessions: {1 + len(others)} rounds of {seconds:.0f} s, "
        f"each with {first.writes['count']:,} writes and {first.reads['count']:,} reads. "
        f"{section.base} used {cores[0]:.2f} cores, and {ZKD} used {cores[1]:.2f}. "
        "The latencies include the generator's delay. It was LATE where that delay is more than "
        f"{LATE_SHARE:.0%} of the figure.\n\n{section.table(OPEN_HEAD, lines(section, row))}"
    )


def mean(section: Section) -> str:
    """The sentence with the geometric mean of the published cases, which needs all of them."""
    found = {row.case: rate_ratio(section, row) for row in section.rows}
    ratios = [ratio for text in PUBLISHED if (ratio := found.get(parse_case(text)))]
    if len(ratios) < len(PUBLISHED):
        return f"No geometric mean: {len(ratios)} of the {len(PUBLISHED)} cases have a ratio."
    value, is_judged = geometric_mean(ratios), section.judged and section.base == BASE
    target, met = _verdict(value, MEAN_TARGETS.get(section.members) if is_judged else None)
    verdict = "" if target == "-" else f" Target: {target}. Met: {met}."
    return f"Geometric mean of the {len(ratios)} cases: {value:.2f}.{verdict}"


def _results(section: Section) -> str:
    parts = [f"### {section.title}"]
    for head in (HEAD, CPU_HEAD, DISTANT_HEAD, ROUND_TRIPS_HEAD):
        if found := [lines(section, row)[0] for row in section.rows if _head(row.case) == head]:
            parts.append(section.table(head, found))
            parts += [mean(section)] if head == HEAD else []
    parts += [_open_loop(section, row) for row in section.rows if row.case.workload == OPEN]
    return "\n\n".join(parts)


def thread_cells(section: Section, row: Measured) -> list[str]:
    """The busiest thread of each server in its median round."""
    middle = [sorted(row.runs[s], key=thread_us)[len(row.runs[s]) // 2] for s in section.names]
    ratio = _ratio(section, row, thread_us)
    return [
        name(row.case),
        # The kernel cuts a name after 15 bytes, and so within the brackets of zkd's titles.
        *(re.sub(r" \[\S*", "", result.thread_name) or "-" for result in middle),
        *(f"{thread_us(result):,.1f}" for result in middle),
        _range(ratio) if ratio else _flaw(row) or "-",
    ]


def _threads(section: Section) -> str:
    head = ["Case", "{} thread", f"{ZKD} thread", "{} µs", f"{ZKD} µs", "Ratio"]
    rows = [thread_cells(section, row) for row in section.rows]
    table = section.table(head, rows, text_columns=3)
    return (
        f"### Busiest thread: {section.title.lower()}\n\n"
        f"The CPU time per operation of the thread that used the most, in any member.\n\n{table}"
    )


def _deferred(result: Result) -> float:
    return result.deferred_cpu_s / ((result.load_cpu_s + result.deferred_cpu_s) or 1)


def _evidence(section: Section) -> str:
    head = ["Case", "New JVMs", "{} warm-up", f"{ZKD} warm-up", "{} rounds", "Apache snapshots"]
    head += ["{} deferred CPU", f"{ZKD} deferred CPU"]
    table = [
        [
            name(row.case),
            str(row.jvms or "-"),
            *(str(row.warm_ups[server]) for server in section.names),
            " ".join(f"{result.ops_per_s:,.0f}" for result in row.runs[section.base]),
            str(sum(result.snapshots for result in row.runs[section.base])),
            *(f"{row.median(server, _deferred):.0%}" for server in section.names),
        ]
        for row in section.rows
    ]
    return (
        f"### Warm-up: {section.title.lower()}\n\n"
        "Each warm-up has its duration and the rates of its last windows. The snapshots are those "
        f"of all members in the rounds.\n\n{section.table(head, table)}"
    )


def report(sections: Sequence[Section]) -> str:
    """The tables for the manual, the busiest threads, and the evidence of warm servers."""
    parts = (_results, _threads, _evidence)
    return "\n\n".join(part(one) for part in parts for one in sections if one.rows)
