"""Reads the event file of a server: its notable events, each with one line of plain English.

zkd/telemetry/logs/event_feed.py chooses the events, and zkd/telemetry/logs/event_file.py writes the
file.
"""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.errors import BAD_JSON
from zkd.base.escape import printable
from zkd.base.jute.names import op_name
from zkd.telemetry.logs.event_feed import COUNTED, KINDS
from zkd.telemetry.logs.event_file import FILE_NAME
from zkd.telemetry.status.clocks import STEP_MS

STORM_GAP_MS: Final = 5000
"""Repetitions of an event that are at most this far apart become one counted event."""
STORM_MS_MAX: Final = 300_000
"""A storm that lasts longer is shown as several events."""
TIME_MS_MAX: Final = 253_402_000_000_000
"""Shortly before the year 10000. A later time marks a damaged entry."""
END_BYTES: Final = 64 << 10
"""How much of the event file `latest_events` reads."""

_TEXTS: Final = {
    "server.ready": "started{on_ports}",
    "server.stopping": "received a shutdown request",
    "server.stopped": "stopped",
    "server.begins_anew": "restarting its processes: {reason}",
    "process.died": "the {name} process exited unexpectedly (status {status})",
    "process.failed": "error in the {process} process: {error}",
    "process.killed": "the {name} process was killed: {reason}",
    "process.not_started": "the {name} process cannot be started: {reason}",
    "process.refused": "the {process} process cannot start: {what}",
    "process.restarted": "the {name} process has recovered",
    "process.silent": "the {name} process has not responded for {limit_s} s",
    "election.finished": "{role} in epoch {epoch}, leader is server {leader}, "
    "after {ms} ms without service (cause: {reason})",
    "role.ended": "stopped {role}: {reason}",
    "leader.move": "transferring leadership to server {to}",
    "leader.silent": "has not heard leader {leader} for {ms} ms",
    "leader.stood_aside": "stood aside: writes waited {wait_ms} ms, the others need {others_ms} ms",
    "leader.move_refused": "kept the leadership: {reason}",
    "member.joined": "server {sid} joined this leader",
    "member.left": "server {sid} is gone or has left this leader",
    "member.cannot_follow": "cannot follow the leader: {reason}",
    "member.other_ensemble": "server {sid} belongs to ensemble {theirs}, this server to {ours}",
    "member.rolled_back": "server {sid} has data up to {zxid}, but acknowledged {acknowledged}",
    "member.late": "sent its clients away: writes waited {wait_ms} ms, elsewhere {others_ms} ms",
    "member.keeps_up": "keeps up again, and admits clients",
    "member.waits": "waits: {reason}",
    "member.data_put_aside": "saved its data in {kept} before replacing it: {reason}",
    "member.diverged": "its tree differs from the ensemble's; details in {kept}",
    "member.divergence_over": "its tree matches the ensemble's again",
    "member.halted": "restarting as a member: {reason}",
    "member.must_synchronise": "needs a snapshot from the leader: {reason}",
    "member.read_only": "cut off from the ensemble; serving reads only",
    "member.slow_sync": "catching up took {seconds} s of the {limit_s} s that initLimit allows",
    "member.without_vote": "is not in configuration {version} and has no vote",
    "member.data_replaced": "replacing its data (up to {before}) with the leader's snapshot",
    "election.duplicate_id": "two servers have the ID {sid}",
    "quorum.learner_lags": "server {learner} lags by {proposals} transactions, {waiting_ms} ms",
    "quorum.learner_keeps_up": "server {learner} has caught up",
    "config.activated": "using ensemble configuration {version}",
    "reconfig.committed": "reconfiguration committed at {zxid}, leader is server {leader}",
    "reconfig.refused": "reconfiguration refused: {reason}",
    "reload.done": "reloaded its configuration; changed keys: [{changed}]",
    "reload.needs_restart": "changed keys require a restart: {keys}",
    "reload.refused": "kept its old configuration: {what}",
    "session.expired": "session {session} expired",
    "clients.shed": "closed {closed} connections for zkd shed",
    "files.low": (
        "the {process} process has {open} of {limit} files open and is refusing connections"
    ),
    "files.enough": "the {process} process is accepting connections again",
    "loop.stalled": "the {process} process stalled for {ms} ms",
    "log.slow_commit": "an fsync of the log took {ms} ms",
    "request.slow": "{op} {path} from {client} took {ms} ms",
    "disk.gave_up": "{bytes} bytes of the {what} were deleted to make room for writes",
    "history.gap": "the history lacks the transactions after {after} up to {upto}",
    "disk.low": "the disk of {folder} is nearly full: {free} bytes are free",
    "disk.enough": "the disk of {folder} has free space again",
    "log.full": "the disk is full and writes are refused: {reason}",
    "tree.full": "the tree has no room to grow: {what}",
    "tree.has_room": "the tree has room to grow again",
    "log.accepting": "the disk has free space and writes are accepted again",
    "storage.away": "the storage process cannot be restarted and writes are refused",
    "storage.files_lost": "data files were removed or moved: {files}",
    "storage.files_saved": "the removed data files were recreated",
    "storage.files_not_saved": "the removed data files could not be recreated",
    "storage.migrated": "converted its tree from format {old} to {new}",
    "tree.damaged": "damaged data: {what}",
    "restore.begins": "started restoring {snapshot}",
    "restore.done": "finished the restore at {zxid}",
    "restore.failed": "the restore failed: {what}",
    "restore.taken_back": "rolled back an interrupted restore",
    "snapshot.received": "received a snapshot at {zxid} from {peer} in {seconds} s",
    "snapshot.sent": "sent a snapshot at {zxid} to {peer} in {seconds} s",
    "snapshot.failed": "a snapshot failed: {what}",
}
_STORM_TEXTS: Final = {
    "session.expired": "{count} sessions expired within {span} s, the first was {session}",
    "loop.stalled": "{count} stalls within {span} s, the longest {ms} ms ({process} process)",
    "log.slow_commit": "{count} slow fsyncs within {span} s, the slowest {ms} ms",
    "request.slow": "{count} slow requests within {span} s, the slowest {ms} ms: {op} {path}",
}
_NAMELESS: Final = {
    "request.slow": "a slow request: {op} took {ms} ms",
    "tree.damaged": "damaged data; the server's log says where",
    "session.expired": "a session expired",
}
"""The events whose text names a znode or a session, each with a text that does not."""
_NAMELESS_STORMS: Final = {
    "request.slow": "{count} slow requests within {span} s, the slowest {ms} ms: {op}",
    "session.expired": "{count} sessions expired within {span} s",
}
_LOST: Final = {
    "connection_lost": "is gone or has closed the connection",
    "unreachable": "is gone or cannot be reached",
}
"""The codes with which a learner's connection ends, and what each says about the other server."""
_LOST_UP_TO_1_1: Final = {
    r"\[Errno (32|103|104)\] .*": "connection_lost",
    r"the (peer|leader) has closed the connection|closed": "connection_lost",
    r"\[Errno (101|110|112|113)\] .*": "unreachable",
}
"""The reasons in the entries of zkd 1.1 and earlier, which have no codes."""
_UNCLEAN: Final = (
    "; the previous run did not shut down gracefully (killed, or the machine went down)"
)


