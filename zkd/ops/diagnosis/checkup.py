"""Examines the state and the files of servers, for `zkd status` and `zkd doctor`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.config import Config, exposures
from zkd.ops.client.server_status import ServerStatus, inquire
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.plugin_files import wrong_plugin_files
from zkd.ops.diagnosis.readings import ServerReader
from zkd.ops.local import data_folders
from zkd.ops.local.server_files import require_folders
from zkd.ops.local.service_files import closed_files
from zkd.telemetry.status.problems import CRITICAL, problems

LOOK_AGAIN_S: Final = 0.2
_FAULTS: Final = frozenset(
    ("process_silent", "complaint", "tree_damaged", "data_put_aside", "files_exposed",
     "connections_refused", "requests_throttled")
)  # fmt: skip
"""The problems for which `zkd doctor` exits with 1, besides critically many open files. Scripts
rely on that status, so every other problem is only a warning there."""


def awaited_statuses(target: Target, wait_s: float) -> list[ServerStatus]:
    """Return `statuses_of` the target's servers. A data directory leads to an address only when
    its server has started, so `wait_s` covers that, too. Raises OperatorError."""
    end = time.monotonic() + wait_s
    while True:
        try:
            servers = target.addresses
        except OperatorError:
            is_directory = target.data is not None or (target.path and target.path.is_dir())
            if not is_directory or time.monotonic() >= end:
                raise
            time.sleep(LOOK_AGAIN_S)
            target = replace(target)  # without what it has cached
        else:
            return statuses_of(target, servers, end - time.monotonic())


def statuses_of(target: Target, servers: Sequence[str], wait_s: float = 0) -> list[ServerStatus]:
    """Ask the servers, and again for up to `wait_s` until clients can write at all of them.

    A server on this machine is then asked through its sockets, too: four-letter commands have no
    events, and no metrics of backups, memory or certificates. That adds only to its `problems`.
    """
    end = time.monotonic() + wait_s
    while True:
        statuses = [inquire(server, target.timeout_s, target.context()) for server in servers]
        if all(one.usable for one in statuses) or time.monotonic() >= end:
            break
        time.sleep(LOOK_AGAIN_S)
    for one in statuses:
        if one.serving and (reading := ServerReader(target, one.server).read_locally()):
            seen = reading.symptoms
            one.symptoms = replace(
                one.symptoms, metrics=seen.metrics, events=seen.events, time_ms=seen.time_ms
            )
            one.facts["problems"] = list(map(str, problems(one.symptoms)))
    return statuses


def faults_of(status: ServerStatus) -> list[str]:
    """Return why a server takes no writes, and its problems that are faults."""
    found = [
        str(one)
        for one in (*problems(status.symptoms), *status.reported)
        if one.code in _FAULTS or (one.code, one.severity) == ("files_low", CRITICAL)
    ]
    return [status.error, *found] if status.error else found


def local_files(target: Target) -> Config | None:
    """Return the target's configuration if it has files here, and is not named by an address."""
    found = target.config
    if found is None and target.names_data:
        found = target.files
    elif found is None and not target.is_named and target.named is None:
        found = configuration.load(None, {})
    return found if found is not None and found.data_dir.is_dir() else None


def wrong_permissions(server: Config) -> list[exposures.Exposure]:
    """Return the files that are open to every user, or closed to the server's own user. Raises
    OperatorError."""
    require_folders(server)
    exposed = [*exposures.readable(server), *exposures.writable(server)]
    closed = [*data_folders.foreign(server), *closed_files(server)]
    return [*exposed, *closed, *wrong_plugin_files(server)]


def file_object(one: exposures.Exposure) -> dict[str, object]:
    """Return an entry of `zkd doctor files --json`."""
    return {"path": str(one.path), "what": one.what, "mend": one.command, "starts": one.starts}
