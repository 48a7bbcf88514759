"""`zkd history`: list the changes of a znode and the clients that made them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import closing
from typing import Any, Final

import click

from zkd.base.errors import Reason
from zkd.base.escape import printable
from zkd.base.jute.names import OP_NAMES, ZNODE_WRITES, op_name
from zkd.cli import options, terminal
from zkd.cli.tables import RowPrinter
from zkd.cli.znodes import data_fields, data_text
from zkd.ops.archive.changes import HistoryEntry, Wanted
from zkd.ops.archive.history import Moment, time_text
from zkd.ops.archive.latest import last_changes
from zkd.ops.archive.timeline import ZxidSpan
from zkd.ops.client.target import Target
from zkd.ops.local.authors import with_authors
from zkd.ops.reasons import reason_fields

_LINE: Final = "{:<24}  {:<11}  {:<7}  {:>7}  {:>7}  {:<17}  {:<21}  {:<16}  {}"
_TITLES: Final = ("Time", "Zxid", "Op", "Version", "Bytes", "Session", "Client", "Identity", "Path")
_TABLE_COLUMNS: Final = 140
"""A narrower terminal gets each change in several lines."""
_ALIGNED_CHARACTERS: Final = 100_000
"""This much output is held back, so that its columns get the same widths."""
_NOT_IN_BACKUP: Final = Reason("not_recorded", "The client is not recorded in this backup.")


class _Operation(click.Choice):  # type: ignore[type-arg]
    """The name of an operation that changes a znode, in any spelling that zkd prints."""

    def __init__(self) -> None:
        super().__init__(sorted({OP_NAMES[op] for op in ZNODE_WRITES}))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        name = op_name(value)
        return super().convert(name if name in self.choices else value, param, ctx)


@click.command()
@click.argument("path", type=options.ZNODE)
@options.server()
@options.from_backup()
@options.recursive()
@options.since()
@options.until()
@click.option(
    "--op", "operations", multiple=True, type=_Operation(),
    help="Only this operation; may be repeated.",
)  # fmt: skip
@options.session()
@options.last()
@options.with_data("Also show the data that was written.")
@options.as_json(
    "Print one JSON object per change. Its fields include time, operation, version, data_bytes, "
    "identity, cause, server (the member that received the write) and address. If address is null, "
    "author_unknown says why."
)
def history(
    path: str,
    target: Target,
    from_backup: bool,
    recursive: bool,
    since: Moment | None,
    until: Moment | None,
    operations: Sequence[str],
    session: int | None,
    last: int | None,
    with_data: bool,
    as_json: bool,
) -> None:
    """List the changes to the znode PATH and who made them, oldest first.

    SERVER may also be a backup directory.

    A point in time is a zxid, an age such as 15m, 2h or 3d, or a time such as 2026-01-31T12:00:00Z,
    02:00 (the most recent), yesterday (the start of the day) or 'yesterday 14:30'. A time without a
    zone is in UTC.

    Exit status: 0 even if the znode does not exist.

    \b
    zkd history /app -R --since 1h --with-data
    """
    config = None if target.stored else target.files
    wanted = Wanted(path, recursive, operations, session)
    with target.history(from_backup=from_backup) as source:
        entries: Iterable[HistoryEntry]
        if last is None:
            changes = source.changes(path, recursive=recursive, since=since, until=until)
            entries = filter(wanted.admits, changes)
        else:
            entries = last_changes(source, wanted, last, since, until)
        if config is not None and not from_backup:
            entries = with_authors(entries, config)
        count = newest = 0
        unknown: Counter[str] = Counter()
        with closing(_Table(with_data)) as table:
            for change in entries:
                count, newest = count + 1, change.zxid
                if change.caller is None and not change.by_server:
                    change.author_unknown = change.author_unknown or _NOT_IN_BACKUP
                    unknown[change.author_unknown.text] += 1
                if as_json:
                    options.print_json(as_object(change, with_data), flush=False)
                else:
                    table.add(change)
        remarks = _limits(source.spans(), since or Moment(), found_any=count > 0)
        remarks += source.timelines[-1].doubts(newest)
    for why, number in unknown.items():
        remarks.append(f"the client of {number} change{'s' * (number > 1)} is unknown. {why}")
    if config is not None and not config.history_retain and not from_backup:
        remarks.append("history.retain is off: only the server's transaction log is read")
    for remark in remarks:
        terminal.tell(remark)


def as_object(change: HistoryEntry, with_data: bool) -> dict[str, Any]:
    """Return a change as an object for JSON."""
    caller = change.caller
    shown = {
        "time": time_text(change.time_ms),
        "zxid": hex(change.zxid),
        "operation": change.op,
        "cause": change.cause or None,
        "path": change.path,
        "version": change.version,
        "data_bytes": change.size,
        "session": hex(change.session),
        "address": caller and caller.address,
        "identity": caller and caller.identity,
        "server": caller and caller.server,
        **reason_fields("author_unknown", change.author_unknown),
    }
    has_data = with_data and change.size is not None
    return {**shown, **data_fields(change.data)} if has_data else shown


class _Table:
    """Prints changes in batches, with columns as wide as the longest value so far."""

    def __init__(self, with_data: bool) -> None:
        self._printer = RowPrinter(_LINE, _TITLES, _TABLE_COLUMNS)
        self._with_data = with_data
        self._rows: list[tuple[Sequence[str], str]] = []
        self._size = 0
        self._has_titles = False

    def add(self, change: HistoryEntry) -> None:
        has_data = self._with_data and change.size is not None
        cells, data = _cells(change), f"    {data_text(change.data)}\n" if has_data else ""
        self._rows.append((cells, data))
        self._size += sum(map(len, cells)) + len(data)
        if self._size > _ALIGNED_CHARACTERS:
            self.close()

    def close(self) -> None:
        """Print the rows that are held back."""
        rows, self._rows, self._size = self._rows, [], 0
        self._printer.widen([cells for cells, _ in rows])
        if rows and not self._has_titles:
            self._has_titles = True
            self._printer.print_titles()
        for cells, data in rows:
            self._printer.print_row(*cells)
            print(data, end="")


def _cells(change: HistoryEntry) -> Sequence[str]:
    if change.caller is not None:
        who = printable(change.caller.address) or "-", printable(change.caller.identity) or "-"
    else:
        who = ("the server", "-") if change.by_server else ("?", "?")
    numbers = ("" if number is None else number for number in (change.version, change.size))
    session = hex(change.session) if change.session else "-"
    path = printable(change.path) + (f"  ({change.cause})" if change.cause else "")
    head = time_text(change.time_ms), hex(change.zxid), change.op
    return *head, *map(str, numbers), session, *who, path


def _limits(spans: Sequence[ZxidSpan], since: Moment, *, found_any: bool) -> list[str]:
    """Return remarks on where the history begins, and on its gaps."""
    if not spans:
        return ["the history is empty"]
    remarks = []
    first = spans[0]
    asked_earlier = since.time_ms is not None and since.time_ms < first.first_ms and first.first > 0
    if not found_any or asked_earlier:
        begins = f"the history starts at {time_text(first.first_ms)}"
        remarks.append(begins if found_any else f"no changes found; {begins}")
    reached = first
    for span in spans[1:]:
        if span.first > reached.last and span.first_ms >= (since.time_ms or 0):
            times = f"{time_text(reached.last_ms)} and {time_text(span.first_ms)}"
            remarks.append(f"changes between {times} are not in this history")
        reached = max(reached, span, key=lambda span: span.last_ms)
    return remarks
