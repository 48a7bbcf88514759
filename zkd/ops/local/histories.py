"""Opens the history of a server, or a backup."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import FolderStore, Store
from zkd.ops.archive.timeline import timelines
from zkd.ops.local.processes import committed_of, recent_callers
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import HISTORY_NAME, find_log


def backup_history(store: Store) -> ArchiveHistory:
    """The timelines in a store. Raises OperatorError if there are none."""
    stored = timelines(store)
    if not stored:
        mend = (
            "check that it is mounted; specify the directory that `zkd backup` writes to, or a "
            "server's CONFIG"
        )
        raise OperatorError("no backup or server data found", store.where, mend, code="no_data")
    return ArchiveHistory(stored, store.where)


@contextmanager
def server_history(config: Config, *, whole_log: bool = True) -> Iterator[ArchiveHistory]:
    """The timelines of a running or stopped server; the last one is a `ServerTimeline` unless the
    log is lost. No file is made or changed. `whole_log`: see `present_timeline`. Raises
    OperatorError."""
    with leaving_no_trace():
        store = history_store(config)
        if not on_disk.exists(find_log(config.data_log_dir)) and (left := timelines(store)):
            yield ArchiveHistory(left, store.where)
            return
        with closing(present_timeline(config, whole_log=whole_log)) as present:
            earlier = [timeline for timeline in timelines(store) if timeline.name != present.name]
            yield ArchiveHistory([*earlier, present], store.where)


def history_store(config: Config) -> FolderStore:
    """The directory of a server's history."""
    return FolderStore(config.data_dir / HISTORY_NAME)


def present_timeline(config: Config, *, whole_log: bool = True) -> ServerTimeline:
    """Open the timeline of all transactions that a server has acknowledged. For a member that
    cannot be asked, that takes its whole log, whose end may be uncommitted. Without `whole_log`,
    the timeline ends at the last commit that the member has recorded. Raises OperatorError."""
    committed = committed_of(config)
    timeline = ServerTimeline(config.data_dir, config.data_log_dir, committed, config.history_omit)
    if whole_log and committed is None and not timeline.is_complete:
        timeline.certain, timeline.committed = timeline.committed, timeline.log.last()
    timeline.callers.update(recent_callers(config))
    return timeline
