"""The rows of the table of callers, how they are merged, and which a full table keeps. Pure.

The table takes 1/128 of `memory.budget`, and at most 4 MiB. When it is full, the logins and
addresses with the most rows lose some, and all `digest` names count as one login. A flood therefore
displaces mostly itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from typing import Final, NamedTuple

ROW_BYTES: Final = 800
"""The memory of a row without its characters, also while the table is being reduced."""
KEPT_SHARE: Final = 0.75
"""A full table is reduced to this part of its bound, so that a flood rarely makes it sort."""
REFRESH_MS: Final = 60_000
"""The interval at which a front-end reports its connected callers again."""
REGULAR_MS: Final = 7 * 86_400_000
"""A caller that has returned or stayed outranks single visits for a week, as a weekly job needs."""


class CallerRow(NamedTuple):
    """One login from one address. The first five fields are the key. Texts are not escaped."""

    address: str
    """The client's IP address, without a port."""
    scheme: str = ""
    """Empty for a connection without a login, like `user`."""
    user: str = ""
    credential: str = ""
    """Which password a SASL login has used."""
    issuer: str = ""
    """The trusted CA of the client's certificate (zkd/config/tls/anchors.py)."""
    first_seen_ms: int = 0
    last_seen_ms: int = 0
    connections: int = 0
    """The number of connections so far."""
    connected: int = 0
    """The number of present connections. Only front-ends know it, so a stored row has 0."""
    session: int = 0
    """The last session, signed; 0 if the caller has only sent four-letter words."""
    refusal: str = ""
    """What a trial would have refused last, such as "login" or "getData /shop"."""
    refused_ms: int = 0

    def merged(self, other: CallerRow) -> CallerRow:
        """Return the sum of two rows with the same key."""
        seen = other if other.last_seen_ms >= self.last_seen_ms else self
        refused = other if other.refused_ms >= self.refused_ms else self
        return CallerRow(
            *self[:5], min(self.first_seen_ms, other.first_seen_ms), seen.last_seen_ms,
            self.connections + other.connections, self.connected + other.connected,
            seen.session or self.session, refused.refusal, refused.refused_ms,
        )  # fmt: skip


class CallerTable:
    """Rows by their keys, within a bound in bytes."""

    def __init__(self, bound: float = float("inf"), dropped_until_ms: int = 0) -> None:
        self.bound = bound
        self.dropped_until_ms = dropped_until_ms
        """A caller that was last seen at or before this time may be missing; 0 if none is."""
        self.rows: dict[Hashable, CallerRow] = {}
        self._bytes = 0

    def add(self, rows: Iterable[CallerRow]) -> None:
        """Merge rows into the table."""
        for row in rows:
            key = row[:5]
            known = self.rows.get(key)
            self.rows[key] = total = row if known is None else known.merged(row)
            self._bytes += size_of(total) - (0 if known is None else size_of(known))
            if self._bytes > self.bound:
                self._reduce()

    def forget_refusals(self, until_ms: int) -> None:
        """Clear the refusals up to a time."""
        for key, row in self.rows.items():
            if 0 < row.refused_ms <= until_ms:
                self.rows[key] = row._replace(refusal="", refused_ms=0)
        self._bytes = sum(map(size_of, self.rows.values()))

    def _reduce(self) -> None:
        """Drop rows so that a flood displaces mostly itself. Connected callers come first. Then the
        logins take turns, within a login its addresses do, and the more recent caller wins. All
        single visits of a login share one turn against each address of its regular callers."""
        ranked = sorted(self.rows.values(), key=_worth, reverse=True)
        now_ms = max(row.last_seen_ms for row in ranked)
        ranked = _in_turns(ranked, lambda row: (row.address, _login(row)))
        ranked = _in_turns(ranked, lambda row: (_regular_address(row, now_ms), _login(row)))
        ranked = _in_turns(ranked, _login)
        ranked.sort(key=lambda row: not row.connected)
        self.rows, self._bytes = {}, 0
        for row in ranked:
            if self._bytes < self.bound * KEPT_SHARE:
                self.rows[row[:5]] = row
                self._bytes += size_of(row)
            else:
                self.dropped_until_ms = max(self.dropped_until_ms, row.last_seen_ms)


def size_of(row: CallerRow) -> int:
    """Return an upper bound of a row's bytes, in memory and as JSON. JSON takes two bytes for a
    quotation mark, and twelve for an emoji."""
    text = "".join((*row[:5], row.refusal))
    return ROW_BYTES + len(text) * (2 if text.isascii() and text.isprintable() else 12)


def _worth(row: CallerRow) -> int:
    is_regular = row.connections > 1 or row.last_seen_ms - row.first_seen_ms >= REFRESH_MS
    return row.last_seen_ms + is_regular * REGULAR_MS


def _regular_address(row: CallerRow, now_ms: int) -> str | None:
    """Return the address of a caller that still outranks a single visit of the present."""
    return row.address if _worth(row) > now_ms else None


def _login(row: CallerRow) -> Hashable:
    """Return what a client cannot make up. All digest names count as one login."""
    return (row.scheme, row.issuer) if row.scheme == "digest" else row[1:5]


def _in_turns(rows: list[CallerRow], group_of: Callable[[CallerRow], Hashable]) -> list[CallerRow]:
    """Return the first row of each group, then the second row of each group, and so on."""
    counts: Counter[Hashable] = Counter()

    def place(row: CallerRow) -> int:
        counts[group := group_of(row)] += 1
        return counts[group]

    return sorted(rows, key=place)
