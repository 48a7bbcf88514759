"""Locks Apache ZooKeeper out of its data, and gives it data again.

A watchdog, a boot script or a package upgrade may start Apache ZooKeeper long after the migration.
That server would serve outdated data, or vote without writes that this member has acknowledged.
So `version-2` is renamed, and a plain file takes its name, with which Apache ZooKeeper exits.

Either server's user may put a link in place of any name in its directories. So each file is opened
with the rights of that user, never with root's.
"""

from __future__ import annotations

import os
import resource
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from zkd.base import failpoints, on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system.files import make_durable, open_descriptor, sync_folder
from zkd.base.units import size
from zkd.config import Config
from zkd.ops.apache import exporting
from zkd.ops.apache.folders import EPOCH_FILES, MYID, ApacheFolders
from zkd.ops.migration.record import MigrationRecord
from zkd.storage.apache.log_file import FOLDER, log_files
from zkd.storage.apache.snapshot_file import zxid_of
from zkd.storage.files import TREES, find_log
from zkd.storage.repair.check import Progress
from zkd.storage.space.survey import file_bytes

_EXPORT: Final = "from-zkd"
_DATA_FILES: Final = ("snapshot.", "log.", *EPOCH_FILES)
_SNAPSHOTS_COPIED: Final = 3
"""The least number of snapshots that Apache ZooKeeper's purge keeps."""
_READING: Final = os.O_RDONLY | os.O_NONBLOCK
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
            if not on_disk.exists(aside):
                current.rename(aside)
            failpoints.hit("migrate.step")
            current.write_text(_NOTICE)
            make_durable(current)
    ApacheFolders(*kept(record)).require_no_writer()


@contextmanager
def opened(record: MigrationRecord, config: Config) -> Iterator[ApacheFolders]:
    """Yield the kept files for an import, and act as zkd's user. If Apache ZooKeeper has another
    user, that user opens the files, and zkd's user gets links to the descriptors. A file that zkd's
    user may not read is copied, or is omitted if it is old. Raises OSError."""
    folders = ApacheFolders(*kept(record))
    if record.old.uid == record.new.uid:
        with record.old.as_user():
            yield folders
        return
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with _scratch(record, config) as top, ExitStack() as stack:
        views = {folder: top / str(n) for n, folder in enumerate(dict.fromkeys(kept(record)))}
        with record.old.as_user():
            descriptors = {
                path: stack.enter_context(open_descriptor(path, _READING))
                for folder in views
                for path in folder.iterdir()
                if path.name.startswith(_DATA_FILES)
            }
            recent = folders.snapshots()[:_SNAPSHOTS_COPIED]
            recent += log_files(folders.log_dir, zxid_of(recent[-1].name) if recent else -2)
        with record.new.as_user():
            for view in views.values():
                view.mkdir()
            for path, descriptor in descriptors.items():
                link, seen = f"/proc/{os.getpid()}/fd/{descriptor}", views[path.parent] / path.name
                if os.access(link, os.R_OK):
                    seen.symlink_to(link)
                elif path in recent or path.name in EPOCH_FILES:
                    with open(descriptor, "rb", closefd=False) as reader, seen.open("xb") as writer:
                        shutil.copyfileobj(reader, writer)
            yield ApacheFolders(*(views[folder] for folder in kept(record)))


def prepare_return(record: MigrationRecord, config: Config, *, exports: bool) -> None:
    """Create the old directories and myid if they are gone, as after a reboot that has emptied
    /tmp. Raises OperatorError if they cannot take the data."""
    exports = exports or not all(on_disk.is_dir(path) for path in kept(record))
    if exports:
        _require_log(config)
    needed = sum(map(file_bytes, config.data_dir.glob(f"{TREES}*"))) if exports else 0
    mend = f"create the directory, and give it to the user {record.old.user.name}"
    with record.old.as_user():
        for directory in _directories(record):
            with os_errors_as("cannot be written", directory, mend):
                directory.mkdir(parents=True, exist_ok=True)
                tempfile.TemporaryFile(dir=directory).close()
        if config.distributed and not on_disk.exists(path := Path(record.old_dirs[0], MYID)):
            path.write_text(f"{config.my_id}\n")
    if (free := shutil.disk_usage(record.old_dirs[0]).free) < needed:
        what = f"the export needs about {size(needed)} here, but only {size(free)} is free"
        raise OperatorError(what, record.old_dirs[0], "free some space", code="disk_full")
    room, place = max(_scratch_places(record, config)) if exports else (0, Path())
    if room < needed:
        what = f"the export needs about {size(needed)} for a draft, besides the space for its copy"
        mend = "free some space, or set TMPDIR to another volume"
        raise OperatorError(what, str(place), mend, code="disk_full")


