"""The CSV file of a soak: one figure of one subject in each line."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence

HEADER = "seconds,subject,figure,value\n"

Figures = Mapping[tuple[str, str], float]
"""The values of one moment, by subject and figure."""
Points = list[tuple[float, float]]
"""Seconds since the start, and the value."""
Series = dict[str, dict[str, Points]]
"""By figure, then by subject."""


def lines(seconds: float, figures: Figures) -> str:
    """The lines of one moment."""
    return "".join(
        f"{seconds:.0f},{subject},{figure},{round(value, 3):.12g}\n"
        for (subject, figure), value in figures.items()
    )


def parse(text: str) -> Series:
    """Read a file. A last line that is still being written is left out. Raises ValueError."""
    rows = text.removeprefix("\ufeff").replace("\r\n", "\n").split("\n")[:-1]
    if rows[:1] != [HEADER.strip()]:
        raise ValueError(f"line 1 is not {HEADER.strip()}")
    series: Series = {}
    for number, row in enumerate(rows[1:], 2):
        try:
            seconds, subject, figure, value = row.split(",")
            point = float(seconds), float(value)
        except ValueError:
            raise ValueError(f"line {number} is not a sample: {row[:80]!r}") from None
        series.setdefault(figure, {}).setdefault(subject, []).append(point)
    return series


def last_second(series: Series) -> float:
    """The time of the last sample."""
    return max((points[-1][0] for one in series.values() for points in one.values()), default=0.0)


def percentile(values: Iterable[float], share: float) -> float:
    """The least value that is not below this share of the values."""
    ordered: Sequence[float] = sorted(values)
    return ordered[max(math.ceil(share * len(ordered)), 1) - 1]


def kind_of_file(path: str) -> str:
    """The kind of a file, by its path below the data directory."""
    name = path.rpartition("/")[2]
    if path.startswith("history/"):
        return "history"
    if name.startswith("zookeeper_audit"):
        return "audit log"
    if name.endswith("-wal"):
        return "WALs"
    if name.endswith(".db"):
        return "tree" if name.startswith("tree") else "transaction log"
    return "other files"
