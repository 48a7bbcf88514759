"""`zkd backup verify`: test a backup by restoring it into a scratch directory."""

from __future__ import annotations

import os
import time
from functools import partial
from pathlib import Path
from typing import Final

import click

from zkd.base.escape import printable
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import duration, plural
from zkd.cli import options
from zkd.cli.backup.destination import with_backup
from zkd.cli.progress import bar
from zkd.ops.archive.history import time_text
from zkd.ops.backup import verification
from zkd.ops.backup.job import BackupJob
from zkd.ops.backup.verification import BackupVerdict
from zkd.ops.local.processes import committed_of
from zkd.ops.snapshots.taking import NICENESS

_MEND: Final = (
    "copy the files again, or remove the damaged files and run `zkd backup`, which resends what "
    "the server still has"
)


@click.command()
@with_backup
@click.option(
    "--scratch",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="Directory for the test restore; needs twice the size of the tree. [default: TMPDIR, or "
    "/var/tmp]",
)
@options.as_json()
@unwound_on_sigterm()
def verify(job: BackupJob, scratch: Path | None, as_json: bool) -> None:
    """Verify a backup by reading all its files and restoring its latest state.

    The state is restored into a scratch directory, and its digest must match the digest that the
    server had at that zxid. The command runs on any host that can read the destination, and does
    not modify the backup. SERVER may also be a backup directory.

    Exit status: 0 if the backup is good, 1 if files are missing or damaged, 2 if it could not be
    checked.
    """
    os.nice(NICENESS)
    folder = scratch or Path(os.getenv("TMPDIR") or "/var/tmp")
    with bar(as_json) as progress:
        result = verification.verify(job, partial(committed_of, job.config), folder, progress)
    options.print_result(as_json, _as_object(result), *map(printable, _lines(result)))
    raise SystemExit(1 if result.faults else 0)


def _lines(result: BackupVerdict) -> list[str]:
    lines = [f"read {plural(result.files, 'file')}"]
    if (trial := result.trial) is not None:
        lines.append(
            f"restored {plural(trial.nodes, 'znode')} at 0x{trial.zxid:x} in {trial.seconds:.2f} s"
        )
        if result.agrees is None:
            lines.append(
                "digest: not compared; to compare it, name a local server that has this transaction"
            )
        elif result.agrees:
            lines.append("digest: matches the server's")
        if trial.transaction_ms is not None:
            lines.append(f"newest transaction: {_ago(trial.transaction_ms)}")
        lines.append(f"complete until: {_ago(result.complete_ms)}")
    if not result.faults:
        return [*lines, "the backup is good"]
    lines += [f"{fault.where}: {fault.what}" for fault in result.faults]
    return [*lines, "the backup is NOT good", f"  to fix it: {_MEND}"]


def _ago(time_ms: int) -> str:
    return f"{time_text(time_ms)}, {duration(max(0, time.time() * 1000 - time_ms))} ago"


def _as_object(result: BackupVerdict) -> dict[str, object]:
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
    return {
        "good": not result.faults,
        "files": result.files,
        "restored": restored,
        "faults": [{"where": fault.where, "what": fault.what} for fault in result.faults],
        "seconds": round(result.seconds, 3),
    }
