"""`zkd log`: print the transactions in a transaction log, or statistics about them.

It reads the logs of zkd and Apache ZooKeeper, even while the server is running. Nothing is written
or locked, and memory use does not grow with the log.
"""

from __future__ import annotations

from typing import Any, Final

import click

from zkd.base.escape import printable
from zkd.base.jute.changes import TxnChange
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Op
from zkd.cli import options
from zkd.cli.tables import RowPrinter, show
from zkd.cli.znodes import data_text
from zkd.ops.archive.history import time_text
from zkd.ops.client.target import Target
from zkd.ops.client.text import data_object
from zkd.ops.diagnosis.transactions import LogStatistics, Selection, Transaction, opened_log
from zkd.storage.txnlog.scan import Fault
from zkd.tree.paths import is_below

_LINE: Final = "{:<24}  {:<11}  {:<17}  {:<14}  {:>7}  {:>7}  {:<10}  {}"
_TITLES: Final = ("Time", "Zxid", "Session", "Op", "Bytes", "Version", "Result", "Path")
_TABLE_COLUMNS: Final = 120
"""A narrower terminal gets each transaction in several lines."""


class FaultPrinter:
    """Prints each fault on standard error, and counts the ones that are damage."""

    def __init__(self) -> None:
        self.count = 0

    def tell(self, fault: Fault) -> None:
        self.count += not fault.harmless
        click.echo(f"{printable(fault.where)}: {printable(fault.what)}", err=True)


_which_transactions: Final = options.together(
    options.since(),
    options.until(),
    options.path("Only transactions that change this znode or a znode below it."),
    options.session(),
)


@click.group(cls=options.Group)
def log() -> None:
    """Inspect a transaction log."""


@log.command()
@options.server()
@_which_transactions
@options.last()
@options.with_data("Also show the data that was written.")
@options.as_json(
    "Print one JSON object per transaction. data_bytes is the size of the written data, and "
    "operations lists all changed znodes."
)
def dump(target: Target, last: int | None, with_data: bool, as_json: bool, **which: Any) -> None:
    """Print the transactions in a transaction log, one per line.

    SERVER may also be a log file or its directory, from zkd or Apache ZooKeeper (version-2/log.*).
    Nothing is modified or locked. A member's last transactions may not be committed yet. `zkd
    history` reaches further back than the log (log.retain), and shows the clients.

    In the Op column, `closeSession: delete` removes a session's ephemeral znodes, and `error` is a
    rejected write. Bytes is the size of the transaction without its header. Version is the data or
    ACL version after the change.

    Checksum errors, missing transactions and a torn end of file are reported on standard error, and
    the other transactions are printed. Exit status: 1 if the log is damaged.

    \b
    zkd log dump --path /app/b
    zkd log dump --json --with-data --last 2
    """
    faults = FaultPrinter()
    wanted = Selection(**which)
    with opened_log(target) as source:
        if last is None:
            transactions = wanted.transactions(source, faults.tell)
        else:
            transactions = wanted.last(last, source, faults.tell)
        table = RowPrinter(_LINE, _TITLES, _TABLE_COLUMNS)
        if not as_json:
            table.print_titles()
        for transaction in transactions:
            if as_json:
                options.print_json(_as_object(transaction, with_data), flush=False)
            else:
                _print(table, transaction, wanted.path, with_data)
    if faults.count:
        raise SystemExit(1)


def _as_object(transaction: Transaction, with_data: bool) -> dict[str, Any]:
    first = transaction.changes[0] if transaction.changes else None
    return {
        "time": time_text(transaction.header.time_ms),
        "zxid": hex(transaction.header.zxid),
        "session": hex(transaction.session),
        "xid": transaction.header.cxid,
        "op": transaction.label,
        "operation": transaction.op,
        "path": first.path if first else "",
        "bytes": transaction.size,
        "data_bytes": first and first.size,
        "version": first and first.version,
        "result": transaction.result,
        "operations": [_operation(change, with_data) for change in transaction.changes],
    }


def _operation(change: TxnChange, with_data: bool) -> dict[str, Any]:
    shown = {
        "op": OP_LABELS[change.type],
        "operation": change.op,
        "path": change.path,
        "data_bytes": change.size,
        "version": change.version,
    }
    return shown | data_object(change.data) if with_data and change.size is not None else shown


def _print(table: RowPrinter, transaction: Transaction, below: str | None, with_data: bool) -> None:
    changes = [
        change for change in transaction.changes if below is None or is_below(change.path, below)
    ]
    shown = _most_telling(changes, below)
    op, path, version = transaction.op, "", ""
    if shown is not None:
        op = shown.op if shown.op == transaction.op else f"{transaction.op}: {shown.op}"
        more = len(transaction.changes) - 1
        path = printable(shown.path) + (f" and {more} more" if more else "")
        version = "" if shown.version is None else str(shown.version)
    session = hex(transaction.session) if transaction.session else "the server"
    head = (time_text(transaction.header.time_ms), hex(transaction.header.zxid))
    table.print_row(*head, session, op, str(transaction.size), version, transaction.result, path)
    for change in changes:
        if with_data and change.size is not None:
            print(f"    {printable(change.path)}  {data_text(change.data)}")


def _most_telling(changes: list[TxnChange], below: str | None) -> TxnChange | None:
    """Return the change that stands for a multi: its last change of the znode that was asked for,
    or else its first change."""
    own = [change for change in changes if change.path == below]
    if own:
        return next((change for change in reversed(own) if change.type != Op.CHECK), own[-1])
    return changes[0] if changes else None


@log.command()
@options.server()
@_which_transactions
@options.as_json(
    "Print a JSON object. per_second is the average between the first and last transaction, faults "
    "counts the damage found, by_operation is keyed by operation name and operations by label."
)
def stats(target: Target, as_json: bool, **which: Any) -> None:
    """Count the transactions in a transaction log by operation, path and session.

    The command lists the ten paths and the ten sessions with the most writes. SERVER and points in
    time are specified as for `zkd log dump`.

    Exit status: 1 if the log is damaged.

    \b
    zkd log stats
    """
    faults = FaultPrinter()
    wanted, statistics = Selection(**which), LogStatistics()
    with opened_log(target) as source:
        for transaction in wanted.transactions(source, faults.tell):
            statistics.add(transaction, wanted.path)
    shown = statistics.as_object()
    if as_json:
        options.print_json(shown | {"faults": faults.count})
    else:
        _print_stats(shown)
    if faults.count:
        raise SystemExit(1)


def _print_stats(shown: dict[str, Any]) -> None:

    for name in ("first", "last"):
        if shown[name]:
            print(f"{name:<13} {shown[name]['zxid']} at {shown[name]['time']}")
    rate = "" if shown["per_second"] is None else f", {shown['per_second']} per second"
    print(f"transactions  {shown['transactions']}{rate}")
    print(f"bytes         {shown['bytes']}")
    for title, name in (("Op", "by_operation"), ("Error", "errors")):
        if shown[name]:
            print()
            show((title, "Transactions"), shown[name].items())
    for title, name in (("Path", "paths"), ("Session", "sessions")):
        if shown[name]:
            print()
            rows = [(row["writes"], row[name.removesuffix("s")]) for row in shown[name]]
            show(("Writes", title), rows)
