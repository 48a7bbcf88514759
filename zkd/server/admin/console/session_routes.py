"""The routes that list, show and close sessions."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import Any, Final

from zkd.base.bus.queries import CloseSession, Ephemerals
from zkd.base.errors import OperatorError
from zkd.base.jute.names import op_name
from zkd.base.jute.protocol import Op
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.ops.local import views
from zkd.ops.local.callers import caller_json, callers_by
from zkd.ops.local.trusted import SessionRefused, TrustedSession
from zkd.server.admin.console import scans
from zkd.server.admin.console.call import Call, all_members, chosen_members, member_fields
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.server.admin.console.write_routes import refusal
from zkd.storage.files import KEY_NAME
from zkd.telemetry.status.caller_table import CallerRow
from zkd.telemetry.status.connections import ORDERS, Connection, Paging
from zkd.zab.sessions.tracker import is_keyed, password_of

PAGE_MAX: Final = 1000
PATHS_MAX: Final = 1000
CLOSED_WITHIN_S: Final = 10.0
LOOK_EVERY_S: Final = 0.02
CONNECTION_FIELDS: Final = (
    "server", "address", "user", "secure", "timeout_ms", "established_ms", "idle_ms", "received",
    "sent", "queued", "last_op", "latency_ms", "watches", "ephemerals",
)  # fmt: skip


def sessions(call: Call) -> Json:
    """A page of the connected sessions."""
    paging = _paging(call)
    page = views.session_page(chosen_members(call), paging)
    cursor = None
    if page.more:
        position = json.dumps(paging.position(page.rows[-1]))
        cursor = base64.urlsafe_b64encode(position.encode()).decode()
    return {
        "total": page.total,
        "matching": page.matching,
        "next": cursor,
        "sessions": [_session(row["session"], row) for row in page.rows],
        **member_fields(call, page.replies),
    }


def _paging(call: Call) -> Paging:
    """The page that the arguments `limit`, `q`, `sort` and `cursor` choose."""
    sort = call.text("sort") or "id"
    order, limit = sort.removeprefix("-"), call.number("limit", 100, 1, PAGE_MAX)
    if order not in ORDERS:
        text = f"`sort` must be one of {', '.join(ORDERS)}, optionally after a minus sign."
        raise ApiError("bad_request", text)
    paging = Paging(limit, call.text("q"), order, sort != order)
    if not call.text("cursor"):
        return paging
    with suppress(ValueError, RecursionError):
        if paging.is_position(after := json.loads(base64.urlsafe_b64decode(call.text("cursor")))):
            return paging._replace(after=after)
    raise ApiError("bad_request", "`cursor` must be the `next` value of an earlier response.")


def _session(session: int, row: Mapping[str, Any]) -> Json:
    """The fields of a session. `row` is its connection, or empty."""
    return {
        "id": hexadecimal(session),
        "connected": bool(row),
        **{name: row.get(name) for name in CONNECTION_FIELDS},
        "identities": [{"scheme": scheme, "id": id_} for scheme, id_ in row.get("identities", ())],
        "operation": op_name(row["last_op"]) if row else None,
    }


def session(call: Call) -> Json:
    """One session with the paths of its ephemeral znodes and watches, and its recent requests."""
    wanted = call.hexadecimal("id")
    connections = views.connections(
        chosen_members(call), [wanted], watch_paths=PATHS_MAX, requests=True, departed=True
    )
    row = connections.by_session.get(wanted, {})
    count, owned = call.console.frontends.ask_one(Ephemerals(wanted, PATHS_MAX))
    described = _session(wanted, row)
    if not row:
        described["timeout_ms"] = _stored_timeout(call, wanted, must_exist=not count)
    watched = row.get("watch_paths", [])
    readable, visible = call.visible(owned, readable=True), call.visible(watched)
    return described | {
        "last_client": last_client(connections, wanted),
        "ephemerals": count,
        "ephemeral_paths": [path for path in owned if path in readable],
        "watch_paths": [path for path in watched if path in visible],
        "requests": _shown_requests(call, row["requests"]) if row else None,
        **member_fields(call, connections.replies),
    }


def last_client(connections: views.Connections, session: int) -> Json | None:
    """The client that a session without a connection had last, if a member remembers it."""
    row = connections.departed.get(session)
    return row and {name: row[name] for name in ("address", "user", "server", "left_ms")}


def callers(call: Call) -> Json:
    """The most recent callers that contain the text `q`. A refusal has only a visible path."""
    known, wanted = callers_by(chosen_members(call)), call.text("q").strip().casefold()
    matching = [row for row in known.rows if wanted in ":".join(row[:5]).casefold()]
    rows = matching[: call.number("limit", 100, 1, PAGE_MAX)]
    visible = call.visible(row.refusal.partition(" ")[2] for row in rows)

    def shown(row: CallerRow) -> Json:
        operation, _, path = row.refusal.partition(" ")
        return caller_json(row if path in visible else row._replace(refusal=operation))

    fields = known.completeness_json() | member_fields(call, known.replies)
    return {"matching": len(matching), "callers": list(map(shown, rows)), **fields}


def _shown_requests(call: Call, requests: list[Json]) -> list[Json]:
    """The requests with only the paths that the caller may know of. The size of a request or a
    reply reveals the size of data, so it needs the permission to read the znode. So does the path
    of a create or a multi, which reveals the owner of an ephemeral znode."""
    since_ms = min((request["time_ms"] for request in requests), default=0)
    visible = call.visible((request["path"] for request in requests), since_ms=since_ms) - {""}
    readable = call.visible(visible, readable=True)
    reads_all = call.caller.may_read_everything()

    def shows_path(request: Json) -> bool:
        may_create = op_name(request["op"]) in ("create", "multi")
        return request["path"] in (readable if may_create else visible)

    def shows_size(request: Json) -> bool:  # a multi is recorded with only its first path
        return request["path"] in readable and (request["operations"] == 1 or reads_all)

    return [
        {
            **{name: request[name] for name in ("time_ms", "op", "operations")},
            "operation": op_name(request["op"]),
            "path": request["path"] if shows_path(request) else None,
            **{
                name: request[name] if shows_size(request) else None
                for name in ("request_bytes", "reply_bytes")
            },
        }
        for request in requests
    ]


def _stored_timeout(call: Call, session: int, *, must_exist: bool) -> int | None:
    """The timeout of a session in the tree's file. Raises ApiError if it must be there."""
    with scans.tree_file(call.config) as reader:
        timeout_ms = reader.session_timeout(session)
    if timeout_ms is None and must_exist:
        raise ApiError("no_session", f"There is no session {hexadecimal(session)}.")
    return timeout_ms


