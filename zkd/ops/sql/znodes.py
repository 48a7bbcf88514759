"""The view `znodes`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from struct import Struct
from typing import Final

from zkd.ops.client.text import permissions
from zkd.ops.sql.conditions import Condition, equal_number, equal_text, prefix
from zkd.ops.sql.tables import BLOB, HEX, INTEGER, TEXT, TIME, Column, View, text_of, time_of
from zkd.ops.sql.tree import TreeIndex, Znode
from zkd.tree import acl as acls
from zkd.tree import ephemeral
from zkd.tree import stat as stats
from zkd.tree.settings import TreeSettings

NAME: Final = "znodes"
_INT: Final = Struct(">i")
_LONG: Final = Struct(">q")


def view(settings: TreeSettings) -> View:
    """Return the view with its columns. `settings` say which owners are sessions."""

    def kind(row: Znode) -> int:
        return ephemeral.kind(stats.owner(row[3]), settings)

    def owner(row: Znode) -> int | None:
        return stats.owner(row[3]) if kind(row) == ephemeral.NORMAL else None

    def ttl_ms(row: Znode) -> int | None:
        return ephemeral.ttl_ms(stats.owner(row[3])) if kind(row) == ephemeral.TTL else None

    def cversion(row: Znode) -> int:
        return int(_INT.unpack_from(stats.client_stat(row[3], settings), stats.CVERSION)[0])

    ctime, mtime = _field(_LONG, stats.CTIME), _field(_LONG, stats.MTIME)
    columns = [
        Column("path", TEXT, "the whole path", lambda row: f"{row[0]}/{row[1]}", 1),
        Column("parent", TEXT, "the parent's path; NULL for the root", _parent, 100),
        Column("name", TEXT, "the last part of the path", lambda row: row[1]),
        Column("depth", INTEGER, "0 for the root, 1 for its children", _depth),
        Column("data", BLOB, "the data; NULL if the znode has none", lambda row: row[2]),
        Column("text", TEXT, "the data if it is UTF-8, else NULL", lambda row: text_of(row[2])),
        Column("size", INTEGER, "bytes of data (dataLength)", _field(_INT, stats.DATA_LENGTH)),
        Column(
            "kind",
            TEXT,
            "persistent, ephemeral, container or ttl",
            lambda r: ephemeral.KIND_NAMES[kind(r)],
            choices=tuple(ephemeral.KIND_NAMES.values()),
        ),
        Column("ephemeral_owner", HEX, "the session of an ephemeral, else NULL", owner, 10),
        Column("ttl_ms", INTEGER, "the time to live of a TTL znode, else NULL", ttl_ms),
        Column("num_children", INTEGER, "number of children", _field(_INT, stats.NUM_CHILDREN)),
        Column("version", INTEGER, "number of changes of the data", _field(_INT, stats.VERSION)),
        Column("cversion", INTEGER, "number of changes of the list of children", cversion),
        Column("aversion", INTEGER, "number of changes of the ACL", _field(_INT, stats.AVERSION)),
        Column("czxid", HEX, "the zxid that created it", _field(_LONG, stats.CZXID)),
        Column("mzxid", HEX, "the zxid that last set its data", _field(_LONG, stats.MZXID)),
        Column("pzxid", HEX, "the zxid that last changed its children", _field(_LONG, stats.PZXID)),
        Column("ctime", INTEGER, "when it was created, in ms since 1970", ctime),
        Column("mtime", INTEGER, "when its data was last set, in ms since 1970", mtime),
        Column("created", TIME, "ctime as text", lambda row: time_of(ctime(row))),
        Column("modified", TIME, "mtime as text", lambda row: time_of(mtime(row))),
        Column("acl", TEXT, "SCHEME:ID:PERMISSIONS, separated by commas", lambda r: _acl(r[4])),
    ]
    return View(NAME, "One row for each znode.", columns, "path", 1e6)


def rows(tree: TreeIndex, conditions: Sequence[Condition], used: frozenset[str]) -> Iterator[Znode]:
    """At least the znodes that meet the conditions."""
    data = not used.isdisjoint(("data", "text"))
    if (path := equal_text(conditions, "path")) is not None:
        return tree.at(path, data=data)
    if (session := equal_number(conditions, "ephemeral_owner")) is not None:
        return tree.owned_by(session, data=data)
    if (parent := equal_text(conditions, "parent")) is not None:
        return tree.children(parent, data=data)
    beginning = max(prefix(conditions, "path"), prefix(conditions, "parent"), key=len)
    return tree.beginning(beginning, data=data)


def _field(form: Struct, at: int) -> Callable[[Znode], int]:
    return lambda row: int(form.unpack_from(row[3], at)[0])


def _parent(row: Znode) -> str | None:
    return (row[0] or "/") if row[1] else None


def _depth(row: Znode) -> int:
    return row[0].count("/") + 1 if row[1] else 0


@lru_cache(maxsize=64)
def _acl(raw: bytes | None) -> str:
    entries = acls.parse(raw)
    return ",".join(f"{scheme}:{name or ''}:{permissions(bits)}" for bits, scheme, name in entries)
