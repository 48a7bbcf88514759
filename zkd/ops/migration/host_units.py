"""Installs and removes the units that give zkd the old server's place among the host's units.

While zkd runs, the old unit is a *stand-in*: it has no process, starts after zkd, and stops before
zkd. Units that name the old unit therefore need no edit. No file of another program is changed.

The stand-in consists of the drop-in zz-zkd.conf, and of a copy that outlasts the old installation.
A stop of the stand-in does not reach zkd, so that the old package's scripts cannot stop zkd.

If zkd's directory is inside the old dataDir, or below another user's directory, the service reaches
it through a bind mount. At boot, the mount follows the units that the old server followed, and then
waits up to 10 minutes for the directory.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import replacing
from zkd.config.reader import GivenKey
from zkd.ops.ensemble.secured.handover import make_directory, pinned, set_access
from zkd.ops.migration import unit_files
from zkd.ops.migration.record import MigrationRecord
from zkd.ops.migration.services import stop_unit, systemctl, unit_properties, unit_words

_UNITS: Final = Path("/etc/systemd/system")
_SPARE_UNITS: Final = Path("/usr/local/lib/systemd/system")
"""systemd ignores a drop-in without a unit. A copy here outlasts the old installation."""


def _write(path: Path, text: str) -> None:
    if not on_disk.exists(path.parent):
        make_directory(path.parent)
        set_access(path.parent, 0o755)
    with replacing(path, sync="content and name") as file:
        file.write(text.encode())
    path.chmod(0o644)


def _remove(path: Path) -> None:
    if os.path.lexists(path):  # on a read-only file system, unlink fails for a missing file too
        path.unlink()
    if path.parent.suffix == ".d":
        with suppress(OSError):  # it has other drop-ins
            path.parent.rmdir()


def _drop_in(record: MigrationRecord) -> Path:
    return _UNITS / f"{record.new.unit}.d/migrated.conf"


def _mount_unit(point: str) -> str:
    command = ["systemd-escape", "--path", "--suffix=mount", point]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def _wait_unit(point: str) -> str:
    return f"{_mount_unit(point).removesuffix('.mount')}-wait.service"


def install(record: MigrationRecord, carried: Sequence[GivenKey]) -> None:
    """Write zkd's drop-in, and mount zkd's directories. Raises OperatorError and OSError."""
    _write(_drop_in(record), unit_files.drop_in(carried))
    for point, source in record.mounts.items():
        directory, wait = Path(source).resolve(), _wait_unit(point)
        _write(_UNITS / wait, unit_files.volume_wait(directory, carried))
        _write(_UNITS / _mount_unit(point), unit_files.bind_mount(directory, Path(point), wait))
    systemctl("daemon-reload")
    mount(record)


def mount(record: MigrationRecord) -> None:
    """Mount zkd's directories, as a start of zkd does. Raises OperatorError and OSError."""
    for point, source in record.mounts.items():
        systemctl("start", "--", _mount_unit(point))
        with pinned(Path(source)) as same:
            if not same.samefile(point):
                what, mend = f"this is not the directory {source}", "unmount it"
                raise OperatorError(what, point, mend, code="files_mismatch")


def uninstall(record: MigrationRecord) -> None:
    """Undo `install`. Raises OperatorError and OSError."""
    for point in record.mounts:
        for unit in (_mount_unit(point), _wait_unit(point)):
            stop_unit(unit)
            _remove(_UNITS / unit)
        with suppress(OSError):  # it was never created
            Path(point).rmdir()
    _remove(_drop_in(record))
    systemctl("daemon-reload")


def _stand_in_files(record: MigrationRecord) -> list[Path]:
    """Return the stand-in's drop-in, and its spare unit unless the old unit has that place."""
    if not record.old_unit_file or not record.new.unit:
        return []
    files = [_UNITS / f"{record.old.unit}.d/zz-zkd.conf", _SPARE_UNITS / record.old.unit]
    return [path for path in files if str(path) != record.old_unit_file]


def stop_old(record: MigrationRecord) -> None:
    """Stop Apache ZooKeeper. A unit that becomes the stand-in stays enabled, because `disable`
    would remove its aliases too. Raises OperatorError."""
    (replace(record.old, enable_by="") if record.new.unit else record.old).stop()


def start_zkd(record: MigrationRecord, say: Callable[[str], None]) -> None:
    """Turn the old unit into the stand-in, and start zkd. Raises OperatorError and OSError."""
    if files := _stand_in_files(record):
        if not on_disk.exists(files[0]):
            stop_unit(record.old.unit)  # another unit may have started it again
        for path in files:
            try:
                _write(path, unit_files.stand_in(record.new.unit))
            except OperatorError, OSError:
                if path.parent != _SPARE_UNITS:
                    raise
                say(f"warning: {path} cannot be written, so keep {record.old_unit_file}")
        systemctl("daemon-reload")
    record.new.start()


def remove_stand_in(record: MigrationRecord) -> None:
    """Restore the old unit, so that no other unit starts zkd. Raises OperatorError and OSError."""
    if files := _stand_in_files(record):
        stop_unit(record.old.unit)
        for path in reversed(files):
            _remove(path)
        systemctl("daemon-reload")


def pause_bound_units(record: MigrationRecord) -> None:
    """Stop the units that systemd would stop after the old unit, while they still have a server.
    Raises OperatorError and OSError."""
    bound = unit_words(unit_properties(record.old.unit)["BoundBy"]) if record.old.unit else []
    if running := [name for name in bound if unit_properties(name)["ActiveState"] == "active"]:
        record.paused_units = sorted({*record.paused_units, *running})
        record.enter(record.stage)
        systemctl("stop", "--", *running)


def resume_bound_units(record: MigrationRecord) -> None:
    """Start the units that `pause_bound_units` has stopped. Raises OperatorError."""
    if record.paused_units:
        systemctl("start", "--no-block", "--", *record.paused_units)
        record.paused_units = []
