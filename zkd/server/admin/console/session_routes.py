"""The routes that list, show and close sessions."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from typing import Any, Final

from zkd.base.units import hexadecimal
from zkd.bus.queries import CloseSession, Ephemerals, SessionCount, SessionPage, WatchPaths
from zkd.jute.names import op_name
from zkd.server.admin.console import scans
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json

PAGE_MAX: Final = 1000
PATHS_MAX: Final = 1000
FILTER_WITHIN_S: Final = 0.5
CLOSED_WITHIN_S: Final = 10.0
LOOK_EVERY_S: Final = 0.02
CONNECTION_FIELDS: Final = (
    "address", "secure", "timeout_ms", "established_ms", "idle_ms", "received", "sent", "queued",
    "last_op", "latency_ms", "watches",
)  # fmt: skip
_CURSOR: Final = re.compile(r"([0-9]{1,4})-([0-9]{1,18})")
"""The index of a front-end, and the number of its last connection that was looked at."""


def sessions(call: Call) -> Json:
    """A page of the sessions that are connected to this server."""
    frontends, wanted = call.console.frontends, call.text("q").casefold()
    limit = call.number("limit", 100, 1, PAGE_MAX)
    cursor = _CURSOR.fullmatch(call.text("cursor") or "0-0")
    if cursor is None:
        raise ApiError("bad_request", "`cursor` must be the `next` value of an earlier response.")
    index, after = int(cursor[1]), int(cursor[2])
    deadline = time.monotonic() + FILTER_WITHIN_S
    found: dict[int, Json] = {}
    while index < len(frontends.names) and len(found) < limit and time.monotonic() < deadline:
        name = frontends.names[index]
        ((rows, after),) = frontends.ask([name], SessionPage(after, limit - len(found)))
        index += not after
        for row in rows:
            one = _session(call, row["session"], row)
            if wanted in f"{one['id']} {one['address']} {one['user'] or ''}".casefold():
                found[row["session"]] = one
    with scans.tree_file(call.config) as reader:
        counts = scans.ephemeral_counts(reader, found)
    return {
        "total": sum(frontends.ask_all(SessionCount())),
        "next": f"{index}-{after}" if index < len(frontends.names) else None,
        "sessions": [found[one] | {"ephemerals": counts[one]} for one in sorted(found)],
    }


def _session(call: Call, session: int, row: Mapping[str, Any]) -> Json:
    """The fields of a session. `row` is what its front-end has said, or empty."""
    return {
        "id": hexadecimal(session),
        "connected": bool(row),
        **call.described(row.get("identities", ())),
        **{name: row.get(name) for name in CONNECTION_FIELDS},
        "operation": op_name(row["last_op"]) if row else None,
    }


def session(call: Call) -> Json:
    """One session with the paths of its ephemeral znodes and of its watches."""
    frontends, wanted = call.console.frontends, call.hexadecimal("id")
    row = frontends.sessions([wanted]).get(wanted, {})
    count, owned = frontends.ask_one(Ephemerals(wanted, PATHS_MAX))
    found = _session(call, wanted, row)
    if not row:
        found["timeout_ms"] = _stored_timeout(call, wanted, must_exist=not count)
    watched = [one for part in frontends.ask_all(WatchPaths(wanted, PATHS_MAX)) for one in part]
    readable, visible = call.visible(owned, readable=True), call.visible(watched)
    return found | {
        "ephemerals": count,
        "ephemeral_paths": [path for path in owned if path in readable],
        "watch_paths": [path for path in watched if path in visible],
    }


def _stored_timeout(call: Call, session: int, *, must_exist: bool) -> int | None:
    """The timeout of a session in the tree's file. Raises ApiError if it must be there."""
    with scans.tree_file(call.config) as reader:
        timeout_ms = scans.session_timeout(reader, session)
    if timeout_ms is None and must_exist:
        raise ApiError("no_session", f"There is no session {hexadecimal(session)}.")
    return timeout_ms


def close(call: Call) -> Json:
    """End a session that is connected to this server, and wait until it has ended."""
    frontends, wanted = call.console.frontends, call.hexadecimal("id")
    reasons = [one for one in frontends.ask_all(CloseSession(wanted)) if one is not None]
    if not reasons:
        _stored_timeout(call, wanted, must_exist=not frontends.ask_one(Ephemerals(wanted, 0))[0])
        text = (
            "This session is not connected to this server. Close it in the console of the server "
            "that its client is connected to, or wait until it expires."
        )
        raise ApiError("refused", text)
    if all(reasons):
        raise ApiError("refused", f"The session cannot be closed now: {reasons[0]}.")
    deadline = time.monotonic() + CLOSED_WITHIN_S
    while frontends.sessions([wanted]) or frontends.ask_one(Ephemerals(wanted, 0))[0]:
        if time.monotonic() > deadline:
            raise ApiError("timeout", "The session has not ended yet. Check it again.")
        time.sleep(LOOK_EVERY_S)
    return {"id": hexadecimal(wanted)}
