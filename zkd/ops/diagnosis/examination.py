"""Collects the reports on the servers of a command and on their ensemble, and judges them.

Four-letter commands have no events, and no metrics of backups, memory or certificates. So a server
on this machine is also read through its sockets, and it asks the other members for their reports.
Only the server's user and root can do that; others get the verdict on what the client ports show.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.config.servers import Membership, parse_membership
from zkd.ops.client.addresses import address_of
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.failed_units import failed_units
from zkd.ops.diagnosis.readings import ServerReader, sockets_at
from zkd.ops.ensemble.member import Survey
from zkd.ops.ensemble.reports import QUESTION, MemberReport, joined, of_replies, of_symptoms
from zkd.ops.ensemble.verdict import Verdict, judge
from zkd.ops.local.listeners import is_this_host
from zkd.ops.local.members import Replies, ask
from zkd.telemetry.status.problems import CRITICAL, Problem

_MEMBER_ROLES: Final = ("leader", "follower", "observer", "looking")
_STRAY: Final = Problem(
    CRITICAL,
    "standalone_among_members",
    "This server is standalone, so its clients see other data than the clients of the members.",
    "If it should be a member, give it the server lines and start it empty.",
    "machine-replaced",
)


@dataclass(frozen=True, slots=True)
class Examined:
    """The servers of a command, each with its problems, and the verdict."""

    statuses: list[ServerStatus]
    verdict: Verdict
    replies: Replies
    """Empty for a standalone server, and if no member can be reached by its sockets."""

    def further(self) -> list[Problem]:
        """Return the problems of the ensemble that none of the statuses lists."""
        shown = [status.member for status in self.statuses if status.member is not None]
        return self.verdict.problems(without=shown) if self.verdict.members else []

    def problems_json(self) -> list[dict[str, Any]]:
        """The value of the JSON field `problems`, which has all problems."""
        alone = (one for status in self.statuses if status.member is None for one in status.listed)
        return [problem.as_object() for problem in (*self.verdict.problems(), *alone)]


def examine(target: Target, statuses: Sequence[ServerStatus]) -> Examined:
    """Judge the servers that have given these statuses, and set their problems."""
    with ThreadPoolExecutor(1) as thread:
        asking = thread.submit(_ask, target, statuses)
        read = [_read(target, status) for status in statuses]
        replies, asked_at = asking.result()
    _identify(target, statuses, replies, asked_at)
    if any(report.role in _MEMBER_ROLES for report in read):
        read = [
            replace(one, problems=[_STRAY, *one.problems]) if one.role == "standalone" else one
            for one in read
        ]
    return _judged(statuses, read, replies, _membership(replies))


def examine_members(target: Target, ensemble: Survey) -> Examined:
    """Judge the members of a survey, and set their problems."""
    statuses = [member.status for member in ensemble.members if member.status.other_id is None]
    if not ensemble.membership.servers:
        return examine(target, statuses)
    replies, _ = _ask(target, statuses)
    read = []
    for member in ensemble.members:
        if member.status.other_id is None:
            member.status.member = member.id
            read.append(replace(_read(target, member.status), lag=member.lag))
    return _judged(statuses, read, replies, ensemble.membership)


def reports_of_members(target: Target, ensemble: Survey) -> tuple[list[MemberReport], Membership]:
    """Return the reports on the members of a survey, for a caller that judges them repeatedly."""
    replies, _ = _ask(target, [member.status for member in ensemble.members])
    read = [
        replace(of_symptoms(member.id, member.status.symptoms), lag=member.lag)
        for member in ensemble.members
        if member.line is not None and member.status.other_id is None
    ]
    membership = ensemble.membership if ensemble.membership.servers else _membership(replies)
    return _all_reports(read, replies, membership), membership


def _judged(
    statuses: Sequence[ServerStatus],
    read: Sequence[MemberReport],
    replies: Replies,
    listed: Membership,
) -> Examined:
    """`read` has the report of each status. A server that is no known member is judged alone."""
    reports = [replace(one, id=status.member) for status, one in zip(statuses, read, strict=True)]
    verdict = judge(
        _all_reports([one for one in reports if one.id is not None], replies, listed), listed
    )
    for status, report in zip(statuses, reports, strict=True):
        status.list_problems(report.problems if report.id is None else verdict.of(report.id))
    return Examined(list(statuses), verdict, replies)


def _all_reports(
    read: Sequence[MemberReport], replies: Replies, listed: Membership
) -> list[MemberReport]:
    reports: dict[int | None, MemberReport] = {sid: MemberReport(sid) for sid in listed.servers}
    answered: Mapping[Any, MemberReport] = of_replies(replies)
    reports |= answered
    reports |= {one.id: joined(one, answered.get(one.id)) for one in read}
    return list(reports.values())


def _read(target: Target, status: ServerStatus) -> MemberReport:
    """Return the report on a server, with all that can be read of it on this machine."""
    if status.serving and (reading := ServerReader(target, status.server).read_locally()):
        # What `srvr` states decides the exit status, and only `conf` names both directories.
        by_words = status.symptoms
        status.symptoms = replace(
            reading.symptoms,
            role=by_words.role or reading.symptoms.role,
            serving=by_words.serving,
            reason=by_words.reason,
            disk_full=by_words.disk_full,
            silent=by_words.silent,
            complaints=by_words.complaints,
            exposed_remedy=by_words.exposed_remedy,
        )
    report = of_symptoms(None, status.symptoms)
    if status.is_port_closed and is_this_host(address_of(status.server)[0]):
        return replace(report, problems=[*report.problems, *failed_units()])
    return report


def _ask(target: Target, statuses: Sequence[ServerStatus]) -> tuple[Replies, str]:
    """Return the replies through the first server that runs on this machine, and its address."""
    if any(status.facts.get("mode") == "standalone" for status in statuses):
        return Replies(), ""
    for address in [target.hosts] if target.config else [status.server for status in statuses]:
        with suppress(OperatorError, OSError):
            replies = ask(sockets_at(target, address), *QUESTION)
            if len(replies.answers) + len(replies.silent) > 1:
                return replies, address
    return Replies(), ""


def _membership(replies: Replies) -> Membership:
    """Return the membership that the server on this machine states; zkd 1.3.0 states none."""
    with suppress(ValueError):
        return parse_membership(replies.answers.get(replies.own_id, {}).get("membership") or "")
    return Membership()


def _identify(
    target: Target, statuses: Sequence[ServerStatus], replies: Replies, asked_at: str
) -> None:
    """Set `member` in the statuses that belong to one ensemble. A command may name servers of
    several ensembles, whose IDs then say nothing about each other."""
    ids = {at: sid for sid, answer in replies.answers.items() for at in answer["client_addresses"]}
    for sid, line in _membership(replies).servers.items():
        clients = (line.client_endpoint(secure=secure) for secure in (False, True))
        ids |= {str(client): sid for client in clients if client is not None}
    if target.config is not None and len(target.config.servers) == len(statuses) > 1:
        ids |= zip((status.server for status in statuses), target.config.servers, strict=True)
    ids[asked_at] = replies.own_id
    first = sorted(statuses, key=lambda status: status.server != asked_at)
    ensemble_id = next(filter(None, (status.facts.get("ensemble_id") for status in first)), None)
    taken = set()
    for status in first:
        member = status.facts.get("server_id", ids.get(status.server))
        is_foreign = status.facts.get("ensemble_id", ensemble_id) != ensemble_id
        if not (is_foreign or member in taken or status.facts.get("mode") == "standalone"):
            status.member = member
            taken.add(member)