@dataclass(slots=True)
class TimelineEvent:
    """One notable event of a server, or a storm of `count` equal events.

    Only the parser changes an event. The class is not frozen, because a copy for each line of the
    file would take most of the parser's time.
    """

    time_ms: int
    """Unix time of the event, or of the first event of a storm."""
    kind: str
    """server, process, election, member, lag, config, expiry, clients, stall, fsync, request, disk,
    restore or snapshot. It is `other` for an event that only a later release knows."""
    severity: str
    """info, warning or error."""
    text: str
    """One line without unprintable characters."""
    fields: Mapping[str, Any]
    """JSON values, not escaped. A storm has those of its slowest event, or else of its first."""
    event: str = ""
    """The dotted name, such as `election.finished`."""
    server: str = ""
    process: str = ""
    count: int = 1
    until_ms: int = 0
    """Unix time of the last event of a storm; `time_ms` for a single event."""
    misdated: bool = False
    """Whether the event is dated after the present time of its server. See `judged`."""


def judged(event: TimelineEvent, now_ms: int) -> TimelineEvent:
    """The event with `misdated` set by its server's present time."""
    return replace(event, misdated=event.time_ms - now_ms >= STEP_MS)


def place_in_time(event: TimelineEvent) -> tuple[bool, int]:
    """The sort key of a timeline. Misdated events come first, so they do not hide the latest."""
    return not event.misdated, event.time_ms


