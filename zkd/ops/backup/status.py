"""The results of the last backup and the last verification: two JSON files in dataDir/backup.

`zkd backup` writes them, and the admin process makes metrics of them. A third file names the
destination of the server's configuration. While it exists, other destinations have no status.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.attempts import Attempts
from zkd.base.errors import BAD_JSON
from zkd.base.system import ownership
from zkd.base.system.files import replacing

FOLDER: Final = "backup"
BACKUP: Final = "last-backup.json"
VERIFY: Final = "last-verify.json"
CONFIGURED: Final = "configured.txt"


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """The outcome of a server's backups, or of its verifications. Times are Unix times in seconds.

    `first_s` is the time of the first attempt. `good_s` is the time of the last successful attempt,
    which took `seconds`; both are None without one. `error` says why the last attempt failed, and
    is empty after a success. `shortfall_s` and `ambiguous` are the values of their metrics after
    the last successful backup.
    """

    first_s: float
    good_s: float | None = None
    seconds: float | None = None
    error: str = ""
    shortfall_s: float = 0.0
    ambiguous: bool = False
    failures: int = 0
    """The number of failed attempts since the last successful one."""
    removal_error: str = ""
    """Why the last successful backup could not remove old files."""
    failed_s: float = 0.0
    """The time of the last attempt if it has failed. Older releases did not record it."""


def read(data_dir: Path, name: str) -> BackupStatus | None:
    """The status in the file BACKUP or VERIFY; None if it is missing or unreadable."""
    try:
        fields = json.loads((data_dir / FOLDER / name).read_bytes())
        good_s, seconds = (
            None if fields[key] is None else _finite(fields[key]) for key in ("good_s", "seconds")
        )
        metrics = _finite(fields.get("shortfall_s", 0)), bool(fields.get("ambiguous"))
        return BackupStatus(
            _finite(fields["first_s"]),
            good_s,
            seconds,
            str(fields["error"]),
            *metrics,
            int(fields.get("failures", 0)),
            str(fields.get("removal_error", "")),
            _finite(fields.get("failed_s", 0)),
        )
    except (OSError, *BAD_JSON):
        return None


def _finite(value: Any) -> float:
    if not math.isfinite(number := float(value)):
        raise ValueError("a time must be finite")
    return number


def record_success(
    data_dir: Path,
    name: str,
    good_s: float,
    seconds: float,
    shortfall_s: float = 0.0,
    ambiguous: bool = False,
    error: str = "",
    removal_error: str = "",
) -> None:
    """Record a good attempt and its duration. `error`: why its snapshot is still missing."""
    before = read(data_dir, name) or BackupStatus(good_s)
    status = BackupStatus(
        before.first_s, good_s, seconds, error, shortfall_s, ambiguous, removal_error=removal_error
    )
    _write(data_dir / FOLDER / name, json.dumps(asdict(status)))


def record_failure(data_dir: Path, name: str, error: str) -> None:
    """Record a failed attempt; the time of the last good one stays."""
    before = read(data_dir, name) or BackupStatus(time.time())
    status = replace(before, error=error, failures=before.failures + 1, failed_s=time.time())
    _write(data_dir / FOLDER / name, json.dumps(asdict(status)))


def failed_backups(data_dir: Path) -> Attempts:
    """Return the failures since the last good backup. The error is not for strangers."""
    status = read(data_dir, BACKUP)
    if status is None or not status.error:
        return Attempts()
    return Attempts(max(1, status.failures), status.error.partition("\n")[0])


def configured_name(data_dir: Path) -> str | None:
    """The `BackupState.name` of the server's own destination; None if none is recorded."""
    try:
        return (data_dir / FOLDER / CONFIGURED).read_text(errors="replace").strip() or None
    except OSError:
        return None


def record_configured(data_dir: Path, name: str | None) -> None:
    """Record the `BackupState.name` of the server's own destination, or that the server has
    none."""
    if name is None:
        with contextlib.suppress(OSError):
            (data_dir / FOLDER / CONFIGURED).unlink()
    elif name != configured_name(data_dir):
        _write(data_dir / FOLDER / CONFIGURED, name)


def _write(path: Path, line: str) -> None:
    """Replace the file. If that fails the old status stays, and its age raises the alert."""
    fresh = path.with_name(f"{path.name}.{os.getpid()}")
    with contextlib.suppress(OSError):
        if on_disk.is_dir(path.parent.parent):
            ownership.make_folder(path.parent)
        with replacing(path, sync="nothing", adopted=True, draft=fresh) as file:
            file.write(f"{line}\n".encode())


def gauges(data_dir: Path, *, configured: bool) -> dict[str, Callable[[], float | None]]:
    """A function for each metric of backups, by its name; None means that there is no value.

    Without a good attempt an age counts from the first attempt of a backup. Without any, it counts
    from this call if a destination is `configured`.
    """
    begun_s = time.time() if configured else None

    def age(name: str) -> float | None:
        status = read(data_dir, name)
        if status is not None and status.good_s is not None:
            since_s: float | None = status.good_s
        else:
            first = read(data_dir, BACKUP) or status
            since_s = begun_s if first is None else first.first_s
        return None if since_s is None else round(max(0.0, time.time() - since_s), 1)

    def of(name: str, value: Callable[[BackupStatus], float | None]) -> Callable[[], float | None]:
        return lambda: None if (status := read(data_dir, name)) is None else value(status)

    return {
        "zkd_backup_age_seconds": lambda: age(BACKUP),
        "zkd_backup_failed": of(BACKUP, lambda status: int(bool(status.error))),
        "zkd_backup_verify_age_seconds": lambda: age(VERIFY),
        "zkd_backup_verify_failed": of(VERIFY, lambda status: int(bool(status.error))),
        "zkd_backup_restore_seconds": of(VERIFY, lambda status: status.seconds),
        "zkd_backup_shortfall_seconds": of(BACKUP, lambda status: round(status.shortfall_s, 1)),
        "zkd_backup_ambiguous": of(BACKUP, lambda status: int(status.ambiguous)),
        "zkd_backup_removal_failed": of(BACKUP, lambda status: int(bool(status.removal_error))),
    }
