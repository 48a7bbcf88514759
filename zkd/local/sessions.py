"""The sessions of a server on this machine, and the closing of its connections."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.bus.queries import Shed, Statistics
from zkd.local.processes import ask_at

UNSIGNED: Final = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class SessionRow:
    """One session. `client` and `frontend` are empty without a connection to this server."""

    session: str
    timeout_ms: int
    expires_in_ms: int | None
    """None on a follower or observer to which the client is not connected."""
    client: str
    frontend: str
    queued: int
    ephemerals: tuple[str, ...]


def sessions_at(directory: Path, only: int | None = None) -> list[SessionRow]:
    """The sessions that the server with this directory of sockets tracks or serves, by id.

    With `only`: that session, also if it belongs to a client of another member.
    """
    query = Statistics(["sessions", "ephemerals", "connections"])
    answers = ask_at(directory, ("frontend", "peer"), query)
    peer = answers.pop("peer")
    connections = {
        conn["sid"]: (name, conn)
        for name, answer in sorted(answers.items())
        for conn in answer["connections"]
        if conn["sid"]
    }
    # Only the leader tracks global sessions. Another member knows when its own clients last spoke.
    known = {sid: conn for sid, (_, conn) in connections.items()}
    known |= {one["sid"]: one for one in peer.get("local_sessions", []) + peer.get("sessions", [])}
    if only is not None:
        others = {sid: {"timeout_ms": ms} for sid, ms in peer.get("global_sessions", {}).items()}
        known = {sid: one for sid, one in (others | known).items() if sid & UNSIGNED == only}
    now_ms = time.time() * 1000
    found = []
    for sid in sorted(known, key=lambda sid: sid & UNSIGNED):
        one = known[sid]
        name, conn = connections.get(sid, ("", None))
        found.append(
            SessionRow(
                hex(sid & UNSIGNED),
                one["timeout_ms"],
                max(0, round(one["expires_ms"] - now_ms)) if "expires_ms" in one else None,
                f"{conn['address']}:{conn['port']}" if conn else "",
                name,
                conn["queued"] if conn else 0,
                tuple(peer.get("ephemerals", {}).get(sid, ())),
            )
        )
    return found


def shed_at(directory: Path, percent: float) -> tuple[dict[str, int], int]:
    """Close a share of the connections. Returns the number that each front-end has closed, and the
    number that remain."""
    answers = ask_at(directory, ("frontend",), Shed(percent))
    closed = {name: answer["shed"] for name, answer in sorted(answers.items())}
    return closed, sum(answer["connection_count"] for answer in answers.values())
