"""The recent requests of a running server, merged with its transaction log.

Each front-end keeps all requests under light load, a sample under heavy load, and always all with
messageTracker.Enabled. The transaction log provides the result of a write. For a path or a session
the log is also searched, because it contains the writes of all members' clients.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base.bus.queries import Statistics
from zkd.base.jute.names import OP_LABELS, WRITE_OPS, op_name
from zkd.base.units import hexadecimal
from zkd.ops.diagnosis.transactions import Transaction, newest
from zkd.ops.local.processes import ask_at
from zkd.storage.treefile.schema import unsigned
from zkd.telemetry.logs.format import stamp
from zkd.tree.paths import is_below

WRITES: Final = frozenset(label for op, label in OP_LABELS.items() if op in WRITE_OPS)
CLOCKS_S: Final = 60.0
"""How far the times of a request and of its transaction may differ: two servers' clocks."""


@dataclass(frozen=True, slots=True)
class RequestRow:
    """One row of `zkd requests`.

    `op` is the label of the operation, and `operation` is its name. `together` counts the requests
    that arrived together and were answered in `ms`, which is 0 if only the log has the request.
    `zxid` and `result` are empty for a read, and for a write that the log no longer has.
    `operations` are the parts of a multi, the znodes that the end of a session deletes, or the one
    operation of another write. `path` is the path of one of these operations.
    """

    time: str
    client: str
    session: str
    op: str
    operation: str
    path: str
    bytes: int
    together: int
    ms: float
    zxid: str = ""
    result: str = ""
    operations: tuple[dict[str, str], ...] = ()


def _paths(row: RequestRow) -> list[str]:
    return [row.path, *(operation["path"] for operation in row.operations)]


@dataclass(frozen=True, slots=True)
class SortedRow:
    """A row with the values by which it is sorted, and matched with its transaction."""

    at: float
    session: int
    xid: int
    row: RequestRow


def last_requests(
    sockets: Path, count: int, session: int | None, below: str | None, warn: Callable[[str], None]
) -> list[RequestRow]:
    """Return the last `count` requests of the server with this socket directory, the oldest first.

    `session` and `below` select requests. `warn` is called if the log cannot be read. Raises
    OperatorError.
    """
    answers = ask_at(sockets, ("frontend",), Statistics(["requests"]))
    rows = _with_log(answers, session, below, count, warn)
    rows = [entry for entry in rows if _wanted(entry, session, below)]
    rows.sort(key=lambda entry: entry.at)
    if below is not None:
        rows = _half_writes(rows, count)
    return [_with_path(row, below) for row in _with_clients(sockets, rows[-count:])]


def rows_of(
    answers: Mapping[str, Mapping[str, Any]], warn: Callable[[str], None]
) -> list[RequestRow]:
    """Return all requests in the answers of front-ends, the oldest first."""
    entries = _with_log(answers, None, None, 0, warn)
    return [entry.row for entry in sorted(entries, key=lambda entry: entry.at)]


def _found(seen: tuple[Any, ...]) -> SortedRow:
    """Return the row of a request in a front-end's answer (frontend/request_metrics.py)."""
    at, address, port, session, op, path, size, together, ms, xid, parts = seen
    row = RequestRow(
        stamp(at), f"{address}:{port}", hexadecimal(session), op, op_name(op), path, size,
        together, round(ms, 3), operations=_operations(parts),
    )  # fmt: skip
    return SortedRow(at, session, xid, row)


def _operations(parts: Iterable[tuple[str, str]]) -> tuple[dict[str, str], ...]:
    return tuple({"op": op, "operation": op_name(op), "path": path} for op, path in parts)


def _with_log(
    answers: Mapping[str, Mapping[str, Any]],
    session: int | None,
    below: str | None,
    count: int,
    warn: Callable[[str], None],
) -> list[SortedRow]:
    """Return the requests in the answers with the zxids and results of writes, and the wanted
    writes that only the log has."""
    entries = [_found(seen) for answer in answers.values() for seen in answer["requests"]]
    answer = next(iter(answers.values()))
    applied = max(frontend["applied"] for frontend in answers.values())
    faults: list[str] = []
    log = newest(Path(answer["log_dir"]), applied, below, faults.append)
    try:
        entries = _merged(entries, log, session, below, count)
    except (OSError, apsw.Error, UnicodeDecodeError) as error:
        faults.append(str(error))
    if faults:
        warn(f"the transaction log cannot be read, so writes are missing: {faults[-1]}")
    return entries


