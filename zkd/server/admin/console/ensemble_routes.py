"""The routes about the ensemble: overview, timeline, runbooks, backups and tenants.

The beginning of an outage comes from the members' events (zkd/telemetry/status/contacts.py), so it
outlasts restarts. It is unknown if the member may have come back under a leader that no longer
answers. The state of a backup is what `zkd backup` recorded in dataDir; the server never reads the
destination.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from typing import Any, Final

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import Reason
from zkd.base.installation import manual
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.config.servers import PARTICIPANT, Endpoint, Membership, ServerLine, parse_membership
from zkd.ops.ensemble.reports import MemberReport, joined, of_replies, of_symptoms
from zkd.ops.ensemble.verdict import DOWN, Verdict, is_absent, judge
from zkd.ops.local import views
from zkd.ops.local.member_shapes import LOAD
from zkd.ops.local.members import Replies
from zkd.ops.local.symptoms import read_symptoms
from zkd.ops.reasons import reason_fields
from zkd.server.admin.console.call import TIME_MAX, Call, chosen_members, member_fields
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Role
from zkd.server.admin.own_views import fullest_disk
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.contacts import Contacts, absent_since_ms, contacts_in
from zkd.telemetry.status.environment import full_version
from zkd.telemetry.status.events import TimelineEvent, text_for
from zkd.telemetry.status.health import FEED, lag
from zkd.telemetry.status.problems import BACKUP_OLD_S, Symptoms

UNKNOWN: Final = dict.fromkeys(
    ("zxid", "latency_ms", "version", "connections", "uptime_ms", "disk_free_bytes",
     "disk_total_bytes", "console_url", "reason", "reason_code", *FEED)
)  # fmt: skip
DAY_MS: Final = 86_400_000
PROBLEM_EVENTS_EVERY_S: Final = 10.0
OUTAGE_EVENTS_EVERY_S: Final = 2.0


def overview(call: Call) -> Json:
    """The members, the size of the tree, and the verdict."""
    console, config, now_ms = call.console, call.config, int(time.time() * 1000)
    own_id = config.my_id or 0
    with ThreadPoolExecutor(2, thread_name_prefix="member") as threads:
        asked = threads.submit(console.site.views.standing.others)
        measured = threads.submit(console.site.views.metrics)
        state = console.monitor.state()
        peer: Mapping[str, Any] = state.peer or {}
        membership = _membership(config, peer)
        lines = membership.servers
        feeds = bool(config.regions) or any(line.role != PARTICIPANT for line in lines.values())
        others = [line for line in lines.values() if line.id != own_id]
        at_ports = console.members.facts(others, feeds=feeds)
        metrics, replies = measured.result(), asked.result()
    facts = {sid: with_own_report(found, sid, replies) for sid, found in at_ports.items()}
    facts[own_id] = _own_facts(config, state, metrics)
    answered = of_replies(replies)
    reports = [_report(sid, found, answered.get(sid)) for sid, found in at_ports.items()]
    if peer.get("mode") != "leader" and peer.get("serving"):
        reports = [_with_lag(one, facts, peer.get("leader_id")) for one in reports]

    def verdict_with(events: Sequence[TimelineEvent], since: Mapping[Any, int | None]) -> Verdict:
        seen = read_symptoms(state, metrics, events, config.data_dir)
        seen = replace(seen, rates=console.monitor.rates())
        own = of_symptoms(own_id if config.distributed else None, seen)
        own = replace(own, settings=console.site.views.standing.settings.read(seen))
        dated = [
            replace(one, absent_since_ms=since.get(one.id))
            for one in (_with_lag(own, facts, peer.get("leader_id")), *reports)
        ]
        return judge(dated, membership)

    verdict = verdict_with(console.site.views.timeline.get(PROBLEM_EVENTS_EVERY_S), {})
    if absent := [one for one in verdict.members if one.id is not None and is_absent(one)]:
        events = console.site.views.timeline.get(OUTAGE_EVENTS_EVERY_S)
        contacts = console.reports.contacts() | {own_id: contacts_in(events, now_ms)}
        verdict = verdict_with(events, _beginnings(absent, contacts))
    return {
        "time_ms": now_ms,
        "server_id": own_id,
        "standalone": not config.distributed,
        "leader_id": peer.get("leader_id"),
        "zxid": hexadecimal(peer["zxid"]) if peer else None,
        "znodes": peer.get("node_count"),
        "data_bytes": peer.get("data_bytes"),
        "sessions": peer.get("session_count"),
        "ephemerals": metrics.get("ephemerals_count"),
        "members": [_card(config, lines, one, facts) for one in verdict.members],
        "silent_members": replies.silent_json(),
        "problems": [problem.as_object() for problem in verdict.problems()],
    }


def _membership(config: Config, peer: Mapping[str, Any]) -> Membership:
    if not config.distributed:
        return Membership()
    return parse_membership(peer["membership"]) if peer.get("membership") else config.membership


def with_own_report(facts: Json, sid: int, replies: Replies) -> Json:
    """Add the figures that another member gives of itself to those of its client port."""
    if (answer := replies.answers.get(sid)) is None:
        return facts
    known = {name: answer.get(name) for name in ("version", *LOAD)}
    if answer.get("zxid") is not None:
        known["zxid"] = hexadecimal(answer["zxid"])
    url = answer.get("console_url")
    facts = known | facts
    facts["console_url"] = url if str(url).startswith(("http://", "https://")) else None
    if answer.get("disk_total_bytes"):
        facts |= {name: answer[name] for name in ("disk_free_bytes", "disk_total_bytes")}
    return facts


def _report(sid: int, at_port: Json, answered: MemberReport | None) -> MemberReport:
    """Join the facts from a member's client port, if it was asked there, and its answer."""
    if "role" not in at_port:
        return answered or MemberReport(sid)
    answers = at_port["role"] != DOWN
    has_disk = "disk_free_bytes" in at_port and (answered is None or answered.silence is not None)
    disk = ("disk_free_bytes", "disk_total_bytes") if has_disk else ()
    seen = Symptoms(
        answers=answers,
        serving=at_port["serving"],
        role=at_port["role"] if answers else "",
        reason=Reason(at_port.get("reason_code") or "", at_port.get("reason") or ""),
        metrics={f"zkd_{name}": at_port[name] for name in disk if name in at_port},
    )
    return joined(of_symptoms(sid, seen, is_asked=False), answered)


