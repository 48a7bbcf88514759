"""Adds to commits the clients that the history records for them."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Final

from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import Callers
from zkd.ops.archive.filed_callers import callers_in, segment_files
from zkd.ops.archive.store import FolderStore
from zkd.plugins.api import Author, Commit
from zkd.server.admin.author_collector import RESTART_S, AuthorCollector
from zkd.server.admin.callers import CallerJournal
from zkd.storage.files import HISTORY_NAME

WAIT_S: Final = RESTART_S + 5
"""The longest wait, as for a member that answers but does not apply the transactions."""
ASK_AGAIN_S: Final = 0.2
_WRITES: Final = frozenset({"create", "delete", "set_data", "set_acl"})


class CommitAuthors:
    """Finds the authors of committed transactions. Any thread may use it."""

    def __init__(self, data_dir: Path, journal: CallerJournal, collector: AuthorCollector) -> None:
        self._store = FolderStore(data_dir / HISTORY_NAME)
        self._journal = journal
        self._collector = collector

    def added_to(self, commits: Sequence[Commit], pause: Callable[[float], bool]) -> list[Commit]:
        """Return the commits with their authors. The other members are asked only if a write lacks
        its author. `pause` waits, and returns False to give up. Raises OperatorError."""
        deadline = time.monotonic() + WAIT_S
        for attempt in count():
            named = self._named(commits)
            needed = max((commit.zxid for commit in named if _lacks_author(commit)), default=0)
            may_learn = self._collector.may_learn(needed) and time.monotonic() < deadline
            if not may_learn or not pause(ASK_AGAIN_S if attempt > 1 else 0):
                break
            self._collector.collect(needed, near_only=attempt == 0)
        return named

    def _named(self, commits: Sequence[Commit]) -> list[Commit]:
        after, upto = commits[0].zxid - 1, commits[-1].zxid
        known = self._journal.known(after)  # first, because segments take callers out of it
        for file in segment_files(self._store, [(after, upto)]):
            known.widen(callers_in(self._store, file))
        return [_with_author(commit, known) for commit in commits]


def _is_by_server(commit: Commit) -> bool:
    """Whether the leader has expired a session, a container or a TTL znode."""
    return not commit.session or (commit.type == Op.CLOSE_SESSION and not commit.cxid)


def _lacks_author(commit: Commit) -> bool:
    is_write = any(change.kind in _WRITES for change in commit.changes)
    return commit.author is None and is_write and not _is_by_server(commit)


def _with_author(commit: Commit, callers: Callers) -> Commit:
    caller = None if _is_by_server(commit) else callers.find(commit.session, commit.zxid)
    if caller is None:
        return commit
    return replace(commit, author=Author(caller.identity, caller.address, caller.server))
