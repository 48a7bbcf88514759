"""The one verdict on an ensemble, for the commands, the console and the alerts. Pure.

`judge` takes the members' reports (reports.py). It adds up their own problems, decides the state of
the members that have not answered, and finds the problems that only a comparison shows. A view
reads what it can, and judges nothing itself.

A member that does not answer is `member_silent` while the leader is connected to it, and then
`member_down`. If the leader does not report its followers, or the member is an observer, it stays
`member_silent` while its election connection is open.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from zkd.config.servers import Membership
from zkd.ops.ensemble.differences import differences
from zkd.ops.ensemble.reports import MemberReport
from zkd.ops.ensemble.slow_members import CPU, NETWORK, SLOW_CODES, slow_members
from zkd.ops.ensemble.strength import strength_of
from zkd.telemetry.status.clocks import describe_clock
from zkd.telemetry.status.health import LAG_MAX
from zkd.telemetry.status.problems import CRITICAL, WARNING, Problem
from zkd.telemetry.status.reasons import LATE, NO_LEADER, STEPS

DOWN: Final = "down"
_OUTAGES: Final = ("no_leader", "not_serving")
"""The own problems of a member that runs, and takes no new clients or only reads."""
_LOST: Final = ("unreachable", "timeout")
"""The silences of a member that may be down. The other silences show that it runs."""
_LACKS_LEADER: Final = ("no_leader", "connecting", "join_failed", LATE.code)
"""The reasons for an outage that a sick leader can cause in a healthy member."""
_NO_PEER: Final = ("process_silent", "process_failing")
_OF_ALL: Final = frozenset(
    ("tree_full", "leader_flaps", "keeper_stored", "tenant_near_limit", "quota_near_limit",
     "sequence_ceiling")
)  # fmt: skip
"""The problems of the tree or the ensemble, which several members report in the same words."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The state of the members, and all problems."""

    members: Sequence[MemberReport] = ()
    """The reports, completed by what the other members know. A role can now be `DOWN`."""
    found: Sequence[Problem] = ()
    """The problems, the critical ones first. A member's own problem has its `reporter`, and is in
    that member's words."""

    @property
    def unknown(self) -> list[int]:
        """The members whose own problems are not known, such as Apache ZooKeeper members."""
        unheard = (one for one in self.members if one.serving is None)
        return [one.id for one in unheard if one.id is not None]

    def of(self, sid: int) -> list[Problem]:
        """Return the problems that a server reports, and those that a comparison finds in it."""
        return [one for one in self.found if _source(one) == sid]

    def problems(self, without: Collection[int | None] = ()) -> list[Problem]:
        """Return the problems for a reader: each names its member, unless it concerns them all.
        `without` has the members whose problems the reader has already seen."""
        shown = {sid for sid in without if sid is not None}
        seen = {one.text for one in self.found if one.code in _OF_ALL and one.reporter in shown}
        listed = []
        for one in self.found:
            if _source(one) in shown or one.text in seen:
                continue
            if one.code in _OF_ALL and sum(other.text == one.text for other in self.found) > 1:
                seen.add(one.text)
                listed.append(replace(one, member=None, reporter=None))
            elif one.reporter is None:
                listed.append(one)
            else:
                listed.append(replace(one, text=f"Server {one.reporter}: {one.text}"))
        return listed


def _source(problem: Problem) -> int | None:
    return problem.member if problem.reporter is None else problem.reporter


def judge(reports: Sequence[MemberReport], membership: Membership) -> Verdict:
    """Return the verdict on one ensemble. Without servers in `membership`, nothing is said about
    the quorum. A report without an ID must be the only report."""
    by_id = {one.id: one for one in reports if one.id is not None}
    if not by_id:
        return Verdict(reports, [problem for one in reports for problem in one.problems])
    voters = {line.id for line in membership.voters()}
    leader = _leader(by_id)
    running = _running(reports) if leader is not None else ()
    members = {sid: _completed(by_id[sid], leader, voters, running) for sid in sorted(by_id)}
    leader_id = None if leader is None else leader.id
    gauges = {sid: one.gauges for sid, one in members.items()}
    late = [sid for sid, one in members.items() if one.reason.code == LATE.code]
    compared = [
        *slow_members(gauges, leader_id, voters or members, late),
        *_of_leader(members, leader_id, membership),
    ]
    found = [
        *(problem for one in members.values() for problem in _own(one, members, membership)),
        *compared,
        *_of_quorum(members, membership),
        *(problem for sid in members for problem in _of_member(sid, members)),
        *differences({sid: one.settings for sid, one in members.items()}, leader_id),
    ]
    if leader is not None and any(problem.member in (leader_id, None) for problem in compared):
        found = [one for one in found if not _is_due_to(leader, one)]
    found = [one for one in found if not _is_missed_probe(one, compared)]
    if _has_replaced_leader(found):  # the samples may still have that leader's writes
        found = [one for one in found if one.code != "writes_slow"]
    return Verdict(list(members.values()), sorted(found, key=lambda one: one.severity != CRITICAL))


