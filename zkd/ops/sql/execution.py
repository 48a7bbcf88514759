"""Runs one query within its limits, and turns its failures into errors for the operator."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from typing import Any, Final

import apsw
from zmq import ZMQError

from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.kinds import show_ms
from zkd.ops.archive.callers import read_journal
from zkd.ops.client.target import Target
from zkd.ops.local import views as member_views
from zkd.ops.local.callers import read_callers
from zkd.ops.local.histories import history_store
from zkd.ops.local.processes import ask, folder_of_server, recent_callers
from zkd.ops.sql import history, sessions, znodes
from zkd.ops.sql.query import (
    MEMORY_BYTES,
    PROCESS_BYTES,
    SEE_VIEWS,
    VALUE_BYTES,
    WHERE,
    Query,
    Row,
    TimeIsUp,
    memory_limit,
    time_limit,
)
from zkd.ops.sql.tables import Rows, View
from zkd.ops.sql.znodes import TreeIndex
from zkd.storage.database import is_full, leaving_no_trace
from zkd.tree.settings import TreeSettings

LONGEST_MS: Final = 365 * 86_400_000
"""The timer of the system cannot count much further; a longer limit becomes this one."""


def all_views(target: Target | None = None) -> Sequence[View]:
    """Return the views, with the settings of the target's server if it has one."""
    settings = TreeSettings() if target is None or target.stored else tree_settings(target.files)
    return znodes.view(settings), sessions.VIEW, sessions.CALLERS, history.VIEW


@contextmanager
def executed(
    text: str,
    target: Target,
    timeout_s: float,
    warn: Callable[[str], None],
    explain: Callable[[OperatorError], str],
    *,
    of_all: bool = False,
) -> Iterator[tuple[Sequence[str], Iterator[Row]]]:
    """Run a query, and give its column names and its rows. Raises OperatorError.

    The limits hold, and the server's files are open, until the last row is read. A `timeout_s` of 0
    is no limit. `explain` words the last message of a process that has to end itself. With
    `of_all`, the view `sessions` has the connections of all members.
    """
    timeout_ms = math.ceil(min(timeout_s * 1000, LONGEST_MS))
    too_late = _too_late(timeout_ms)
    views = all_views(target)

    @contextmanager
    def limits() -> Iterator[None]:
        with time_limit(timeout_ms / 1000, explain(too_late)), memory_limit():
            yield

    try:
        with limits():
            query = Query(text, views, lambda doubt: warn(f"zkd: warning: {printable(doubt)}"))
        sources = _sources(target, query.views, warn, of_all=of_all)
        with closing(query), closing(_rows(query, target, limits(), sources)) as rows:
            yield query.columns, rows
    except TimeIsUp:
        raise too_late from None
    except (MemoryError, apsw.NoMemError) as error:
        raise _too_large() from error


def _rows(
    query: Query,
    target: Target,
    limits: AbstractContextManager[None],
    sources: AbstractContextManager[dict[str, Rows]],
) -> Generator[Row]:
    try:
        with limits, sources as opened, closing(query):
            yield from query.rows(opened)
    except (MemoryError, apsw.NoMemError, apsw.TooBigError) as error:
        raise _too_large() from error
    except UnicodeDecodeError as error:
        mend = "use the column text, which is NULL for such data, or hex(data)"
        raise OperatorError(
            "the query produced text that is not valid UTF-8", WHERE, mend, code="wrong_encoding"
        ) from error
    except (apsw.SQLError, apsw.BindingsError, apsw.MismatchError, apsw.AuthError) as error:
        raise OperatorError(
            f"the query failed: {error}", WHERE, SEE_VIEWS, code="invalid_query"
        ) from error
    except apsw.Error as error:
        if is_full(error):
            mend = "free some space, or set TMPDIR to another directory"
            raise OperatorError(
                "the disk for the query's temporary files is full", "", mend, code="disk_full"
            ) from error
        where = str(target.stored or target.files.data_dir)
        mend = "run the command as the server's user or as root; see `zkd check`"
        raise OperatorError(f"the server's data cannot be read: {error}", where, mend) from error


def _too_late(timeout_ms: int) -> OperatorError:
    return OperatorError(
        f"the query and its output took longer than --timeout ({show_ms(timeout_ms)})",
        WHERE,
        "narrow the query by path or time, or raise --timeout; the server's WAL grows while a "
        "query runs",
        code="timeout",
    )


def _too_large() -> OperatorError:
    limits = (
        f"{MEMORY_BYTES >> 20} MiB in total, {VALUE_BYTES >> 20} MiB per value, "
        f"{PROCESS_BYTES >> 20} MiB including the output"
    )
    what = f"the query needs more memory than its limits allow: {limits}"
    return OperatorError(what, WHERE, "select fewer or shorter values", code="too_large")


@contextmanager
def _sources(
    target: Target, views: Collection[str], warn: Callable[[str], None], *, of_all: bool
) -> Iterator[dict[str, Rows]]:
    """Open the rows of these views, by name. Raises OperatorError and apsw errors."""
    sources: dict[str, Rows] = {}
    with leaving_no_trace(), ExitStack() as stack:
        # The history is opened first: it looks whether the databases are in use, and that would
        # drop the lock of a read transaction that this process has begun.
        if history.VIEW.name in views:
            opened = stack.enter_context(target.history())
            server = None if target.stored else target.files
            sources[history.VIEW.name] = partial(history.rows, opened, server, set())
        if sessions.CALLERS.name in views:
            listed = read_callers(target.sockets)
            for line in listed.warnings():
                warn(f"zkd: {line}")
            sources[sessions.CALLERS.name] = lambda *_: iter(listed.rows)
        if znodes.NAME in views or sessions.VIEW.name in views:
            if target.stored:
                mend = "specify a server's CONFIG or dataDir; a backup has only the history view"
                raise OperatorError(
                    "this is not a zkd data directory", str(target.stored), mend, code="no_data"
                )
            config = target.files
            tree = TreeIndex(stack.enter_context(closing(target.current_tree(warn))))
            sources[znodes.NAME] = partial(znodes.rows, tree)
            if sessions.VIEW.name in views:
                callers = read_journal(history_store(config).path)
                callers.update(recent_callers(config))
                connections = _connections(config, warn, of_all=of_all)
                known = sessions.SessionsView(tree, connections, callers)
                sources[sessions.VIEW.name] = known.rows
        yield sources


def _connections(
    config: Config, warn: Callable[[str], None], *, of_all: bool
) -> dict[int, dict[str, Any]]:
    """Return the clients' connections by session; none if the server does not answer."""
    try:
        sockets = folder_of_server(config)
        members = member_views.all_members(sockets, member_views.LONG_S)
        asked = members if of_all else member_views.this_member(sockets)
        joined = member_views.connections(asked, None, sessions.FIELDS)
    except OperatorError, OSError:
        return _own_connections(config)
    for line in member_views.of_others(joined.replies).warnings():
        warn(f"zkd: {line}")
    if joined.replies.own_id in joined.replies.answers:
        return joined.by_session
    return joined.by_session | _own_connections(config)


def _own_connections(config: Config) -> dict[int, dict[str, Any]]:
    """Ask the front-ends, if the admin process does not answer."""
    try:
        answers = ask(config, ("frontend",), Statistics(["connections"]))
    except OperatorError, OSError, ZMQError:
        return {}
    rows = (connection for answer in answers.values() for connection in answer["connections"])
    return {
        connection["sid"]: connection | {"address": f"{connection['address']}:{connection['port']}"}
        for connection in rows
        if connection["sid"]
    }
