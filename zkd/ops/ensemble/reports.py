"""What is known of each member, in the one form that verdict.py judges. Pure.

A report comes from the symptoms of a server that the caller has read itself, from the member's
answer to the question `QUESTION`, or from both. Apache ZooKeeper answers no question, and zkd 1.3.0
leaves out the gauges and the settings. A slow member that does not answer still has the gauges of
its disk and CPU.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final

from zkd.base.errors import NO_REASON, Reason
from zkd.base.escape import visible
from zkd.base.jute.member_questions import TEXT_MAX, Silence
from zkd.telemetry.status.problems import (
    CRITICAL,
    OF_SERVICE,
    WARNING,
    Problem,
    Symptoms,
    by_label,
    problems,
)

if TYPE_CHECKING:
    from zkd.config.fingerprints import Fingerprints
    from zkd.ops.local.members import Replies

QUESTION: Final = "facts", {"role": True, "problems": True}
"""The topic and the arguments of the question for a member's report."""
PROBLEMS_MAX: Final = 50
"""The problems that are taken from one answer, which has the critical ones first."""
PORT_SILENT: Final = Silence("unreachable", "its client port does not respond")
_NAME: Final = re.compile(r"[a-z0-9_-]{1,40}")
_WAITS: Final = ("write", "disk", "cpu")
_BY_LEARNER: Final = {"lags": "zkd_follower_lag_txns", "round_trips": "zkd_learner_wait_seconds"}


@dataclass(frozen=True, slots=True)
class Gauges:
    """The measurements that are compared between members. The waits are in seconds, and None if
    the member has none. Only a leader has the tables, whose keys are the IDs of its learners."""

    write: float | None = None
    disk: float | None = None
    cpu: float | None = None
    lags: Mapping[str, float] = field(default_factory=dict)
    round_trips: Mapping[str, float] = field(default_factory=dict)

    @classmethod
    def of(cls, metrics: Mapping[str, Any]) -> Gauges:
        """Take the gauges from `Symptoms.metrics`."""
        write, disk, cpu = (metrics.get(f"zkd_{name}_wait_seconds") for name in _WAITS)
        lags, round_trips = (dict(by_label(metrics, name)) for name in _BY_LEARNER.values())
        return cls(write, disk, cpu, lags, round_trips)


@dataclass(frozen=True, slots=True)
class MemberReport:
    """One server. A field that keeps its default is not known."""

    id: int | None
    """None for a standalone server, and for a member whose ID is not known."""
    is_asked: bool = False
    """Whether the caller asks about this server, and not only about its ensemble."""
    role: str | None = None
    serving: bool | None = None
    reason: Reason = NO_REASON
    """Why it takes no clients or no writes."""
    problems: Sequence[Problem] = ()
    """Its own problems."""
    silence: Silence | None = None
    """Why it has not answered."""
    is_connected: bool = False
    """Whether the member that got no answer from it has an election connection to it."""
    leader_id: int | None = None
    lag: int | None = None
    """The transactions by which its zxid trails the leader's."""
    gauges: Gauges = field(default_factory=Gauges)
    clock_ahead_ms: int | None = None
    absent_since_ms: int | None = None
    settings: Fingerprints = field(default_factory=dict)


def of_symptoms(sid: int | None, seen: Symptoms, *, is_asked: bool = True) -> MemberReport:
    """Return the report of a server that the caller has read itself."""
    return MemberReport(
        sid,
        is_asked,
        role=seen.role or ("looking" if seen.answers and not seen.serving else None),
        serving=seen.serving if seen.answers else None,
        reason=seen.reason,
        problems=problems(seen),
        silence=None if seen.answers else PORT_SILENT,
        leader_id=seen.leader_id,
        gauges=Gauges.of(seen.metrics),
    )


def of_replies(replies: Replies) -> dict[int, MemberReport]:
    """Return the reports in the replies to `QUESTION`, by server ID."""
    reports = {sid: _of_silent(sid, replies) for sid in replies.silent}
    clocks = replies.clocks_ahead_ms()
    for sid, answer in replies.answers.items():
        gauges = answer.get("gauges") or {}
        reports[sid] = MemberReport(
            sid,
            role=_name(answer["role"]),
            serving=answer["serving"],
            reason=Reason(_name(answer.get("reason_code")) or "", _text(answer.get("reason"))),
            problems=[_problem(row) for row in answer["problems"][:PROBLEMS_MAX]],
            leader_id=answer.get("leader_id"),
            gauges=Gauges(**{name: gauges[name] for name in (*_WAITS, *_BY_LEARNER) if gauges}),
            clock_ahead_ms=clocks.get(sid),
            settings=answer.get("settings") or {},
        )
    return reports


def _of_silent(sid: int, replies: Replies) -> MemberReport:
    report = MemberReport(sid, silence=replies.silent[sid], is_connected=sid in replies.connected)
    if (waits := replies.waits.get(sid)) is None:
        return report
    return replace(report, gauges=Gauges(disk=waits.disk_ms / 1000, cpu=waits.cpu_ms / 1000))


def joined(read: MemberReport, answered: MemberReport | None) -> MemberReport:
    """Complete what the caller has read of a server with that server's answer. The reading says
    whether it serves, because that is what its clients get."""
    if answered is None:
        return read
    known = {problem.code for problem in read.problems}
    if read.serving is not None:
        known |= OF_SERVICE
    return replace(
        read,
        role=read.role or answered.role,
        problems=[*read.problems, *(one for one in answered.problems if one.code not in known)],
        silence=read.silence or answered.silence,
        leader_id=answered.leader_id if read.leader_id is None else read.leader_id,
        gauges=answered.gauges if read.gauges == Gauges() else read.gauges,
        clock_ahead_ms=answered.clock_ahead_ms,
        settings=answered.settings,
    )


def _problem(row: Mapping[str, Any]) -> Problem:
    """Return a problem that is safe for a terminal and for a label, whatever the member sent."""
    return Problem(
        CRITICAL if row["severity"] == CRITICAL else WARNING,
        _name(row["code"]) or "complaint",
        _text(row["text"]),
        _text(row["action"]),
        _name(row["runbook"]),
        row["member"],
        row["since_ms"],
        _name(row["reason_code"]),
    )


def _name(value: str | None) -> str | None:
    return value if value and _NAME.fullmatch(value) else None


def _text(value: str | None) -> str:
    return visible((value or "")[:TEXT_MAX])