def read_events(data_dir: Path) -> list[TimelineEvent]:
    """The events of a running or stopped server, the oldest first.

    A directory without an event file has no events. Raises OSError if the file cannot be read.
    """
    try:
        with (data_dir / FILE_NAME).open("rb") as lines:
            return _events_in(lines)
    except FileNotFoundError:
        return []


def latest_events(data_dir: Path) -> tuple[list[TimelineEvent], list[TimelineEvent]]:
    """The events at the end of the event file without the slow requests, and the slow requests with
    up to two events for each second. Both lists are empty if the file cannot be read."""
    end = b""
    with suppress(OSError):
        if on_disk.is_file(path := data_dir / FILE_NAME):
            with path.open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - END_BYTES))
                end = file.read()
    slow = [entry for entry in parse_events(end, joined=False) if entry.kind == "request"]
    return [entry for entry in parse_events(end) if entry.kind != "request"], slow


def text_for(event: TimelineEvent, *, with_paths: bool, with_sessions: bool) -> str:
    """The text of an event for a reader who may not see every path, or no session ID."""
    is_shown = with_sessions if event.event == "session.expired" else with_paths
    if is_shown or event.event not in _NAMELESS:
        return event.text
    try:
        return _filled(event, _NAMELESS, _NAMELESS_STORMS)
    except KeyError:
        return event.event


def parse_events(
    content: bytes, since_ms: int = 0, until_ms: int | None = None, *, joined: bool = True
) -> list[TimelineEvent]:
    """The events in the bytes of an event file, the oldest first. Damaged lines are skipped.

    Without `joined`, a storm stays as it was written: up to two events for each second.
    """
    return _events_in(io.BytesIO(content), since_ms, until_ms, joined=joined)


def _events_in(
    lines: Iterable[bytes], since_ms: int = 0, until_ms: int | None = None, *, joined: bool = True
) -> list[TimelineEvent]:
    entries = _mark_unclean_starts(filter(None, map(_entry, lines)))
    wanted = (
        entry
        for entry in entries
        if entry.until_ms >= since_ms and (until_ms is None or entry.time_ms <= until_ms)
    )
    events = sorted(_join_storms(wanted) if joined else wanted, key=lambda entry: entry.time_ms)
    for event in events:
        event.text = _text(event)
    return events


def _entry(line: bytes) -> TimelineEvent | None:
    try:
        raw = json.loads(line)
        time_ms, name, fields = int(raw["time_ms"]), str(raw["event"]), dict(raw["fields"])
        until_ms, count = int(raw.get("until_ms", time_ms)), int(raw.get("count", 1))
        severity = raw["level"] if raw["level"] in ("info", "warning") else "error"
        origin = str(raw["server"]), str(raw["process"])
    except BAD_JSON:
        return None
    in_range = 0 <= time_ms < TIME_MS_MAX and until_ms < TIME_MS_MAX
    if not in_range or not isinstance(fields.get("ms", 0), int | float):
        return None
    kind = KINDS.get(name, "other")
    return TimelineEvent(
        time_ms, kind, severity, "", fields, name, *origin, count, max(time_ms, until_ms)
    )


