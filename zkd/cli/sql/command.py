"""`zkd sql`: its arguments, and its errors."""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

import apsw
import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import explain
from zkd.cli.default_server import profile_option
from zkd.cli.sql import output
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.kinds import duration, show_ms
from zkd.local.histories import server_in
from zkd.sql import history, sessions, sources, znodes
from zkd.sql.limits import (
    MEMORY_BYTES,
    PROCESS_BYTES,
    VALUE_BYTES,
    TimeIsUp,
    memory_limit,
    time_limit,
)
from zkd.sql.query import SEE_VIEWS, WHERE, Query, Row
from zkd.sql.tables import View
from zkd.system import textfiles
from zkd.tree.settings import TreeSettings

QUERY_BYTES: Final = 1 << 20
LONGEST_MS: Final = 365 * 86_400_000
"""The timer of the system cannot count much further; a longer limit becomes this one."""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("server", metavar="[CONFIG|FOLDER]", required=False)
@profile_option
@click.argument("text", metavar="[QUERY]", required=False)
@click.option("--views", "list_views", is_flag=True, help="List the views and their columns.")
@click.option(
    "--timeout",
    metavar="TIME",
    default="60s",
    show_default=True,
    help="End the query after this time; 0: never. A server's WAL grows while a query runs.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each row.")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV, the names of the columns first.")
@click.option(
    "--verbatim",
    is_flag=True,
    help="With --csv: no ' before text that a spreadsheet would run as a formula. For scripts.",
)
def sql(
    server: str | None,
    text: str | None,
    list_views: bool,
    timeout: str,
    as_json: bool,
    as_csv: bool,
    verbatim: bool,
) -> None:
    """Query the znodes, sessions and history of a running or stopped server with SQL.

    QUERY is one SELECT statement of SQLite; without it, it is read from standard input. FOLDER is
    the server's dataDir, or a backup. Without CONFIG and FOLDER it is the default server.
    Nothing can be changed.
    """
    if as_json and as_csv:
        raise click.UsageError("give --json or --csv, not both")
    if verbatim and not as_csv:
        raise click.UsageError("--verbatim needs --csv")
    print_csv = partial(output.print_csv, verbatim=verbatim)
    show = output.print_json if as_json else print_csv if as_csv else output.print_table
    timeout_ms = _timeout_ms(timeout)
    if text is None and server is not None and _is_query(server):
        server, text = None, server
    given = None if server is None else Path(server)
    config = None if list_views else server_in(given)
    views = all_views(TreeSettings() if config is None else tree_settings(config))
    if text is None and not list_views and not sys.stdin.isatty():
        text = _standard_input() or None
    if list_views or text is None:
        listed = [(v.name, c.name, c.type.lower(), c.meaning) for v in views for c in v.columns]
        show(("view", "column", "type", "meaning"), listed, ())
        return
    try:
        with time_limit(timeout_ms / 1000, explain(_too_late(timeout_ms))), memory_limit():
            query = Query(text, views, _warn)
        with closing(query), closing(_rows(query, given, config, timeout_ms)) as rows:
            show(query.columns, output.read_ahead(rows), rows)
    except TimeIsUp:
        raise _too_late(timeout_ms) from None
    except (MemoryError, apsw.NoMemError) as error:
        raise _too_large() from error


def _warn(text: str) -> None:
    print(f"zkd: warning: {printable(text)}", file=sys.stderr)


def _too_late(timeout_ms: int) -> OperatorError:
    return OperatorError(
        f"the query and its output have taken longer than --timeout ({show_ms(timeout_ms)})",
        WHERE,
        "narrow it by path or time, or raise --timeout; the server's WAL grows meanwhile",
    )


def _too_large() -> OperatorError:
    limits = (
        f"{MEMORY_BYTES >> 20} MB in all, {VALUE_BYTES >> 20} MB for one value, "
        f"{PROCESS_BYTES >> 20} MB with its output"
    )
    what = f"the query needs more memory than its limits allow: {limits}"
    return OperatorError(what, WHERE, "select fewer or shorter values")


def all_views(settings: TreeSettings) -> Sequence[View]:
    """The views of a server with these settings."""
    return znodes.view(settings), sessions.VIEW, history.VIEW


def _rows(
    query: Query, given: Path | None, config: Config | None, timeout_ms: int
) -> Generator[Row, None, None]:
    """The result. The limits hold and the server's files are open until its last row is read."""
    try:
        with (
            time_limit(timeout_ms / 1000, explain(_too_late(timeout_ms))),
            memory_limit(),
            sources.opened(given, config, query.views) as opened,
            closing(query),
        ):
            yield from query.rows(opened)
    except (MemoryError, apsw.NoMemError, apsw.TooBigError) as error:
        raise _too_large() from error
    except UnicodeDecodeError as error:
        mend = "use the column text, which is NULL for such data, or hex(data)"
        raise OperatorError("the query has made text that is not UTF-8", WHERE, mend) from error
    except (apsw.SQLError, apsw.BindingsError, apsw.MismatchError, apsw.AuthError) as error:
        raise OperatorError(f"the query has failed: {error}", WHERE, SEE_VIEWS) from error
    except apsw.FullError as error:
        mend = "free some space, or name another folder in TMPDIR"
        raise OperatorError("the disk for the query's temporary files is full", "", mend) from error
    except apsw.Error as error:
        where = str(given if config is None else config.data_dir)
        mend = "run this as the user of the server or as root; see `zkd check`"
        raise OperatorError(f"the server's data cannot be read: {error}", where, mend) from error


def _is_query(argument: str) -> bool:
    """Whether the only argument is the query: it has several words, and names no file."""
    return len(argument.split()) > 1 and not os.path.exists(argument)  # noqa: PTH110  any length


def _timeout_ms(text: str) -> int:
    try:
        value = int(duration("s").read(text).value)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--timeout") from None
    if value < 0:
        raise click.BadParameter("give a time such as 30s or 5m", param_hint="--timeout")
    return min(value, LONGEST_MS)


def _standard_input() -> str:
    raw = sys.stdin.buffer.read(QUERY_BYTES + 1)
    if len(raw) > QUERY_BYTES:
        what = f"the query is longer than the limit of {QUERY_BYTES >> 20} MB"
        raise OperatorError(what, "standard input", "give one SELECT statement")
    return textfiles.text_of(raw, "the query", "standard input").strip()
