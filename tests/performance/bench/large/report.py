"""The table of the large tree: its rows, their targets, and the figures measured so far."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.performance.bench.targets import BASE, ZKD
from tests.runner import markdown, progress

COPY, CHECK, SMALL = "`cp` and `sync`", "`zkd check`", "10,000 znodes"


@dataclass(frozen=True, slots=True)
class Row:
    """`must` bounds the ratio of zkd to `base`, or zkd's own figure if `is_absolute`."""

    title: str
    base: str
    must: float
    is_rate: bool = False
    is_absolute: bool = False


GET = Row("get 64x1, a second", BASE, 1.2, is_rate=True)
SET = Row("set 64x1, a second", BASE, 0.9, is_rate=True)
BULK = Row("bulk creates, a second", BASE, 0.9, is_rate=True)
MEMORY = Row("memory of a member, MiB", BASE, 512, is_absolute=True)
STALL = Row("stall after a killed leader, s", BASE, 0.012)
RESTART = Row("restart, s", BASE, 0.14)
JOIN = Row("join of an empty member, s", BASE, 0.5)
SNAPSHOT = Row("`zkd snapshot`, s", COPY, 4)
DU = Row("`zkd du /`, s", CHECK, 1)
UNDO = Row("`zkd undo` of one znode, s", SMALL, 1.5)
MISSES = Row("slow disk: misses a second", "", 8000, is_rate=True, is_absolute=True)
CACHED = Row("slow disk: p99 of a cached reader, ms", "", 5, is_absolute=True)
ROWS = (GET, SET, BULK, MEMORY, STALL, RESTART, JOIN, SNAPSHOT, DU, UNDO, MISSES, CACHED)


def _number(figure: float | None) -> str:
    if figure is None:
        return "-"
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def cells(row: Row, own: float | None, base: float | None) -> list[str]:
    """One line of the table. A figure that was not measured is None."""
    ratio = own / base if own is not None and base else None
    judged = own if row.is_absolute else ratio
    met = "-"
    if judged is not None:
        met = "yes" if (judged >= row.must if row.is_rate else judged <= row.must) else "NO"
    must = f"{ZKD if row.is_absolute else 'ratio'} {'≥' if row.is_rate else '≤'} {row.must:,}"
    return [row.title, row.base or "-", *map(_number, (own, base, ratio)), must, met]


class Report:
    """A Markdown file that is rewritten with each figure and each note."""

    def __init__(self, file: Path, heading: str) -> None:
        self.has_failures = False
        self._file, self._heading = file, heading
        self._figures: dict[tuple[Row, str], float] = {}
        self._notes: list[str] = []

    def add(self, row: Row, side: str, figure: float) -> None:
        """Record the figure of zkd, or of the row's base."""
        self._figures[row, side] = figure
        self._save(f"{row.title}: {side}: {_number(figure)}")

    def note(self, text: str) -> None:
        self._notes.append(f"- {text}\n")
        self._save(text)

    @contextmanager
    def attempt(self, what: str) -> Iterator[None]:
        """An exception in the block becomes a note, and the run continues after the block."""
        try:
            yield
        except Exception as error:  # noqa: BLE001
            self.has_failures = True
            self.note(f"FAILED: {what}: {type(error).__name__}: {' '.join(str(error).split())}")

    def _save(self, news: str) -> None:
        progress(news)
        self._file.parent.mkdir(parents=True, exist_ok=True)
        draft = self._file.with_suffix(".partial")
        draft.write_text(str(self))
        draft.replace(self._file)

    def __str__(self) -> str:
        figure = self._figures.get
        lines = [cells(row, figure((row, ZKD)), figure((row, row.base))) for row in ROWS]
        table = markdown(["Row", "Base", ZKD, "Base's figure", "Ratio", "Must", "Met"], lines, 2)
        return f"{self._heading}\n\n{table}\n\n{''.join(self._notes)}"
