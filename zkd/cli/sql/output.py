"""Prints the result of a query as a table, as JSON lines or as CSV."""

from __future__ import annotations

import base64
import csv
import math
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from zkd.base.escape import printable
from zkd.cli import options
from zkd.cli.terminal import width
from zkd.ops.sql.query import Row
from zkd.ops.sql.tables import text_of

AHEAD_BYTES: Final = 16 << 20
"""The approximate size of the part of a result that is read before its first row is printed."""
CELL_BYTES: Final = 64
"""About what a value takes in memory beside its content."""
WIDEST: Final = 80
"""A longer value is printed whole, but does not widen its column."""
_FORMULA: Final = re.compile(r"[\s\0\ufeff]*[-=+@\uff0d\uff1d\uff0b\uff20]")
"""Spreadsheets for East Asian languages accept the full-width signs, too."""
_NUMBER: Final = re.compile(r"[-+]((\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?|inf)", re.ASCII)


def read_ahead(rows: Iterator[Row]) -> list[Row]:
    """Return the first rows. For most queries these are all, so the server's files are closed
    before a slow reader of the output can hold them open."""
    found, size = [], 0
    for row in rows:
        found.append(row)
        size += sum(len(one) for one in row if isinstance(one, str | bytes)) + CELL_BYTES * len(row)
        if size >= AHEAD_BYTES:
            break
    return found


def print_table(columns: Sequence[str], first: Sequence[Row], rest: Iterable[Row]) -> None:
    """Print one line for each row, with escapes for what is not printable. The first rows give the
    columns their widths."""
    lines = [list(map(printable, columns)), *map(_cells, first)]
    widths = [
        max((size for size in map(width, column) if size <= WIDEST), default=0)
        for column in zip(*lines, strict=True)
    ]
    for *cells, last in chain(lines, map(_cells, rest)):
        padded = (cell + " " * (size - width(cell)) for cell, size in zip(cells, widths))  # noqa: B905
        print("  ".join([*padded, last]))


def print_json(columns: Sequence[str], first: Sequence[Row], rest: Iterable[Row]) -> None:
    """Print one object for each row. Bytes that are not UTF-8 are in base64, under NAME_base64."""
    names: list[str] = []
    for at, name in enumerate(columns, 1):
        names.append(f"{name}:{at}" if name in names else name)
    for row in chain(first, rest):
        options.print_json(dict(map(_member, names, row)), flush=False)


def print_csv(
    columns: Sequence[str], first: Sequence[Row], rest: Iterable[Row], *, verbatim: bool = False
) -> None:
    """Print the names and the rows as RFC 4180 has them; NULL is empty. A terminal gets escapes.
    Unless `verbatim`, no cell is a formula in a spreadsheet."""
    plain, quoting = csv.writer(sys.stdout), csv.writer(sys.stdout, quoting=csv.QUOTE_ALL)
    shown = printable if sys.stdout.isatty() else str
    for row in chain([columns], first, rest):
        cells = ["" if value is None else shown(_text(value)) for value in row]
        if verbatim:
            plain.writerow(cells)
        else:  # a spreadsheet may split unquoted text at semicolons and tabs, too
            writer = quoting if any(";" in cell or "\t" in cell for cell in cells) else plain
            writer.writerow(map(_inert, cells))


def _inert(cell: str) -> str:
    """Return the cell with an apostrophe in front if a spreadsheet could take it for a formula."""
    return f"'{cell}" if _FORMULA.match(cell) and not _NUMBER.fullmatch(cell) else cell


def _member(name: str, value: object) -> tuple[str, object]:
    if isinstance(value, bytes):
        text = text_of(value)
        if text is None:
            return f"{name}_base64", base64.b64encode(value).decode()
        return name, text
    return name, None if isinstance(value, float) and math.isinf(value) else value


def _cells(row: Row) -> list[str]:
    return ["NULL" if value is None else printable(_text(value)) for value in row]


def _text(value: object) -> str:
    """Bytes that are not UTF-8 are written as a literal of SQL."""
    if not isinstance(value, bytes):
        return str(value)
    text = text_of(value)
    return f"x'{value.hex()}'" if text is None else text
