"""`zkd requests`: what a running server was asked last, and who changed a znode.

Every front-end keeps what it has looked at: all requests while there are few, a sample under load,
all with messageTracker.Enabled. How a write ended stands in the transaction log. With --path or
--session the log is searched as well: it has all writes, of clients of all servers.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import apsw
import click

from zkd.bus.queries import Statistics
from zkd.cli.logged import session_id
from zkd.cli.servers import sockets_of, which_running_server
from zkd.client.text import code_name
from zkd.diagnosis.transactions import Transaction, newest
from zkd.jute.protocol import Op
from zkd.local.processes import ask_at
from zkd.logs.format import stamp
from zkd.server.frontend.replies import OP_LABELS
from zkd.tree.paths import is_below

OK = "ok"
WRITES = frozenset(
    OP_LABELS[op]
    for op in (
        Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL, Op.DELETE, Op.SET_DATA,
        Op.SET_ACL, Op.MULTI, Op.RECONFIG, Op.CLOSE_SESSION,
    )
)  # fmt: skip
CLOCKS_S = 60.0
"""The times of a request and of its transaction are of two servers' clocks."""


@dataclass(frozen=True, slots=True)
class RequestRow:
    """One request. `together`: requests that came with it, and were answered with it in `ms`.

    `ms` is 0 where only the log has the request. `zxid` and `result` are empty for a read, and for
    a write that the log no longer has. `operations` are the parts of a multi, the znodes that the
    end of a session deletes, or the one operation of another write; `path` is the path of one.
    """

    time: str
    client: str
    session: str
    op: str
    path: str
    bytes: int
    together: int
    ms: float
    zxid: str = ""
    result: str = ""
    operations: tuple[dict[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class SortedRow:
    """A row with what it is sorted and matched by."""

    at: float
    session: int
    xid: int
    row: RequestRow


def _session(context: click.Context, option: click.Parameter, value: str | None) -> str | None:
    """The session that the option names, spelled as in the rows."""
    session = session_id(context, option, value)
    return None if session is None else hex(session)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "-n", "--count", type=click.IntRange(min=1), default=50, show_default=True, metavar="INTEGER",
    help="How many of the last requests.",
)  # fmt: skip
@click.option("--session", callback=_session, help="Only requests of this session (0x...).")
@click.option("--path", "below", help="Only requests at or below this path; includes old writes.")
@which_running_server
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def requests(
    count: int,
    session: str | None,
    below: str | None,
    server: str | None,
    data: Path | None,
    log_dir: Path | None,
    as_json: bool,
) -> None:
    """Show the last requests of a running server on this machine, the newest last.

    --path and --session also show writes from the transaction log, for example who deleted a znode;
    with --path at least half of the lines are writes, if there are enough. The time of a write is
    the time until it was sent on. Its whole duration is in the log if it was slow.
    """
    folder = sockets_of(server, data, log_dir)
    answers = ask_at(folder, ("frontend",), Statistics(["requests"]))
    found = [_found(seen) for answer in answers.values() for seen in answer["requests"]]
    found = _with_log(found, next(iter(answers.values())), session, below, count)
    found = [one for one in found if _wanted(one.row, session, below)]
    found.sort(key=lambda one: one.at)
    if below is not None:
        found = _half_writes(found, count)
    found = found[-count:]
    rows = [_with_path(row, below) for row in _with_clients(folder, found)]
    if as_json:
        click.echo(json.dumps({"requests": [asdict(row) for row in rows]}))
    else:
        _print(rows)


def rows_of(answers: Mapping[str, Mapping[str, Any]]) -> list[RequestRow]:
    """The requests in the answers of front-ends, with the results of writes, the oldest first."""
    found = [_found(seen) for answer in answers.values() for seen in answer["requests"]]
    found = _with_log(found, next(iter(answers.values()), {}), None, None, len(found))
    return [one.row for one in sorted(found, key=lambda one: one.at)]


def _found(seen: tuple[Any, ...]) -> SortedRow:
    """The row of a request in a front-end's answer (frontend/request_metrics.py)."""
    at, address, port, session, op, path, size, together, ms, *more = seen
    xid, parts = more or (0, ())
    row = RequestRow(
        stamp(at), f"{address}:{port}", _hex(session), op, path, size, together, round(ms, 3),
        operations=_operations(parts),
    )  # fmt: skip
    return SortedRow(at, session, xid, row)


def _hex(session: int) -> str:
    return hex(session & (1 << 64) - 1)


def _operations(parts: Iterable[tuple[str, str]]) -> tuple[dict[str, str], ...]:
    return tuple({"op": op, "path": path} for op, path in parts)


def _with_log(
    found: list[SortedRow],
    answer: Mapping[str, Any],
    session: str | None,
    below: str | None,
    count: int,
) -> list[SortedRow]:
    """The requests with the zxids and results of writes, and the writes that only the log has.

    `answer`: of any front-end."""
    if "log_dir" not in answer:  # the server runs an older version
        return found
    log = newest(Path(answer["log_dir"]), answer["applied"], below)
    try:
        return _merged(found, log, session, below, count)
    except (OSError, apsw.Error) as error:
        click.echo(f"the transaction log cannot be read, so writes are missing: {error}", err=True)
        return found


def _merged(
    found: list[SortedRow],
    log: Iterable[Transaction],
    session: str | None,
    below: str | None,
    count: int,
) -> list[SortedRow]:
    """`log` has the newest first. It is read as far back as the requests reach; for a path or a
    session further, until `count` writes are found."""
    merged = list(found)
    places: dict[tuple[int, int], list[int]] = {}
    for place, one in enumerate(found):
        if one.row.op in WRITES:
            places.setdefault((one.session, one.xid), []).append(place)
    oldest = min((one.at for one in found), default=math.inf) - CLOCKS_S
    search = session is not None or below is not None
    only_logged: list[SortedRow] = []
    for txn in log:
        if txn.time_s < oldest and (not search or len(only_logged) >= count):
            break  # what is older would not be shown
        # Some clients count their xids from the beginning again after each reconnection.
        same = places.get((txn.session, txn.xid), ())
        place = min(same, key=lambda one: abs(found[one].at - txn.time_s), default=-1)
        if place >= 0 and abs(found[place].at - txn.time_s) < CLOCKS_S:
            places[txn.session, txn.xid].remove(place)
            merged[place] = replace(found[place], row=_ended(found[place].row, txn))
        elif search and txn.operations:
            logged = _only_logged(txn)
            if _wanted(logged.row, session, below):
                only_logged.append(logged)
    return merged + only_logged


def _ended(row: RequestRow, txn: Transaction) -> RequestRow:
    """The row of a write whose transaction is known."""
    operations = _operations(txn.operations) or row.operations
    path = row.path or (operations[0]["path"] if operations else "")
    result = code_name(txn.error) if txn.error else OK
    return replace(row, path=path, zxid=hex(txn.zxid), result=result, operations=operations)


def _only_logged(txn: Transaction) -> SortedRow:
    row = RequestRow(
        stamp(txn.time_s), "", _hex(txn.session), txn.label, "", txn.bytes, together=1, ms=0.0
    )
    return SortedRow(txn.time_s, txn.session, txn.xid, _ended(row, txn))


def _wanted(row: RequestRow, session: str | None, below: str | None) -> bool:
    if session is not None and row.session != session:
        return False
    return below is None or any(is_below(path, below) for path in _paths(row))


def _paths(row: RequestRow) -> Iterator[str]:
    yield row.path
    yield from (one["path"] for one in row.operations)


def _half_writes(found: list[SortedRow], count: int) -> list[SortedRow]:
    """The last `count` of them, of which at least half are writes, as far as there are so many: a
    znode that is read all the time was changed long before."""
    writes = [one for one in found if one.row.zxid][-((count + 1) // 2) :]
    others = [one for one in found if one not in writes]
    chosen = writes + others[max(0, len(others) - count + len(writes)) :]
    return sorted(chosen, key=lambda one: one.at)


def _with_path(row: RequestRow, below: str | None) -> RequestRow:
    """With the path that was asked for, or the first one below it, in front of the others."""
    if below is None:
        return row
    own = below.rstrip("/") or "/"
    paths = [path for path in _paths(row) if is_below(path, below)]
    return replace(row, path=own if own in paths else paths[0])


def _with_clients(folder: Path, found: list[SortedRow]) -> list[RequestRow]:
    """The rows, with the addresses of clients that the front-ends remember."""
    unknown = {one.session for one in found if not one.row.client and one.session}
    known: dict[int, tuple[str, int]] = {}
    if unknown:
        query = Statistics(clients=sorted(unknown))
        for answer in ask_at(folder, ("frontend",), query).values():
            known |= answer.get("clients", {})
    rows = []
    for one in found:
        client = one.row.client
        if not client and one.session in known:
            client = "{}:{}".format(*known[one.session])
        rows.append(replace(one.row, client=client))
    return rows


def _print(found: list[RequestRow]) -> None:
    from zkd.cli.tables import show

    titles = (
        "Time", "Client", "Session", "Op", "Path", "Bytes", "Together", "ms", "Zxid", "Result",
    )  # fmt: skip
    show(titles, map(_cells, found))


def _cells(row: RequestRow) -> tuple[object, ...]:
    more = len(row.operations) - 1
    path = f"{row.path} and {more} more" if more > 0 else row.path
    client = row.client or ("the server" if row.session == "0x0" else "not known here")
    part = next((one["op"] for one in row.operations if one["path"] == row.path), row.op)
    op = row.op if part == row.op else f"{row.op}: {part}"
    head = (row.time, client, row.session, op, path, row.bytes, row.together)
    return (*head, row.ms or "", row.zxid, row.result)
