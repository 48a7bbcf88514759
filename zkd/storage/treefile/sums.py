"""The checksums of tree-N.db, which are verified on every read; SQLite's pages have none.

Data, stat and ACL each have their own checksum, so that a change of one need not read the others.
The stat's checksum covers the path, so a row is never mistaken for another. Adler-32 costs a third
of CRC-32, and detects every change of fewer than eight adjacent bits.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from zkd.base.checksums import adler32, crc32
from zkd.base.pieces import Data

SEALED: Final = (
    *("format", "id", "generation", "zxid", "digest", "node_count", "data_bytes"),
    "fuzzy_upto",  # only in a tree that came from another server
)
"""The keys of `meta` that its checksum covers."""


def sum_of(value: Data) -> int | None:
    """Return the checksum of a znode's data or ACL; None for NULL."""
    return None if value is None else adler32(value)


def stat_sum(path: str, stat: bytes) -> int:
    return adler32(path.encode() + stat)


def row(
    path: str, data: bytes | None, stat: bytes, acl: bytes | None
) -> tuple[int | None, int, int | None]:
    """Return the checksums of a znode's data, stat and ACL."""
    return sum_of(data), stat_sum(path, stat), sum_of(acl)


def intact(path: str, values: tuple[Any, ...]) -> bool:
    """Whether a row's data, stat and ACL match its three checksums. Values may have any type."""
    data, stat, acl, data_sum, stat_sum, acl_sum = values
    try:
        return bool(
            stat_sum == adler32(path.encode() + stat)
            and data_sum == (None if data is None else adler32(data))
            and acl_sum == (None if acl is None else adler32(acl))
        )
    except TypeError:
        return False


def session_sum(session: object, timeout: object) -> int:
    """Return the checksum of a session's row. Damaged values may have any type."""
    return crc32(repr((session, timeout)).encode())


def meta_sum(values: Mapping[str, object]) -> int:
    """Return the checksum of a tree file's `meta` table, over the values that readers rely on."""
    return crc32(repr([values[key] for key in SEALED if key in values]).encode())
