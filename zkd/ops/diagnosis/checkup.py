"""Examines the state of servers, for `zkd status` and `zkd doctor`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, Reason
from zkd.ops.client.server_status import ServerStatus, all_healthy, inquire_all
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.examination import Examined, examine
from zkd.ops.ensemble.slow_members import SLOW_CODES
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
    server has started, and a starting server can look like another one at its port. `wait_s` covers
    that, too. Raises OperatorError."""
    end = time.monotonic() + wait_s
    while True:
        try:
            servers = target.addresses
        except OperatorError as error:
            is_directory = target.data is not None or (target.path and on_disk.is_dir(target.path))
            if not (is_directory or error.code == "other_server") or time.monotonic() >= end:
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
