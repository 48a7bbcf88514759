"""Opening the files of a running or stopped server for the views that a query reads."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
from zmq import ZMQError

from zkd.archive.callers import read_journal
from zkd.cli.console import ask, committed_of, recent_callers
from zkd.cli.history.source import history_store, opened_history
from zkd.cli.sql import history, sessions, znodes
from zkd.cli.sql.tables import Rows
from zkd.cli.sql.tree import TreeIndex
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.errors import OperatorError
from zkd.plugins.current import CACHE_BYTES, CurrentTree, data_missing, open_current
from zkd.storage.database import leaving_no_trace
from zkd.storage.log import MAX_ZXID
from zkd.storage.reader import open_tree
from zkd.storage.stored_settings import is_member

LAG_S: Final = 2.0
"""How long a member may take to log what the other members have committed without it."""
LOOK_S: Final = 0.05
COUNTER: Final = 0xFFFFFFFF
"""The bits of a zxid below its epoch; they are 0 where an epoch begins, without a transaction."""


@contextmanager
def opened(
    given: Path | None, config: Config | None, views: Collection[str]
) -> Iterator[dict[str, Rows]]:
    """The rows of these views by name. `config` is the server that `given` names, None for a
    backup. Raises OperatorError and apsw errors."""
    sources: dict[str, Rows] = {}
    with leaving_no_trace(), ExitStack() as stack:
        # The history is opened first: it looks whether the databases are in use, and that would
        # drop the lock of a read transaction that this process has begun.
        if history.VIEW.name in views:
            found = stack.enter_context(opened_history(given))
            sources[history.VIEW.name] = partial(history.rows, found)
        if znodes.NAME in views or sessions.VIEW.name in views:
            if config is None:
                mend = "give a server's CONFIG or its dataDir; a backup has only the view history"
                raise OperatorError("there is no data of a zkd server", str(given), mend)
            tree = TreeIndex(stack.enter_context(closing(_current_tree(config))))
            sources[znodes.NAME] = partial(znodes.rows, tree)
            if sessions.VIEW.name in views:
                callers = read_journal(history_store(config).path)
                callers.update(recent_callers(config))
                known = sessions.Sessions(tree, _connections(config), callers)
                sources[sessions.VIEW.name] = known.rows
        yield sources


def _current_tree(config: Config) -> CurrentTree:
    """The tree with all that the server has acknowledged. A note on standard error says if that
    cannot be known."""
    folders = (config.data_dir, config.data_log_dir)
    if (missing := data_missing(*folders)) is not None:
        raise missing
    with closing(open_tree(*folders, cache_bytes=CACHE_BYTES)) as reader:
        member = is_member(reader.db)
    committed = committed_of(config) if member else None
    upto = MAX_ZXID if committed is None else committed
    deadline = time.monotonic() + LAG_S
    while True:
        tree = open_current(*folders, tree_settings(config), upto=upto)
        behind = committed is not None and tree.zxid < committed and bool(committed & COUNTER)
        if not behind or time.monotonic() > deadline:
            break
        tree.close()
        time.sleep(LOOK_S)
    if behind or (member and committed is None):
        why = "log is behind the ensemble" if behind else "server is stopped or does not answer"
        click.echo(f"zkd: this member's {why}: changes after {tree.zxid:#x} are missing", err=True)
    return tree


def _connections(config: Config) -> dict[int, dict[str, Any]]:
    """The clients' connections by session; none if the server is stopped or does not answer."""
    try:
        answers = ask(config, ("frontend",), {"parts": ["connections"]})
    except (OperatorError, OSError, ZMQError):
        return {}
    found = (one for answer in answers.values() for one in answer["connections"])
    return {one["sid"]: one for one in found if one["sid"]}
