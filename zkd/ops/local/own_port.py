"""Prevents a command for a copied data directory from reaching the original server's ports.

The copy's zoo.cfg may still name them. A CONFIG whose dataDir has no data of zkd on this machine,
or is closed to this user, only gives an address and is not checked.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config import Config, holder
from zkd.config.runtime import of_a_running_server
from zkd.ops.local import listeners
from zkd.storage.files import TREES, is_locked

STARTS_WITHIN_S: Final = 1.0
"""A server that starts binds its ports a moment before it has its sockets."""
_LOOK_AGAIN_S: Final = 0.1


def require_own(config: Config, host: str, port: int) -> None:
    """Raise OperatorError if another server than `config`'s would answer there."""
    if not _has_data(config):
        return
    end = time.monotonic() + STARTS_WITHIN_S
    while _is_foreign(config, host, port):
        if time.monotonic() > end:
            what = f"{host}:{port} is not the address of a server running on {config.data_dir}"
            if config.source is None:
                raise OperatorError(what, str(config.data_dir), "specify the server's HOST:PORT")
            raise OperatorError(
                what,
                str(config.source),
                "if that directory is a copy, set different ports in this file; to reach the "
                f"server at that address, specify {host}:{port} instead of the file",
            )
        time.sleep(_LOOK_AGAIN_S)


def is_abandoned(config: Config) -> bool:
    """Whether dataDir has data on which no server runs."""
    return _has_data(config) and _sockets(config) is None and not _may_be_locked(config)


def _sockets(config: Config) -> Path | None:
    try:
        return of_a_running_server(config.data_dir, config.runtime_dir)
    except PermissionError:  # the sockets of another user, who may be running the original
        return None


def _may_be_locked(config: Config) -> bool:
    """The lock also shows a server of another user or in another container."""
    try:
        return is_locked(config.data_dir)
    except PermissionError:
        return True


def _has_data(config: Config) -> bool:
    return os.access(config.data_dir, os.R_OK | os.X_OK) and any(config.data_dir.glob(TREES))


def _is_foreign(config: Config, host: str, port: int) -> bool:
    try:
        addresses = listeners.local_addresses(host)
    except OperatorError:  # the command reports the unknown name
        return False
    users = listeners.users_at(addresses, port)
    if addresses and not users:
        return False  # the command reports that nothing listens
    own = _sockets(config)
    if own is None and not _may_be_locked(config):
        return True
    if not addresses:
        return own is not None  # otherwise the server is in a container that shares the volume
    found = listeners.folder_at(addresses, port)
    if found is not None and found.is_dir():
        return not holder.holds(found, config.data_dir)
    return own is not None and users != {own.stat().st_uid}
