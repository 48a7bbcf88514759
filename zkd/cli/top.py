"""`zkd top`: a live view of a server in the terminal."""

from __future__ import annotations

import io
import os
import select
import signal
import sys
import termios
import threading
import tty
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import zip_longest
from typing import Final

import click
from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from zkd.base.escape import printable
from zkd.base.jute.names import op_name
from zkd.base.units import duration, plural, size
from zkd.cli import options, terminal
from zkd.cli.tables import plain
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.figures import Figures, Timing
from zkd.ops.diagnosis.readings import ANSWER_S
from zkd.ops.diagnosis.watcher import Watcher
from zkd.ops.local.members import TIMEOUT_S
from zkd.telemetry.logs.format import stamp
from zkd.telemetry.status.events import TimelineEvent
from zkd.telemetry.status.top import SessionCost, TopLists, TopRow

KEY_WAIT_S: Final = 0.1
ONCE_LINES: Final = 60


@click.command()
@options.server(options.ANSWER_S)
@click.option(
    "-i", "--interval", type=options.DURATION, default="1s", show_default=True,
    help="Refresh interval, from 200ms to 1h.",
)  # fmt: skip
@click.option(
    "--once", is_flag=True,
    help="Print the statistics of one interval and exit. This includes the paths read and written, "
    "which a terminal of 80 by 24 omits.",
)  # fmt: skip
@options.members()
@options.as_json("Print one JSON object and exit.")
def top(target: Target, interval: float, once: bool, members: str | None, as_json: bool) -> None:
    """Show a live view of a server: problems, rates, latencies, and the busiest paths and clients.

    Press q to quit. Percentiles, top lists and events require a zkd server on this host and the
    permissions of its user. Top lists and events include the other members; rates do not. For other
    servers, including Apache ZooKeeper, the command shows what `mntr` reports. If several addresses
    are given, the first is shown and the rest are used to reach the other members.

    Without a terminal, the command prints once, and exits with status 1 if the server is not
    serving.
    """
    if not 0.2 <= interval <= 3600:
        raise click.BadParameter("must be between 200ms and 1h", param_hint="--interval")
    watcher = Watcher(target, of_all=options.wants_all(members, for_programs=as_json))
    console = Console(highlight=False)
    if not (once or as_json) and sys.stdout.isatty() and not console.is_dumb_terminal:
        _ = target.logins  # a password cannot be typed once the screen is drawn
        _show_live(watcher, console, interval)
        return
    figures = watcher.once(interval)
    if as_json:
        options.print_json(figures.as_object())
    else:
        console.print(screen(figures, console.width, ONCE_LINES))
    raise SystemExit(0 if figures.role else 1)


