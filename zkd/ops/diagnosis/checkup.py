"""Examines the state and the files of servers, for `zkd status` and `zkd doctor`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from zkd import config as configuration
from zkd.base.errors import OperatorError, Reason
from zkd.config import Config, exposures
from zkd.config.exposures import Exposure, open_secrets
from zkd.ops.client.server_status import ServerStatus, all_healthy, inquire_all
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.examination import Examined, examine
from zkd.ops.ensemble.slow_members import SLOW_CODES
from zkd.ops.local import data_folders
from zkd.ops.local.server_files import require_folders
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import named_files
from zkd.plugins.loader import required_auth
from zkd.telemetry.status.health import BUSY_S
from zkd.telemetry.status.problems import CRITICAL, Problem

LOOK_AGAIN_S: Final = 0.2
_FAULTS: Final = frozenset(
    ("complaint", "files_exposed", "connections_refused", "requests_throttled")
)
"""The warnings for which `zkd doctor` exits with 1. Scripts rely on that status, so no other
warning counts."""
_PASSING: Final = frozenset(
    ("process_silent", "several_leaders", "leader_unreachable", *SLOW_CODES.values())
)
"""The critical problems that a busy machine or an election can show for a moment."""


def awaited(target: Target, wait_s: float) -> Examined:
    """Return `checked` of the target's servers. A data directory leads to an address only when its
    server has started, so `wait_s` covers that, too. Raises OperatorError."""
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
            break
    if not wait_s:
        return checked(target, servers)
    while True:
        statuses = _inquire(target, servers)
        if (all_healthy(statuses) and all(map(_has_room, statuses))) or time.monotonic() >= end:
            return examine(target, statuses)
        time.sleep(LOOK_AGAIN_S)


def checked(target: Target, servers: Sequence[str]) -> Examined:
    """Examine these servers. If only a problem that may pass would fail them, look again until it
    has lasted as long as a readiness probe would wait."""
    end = None
    while True:
        found = examine(target, _inquire(target, servers))
        codes = {problem.code for one in found.statuses for problem in critical(one)}
        end = end or time.monotonic() + BUSY_S
        if not (codes and codes <= _PASSING and all_healthy(found.statuses)):
            return found
        if time.monotonic() >= end:
            return found
        time.sleep(BUSY_S / 5)


def _inquire(target: Target, servers: Sequence[str]) -> list[ServerStatus]:
    return inquire_all(servers, target.timeout_s, target.context())


def _has_room(status: ServerStatus) -> bool:
    return all(one.code != "tree_full" for one in status.listed)


def critical(status: ServerStatus) -> list[Problem]:
    """Return the critical problems of the server itself. It can also report other members'."""
    own = (one for one in status.listed if one.member in (None, status.member))
    return [one for one in own if one.severity == CRITICAL]


def faults_of(status: ServerStatus) -> list[Reason]:
    """Return why a server takes no writes, and its problems that are faults."""
    failing = critical(status)
    faults = [one.as_reason() for one in status.listed if one in failing or one.code in _FAULTS]
    if not status.error or status.only_leads:
        return faults
    return [Reason(status.code, status.error), *faults]


def local_files(target: Target) -> Config | None:
    """Return the target's configuration if it has files here, and is not named by an address."""
    config = target.config
    if config is None and target.names_data:
        config = target.files
    elif config is None and not target.is_named and target.named is None:
        config = configuration.load(None, {})
    return config if config is not None and config.data_dir.is_dir() else None


def wrong_permissions(server: Config) -> list[exposures.Exposure]:
    """Return the files that are open to every user, or closed to the server's own user. Raises
    OperatorError."""
    require_folders(server)
    exposed = [*exposures.readable(server), *exposures.writable(server)]
    closed = [*data_folders.foreign(server), *closed_files(server)]
    return [*exposed, *closed, *wrong_plugin_files(server)]


def file_object(exposure: exposures.Exposure) -> dict[str, object]:
    """Return an entry of `zkd doctor files --json`."""
    return {
        "path": str(exposure.path),
        "what": exposure.what,
        "mend": exposure.command,
        "starts": exposure.starts,
        "code": exposure.code,
    }


def wrong_plugin_files(server: Config) -> Iterator[Exposure]:
    """The secret files that every user can read, and the files that the server's user cannot read.
    The server starts without such a plugin, unless the configuration requires the plugin."""
    files = named_files(server.raw)
    known = {exposure.path for exposure in closed_files(server)} if files else set()
    required = required_auth(server.raw)
    for file in sorted(files, key=lambda file: file.plugin not in required):
        exposed = open_secrets([file.path] if file.is_secret else [])
        for wrong in (*exposed, *closed_files(server, [(file.key, file.path)])):
            if wrong.path in known:
                continue
            known.add(wrong.path)
            if file.plugin in required:
                yield wrong
            else:
                without = f"until then, the server starts without the plugin {file.plugin}"
                advice = "; ".join(filter(None, (wrong.advice, without)))
                yield replace(wrong, advice=advice, starts=True)
