"""A figure over time as an SVG file. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping
from html import escape
from statistics import fmean

from tests.faults.soak.samples import Points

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
