"""Which history a command means: that of a server, or a backup."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from zkd import config as configuration
from zkd.archive.history import History
from zkd.archive.server import ServerTimeline
from zkd.archive.store import FolderStore, Store
from zkd.archive.timeline import timelines
from zkd.backup.destination import configured_store
from zkd.base.errors import OperatorError
from zkd.cli.default_server import default_config
from zkd.cli.files import folders_of
from zkd.config import Config
from zkd.local.processes import committed_of, recent_callers
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import HISTORY_NAME, TREES, find_log


def server_in(given: Path | None) -> Config | None:
    """The server that CONFIG or a dataDir names; None for another folder. Without either it is the
    default server. Raises OperatorError."""
    if given is None:
        return configuration.load(default_config(), {})
    if not given.exists():
        mend = "give the server's CONFIG, its dataDir, or the folder of a backup"
        raise OperatorError("there is no such file or folder", str(given), mend)
    if not given.is_dir():
        return configuration.load(given, {})
    with leaving_no_trace():
        return configuration.load(None, folders_of(given)) if any(given.glob(TREES)) else None


@contextmanager
def opened_history(given: Path | None, *, from_backup: bool = False) -> Iterator[History]:
    """The history of the server that `server_in` finds, with `from_backup` its backup; or the
    backup in the folder. Raises OperatorError."""
    config = server_in(given)
    if config is None:
        assert given is not None
        yield backup_history(FolderStore(given))
    elif from_backup:
        yield backup_history(configured_store(config))
    else:
        with server_history(config) as history:
            yield history


def backup_history(store: Store) -> History:
    """The timelines in a store. Raises OperatorError if there are none."""
    found = timelines(store)
    if not found:
        mend = "is it mounted? Give the folder to which `zkd backup` writes, or a server's CONFIG"
        raise OperatorError("there is neither a backup nor the data of a server", store.where, mend)
    return History(found, store.where)


@contextmanager
def server_history(config: Config) -> Iterator[History]:
    """The timelines of a running or stopped server; the last one is a `ServerTimeline` unless the
    log is lost. No file is made or changed. Raises OperatorError."""
    with leaving_no_trace():
        store = history_store(config)
        if not find_log(config.data_log_dir).exists() and (left := timelines(store)):
            yield History(left, store.where)
            return
        with closing(present_timeline(config)) as present:
            earlier = [one for one in timelines(store) if one.name != present.name]
            yield History([*earlier, present], store.where)


def history_store(config: Config) -> FolderStore:
    """The folder of a server's history."""
    return FolderStore(config.data_dir / HISTORY_NAME)


def present_timeline(config: Config) -> ServerTimeline:
    """All that a server has acknowledged; of a member that cannot be asked up to 2 s less. Raises
    OperatorError."""
    timeline = ServerTimeline(config.data_dir, config.data_log_dir, committed_of(config))
    timeline.callers.update(recent_callers(config))
    return timeline
