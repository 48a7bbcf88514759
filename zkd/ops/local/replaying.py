"""Lets a replay of the log pass damaged rows. A running storage process has their changes in
memory, so the rows are not needed after its next flush."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.storage.errors import LOG_DAMAGE, RowsPurged
from zkd.storage.treefile.reader import open_tree


def can_replay_again(config: Config, base: int, error: BaseException) -> bool:
    """Whether a newer tree file exists, after a replay over the tree file of zxid `base` has failed
    with one of LOG_DAMAGE. Asks storage for a flush, and waits a few seconds for it."""
    if isinstance(error, RowsPurged):  # storage has flushed meanwhile
        return True
    _flush(config)
    with closing(open_tree(config.data_dir, config.data_log_dir, cache_bytes=0)) as tree:
        return tree.zxid > base


def passing_damage[**P, T](config: Config, replay: Callable[P, T]) -> Callable[P, T]:
    """Wrap a function that replays the server's log, so that it begins again after damage. One
    flush passes all damage in the log, so a second error has another cause, and is raised."""

    def repeated(*arguments: P.args, **options: P.kwargs) -> T:
        try:
            return replay(*arguments, **options)
        except (OperatorError, *LOG_DAMAGE) as error:
            cause = error if isinstance(error, LOG_DAMAGE) else error.__cause__
            if isinstance(cause, RowsPurged) or not isinstance(cause, LOG_DAMAGE):
                raise
        _flush(config)
        return replay(*arguments, **options)

    return repeated


def _flush(config: Config) -> None:
    from zkd.ops.local.processes import refresh_tree_file  # a healthy server never needs it

    refresh_tree_file(config, age_s=0.0)
