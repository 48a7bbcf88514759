"""Names the users of connections, and filters, sorts and pages the connections. Pure.

A connection is a row of zkd/server/frontend/reporting/console.py. Each member cuts a page out of
its own rows, and the member that was asked cuts the final page out of these pages. A page begins
after a position and not at an offset, so no member sends more rows than one page has.
"""

from __future__ import annotations

import heapq
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkd.base.units import hexadecimal
from zkd.tree.acl import UNDECIDED

Connection = dict[str, Any]
Position = tuple[float | str, int, int]
"""The value by which a row is sorted, its session as an unsigned number, and its server."""

KEY_CHARS_MAX: Final = 100
"""Texts are sorted by this many characters, because a position becomes a part of a URL."""
NO_LOGINS: Final = frozenset({"ip", "super", UNDECIDED})
"""The schemes of the identities that name no user."""


def user_in(names: Iterable[tuple[str, str]]) -> str | None:
    """The users among the schemes and names of a client's identities, separated by commas."""
    users = (name for scheme, name in names if scheme not in NO_LOGINS)
    return ",".join(users) or None


def _by_address(row: Connection) -> str:
    """A text that sorts addresses and ports by their numbers, and IPv4 before IPv6."""
    host, _, port = row["address"].rpartition(":")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        packed = socket.inet_pton(family, host.strip("[]").partition("%")[0])
    except OSError:
        return str(row["address"])[:KEY_CHARS_MAX]
    return f"{packed.hex():0>32}{port:0>5}"


TEXT_ORDERS: Final[Mapping[str, Callable[[Connection], str]]] = {
    "address": _by_address,
    "user": lambda row: (row["user"] or "")[:KEY_CHARS_MAX].casefold(),
}
ORDERS: Final = (
    "id", "server", *TEXT_ORDERS, "ephemerals", "watches", "received", "latency_ms",
    "established_ms",
)  # fmt: skip
"""The fields by which connections can be sorted."""


class Paging(NamedTuple):
    """The first `limit` rows after a position. `text` is a part of an ID, an address or a user."""

    limit: int
    text: str = ""
    order: str = "id"
    descending: bool = False
    after: Sequence[Any] | None = None

    def position(self, row: Connection) -> Position:
        """The position of a row in this order."""
        as_text = TEXT_ORDERS.get(self.order)
        value = as_text(row) if as_text else row.get(self.order, 0)
        return value, row["session"] % (1 << 64), row["server"]

    def is_position(self, value: object) -> bool:
        """Whether a JSON value can be compared with the positions of this order."""
        first = (str,) if self.order in TEXT_ORDERS else (int, float)
        if not isinstance(value, list) or len(value) != 3:
            return False
        return type(value[0]) in first and type(value[1]) is type(value[2]) is int

    def matching(self, rows: Sequence[Connection]) -> Sequence[Connection]:
        """The rows that contain the text, in any letter case."""
        wanted = self.text.casefold()
        return [row for row in rows if wanted in _searched(row)] if wanted else rows

    def cut(self, rows: Iterable[Connection]) -> tuple[list[Connection], bool]:
        """The page among these rows, and whether more rows follow it."""
        placed: list[tuple[Any, int, Connection]] = [
            (self.position(row), number, row) for number, row in enumerate(rows)
        ]
        if self.after is not None:
            after = tuple(self.after)
            placed = [
                one for one in placed if (one[0] < after if self.descending else one[0] > after)
            ]
        first = (heapq.nlargest if self.descending else heapq.nsmallest)(self.limit, placed)
        return [row for *_, row in first], len(placed) > self.limit


def _searched(row: Connection) -> str:
    return f"{hexadecimal(row['session'])} {row['address']} {row['user'] or ''}".casefold()