def _with_lag(
    report: MemberReport, facts: Mapping[int, Json], leader_id: int | None
) -> MemberReport:
    """Add a member's lag by the difference of the zxids."""
    if report.id is None or leader_id is None:
        return report
    own, leaders = (facts.get(sid, {}).get("zxid") for sid in (report.id, leader_id))
    return replace(report, lag=lag(int(own, 16), int(leaders, 16))) if own and leaders else report


def _card(
    config: Config, lines: Mapping[int, ServerLine], member: MemberReport, facts: Mapping[int, Json]
) -> Json:
    """Return a member of the overview: its figures, and its state in the verdict."""
    sid = (config.my_id or 0) if member.id is None else member.id
    line = lines.get(sid)
    return (
        {
            "id": sid,
            "self": member.is_asked,
            "address": _address(config, line, is_own=member.is_asked),
            "voter": line.role == PARTICIPANT if line is not None else not config.distributed,
        }
        | UNKNOWN
        | {"region": config.region_of(sid) or None}
        | facts[sid]
        | {"role": member.role, "serving": member.serving if member.role else None}
        | {"lag": member.lag, "clock_ahead_ms": member.clock_ahead_ms}
        | {"absent_since_ms": member.absent_since_ms}
    )


def _own_facts(config: Config, state: Gathered, metrics: Mapping[str, Any]) -> Json:
    frontends: list[Any] = state.answered
    connections = sum(frontend["connections"] for frontend in frontends) if frontends else None
    facts: Json = {"version": full_version().partition(",")[0], "connections": connections}
    if (peer := state.peer) is not None:
        facts |= {"uptime_ms": peer["uptime_ms"], "zxid": hexadecimal(peer["zxid"])}
        facts |= {name: value for name, value in peer.items() if name in FEED}
    facts |= reason_fields("reason", state.blocker)
    if latency := metrics.get("latency"):
        facts["latency_ms"] = round(latency[1] / latency[0], 4)
    return facts | fullest_disk(config)


def _address(config: Config, line: ServerLine | None, *, is_own: bool) -> str:
    """The client port of a member, or only its host if the port is not known."""
    if line is not None and (endpoint := line.client_endpoint()):
        return str(endpoint)
    host = line.addresses[0].host if line is not None else config.listen_address
    host = socket.gethostname() if not host or host in WILDCARDS else host
    return str(Endpoint(host, config.listen_port)) if is_own and config.listen_port > 0 else host


def _beginnings(
    absent: list[MemberReport], contacts: Mapping[int, Contacts]
) -> dict[int, int | None]:
    """Return since when each of these members has been without a leader. A member that runs knows
    that itself."""
    return {
        one.id: contacts[one.id].leaderless_since_ms
        if one.role != DOWN and one.id in contacts
        else absent_since_ms(one.id, contacts)
        for one in absent
        if one.id is not None
    }


