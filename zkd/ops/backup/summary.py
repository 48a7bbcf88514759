"""What a member reports of its backups and snapshots."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from zkd.config import Config
from zkd.ops.backup.status import BACKUP, VERIFY, BackupStatus, read
from zkd.ops.snapshots.taking import whole_snapshots


def summary(config: Config) -> dict[str, Any]:
    """Return the destination, the last backup and verification, and the snapshots as JSON values.
    The commands of a destination are left out, because they may contain credentials."""
    kind = "directory" if config.backup_to is not None else "command" if config.backup_put else None
    return {
        "destination": kind,
        "directory": None if config.backup_to is None else str(config.backup_to),
        "backup": _attempts(read(config.data_dir, BACKUP), is_backup=True),
        "verification": _attempts(read(config.data_dir, VERIFY), is_backup=False),
        "snapshots": _snapshots(whole_snapshots(config.data_dir)),
    }


def _attempts(status: BackupStatus | None, *, is_backup: bool) -> dict[str, Any] | None:
    if status is None:
        return None
    fields: dict[str, Any] = {
        "good_ms": None if status.good_s is None else int(status.good_s * 1000),
        "failed": bool(status.error),
        "failed_ms": int(status.failed_s * 1000) or None,
        "error": status.error or None,
    }
    if is_backup:
        fields |= {"shortfall_seconds": round(status.shortfall_s), "ambiguous": status.ambiguous}
    return fields


def _snapshots(paths: Iterable[Path]) -> dict[str, Any]:
    files = []
    for path in paths:
        with suppress(FileNotFoundError):  # it has just been purged
            files.append(path.stat())
    times = [int(file.st_mtime * 1000) for file in files]
    return {
        "count": len(files),
        "bytes": sum(file.st_size for file in files),
        "oldest_ms": min(times, default=None),
        "newest_ms": max(times, default=None),
    }
