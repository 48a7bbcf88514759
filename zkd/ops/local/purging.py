"""Applies the rule for disk space (zkd/storage/space) on demand, for `zkd purge`."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.base.bus.queries import Purge, Statistics
from zkd.base.errors import OperatorError
from zkd.base.system.ownership import give_to_owner
from zkd.config import Config
from zkd.config.derived import storage_settings
from zkd.ops.archive.space import archives_of, survey_of
from zkd.ops.local.processes import ask, refresh_tree_file
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import DirectoryLock, DiskReserve, find_log, is_locked
from zkd.storage.repair.recovery import explained, open_tree_writer
from zkd.storage.space.manager import SpaceManager
from zkd.storage.space.rule import divide
from zkd.storage.space.shrinking import FreePages
from zkd.storage.treefile.reader import open_tree
from zkd.storage.txnlog.keeper import LogKeeper
from zkd.storage.txnlog.log import LogReader, LogWriter

KINDS: Final = {
    "free_pages": "free pages of the tree file and the log",
    "log": "old transactions of the log",
    "history": "the history",
    "snapshots": "further snapshots",
}
"""What can be given up, in that order, with its name in messages."""
WAIT_S: Final = 60.0
"""How long the command waits for a running server, which then continues by itself."""
POLL_S: Final = 0.1


def give_up(config: Config, *, plan: bool) -> tuple[dict[str, int], dict[Path, int]]:
    """Make a running or stopped server's files fit their shares, except for the last day of
    history. Returns the bytes given up of each kind, and the bytes of each removed file. With
    `plan`, only estimate them. Raises OperatorError."""
    files: dict[Path, int] = {}
    with explained(config.data_dir, "run `zkd check` to find the damaged file"):
        sizes = survey_of(config, files.__setitem__).give_up_at_once(plan=plan)
        if not plan and is_locked(config.data_dir):
            sizes += _order(config)
        else:
            estimate = _estimate(config)
            sizes += _settle(config) if estimate.total() and not plan else estimate
    return {kind: sizes[kind] for kind in KINDS}, files


def _estimate(config: Config) -> Counter[str]:
    """Estimate what the log and the tree file can give up; nothing if either is unreadable."""
    sizes: Counter[str] = Counter()
    with (
        suppress(OperatorError, apsw.Error),
        leaving_no_trace(),
        closing(open_tree(config.data_dir, config.data_log_dir, cache_bytes=0)) as tree,
        closing(LogReader(find_log(config.data_log_dir))) as log,
    ):
        usage, of_log = survey_of(config).log, FreePages(log.db)
        for pages in (FreePages(tree.db), of_log):
            pages.plan(0.0, storage_settings(config).rewrite_bytes, at_once=True)
            sizes["free_pages"] += pages.due
        share = divide(usage, keeps_log=not config.purge).log
        sizes["log"] = max(0, usage.log - of_log.due - share)
    return sizes


def _order(config: Config) -> Counter[str]:
    """Order a running server to shrink its log and its tree file now. A server that is out of reach
    in another container gives up nothing."""
    sizes: Counter[str] = Counter()
    deadline = time.monotonic() + WAIT_S
    with suppress(OperatorError):
        before = Counter[str](ask(config, ("storage",), Statistics())["storage"].get("given_up"))
        refresh_tree_file(config, age_s=0.0)
        answer = ask(config, ("storage",), Purge())["storage"]
        while answer.get("purging") and time.monotonic() < deadline:
            time.sleep(POLL_S)
            answer = ask(config, ("storage",), Statistics())["storage"]
            sizes = Counter[str](answer["given_up"]) - before
    return sizes


def _settle(config: Config) -> Counter[str]:
    """Work on a stopped server's files. The log is not replayed, since only a leader knows which of
    a member's transactions are committed."""
    settings = storage_settings(config)
    manager = SpaceManager(
        DiskReserve(config.data_log_dir, settings.reserve_bytes), archives_of(config)
    )
    with ExitStack() as stack:
        for folder in {config.data_dir.resolve(), config.data_log_dir.resolve()}:
            stack.callback(DirectoryLock(folder).release)
            stack.callback(give_to_owner, folder)
        log = LogWriter(find_log(config.data_log_dir), cache_bytes=settings.log_cache_bytes)
        stack.callback(log.close)
        tree = stack.enter_context(closing(open_tree_writer(log, config.data_dir, settings)))
        keeper = stack.enter_context(closing(LogKeeper(log, settings)))
        manager.is_ordered = True
        manager.settle(keeper, tree)
    return manager.given_up