# -- the state of each member ----------------------------------------------------------------------


def _leader(reports: Mapping[int, MemberReport]) -> MemberReport | None:
    """Return the member that says that it leads, or a silent one that a serving member follows."""
    followed = {one.leader_id for one in reports.values() if one.serving}
    leaders = [one for one in reports.values() if one.role == "leader"]
    leaders = leaders or [one for one in reports.values() if one.id in followed and not one.role]
    return max(leaders, key=lambda one: (one.id in followed, bool(one.serving)), default=None)


def _running(reports: Sequence[MemberReport]) -> set[int | None]:
    """Return the members that may have given no answer, but show another member that they run."""
    problems = (problem for one in reports for problem in one.problems)
    behind_closed_ports = {one.member for one in problems if one.code == "port_unreachable"}
    return {one.id for one in reports if one.is_connected} | behind_closed_ports


def _completed(
    report: MemberReport,
    leader: MemberReport | None,
    voters: Collection[int],
    running: Collection[int | None],
) -> MemberReport:
    """Add the lag of a member, and its role if it has not stated one. The leader's table of lags
    decides whether a silent voter takes part. Without it, a member in `running` may take part."""
    lags = leader.gauges.lags if leader is not None and _outage(leader) is None else {}
    lag, votes = lags.get(str(report.id)), report.id in voters
    if report is leader:
        return replace(report, role="leader", lag=0)
    if lag is not None:
        role = report.role or ("follower" if votes else "observer")
        return replace(report, role=role, lag=int(lag) if votes else report.lag)
    if report.role or report.serving or report.silence is None:
        return report
    if (votes and lags) or (report.silence.reason in _LOST and report.id not in running):
        return replace(report, role=DOWN, serving=False)
    return report


def _outage(report: MemberReport) -> Problem | None:
    return next((one for one in report.problems if one.code in _OUTAGES), None)


def is_absent(report: MemberReport) -> bool:
    """Whether a member of a verdict is known to take no part. A late member still votes."""
    return report.role == DOWN or (_outage(report) is not None and report.reason.code != LATE.code)


def _has_quorum(membership: Membership, without: Collection[int]) -> bool:
    return strength_of(membership, membership.servers.keys() - set(without)).spare >= 0


def _servers(ids: Sequence[int]) -> str:
    *first, last = map(str, ids)
    return f"servers {', '.join(first)} and {last}" if first else f"server {last}"


# -- the problems ----------------------------------------------------------------------------------


def _own(
    report: MemberReport, members: Mapping[int, MemberReport], listed: Membership
) -> Iterator[Problem]:
    """Yield a member's own problems. `_of_member` states the outage of one that is not asked."""
    for problem in report.problems:
        if not report.is_asked and problem.code in (*_OUTAGES, "no_answer"):
            continue
        about = report.id if problem.member is None else problem.member
        text, action = problem.text, problem.action
        if problem.code == "no_leader":
            text = _lost_quorum(members, listed) + text
        if problem.reason_code == NO_LEADER.code:
            action = _lost_link(members) or action
        yield replace(problem, text=text, action=action, member=about, reporter=report.id)


def _lost_link(members: Mapping[int, MemberReport]) -> str:
    """Return the action for a member without a leader, if the others have a leader that serves."""
    leader = _leader(members)
    if leader is None or _outage(leader) is not None:
        return ""
    return f"The others follow server {leader.id}: check the network between the two servers."


def _lost_quorum(members: Mapping[int, MemberReport], listed: Membership) -> str:
    """Return a sentence about the voters that are down, if the others cannot form a quorum."""
    voters = {line.id for line in listed.voters()}
    down = [sid for sid, one in members.items() if one.role == DOWN and sid in voters]
    if not down or _has_leader(members) or _has_quorum(listed, down):
        return ""
    return f"There is no quorum: {_servers(down)} {'are' if down[1:] else 'is'} not responding. "


def _has_leader(members: Mapping[int, MemberReport]) -> bool:
    return any(one.role == "leader" for one in members.values())


def _of_leader(
    members: Mapping[int, MemberReport], leader: int | None, listed: Membership
) -> Iterator[Problem]:
    """Blame the leader if the members that have no trouble with it cannot form a quorum."""
    if leader is None or not listed.servers:
        return
    troubled = [
        sid
        for sid, one in members.items()
        if sid != leader
        and one.role != DOWN
        and ((one.lag or 0) > LAG_MAX or one.reason.code in ("connecting", "join_failed"))
    ]
    if troubled[1:] and not _has_quorum(listed, troubled):
        text = f"Server {leader} is the leader, but {_servers(troubled)} cannot follow it."
        action = "Check its quorum port, its firewall, and its link for loss and a wrong MTU."
        yield Problem(CRITICAL, "leader_unreachable", text, action, "quorum-loss", leader)


