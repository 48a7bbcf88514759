"""The storage process's work on its files outside its main loop.

Before the loop, the process restores any snapshot that the admin process has left as
restore-ID.pending. A failed restore leaves the old data; an interrupted one is repeated. A
standalone server also gives its data an ensemble ID, which members get by election. After the loop,
the process rewrites data files that were removed or moved while open. Before a leader's snapshot
replaces the log, the process copies the rest of that log to the history.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.base.system.files import sync_folder
from zkd.config import remembered
from zkd.ops.archive.space import survey_of
from zkd.storage import identity, session_key
from zkd.storage.errors import DiskFull
from zkd.storage.files import HISTORY_NAME, MEMBERS_NAME, PENDING_RESTORES
from zkd.storage.repair.aside import JOURNAL
from zkd.storage.space.rule import STEP_MIN
from zkd.storage.treefile.generation import remove_tree

if TYPE_CHECKING:
    from zkd.base.ensemble_identity import EnsembleIdentity
    from zkd.config import Config
    from zkd.server.child import Child
    from zkd.storage.engine import Engine
    from zkd.storage.settings import StorageSettings
    from zkd.telemetry.logs import Log

ALIVE_EVERY_S: Final = 0.5
"""The interval between signs of life to the supervisor during a restore."""

RETRY_S: Final = 1.0
"""The pause before retrying a failed rewrite of removed data files, as on a full disk."""
ASK_AGAIN_S: Final = 5.0
"""The pause between two requests to the supervisor for a restart: one may be lost."""
POLL_S: Final = 0.02
"""The interval between checks for the supervisor's stop order while waiting for a retry."""

COPY_SHARE: Final = 4
"""The copy of the log before a leader's snapshot may take this part of initLimit, within which the
leader expects the snapshot to be installed. Usually it is one segment, and takes milliseconds."""

START_BYTES: Final = 8 * STEP_MIN
"""What a start on a full disk deletes of the spare archives."""


def run_pending_restores(
    config: Config, settings: StorageSettings, log: Log, alive: Callable[[], None]
) -> dict[str, Any]:
    """Restore from each snapshot restore-ID.pending in dataDir, before the engine opens. Returns
    the last result, {"ident", "zxid", "before"} or {"ident", "error"}, or {} without one."""
    if on_disk.exists(config.data_dir / JOURNAL):
        from zkd.storage.snapshots.restore import roll_back_interrupted

        roll_back_interrupted(config.data_dir, config.data_log_dir)
        log.warning("restore.taken_back", reason="it was interrupted while moving files")
    result: dict[str, Any] = {}
    for path in sorted(config.data_dir.glob(PENDING_RESTORES)):
        ident = path.name.removeprefix("restore-").removesuffix(".pending")
        result = {"ident": ident, **_restore(path, config, settings, log, alive)}
        remove_tree(path)
        sync_folder(config.data_dir)  # or a power loss would bring the request back
    return result


def _restore(
    path: Path,
    config: Config,
    settings: StorageSettings,
    log: Log,
    alive: Callable[[], None],
) -> dict[str, Any]:
    from zkd.ops.archive.history import with_archive
    from zkd.ops.archive.recording import seal_history
    from zkd.ops.archive.store import FolderStore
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
        log.error("restore.failed", **error.fields())
        return {"error": error.what, "code": error.code}
    log.warning(
        "restore.done", zxid=hex(done.zxid), nodes=done.nodes, before=[str(m) for m in done.moved]
    )
    return {"zxid": done.zxid, "before": str(done.moved[0]) if done.moved else None}


def open_with_room(config: Config, open_engine: Callable[[], Engine]) -> Engine:
    """Open the engine, which takes some free space. On a full disk, spare archives are given up
    first, and precious ones only if the engine cannot open without their space."""
    given_up = _give_up(config, precious=False)
    try:
        engine = open_engine()
    except OperatorError as error:
        if error.code != DiskFull.code or not (more := _give_up(config, precious=True)):
            raise
        given_up += more
        engine = open_engine()
    engine.space.given_up.update(given_up)
    return engine


