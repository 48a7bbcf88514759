"""`zkd sessions`: who is connected, and what ephemerals any session has."""

from __future__ import annotations

import json
import time
from dataclasses import asdict, dataclass
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.bus.queries import Statistics
from zkd.cli.servers import sockets_of, which_running_server
from zkd.local.processes import ask_at

UNSIGNED = (1 << 64) - 1
NO_CONNECTION = "not connected here"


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


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--session", help="Show this session (0x...) with the paths of its ephemerals.")
@which_running_server
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def sessions(
    session: str | None,
    server: str | None,
    data: Path | None,
    log_dir: Path | None,
    as_json: bool,
) -> None:
    """List the sessions of a running server on this machine.

    Without HOST:PORT, CONFIG and --data it is the default server.
    """
    found = rows(sockets_of(server, data, log_dir), None if session is None else _number(session))
    if session is not None and not found:
        raise OperatorError("there is no such session", session, "see `zkd sessions`")
    if as_json:
        click.echo(json.dumps({"sessions": [asdict(row) for row in found]}))
    elif session is not None:
        _print_one(found[0])
    else:
        _print(found)


def _number(session: str) -> int:
    try:
        return int(session, 16)
    except ValueError:
        raise OperatorError(
            "this is not a session id", session, "give it as `zkd sessions` shows it: 0x..."
        ) from None


def rows(directory: Path, only: int | None = None) -> list[SessionRow]:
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


def _print_one(row: SessionRow) -> None:
    expiry = "" if row.expires_in_ms is None else f", expires in {row.expires_in_ms} ms if silent"
    click.echo(f"session     {row.session}")
    click.echo(f"timeout     {row.timeout_ms} ms{expiry}")
    click.echo(f"client      {row.client or NO_CONNECTION}")
    if row.frontend:
        click.echo(f"front-end   {row.frontend.removeprefix('frontend ')}")
    click.echo(f"ephemerals  {len(row.ephemerals)}")
    for path in row.ephemerals:
        click.echo(printable(path))


def _print(found: list[SessionRow]) -> None:
    from zkd.cli.tables import show

    cells = (
        (
            row.session,
            row.timeout_ms,
            row.client or NO_CONNECTION,
            row.frontend.removeprefix("frontend "),
            len(row.ephemerals),
        )
        for row in found
    )
    show(("Session", "Timeout ms", "Client", "Front-end", "Ephemerals"), cells)
