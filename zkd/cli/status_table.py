"""What `zkd status` shows to people: a column a server, or a line a server if they are many."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from rich.console import Console

    from zkd.cli.server_status import ServerStatus

COLUMN_MIN = 14
"""Below this width the columns of the table are hard to read."""


def size(value: float) -> str:
    """Bytes with a unit of 1024."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if abs(value) < 1024:
            return f"{value:.0f} {unit}" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


def duration(ms: float) -> str:
    """Days, hours, minutes, seconds; the two greatest that are not zero."""
    seconds = int(ms // 1000)
    parts = [
        (seconds // 86400, "d"),
        (seconds // 3600 % 24, "h"),
        (seconds // 60 % 60, "m"),
        (seconds % 60, "s"),
    ]
    first = next((i for i, (count, _) in enumerate(parts) if count), 3)
    return " ".join(f"{count} {unit}" for count, unit in parts[first : first + 2])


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
    "data_dir": ("Data folder", str),
    "data_log_dir": ("Log folder", str),
    "missing_processes": ("Processes that did not answer", _number),
    "compiled": ("Compiled", lambda compiled: "yes" if compiled else "no: see `zkd version`"),
}


def rows(statuses: list[ServerStatus]) -> list[list[str]]:
    """The table: the name of each fact, then its value of each server."""
    table = [["Serving", *map(_serves, statuses)]]
    for name, (title, show) in FACTS.items():
        if any(name in s.facts for s in statuses):
            table.append([title, *(_shown(s.facts, name, show) for s in statuses)])
        if name == "mode":
            table.append(["Latency min/avg/max ms", *(_latency(s.facts) for s in statuses)])
    if any(s.facts.get("problems") for s in statuses):
        table.append(["Problems", *("; ".join(s.facts.get("problems", ())) for s in statuses)])
    for process in sorted({name for s in statuses for name in s.processes}):
        table.append([process, *(_process(s.processes.get(process, {})) for s in statuses)])
    return table


def _shown(facts: Mapping[str, Any], name: str, show: Callable[[Any], str]) -> str:
    return show(facts[name]) if name in facts else ""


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


def _overview(statuses: list[ServerStatus]) -> list[list[str]]:
    """One line for each server, with the values in which servers should not differ much."""
    table = []
    for one in statuses:
        serves = "yes" if one.usable else "no writes" if one.serving else "no"
        names = ("mode", "zxid", "node_count", "connections")
        table.append([one.server, serves, *(str(one.facts.get(name, "")) for name in names)])
    return table


def print_table(statuses: list[ServerStatus]) -> None:
    """Print what fits into the terminal; in a pipe or file the table is as wide as it has to be."""
    from rich.console import Console
    from rich.table import Table

    from zkd.cli.tables import plain, width_of

    console = Console(highlight=False)
    table = Table("", header_style="bold")
    for one in statuses:
        table.add_column(plain(one.server), overflow="fold")
    lines = rows(statuses)
    for row in lines:
        table.add_row(*map(plain, row))
    if not console.is_terminal:
        console.width = width_of(console, table)
    elif len(statuses) > 1 and _needed(lines) > console.width:
        _print_overview(console, statuses)
        return
    console.print(table)


def _needed(lines: list[list[str]]) -> int:
    """Columns for a table that can still be read, with its frame."""
    return max(len(row[0]) for row in lines) + 4 + (len(lines[0]) - 1) * (COLUMN_MIN + 3)


def _print_overview(console: Console, statuses: list[ServerStatus]) -> None:
    from rich.table import Table

    from zkd.cli.tables import plain

    table = Table("Server", "Serving", "Mode", "Zxid", "Znodes", "Connections", box=None)
    for row in _overview(statuses):
        table.add_row(*map(plain, row))
    console.print(table)
    for one in statuses:
        for text in filter(None, (one.error, *one.facts.get("problems", ()))):
            console.print(plain(f"{one.server}: {text}"))
    console.print("Details of one server: zkd status HOST:PORT")
