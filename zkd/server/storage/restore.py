"""A restore that was requested from a running server and runs when the storage process restarts.

    admin: file restore-ID.pending --> supervisor: stops front-ends, peer, storage; starts them
    storage: makes its files out of the snapshot, removes it, tells the result when asked

Nothing is changed if it fails: the server goes on with what it had. A start that was interrupted
begins again.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.base.system.files import sync_folder
from zkd.storage.files import HISTORY_NAME, PENDING_RESTORES
from zkd.storage.repair.aside import JOURNAL
from zkd.storage.treefile.generation import remove_tree

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.storage.settings import StorageSettings
    from zkd.telemetry.logs import Log

ALIVE_EVERY_S: Final = 0.5


def take_up(
    config: Config, settings: StorageSettings, log: Log, alive: Callable[[], None]
) -> dict[str, Any]:
    """Do what is pending, before the engine is opened. {"ident", "zxid"} or {"ident", "error"} of
    the last one, {} if there is none. `alive`: is called all the time."""
    if (config.data_dir / JOURNAL).exists():
        from zkd.storage.snapshots.restore import take_back_interrupted

        take_back_interrupted(config.data_dir, config.data_log_dir)
        log.warning("restore.taken_back", reason="it was interrupted while moving files")
    result: dict[str, Any] = {}
    for path in sorted(config.data_dir.glob(PENDING_RESTORES)):
        ident = path.name.removeprefix("restore-").removesuffix(".pending")
        result = {"ident": ident, **_one(path, config, settings, log, alive)}
        remove_tree(path)
        sync_folder(config.data_dir)  # back after a power loss, it would undo what is written now
    return result


def _one(
    path: Path,
    config: Config,
    settings: StorageSettings,
    log: Log,
    alive: Callable[[], None],
) -> dict[str, Any]:
    from zkd.ops.archive.history import with_archive
    from zkd.ops.archive.store import FolderStore
    from zkd.ops.snapshots.origin import seal_history
    from zkd.storage.snapshots.renewal import Renewal
    from zkd.storage.snapshots.restore import ExistingData, restore
    from zkd.storage.txnlog.replay import replayer

    alive_at = 0.0

    def progress(what: str, done: int, total: int) -> None:
        nonlocal alive_at
        if time.monotonic() - alive_at > ALIVE_EVERY_S:
            alive_at = time.monotonic()
            alive()

    log.warning("restore.begins", snapshot=str(path))
    renewal = Renewal()
    with suppress(OperatorError):  # a damaged history is no reason to refuse
        renewal = with_archive(renewal, FolderStore(config.data_dir / HISTORY_NAME))
    try:
        with rights.private():
            done = restore(
                path,
                config.data_dir,
                config.data_log_dir,
                settings,
                effects_of=replayer(settings),
                progress=progress,
                existing=ExistingData.REPLACE,
                before_replacing=lambda: seal_history(config),
                renewal=renewal,
                other_ensemble=True,  # the admin process has compared the identities
            )
    except OperatorError as error:
        log.error("restore.failed", what=error.what, where=error.where, mend=error.mend)
        return {"error": error.what}
    log.warning(
        "restore.done", zxid=hex(done.zxid), nodes=done.nodes, before=[str(m) for m in done.moved]
    )
    return {"zxid": done.zxid, "before": str(done.moved[0]) if done.moved else None}