def _merged(
    entries: list[SortedRow],
    log: Iterable[Transaction],
    session: int | None,
    below: str | None,
    count: int,
) -> list[SortedRow]:
    """Merge the requests with `log`, which has the newest transaction first. The log is read as far
    back as the requests reach. For a path or a session it is read until `count` writes are found.
    """
    merged = list(entries)
    places: dict[tuple[int, int], list[int]] = {}
    for place, entry in enumerate(entries):
        if entry.row.op in WRITES:
            places.setdefault((entry.session, entry.xid), []).append(place)
    oldest = min((entry.at for entry in entries), default=math.inf) - CLOCKS_S
    search = session is not None or below is not None
    only_logged: list[SortedRow] = []
    for txn in log:
        time_s, key = txn.header.time_ms / 1000, (txn.header.session, txn.header.cxid)
        if time_s < oldest and (not search or len(only_logged) >= count):
            break  # what is older would not be shown
        # Some clients count their xids from the beginning again after each reconnection.
        same = places.get(key, ())
        place = min(same, key=lambda index: abs(entries[index].at - time_s), default=-1)
        if place >= 0 and abs(entries[place].at - time_s) < CLOCKS_S:
            places[key].remove(place)
            merged[place] = replace(entries[place], row=_ended(entries[place].row, txn))
        elif search and txn.changes:
            logged = _only_logged(txn)
            if _wanted(logged, session, below):
                only_logged.append(logged)
    return merged + only_logged


def _ended(row: RequestRow, txn: Transaction) -> RequestRow:
    """Return the row of a write with what its transaction says."""
    parts = ((OP_LABELS[change.type], change.path) for change in txn.changes)
    operations = _operations(parts) or row.operations
    path = row.path or (operations[0]["path"] if operations else "")
    zxid = hex(txn.header.zxid)
    return replace(row, path=path, zxid=zxid, result=txn.result, operations=operations)


def _only_logged(txn: Transaction) -> SortedRow:
    """Return the row of a write that no front-end remembers."""
    header, at = txn.header, txn.header.time_ms / 1000
    row = RequestRow(stamp(at), "", hex(txn.session), txn.label, txn.op, "", txn.size, 1, 0.0)
    return SortedRow(at, header.session, header.cxid, _ended(row, txn))


def _wanted(entry: SortedRow, session: int | None, below: str | None) -> bool:
    if session is not None and unsigned(entry.session) != session:
        return False
    return below is None or any(is_below(path, below) for path in _paths(entry.row))


def _half_writes(entries: list[SortedRow], count: int) -> list[SortedRow]:
    """Return the last `count` rows, at least half of them writes if there are enough writes. A
    znode that is read all the time was changed long before its last reads."""
    writes = [entry for entry in entries if entry.row.zxid][-((count + 1) // 2) :]
    others = [entry for entry in entries if entry not in writes]
    chosen = writes + others[max(0, len(others) - count + len(writes)) :]
    return sorted(chosen, key=lambda entry: entry.at)


def _with_path(row: RequestRow, below: str | None) -> RequestRow:
    """Return the row with the path that was asked for, or with its first path below that."""
    if below is None:
        return row
    paths = [path for path in _paths(row) if is_below(path, below)]
    return replace(row, path=below if below in paths else paths[0])


def _with_clients(sockets: Path, entries: list[SortedRow]) -> list[RequestRow]:
    """Return the rows with the addresses of clients that the front-ends remember."""
    unknown = {entry.session for entry in entries if not entry.row.client and entry.session}
    known: dict[int, tuple[str, int]] = {}
    if unknown:
        query = Statistics(clients=sorted(unknown))
        for answer in ask_at(sockets, ("frontend",), query).values():
            known |= answer.get("clients", {})
    clients = {session: f"{host}:{port}" for session, (host, port) in known.items()}
    return [
        replace(entry.row, client=entry.row.client or clients.get(entry.session, ""))
        for entry in entries
    ]
