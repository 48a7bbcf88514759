"""Examines the state and the files of servers, for `zkd status` and `zkd doctor`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from typing import Any, Final

from zkd import config as configuration
from zkd.base.errors import OperatorError, Reason
from zkd.config import Config, exposures
from zkd.config.exposures import Exposure, open_secrets
from zkd.ops.client.addresses import address_of
from zkd.ops.client.server_status import OF_SERVICE, ServerStatus, all_healthy, inquire
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.failed_units import failed_units
from zkd.ops.diagnosis.readings import ServerReader, sockets_at
from zkd.ops.local import data_folders
from zkd.ops.local.listeners import is_this_host
from zkd.ops.local.members import Replies, ask
from zkd.ops.local.server_files import require_folders
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import named_files
from zkd.plugins.loader import required_auth
from zkd.telemetry.status.problems import CRITICAL, Problem

LOOK_AGAIN_S: Final = 0.2
_FAULTS: Final = frozenset(
    ("process_silent", "complaint", "tree_damaged", "data_put_aside", "files_exposed",
     "connections_refused", "requests_throttled", "tree_full")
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
        if (all_healthy(statuses) and all(map(_has_room, statuses))) or time.monotonic() >= end:
            break
        time.sleep(LOOK_AGAIN_S)
    for inquired in statuses:
        is_ended = inquired.is_port_closed and is_this_host(address_of(inquired.server)[0])
        if is_ended and (failed := list(failed_units())):
            inquired.reported += failed
            inquired.list_problems()
        if inquired.serving and (reading := ServerReader(target, inquired.server).read_locally()):
            # What `srvr` states decides the exit status, and only `conf` names both directories.
            by_words = inquired.symptoms
            inquired.symptoms = replace(
                reading.symptoms,
                silent=by_words.silent,
                complaints=by_words.complaints,
                exposed_remedy=by_words.exposed_remedy,
            )
            inquired.list_problems()
    return statuses


def _has_room(status: ServerStatus) -> bool:
    return all(one.code != "tree_full" for one in status.observed())


def faults_of(status: ServerStatus) -> list[Reason]:
    """Return why a server takes no writes, and its problems that are faults."""
    faults = [
        problem.as_reason()
        for problem in (*status.observed(), *status.reported)
        if problem.code in _FAULTS or (problem.code, problem.severity) == ("files_low", CRITICAL)
    ]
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


# -- the reports of all members about themselves ---------------------------------------------------

WITHIN_S: Final = 3.0
"""How long the members have for their reports. Each member waits up to a second for each of its own
processes."""


def reports_of(target: Target, statuses: Sequence[ServerStatus]) -> Replies:
    """Ask all members, and add their problems to the statuses of the same servers. The result is
    empty for a standalone server, and if none of the servers can be reached by its sockets."""
    if any(status.facts.get("mode") == "standalone" for status in statuses):
        return Replies()
    replies, asked_at = _ask(target, statuses)
    if len(replies.answers) + len(replies.silent) < 2:
        return Replies()
    ids = {at: sid for sid, answer in replies.answers.items() for at in answer["client_addresses"]}
    ids[asked_at] = replies.own_id
    if target.config is not None and len(target.config.servers) == len(statuses):
        ids |= zip((status.server for status in statuses), target.config.servers, strict=True)
    for status in statuses:
        status.member = status.facts.get("server_id", ids.get(status.server))
        if status.member is not None and status.member in replies.answers:
            _add(status, problems_in(replies.answers[status.member]))
    return replies


def _ask(target: Target, statuses: Sequence[ServerStatus]) -> tuple[Replies, str]:
    """Return the replies through the first server that runs on this machine, and its address."""
    for address in [target.hosts] if target.config else [status.server for status in statuses]:
        with suppress(OperatorError, OSError):
            sockets = sockets_at(target, address)
            return ask(sockets, "facts", {"problems": True}, timeout_s=WITHIN_S), address
    return Replies(), ""


def problems_in(report: dict[str, Any]) -> list[Problem]:
    """Return the problems in a member's answer. Fields of later releases are left out."""
    names = [field.name for field in fields(Problem)]
    return [Problem(*map(row.get, names)) for row in report["problems"]]


def _add(status: ServerStatus, reported: list[Problem]) -> None:
    """Add the problems that the client port has not shown."""
    known = {problem.code for problem in status.observed()}
    if status.error and (status.serving or status.waits):
        known |= OF_SERVICE
    status.reported = [problem for problem in reported if problem.code not in known]
    if status.reported:
        status.list_problems()
