"""The checksums of tree-N.db, which are verified on every read.

    data_sum = sum_of(data)    stat_sum = sum_of(path, stat)    acl_sum = sum_of(acl)

One sum a column, because most changes of a node write the stat alone, or data and stat: a sum over
the row would have to read the rest first. The path goes into the stat's, so that a row is never
taken for another one's. An absent value (data None, the ACL open to all) has no sum.

Adler-32, not CRC-32: it costs a third (60 ns for 100 bytes) on the way of every flushed row, and
finds every change of fewer than eight neighbouring bits; SQLite's pages have no checksum at all.
`meta` has one sum over what readers rely on, the table of sessions one a row.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from zkd.base.checksums import adler32, crc32

SEALED: Final = (
    *("format", "id", "generation", "zxid", "digest", "node_count", "data_bytes"),
    "fuzzy_upto",  # only in a tree that came from another server
)


def sum_of(value: bytes | None) -> int | None:
    """The checksum of data or of an ACL."""
    return None if value is None else adler32(value)


def stat_sum(path: str, stat: bytes) -> int:
    """The checksum of a stat in the row of `path`."""
    return adler32(stat, adler32(path.encode()))


def row(
    path: str, data: bytes | None, stat: bytes, acl: bytes | None
) -> tuple[int | None, int, int | None]:
    """The three sums of a whole row, in the order of the columns."""
    return sum_of(data), stat_sum(path, stat), sum_of(acl)


def intact(path: str, values: tuple[object, ...]) -> bool:
    """Whether (data, stat, acl, data_sum, stat_sum, acl_sum) agree; values of any type."""
    data, stat, acl, data_sum, stat_sum, acl_sum = values
    try:
        return (
            stat_sum == adler32(stat, adler32(path.encode()))
            and data_sum == (None if data is None else adler32(data))
            and acl_sum == (None if acl is None else adler32(acl))
        )
    except TypeError:
        return False


def session_sum(session: object, timeout: object) -> int:
    """The checksum of a row of the table of sessions; values of any type."""
    return crc32(repr((session, timeout)).encode())


def meta_sum(values: Mapping[str, object]) -> int:
    """The checksum of a tree's meta values."""
    return crc32(repr([values[key] for key in SEALED if key in values]).encode())
