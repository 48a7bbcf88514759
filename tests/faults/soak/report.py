"""The samples of a soak, the verdict on them, and their plots. No I/O.

Growth is measured from the median of the run's third quarter to the median of the fourth. A
process's anonymous memory fails the run above both 0.02 MB a minute and 1 MB in the last half. The
backup's memory and a front-end's threads may grow by their bounds, because no key makes them fill
early. The admin process may grow by 3 MB, because it keeps whole arenas of 1 MiB.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from statistics import fmean, median

from zkd.ops.archive.segment import SEGMENT_BYTES
from zkd.plugins.logins import LOGINS_MAX

# ---- The CSV file: one figure of one subject in each line

HEADER = "seconds,subject,figure,value\n"

Figures = Mapping[tuple[str, str], float]
"""The values of one moment, by subject and figure."""
Points = list[tuple[float, float]]
"""Seconds since the start, and the value."""
Series = dict[str, dict[str, Points]]
"""By figure, then by subject."""


def csv_lines(seconds: float, figures: Figures) -> str:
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


# ---- The growth of each figure in the last half of the run, and the verdict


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
SLOW_STORES = {
    # The backup collects a segment, and holds up to two copies while it sends the segment.
    ("backup", "anonymous_mb"): 3 * (SEGMENT_BYTES >> 20),
    ("backup", "pss_mb"): 3 * (SEGMENT_BYTES >> 20),
    # After equal tasks, the arenas of 1 MiB that Python keeps differ by two.
    ("admin", "anonymous_mb"): 3,
    # A pool slowly starts all its threads. The load uses two login schemes.
    ("frontend", "threads"): 2 * LOGINS_MAX,
}
"""The bounds of stores that no key makes small, by process and figure. They replace the noise."""
NEVER = ("failures", "restarts", "elections", "alarms")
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


def limit_of(figure: str, subject: str) -> Limit | None:
    """The limit on the growth of a subject's figure; None if the figure is not judged by growth."""
    bound = SLOW_STORES.get((subject.partition(" ")[2], figure))
    return LIMITS.get(figure) if bound is None else Limit(LIMITS[figure].a_minute, bound)


def _row(figure: str, subject: str, points: Points, end_s: float) -> Row:
    last, rate, limit = points[-1][1], a_minute(points, end_s), limit_of(figure, subject)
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
        limit = limit_of(row.figure, row.subject)
        stated = f"{limit.a_minute:g} ({limit.noise:g})" if limit else "0" * (row.figure in NEVER)
        rate = "" if row.a_minute is None else f"{row.a_minute:+.3f}"
        cells = (row.figure, row.subject, f"{round(row.last, 1):.10g}", rate, stated, row.fault)
        lines.append(f"| {' | '.join(cells)} |")
    faults = sum(bool(row.fault) for row in rows)
    verdict = "passed" if passes(rows) else f"FAILED, {faults} of {len(rows)} rows have a fault"
    return "\n".join([*lines, "", f"After {end_s / 60:.1f} minutes: {verdict}", ""])


# ---- A figure over time as an SVG file

LEFT, TOP, WIDTH, HEIGHT, LEGEND = 56, 30, 520, 220, 140
POINTS_MAX = 120
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#555555")
"""The palette of Okabe and Ito, which colour-blind readers can tell apart."""


def ticks(highest: float) -> list[float]:
    """At most seven round values from 0 to `highest` or just beyond."""
    highest = highest if highest > 0 else 1.0
    power = 10.0 ** math.floor(math.log10(highest / 6))
    step = next(power * one for one in (1, 2, 5, 10) if power * one * 6 >= highest)
    return [step * number for number in range(math.ceil(highest / step) + 1)]


def thinned(points: Points) -> Points:
    """At most POINTS_MAX points: the means of neighbours."""
    size = math.ceil(len(points) / POINTS_MAX)
    parts = (points[at : at + size] for at in range(0, len(points), size))
    return [(fmean(one[0] for one in part), fmean(one[1] for one in part)) for part in parts]


def plot(figure: str, subjects: Mapping[str, Points]) -> str:
    """One line for each subject. Subjects that differ only in their member share a colour."""
    lines = {subject: thinned(points) for subject, points in subjects.items()}
    minutes = ticks(max(points[-1][0] for points in lines.values()) / 60)
    values = ticks(max(value for points in lines.values() for _, value in points))

    def x(minute: float) -> int:
        return round(LEFT + WIDTH * minute / minutes[-1])

    def y(value: float) -> float:
        return round(TOP + HEIGHT * (1 - value / values[-1]), 1)

    def text(at_x: float, at_y: float, words: str, anchor: str, colour: str = "#222") -> str:
        place = f'x="{at_x:g}" y="{at_y:g}" text-anchor="{anchor}"'
        return f'<text {place} fill="{colour}">{escape(words)}</text>'

    parts = [
        text(LEFT, 18, figure, "start"),
        text(LEFT + WIDTH + 24, y(0) + 18, "minutes", "start"),
    ]
    parts += [text(x(minute), y(0) + 18, f"{minute:g}", "middle") for minute in minutes]
    for value in values:
        parts.append(f'<path d="M{LEFT} {y(value):g}h{WIDTH}" stroke="#ddd"/>')
        parts.append(text(LEFT - 6, y(value) + 4, f"{value:g}", "end"))
    kinds = list(dict.fromkeys(map(_kind, lines)))
    colours = {kind: COLOURS[number % len(COLOURS)] for number, kind in enumerate(kinds)}
    for number, (kind, colour) in enumerate(colours.items()):
        parts.append(text(LEFT + WIDTH + 12, TOP + 10 + 18 * number, kind, "start", colour))
    for subject, points in lines.items():
        path = " ".join(f"{x(seconds / 60)},{y(value):g}" for seconds, value in points)
        parts.append(f'<polyline points="{path}" fill="none" stroke="{colours[_kind(subject)]}"/>')
    size = f'width="{LEFT + WIDTH + LEGEND}" height="{TOP + HEIGHT + 28}"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    )
    paper = f'<title>{escape(figure)}</title><rect {size} fill="#fff"/>'
    return "\n".join([head, paper, *parts, "</svg>", ""])


def _kind(subject: str) -> str:
    """A subject without the number of its member."""
    return subject.lstrip("0123456789 ")
