"""The results as Markdown."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from statistics import median

from tests.performance.elections.faults import KINDS
from tests.performance.elections.judge import FAULTS
from tests.performance.elections.trial import Round
from tests.runner import markdown

NAMES = {"zkd": "zkd", "apache": "Apache ZooKeeper", "mixed": "zkd under Apache ZooKeeper"}


def _count(fault: str, rounds: Sequence[Round]) -> str:
    return f"{sum(one.faults[fault] for one in rounds):,}"


COLUMNS: dict[str, Callable[[Sequence[Round]], str]] = {
    "Rounds": lambda rounds: str(len(rounds)),
    "Elections": lambda rounds: str(sum(one.elections for one in rounds)),
    **{fault: partial(_count, fault) for fault in FAULTS},
    "Longest wait (s)": lambda rounds: f"{max(one.wait_s for one in rounds):.2f}",
    "Median of longest (s)": lambda rounds: f"{median(one.wait_s for one in rounds):.2f}",
}


def table(results: Mapping[str, Sequence[tuple[str, Round]]]) -> str:
    """`results` has the rounds of each ensemble, each with the name of its kind."""
    played = {name for rounds in results.values() for name, _ in rounds}
    rows = {kind.title: {name} for name, kind in KINDS.items() if name in played} | {"all": played}
    lines = []
    for title, names in rows.items():
        each = [[one for name, one in rounds if name in names] for rounds in results.values()]
        cells = [[show(some) if some else "–" for some in each] for show in COLUMNS.values()]
        lines.append([title, *map(" / ".join, cells)])
    text = markdown(["Fault", *COLUMNS], lines)
    text += f"\n\nEach cell: {' / '.join(NAMES[name] for name in results)}."
    text += " A dash marks a fault that does not exist there.\n\n" if "–" in text else "\n\n"
    for name, pairs in results.items():
        if rounds := [one for _, one in pairs]:
            writes = sum(one.writes for one in rounds)
            text += (
                f"- {NAMES[name]}: {writes:,} writes, "
                f"{writes / sum(one.writing_s for one in rounds):,.0f} a second. Over all rounds, "
                f"{sum(one.connections for one in rounds):,} connections and "
                f"{sum(one.leaderships for one in rounds):,} leaderships could have been lost.\n"
            )
    return text
