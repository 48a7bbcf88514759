"""Reads the current tree from a server's files, for commands that show it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

import apsw

from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.local.processes import committed_of, refresh_tree_file
from zkd.ops.local.replaying import passing_damage
from zkd.plugins.trees import CACHE_BYTES, CurrentTree, log_end, open_current, require_data
from zkd.storage.database import leaving_no_trace
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.files import find_log
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.log import LogReader, count_between
from zkd.storage.txnlog.waiting import require_log, wait_for_log

FAR_BEHIND_BYTES: Final = 1 << 20


def flush_if_far_behind(config: Config) -> None:
    """Have a running server flush its tree file if that is quicker than a replay of the log."""
    with suppress(apsw.Error, *LOG_DAMAGE), leaving_no_trace():  # the replay reports damage
        with (
            closing(open_tree(config.data_dir, config.data_log_dir, cache_bytes=0)) as tree,
            closing(LogReader(find_log(config.data_log_dir))) as log,
        ):
            span = tree.zxid, log.last()
            size = count_between(*span) * log.row_bytes(*span) if span[0] < span[1] else 0
        if size > FAR_BEHIND_BYTES:
            refresh_tree_file(config, age_s=0.0)


def current_tree(config: Config, upto: int) -> CurrentTree:
    """The tree at the committed zxid `upto`, or at the log's end with MAX_ZXID. Raises
    OperatorError, also if the log does not reach `upto` in time."""
    require_log(config.data_log_dir, upto)
    return _logged_tree(config, upto)


def _logged_tree(config: Config, upto: int) -> CurrentTree:
    """Like `open_current`, but a running server flushes its tree file past damage in the log."""
    folders = config.data_dir, config.data_log_dir
    return passing_damage(config, open_current)(*folders, tree_settings(config), upto=upto)


def acknowledged_tree(config: Config, warn: Callable[[str], None]) -> CurrentTree:
    """The tree with every change that the server has acknowledged. `warn` gets a message if changes
    may be missing. Raises OperatorError."""
    folders = (config.data_dir, config.data_log_dir)
    require_data(config)
    with closing(open_tree(*folders, cache_bytes=CACHE_BYTES)) as reader:
        member = is_member(reader.db)
    committed = committed_of(config) if member else None
    behind = committed is not None and not wait_for_log(config.data_log_dir, committed)
    tree = _logged_tree(config, log_end(config.data_log_dir) if committed is None else committed)
    if behind:
        what = "this member's log is behind the ensemble"
        warn(f"zkd: {what}: changes after {tree.zxid:#x} are missing")
    elif member and committed is None:
        warn(whole_log_warning(tree.zxid))
    return tree


def whole_log_warning(zxid: int) -> str:
    """Return the warning for the tree of a member that could not say what is committed."""
    return (
        f"zkd: this member is not serving, so its whole log was read, up to {zxid:#x}: the last "
        "writes may be uncommitted, and the ensemble may have later ones"
    )
