"""`zkd sql`: read-only queries on the znodes, the sessions and the history of a server."""

from __future__ import annotations

import base64
import csv
import math
import os
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system import textfiles
from zkd.cli import explain, options, terminal
from zkd.cli.terminal import width
from zkd.ops.client.target import Target
from zkd.ops.sql.execution import all_views, executed
from zkd.ops.sql.query import Row
from zkd.ops.sql.tables import text_of

QUERY_BYTES: Final = 1 << 20


@click.command()
@click.argument("given", metavar="[SERVER]", required=False)
@options.server(argument=False)
@click.argument("text", metavar="[QUERY]", required=False)
@click.option("--views", "list_views", is_flag=True, help="List the views and their columns.")
@options.timeout(
    "Cancel the query after this time; 0 means no limit. A server's WAL grows while a query runs.",
    type=options.DURATION_OR_0,
    default="60s",
)
@options.members(
    "The members whose clients `sessions` describes. [default: all; this with --json or --csv]"
)
@options.as_json("Print one JSON object per row.")
@click.option(
    "--csv", "as_csv", is_flag=True,
    help="Print CSV with a header row. NULL is empty, and bytes that are not UTF-8 appear as "
    "x'ff00'.",
)  # fmt: skip
@click.option(
    "--verbatim",
    is_flag=True,
    help="With --csv, for scripts: do not put ' before text that a spreadsheet would run as a "
    "formula.",
)
def sql(
    given: str | None,
    target: Target,
    text: str | None,
    list_views: bool,
    timeout: float,
    members: str | None,
    as_json: bool,
    as_csv: bool,
    verbatim: bool,
) -> None:
    """Query the znodes, sessions and history of a running or stopped server with SQL.

    QUERY is one SQLite SELECT statement. If it is omitted, it is read from standard input, up
    to 1 MB. Queries
    are read-only. SERVER may also be a backup directory.

    \b
    zkd sql "SELECT count(*) FROM znodes"
    """
    if as_json and as_csv:
        raise click.UsageError("specify either --json or --csv, not both")
    if verbatim and not as_csv:
        raise click.UsageError("--verbatim requires --csv")
    print_csv = partial(_print_csv, verbatim=verbatim)
    show = _print_json if as_json else print_csv if as_csv else _print_table
    if text is None and given is not None and (target.given or target.data or _is_query(given)):
        given, text = None, given
    if given is not None:
        if target.given or target.data:
            raise click.UsageError(
                "specify the server only once: as SERVER, with --server or with --data"
            )
        target = replace(target, given=given)
    views = all_views(None if list_views else target)
    if text is None and not list_views and not sys.stdin.isatty():
        text = _standard_input() or None
    if list_views or text is None:
        listed = [(v.name, c.name, c.type.lower(), c.meaning) for v in views for c in v.columns]
        show(("view", "column", "type", "meaning"), listed, ())
        return
    of_all = options.wants_all(members, for_programs=as_json or as_csv)
    with executed(text, target, timeout, terminal.tell, explain, of_all=of_all) as (columns, rows):
        show(columns, _read_ahead(rows), rows)


def _is_query(argument: str) -> bool:
    """Whether the only argument is the query: it has several words, and names no file."""
    return len(argument.split()) > 1 and not os.path.exists(argument)  # noqa: PTH110  any length


def _standard_input() -> str:
    raw = sys.stdin.buffer.read(QUERY_BYTES + 1)
    if len(raw) > QUERY_BYTES:
        what = f"the query is longer than the limit of {QUERY_BYTES >> 20} MiB"
        raise OperatorError(
            what, "standard input", "specify one SELECT statement", code="too_large"
        )
    return textfiles.text_of(raw, "the query", "standard input").strip()


# -- the result as a table, as JSON lines or as CSV ------------------------------------------------

AHEAD_BYTES: Final = 16 << 20
"""The approximate size of the part of a result that is read before its first row is printed."""
CELL_BYTES: Final = 64
"""About what a value takes in memory beside its content."""
WIDEST: Final = 80
"""A longer value is printed whole, but does not widen its column."""
_FORMULA: Final = re.compile(r"[\s\0\ufeff]*[-=+@\uff0d\uff1d\uff0b\uff20]")
"""Spreadsheets for East Asian languages accept the full-width signs, too."""
_NUMBER: Final = re.compile(r"[-+]((\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?|inf)", re.ASCII)


def _read_ahead(rows: Iterator[Row]) -> list[Row]:
    """Return the first rows. For most queries these are all, so the server's files are closed
    before a slow reader of the output can hold them open."""
    first, size = [], 0
    for row in rows:
        first.append(row)
        size += sum(
            len(value) for value in row if isinstance(value, str | bytes)
        ) + CELL_BYTES * len(row)
        if size >= AHEAD_BYTES:
            break
    return first


def _print_table(columns: Sequence[str], first: Sequence[Row], rest: Iterable[Row]) -> None:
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


def _print_json(columns: Sequence[str], first: Sequence[Row], rest: Iterable[Row]) -> None:
    """Print one object for each row. Bytes that are not UTF-8 are in base64, under NAME_base64."""
    names: list[str] = []
    for at, name in enumerate(columns, 1):
        names.append(f"{name}:{at}" if name in names else name)
    for row in chain(first, rest):
        options.print_json(dict(map(_member, names, row, strict=False)), flush=False)


def _print_csv(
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