def _give_up(config: Config, *, precious: bool) -> Counter[str]:
    with suppress(OSError):  # the engine reports an unusable directory
        survey = survey_of(config, is_refused=precious)
        if survey.tree.tree and min(survey.tree.free, survey.log.free) < STEP_MIN:
            return survey.give_up_at_once(STEP_MIN if precious else START_BYTES, precious=precious)
    return Counter()


def seal_before_fork(config: Config) -> None:
    """If a standalone server starts on an ensemble member's data, first copy the rest of the
    member's log to its history archive. This process must have no database open."""
    with suppress(OperatorError):  # `settle_identity` reports it
        if _is_of_member(config.data_dir, identity.read(config.data_dir)):
            from zkd.ops.archive.recording import seal_history

            seal_history(config)


def record_log(engine: Engine, child: Child, log: Log) -> None:
    """Copy the committed transactions that the history lacks, before a leader's snapshot replaces
    the log. The admin process is not asked, because it may be starting, hung or absent. A failure
    only leaves a longer gap."""
    config, committed = child.config, engine.committed
    if not config.history_retain or committed <= engine.log.meta.purged_to:
        return
    from zkd.ops.archive.recording import record_before_snapshot

    deadline = time.monotonic() + config.init_limit * config.tick_time / 1000 / COPY_SHARE
    try:
        for file in record_before_snapshot(config, committed):
            child.alive()
            if file.last < committed and time.monotonic() > deadline:
                mend = "the history was far behind when the leader's snapshot replaced the log"
                log.warning("history.gap", after=hex(file.last), upto=hex(committed), mend=mend)
                return
    except (OperatorError, OSError) as error:
        log.error("history.failed", reason=str(error))


def _is_of_member(data_dir: Path, ensemble: EnsembleIdentity) -> bool:
    kept = remembered.read(data_dir)
    return ensemble.settled and kept is not None and len(kept.active.voters()) > 1


def settle_identity(data_dir: Path, epoch: int, log: Log) -> None:
    """Give a standalone server's data an ensemble ID. Data from an ensemble member gets a new ID,
    because that ensemble will use the same zxids for other transactions. `epoch` is the accepted
    epoch. A failed write is retried at the next start; a damaged ID file raises OperatorError."""
    before = identity.read(data_dir)
    try:
        if _is_of_member(data_dir, before):
            identity.write(data_dir, before.forked(epoch))
            session_key.discard(data_dir)
            (data_dir / MEMBERS_NAME).unlink()
            log.warning("storage.forked", original=before.id)
        identity.settle(data_dir)
    except OperatorError as error:
        log.warning("storage.note", note=str(error))


def save_lost_files(engine: Engine, child: Child, log: Log) -> None:
    """Rewrite the open data files that were removed or moved, then ask the supervisor to restart
    the processes, which still read the old files. Returns when the supervisor orders a stop."""
    began = time.monotonic()
    lost = engine.lost()
    log.error(
        "storage.files_lost",
        files=[str(path) for path in lost],
        now=sorted({str(Path(name).parent) for name in lost.values() if name}),
        mend="the server rewrites the files; find out which program removes or moves files in "
        "this directory",
    )
    refused = False
    while engine.lost():
        try:
            moved = engine.save(child.alive)
        except OperatorError as e:
            if not refused:
                log.error("storage.files_not_saved", **e.fields())
            refused = True
            if child.stopping:
                return
            _wait(child, RETRY_S)
            continue
        log.warning(
            "storage.files_saved",
            durable=hex(engine.durable),
            moved=[str(folder) for folder in moved],
            seconds=round(time.monotonic() - began, 3),
        )
        break
    while not child.stopping:
        child.say(restart="the data files were removed or moved")
        _wait(child, ASK_AGAIN_S)


def _wait(child: Child, seconds: float) -> None:
    """Sleep for `seconds`, or until the supervisor orders a stop."""
    end = time.monotonic() + seconds
    while not child.stopping and time.monotonic() < end:
        child.read_control()
        child.alive()
        time.sleep(POLL_S)
