"""Digests of nodes and of the tree.

A node's digest is CRC32 over path, data and nine fields of the raw stat; the tree's is the sum of
its nodes' modulo 2**64. Nodes below /zookeeper/ are left out; the root's path counts as empty.
Source: `DigestCalculator.java`, `AdHash.java`; docs/development/storage-formats.md 2.
"""

from __future__ import annotations

from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

from zkd.base.checksums import crc32
from zkd.tree.paths import SYSTEM_PREFIX
from zkd.tree.stat import AVERSION, CTIME, CZXID, MTIME, MZXID, OWNER, PZXID, VERSION

MASK: Final = 0xFFFFFFFFFFFFFFFF


def wrapped(total: int) -> int:
    """Return a sum of digests modulo 2**64. A sum in range skips the slow big-integer operation."""
    return total if 0 <= total < 1 << 61 else total & MASK


def path_data_crc(path: str, data: bytes | None) -> int:
    """Return the CRC-32 of a znode's path and data, which `stat_digest` extends to its digest."""
    crc = 0 if path == "/" else crc32(path.encode())
    return crc32(data, crc) if data else crc


def stat_digest(stat: bytes, pcrc: int) -> int:
    """Return a node's digest from its stored stat and `pcrc`, the CRC-32 of its path and data."""
    out = BytesWriter()
    write_i64_be(out, read_i64_be(stat, CZXID))
    write_i64_be(out, read_i64_be(stat, MZXID))
    write_i64_be(out, read_i64_be(stat, PZXID))
    write_i64_be(out, read_i64_be(stat, CTIME))
    write_i64_be(out, read_i64_be(stat, MTIME))
    write_i64_be(out, read_i64_be(stat, VERSION))  # and cversion
    write_i64_be(out, read_i64_be(stat, AVERSION))  # and half of ephemeralOwner
    write_i32_be(out, read_i32_be(stat, OWNER + 4))
    return crc32(out.getvalue(), pcrc)


def node_digest(path: str, data: bytes | None, stat: bytes) -> int:
    """Return what a node adds to the tree's digest; 0 below /zookeeper/."""
    if path.startswith(SYSTEM_PREFIX):
        return 0
    return stat_digest(stat, path_data_crc(path, data))
