"""The results of runs as JSON lines, and their summary in docs/how-it-works.md."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tests.faults.nemesis.kinds import KINDS, Aim

PAGE = Path(__file__).parents[3] / "docs" / "how-it-works.md"
BEGIN, END = "<!-- nemesis: begin -->\n", "<!-- nemesis: end -->"


@dataclass(slots=True)
class EpisodeResult:
    """`faults` has the kinds that were done. `healed_s` counts from the end of the last fault, and
    is None if the ensemble did not heal."""

    number: int
    faults: list[str] = field(default_factory=list)
    without_writes_s: float = 0.0
    healed_s: float | None = None
    violations: int = 0

    @property
    def is_minor(self) -> bool:
        """Whether the episode had only one fault, which struck only one member."""
        return len(self.faults) == 1 and KINDS[self.faults[0]].aim in (Aim.ONE, Aim.FOLLOWER)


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


def summary(results: Sequence[Result]) -> str:
    """The totals of zkd's runs, as a Markdown table. Raises ValueError if zkd has no run."""
    runs = [run for run in results if run.server == "zkd"]
    if not runs:
        raise ValueError("there is no run of zkd")
    episodes = [episode for run in runs for episode in run.episodes]
    faults = [name for episode in episodes for name in episode.faults]
    minor = [episode.without_writes_s for episode in episodes if episode.is_minor]
    major = [episode.without_writes_s for episode in episodes if not episode.is_minor]
    healed = [episode.healed_s for episode in episodes if episode.healed_s is not None]
    recovery = _longest(healed) if len(healed) == len(episodes) else "no recovery"
    rows = {
        "Runs": f"{len(runs):,} in {sum(run.seconds for run in runs) / 60:.0f} minutes",
        "Faults": f"{len(faults):,} of {len(set(faults))} kinds",
        "Acknowledged writes": f"{sum(run.writes for run in runs):,}",
        "Broken promises": f"{sum(len(run.violations) for run in runs):,}",
        "Longest stall of writes, with one fault on one member": _longest(minor),
        "Longest stall of writes, with wider or overlapping faults": _longest(major),
        "Longest time from the end of the faults until all members served": recovery,
    }
    lines = (f"| {name} | {value} |\n" for name, value in rows.items())
    return "".join(("| Measurement | Result |\n|---|---:|\n", *lines))


def _longest(seconds: Sequence[float]) -> str:
    return f"{max(seconds):.1f} s" if seconds else "not measured"


def publish(text: str, page: Path = PAGE) -> None:
    """Replace the summary in a page."""
    old = page.read_text()
    page.write_text(old[: old.index(BEGIN)] + BEGIN + text + old[old.index(END) :])