def _is_due_to(leader: MemberReport, problem: Problem) -> bool:
    """Whether a sick leader explains what looks like the problem of another member."""
    if problem.member == leader.id:
        return False
    if problem.code == "member_silent":
        return leader.is_asked  # the question has crossed the leader's link
    if problem.code == "port_unreachable":
        return problem.reporter == leader.id
    if problem.code == "member_not_serving":
        return problem.reason_code in _LACKS_LEADER
    return problem.code in ("member_lags", "writes_slow")


def _is_missed_probe(problem: Problem, compared: Sequence[Problem]) -> bool:
    """Whether a port seems closed at a member that pauses, or whose link is slow."""
    causes = SLOW_CODES[CPU], SLOW_CODES[NETWORK]
    slow = (one.member for one in compared if one.code in causes)
    return problem.code == "port_unreachable" and problem.member in slow


def _has_replaced_leader(found: Sequence[Problem]) -> bool:
    """Whether a member that stands aside is still slow."""
    slow = {one.member for one in found if one.code in SLOW_CODES.values()}
    return any(one.code == "standing_aside" and one.member in slow for one in found)


def _of_quorum(members: Mapping[int, MemberReport], listed: Membership) -> Iterator[Problem]:
    if not listed.servers:
        return
    leaders = [sid for sid, one in members.items() if one.role == "leader" and one.serving]
    for sid in leaders if leaders[1:] else ():
        text = f"Server {sid} is one of several leaders, and their data may differ."
        action = "Stop the leaders whose configuration lists other members."
        yield Problem(CRITICAL, "several_leaders", text, action, "quorum-loss", sid)
    absent = {line.id for line in listed.voters()} & {
        sid for sid, one in members.items() if is_absent(one)
    }
    is_serving = _has_leader(members) or any(one.serving for one in members.values())
    if absent and is_serving and strength_of(listed, listed.servers.keys() - absent).spare == 0:
        text = "The ensemble stops if one more voting server fails."
        action = "Bring the missing servers back before you restart another one."
        yield Problem(CRITICAL, "quorum_at_risk", text, action, "quorum-loss")


def _of_member(sid: int, members: Mapping[int, MemberReport]) -> Iterator[Problem]:
    """Yield what the caller and the other members see of one member."""
    report, name = members[sid], f"Server {sid}"
    asked = [one for one in members.values() if one.is_asked]
    where = sid, report.absent_since_ms
    if (report.lag or 0) > LAG_MAX:
        text = f"{name} is {report.lag:,} transactions behind the leader."
        action = "Check its disk and its network."
        yield Problem(WARNING, "member_lags", text, action, "slow-writes", sid)
    if report.clock_ahead_ms:
        text = f"The {describe_clock(sid, report.clock_ahead_ms)}."
        action = "Run NTP on both. Events and slow requests have the times of their own server."
        yield Problem(WARNING, "clock_skew", text, action, None, sid)
    if report.is_asked and any(one.code == "no_answer" for one in report.problems):
        return
    silence, outage = report.silence, _outage(report)
    if report.role == DOWN:
        text = f"{name} is not responding."
        action = "Run `zkd status` on its host: it has stopped, hangs, or is cut off from this one."
        yield Problem(WARNING, "member_down", text, action, "quorum-loss", *where)
    elif silence is not None and silence.reason in (*_LOST, "error") and _can_ask(asked):
        text = f"{name} does not answer: {silence.text}."
        action = "Check whether it hangs, and the network to it."
        yield Problem(WARNING, "member_silent", text, action, "slow-writes", sid)
    if outage is None or report.is_asked:
        return
    if outage.code == "no_leader" and not _has_leader(members) and any(map(_outage, asked)):
        return  # the same outage as the asked server's
    code, reason = outage.reason_code, report.reason.text
    text = f"{name} is not serving clients" + (f": {reason}." if reason else ".")
    action = "Wait while it makes progress." if code in STEPS else "Check its log."
    runbook: str | None = "slow-start"
    if code == LATE.code:
        action, runbook = outage.action, outage.runbook
    elif code == NO_LEADER.code:
        action, runbook = _lost_link(members) or action, outage.runbook
    yield Problem(WARNING, "member_not_serving", text, action, runbook, *where, code)


def _can_ask(asked: Sequence[MemberReport]) -> bool:
    """Whether a silence can be the other member's fault: a silent peer process asks nobody."""
    running = (one for one in asked if one.role and one.serving is not None)
    return not asked or any(one.reason.code not in _NO_PEER for one in running)
