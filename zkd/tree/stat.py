"""A znode's stat as the server stores it (a "raw" stat, 68 bytes), and as a client sees it.

In a raw stat, `cversion` counts only creates, and `ephemeralOwner` also marks containers and TTL
nodes. Source: `DataNode.copyStat` of Apache ZooKeeper.
"""

from __future__ import annotations

from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

from zkd.base.jute.codec import int_, wrap_int
from zkd.tree.ephemeral import NORMAL, kind
from zkd.tree.settings import TreeSettings

STAT_BYTES: Final = 68
CZXID: Final = 0
MZXID: Final = 8
CTIME: Final = 16
MTIME: Final = 24
VERSION: Final = 32
CVERSION: Final = 36
AVERSION: Final = 40
OWNER: Final = 44
DATA_LENGTH: Final = 52
NUM_CHILDREN: Final = 56
PZXID: Final = 60
"""The byte offset of pzxid in a stored stat."""


def owner(stat: bytes) -> int:
    """Return the stored ephemeralOwner, which also marks containers and TTL nodes."""
    return read_i64_be(stat, OWNER)


def num_children(stat: bytes) -> int:
    return read_i32_be(stat, NUM_CHILDREN)


def data_length(stat: bytes) -> int:
    return read_i32_be(stat, DATA_LENGTH)


def next_version(version: int) -> int:
    """Return `version` + 1, wrapping like Java's int and skipping -1, which means "any version"."""
    if version == 0x7FFFFFFF:
        return -0x80000000
    return version + 1 if version != -2 else 0


def of_new(zxid: int, time_ms: int, raw_owner: int, size: int) -> bytes:
    """Return the stored stat of a new node with `size` bytes of data."""
    out = BytesWriter()
    write_i64_be(out, zxid)
    write_i64_be(out, zxid)
    write_i64_be(out, time_ms)
    write_i64_be(out, time_ms)
    write_i64_be(out, 0)  # version, cversion
    write_i32_be(out, 0)
    write_i64_be(out, raw_owner)
    write_i32_be(out, size)
    write_i32_be(out, 0)
    write_i64_be(out, zxid)
    return out.getvalue()


def with_data(old: bytes, zxid: int, time_ms: int, version: int, size: int) -> bytes:
    """Return the stored stat `old` as a setData of `size` bytes changes it."""
    out = BytesWriter()
    write_i64_be(out, read_i64_be(old, CZXID))
    write_i64_be(out, zxid)
    write_i64_be(out, read_i64_be(old, CTIME))
    write_i64_be(out, time_ms)
    write_i32_be(out, version)
    write_i64_be(out, read_i64_be(old, CVERSION))  # and aversion
    write_i64_be(out, read_i64_be(old, OWNER))
    write_i32_be(out, size)
    write_i32_be(out, read_i32_be(old, NUM_CHILDREN))
    write_i64_be(out, read_i64_be(old, PZXID))
    return out.getvalue()


def with_data_length(old: bytes, size: int) -> bytes:
    """Return the stored stat with another dataLength; its versions and times stay."""
    return old[:DATA_LENGTH] + int_(size) + old[NUM_CHILDREN:]


def with_children(old: bytes, cversion: int, children: int, pzxid: int) -> bytes:
    """Return a parent's stored stat after the creation or deletion of a child."""
    out = BytesWriter()
    write_i64_be(out, read_i64_be(old, CZXID))
    write_i64_be(out, read_i64_be(old, MZXID))
    write_i64_be(out, read_i64_be(old, CTIME))
    write_i64_be(out, read_i64_be(old, MTIME))
    write_i32_be(out, read_i32_be(old, VERSION))
    write_i32_be(out, cversion)
    write_i32_be(out, read_i32_be(old, AVERSION))
    write_i64_be(out, read_i64_be(old, OWNER))
    write_i32_be(out, read_i32_be(old, DATA_LENGTH))
    write_i32_be(out, children)
    write_i64_be(out, pzxid)
    return out.getvalue()


def client_stat(stat: bytes, settings: TreeSettings) -> bytes:
    """Convert a stored stat to the encoded `Stat` that a client gets."""
    creates = read_i32_be(stat, CVERSION)
    children = read_i32_be(stat, NUM_CHILDREN)
    raw_owner = read_i64_be(stat, OWNER)
    if creates == 0 and children == 0 and raw_owner == 0:
        return stat
    shown = stat[OWNER:DATA_LENGTH]
    if kind(raw_owner, settings) != NORMAL:
        shown = b"\0" * 8
    cversion = int_(wrap_int(2 * int(creates) - int(children)))
    return stat[:CVERSION] + cversion + stat[AVERSION:OWNER] + shown + stat[DATA_LENGTH:]