def _mark_unclean_starts(entries: Iterable[TimelineEvent]) -> Iterator[TimelineEvent]:
    """Add the field `unclean` to each start that follows a start without a stop between them."""
    running = False
    for entry in entries:
        if entry.event == "server.ready" and running:
            entry.severity, entry.fields = "warning", {**entry.fields, "unclean": True}
        yield entry
        running = entry.event == "server.ready" or (running and entry.event != "server.stopped")


def _join_storms(entries: Iterable[TimelineEvent]) -> list[TimelineEvent]:
    """Join entries in the order of the file, so that only the storms stay in memory. Entries of
    different processes can be slightly out of order."""
    joined: list[TimelineEvent] = []
    storms: dict[str, TimelineEvent] = {}
    for entry in entries:
        storm = storms.get(entry.event)
        if (
            storm is None
            or max(entry.time_ms - storm.until_ms, storm.time_ms - entry.until_ms) > STORM_GAP_MS
            or entry.time_ms - storm.time_ms > STORM_MS_MAX
        ):
            if entry.event in COUNTED:
                storms[entry.event] = entry
            joined.append(entry)
            continue
        if entry.fields.get("ms", 0) > storm.fields.get("ms", 0):
            storm.severity, storm.fields = entry.severity, entry.fields
            storm.server, storm.process = entry.server, entry.process
        storm.time_ms = min(storm.time_ms, entry.time_ms)
        storm.until_ms = max(storm.until_ms, entry.until_ms)
        storm.count += entry.count
    return joined


def _on_ports(fields: Mapping[str, Any]) -> str:
    """The client ports of a start. Releases before 0.4.0 did not record the TLS port."""
    ports = (fields.get("port", -1), ""), (fields.get("secure_port", -1), " (TLS)")
    named = " and ".join(f"port {port}{kind}" for port, kind in ports if port != -1)
    return named and f" on {named}"


def _cause(fields: Mapping[str, Any], prefix: str) -> str:
    """Why a role ended. The error of a connection becomes a statement about its other end, which
    for an observer need not be the leader. `prefix` selects the fields of that role."""
    reason, role = str(fields["reason"]), fields.get(f"{prefix}role")
    leader = fields.get(f"{prefix}leader")
    other = (
        f"server {leader}"
        if role == "following" and leader is not None
        else "the server that fed it"
    )
    earlier = (code for form, code in _LOST_UP_TO_1_1.items() if re.fullmatch(form, reason))
    code = str(fields.get("code") or next(earlier, ""))
    return f"{other} {_LOST[code]}" if code in _LOST else reason


def _filled(entry: TimelineEvent, texts: Mapping[str, str], storm_texts: Mapping[str, str]) -> str:
    """The text of an event by these tables. Raises KeyError for an unknown event or field."""
    span = f"{max(0.1, (entry.until_ms - entry.time_ms) / 1000):.1f}"
    values = {"process": entry.process, **entry.fields, "count": entry.count, "span": span}
    values["on_ports"] = _on_ports(entry.fields)
    if entry.event == "request.slow":
        values["op"] = op_name(str(entry.fields["op"]))
    elif entry.event in ("role.ended", "election.finished"):
        values["reason"] = _cause(entry.fields, "" if entry.event == "role.ended" else "former_")
    if entry.count > 1 and entry.event in storm_texts:
        return printable(storm_texts[entry.event].format_map(values))
    return printable(texts[entry.event].format_map(values)) + _more(entry)


def _more(entry: TimelineEvent) -> str:
    return f" (and {entry.count - 1} more like this)" if entry.count > 1 else ""


def _text(entry: TimelineEvent) -> str:
    try:
        text = _filled(entry, _TEXTS, _STORM_TEXTS)
    except KeyError:  # an event or a field of another release
        pairs = (f"{key}={value}" for key, value in entry.fields.items())
        text = printable(" ".join([entry.event, *pairs])) + _more(entry)
    return text + (_UNCLEAN if entry.fields.get("unclean") else "")
