"""All runs, and their results as tables. docs/development/tests.md lists the runs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.compatibility.applications import (
    bookkeeper,
    clickhouse,
    hadoop,
    hbase,
    helix,
    kafka,
    patroni,
    solr,
)
from tests.compatibility.applications.stage import Run
from tests.harness import apache
from tests.harness.ensemble import APACHE, ZKD
from tests.runner import markdown

APPLICATIONS = (kafka, solr, hbase, bookkeeper, helix, hadoop, patroni, clickhouse)
RUNS = [run for one in APPLICATIONS for run in one.RUNS]


CONTROL = f"Apache ZooKeeper {apache.VERSION}"


@dataclass(frozen=True)
class Result:
    """How one run has ended on one kind of server."""

    failure: str = ""
    times: Mapping[str, float] = field(default_factory=dict)
    checked: Mapping[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        if self.failure:
            return "**failed**"
        return "passed: " + ", ".join(f"{count:,} {what}" for what, count in self.checked.items())


Results = Sequence[tuple[Run, Mapping[str, Result]]]


def page(run: Run) -> str:
    """The application's page or section, relative to docs/."""
    name = run.name.partition("-")[0]
    if name in ("kafka", "clickhouse"):
        return f"applications/{name}.md"
    return "applications.md#" + run.application.lower().replace("'", "").replace(" ", "-")


def title(run: Run, docs: str = "") -> str:
    """The application as a link. `docs` leads from the linking page to docs/."""
    return f"[{run.application}]({docs}{page(run)}) {run.version}"


def runs(results: Results) -> str:
    """One row for each run. A run that changes the kind of its servers has only one result."""
    rows = []
    for run, found in results:
        if len(run.kinds) == 1:
            outcome = [*map(str, found.values()), "same run"]
        else:
            ours, control = (str(found.get(kind, "not run")) for kind in (ZKD, APACHE))
            outcome = [ours, control.partition(":")[0]]
        rows.append([title(run, "../"), run.work, run.faults, *outcome])
    return markdown(["Application", "Workload", "Faults", "zkd", CONTROL], rows, 5) + "\n"


def times(results: Results) -> str:
    """One row for each wait that was measured on both kinds of server, in seconds."""
    rows = []
    for run, found in results:
        ours, theirs = (found.get(kind, Result()).times for kind in (ZKD, APACHE))
        rows += [
            [run.application, what, f"{s:.2f}", f"{theirs[what]:.2f}", f"{s / theirs[what]:.2f}"]
            for what, s in ours.items()
            if what in theirs
        ]
    return markdown(["Application", "Operation", "zkd", CONTROL, "Ratio"], rows, 2) + "\n"
