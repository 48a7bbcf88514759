"""What a server knows of its backups and local snapshots, without reading the destination."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from zkd.config import Config
from zkd.ops.backup import status
from zkd.ops.snapshots.taking import whole_snapshots


def summary(config: Config) -> dict[str, Any]:
    """Return the destination, the last backup and verification, and the snapshots as JSON values.
    The commands of a destination are left out, because they may contain credentials."""
    kind = "directory" if config.backup_to is not None else "command" if config.backup_put else None
    return {
        "destination": kind,
        "directory": None if config.backup_to is None else str(config.backup_to),
        "backup": _attempts(status.read(config.data_dir, status.BACKUP), is_backup=True),
        "verification": _attempts(status.read(config.data_dir, status.VERIFY), is_backup=False),
        "snapshots": _snapshots(whole_snapshots(config.data_dir)),
    }


def _attempts(found: status.Status | None, *, is_backup: bool) -> dict[str, Any] | None:
    if found is None:
        return None
    fields: dict[str, Any] = {
        "good_ms": None if found.good_s is None else int(found.good_s * 1000),
        "failed": bool(found.error),
        "error": found.error or None,
    }
    if is_backup:
        fields |= {"shortfall_seconds": round(found.shortfall_s), "ambiguous": found.ambiguous}
    return fields


def _snapshots(paths: Iterable[Path]) -> dict[str, Any]:
    files = []
    for path in paths:
        with suppress(FileNotFoundError):  # it has just been purged
            files.append(path.stat())
    times = [int(one.st_mtime * 1000) for one in files]
    return {
        "count": len(files),
        "bytes": sum(one.st_size for one in files),
        "oldest_ms": min(times, default=None),
        "newest_ms": max(times, default=None),
    }
