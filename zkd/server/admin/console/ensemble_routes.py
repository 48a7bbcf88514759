"""The routes about the ensemble: overview, timeline, runbooks, backups and tenants.

The beginning of an outage comes from the members' events (zkd/telemetry/status/contacts.py), so it
outlasts restarts. It is unknown if the member may have come back under a leader that no longer
answers. The state of a backup is what `zkd backup` recorded in dataDir; the server never reads the
destination.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from typing import Any, Final

from zkd.base.addresses import WILDCARDS
from zkd.base.installation import manual
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.config.servers import PARTICIPANT, Endpoint, ServerLine, parse_membership
from zkd.ops.local import views
from zkd.ops.local.member_shapes import LOAD
from zkd.ops.local.members import Replies
from zkd.ops.local.symptoms import read_symptoms
from zkd.ops.reasons import reason_fields
from zkd.server.admin.console.call import TIME_MAX, Call, chosen_members, member_fields
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.samples import typical
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Role
from zkd.server.admin.own_views import fullest_disk
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.contacts import Contacts, absent_since_ms, contacts_in
from zkd.telemetry.status.environment import full_version
from zkd.telemetry.status.events import text_for
from zkd.telemetry.status.health import FEED, lag
from zkd.telemetry.status.problems import BACKUP_OLD_S, RATE_LIMITS, is_absent, problems

UNKNOWN: Final = dict.fromkeys(
    ("role", "serving", "zxid", "lag", "latency_ms", "version", "connections", "uptime_ms",
     "disk_free_bytes", "disk_total_bytes", "absent_since_ms", "console_url", "clock_ahead_ms",
     "reason", "reason_code", *FEED)
)  # fmt: skip
DAY_MS: Final = 86_400_000
PROBLEM_EVENTS_EVERY_S: Final = 10.0
OUTAGE_EVENTS_EVERY_S: Final = 2.0


def overview(call: Call) -> Json:
    """The members, the size of the tree, and current problems."""
    console, now_ms = call.console, int(time.time() * 1000)
    state, metrics = console.monitor.state(), console.site.views.metrics()
    peer: Mapping[str, Any] = state.peer or {}
    members, replies = _members(call, state, metrics)
    samples = console.monitor.samples(minutes=1)
    rates = {name: typical(samples, name) for name, *_ in RATE_LIMITS}
    absent = [card for card in members if is_absent(card) or card["role"] == "read-only"]
    age_max_s = OUTAGE_EVENTS_EVERY_S if absent else PROBLEM_EVENTS_EVERY_S
    events = console.site.views.timeline.get(age_max_s)
    if absent and call.config.distributed:
        own = {call.config.my_id or 0: contacts_in(events, now_ms)}
        _add_beginnings(absent, console.reports.contacts() | own)
    symptoms = read_symptoms(state, metrics, events, call.config.data_dir)
    symptoms = replace(symptoms, rates=rates, members=members)
    return {
        "time_ms": now_ms,
        "server_id": call.config.my_id or 0,
        "standalone": not call.config.distributed,
        "leader_id": peer.get("leader_id"),
        "zxid": hexadecimal(peer["zxid"]) if peer else None,
        "znodes": peer.get("node_count"),
        "data_bytes": peer.get("data_bytes"),
        "sessions": peer.get("session_count"),
        "ephemerals": metrics.get("ephemerals_count"),
        "members": members,
        "silent_members": replies.silent_json(),
        "problems": [problem.as_object() for problem in problems(symptoms)],
    }


def _members(call: Call, state: Gathered, metrics: Mapping[str, Any]) -> tuple[list[Json], Replies]:
    config = call.config
    peer: Mapping[str, Any] = state.peer or {}
    own_id = config.my_id or 0
    lines: Mapping[int, ServerLine] = {}
    if config.distributed:
        text = peer.get("membership")
        lines = (parse_membership(text) if text else config.membership).servers
    feeds = bool(config.regions) or any(line.role != PARTICIPANT for line in lines.values())
    others = [line for line in lines.values() if line.id != own_id]
    with ThreadPoolExecutor(1, thread_name_prefix="member") as thread:
        asked = thread.submit(call.console.reports.facts if others else Replies)
        facts = call.console.members.facts(others, feeds=feeds)
        replies = asked.result()
    has_leader = bool(peer.get("serving")) and "leader_id" in peer
    for sid in facts:
        facts[sid] = with_own_report(facts[sid], sid, replies, has_leader=has_leader)
    facts[own_id] = _own_facts(config, state, metrics)
    members = [
        {
            "id": sid,
            "self": sid == own_id,
            "address": _address(config, lines.get(sid), is_own=sid == own_id),
            "voter": lines[sid].role == PARTICIPANT if sid in lines else not config.distributed,
        }
        | UNKNOWN
        | {"region": config.region_of(sid) or None}
        | facts[sid]
        for sid in sorted(facts)
    ]
    if peer.get("mode") == "leader":
        _add_what_the_leader_knows(members, metrics.get("zkd_follower_lag_txns", {}))
    elif has_leader:
        _add_what_a_learner_knows(members, peer["leader_id"])
    return members, replies


def with_own_report(facts: Json, sid: int, replies: Replies, *, has_leader: bool) -> Json:
    """Add what another member says about itself to what its client port has shown. The admin
    process may be busy, so a late answer counts as an outage only without a leader."""
    if (answer := replies.answers.get(sid)) is not None:
        known = {name: answer.get(name) for name in ("role", "serving", "version", *LOAD)}
        if answer.get("zxid") is not None:
            known["zxid"] = hexadecimal(answer["zxid"])
        facts = known | facts
        url = answer.get("console_url")
        facts["console_url"] = url if str(url).startswith(("http://", "https://")) else None
        facts["clock_ahead_ms"] = replies.clocks_ahead_ms().get(sid)
        if answer.get("disk_total_bytes"):
            facts |= {name: answer[name] for name in ("disk_free_bytes", "disk_total_bytes")}
    elif "role" not in facts and sid in replies.silent:
        reason = replies.silent[sid].reason
        if reason == "unreachable" or (reason == "timeout" and not has_leader):
            facts = facts | {"role": "down", "serving": False}
    return facts


def _own_facts(config: Config, state: Gathered, metrics: Mapping[str, Any]) -> Json:
    frontends: list[Any] = state.answered
    connections = sum(frontend["connections"] for frontend in frontends) if frontends else None
    facts: Json = {"version": full_version().partition(",")[0], "connections": connections}
    if (peer := state.peer) is not None:
        facts |= {"role": peer["mode"], "serving": peer["serving"], "uptime_ms": peer["uptime_ms"]}
        facts["zxid"] = hexadecimal(peer["zxid"])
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


def _add_what_the_leader_knows(members: list[Json], lags: Mapping[str, int]) -> None:
    """Add the lag of each learner, and the role of those whose client ports gave none."""
    for member in members:
        if member["self"]:
            member["lag"] = 0
        elif str(member["id"]) in lags:
            member["lag"] = lags[str(member["id"])] if member["voter"] else None
            if member["role"] in (None, "down"):
                member |= {"role": "follower" if member["voter"] else "observer", "serving": None}
        elif member["role"] is None and member["voter"]:
            member |= {"role": "down", "serving": False}


def _add_what_a_learner_knows(members: list[Json], leader_id: int) -> None:
    """Add who leads, and the lag of each member by the difference of the zxids."""
    leader = next((member for member in members if member["id"] == leader_id), None)
    if leader is None:
        return
    leader |= {"role": "leader", "serving": True, "lag": 0}
    for other in members:
        if other["zxid"] and leader["zxid"]:
            other["lag"] = lag(int(other["zxid"], 16), int(leader["zxid"], 16))


def _add_beginnings(absent: list[Json], reports: Mapping[int, Contacts]) -> None:
    """Add since when each of these members has been without a leader. A member that runs knows
    that itself."""
    for member in absent:
        if member["role"] != "down" and member["id"] in reports:
            member["absent_since_ms"] = reports[member["id"]].leaderless_since_ms
        else:
            member["absent_since_ms"] = absent_since_ms(member["id"], reports)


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
