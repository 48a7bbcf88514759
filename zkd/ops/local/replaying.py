"""Lets a replay of the log pass damaged rows. A running storage process has their changes in
memory, so the rows are not needed after its next flush."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import ParamSpec, TypeVar

from zkd.config import Config
from zkd.storage.errors import LOG_DAMAGE, RowsPurged
from zkd.storage.treefile.reader import open_tree

P = ParamSpec("P")
T = TypeVar("T")


def can_replay_again(config: Config, base: int, error: BaseException) -> bool:
    """Whether a newer tree file exists, after a replay over the tree file of zxid `base` has failed
    with one of LOG_DAMAGE. Asks storage for a flush, and waits a few seconds for it."""
    if isinstance(error, RowsPurged):  # storage has flushed meanwhile
        return True
    from zkd.ops.local.processes import refresh_tree_file  # a healthy server never needs it

    refresh_tree_file(config, age_s=0.0)
    return _tree_zxid(config) > base


def passing_damage(config: Config, replay: Callable[P, T]) -> Callable[P, T]:
    """Wrap a function that replays the server's log, so that it begins again after damage."""

    def repeated(*arguments: P.args, **options: P.kwargs) -> T:
        base = -1
        while True:
            try:
                return replay(*arguments, **options)
            except LOG_DAMAGE as error:
                if isinstance(error, RowsPurged) or not can_replay_again(config, base, error):
                    raise
                base = _tree_zxid(config)

    return repeated


def _tree_zxid(config: Config) -> int:
    """Return the zxid of the server's tree file."""
    with closing(open_tree(config.data_dir, config.data_log_dir, cache_bytes=0)) as tree:
        return tree.zxid
