"""Locks Apache ZooKeeper out of its data, and gives it data again.

A watchdog, a boot script or a package upgrade may start Apache ZooKeeper long after the migration.
That server would serve outdated data, or vote without writes that this member has acknowledged.
So `version-2` is renamed, and a plain file takes its name, with which Apache ZooKeeper exits.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from zkd.base import failpoints
from zkd.base.errors import OperatorError
from zkd.base.system.files import make_durable, sync_folder
from zkd.config import Config
from zkd.ops.apache import exporting
from zkd.ops.apache.folders import ApacheFolders
from zkd.ops.migration.record import MigrationRecord
from zkd.storage.apache.log_file import FOLDER
from zkd.storage.files import find_log
from zkd.storage.repair.check import Progress

_EXPORT: Final = "from-zkd"
_NOTICE: Final = (
    "This server runs zkd now. This file keeps Apache ZooKeeper from starting with outdated data.\n"
    "To return to Apache ZooKeeper, run: zkd migrate --switch-back\n"
)


def _directories(record: MigrationRecord) -> list[Path]:
    return list(dict.fromkeys(map(Path, record.old_dirs)))


def kept(record: MigrationRecord) -> list[Path]:
    """Return the new names of `version-2` in dataDir and in dataLogDir."""
    return [Path(name, f"{FOLDER}.before-zkd-{record.stamp}") for name in record.old_dirs]


def lock_out(record: MigrationRecord) -> None:
    """Keep a stopped Apache ZooKeeper from starting. Raises OperatorError and OSError."""
    with record.old.as_user():
        for aside in kept(record):
            current = aside.with_name(FOLDER)
            if not aside.exists():
                current.rename(aside)
            failpoints.hit("migrate.step")
            current.write_text(_NOTICE)
            make_durable(current)
    ApacheFolders(*kept(record)).require_no_writer()


def export(record: MigrationRecord, config: Config, progress: Progress) -> None:
    """Export zkd's data to a subdirectory of the old directories. Raises OperatorError."""
    if not find_log(config.data_log_dir).exists():
        what, mend = "zkd's transaction log is missing", "mount its volume, or restore a backup"
        raise OperatorError(what, str(config.data_log_dir), mend, code="log_missing")
    with record.old.as_user():
        for directory in _directories(record):
            shutil.rmtree(directory / _EXPORT, ignore_errors=True)  # of a run that was killed
            (directory / _EXPORT).mkdir()
    data_dir, log_dir = (Path(name, _EXPORT, FOLDER) for name in record.old_dirs)
    exporting.export(config, data_dir, log_dir, None, progress)


def let_in(record: MigrationRecord) -> None:
    """Give Apache ZooKeeper the exported data, or else its own. Raises OperatorError."""
    with record.old.as_user():
        for aside in reversed(kept(record)):
            current, exported = aside.with_name(FOLDER), aside.with_name(_EXPORT)
            source = exported / FOLDER if record.is_exported else aside
            if source.exists():
                if current.is_dir() and any(current.iterdir()):
                    what = "Apache ZooKeeper was started during the migration, and has written here"
                    mend = "stop it, move this directory away, and repeat the command"
                    raise OperatorError(what, str(current), mend, code="apache_data")
                if current.is_file():
                    current.unlink()
                failpoints.hit("migrate.step")
                source.rename(current)
                sync_folder(current.parent)
            shutil.rmtree(exported, ignore_errors=True)
