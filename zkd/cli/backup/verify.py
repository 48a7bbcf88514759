"""`zkd backup verify`: restore a backup into a scratch folder, and report whether it is good."""

from __future__ import annotations

import json
import os
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from zkd.archive.history import time_text
from zkd.archive.lineage import last_of
from zkd.archive.packing import Damaged
from zkd.archive.server import ServerTimeline
from zkd.archive.timeline import Timeline
from zkd.backup import status
from zkd.backup.retention import covered
from zkd.backup.verification import Trial, agrees_with, read_all, restore_newest
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import duration
from zkd.cli.backup.command import NICENESS
from zkd.cli.backup.destination import BackupJob, with_target
from zkd.cli.files import bar
from zkd.config.derived import storage_settings
from zkd.storage.check import Progress
from zkd.system.termination import unwound_on_sigterm

ATTEMPTS: Final = 3
"""How often the restore begins, if a running backup removes files that it needs."""
_MEND: Final = (
    "copy the files again; or remove damaged ones and run `zkd backup`, which sends again what the "
    "server still has"
)


@dataclass(frozen=True, slots=True)
class _Result:
    """`trial`: None if the restore failed. `agrees`: see `agrees_with`. `complete_ms`: until when
    the restored state was the server's, in ms since 1970."""

    files: int
    faults: list[OperatorError]
    trial: Trial | None
    agrees: bool | None
    complete_ms: int
    seconds: float


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@with_target
@click.option(
    "--scratch",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="FOLDER",
    help="Where to restore; it needs twice the tree's size. [default: TMPDIR, or /var/tmp]",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@unwound_on_sigterm()
def verify(target: BackupJob, scratch: Path | None, as_json: bool) -> None:
    """Check a backup: read all its files, and restore its newest state into a scratch folder.

    The restored tree must have the digest that the server had at that zxid. It works on any machine
    that can read the destination, and changes nothing there.

    Exit status 0: the backup is good. 1: files are missing or damaged. 2: it could not be checked.
    """
    os.nice(NICENESS)
    data_dir = target.config.data_dir
    is_recorded = target.is_monitored and not target.is_assumed
    try:
        with bar(as_json) as progress:
            result = _verify(target, scratch or Path(os.getenv("TMPDIR") or "/var/tmp"), progress)
    except OperatorError as error:
        if is_recorded:
            status.record_failure(data_dir, status.VERIFY, str(error))
        raise
    if is_recorded and result.faults:
        status.record_failure(data_dir, status.VERIFY, str(result.faults[0]))
    elif is_recorded and result.trial is not None:
        status.record_success(data_dir, status.VERIFY, time.time(), result.trial.seconds)
    click.echo(_as_json(result) if as_json else "\n".join(map(printable, _lines(result))))
    click.get_current_context().exit(1 if result.faults else 0)


def _verify(target: BackupJob, scratch: Path, progress: Progress) -> _Result:
    begun = time.monotonic()
    reading = read_all(target.timelines(), progress)
    faults, trial, agrees, complete_ms = reading.faults, None, None, 0
    try:
        trial, complete_ms = _restore(target, scratch, progress)
    except Damaged as error:
        if all(error.where != known.where for known in faults):
            faults.append(error)
    if trial is not None and (agrees := _agrees_with_server(target, trial)) is False:
        what = f"the restored tree has another digest than the server had at 0x{trial.zxid:x}"
        faults.append(Damaged(what, target.destination.store.where))
    return _Result(reading.files, faults, trial, agrees, complete_ms, time.monotonic() - begun)


def _restore(target: BackupJob, scratch: Path, progress: Progress) -> tuple[Trial, int]:
    """Restore the newest timeline; also until when its last state lasted, in ms since 1970."""
    settings = storage_settings(target.config)
    attempts = ATTEMPTS
    while True:
        timeline = _newest(target)
        try:
            with tempfile.TemporaryDirectory(prefix="zkd-verify-", dir=scratch) as folder:
                trial = restore_newest(timeline, Path(folder), settings, progress)
            return trial, timeline.spans()[-1].last_ms
        except OSError as error:
            what = f"the scratch folder cannot be used: {error.strerror}"
            raise OperatorError(what, str(scratch), "name another one with --scratch") from error
        except OperatorError:
            attempts -= 1
            segments = set(timeline.files).difference(covered(timeline.files))
            used = {file.name for file in segments} | {one.name for one in timeline.snapshots}
            if not attempts or used <= set(timeline.store.names()):
                raise


def _newest(target: BackupJob) -> Timeline:
    """The last timeline, of this server if it has one there. Of several that cannot be ordered it
    is the one that was written last: the backup itself warns of those."""
    found = [one for one in target.timelines() if one.pieces()]
    own = target.destination.state.timelines()
    last, doubtful = last_of([one for one in found if one.name in own] or found)
    return max([*last, *doubtful], key=lambda one: one.spans()[-1].last_ms)


def _agrees_with_server(target: BackupJob, trial: Trial) -> bool | None:
    """As `agrees_with`; None also if the server's data are not on this machine."""
    config = target.config
    try:
        server = ServerTimeline(config.data_dir, config.data_log_dir, target.committed())
        with closing(server):
            return agrees_with(trial, server)
    except OperatorError:
        return None


def _lines(result: _Result) -> list[str]:
    lines = [f"read {result.files} files"]
    if (trial := result.trial) is not None:
        lines.append(f"restored {trial.nodes} znodes at 0x{trial.zxid:x} in {trial.seconds:.2f} s")
        if result.agrees is None:
            lines.append("digest: not compared with a server, none here has this transaction")
        elif result.agrees:
            lines.append("digest: equal to the server's")
        if trial.transaction_ms is not None:
            lines.append(f"newest transaction: {_ago(trial.transaction_ms)}")
        lines.append(f"complete until: {_ago(result.complete_ms)}")
    if not result.faults:
        return [*lines, "the backup is good"]
    lines += [f"{fault.where}: {fault.what}" for fault in result.faults]
    return [*lines, "the backup is NOT good", f"  to fix it: {_MEND}"]


def _ago(time_ms: int) -> str:
    return f"{time_text(time_ms)}, {duration(max(0, time.time() * 1000 - time_ms))} ago"


def _as_json(result: _Result) -> str:
    restored = None
    if (trial := result.trial) is not None:
        newest_ms = trial.transaction_ms
        restored = {
            "timeline": trial.timeline,
            "zxid": f"0x{trial.zxid:x}",
            "nodes": trial.nodes,
            "seconds": round(trial.seconds, 3),
            "digest_equal": result.agrees,
            "newest_transaction": None if newest_ms is None else time_text(newest_ms),
            "complete_until": time_text(result.complete_ms),
        }
    return json.dumps(
        {
            "good": not result.faults,
            "files": result.files,
            "restored": restored,
            "faults": [{"where": fault.where, "what": fault.what} for fault in result.faults],
            "seconds": round(result.seconds, 3),
        }
    )
