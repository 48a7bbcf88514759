"""The sessions of a server on this machine, and the closing of its connections."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base.bus.queries import ShedConnections, Statistics
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import wrap_long
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.ops.local.processes import ask_at
from zkd.storage.treefile.schema import unsigned

_FIELDS: Final = ("address", "frontend", "queued", "timeout_ms", "idle_ms", "user")


@dataclass(frozen=True, slots=True)
class SessionRow:
    """One session. Without a known connection, `client` and `frontend` are empty, and `server` is
    None."""

    session: str
    timeout_ms: int
    expires_in_ms: int | None
    """None on a follower or observer that knows no connection of the client."""
    client: str
    frontend: str
    queued: int
    ephemerals: tuple[str, ...]
    server: int | None
    user: str | None = None
    last_client: str | None = None
    """Without a connection, the last client's address; `user` is then that client's too."""


@dataclass(frozen=True, slots=True)
class SessionList:
    """Sessions by ID. `replies` is None unless the other members of an ensemble were asked."""

    rows: list[SessionRow]
    replies: Replies | None


def sessions_at(directory: Path, only: int | None = None, *, of_all: bool = False) -> SessionList:
    """The sessions that the server with this directory of sockets tracks or serves. With `of_all`,
    the sessions of its ensemble, with their connections to any member.

    With `only`: that session, also if it belongs to a client of another member.
    """
    query = Statistics(["sessions", "ephemerals", "connections"])
    answers = ask_at(directory, ("frontend", "peer"), query)
    peer, now_ms = answers.pop("peer"), time.time() * 1000
    connections = {
        conn["sid"]: conn
        | {"address": f"{conn['address']}:{conn['port']}", "frontend": name}
        | {"server": peer["server_id"]}
        for name, answer in sorted(answers.items())
        for conn in answer["connections"]
        if conn["sid"]
    }
    replies, others = None, views.Connections({}, Replies())
    wanted = None if only is None else [wrap_long(only)]
    if of_all and peer["mode"] != "standalone":
        ask = views.all_members(directory, views.LONG_S)
        others = views.connections(ask, wanted, _FIELDS, departed=True)
        replies = others.replies
        for sid, row in others.by_session.items():
            if row["server"] != replies.own_id and sid not in connections:
                connections[sid] = row | {"expires_ms": now_ms + row["timeout_ms"] - row["idle_ms"]}
    else:
        with suppress(OperatorError):  # the admin process adds only users and last clients
            ask, alone = views.this_member(directory), peer["mode"] == "standalone"
            others = views.connections(ask, wanted, _FIELDS, departed=alone)
    # Only the leader tracks global sessions. Another member knows when its own clients last spoke.
    known = connections | {
        session["sid"]: session
        for session in peer.get("local_sessions", []) + peer.get("sessions", [])
    }
    if only is not None or of_all:
        stored = {sid: {"timeout_ms": ms} for sid, ms in peer.get("global_sessions", {}).items()}
        known = stored | known
    rows = []
    for sid in sorted(known, key=unsigned):
        entry, conn = known[sid], connections.get(sid, {})
        last = {} if conn else others.departed.get(sid, {})
        if only in (None, unsigned(sid)):
            rows.append(
                SessionRow(
                    hex(unsigned(sid)),
                    entry["timeout_ms"],
                    max(0, round(entry["expires_ms"] - now_ms)) if "expires_ms" in entry else None,
                    conn.get("address", ""),
                    conn.get("frontend", ""),
                    conn.get("queued", 0),
                    tuple(peer.get("ephemerals", {}).get(sid, ())),
                    conn.get("server"),
                    others.by_session.get(sid, last).get("user"),
                    last.get("address"),
                )
            )
    return SessionList(rows, replies)


def shed_at(directory: Path, percent: float) -> tuple[dict[str, int], int]:
    """Close a share of the connections. Returns the number that each front-end has closed, and the
    number that remain."""
    answers = ask_at(directory, ("frontend",), ShedConnections(percent))
    closed = {name: answer["shed"] for name, answer in sorted(answers.items())}
    return closed, sum(answer["connection_count"] for answer in answers.values())
