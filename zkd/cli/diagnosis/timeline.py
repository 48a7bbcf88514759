"""`zkd timeline`: the notable events of one server or of several, in one order."""

from __future__ import annotations

import json
import re
import tarfile
import time
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Final

import click

from zkd.archive.history import Moment
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import terminal
from zkd.cli.default_server import profile_option
from zkd.cli.files import is_configuration, server_of
from zkd.cli.history.arguments import MomentType
from zkd.logs.event_feed import KINDS
from zkd.logs.event_file import FILE_BYTES_MAX, FILE_NAME
from zkd.logs.format import stamp
from zkd.status.events import Event, parse_events

BYTES_MAX: Final = 16 * FILE_BYTES_MAX
_TIME: Final = MomentType(zxids=False)
_COLOURS: Final = {"warning": "yellow", "error": "red"}
_MEND: Final = "give a server's CONFIG, its dataDir, or a file of `zkd doctor --bundle`"


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument(
    "sources", metavar="[CONFIG|FOLDER|BUNDLE]...", nargs=-1, type=click.Path(path_type=Path)
)
@profile_option
@click.option("--since", "--from", type=_TIME, help="Only events from this time or age (2h) on.")
@click.option("--until", "--to", type=_TIME, help="Only events up to this time or age.")
@click.option(
    "--kind", "kinds", multiple=True, metavar="KIND",
    type=click.Choice(sorted(set(KINDS.values())), case_sensitive=False),
    help="Only events of this kind, such as election; may be repeated.",
)  # fmt: skip
@click.option("--markdown", is_flag=True, help="Print a table in Markdown, for a postmortem.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def timeline(
    sources: tuple[Path, ...],
    since: Moment | None,
    until: Moment | None,
    kinds: tuple[str, ...],
    markdown: bool,
    as_json: bool,
) -> None:
    """Show starts, crashes, elections, expiries and stalls of servers, the oldest first.

    The servers may be running or stopped. Give the dataDir or the bundle of each member to see an
    ensemble in one order, by the members' own clocks. Times are in UTC.
    """
    if markdown and as_json:
        raise click.UsageError("give --markdown or --json, not both")
    since_ms, until_ms = _ms(since), _ms(until)
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise click.UsageError("--since is later than --until")
    contents = list(map(_content, sources or [server_of(None, None, None).data_dir]))
    found = merged(parse_events(content, since_ms or 0, until_ms) for content in contents)
    events = [one for one in found if not kinds or one.kind in kinds]
    if as_json:
        rows = [{"time": stamp(one.time_ms / 1000), **asdict(one)} for one in events]
        click.echo(json.dumps({"events": rows}))
    elif markdown:
        click.echo(as_markdown(events))
    elif events:
        _print(events)
    else:
        click.echo("there are no such events", err=True)


def merged(timelines: Iterable[Sequence[Event]]) -> list[Event]:
    """The events of all timelines by time. An event that two of them have is listed once."""
    found: dict[tuple[int, str, str], list[Event]] = {}
    for events in timelines:
        own: dict[tuple[int, str, str], list[Event]] = {}
        for one in events:
            own.setdefault((one.time_ms, one.server, one.event), []).append(one)
        for key, same in own.items():  # an older bundle has only the beginning of a storm
            found[key] = max(found.get(key, []), same, key=lambda some: sum(e.count for e in some))
    return sorted((one for same in found.values() for one in same), key=lambda one: one.time_ms)


def as_markdown(events: Iterable[Event]) -> str:
    """A table of the events, in which names that clients chose have no effect."""
    lines = ["| time (UTC) | server | kind | severity | what happened |", "|---|---|---|---|---|"]
    for one in events:
        server, text = (
            re.sub(r"([\\`*_\[\]<>|&~$])", r"\\\1", cell)
            for cell in (printable(one.server), one.text)
        )
        lines.append(f"| {_time(one)} | {server} | {one.kind} | {one.severity} | {text} |")
    return "\n".join(lines)


def _print(events: Sequence[Event]) -> None:
    width = max(len(printable(one.server)) for one in events)
    room = terminal.columns()
    for one in events:
        head = f"{_time(one)}  {printable(one.server):<{width}}  {one.severity:<7}  {one.kind:<8}"
        line = f"{head}  {one.text}"
        if room is not None and terminal.width(line) > room:
            line = "\n".join(terminal.filled([f"{head} ", *one.text.split()], room))
        click.secho(line, fg=_COLOURS.get(one.severity))


def _time(event: Event) -> str:
    return stamp(event.time_ms / 1000).replace("T", " ").removesuffix("Z")


def _ms(moment: Moment | None) -> int | None:
    """The Unix time of a moment; for `now`, the present time."""
    if moment is None:
        return None
    return int(time.time() * 1000 if moment.time_ms is None else moment.time_ms)


def _content(source: Path) -> bytes:
    """The bytes of the timeline that an argument names. Raises OperatorError."""
    if source.is_file():
        with source.open("rb") as file:
            head = file.read(16)
        if head.startswith(b"\x1f\x8b"):
            return _of_bundle(source)
        if head.startswith(b'{"time_ms":'):
            return source.read_bytes()
        if not is_configuration(source):
            raise OperatorError("this file is no configuration and no bundle", str(source), _MEND)
        source = server_of(source, None, None).data_dir
    try:
        return (source / FILE_NAME).read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        what = f"this folder has no {FILE_NAME}" if source.is_dir() else "there is no such folder"
        raise OperatorError(what, str(source), _MEND) from None


def _of_bundle(path: Path) -> bytes:
    try:
        with tarfile.open(path, "r:gz") as bundle:
            for member in bundle:
                if member.isfile() and member.name.rpartition("/")[2] == FILE_NAME:
                    if member.size > BYTES_MAX:
                        what = f"its {FILE_NAME} is longer than the limit of {BYTES_MAX} bytes"
                        raise OperatorError(what, str(path), _MEND)
                    file = bundle.extractfile(member)
                    return file.read() if file is not None else b""
    except (tarfile.TarError, EOFError, zlib.error, OSError) as error:
        raise OperatorError(f"this bundle cannot be read: {error}", str(path), _MEND) from None
    raise OperatorError(f"this bundle has no {FILE_NAME}", str(path), "its README.txt says why")
