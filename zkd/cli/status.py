"""`zkd status`: show the state of servers, as reported by their four-letter commands.

The table has one column per server, or one row per server if there are many.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.units import duration, size
from zkd.cli import options, tables, terminal
from zkd.ops.client.server_status import ServerStatus, all_healthy
from zkd.ops.client.target import Target
from zkd.ops.diagnosis import checkup
from zkd.ops.ensemble.member import short_version

TITLE_WIDTH = 22
CELL_MAX = 22
"""The longest reason that stands in a table of several servers. A longer one follows the table."""
PIPE_WIDTH = 100
"""The width of the screen on which the output of a pipe is presumably read."""
COMPARED = frozenset(
    ("mode", "version", "uptime_ms", "zxid", "node_count", "data_bytes", "sessions", "connections",
     "watch_count", "outstanding")
)  # fmt: skip
"""The facts in a table of several servers."""
PORT_CLOSED = (
    "nothing listens there. The server is stopped, has failed to start, or has another address. "
    "The end of its log has the cause: see `journalctl -u zkd` on its host, or the output of "
    "`zkd serve`."
)


@click.command()
@options.server(options.ANSWER_S)
@options.wait(
    "Wait up to this long until all servers accept writes. Problems then do not affect the exit "
    "status.",
    type=options.DURATION_OR_0,
    default="0s",
)
@options.as_json(
    "Print a JSON object with the lists servers and problems. Each server has server, serving, "
    "writable, error (why it is not serving or refuses writes), problems, processes and the rows "
    "of the table."
)
def status(target: Target, wait: float, as_json: bool) -> None:
    """Show the state of running servers.

    Serving is "yes" if clients can read and write, "no writes" if the server refuses writes, and
    "no" if it serves no clients or does not respond. The reasons and other problems follow. On a
    member's host, so do the other members' problems.

    Several servers get a short table; --json has all rows. With Apache ZooKeeper, the output
    depends on its whitelist of four-letter commands.

    Exit status: 0 if clients can read and write on every server that SERVER names, and none of them
    has a critical problem; otherwise 1. Other members do not count. A leader with leaderServes=no
    counts only if no other server is named.

    \b
    zkd status -s localhost:2181 --wait 20
    """
    found = checkup.awaited(target, wait)
    statuses = found.statuses
    if as_json:
        servers = [server.as_object() for server in statuses]
        options.print_json({"servers": servers, "problems": found.problems_json()})
    elif len(statuses) == 1:
        _print_details(statuses[0])
    else:
        _print_comparison(statuses)
    if not as_json and (closed := [one.server for one in statuses if one.is_port_closed]):
        terminal.say(f"{', '.join(closed)}: {PORT_CLOSED}")
    for problem in () if as_json else found.further():
        terminal.say(str(problem))
    is_critical = not wait and any(map(checkup.critical, statuses))
    raise SystemExit(0 if all_healthy(statuses) and not is_critical else 1)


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
    """The table: the name of each fact, then its value of each server. Only a single server gets
    all facts, its problems and its processes."""
    is_brief = len(statuses) > 1
    table = [["Serving", *map(_serves_briefly if is_brief else _serves, statuses)]]
    facts = {**FACTS, "version": ("Version", short_version)} if is_brief else FACTS
    for name, (title, show) in facts.items():
        if any(name in s.facts for s in statuses) and (name in COMPARED or not is_brief):
            table.append(
                [title, *(show(s.facts[name]) if name in s.facts else "" for s in statuses)]
            )
        if name == "mode":
            table.append(["Latency min/avg/max ms", *(_latency(s.facts) for s in statuses)])
    if is_brief:
        return table
    (server,) = statuses
    if problems := server.facts.get("problems"):
        table.append(["Problems", " ".join(problems)])
    return table + [[name, _process(values)] for name, values in sorted(server.processes.items())]


def _latency(facts: Mapping[str, Any]) -> str:
    values = [facts.get(f"latency_{which}_ms") for which in ("min", "avg", "max")]
    return "/".join(f"{round(v, 1):g}" for v in values if v is not None)


def _process(values: Mapping[str, float]) -> str:
    parts = []
    if "resident_bytes" in values:
        parts.append(size(values["resident_bytes"]))
    if "cpu_seconds" in values:
        parts.append(f"{values['cpu_seconds']:.1f} s CPU")
    return ", ".join(parts)


def _verdict(status: ServerStatus) -> str:
    return "yes" if status.usable else "no writes" if status.serving else "no"


def _serves(status: ServerStatus) -> str:
    return "yes" if status.usable else f"{_verdict(status)}: {status.error}"


def _serves_briefly(status: ServerStatus) -> str:
    return text if len(text := _serves(status)) <= CELL_MAX else _verdict(status)


def _print_framed(statuses: list[ServerStatus], room: int | None) -> bool:
    """Print the table with a column for each server. Return False if it is wider than `room`."""
    from rich.console import Console
    from rich.table import Table

    console = Console(highlight=False)
    table = Table("", header_style="bold")
    for server in statuses:
        table.add_column(tables.plain(server.server), overflow="fold")
    for row in rows(statuses):
        table.add_row(*map(tables.plain, row))
    console.width = tables.width_of(console, table)
    if fits := room is None or console.width <= room:
        console.print(table)
    return fits


def _print_details(server: ServerStatus) -> None:
    """Print all rows of one server. A narrow terminal gets no frame, and folded values."""
    room = terminal.columns()
    if _print_framed([server], room) or room is None:
        return
    for row in [["", server.server], *rows([server])]:
        title, value = map(printable, row)
        words = [f"{title:<{TITLE_WIDTH + 1}}", *value.split()]
        print(*terminal.filled(words, room, TITLE_WIDTH + 2), sep="\n")


def _print_comparison(statuses: list[ServerStatus]) -> None:
    """Print a column for each server, or a line if the columns do not fit. The reasons and problems
    follow, each only once."""
    is_framed = _print_framed(statuses, terminal.columns() or PIPE_WIDTH)
    if not is_framed:
        names = ("mode", "zxid", "node_count", "connections")
        tables.show(
            ("Server", "Serving", "Mode", "Zxid", "Znodes", "Connections"),
            ([s.server, _verdict(s), *(s.facts.get(name, "") for name in names)] for s in statuses),
        )
    affected: dict[str, list[str]] = {}
    for server in statuses:
        is_in_cell = is_framed and _serves_briefly(server) == _serves(server)
        for text in (None if is_in_cell else server.error, *server.facts.get("problems", ())):
            if text:
                affected.setdefault(text, []).append(server.server)
    for text, servers in affected.items():
        terminal.say(f"{', '.join(servers)}: {text}")
    print("For details of one server: zkd status HOST:PORT")
