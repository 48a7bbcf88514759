"""`zkd sql`: the command's arguments and errors."""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from functools import partial
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.base.system import textfiles
from zkd.cli import explain, options, terminal
from zkd.cli.sql import output
from zkd.ops.client.target import Target
from zkd.ops.sql.execution import all_views, executed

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
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV with a header row.")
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

    QUERY is one SQLite SELECT statement. If it is omitted, it is read from standard input. Queries
    are read-only. SERVER may also be a backup directory.
    """
    if as_json and as_csv:
        raise click.UsageError("specify either --json or --csv, not both")
    if verbatim and not as_csv:
        raise click.UsageError("--verbatim requires --csv")
    print_csv = partial(output.print_csv, verbatim=verbatim)
    show = output.print_json if as_json else print_csv if as_csv else output.print_table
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
        show(columns, output.read_ahead(rows), rows)


def _is_query(argument: str) -> bool:
    """Whether the only argument is the query: it has several words, and names no file."""
    return len(argument.split()) > 1 and not os.path.exists(argument)  # noqa: PTH110  any length


def _standard_input() -> str:
    raw = sys.stdin.buffer.read(QUERY_BYTES + 1)
    if len(raw) > QUERY_BYTES:
        what = f"the query is longer than the limit of {QUERY_BYTES >> 20} MiB"
        raise OperatorError(what, "standard input", "specify one SELECT statement")
    return textfiles.text_of(raw, "the query", "standard input").strip()
