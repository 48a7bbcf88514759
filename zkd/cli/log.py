"""`zkd log`: the transactions that a server has logged, and what they amount to.

It works with the log of zkd and that of Apache ZooKeeper, beside a running server, too. Nothing is
written or locked, and memory does not grow with the log.
"""

from __future__ import annotations

import json
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import apsw
import click

from zkd.base.escape import printable
from zkd.cli.default_server import profile_option
from zkd.cli.logged import (
    Change,
    Logged,
    Place,
    Wanted,
    opened_log,
    place,
    session_id,
)
from zkd.client.text import code_name, data_object
from zkd.jute.protocol import Op
from zkd.logs.format import stamp
from zkd.server.frontend.replies import OP_LABELS
from zkd.storage.database import leaving_no_trace
from zkd.storage.log_scan import Fault, ScannedLog, Tell
from zkd.tree.paths import is_below

OK: Final = "ok"
TOP: Final = 10
HELD: Final = 10_000
"""So many paths and sessions are counted in memory before they go into a file."""
_LINE: Final = "{:<24}  {:<11}  {:<17}  {:<10}  {:>7}  {:>7}  {:<10}  {}"
_TITLES: Final = ("Time", "Zxid", "Session", "Op", "Bytes", "Version", "Result", "Path")


class Faults:
    """Says each fault on standard error, and remembers whether there was damage."""

    def __init__(self) -> None:
        self.count = 0

    def tell(self, fault: Fault) -> None:
        self.count += not fault.harmless
        click.echo(f"{printable(fault.where)}: {printable(fault.what)}", err=True)


def which_transactions(command: Callable[..., Any]) -> Callable[..., Any]:
    """The argument and the options that `dump` and `stats` have in common."""
    for option in (
        profile_option,
        click.option(
            "--session",
            metavar="ID",
            callback=session_id,
            help="Only those of this session (0x...).",
        ),
        click.option("--path", help="Only those that change this znode or one below it."),
        click.option(
            "--to", "last", metavar="ZXID|TIME", callback=place, help="The last one to look at."
        ),
        click.option(
            "--from", "first", metavar="ZXID|TIME", callback=place, help="The first one to look at."
        ),
        click.argument(
            "given",
            metavar="[CONFIG|FOLDER|FILE]",
            required=False,
            type=click.Path(path_type=Path),
        ),
    ):
        command = option(command)
    return command


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def log() -> None:
    """Show what is in a transaction log."""


@log.command()
@which_transactions
@click.option(
    "--last", "count", metavar="N", type=click.IntRange(min=1), help="Only the last N of them."
)
@click.option("--data", "with_data", is_flag=True, help="Also show the data that was written.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each, one a line.")
def dump(
    given: Path | None,
    first: Place,
    last: Place,
    path: str | None,
    session: int | None,
    count: int | None,
    with_data: bool,
    as_json: bool,
) -> None:
    """Print the transactions of a log in their order, one a line.

    It reads the log of the server of CONFIG, the log in FOLDER, or FILE; otherwise it is the
    default server's. Logs of Apache ZooKeeper
    work, too. TIME is in UTC, like 2026-01-31T12:00:00Z.

    Damaged transactions are reported and left out. Exit status 1 if there are any.
    """
    faults = Faults()
    wanted = Wanted(first, last, path, session)
    with leaving_no_trace(), opened_log(given) as source:
        if count is None:
            found = wanted.transactions(source, faults.tell)
        else:
            found = _last(source, wanted, count, faults.tell)
        if not as_json:
            click.echo(click.style(_LINE.format(*_TITLES), bold=True))
        lines = _json_lines(found, with_data) if as_json else _lines(found, path, with_data)
        for line in lines:
            print(line)
    if faults.count:
        raise click.exceptions.Exit(1)


def _last(source: ScannedLog, wanted: Wanted, count: int, tell: Tell) -> Iterator[Logged]:
    """The last ones: looked for first, and then read again, so that none has to be kept."""
    zxids = deque(wanted.zxids(source, tell), count)
    if zxids:
        chosen = set(zxids)
        again = replace(wanted, first=Place(zxid=zxids[0]), last=Place(zxid=zxids[-1]))
        for one in again.transactions(source, lambda fault: None):
            if one.zxid in chosen:
                yield one


def _json_lines(found: Iterable[Logged], with_data: bool) -> Iterator[str]:
    for one in found:
        yield json.dumps(
            {
                "time": stamp(one.time_s),
                "zxid": hex(one.zxid),
                "session": hex(one.session),
                "xid": one.xid,
                "op": one.op,
                "path": one.changes[0].path if one.changes else "",
                "bytes": one.bytes,
                "version": one.changes[0].version if one.changes else None,
                "result": _result(one),
                "operations": [_operation(change, with_data) for change in one.changes],
            }
        )


def _operation(change: Change, with_data: bool) -> dict[str, Any]:
    shown: dict[str, Any] = {"op": change.op, "path": change.path, "version": change.version}
    return shown | data_object(change.data) if with_data and _writes_data(change) else shown


def _writes_data(change: Change) -> bool:
    return change.data is not None or change.op in _WITH_DATA


_WITH_DATA: Final = {
    OP_LABELS[op]
    for op in (
        Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL, Op.SET_DATA, Op.RECONFIG,
    )
}  # fmt: skip


def _result(one: Logged) -> str:
    return code_name(one.error) if one.error else OK


