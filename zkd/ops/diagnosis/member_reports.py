"""What all members report about themselves, through a server on this machine, for `zkd doctor`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import fields
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.readings import sockets_at
from zkd.ops.local.members import Replies, ask
from zkd.telemetry.status.problems import Problem, problems

WITHIN_S: Final = 3.0
"""A member waits up to a second for each of its own processes."""
_OF_SERVICE: Final = frozenset(("no_leader", "not_serving", "writes_wait", "disk_full"))
"""The problems that the client port states as the reason why a server takes no writes."""


def reports_of(target: Target, statuses: Sequence[ServerStatus]) -> Replies:
    """Ask all members, and add their problems to the statuses of the same servers. The result is
    empty for a standalone server, and if none of the servers can be reached by its sockets."""
    if any(one.facts.get("mode") == "standalone" for one in statuses):
        return Replies()
    replies, asked_at = _ask(target, statuses)
    if len(replies.answers) + len(replies.silent) < 2:
        return Replies()
    ids = {at: sid for sid, one in replies.answers.items() for at in one["client_addresses"]}
    ids[asked_at] = replies.own_id
    if target.config is not None and len(target.config.servers) == len(statuses):
        ids |= zip((one.server for one in statuses), target.config.servers, strict=True)
    for status in statuses:
        status.member = status.facts.get("server_id", ids.get(status.server))
        if status.member is not None and status.member in replies.answers:
            _add(status, problems_in(replies.answers[status.member]))
    return replies


def _ask(target: Target, statuses: Sequence[ServerStatus]) -> tuple[Replies, str]:
    """Return the replies through the first server that runs on this machine, and its address."""
    for address in [target.hosts] if target.config else [one.server for one in statuses]:
        with suppress(OperatorError, OSError):
            sockets = sockets_at(target, address)
            return ask(sockets, "facts", {"problems": True}, timeout_s=WITHIN_S), address
    return Replies(), ""


def problems_in(report: dict[str, Any]) -> list[Problem]:
    """Return the problems in a member's answer. Fields of later releases are left out."""
    names = [one.name for one in fields(Problem)]
    return [Problem(*map(one.get, names)) for one in report["problems"]]


def _add(status: ServerStatus, reported: list[Problem]) -> None:
    """Add the problems that the client port has not shown."""
    known = {one.code for one in problems(status.symptoms)}
    if status.error and (status.serving or status.waits):
        known |= _OF_SERVICE
    status.reported = [one for one in reported if one.code not in known]
    if status.reported:
        status.facts["problems"] = [*status.facts.get("problems", ()), *map(str, status.reported)]
