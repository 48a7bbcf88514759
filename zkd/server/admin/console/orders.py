"""The orders in which the console lists children. Pure.

A cursor has the rank and the name of the last child of a page, so the next page neither repeats nor
skips an unchanged child. Children that the caller may not read have no time and no size. They come
last in both directions, so that their place reveals nothing.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkd.base.jute.codec import long_at
from zkd.server.admin.console.errors import ApiError
from zkd.tree import stat as stats

RANKS: Final[dict[str, Callable[[bytes], int]]] = {
    "time": lambda stat: (long_at(stat, stats.MTIME) << 64) + long_at(stat, stats.MZXID),
    "size": stats.data_length,
}
"""The number by which an order compares raw stats. The zxid orders changes of one millisecond."""
FIELDS: Final = ("name", "number", *RANKS)
_DIGITS: Final = re.compile(r"[0-9]+")
_CURSOR: Final = re.compile(r"(-?[0-9]{1,40})?/(.+)", re.DOTALL)


class Child(NamedTuple):
    """A child with its raw stat, which is None if the caller may not read the child."""

    name: str
    stat: bytes | None


def natural(name: str) -> str:
    """A text that sorts as the name does if each run of digits counts as one number."""

    def number(found: re.Match[str]) -> str:
        digits = found[0].lstrip("0")
        return f"{len(digits):08}{digits}"

    return _DIGITS.sub(number, name)


class Order(NamedTuple):
    """One of FIELDS, and a direction."""

    field: str = "name"
    descending: bool = False

    @classmethod
    def parse(cls, text: str) -> Order:
        """The order that the argument `sort` names. Raises ApiError."""
        field = text.removeprefix("-") if text else "name"
        if field not in FIELDS:
            choices = ", ".join(FIELDS)
            raise ApiError("bad_request", f"`sort` must be one of {choices}; `-` reverses it.")
        return cls(field, text.startswith("-"))

    def page(
        self, children: Iterable[Child], cursor: str, limit: int
    ) -> tuple[list[Child], str | None]:
        """The children that follow a cursor, and the next cursor. Raises ApiError."""
        keyed = ((self._key(self._rank(one), one.name), one) for one in children)
        if cursor:
            last = self._key(*self._place(cursor))
            keyed = (one for one in keyed if (one[0] < last if self.descending else one[0] > last))
        first = heapq.nlargest if self.descending else heapq.nsmallest
        found = [child for _, child in first(limit + 1, keyed)]
        return found[:limit], self._cursor(found[limit - 1]) if len(found) > limit else None

    def _rank(self, child: Child) -> int | None:
        rank = RANKS.get(self.field)
        return None if rank is None or child.stat is None else rank(child.stat)

    def _key(self, rank: int | None, name: str) -> tuple[bool, int, str, str]:
        text = name if self.field == "name" else natural(name)
        return (rank is None) != self.descending, rank or 0, text, name

    def _cursor(self, child: Child) -> str:
        if self.field not in RANKS:
            return child.name
        rank = self._rank(child)
        return f"{'' if rank is None else rank}/{child.name}"

    def _place(self, cursor: str) -> tuple[int | None, str]:
        if self.field not in RANKS:
            return None, cursor
        if (found := _CURSOR.fullmatch(cursor)) is None:
            raise ApiError("bad_request", "`cursor` must be the `next` of a page in this order.")
        return int(found[1]) if found[1] else None, found[2]
