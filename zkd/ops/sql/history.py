"""The view `history`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from zkd.base.jute.changes import CLOSED, EXPIRED, MULTI, REAPED
from zkd.config import Config
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import ArchiveHistory, Moment
from zkd.ops.local.authors import with_authors
from zkd.ops.sql.conditions import Condition, bounds, equal_text, in_ms, prefix
from zkd.ops.sql.tables import BLOB, HEX, INTEGER, TEXT, TIME, Column, View, text_of, time_of
from zkd.storage.treefile.schema import signed


class Row(NamedTuple):
    """A change, and its number among the changes of its znode in its transaction."""

    change: HistoryEntry
    step: int


def _address(row: Row) -> str | None:
    return None if row.change.caller is None else row.change.caller.address


def _identity(row: Row) -> str | None:
    return None if row.change.caller is None else row.change.caller.identity or None


def _session(row: Row) -> int | None:
    return signed(row.change.session) or None


def _data(row: Row) -> bytes | None:
    return None if row.change.omitted else row.change.data


VIEW: Final = View(
    "history",
    "One row for each change of a znode, as far back as the history reaches.",
    [
        Column("time", TIME, "when it was made", lambda row: time_of(row.change.time_ms), 1e6),
        Column(
            "time_ms", INTEGER, "the same in ms since 1970", lambda row: row.change.time_ms, 1e6
        ),
        Column("zxid", HEX, "its transaction", lambda row: row.change.zxid, 1e6),
        Column(
            "op",
            TEXT,
            "create, delete, setData, setAcl or reconfig",
            lambda row: row.change.op,
            choices=("create", "delete", "setData", "setAcl", "reconfig"),
        ),
        Column("path", TEXT, "the znode", lambda row: row.change.path, 1e7),
        Column("step", INTEGER, "1, or more if a multi changed it again", lambda row: row.step),
        Column(
            "cause",
            TEXT,
            "multi, session closed, session expired, container or TTL; else NULL",
            lambda row: row.change.cause or None,
            choices=(MULTI, CLOSED, EXPIRED, REAPED),
        ),
        Column("session", HEX, "the session; NULL for the server itself", _session),
        Column("address", TEXT, "HOST:PORT of the client, if it is known", _address),
        Column("identity", TEXT, "the client's logins, if any are known", _identity),
        Column(
            "version", INTEGER, "the new version of data or ACL", lambda row: row.change.version
        ),
        Column("size", INTEGER, "bytes of the new data", lambda row: row.change.size),
        Column("data", BLOB, "the new data", _data),
        Column("text", TEXT, "the new data if it is UTF-8", lambda row: text_of(_data(row))),
        Column(
            "omitted",
            INTEGER,
            "1 if history.omit left out the data; data and text are then NULL",
            lambda row: int(row.change.omitted),
        ),
    ],
    "zxid, time_ms, path, step",
    1e8,
)
"""The view's columns. Their costs are high because every search reads whole files, so the view
should come first in a join."""


def rows(
    history: ArchiveHistory,
    server: Config | None,
    late: set[str],
    conditions: Sequence[Condition],
    used: frozenset[str],
) -> Iterator[Row]:
    """At least the changes that meet the conditions, the oldest first. `server` is asked for
    missing authors; it is None for a backup. All searches of a command share `late`."""
    zxids = bounds(conditions, "zxid")
    times = bounds([*conditions, *in_ms(conditions, "time", "time_ms")], "time_ms")
    since, until = map(Moment, zxids, times, strict=False)
    path = equal_text(conditions, "path")
    top = prefix(conditions, "path").rpartition("/")[0] or "/"
    steps: Counter[str] = Counter()
    zxid = None
    changes: Iterable[HistoryEntry]
    changes = history.changes(path or top, recursive=not path, since=since, until=until)
    if server is not None and used & {"address", "identity"}:
        changes = with_authors(changes, server, late)
    for change in changes:
        if change.zxid != zxid:
            zxid = change.zxid
            steps.clear()
        steps[change.path] += 1
        yield Row(change, steps[change.path])
