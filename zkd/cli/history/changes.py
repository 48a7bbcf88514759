"""`zkd history`: each change of a znode, with who made it."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import click

from zkd.archive.changes import OPERATIONS, Change
from zkd.archive.history import Moment, time_text
from zkd.archive.timeline import Span
from zkd.base.escape import printable
from zkd.cli import terminal
from zkd.cli.history.arguments import MOMENT, which_history, znode_path
from zkd.cli.history.members import with_callers
from zkd.cli.log import data_text
from zkd.cli.logged import session_id
from zkd.client.text import data_object
from zkd.config import Config
from zkd.local.histories import opened_history, server_in

_LINE: Final = "{:<24}  {:<11}  {:<7}  {:>7}  {:>7}  {:<17}  {:<21}  {:<16}  {}"
_TITLES: Final = ("Time", "Zxid", "Op", "Version", "Bytes", "Session", "Client", "Identity", "Path")
_TABLE_COLUMNS: Final = 140
"""A narrower terminal gets each change in several lines."""


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path", callback=znode_path)
@which_history
@click.option("-R", "--recursive", is_flag=True, help="Also the znodes below PATH.")
@click.option("--since", type=MOMENT, help="Only changes from this moment on.")
@click.option("--until", type=MOMENT, help="Only changes up to this moment.")
@click.option(
    "--op",
    "operations",
    multiple=True,
    type=click.Choice(sorted(set(OPERATIONS.values())), case_sensitive=False),
    help="Only this operation; may be repeated.",
)
@click.option("--session", metavar="ID", callback=session_id, help="Only this session (0x...).")
@click.option("--last", metavar="N", type=click.IntRange(min=1), help="Only the last N changes.")
@click.option("--ask", metavar="COMMAND", help="How to ask other members, in place of history.ask.")
@click.option("--data", "with_data", is_flag=True, help="Also show the data that was written.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each, one a line.")
def history(
    path: str,
    given: Path | None,
    from_backup: bool,
    recursive: bool,
    since: Moment | None,
    until: Moment | None,
    operations: Sequence[str],
    session: int | None,
    last: int | None,
    ask: str | None,
    with_data: bool,
    as_json: bool,
) -> None:
    """List the changes of the znode PATH, the oldest first, and who made them.

    It reads the history of the server of CONFIG or with the dataDir FOLDER, or the backup in
    FOLDER. Without an argument it reads the default server's history.

    A moment is a zxid, an age like 15m, 2h or 3d, or a time like 2026-01-31T12:00:00Z, 02:00 (the
    latest one), yesterday (its start) or 'yesterday 14:30'. A time without a zone is in UTC.
    """
    config = server_in(given)
    with opened_history(given, from_backup=from_backup) as source:
        found: Iterable[Change] = source.changes(
            path, recursive=recursive, since=since, until=until
        )
        if operations:
            found = (change for change in found if change.op in operations)
        if session is not None:
            found = (change for change in found if change.session == session)
        if last is not None:
            found = deque(found, last)
        if config is not None and (command := ask or config.history_ask):
            found = with_callers(found, config, command)
        count = unknown = 0
        room = terminal.columns()
        for change in found:
            if not count and not as_json and not _is_narrow(room):
                click.echo(click.style(_LINE.format(*_TITLES), bold=True))
            count += 1
            unknown += change.caller is None and not change.by_server
            if as_json:
                print(json.dumps(as_object(change, with_data)))
            else:
                print(_text(change, with_data, room))
        remarks = _limits(source.spans(), since or Moment(), found_any=count > 0)
    if unknown:
        remarks.append(_why_unknown(unknown, config, asked=bool(ask)))
    if config is not None and not config.history_retain and not from_backup:
        remarks.append("history.retain is off: only the server's log is read")
    for remark in remarks:
        terminal.tell(remark)


def as_object(change: Change, with_data: bool) -> dict[str, Any]:
    """A change for JSON."""
    caller = change.caller
    shown = {
        "time": time_text(change.time_ms),
        "zxid": hex(change.zxid),
        "op": change.op,
        "cause": change.cause or None,
        "path": change.path,
        "version": change.version,
        "bytes": change.size,
        "session": hex(change.session),
        "address": caller and caller.address,
        "identity": caller and caller.identity,
        "server": caller and caller.server,
    }
    return shown | data_object(change.data) if with_data and change.size is not None else shown


def _is_narrow(room: int | None) -> bool:
    return room is not None and room < _TABLE_COLUMNS


def _text(change: Change, with_data: bool, room: int | None) -> str:
    if change.caller is not None:
        who = printable(change.caller.address) or "-", printable(change.caller.identity) or "-"
    else:
        who = ("the server", "-") if change.by_server else ("?", "?")
    numbers = ("" if number is None else number for number in (change.version, change.size))
    session = hex(change.session) if change.session else "-"
    path = printable(change.path) + (f"  ({change.cause})" if change.cause else "")
    head = time_text(change.time_ms), hex(change.zxid), change.op
    cells = *map(str, numbers), session, *who
    line = _LINE.format(*head, *cells, path)
    if room is not None and _is_narrow(room):
        known = (pair for pair in zip(_TITLES[3:-1], cells, strict=True) if pair[1] != "-")
        fields = terminal.record((), known, room - terminal.INDENT)
        below = (" " * terminal.INDENT + one.lstrip() for one in fields.split("\n"))
        line = "\n".join((terminal.record((*head, path), (), room), *below))
    elif room is not None and terminal.width(line) > room:
        line = terminal.record((line.removesuffix(path).rstrip(), path), (), room)
    return (
        f"{line}\n    {data_text(change.data)}" if with_data and change.size is not None else line
    )


def _limits(spans: Sequence[Span], since: Moment, *, found_any: bool) -> list[str]:
    """What the reader has to know of where the history begins, and of its gaps."""
    if not spans:
        return ["the history is empty"]
    remarks = []
    first = spans[0]
    asked_earlier = since.time_ms is not None and since.time_ms < first.first_ms and first.first > 0
    if not found_any or asked_earlier:
        begins = f"the history begins at {time_text(first.first_ms)}"
        remarks.append(begins if found_any else f"no such change; {begins}")
    reached = first
    for _, span in pairwise(spans):
        if span.first > reached.last and span.first_ms >= (since.time_ms or 0):
            times = f"{time_text(reached.last_ms)} and {time_text(span.first_ms)}"
            remarks.append(f"changes between {times} are not in this history")
        reached = max(reached, span, key=lambda one: one.last_ms)
    return remarks


def _why_unknown(count: int, config: Config | None, *, asked: bool) -> str:
    what = f"the client of {count} change{'s' * (count > 1)} is not recorded"
    if config is not None and (
        asked or config.history_ask or (config.source and config.standalone)
    ):
        return what
    return (
        f"{what} here: a member records only its own clients. Run this on the others, or add "
        "--ask 'ssh {host} zkd history callers'"
    )
