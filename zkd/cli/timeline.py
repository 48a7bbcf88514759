"""`zkd timeline`: the notable events of one or more servers, in chronological order."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Final

import click

from zkd.base.escape import printable
from zkd.cli import options, terminal
from zkd.ops.archive.history import Moment
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.events import events_of
from zkd.telemetry.logs.event_feed import KINDS
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.status.events import TimelineEvent

_COLOURS: Final = {"warning": "yellow", "error": "red"}
_MISDATED: Final = " (dated in the future: the clock was set back)"


@click.command()
@click.argument("sources", metavar="[SERVER|BUNDLE]...", nargs=-1)
@options.server(argument=False)
@options.since("Only events at or after this time or age, such as 2h.", type=options.TIME)
@options.until("Only events up to this time or age.", type=options.TIME)
@click.option(
    "--kind", "kinds", multiple=True, metavar="KIND",
    type=click.Choice(sorted(set(KINDS.values())), case_sensitive=False),
    help="Only events of this kind; may be repeated. The kinds are server and process (starts, "
    "stops, crashes, hangs), election, member, lag, config (reconfigurations, reloads), expiry, "
    "clients (connections shed, or refused for lack of file descriptors), stall, fsync and request "
    "(delays above the thresholds for the log), disk, restore (over HTTP), and snapshot (transfers "
    "and failures).",
)  # fmt: skip
@click.option(
    "--markdown", is_flag=True, help="Print a Markdown table, for example for a postmortem."
)
@options.members()
@options.as_json()
def timeline(
    sources: tuple[str, ...],
    target: Target,
    since: Moment | None,
    until: Moment | None,
    kinds: tuple[str, ...],
    markdown: bool,
    members: str | None,
    as_json: bool,
) -> None:
    """Show the event timeline: starts, crashes, elections, expirations and stalls.

    A running member adds the events of the other members. For stopped members, specify the dataDir
    or support bundle of each. Events are listed oldest first, by each member's own clock. Times are
    in UTC.

    Expiries and delays within 5 s of each other become one line with a count. While the disk is
    full, a server holds new events in memory, and loses them if it is killed.

    \b
    zkd timeline --since 2h
    """
    if markdown and as_json:
        raise click.UsageError("specify either --markdown or --json, not both")
    since_ms = options.unix_ms(since)
    is_open = until is None or until.time_ms is None  # now: the newest
    until_ms = None if is_open else options.unix_ms(until)
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise click.UsageError("--since is later than --until")
    of_all = options.wants_all(members, for_programs=as_json)
    entries, replies = events_of(target, sources, since_ms or 0, until_ms, of_all=of_all)
    options.warn_of(replies.warnings())
    events = [event for event in entries if not kinds or event.kind in kinds]
    if as_json:
        rows = [{"time": stamp(event.time_ms / 1000), **asdict(event)} for event in events]
        silent = {"silent_members": replies.silent_json()} if of_all else {}
        options.print_json({"events": rows, **silent})
    elif markdown:
        click.echo(as_markdown(events))
    elif events:
        _print(events)
    else:
        click.echo("no events found", err=True)


def as_markdown(events: Iterable[TimelineEvent]) -> str:
    """Format the events as a table, in which names that clients chose have no effect."""
    lines = ["| time (UTC) | server | kind | severity | what happened |", "|---|---|---|---|---|"]
    for event in events:
        server, text = (
            re.sub(r"([\\`*_\[\]<>|&~$])", r"\\\1", cell)
            for cell in (printable(event.server), _text(event))
        )
        lines.append(f"| {_time(event)} | {server} | {event.kind} | {event.severity} | {text} |")
    return "\n".join(lines)


def _print(events: Sequence[TimelineEvent]) -> None:
    width = max(len(printable(event.server)) for event in events)
    room = terminal.columns()
    for event in events:
        server = printable(event.server)
        head = f"{_time(event)}  {server:<{width}}  {event.severity:<7}  {event.kind:<8}"
        line = f"{head}  {_text(event)}"
        if room is not None and terminal.width(line) > room:
            line = "\n".join(terminal.filled([f"{head} ", *_text(event).split()], room))
        click.secho(line, fg=_COLOURS.get(event.severity))


def _text(event: TimelineEvent) -> str:
    return event.text + _MISDATED * event.misdated


def _time(event: TimelineEvent) -> str:
    return stamp(event.time_ms / 1000).replace("T", " ").removesuffix("Z")
