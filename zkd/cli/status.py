"""`zkd status`: show the state of servers, as reported by their four-letter commands.

The table has one column per server, or one row per server if there are many. The exit status is 0
only if every server accepts reads and writes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.units import duration, size
from zkd.cli import options, tables, terminal
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.checkup import awaited_statuses

COLUMN_MIN = 14
"""Below this width the columns of the table are hard to read."""
TITLE_WIDTH = 22
GAP = "  "


@click.command()
@options.server(options.ANSWER_S)
@options.wait(
    "Wait up to this long until all servers accept writes.",
    type=options.DURATION_OR_0,
    default="0s",
)
@options.as_json(
    "Print a JSON object with the list servers. Each server has server, serving, writable, error "
    "(why it is not serving or refuses writes), problems, processes and the rows of the table."
)
def status(target: Target, wait: float, as_json: bool) -> None:
    """Show the state of running servers.

    Serving is "yes" if clients can read and write. It is "no writes" if the server responds but
    refuses writes: its disk is full, its storage process is restarting, or it is in read-only mode.
    It is "no" if the server serves no clients or does not respond. Problems lists anything else
    that needs attention, such as a tree without room to grow, damaged data or an old backup.

    The command uses four-letter commands, so it also works with Apache ZooKeeper as far as the
    whitelist allows.

    Exit status: 0 if clients can read and write on every server, otherwise 1.
    """
    statuses = awaited_statuses(target, wait)
    if as_json:
        options.print_json({"servers": [server.as_object() for server in statuses]})
    else:
        print_table(statuses)
    raise SystemExit(0 if all(server.usable for server in statuses) else 1)


def _number(value: float) -> str:
    return f"{value:,.0f}"


FACTS: Mapping[str, tuple[str, Callable[[Any], str]]] = {
    "mode": ("Mode", str),
    "ensemble_id": ("Ensemble ID", str),
    "version": ("Version", str),
    "uptime_ms": ("Up", duration),
    "zxid": ("Zxid", str),
    "node_count": ("Znodes", _number),
    "data_bytes": ("Data", size),
    "ephemerals": ("Ephemeral znodes", _number),
    "sessions": ("Sessions", _number),
    "connections": ("Connections", _number),
    "watch_count": ("Watches", _number),
    "outstanding": ("Requests in progress", _number),
    "packets_received": ("Packets received", _number),
    "packets_sent": ("Packets sent", _number),
    "open_files": ("Open files", _number),
    "data_dir": ("Data directory", str),
    "data_log_dir": ("Log directory", str),
    "missing_processes": ("Unresponsive processes", _number),
    "compiled": ("Compiled", lambda compiled: "yes" if compiled else "no: see `zkd version`"),
}


def rows(statuses: list[ServerStatus]) -> list[list[str]]:
    """The table: the name of each fact, then its value of each server."""
    table = [["Serving", *map(_serves, statuses)]]
    for name, (title, show) in FACTS.items():
        if any(name in s.facts for s in statuses):
            table.append(
                [title, *(show(s.facts[name]) if name in s.facts else "" for s in statuses)]
            )
        if name == "mode":
            table.append(["Latency min/avg/max ms", *(_latency(s.facts) for s in statuses)])
    if any(s.facts.get("problems") for s in statuses):
        table.append(["Problems", *(" ".join(s.facts.get("problems", ())) for s in statuses)])
    for process in sorted({name for s in statuses for name in s.processes}):
        table.append([process, *(_process(s.processes.get(process, {})) for s in statuses)])
    return table


def _latency(facts: Mapping[str, Any]) -> str:
    values = [facts.get(f"latency_{which}_ms") for which in ("min", "avg", "max")]
    return "/".join(f"{v:g}" for v in values if v is not None)


def _process(values: Mapping[str, float]) -> str:
    parts = []
    if "resident_bytes" in values:
        parts.append(size(values["resident_bytes"]))
    if "cpu_seconds" in values:
        parts.append(f"{values['cpu_seconds']:.1f} s CPU")
    return ", ".join(parts)


def _serves(status: ServerStatus) -> str:
    if not status.serving:
        return f"no: {status.error}"
    return "yes" if status.usable else f"no writes: {status.error}"


def print_table(statuses: list[ServerStatus]) -> None:
    """Print what fits into the terminal; in a pipe or file the table is as wide as it has to be."""
    from rich.console import Console
    from rich.table import Table

    room = terminal.columns()
    console = Console(highlight=False)
    table = Table("", header_style="bold")
    for server in statuses:
        table.add_column(tables.plain(server.server), overflow="fold")
    for row in rows(statuses):
        table.add_row(*map(tables.plain, row))
    console.width = tables.width_of(console, table)
    if room is None or console.width <= room:
        console.print(table)
    elif lines := _narrow(statuses, room):
        print(*lines, sep="\n")
    else:
        _print_overview(statuses)


def _narrow(statuses: list[ServerStatus], room: int) -> list[str]:
    """The table without a frame, or nothing if the terminal is too narrow for its columns.

    A value that is too long for its column is shown once if all servers have it, and otherwise on
    a line for each server.
    """
    servers = [printable(server.server) for server in statuses]
    column = (room - TITLE_WIDTH) // len(servers) - len(GAP)
    if column < max(COLUMN_MIN, *map(terminal.width, servers)):
        return []
    lines = []
    for title, *values in [["", *servers], *(map(printable, row) for row in rows(statuses))]:
        if title == "Version":
            values = [value.partition(", built on")[0] for value in values]
        elif any(title in server.processes for server in statuses):
            title, values = f"{title}: RAM, CPU", [value.removesuffix(" CPU") for value in values]
        if max(map(terminal.width, values)) <= column:
            if len(title) > TITLE_WIDTH:
                lines.append(title)
                title = ""
            cells = (GAP + value + " " * (column - terminal.width(value)) for value in values)
            lines.append(f"{title:<{TITLE_WIDTH}}{''.join(cells)}".rstrip())
        elif len(set(values)) == 1:
            head = f"{title:<{TITLE_WIDTH + 1}}"
            lines += terminal.filled([head, *values[0].split()], room, TITLE_WIDTH + len(GAP))
        else:
            lines.append(title)
            pairs = zip(servers, values, strict=True)
            lines += (terminal.wrapped(f"  {at}: {value}", room) for at, value in pairs if value)
    return lines


def _print_overview(statuses: list[ServerStatus]) -> None:
    """Print one line for each server, with the values in which servers should not differ much."""
    table = []
    for server in statuses:
        serves = "yes" if server.usable else "no writes" if server.serving else "no"
        names = ("mode", "zxid", "node_count", "connections")
        table.append([server.server, serves, *(server.facts.get(name, "") for name in names)])
    tables.show(("Server", "Serving", "Mode", "Zxid", "Znodes", "Connections"), table)
    for server in statuses:
        for text in filter(None, (server.error, *server.facts.get("problems", ()))):
            terminal.say(f"{server.server}: {text}")
    print("For details of one server: zkd status HOST:PORT")
