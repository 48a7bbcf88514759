"""Chooses the notable events of a process for `zkd timeline`, and counts repetitions.

An entry is one line of JSON: `time_ms`, `event`, `level`, `server`, `process` and `fields`. An
entry that stands for several events also has `count` and `until_ms`, the time of the last one.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from zkd.telemetry.logs.format import LEVELS, NAMES, plain

KINDS: Final[Mapping[str, str]] = {
    event: kind
    for kind, events in {
        "server": "server.ready server.stopping server.stopped server.begins_anew",
        "process": "process.died process.failed process.killed process.not_started "
        "process.refused process.restarted process.silent",
        "election": "election.finished role.ended leader.move leader.move_refused leader.silent "
        "leader.stood_aside",
        "member": "member.joined member.left member.cannot_follow member.diverged "
        "member.divergence_over member.halted member.must_synchronise member.read_only "
        "member.slow_sync member.without_vote election.duplicate_id "
        "member.other_ensemble member.waits member.rolled_back member.data_put_aside",
        "lag": "quorum.learner_lags quorum.learner_keeps_up member.late member.keeps_up",
        "config": "config.activated reconfig.committed reconfig.refused reload.done "
        "reload.needs_restart reload.refused",
        "expiry": "session.expired",
        "clients": "clients.shed files.low files.enough",
        "stall": "loop.stalled",
        "fsync": "log.slow_commit",
        "request": "request.slow",
        "disk": "disk.low disk.enough log.full log.accepting storage.away storage.files_lost "
        "storage.files_saved storage.files_not_saved storage.migrated tree.damaged "
        "tree.full tree.has_room disk.gave_up history.gap",
        "restore": "restore.begins restore.done restore.failed restore.taken_back",
        "snapshot": "snapshot.received snapshot.sent snapshot.failed member.data_replaced",
    }.items()
    for event in events.split()
}
"""The notable events, each with its kind. Every kind has its own share of the file."""

COUNTED: Final = frozenset({"session.expired", "loop.stalled", "log.slow_commit", "request.slow"})
"""Events that come in storms. Of the others, `SINGLE_MAX` in a second get an entry each."""
SINGLE_MAX: Final = 10
WINDOW_MS: Final = 1000
TEXT_MAX: Final = 300
"""Characters that are kept of one field."""


@dataclass(slots=True)
class _Window:
    """The events of one name since `start_ms`. `rest` is the entry that counts the surplus."""

    start_ms: int
    sent: int = 0
    rest: dict[str, Any] | None = None


class Feed:
    """Turns the log events of one process into entries, and passes them to `send`."""

    def __init__(self, send: Callable[[bytes], None], server: str, process: str) -> None:
        self._send = send
        self._origin = {"server": server, "process": process}
        self._windows: dict[str, _Window] = {}
        self._disk_full = False
        self._looking_ms: int | None = None
        """Since when this member has served in no role; None while it serves."""
        self._role = ""
        self._leader: object = None
        self._reason = "the process started"
        self._former: dict[str, object] = {}
        """The role that ended for that reason, and its leader."""

    def see(self, time_ms: int, level: int, event: str, fields: Mapping[str, Any]) -> None:
        """Take one event of the log. Events that are not notable are ignored."""
        if event in KINDS:
            self._disk_full |= event == "log.full"
            self._add(time_ms, level, event, fields)
        elif event == "incarnation.opened" and self._disk_full:
            self._disk_full = False
            self._add(time_ms, LEVELS["info"], "log.accepting", {})
        elif event.startswith("member."):
            self._follow_election(time_ms, event, fields)

    def tick(self, time_ms: int | None) -> None:
        """Send the counts of the seconds that are over at `time_ms`; with None, all counts."""
        for event, window in list(self._windows.items()):
            if time_ms is None or not 0 <= time_ms - window.start_ms < WINDOW_MS:
                self._close(event)

    def _follow_election(self, time_ms: int, event: str, fields: Mapping[str, Any]) -> None:
        """Make two entries of the many events of an election: its cause and its result."""
        if event == "member.begins" and self._looking_ms is None:
            self._looking_ms = time_ms
        elif event in ("member.ends", "member.role_over"):
            self._end_role(time_ms, str(fields.get("reason")), fields.get("code", ""))
        elif event == "member.role":
            self._leader = fields.get("leader")
        elif event == "member.serving":
            took_ms = 0 if self._looking_ms is None else max(0, time_ms - self._looking_ms)
            self._role, self._looking_ms = str(fields.get("role")), None
            result = {**fields, "leader": self._leader, "ms": took_ms, "reason": self._reason}
            self._add(time_ms, LEVELS["info"], "election.finished", result | self._former)

    def _end_role(self, time_ms: int, reason: str, code: str) -> None:
        if self._role:
            coded = {"code": code} if code else {}
            ended = {"role": self._role, "leader": self._leader, "reason": reason, **coded}
            self._former = {"former_role": self._role, "former_leader": self._leader, **coded}
            self._role, self._reason, self._looking_ms = "", reason, time_ms
            self._add(time_ms, LEVELS["warning"], "role.ended", ended)

    def _add(self, time_ms: int, level: int, event: str, fields: Mapping[str, Any]) -> None:
        window = self._windows.get(event)
        if window is None or not 0 <= time_ms - window.start_ms < WINDOW_MS:
            self._close(event)
            window = self._windows[event] = _Window(time_ms)
        if window.sent < (1 if event in COUNTED else SINGLE_MAX):
            window.sent += 1
            self._send(_line(self._entry(time_ms, level, event, fields)))
            return
        if window.rest is None:
            window.rest = self._entry(time_ms, level, event, fields) | {"count": 0}
        elif fields.get("ms", 0) > window.rest["fields"].get("ms", 0):
            window.rest["fields"] = _kept(fields)
        window.rest["count"] += 1
        window.rest["until_ms"] = time_ms

    def _close(self, event: str) -> None:
        with suppress(KeyError):  # there is none, or another thread has closed it
            if rest := self._windows.pop(event).rest:
                self._send(_line(rest))

    def _entry(
        self, time_ms: int, level: int, event: str, fields: Mapping[str, Any]
    ) -> dict[str, Any]:
        head = {"time_ms": time_ms, "event": event, "level": NAMES[level]}
        return {**head, **self._origin, "fields": _kept(fields)}


def _kept(fields: Mapping[str, Any]) -> dict[str, Any]:
    """The fields as JSON values: secrets are hidden, texts are cut, tracebacks are left out."""
    values = {
        key: value if isinstance(value, float) else plain(key, value)
        for key, value in fields.items()
        if key != "trace"
    }
    return {key: one[:TEXT_MAX] if isinstance(one, str) else one for key, one in values.items()}


def _line(entry: Mapping[str, Any]) -> bytes:
    return json.dumps(entry, separators=(",", ":")).encode() + b"\n"
