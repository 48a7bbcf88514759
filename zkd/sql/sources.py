"""Opening the files of a running or stopped server for the views that a query reads."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Any

from zmq import ZMQError

from zkd.archive.callers import read_journal
from zkd.base.errors import OperatorError
from zkd.bus.queries import Statistics
from zkd.client.target import Target
from zkd.config import Config
from zkd.local.histories import history_store
from zkd.local.processes import ask, recent_callers
from zkd.sql import history, sessions, znodes
from zkd.sql.tables import Rows
from zkd.sql.tree import TreeIndex
from zkd.storage.database import leaving_no_trace


@contextmanager
def opened(
    target: Target, views: Collection[str], warn: Callable[[str], None]
) -> Iterator[dict[str, Rows]]:
    """Open the rows of these views, by name. Raises OperatorError and apsw errors."""
    sources: dict[str, Rows] = {}
    with leaving_no_trace(), ExitStack() as stack:
        # The history is opened first: it looks whether the databases are in use, and that would
        # drop the lock of a read transaction that this process has begun.
        if history.VIEW.name in views:
            found = stack.enter_context(target.history())
            sources[history.VIEW.name] = partial(history.rows, found)
        if znodes.NAME in views or sessions.VIEW.name in views:
            if target.stored:
                mend = "give a server's CONFIG or its dataDir; a backup has only the view history"
                raise OperatorError("there is no data of a zkd server", str(target.stored), mend)
            config = target.files
            tree = TreeIndex(stack.enter_context(closing(target.current_tree(warn))))
            sources[znodes.NAME] = partial(znodes.rows, tree)
            if sessions.VIEW.name in views:
                callers = read_journal(history_store(config).path)
                callers.update(recent_callers(config))
                known = sessions.Sessions(tree, _connections(config), callers)
                sources[sessions.VIEW.name] = known.rows
        yield sources


def _connections(config: Config) -> dict[int, dict[str, Any]]:
    """Return the clients' connections by session; none if the server does not answer."""
    try:
        answers = ask(config, ("frontend",), Statistics(["connections"]))
    except (OperatorError, OSError, ZMQError):
        return {}
    found = (one for answer in answers.values() for one in answer["connections"])
    return {one["sid"]: one for one in found if one["sid"]}