def _show_live(watcher: Watcher, console: Console, interval_s: float) -> None:
    """Draw each new reading, and at once after a change of the terminal's size, until q."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # an escape would be wider than its cell
    stop = threading.Event()
    reader = threading.Thread(target=watcher.follow, args=(interval_s, stop), daemon=True)
    reader.start()
    drawn: object = None
    try:
        with _keyboard() as keyboard, console.screen() as display:
            while reader.is_alive() and not _wants_to_quit(keyboard):
                figures, size = watcher.figures, console.size
                if figures is not None and drawn != (figures.time_ms, size):
                    drawn = figures.time_ms, size
                    display.update(screen(figures, size.width, size.height, live=True))
    finally:
        stop.set()
        reader.join(ANSWER_S + TIMEOUT_S + KEY_WAIT_S)  # it removes its sockets


@contextmanager
def _keyboard() -> Iterator[int | None]:
    """The descriptor from which single keys are read; None if standard input is no terminal.

    The terminal gets its settings back at the end, also after SIGTERM.
    """
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    if not sys.stdin.isatty():
        yield None
        return
    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    tty.setcbreak(descriptor, termios.TCSANOW)
    signal.signal(signal.SIGCONT, lambda *_: tty.setcbreak(descriptor, termios.TCSANOW))
    try:
        yield descriptor
    finally:
        signal.signal(signal.SIGCONT, signal.SIG_DFL)
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def _wants_to_quit(keyboard: int | None) -> bool:
    """Wait a moment for keys. True for q, and if the terminal is gone."""
    if not select.select([] if keyboard is None else [keyboard], [], [], KEY_WAIT_S)[0]:
        return False
    keys = os.read(keyboard or 0, 1024)
    return not keys or b"q" in keys.lower()


# -- the screen ------------------------------------------------------------------------------------

PROBLEMS_MAX: Final = 3
GAP: Final = 3
COST_PARTS_FROM: Final = 72
THREE_COLUMNS_FROM: Final = 150
BLANK_LINES_FROM: Final = 30
ROWS_WANTED: Final = 3
SEVERITY_STYLES: Final = {"info": "", "warning": "yellow", "error": "bold red"}
NOT_LOCAL: Final = (
    "Percentiles, top lists and events require a zkd server on this host,",
    "and the permissions of its user.",
)

Pairs = list[tuple[str, str]]
"""The rows of a list: a name, and a figure at its right."""


def screen(figures: Figures, width: int, height: int, *, live: bool = False) -> Text:
    """At most `height` lines of at most `width` columns. `live` adds the key that quits."""
    lines = [_title(figures, width, live), *_problems(figures, width), *_members(figures)]
    if figures.role or figures.top is not None:
        gap = [Text()] * (figures.top is None or height >= BLANK_LINES_FROM)
        lines += [*gap, *_rates(figures), *gap]
    if figures.top is not None:
        lines += _included(figures)
        lines += _lists(figures, figures.top, width, height - len(lines), live)
        lines += _events(figures, height - len(lines))
    elif figures.role:
        lines += [Text(line, "dim") for line in NOT_LOCAL]
    for line in lines:
        line.truncate(width, overflow="ellipsis")
    return Text("\n", no_wrap=True, end="").join(lines[:height])


def _title(figures: Figures, width: int, live: bool) -> Text:
    role = figures.role or "not serving"
    uptime = figures.values["uptime_ms"]
    parts = [figures.server, f"{role} (server {figures.server_id})" if figures.server_id else role]
    parts += [f"up {duration(uptime)}"] if uptime is not None else []
    parts += [f"zxid {figures.zxid}"] if figures.zxid else []
    right = f" {_clock(figures.time_ms)} UTC" + "  q quits" * live
    while len(parts) > 2 and len("  ".join(parts) + right) > width:
        parts.pop()
    title = plain("  ".join(parts), "bold reverse")
    title.truncate(max(1, width - len(right)), overflow="ellipsis", pad=True)
    return title.append(right)


def _problems(figures: Figures, width: int) -> list[Text]:
    if not figures.problems and figures.unknown_members:
        ids = ", ".join(map(str, figures.unknown_members))
        return [Text(f"No problems known; these servers do not report theirs: {ids}", "yellow")]
    if not figures.problems:
        return [Text("No problems", "green")]
    lines = []
    for problem in figures.problems[:PROBLEMS_MAX]:
        text = terminal.wrapped(printable(f"! {problem.text}"), width, 2)
        lines += [Text.assemble((line, "bold red")) for line in text.split("\n")[:2]]
        if lines[-1].cell_len + len(problem.page) + 2 <= width:
            lines[-1].append(f"  {problem.page}", "dim")
    if (more := len(figures.problems) - PROBLEMS_MAX) > 0:
        lines.append(Text(f"! and {more} more: see zkd top --json", "bold red"))
    return lines


def _members(figures: Figures) -> list[Text]:
    line = Text.assemble(("Members", "bold"))
    for member in figures.members:
        lag = f" (lag {member['lag']})" if member["lag"] else ""
        style = "" if member["role"] else "bold red"
        count = member.get("connections")
        clients = "" if count is None else f", {plural(count, 'client')}"
        state = f"{member['id']} {member['role'] or 'not serving'}{lag}{clients}"
        line.append("  ").append(plain(state, style))
    return [line] if figures.members else []


def _included(figures: Figures) -> list[Text]:
    """The members that the lists cover, and the silent ones."""
    ids = ", ".join(map(str, figures.included_members))
    text = f"Above: this server. Below: servers {ids}; @ marks the server of a row."
    return [Text(text, "dim")] * bool(ids) + [
        Text(f"Server {member['id']} is not included: {member['text']}", "yellow")
        for member in figures.silent_members
    ]


def _rates(figures: Figures) -> list[Text]:
    """Rates and latencies at the left, the sizes of the server at the right."""

    def shown(name: str, form: Callable[[float], str] = _count) -> str:
        value = figures.values[name]
        return "-" if value is None else form(value)

    def pair(*cells: tuple[str, str]) -> Text:
        parts = [((f"  {name:<8}", "bold"), f"{value:>10}") for name, value in cells]
        return Text.assemble(*(part for both in parts for part in both))

    left = [
        Text.assemble((f"{'':6}{'per s':>8}{'mean':>6}{'p50':>6}{'p95':>6}{'p99 ms':>8}", "bold")),
        _timing("Reads", figures.reads),
        _timing("Writes", figures.writes),
        _timing("Fsyncs", figures.fsyncs),
        Text.assemble(
            ("Watch events", "bold"),
            f"{shown('watch_events_per_second'):>7}/s",
            ("  Packets", "bold"),
            f"{shown('packets_per_second'):>8}/s",
        ),
    ]
    right = [
        pair(("Sessions", shown("sessions")), ("Znodes", shown("znodes"))),
        pair(("Clients", shown("connections")), ("Data", shown("data_bytes", size))),
        pair(("Watches", shown("watches")), ("Memory", shown("memory_bytes", size))),
        pair(("Queued", shown("outstanding")), ("CPU", shown("cpu_percent", "{:.0f} %".format))),
        pair(("Ephem.", shown("ephemerals")), ("Free", shown("disk_free_bytes", size))),
    ]
    return [start + end for start, end in zip(left, right, strict=True)]


def _timing(name: str, timing: Timing) -> Text:
    rate = "-" if timing.per_second is None else _count(timing.per_second)
    mean, p50, p95, p99 = map(_ms, (timing.mean_ms, timing.p50_ms, timing.p95_ms, timing.p99_ms))
    return Text.assemble((f"{name:<6}", "bold"), f"{rate:>8}{mean:>6}{p50:>6}{p95:>6}{p99:>8}")


def _lists(figures: Figures, top: TopLists, width: int, room: int, steady: bool) -> list[Text]:
    """The costliest sessions, then six lists in two or three columns, in at most `room` lines.

    If the lists would be too short, the paths read and written give way: their cost is listed.
    With `steady`, short lists are padded, so that the others keep their places between screens.
    """
    lists: list[tuple[str, str, Pairs]] = [
        ("Paths by cost", "cost/s", _busy(top.costly_paths)),
        ("Users", "requests/s", _busy(top.users)),
        ("Paths read", "per s", _busy(top.reads)),
        ("Paths written", "per s", _busy(top.writes)),
        ("Paths watched", "watches", [(_name(row), _count(row.count)) for row in top.watches]),
        ("Slow requests", "ms", [_slow(request, figures) for request in figures.slow_requests]),
    ]
    columns = 3 if width >= THREE_COLUMNS_FROM else 2
    room -= min(1 + len(figures.events), max(3, room // 4)) if figures.events else 0
    if columns == 2 and room < (1 + len(lists) // columns) * (1 + ROWS_WANTED):
        del lists[2:4]
    bands = [lists[start : start + columns] for start in range(0, len(lists), columns)]
    column_width = (width - GAP * (columns - 1)) // columns
    spaced = room >= (len(bands) + 1) * 6
    rows = max(1, room // (len(bands) + 1) - 1 - spaced)
    first_rows = max(1, room - len(bands) * (rows + 1 + spaced) - 1 - spaced)
    lines = _sessions(figures, top.costly_sessions[:first_rows], width)
    lines += [Text()] * (first_rows + 1 + spaced - len(lines) if steady else spaced)
    for band in bands:
        blocks = [_block(title, unit, pairs[:rows], column_width) for title, unit, pairs in band]
        for cells in zip_longest(*blocks, fillvalue=Text(" " * column_width)):
            lines.append(Text(" " * GAP).join(cells))
        lines += [Text()] * (rows + 1 + spaced - max(map(len, blocks)) if steady else spaced)
    return lines


def _sessions(figures: Figures, rows: Sequence[SessionCost], width: int) -> list[Text]:
    """The list of sessions by cost, with the parts of the cost if the screen is wide enough."""
    cells = ("{0:>7}{1:>11}{2:>9}{3:>9}" if width >= COST_PARTS_FROM else "{3}").format
    pairs = []
    for row in rows:
        host = figures.clients.get(row.name, "").rpartition(":")[0]
        parts = _count(row.operations), size(round(row.bytes)), _count(row.watch_events)
        pairs.append((f"{row.name} {host}{_at(row.servers)}", cells(*parts, _count(row.cost))))
    return _block("Sessions by cost", cells("ops/s", "bytes/s", "events/s", "cost/s"), pairs, width)


def _busy(rows: Sequence[TopRow]) -> Pairs:
    return [(_name(row), _count(row.per_second)) for row in rows if row.per_second]


def _name(row: TopRow) -> str:
    return f"{row.name}{' and below' * row.subtree}{_at(row.servers)}"


def _at(servers: Sequence[int]) -> str:
    return f" @{','.join(map(str, servers))}" if servers else ""


def _server(event: TimelineEvent, figures: Figures) -> str:
    is_named = figures.included_members
    return f" @{printable(event.server.removeprefix('server '))}" if is_named else ""


def _slow(event: TimelineEvent, figures: Figures) -> tuple[str, str]:
    fields = event.fields
    times = f" ({event.count}x)" if event.count > 1 else ""
    request = f"{op_name(str(fields.get('op')))} {fields.get('path')}{times}"
    name = f"{_clock(event.time_ms)} {request}{_server(event, figures)}"
    return name, _count(fields.get("ms", 0))


def _block(title: str, unit: str, pairs: Pairs, width: int) -> list[Text]:
    lines = [_row(title, unit, width, "bold underline")]
    return lines + ([_row(*pair, width) for pair in pairs] or [_row("none", "", width, "dim")])


def _row(name: str, figure: str, width: int, style: str = "") -> Text:
    """Return a row of a list. A long name loses its middle: paths differ at both ends."""
    room = max(2, width - len(figure) - 1)
    text = plain(name).plain
    if cell_len(text) > room:
        head, tail = text[: room // 2], text[-((room - 1) // 2) :]
        text = f"{head}…{tail}"
    row = Text(text)
    row.truncate(room, overflow="ellipsis", pad=True)
    return Text.assemble((f"{row.plain} {figure}", style))


def _events(figures: Figures, room: int) -> list[Text]:
    lines = [
        Text(
            f"{_clock(event.time_ms)}{_server(event, figures)} {event.text}",
            SEVERITY_STYLES.get(event.severity, ""),
        )
        for event in figures.events[: max(0, room - 1)]
    ]
    return [Text("Recent events (zkd timeline)", "bold underline"), *lines] if lines else []


def _clock(time_ms: int) -> str:
    return stamp(time_ms / 1000)[11:19]


def _count(value: float) -> str:
    return f"{value:.1f}" if value < 10 and value % 1 else f"{value:,.0f}"


def _ms(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:.2f}" if value < 1 else f"{value:.1f}" if value < 100 else f"{value:.0f}"
