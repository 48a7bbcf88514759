"""Joins the members' tables of callers (zkd/telemetry/status/caller_table.py)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from zkd.base.units import hexadecimal
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.status.caller_table import CallerRow, CallerTable

FOUNDING_MS: Final = 60_000
"""A table that began so soon after the first session belongs to a founder. Founders neither start
at the same moment nor have exactly equal clocks."""
UNUSED_MS: Final = 86_400_000
"""An ensemble of this age counts as used, even if only a lost member has had sessions."""


@dataclass(frozen=True, slots=True)
class CallerList:
    """The callers of the members that have answered, the most recent first."""

    rows: list[CallerRow]
    replies: Replies
    since_ms: int
    """The beginning of the period that was asked for; 0 for all time."""
    dropped_until_ms: int
    """A caller that was last seen at or before this time may be missing; 0 if none is."""
    trial_faults: Sequence[str] = ()
    """In a list of refused callers, the reasons why the trial does not cover all members."""

    @property
    def is_complete(self) -> bool:
        """Whether no caller of the period can be missing."""
        is_kept = self.dropped_until_ms < max(self.since_ms, 1)
        return is_kept and not self.replies.silent and not self.trial_faults

    def refused(self) -> CallerList:
        """The callers that a trial would have refused in the period."""
        rows = [row for row in self.rows if row.refusal and row.refused_ms >= self.since_ms]
        trials = {sid: answer.get("trial") or "" for sid, answer in self.replies.answers.items()}
        faults = [
            f"no trial is running on {f'server {sid}' if sid else 'the server'}"
            for sid in sorted(trials)
            if not trials[sid]
        ]
        if len(set(trials.values()) - {""}) > 1:
            faults.append("the members have different rules on trial")
        return replace(self, rows=rows, trial_faults=faults)

    def warnings(self) -> list[str]:
        """One line for each reason why a caller may be missing, for a command's standard error."""
        lines = self.replies.warnings()
        if self.dropped_until_ms >= max(self.since_ms, 1):
            until = stamp(self.dropped_until_ms / 1000)
            lines.append(f"warning: a member's table may lack callers last seen up to {until}")
        mend = "give all members the same keys and files, and reload"
        return lines + [f"warning: {fault}; {mend}" for fault in self.trial_faults]

    def completeness_json(self) -> dict[str, Any]:
        """The JSON fields that say which callers may be missing."""
        fields = {"complete": self.is_complete, "dropped_until_ms": self.dropped_until_ms or None}
        return fields | {"silent_members": self.replies.silent_json()}


def read_callers(sockets: Path, since_ms: int = 0) -> CallerList:
    """Return the callers of all members that were seen at `since_ms` or later. `sockets` is
    `Target.sockets`. Raises OperatorError if the server on this machine is not running."""
    return callers_by(views.all_members(sockets, views.LONG_S), since_ms)


def callers_by(ask: views.Ask, since_ms: int = 0) -> CallerList:
    """Return the callers of the members that `ask` reaches."""
    replies, table = ask("caller_table", {}), CallerTable()
    answers = replies.answers.values()
    for answer in answers:
        table.add(CallerRow(*map(row.get, CallerRow._fields)) for row in answer["rows"])
    rows = [row for row in table.rows.values() if row.connected or row.last_seen_ms >= since_ms]
    rows.sort(key=lambda row: (not row.connected, 0 if row.connected else -row.last_seen_ms, row))
    uses = [row.first_seen_ms for row in table.rows.values() if row.session]
    uses += [answer["began_ms"] + UNUSED_MS for answer in answers]
    dropped_until_ms = max((_gap_until_ms(answer, min(uses)) for answer in answers), default=0)
    return CallerList(rows, replies, since_ms, dropped_until_ms)


def _gap_until_ms(answer: Any, first_use_ms: int) -> int:
    """Return the time up to which a member's table may lack callers. A member that began empty in
    a used ensemble may have replaced one, whose table is lost."""
    is_late = answer["began_ms"] > first_use_ms + FOUNDING_MS
    return int(max(answer["dropped_until_ms"], answer["began_ms"] if is_late else 0))


def caller_json(row: CallerRow) -> dict[str, Any]:
    """Return a row as `zkd sessions --callers --json` and the console's API list it."""
    return row._asdict() | {
        "last_seen": stamp(row.last_seen_ms / 1000),
        "session": hexadecimal(row.session) if row.session else None,
    }
