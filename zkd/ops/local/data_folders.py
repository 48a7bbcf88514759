"""Creates a server's data directories at startup, and checks their owner and permissions.

An error is found here before any process starts, so that it is one message.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights
from zkd.base.system.ownership import make_folder
from zkd.config import exposures
from zkd.storage.files import LOCK_NAME, LOG_NAME, MARK_NAME, VALUES

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

WRITTEN = (
    LOCK_NAME,
    MARK_NAME,
    LOG_NAME,
    f"{LOG_NAME}-wal",
    f"{LOG_NAME}-shm",
    VALUES,
    "tree-*.db",
)
"""The patterns of the names in dataDir and dataLogDir that a server opens for writing."""


def prepare(config: Config, make: Callable[[Path], object] = make_folder) -> None:
    """Make the directories with `make`. Raises OperatorError if the server could not use them or
    their files, or if everybody may read what is in there."""
    for key, folder in (("dataDir", config.data_dir), ("dataLogDir", config.data_log_dir)):
        try:
            _make(key, folder, config.datadir_autocreate, make)
            if folder.exists():
                _refuse_unusable(key, folder)
        except PermissionError as error:
            what = f"this user cannot access a directory in the path of {key}"
            where = str(rights.obstacle(folder))
            raise OperatorError(
                what, where, rights.how_to_open(folder), code="permission_denied"
            ) from error
    _refuse_closed_files(config)
    exposures.refuse_open_files(config)


def _make(key: str, folder: Path, may_be_made: bool, make: Callable[[Path], object]) -> None:
    if folder.is_dir():
        return
    if folder.exists() or folder.is_symlink():
        what = f"{key} is not a directory"
        raise OperatorError(
            what,
            str(folder),
            "move the file away, or choose another directory",
            code="not_a_directory",
        )
    if not may_be_made:
        raise OperatorError(
            "the data directory is missing and datadir.autocreate is false",
            str(folder),
            "create the directory, or set datadir.autocreate=true",
            code="directory_missing",
        )
    try:
        make(folder)
    except OSError as error:
        above = next(parent for parent in folder.parents if parent.exists())
        mend = (
            "create the directory as root and make this user its owner: "
            f"{rights.how_to_make(folder)}"
        )
        if isinstance(error, NotADirectoryError):
            mend = f"{above} is not a directory; choose another one"
        elif rights.is_read_only(above):
            mend = (
                f"the file system of {above} is read-only; choose a directory on another file "
                "system"
            )
        what = f"the data directory cannot be created: {error.strerror}"
        raise OperatorError(what, str(folder), mend, code=system_code(error)) from None


def _refuse_unusable(key: str, folder: Path) -> None:
    if rights.is_read_only(folder):
        what = f"the file system of {key} is read-only"
        mend = "mount it read-write, or choose a directory on another file system"
        raise OperatorError(what, str(folder), mend, code="read_only_file_system")
    if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
        what = f"this user lacks read or write permission on {key}"
        raise OperatorError(what, str(folder), rights.how_to_open(folder), code="permission_denied")
    for path in _written(folder):
        if not os.access(path, os.R_OK | os.W_OK) and os.path.lexists(path):
            what = "this user lacks read or write permission on one of the server's files"
            raise OperatorError(
                what, str(path), rights.how_to_open(path, folder), code="permission_denied"
            )


def _refuse_closed_files(config: Config) -> None:
    """Raise OperatorError if this user cannot read a configured file that the server needs to
    start."""
    for key, path in (
        ("session.key", config.session_key),
        ("sasl.keytab", config.sasl_keytab),
        ("sasl.users", config.sasl_users),
        ("java.security.auth.login.config", config.login_config),
    ):
        if path is None or key not in config.raw or config.plugins_disabled:
            continue
        if not os.access(path, os.R_OK) and (rights.obstacle(path) != path or path.exists()):
            what = f"this user cannot read the file specified by {key}"
            raise OperatorError(what, str(path), rights.how_to_open(path), code="permission_denied")


def warn_root(config: Config, log: Log) -> None:
    """Log a warning if root has started the server of another user.

    The supervisor gives the files to that user when the server begins to serve, and at an orderly
    stop. After a crash, the files that were created in between belong to root.
    """
    for folder in dict.fromkeys((config.data_dir, config.data_log_dir)):
        info = folder.stat()
        if os.geteuid() == 0 != info.st_uid:
            name = rights.user_name(info.st_uid)
            command = rights.how_to_give(folder, info.st_uid, info.st_gid)
            log.warning(
                "data.owner", folder=str(folder), owner=name,
                what="the server is running as root: new files are owned by root until the server "
                "shuts down gracefully",
                mend=f"start it as {name}; after a crash, first run: {command}",
            )  # fmt: skip


def foreign(config: Config) -> Iterator[exposures.Exposure]:
    """Files of the server that belong to another user than their directory, as after a start by
    root: the server's own user cannot open them."""
    for folder in dict.fromkeys((config.data_dir, config.data_log_dir)):
        info = folder.stat()
        for path in _written(folder):
            try:
                owner = path.stat().st_uid
            except FileNotFoundError:  # the server has purged a value file
                continue
            if owner != info.st_uid:
                name = rights.user_name(info.st_uid)
                command = rights.how_to_give(folder, info.st_uid, info.st_gid)
                what = (
                    f"it is owned by {rights.user_name(owner)}, but its directory is "
                    f"owned by {name}"
                )
                yield exposures.Exposure(what, path, command, code="wrong_owner")
                break


def _written(folder: Path) -> Iterator[Path]:
    for pattern in WRITTEN:
        yield from folder.glob(pattern)
