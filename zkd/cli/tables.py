"""Prints tables of untrusted text, for terminals and for grep.

`plain` makes such text safe: escape sequences, line breaks, markup and emoji codes have no effect.
`show` never truncates: a pipe gets one line per row, however wide. rich is slow to import, so only
the functions that use it import it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import click

from zkd.base.escape import printable
from zkd.cli import terminal

if TYPE_CHECKING:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

_ANY_WIDTH = 100_000
_WIDEST = 120
"""The limit of a widened column, so that one huge value does not pad all rows."""


def plain(value: object, style: str = "") -> Text:
    """The value's text on one line, with escapes for what is not printable."""
    from rich.text import Text

    return Text(printable(str(value)), style=style)


def width_of(console: Console, table: Table) -> int:
    """The columns that a table takes if none of its cells is folded."""
    options = console.options.update(max_width=_ANY_WIDTH)
    return console.measure(table, options=options).maximum


def show(titles: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print a table to standard output. If it is wider than the terminal, each row takes several
    lines, with the titles beside the values.

    The lines are made here: rich takes half a millisecond for each row of a table.
    """
    from rich.console import Console
    from rich.text import Text

    lines = [list(titles), *([printable(str(cell)) for cell in row] for row in rows)]
    widths = [max(map(terminal.width, column)) for column in zip(*lines, strict=True)]
    room = terminal.columns()
    if room is not None and sum(widths) + 2 * (len(widths) - 1) > room and len(lines) > 1:
        for line in lines[1:]:
            print(terminal.record((), zip(titles, line, strict=True), room))
        return
    title, *others = ("  ".join(map(_padded, line, widths, strict=False)) for line in lines)
    Console(highlight=False).print(Text(title, style="bold"), soft_wrap=True)
    print(*others, sep="\n", end="\n" if others else "")


def _padded(text: str, size: int) -> str:
    return text + " " * (size - terminal.width(text))


# -- tables that are printed row by row, before the widths of later rows are known -----------------


class RowPrinter:
    """Prints rows that have the columns Time, Zxid and Op, and last the column Path.

    `line` is the format of a row. A terminal with fewer than `columns` columns gets each row in
    several lines, with the titles beside the values. A pipe always gets one line for each row.
    """

    def __init__(self, line: str, titles: Sequence[str], columns: int) -> None:
        self._line, self._titles, self._columns = line, titles, columns
        self._room = terminal.columns()

    def widen(self, rows: Sequence[Sequence[str]]) -> None:
        """Widen the columns so that these rows fit."""
        needed = (
            min(_WIDEST, max(map(len, column))) for column in zip(self._titles, *rows, strict=True)
        )
        before = len(self._line.format(*self._titles))
        self._line = re.sub(r"\d+", lambda size: str(max(int(size[0]), next(needed))), self._line)
        self._columns += len(self._line.format(*self._titles)) - before

    def print_titles(self) -> None:
        """Print the line of titles, unless the titles stand beside the values."""
        if self._room is None or self._room >= self._columns:
            click.echo(click.style(self._line.format(*self._titles), bold=True))

    def print_row(self, *cells: str) -> None:
        """Print one row. The cells must be printable."""
        line, room = self._line.format(*cells).rstrip(), self._room
        if room is not None and room < self._columns:
            fields = dict(zip(self._titles, cells, strict=True))
            head = [fields.pop(title) for title in ("Time", "Zxid", "Op", "Path")]
            known = (pair for pair in fields.items() if pair[1] != "-")
            rest = terminal.record((), known, room - terminal.INDENT).split("\n")
            below = (" " * terminal.INDENT + part.lstrip() for part in rest)
            line = "\n".join((terminal.record(filter(None, head), (), room), *below))
        elif room is not None and terminal.width(line) > room:
            line = terminal.record((line.removesuffix(cells[-1]).rstrip(), cells[-1]), (), room)
        print(line)