def recent_events(call: Call) -> Json:
    """The notable events, the oldest first."""
    since_ms = call.number("since_ms", int(time.time() * 1000) - DAY_MS, 0, TIME_MAX)
    until_ms = call.number("until_ms", TIME_MAX, 0, TIME_MAX)
    limit = call.number("limit", 500, 1, 10_000)
    timeline = views.timeline(chosen_members(call), since_ms, until_ms, limit)
    with_paths, with_sessions = call.caller.may_read_everything(), call.caller.sees_clients()
    return {
        "events": [
            {
                "server": sid,
                "time_ms": event.time_ms,
                "until_ms": event.until_ms,
                "misdated": event.misdated,
                "count": event.count,
                "kind": event.kind,
                "event": event.event,
                "severity": event.severity,
                "text": text_for(event, with_paths=with_paths, with_sessions=with_sessions),
            }
            for sid, event in timeline.events
        ],
        "truncated": timeline.more,
        **member_fields(call, timeline.replies),
    }


def runbook_list(call: Call) -> Json:
    """The names and the titles of all runbooks."""
    pages = [runbook for runbook in runbooks().values() if runbook["name"] != "README"]
    return {"runbooks": [{"name": page["name"], "title": page["title"]} for page in pages]}


def runbook(call: Call) -> Json:
    """One runbook."""
    page = runbooks().get(call.text("name"))
    if page is None:
        raise ApiError("not_found", "There is no such runbook.")
    return page


@cache
def runbooks() -> dict[str, dict[str, str]]:
    """The name, the title and the Markdown of each runbook, by its name."""
    by_name = {}
    for path in sorted(manual().glob("runbooks/*.md")):
        text = path.read_text("utf-8")
        title = text.partition("\n")[0].lstrip("# ")
        by_name[path.stem] = {"name": path.stem, "title": title, "markdown": text}
    return by_name


# -- backups, snapshots and history ----------------------------------------------------------------


def backups(call: Call) -> Json:
    """What each member knows of its backups, its snapshots and its history."""
    replies = call.console.reports.get("backups")
    shows_errors = call.caller.acts_as(Role.BACKUP)
    return {
        "members": [
            {"id": sid} | shown_backups(answer, shows_errors=shows_errors)
            for sid, answer in replies.answers.items()
        ],
        "silent_members": replies.silent_json(),
    }


def shown_backups(answer: Json, *, shows_errors: bool) -> Json:
    """Return a member's answer for one caller. An error can name znodes and quote the output of a
    command, so it is only for role.backup."""
    shown = dict(answer)
    if backup := shown["backup"]:
        good_ms = backup["good_ms"]
        is_old = good_ms is not None and answer["time_ms"] - good_ms > BACKUP_OLD_S * 1000
        shown["backup"] = backup | {"old": is_old}
    for name in ("backup", "verification"):
        if shown[name] and not shows_errors:
            shown[name] = shown[name] | {"error": None}
    return shown


# -- tenants ---------------------------------------------------------------------------------------

LIMITS: Final = ("requests_limit", "znodes_limit", "bytes_limit", "watches_limit")
OF_TREE: Final = ("znodes", "znodes_limit", "bytes", "bytes_limit")


def tenants(call: Call) -> Json:
    """Each tenant's usage and limits, on every member."""
    replies = call.console.reports.get("tenants")
    return {"tenants": joined_tenants(replies.answers), "silent_members": replies.silent_json()}


def joined_tenants(answers: Mapping[int, Any]) -> list[Json]:
    """Join the members' rows by tenant. Znodes and bytes are those of the leader, which enforces
    their limits. If the leader lacks the tenant, they are those of the first member that has it.
    `consistent` is false if the limits differ or a member lacks the tenant."""
    by_name: dict[str, dict[int, Json]] = {}
    for sid, answer in sorted(answers.items()):
        for row in answer["tenants"]:
            by_name.setdefault(row["tenant"], {})[sid] = row
    tenants = []
    for name, rows in sorted(by_name.items()):
        first = rows[min(rows, key=lambda sid: not answers[sid]["leads"])]
        limits = {tuple(row[limit] for limit in LIMITS) for row in rows.values()}
        tenants.append(
            {"tenant": name}
            | {field: first[field] for field in OF_TREE}
            | {"consistent": len(limits) == 1 and len(rows) == len(answers)}
            | {"members": [_of_member(sid, row) for sid, row in rows.items()]}
        )
    return tenants


def _of_member(sid: int, row: Json) -> Json:
    return {"id": sid} | {name: row[name] for name in row if name not in ("tenant", *OF_TREE)}