def _require_log(config: Config) -> None:
    if not on_disk.exists(find_log(config.data_log_dir)):
        what, mend = "zkd's transaction log is missing", "mount its volume, or restore a backup"
        raise OperatorError(what, str(config.data_log_dir), mend, code="log_missing")


def export(record: MigrationRecord, config: Config, progress: Progress) -> None:
    """Export zkd's data to a subdirectory of the old directories. zkd's user writes the files, and
    the old server's user copies them. Raises OperatorError and OSError."""
    _require_log(config)
    _remove_export(record)  # of a run that was killed
    try:
        _export(record, config, progress)
    except BaseException:
        _remove_export(record)
        raise


def _remove_export(record: MigrationRecord) -> None:
    with record.old.as_user():
        for directory in _directories(record):
            shutil.rmtree(directory / _EXPORT, ignore_errors=True)


def _export(record: MigrationRecord, config: Config, progress: Progress) -> None:
    with record.old.as_user():
        for directory in _directories(record):
            (directory / _EXPORT).mkdir()
            (directory / _EXPORT / FOLDER).mkdir()
    with _scratch(record, config) as scratch:
        drafts = {old: scratch / str(n) / FOLDER for n, old in enumerate(_directories(record))}
        with record.new.as_user():
            data_dir, log_dir = (drafts[Path(name)] for name in record.old_dirs)
            exporting.export(config, data_dir, log_dir, None, progress)
            files = [(old, path) for old, draft in drafts.items() for path in draft.iterdir()]
        for old, path in files:
            _copy(record, path, old / _EXPORT / FOLDER / path.name)


def _scratch_places(record: MigrationRecord, config: Config) -> list[tuple[int, Path]]:
    """Return the room for a draft in each place that zkd's user may use. zkd's own volume may be
    full, or read-only. On Apache ZooKeeper's volume, the copy takes half of the free space."""
    with record.old.as_user():
        old_volume = Path(record.old_dirs[0]).stat().st_dev
    with record.new.as_user():
        places = [config.data_dir, Path(os.environ.get("TMPDIR", "/var/tmp"))]
        return [
            (shutil.disk_usage(place).free // (1 + (place.stat().st_dev == old_volume)), place)
            for place in [place for place in places if os.access(place, os.W_OK)] or places
        ]


@contextmanager
def _scratch(record: MigrationRecord, config: Config) -> Iterator[Path]:
    """Yield a new directory of zkd's user."""
    prefix = f"zkd-export-{Path(record.config).stem}."
    for _, place in _scratch_places(record, config):
        with record.new.as_user():
            for left in place.glob(f"{prefix}*"):
                shutil.rmtree(left, ignore_errors=True)  # of a run that was killed
    _, roomiest = max(_scratch_places(record, config))
    with record.new.as_user():
        scratch = Path(tempfile.mkdtemp(prefix=prefix, dir=roomiest))
    try:
        yield scratch
    finally:
        with record.new.as_user():
            shutil.rmtree(scratch, ignore_errors=True)


def _copy(record: MigrationRecord, source: Path, target: Path) -> None:
    with record.new.as_user():
        reader = source.open("rb")
    with reader, record.old.as_user():
        with target.open("xb") as writer:
            shutil.copyfileobj(reader, writer)
        make_durable(target)
        make_durable(target.parent)
        sync_folder(target.parents[2])


def let_in(record: MigrationRecord) -> None:
    """Give Apache ZooKeeper the exported data, or else its own. Raises OperatorError."""
    with record.old.as_user():
        for aside in reversed(kept(record)):
            current, exported = aside.with_name(FOLDER), aside.with_name(_EXPORT)
            source = exported / FOLDER if record.is_exported else aside
            if on_disk.exists(source):
                if on_disk.is_dir(current) and any(current.iterdir()):
                    what = "Apache ZooKeeper was started during the migration, and has written here"
                    mend = "stop it, move this directory away, and repeat the command"
                    raise OperatorError(what, str(current), mend, code="apache_data")
                if on_disk.is_file(current):
                    current.unlink()
                failpoints.hit("migrate.step")
                source.rename(current)
                sync_folder(current.parent)
            shutil.rmtree(exported, ignore_errors=True)
