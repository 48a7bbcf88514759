"""Creates a server's data directories at startup, and checks their file system and permissions.

An error is found here before any process starts, so that it is one message.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.system import file_systems, rights
from zkd.base.system.ownership import make_folder
from zkd.config import exposures, remembered
from zkd.storage.files import (
    IDENTITY_NAME,
    LOCK_NAME,
    LOG_NAME,
    MARK_NAME,
    MEMBERS_NAME,
    OLD_LOG_NAME,
    PERMIT_NAME,
    TREES,
    VALUES,
)
from zkd.storage.repair.aside import SETS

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
_APACHE = "version-2"
_INITIALIZED = (
    PERMIT_NAME,
    _APACHE,
    f"{LOG_NAME}*",
    MARK_NAME,
    OLD_LOG_NAME,
    f"{TREES}*",
    IDENTITY_NAME,
    *SETS,
)
"""The patterns of the names that tell a volume from an empty mount point. myid and the lock file do
not, because provisioning scripts and commands also write them into a mount point."""


def prepare(config: Config, make: Callable[[Path], object] = make_folder) -> None:
    """Make the directories with `make`. Raises OperatorError if the server could not use them or
    their files, or if every user may read a file that `close_files` cannot close."""
    folders = {config.data_dir: "dataDir"}
    folders.setdefault(config.data_log_dir, "dataLogDir")
    for folder, key in folders.items():
        try:
            if not config.datadir_autocreate:
                _refuse_uninitialized(key, folder, config)
            _refuse_file_system(key, folder, config)
            _make(key, folder, make)
            if on_disk.exists(folder):
                _refuse_unusable(key, folder)
        except PermissionError as error:
            what = f"this user cannot access a directory in the path of {key}"
            where = str(rights.obstacle(folder))
            raise OperatorError(
                what, where, rights.how_to_open(folder), code="permission_denied"
            ) from error
    _refuse_reinitialized(config)
    _refuse_closed_files(config)
    exposures.refuse_open_files(config)
    _refuse_member_alone(config)


def _refuse_member_alone(config: Config) -> None:
    """Raise OperatorError if a standalone server would serve the data of an ensemble's member. The
    other members may be serving too, and would never get its writes."""
    my_id = config.data_dir / "myid"
    kept = (
        None
        if config.distributed or not on_disk.exists(my_id)
        else remembered.read(config.data_dir)
    )
    if kept is not None and len(kept.active.servers) > 1:
        members = ", ".join(map(str, sorted(kept.active.servers)))
        file = shlex.quote(str(config.source or "CONFIG"))
        raise OperatorError(
            f"the configuration is for a standalone server, but this data belongs to a member of "
            f"an ensemble with the servers {members}",
            str(config.data_dir / MEMBERS_NAME),
            "restore the server lines of the configuration. To serve a copy of the data alone, as "
            f"a separate ensemble, run: zkd ensemble fork {file}",
            code="server_lines_missing",
        )


def _refuse_uninitialized(key: str, folder: Path, config: Config) -> None:
    """Raise OperatorError for a directory that is missing, or that may be an empty mount point.
    Apache ZooKeeper demands its subdirectory version-2 for this purpose."""
    has_tree = any(config.data_dir.glob(TREES))
    if on_disk.exists(folder):
        if not os.access(folder, os.R_OK | os.X_OK):  # reported with its own remedy
            return
        is_first_start = not has_tree and on_disk.exists(config.data_dir / PERMIT_NAME)
        if is_first_start or any(any(folder.glob(pattern)) for pattern in _INITIALIZED):
            return
    mend = f"for a new server, run: zkd init {shlex.quote(str(config.source or 'CONFIG'))}"
    if has_tree:
        mend = f"if the log is lost for good, create the file {folder / PERMIT_NAME}"
    state = "has no data" if on_disk.exists(folder) else "is missing"
    raise OperatorError(
        f"{key} {state}, and datadir.autocreate is false",
        str(folder),
        f"check that the volume is mounted; {mend}",
        code="no_data" if on_disk.exists(folder) else "directory_missing",
    )


def _refuse_file_system(key: str, folder: Path, config: Config) -> None:
    has_modes = file_systems.Feature.MODES not in file_systems.require_features(folder)
    if has_modes or config.datadir_public:
        return
    if rights.others_can_enter(file_systems.nearest_directory(folder)):
        raise OperatorError(
            f"the file system of {key} has fixed file modes, with which any user on this machine "
            "can read the znodes",
            str(folder),
            "mount it with private modes (for SMB, file_mode=0600,dir_mode=0700), or accept the "
            "risk with datadir.public=true",
            code="files_exposed",
        )


def _make(key: str, folder: Path, make: Callable[[Path], object]) -> None:
    if on_disk.is_dir(folder):
        return
    if on_disk.exists(folder) or on_disk.is_symlink(folder):
        what = f"{key} is not a directory"
        raise OperatorError(
            what,
            str(folder),
            "move the file away, or choose another directory",
            code="not_a_directory",
        )
    try:
        make(folder)
    except OSError as error:
        above = next(parent for parent in folder.parents if on_disk.exists(parent))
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
        if not os.access(path, os.R_OK) and (rights.obstacle(path) != path or on_disk.exists(path)):
            what = f"this user cannot read the file specified by {key}"
            raise OperatorError(what, str(path), rights.how_to_open(path), code="permission_denied")


def close_files(config: Config, log: Log) -> None:
    """Close the server's files to other users, for example after a script's `chmod -R`. Raises
    OperatorError if secrets or znodes remain open."""
    if not any(exposures.readable(config)):
        return
    paths = exposures.closable(config)
    for path in paths:
        with suppress(OSError):  # the refusal names the file
            rights.close_to_others(path)
    exposures.refuse_open_files(config, after_closing=True)
    log.warning(
        "files.closed", folder=str(config.data_dir), files=len(paths),
        what="any user on this machine could read the server's files, so their modes were changed",
        mend="keep scripts from changing these modes; if other users have had access to this "
        "machine, create a new session key",
    )  # fmt: skip


def _is_newer_than_log(path: Path, config: Config) -> bool:
    try:
        return path.stat().st_mtime > (config.data_log_dir / LOG_NAME).stat().st_mtime
    except OSError:
        return False


def _has_new_empty_apache_folder(config: Config) -> bool:
    apache = config.data_dir / _APACHE
    try:
        return _is_newer_than_log(apache, config) and not any(apache.iterdir())
    except OSError:
        return False


def _refuse_reinitialized(config: Config) -> None:
    """Raise OperatorError if zkServer-initialize.sh has run since the server's last write. That
    script leaves an empty version-2 and the permit, and its caller expects an empty server."""
    permit = config.data_dir / PERMIT_NAME
    if _is_newer_than_log(permit, config) and _has_new_empty_apache_folder(config):
        source = shlex.quote(str(config.source or "CONFIG"))
        raise OperatorError(
            "zkServer-initialize.sh has prepared this directory for an empty server, but zkd "
            "keeps its data outside version-2",
            str(config.data_dir),
            f"to empty the server, run: zkd init {source} --empty; to keep its znodes, remove "
            f"{permit}",
            code="data_exists",
        )


def warn_not_emptied(config: Config, log: Log) -> None:
    """Log a warning if an empty version-2 is newer than the log. Without the permit, that can be an
    attempt to empty the server, but also a provisioning tool that only creates directories."""
    if _has_new_empty_apache_folder(config):
        log.warning(
            "data.not_emptied", folder=str(config.data_dir / _APACHE),
            what="zkd keeps its data outside version-2, so the server still has its znodes",
            mend="to empty the server, stop it and run: zkd init CONFIG --empty",
        )  # fmt: skip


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