def close(call: Call) -> Json:
    """End a session that is connected to any member, and wait until it has ended."""
    frontends, wanted = call.console.frontends, call.hexadecimal("id")
    reasons = [closed for closed in frontends.ask_all(CloseSession(wanted)) if closed is not None]
    if not reasons:
        _close_from_here(call, wanted, _connection_elsewhere(call, wanted))
    elif all(reasons):
        raise ApiError("refused", f"The session cannot be closed now: {reasons[0]}.")
    deadline = time.monotonic() + CLOSED_WITHIN_S
    while frontends.sessions([wanted]) or frontends.ask_one(Ephemerals(wanted, 0))[0]:
        if time.monotonic() > deadline:
            raise ApiError("timeout", "The session has not ended yet. Check it again.")
        time.sleep(LOOK_EVERY_S)
    return {"id": hexadecimal(wanted)}


def _connection_elsewhere(call: Call, session: int) -> Connection:
    """The connection of a session at another member. Raises ApiError if no member reports one."""
    connections = views.connections(all_members(call), [session], ["timeout_ms"])
    if session in connections.by_session:
        return connections.by_session[session]
    has_ephemerals = call.console.frontends.ask_one(Ephemerals(session, 0))[0]
    _stored_timeout(call, session, must_exist=not has_ephemerals)
    where = " to a server that has answered" if connections.replies.silent else ""
    text = f"This session is not connected{where}. It expires unless its client is heard from."
    raise ApiError("refused", text)


def _close_from_here(call: Call, session: int, connection: Connection) -> None:
    """Move a session to this server as its client could, and close it as the caller. The other
    member gets no order, because the election port only answers questions. Every member can
    compute the session's password. A local session cannot move."""
    resumed = session, password_of(session, _session_key(call.config, session))
    sockets, timeout_ms = call.console.site.runtime_dir(), connection["timeout_ms"]
    try:
        moved = TrustedSession(sockets, timeout_ms, CLOSED_WITHIN_S, resumed=resumed)
        with closing(moved):
            moved.act_for(call.origin.address or "0.0.0.0", call.port, call.caller.identities)
            moved.request(Op.CLOSE_SESSION, b"")
            if err := moved.reply()[0]:
                raise refusal(err)
    except SessionRefused:
        text = (
            "This server cannot close the session: it is a local session, it has just ended, or "
            f"session.key has changed. Use the console of server {connection['server']}."
        )
        raise ApiError("refused", text) from None
    except OperatorError:
        text = (
            "The session may still be open: this server is not accepting writes, or the client "
            "has reconnected. Try again."
        )
        raise ApiError("unavailable", text) from None


def _session_key(config: Config, session: int) -> bytes | None:
    """The key of a session's password on a member (zkd/server/peer/session_passwords.py)."""
    is_set = "session.key" in config.raw
    path = config.session_key if is_set else config.data_dir / KEY_NAME
    try:
        return path.read_bytes().strip() if is_set or is_keyed(session) else None
    except OSError as error:
        raise ApiError("unavailable", f"{path.name} cannot be read: {error.strerror}.") from None
