"""The route that shows the backups, the snapshots and the history of all members."""

from __future__ import annotations

from zkd.config.gate import Need, meets
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.values import Json
from zkd.telemetry.status.problems import BACKUP_OLD_S


def backups(call: Call) -> Json:
    """What each member knows of its backups, its snapshots and its history."""
    replies = call.console.reports.get("backups")
    shows_errors = meets(call.config, Need.SNAPSHOT, call.caller)
    return {
        "members": [
            {"id": sid} | shown(answer, shows_errors=shows_errors)
            for sid, answer in replies.answers.items()
        ],
        "silent_members": replies.silent_json(),
    }


def shown(answer: Json, *, shows_errors: bool) -> Json:
    """Return a member's answer for one caller. An error can name znodes and quote the output of a
    command, so it is only for callers who may download the whole tree."""
    found = dict(answer)
    if backup := found["backup"]:
        good_ms = backup["good_ms"]
        is_old = good_ms is not None and answer["time_ms"] - good_ms > BACKUP_OLD_S * 1000
        found["backup"] = backup | {"old": is_old}
    for name in ("backup", "verification"):
        if found[name] and not shows_errors:
            found[name] = found[name] | {"error": None}
    return found
