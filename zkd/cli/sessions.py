"""`zkd sessions` and `zkd shed`: list a server's sessions, and disconnect some of its clients."""

from __future__ import annotations

import time

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import duration
from zkd.cli import options
from zkd.cli.tables import show
from zkd.ops.archive.history import Moment
from zkd.ops.client.target import Target
from zkd.ops.local.callers import CallerList, caller_json, callers_by
from zkd.ops.local.members import Replies
from zkd.ops.local.sessions import SessionRow, sessions_at, shed_at
from zkd.ops.local.views import LONG_S, all_members, this_member
from zkd.telemetry.status.caller_table import CallerRow


@click.command()
@options.session("Only this session (0x...), with the paths of its ephemeral znodes.")
@click.option("--callers", is_flag=True, help="List who has connected, by address and login.")
@options.since("Only callers seen at or after this time or age, such as 2h.", type=options.TIME)
@click.option("--refused", is_flag=True, help="Only callers that a trial would have refused.")
@options.members()
@options.server()
@options.as_json()
def sessions(
    session: int | None,
    callers: bool,
    since: Moment | None,
    refused: bool,
    members: str | None,
    target: Target,
    as_json: bool,
) -> None:
    """List the sessions of a running server on this host, and of the other members.

    With --members this, a follower or observer lists the sessions of its own clients. The leader
    also lists the sessions of the other members, as "not connected here".

    --session works on every member, even while the client is disconnected. In that case a follower
    or observer reports expires_in_ms as null.

    --callers also lists clients that have left. It covers all members, also with --json.

    \b
    zkd sessions --callers --since 2h
    """
    if (callers and session is not None) or (not callers and (since or refused)):
        raise click.UsageError("--since and --refused require --callers, which excludes --session")
    if callers:
        sockets = target.sockets
        ask = this_member(sockets) if members == "this" else all_members(sockets, LONG_S)
        known = callers_by(ask, options.unix_ms(since) or 0)
        _print_callers(known, only_refused=refused, as_json=as_json)
        return
    of_all = options.wants_all(members, for_programs=as_json)
    rows = sessions_at(target.sockets, session, of_all=of_all)
    replies = rows.replies or Replies()
    options.warn_of(replies.warnings())
    if session is not None and not rows.rows:
        raise OperatorError(
            "there is no such session", hex(session), "see `zkd sessions`", code="no_session"
        )
    if as_json:
        silent = {"silent_members": replies.silent_json()} if of_all else {}
        options.print_json({"sessions": rows.rows, **silent})
    elif session is not None:
        _print_one(rows.rows[0], rows.replies)
    else:
        _print(rows.rows, rows.replies)


def _print_callers(known: CallerList, *, only_refused: bool, as_json: bool) -> None:
    known = known.refused() if only_refused else known
    options.warn_of(known.warnings())
    rows = known.rows
    if as_json:
        options.print_json({"callers": list(map(caller_json, rows)), **known.completeness_json()})
        return
    seen = ("Connected", "Connects", "Last seen")
    show(["Address", "Login", *seen, "Credential", "Issuer", "Refusal"], map(_caller_cells, rows))


def _caller_cells(row: CallerRow) -> list[str]:
    age = duration(max(0, time.time() * 1000 - row.last_seen_ms))
    login = f"{row.scheme}:{row.user}" if row.scheme else "none"
    seen = (str(row.connected), str(row.connections), "now" if row.connected else f"{age} ago")
    return [row.address, login, *seen, row.credential or "-", row.issuer or "-", row.refusal or "-"]


def _client(row: SessionRow, replies: Replies | None) -> str:
    if row.last_client:
        return f"{row.last_client} (disconnected)"
    if row.client or replies is None:
        return row.client or "not connected here"
    return "unknown" if replies.silent else "not connected"


def _print_one(row: SessionRow, replies: Replies | None) -> None:
    left_ms = row.expires_in_ms
    expiry = "" if left_ms is None else f", expires in {left_ms} ms without a heartbeat"
    click.echo(f"session     {row.session}")
    click.echo(f"timeout     {row.timeout_ms} ms{expiry}")
    click.echo(f"client      {printable(_client(row, replies))}")
    if row.user:
        click.echo(f"user        {printable(row.user)}")
    if replies is not None and row.server is not None:
        click.echo(f"server      {row.server}")
    if row.frontend:
        click.echo(f"front-end   {row.frontend.removeprefix('frontend ')}")
    click.echo(f"ephemerals  {len(row.ephemerals)}")
    for path in row.ephemerals:
        click.echo(printable(path))


def _print(rows: list[SessionRow], replies: Replies | None) -> None:
    titles = ["Session", "Timeout ms", "Client", "User", "Front-end", "Ephemerals"]
    titles += ["Server"] * (replies is not None)
    cells = (
        (
            row.session,
            row.timeout_ms,
            _client(row, replies),
            row.user or "-",
            row.frontend.removeprefix("frontend "),
            len(row.ephemerals),
            "-" if row.server is None else row.server,
        )[: len(titles)]
        for row in rows
    )
    show(titles, cells)


@click.command()
@click.option(
    "--percent", type=click.FloatRange(0, 100, min_open=True), required=True, metavar="N",
    help="Percentage of each front-end's connections to close.",
)  # fmt: skip
@options.server()
@options.as_json()
def shed(percent: float, target: Target, as_json: bool) -> None:
    """Close a percentage of the client connections of a server on this host, chosen at random.

    The clients keep their sessions and reconnect, mostly to other servers. Use this to drain a
    server before you stop it, or to rebalance clients.

    \b
    zkd shed --percent 30
    """
    closed, left = shed_at(target.sockets, percent)
    count = sum(closed.values())
    report = {"closed": count, "left": left, "by": closed}
    options.print_result(as_json, report, f"closed {count} connections, {left} remain")
