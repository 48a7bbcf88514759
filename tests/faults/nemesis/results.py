"""The results of runs as JSON lines, and their table."""

from __future__ import annotations

import json
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tests.faults.nemesis.kinds import KINDS, NOT_FOR_APACHE


@dataclass(slots=True)
class EpisodeResult:
    """`faults` has the kinds that were done. `healed_s` counts from the end of the last fault, and
    is None if the ensemble did not heal."""

    number: int
    faults: list[str] = field(default_factory=list)
    without_writes_s: float = 0.0
    healed_s: float | None = None
    violations: int = 0


@dataclass(slots=True)
class Result:
    """One run. `server` is zkd, also for mixed ensembles, or apache."""

    server: str
    seed: int
    topology: str
    episodes: list[EpisodeResult] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    writes: int = 0
    seconds: float = 0.0
    usage: str = ""
    """What small machines have used."""

    @property
    def faults(self) -> int:
        return sum(len(episode.faults) for episode in self.episodes)

    def __str__(self) -> str:
        figures = f"{self.faults} faults, {self.writes:,} writes, {self.seconds:.0f} s"
        figures += self.usage and f"; {self.usage}"
        verdict = "FAIL" if self.violations else "ok"
        return f"{verdict:4} seed {self.seed} ({self.topology}): {figures}"

    def append_to(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.write(json.dumps(asdict(self)) + "\n")


def read(path: Path) -> list[Result]:
    """All runs in a file. Raises ValueError if a line is incomplete."""
    entries = (json.loads(line) for line in path.read_text().splitlines() if line.strip())
    return [
        Result(**entry | {"episodes": [EpisodeResult(**one) for one in entry["episodes"]]})
        for entry in entries
    ]


def table(results: Iterable[Result]) -> str:
    """The table and the totals, in Markdown. Seconds come from the episodes with only that fault.
    A run of Apache ZooKeeper counts only if zkd has run the same seed. Without such runs the table
    has no columns for them. A kind that zkd has not met has no row."""
    results = list(results)
    ours = [result for result in results if result.server == "zkd"]
    seeds = {result.seed for result in ours}
    theirs = [result for result in results if result.server == "apache" and result.seed in seeds]
    zkd, apache = ([e for result in runs for e in result.episodes] for runs in (ours, theirs))
    columns = ("Count", "Result", "Seconds without writes: median", "Longest")
    beside: tuple[str, ...] = ("Apache ZooKeeper: count", "Result", "Median", "Longest")
    rows: list[tuple[str, ...]] = [("Fault", *columns, *beside)]
    rows.append(("---", *("---:", "---", "---:", "---:") * 2))
    for name, kind in KINDS.items():
        beside = ("left out", "", "", "") if name in NOT_FOR_APACHE else _of_kind(apache, name)
        if any(name in episode.faults for episode in zkd):
            rows.append((kind.title, *_of_kind(zkd, name), *beside))
    lines = [f"| {' | '.join(row if theirs else row[: 1 + len(columns)])} |" for row in rows]
    totals = [_totals("zkd", ours), *([_totals("Apache ZooKeeper", theirs)] if theirs else [])]
    return "\n".join([*lines, "", *totals])


def _of_kind(episodes: Sequence[EpisodeResult], name: str) -> tuple[str, ...]:
    struck = [episode for episode in episodes if name in episode.faults]
    count = sum(episode.faults.count(name) for episode in struck)
    failed = sum(bool(episode.violations) for episode in struck)
    result = f"{failed} failed" if failed else "passed" if count else ""
    seconds = [episode.without_writes_s for episode in struck if len(episode.faults) == 1]
    untimed = ("never occurred alone" if count else "", "")
    times = (f"{statistics.median(seconds):.2f}", f"{max(seconds):.2f}") if seconds else untimed
    return f"{count:,}", result, *times


def _totals(server: str, runs: Sequence[Result]) -> str:
    if not runs:
        return f"- {server}: no runs."
    failed = sorted({run.seed for run in runs if run.violations})
    healed = [e.healed_s for run in runs for e in run.episodes if e.healed_s is not None]
    overlaps = [e.without_writes_s for run in runs for e in run.episodes if len(e.faults) > 1]
    overlapping = (
        "\n- When several faults overlapped, writes stopped for up to "
        f"{max(overlaps, default=0):.1f} s, including the time that the faults lasted."
    )
    return (
        f"- {server}: {len(runs):,} runs in {sum(run.seconds for run in runs) / 60:.0f} minutes, "
        f"{sum(run.faults for run in runs):,} faults, "
        f"{sum(run.writes for run in runs):,} acknowledged writes, "
        f"{sum(len(run.violations) for run in runs):,} violations"
        + (f" (seeds {', '.join(map(str, failed))})" if failed else "")
        + f". All members served again within {max(healed, default=0):.1f} s of a fault's end."
        + (overlapping if overlaps else "")
    )
