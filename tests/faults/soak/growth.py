"""How fast each figure grows in the last half of a soak, and the verdict. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median

from tests.faults.soak.samples import Points, Series, last_second


@dataclass(frozen=True, slots=True)
class Limit:
    """A figure fails if it grows faster than `a_minute`, and by more than `noise` in the half."""

    a_minute: float
    noise: float


LIMITS = {
    "anonymous_mb": Limit(0.02, 1.0),
    "pss_mb": Limit(0.05, 3.0),
    "cache_mb": Limit(0.02, 1.0),
    "descriptors": Limit(0.05, 8),
    "threads": Limit(0.02, 4),
    "cpu_percent": Limit(0.05, 3),
    "disk_mb": Limit(0.05, 3.0),
    "p50_ms": Limit(0.1, 20),
    "p99_ms": Limit(1.0, 200),
    "znodes": Limit(1, 100),
    "watches": Limit(1, 100),
    "sessions": Limit(0.5, 50),
}
NEVER = ("failures", "restarts", "elections")
"""Totals that have to stay 0."""
POINTS_MIN = 3
"""The samples that each of the last two quarters needs."""


@dataclass(frozen=True, slots=True)
class Row:
    """One figure of one subject. `a_minute` is None if there are too few samples."""

    figure: str
    subject: str
    last: float
    a_minute: float | None
    fault: str


def a_minute(points: Points, end_s: float) -> float | None:
    """The growth from the median of the third quarter to the median of the fourth. Medians ignore
    peaks, and most of a sawtooth."""
    third = [point for point in points if end_s / 2 <= point[0] < end_s * 3 / 4]
    fourth = [point for point in points if point[0] >= end_s * 3 / 4]
    if min(len(third), len(fourth)) < POINTS_MIN:
        return None
    seconds, more = (
        median(point[axis] for point in fourth) - median(point[axis] for point in third)
        for axis in (0, 1)
    )
    return more / seconds * 60


def judge(series: Series) -> list[Row]:
    """A row for each figure and subject."""
    end_s = last_second(series)
    return [
        _row(figure, subject, points, end_s)
        for figure, subjects in series.items()
        for subject, points in sorted(subjects.items())
    ]


def _row(figure: str, subject: str, points: Points, end_s: float) -> Row:
    last, rate, limit = points[-1][1], a_minute(points, end_s), LIMITS.get(figure)
    fault = ""
    if figure in NEVER and last:
        fault = "not 0"
    elif limit and rate is None:
        fault = "too few samples"
    elif limit and rate and rate > limit.a_minute and rate * end_s / 120 > limit.noise:
        fault = "grows"
    return Row(figure, subject, last, rate, fault)


def passes(rows: list[Row]) -> bool:
    return bool(rows) and not any(row.fault for row in rows)


def table(rows: list[Row], end_s: float) -> str:
    """The report in Markdown. Its last line is the verdict."""
    lines = [
        "| figure | subject | last | growth a minute | limit (noise) | fault |",
        "|---|---|---:|---:|---:|---|",
    ]
    for row in rows:
        limit = LIMITS.get(row.figure)
        stated = f"{limit.a_minute:g} ({limit.noise:g})" if limit else "0" * (row.figure in NEVER)
        rate = "" if row.a_minute is None else f"{row.a_minute:+.3f}"
        cells = (row.figure, row.subject, f"{round(row.last, 1):.10g}", rate, stated, row.fault)
        lines.append(f"| {' | '.join(cells)} |")
    faults = sum(bool(row.fault) for row in rows)
    verdict = "passed" if passes(rows) else f"FAILED, {faults} of {len(rows)} rows have a fault"
    return "\n".join([*lines, "", f"After {end_s / 60:.1f} minutes: {verdict}", ""])
