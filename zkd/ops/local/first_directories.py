"""Creates a server's data directories and myid before its first start.

This is the work of Apache ZooKeeper's zkServer-initialize.sh, except that nothing is ever deleted:
a directory with a server's data is refused, or its data is moved aside as by `zkd restore`. A
member that has data and lacks only myid gets that file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import rights
from zkd.base.system.file_systems import require_features
from zkd.base.system.files import make_durable
from zkd.base.system.ownership import give_to_owner, make_folder
from zkd.config import Config, remembered
from zkd.config.loader import data_directories, examine
from zkd.storage.apache.log_file import FOLDER as APACHE
from zkd.storage.files import (
    IDENTITY_NAME,
    KEY_NAME,
    KEY_UNUSED_NAME,
    LOG_NAME,
    MEMBERS_NAME,
    OLD_LOG_NAME,
    PERMIT_NAME,
    PROGRESS_NAME,
    TREES,
)
from zkd.storage.repair.aside import Folders, put_aside, roll_back
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.snapshots.restore import files_of, later_snapshots, locked

MYID = "myid"
_DATA = (LOG_NAME, OLD_LOG_NAME, TREES)
_KNOWN = (IDENTITY_NAME, KEY_NAME, KEY_UNUSED_NAME, MEMBERS_NAME, PROGRESS_NAME, "diverged.json")
"""The files in which a member remembers its ensemble."""
_HAS_DATA = "this directory already contains server data"
_GROWING = 'docs/ensembles.md, "From one server to three, and back"'


@dataclass(frozen=True, slots=True)
class Initialized:
    """The result of `initialize`. `made` are the directories that were created, and `aside` the
    directories with the old data. `kept` means that the server has data, and only myid was
    written."""

    data_dir: Path
    log_dir: Path
    made: list[Path]
    aside: tuple[Path, ...]
    kept: bool = False


@rights.private()
def initialize(file: Path, my_id: int | None, *, empty: bool) -> Initialized:
    """Prepare the directories that a configuration names. Raises OperatorError."""
    data_dir, log_dir = data_directories(file)
    aside = put_data_aside(data_dir, log_dir) if empty else ()
    directories = dict.fromkeys((data_dir, log_dir))
    if existing := [path for directory in directories for path in data_in(directory)]:
        _name_data(file, data_dir, my_id, existing)
        give_to_owner(data_dir)
        return Initialized(data_dir, log_dir, [], aside, kept=True)
    made = [directory for directory in directories if _make(directory)]
    if my_id is not None:
        _write_my_id(file, data_dir / MYID, my_id)
    (data_dir / PERMIT_NAME).touch()
    make_durable(data_dir / PERMIT_NAME)
    for directory in directories:
        give_to_owner(directory)
    return Initialized(data_dir, log_dir, made, aside)


def data_in(folder: Path) -> Iterator[Path]:
    """Yield the files of a server's data in a directory."""
    for pattern in _DATA:
        yield from folder.glob(pattern)
    if _has_apache_data(folder):
        yield folder / APACHE


def _has_apache_data(folder: Path) -> bool:
    """Whether version-2 may have files. zkServer-initialize.sh leaves an empty one."""
    try:
        return any((folder / APACHE).iterdir())
    except OSError:
        return os.path.lexists(folder / APACHE)


def _name_data(file: Path, data_dir: Path, my_id: int | None, existing: list[Path]) -> None:
    """Write the missing myid of a server with data. Raises OperatorError in every other case."""
    if apache := [path for path in existing if path.name == APACHE]:
        mend = "migrate this Apache ZooKeeper data (docs/migration.md), or choose another directory"
        raise OperatorError(_HAS_DATA, str(apache[0]), mend, code="apache_data")
    if my_id is not None and not on_disk.exists(data_dir / MYID):
        _write_my_id(file, data_dir / MYID, my_id, _refuse_outvoted)
        return
    config = examine(file).config
    was_member = remembered.read(data_dir) is not None  # a standalone server may have an ID too
    if config is not None and config.distributed and config.my_id == my_id and not was_member:
        _refuse_outvoted(config)
        return
    if on_disk.exists(data_dir / MYID):
        keep = f"start the server with this data and the ID in {data_dir / MYID}"
    elif config is None:
        keep = "add --myid N to keep the data"
    else:
        keep = "start the server with this data"
    mend = f"{keep}, specify another directory, or move the data aside with --empty"
    raise OperatorError(_HAS_DATA, str(existing[0]), mend, code="data_exists")


def _refuse_outvoted(config: Config) -> None:
    """Raise OperatorError unless this server's data would become an ensemble's."""
    if not config.distributed:
        raise OperatorError(
            f"{_HAS_DATA}, and the configuration is for a standalone server, which needs no ID",
            str(config.data_dir),
            f"to keep the data in an ensemble, follow {_GROWING}; --empty moves the data aside",
            code="data_exists",
        )
    is_observer = config.my_id not in {line.id for line in config.membership.voters()}
    if is_observer and remembered.read(config.data_dir) is None:
        raise OperatorError(
            f"{_HAS_DATA}, and the voters would found an empty ensemble without this observer",
            str(config.data_dir),
            f"to keep the data, make this server a voter ({_GROWING}); --empty moves it aside",
            code="data_outvoted",
        )


def put_data_aside(data_dir: Path, log_dir: Path) -> tuple[Path, ...]:
    """Move a stopped server's data aside, and return their new directories. OperatorError."""
    for folder in (data_dir, log_dir):
        if _has_apache_data(folder):
            what, where = "this directory contains Apache ZooKeeper data", str(folder / APACHE)
            raise OperatorError(
                what, where, "move the data away, or choose another directory", code="apache_data"
            )
    if not (on_disk.is_dir(data_dir) and on_disk.is_dir(log_dir)):
        return ()
    with locked(data_dir, log_dir):
        there = Folders(data_dir, log_dir)
        roll_back(there)
        rename_old_files(log_dir)
        files = [*files_of(log_dir), *files_of(data_dir), *later_snapshots(data_dir, -1)]
        files += [data_dir / name for name in _KNOWN if on_disk.exists(data_dir / name)]
        return put_aside(there, dict.fromkeys(files))


def _make(folder: Path) -> bool:
    """Create a directory, and return whether it was missing."""
    require_features(folder)
    with os_errors_as("cannot be created", folder):
        return make_folder(folder)


def _write_my_id(
    file: Path, path: Path, my_id: int, check: Callable[[Config], None] = lambda _: None
) -> None:
    """Write myid, and restore the previous file if the configuration is invalid with this ID, or
    if `check` raises OperatorError for it."""
    with os_errors_as("cannot be written", path):
        before = path.read_bytes() if on_disk.exists(path) else None
        path.write_text(f"{my_id}\n")
        make_durable(path)
    try:
        check(configuration.load(file))
    except OperatorError:
        if before is None:
            path.unlink()
        else:
            path.write_bytes(before)
        raise