def _lines(found: Iterable[Logged], below: str | None, with_data: bool) -> Iterator[str]:
    for one in found:
        changes = [
            change for change in one.changes if below is None or is_below(change.path, below)
        ]
        shown = _most_telling(changes, below)
        op, path, version = one.op, "", ""
        if shown is not None:
            op = shown.op if shown.op == one.op else f"{one.op}: {shown.op}"
            more = len(one.changes) - 1
            path = printable(shown.path) + (f" and {more} more" if more else "")
            version = "" if shown.version is None else str(shown.version)
        session = hex(one.session) if one.session else "the server"
        head = (stamp(one.time_s), hex(one.zxid), session, op, one.bytes, version)
        yield _LINE.format(*head, _result(one), path).rstrip()
        if with_data:
            for change in filter(_writes_data, changes):
                yield f"    {printable(change.path)}  {data_text(change.data)}"


def _most_telling(changes: list[Change], below: str | None) -> Change | None:
    """Of a multi: what it does last to the znode that was asked for, otherwise its first change."""
    own = [one for one in changes if below is not None and one.path == (below.rstrip("/") or "/")]
    if own:
        return next((one for one in reversed(own) if one.op != OP_LABELS[Op.CHECK]), own[-1])
    return changes[0] if changes else None


def data_text(data: bytes | None) -> str:
    """The data on one line: `data: ...`, or `data_base64: ...` if it is not text."""
    ((key, value),) = data_object(data).items()
    return "no data" if value is None else f"{key}: {printable(value)}"


# -- stats -----------------------------------------------------------------------------------------


class Tally:
    """Counts any number of names exactly: what does not fit into memory is in a temporary file."""

    def __init__(self) -> None:
        self._db = apsw.Connection("")
        self._db.execute("CREATE TABLE seen(name TEXT PRIMARY KEY, n INTEGER) WITHOUT ROWID")
        self._held: Counter[str] = Counter()

    def add(self, name: str) -> None:
        self._held[name] += 1
        if len(self._held) >= HELD:
            self._store()

    def _store(self) -> None:
        with self._db:
            self._db.executemany(
                "INSERT INTO seen VALUES(?, ?) ON CONFLICT(name) DO UPDATE SET n = n + excluded.n",
                self._held.items(),
            )
        self._held.clear()

    def top(self) -> list[tuple[str, int]]:
        """The names that were seen most often, with their numbers."""
        self._store()
        sql = "SELECT name, n FROM seen ORDER BY n DESC, name LIMIT ?"
        rows: list[Any] = self._db.execute(sql, (TOP,)).fetchall()
        return rows


@dataclass(slots=True)
class Stats:
    """What is known of the transactions seen so far."""

    first: Logged | None = None
    last: Logged | None = None
    transactions: int = 0
    bytes: int = 0
    operations: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    paths: Tally = field(default_factory=Tally)
    sessions: Tally = field(default_factory=Tally)

    def add(self, one: Logged, below: str | None) -> None:
        self.first = self.first or one
        self.last = one
        self.transactions += 1
        self.bytes += one.bytes
        self.operations[one.op] += 1
        if one.error:
            self.errors[code_name(one.error)] += 1
            return
        self.sessions.add(hex(one.session))
        for change in one.changes:
            if change.op != OP_LABELS[Op.CHECK] and (below is None or is_below(change.path, below)):
                self.paths.add(change.path)

    def as_object(self) -> dict[str, Any]:
        """For JSON."""
        seconds = self.last.time_s - self.first.time_s if self.first and self.last else 0.0
        return {
            "first": _end(self.first),
            "last": _end(self.last),
            "transactions": self.transactions,
            "bytes": self.bytes,
            "per_second": round(self.transactions / seconds, 3) if seconds > 0 else None,
            "operations": dict(self.operations.most_common()),
            "errors": dict(self.errors.most_common()),
            "paths": [{"path": name, "writes": n} for name, n in self.paths.top()],
            "sessions": [{"session": name, "writes": n} for name, n in self.sessions.top()],
        }


def _end(one: Logged | None) -> dict[str, str] | None:
    return None if one is None else {"zxid": hex(one.zxid), "time": stamp(one.time_s)}


@log.command()
@which_transactions
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def stats(
    given: Path | None,
    first: Place,
    last: Place,
    path: str | None,
    session: int | None,
    as_json: bool,
) -> None:
    """Count the transactions of a log, by operation, path and session.

    The arguments are those of `zkd log dump`. Exit status 1 if the log is damaged.
    """
    faults = Faults()
    found = Stats()
    with leaving_no_trace(), opened_log(given) as source:
        for one in Wanted(first, last, path, session).transactions(source, faults.tell):
            found.add(one, path)
    shown = found.as_object()
    if as_json:
        click.echo(json.dumps(shown | {"faults": faults.count}))
    else:
        _print_stats(shown)
    if faults.count:
        raise click.exceptions.Exit(1)


def _print_stats(shown: dict[str, Any]) -> None:
    from zkd.cli.tables import show

    for name in ("first", "last"):
        if shown[name]:
            print(f"{name:<13} {shown[name]['zxid']} at {shown[name]['time']}")
    rate = "" if shown["per_second"] is None else f", {shown['per_second']} a second"
    print(f"transactions  {shown['transactions']}{rate}")
    print(f"bytes         {shown['bytes']}")
    for title, name in (("Op", "operations"), ("Error", "errors")):
        if shown[name]:
            print()
            show((title, "Transactions"), shown[name].items())
    for title, name in (("Path", "paths"), ("Session", "sessions")):
        if shown[name]:
            print()
            rows = [(row["writes"], row[name.removesuffix("s")]) for row in shown[name]]
            show(("Writes", title), rows)
