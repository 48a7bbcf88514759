"""Creates a server's data directories and myid before its first start.

This is the work of Apache ZooKeeper's zkServer-initialize.sh, except that nothing is ever deleted:
a directory with a server's data is refused, or its data is moved aside as by `zkd restore`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.config import ConfigError
from zkd.config.loader import data_directories
from zkd.storage.apache_log import FOLDER as APACHE
from zkd.storage.aside import Folders, put_aside, take_back
from zkd.storage.files import IDENTITY_NAME, LOG_NAME, MEMBERS_NAME, OLD_LOG_NAME, TREES
from zkd.storage.renaming import take_new_names
from zkd.storage.restore import files_of, later_snapshots, locked
from zkd.system import rights
from zkd.system.files import make_durable
from zkd.system.ownership import give_to_owner, make_folder

MYID = "myid"
MARK = "initialize"
"""An empty file that allows an empty member of an ensemble to vote with db.autocreate=false."""
_DATA = (LOG_NAME, OLD_LOG_NAME, TREES, APACHE)
_KNOWN = (IDENTITY_NAME, MEMBERS_NAME, "diverged.json")
"""What a member remembers of its ensemble."""


@dataclass(frozen=True, slots=True)
class Initialized:
    """`made`: the directories that were missing. `aside`: the directories of the old data."""

    data_dir: Path
    log_dir: Path
    made: list[Path]
    aside: tuple[Path, ...]


@rights.private()
def initialize(file: Path, my_id: int | None, *, empty: bool) -> Initialized:
    """Prepare the directories that a configuration names. Raises OperatorError."""
    data_dir, log_dir = data_directories(file)
    aside = put_data_aside(data_dir, log_dir) if empty else ()
    directories = dict.fromkeys((data_dir, log_dir))
    for directory in directories:
        _refuse_data(directory)
    made = [directory for directory in directories if _make(directory)]
    if my_id is not None:
        _write_my_id(file, data_dir / MYID, my_id)
    (data_dir / MARK).touch()
    make_durable(data_dir / MARK)
    for directory in directories:
        give_to_owner(directory)
    return Initialized(data_dir, log_dir, made, aside)


def data_in(folder: Path) -> Iterator[Path]:
    """Yield the files of a server's data in a directory."""
    for pattern in _DATA:
        yield from folder.glob(pattern)


def _refuse_data(folder: Path) -> None:
    found = next(data_in(folder), None)
    if found is not None:
        raise OperatorError(
            "this directory already contains server data",
            str(found),
            "start the server with this data, specify another directory, or move the data aside "
            "with --empty",
        )


def put_data_aside(data_dir: Path, log_dir: Path) -> tuple[Path, ...]:
    """Move a stopped server's data aside, and return their new directories. OperatorError."""
    for folder in (data_dir, log_dir):
        if (folder / APACHE).exists():
            what, where = "this directory contains Apache ZooKeeper data", str(folder / APACHE)
            raise OperatorError(what, where, "move the data away, or choose another directory")
    if not (data_dir.is_dir() and log_dir.is_dir()):
        return ()
    with locked(data_dir, log_dir):
        there = Folders(data_dir, log_dir)
        take_back(there)
        take_new_names(log_dir)
        found = [*files_of(log_dir), *files_of(data_dir), *later_snapshots(data_dir, -1)]
        found += [data_dir / name for name in _KNOWN if (data_dir / name).exists()]
        return put_aside(there, dict.fromkeys(found))


def _make(folder: Path) -> bool:
    """Create a directory, and return whether it was missing."""
    try:
        return make_folder(folder)
    except OSError as error:
        raise OperatorError(f"cannot be created: {error.strerror}", str(folder)) from None


def _write_my_id(file: Path, path: Path, my_id: int) -> None:
    """Write myid, and restore the previous file if the configuration is invalid with this ID."""
    try:
        before = path.read_bytes() if path.exists() else None
        path.write_text(f"{my_id}\n")
        make_durable(path)
    except OSError as error:
        raise OperatorError(f"cannot be written: {error.strerror}", str(path)) from None
    try:
        configuration.load(file)
    except ConfigError:
        if before is None:
            path.unlink()
        else:
            path.write_bytes(before)
        raise
