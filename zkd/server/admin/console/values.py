"""Znodes, zxids and data as the console's API shows them. Pure."""

from __future__ import annotations

import base64
import zlib
from bisect import bisect_left, bisect_right
from compression import zstd
from itertools import accumulate
from typing import Any, Final

from zkd.base.jute.codec import long_at
from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal
from zkd.tree import ephemeral
from zkd.tree import stat as stats
from zkd.tree.settings import TreeSettings

Json = dict[str, Any]

GZIP_MAGIC: Final = b"\x1f\x8b"
ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"
ZLIB_HEADERS: Final = (b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda")
ZSTD_OPTIONS: Final[dict[int, int]] = {zstd.DecompressionParameter.window_log_max: 24}
"""A frame that needs more than 16 MiB of memory is not decompressed."""
SEARCHED_BYTES: Final = 256 << 10
BEFORE_CHARS: Final = 16
AFTER_CHARS: Final = 80


def kind_of(stat: bytes, settings: TreeSettings) -> str:
    """Return the name of the kind of a znode with this raw stat."""
    return ephemeral.KIND_NAMES[ephemeral.kind(stats.owner(stat), settings)]


def stat_fields(stat: Stat) -> Json:
    """The fields of a stat as clients see it."""
    return {
        "czxid": hexadecimal(stat.czxid),
        "mzxid": hexadecimal(stat.mzxid),
        "pzxid": hexadecimal(stat.pzxid),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeral_owner": hexadecimal(stat.ephemeralOwner) if stat.ephemeralOwner else None,
        "data_length": stat.dataLength,
        "num_children": stat.numChildren,
    }


def owner_of(stat: bytes, settings: TreeSettings) -> str | None:
    """The session that owns the znode with this raw stat; None unless the znode is ephemeral."""
    owner = stats.owner(stat)
    return hexadecimal(owner) if ephemeral.kind(owner, settings) == ephemeral.NORMAL else None


def summary(stat: bytes | None, settings: TreeSettings) -> Json:
    """Return the fields that lists show beside a znode's name. `stat` is None if the caller may not
    read the znode."""
    return {
        "children": stat and stats.num_children(stat),
        "data_length": stat and stats.data_length(stat),
        "kind": stat and kind_of(stat, settings),
        "mtime": stat and long_at(stat, stats.MTIME),
        "ephemeral_owner": stat and owner_of(stat, settings),
        "readable": stat is not None,
    }


def excerpt(data: bytes, wanted: str) -> Json | None:
    """The first occurrence of a case-folded text in data, with the characters around it; None if
    there is none. Compressed data are searched as far as the console shows them."""
    unpacked = _unpacked(data, SEARCHED_BYTES)
    text = (unpacked[1] if unpacked else data).decode(errors="replace")
    folded = text.casefold()
    start = folded.find(wanted)
    if start < 0:
        return None
    end = start + len(wanted)
    if len(folded) != len(text):  # a character such as "ß" is folded into several
        ends = list(accumulate(len(char.casefold()) for char in text[:end]))
        start, end = bisect_right(ends, start), bisect_left(ends, end) + 1
    first = max(0, start - BEFORE_CHARS)
    return {"text": text[first : end + AFTER_CHARS], "start": start - first, "end": end - first}


def data_fields(data: bytes | None, limit: int) -> Json:
    """The fields `data`, `truncated` and `decompressed`, with at most `limit` bytes in each."""
    if data is None:
        return {"data": None, "truncated": False, "decompressed": None}
    return _cut(data, limit) | {"decompressed": _decompressed(data, limit)}


def _cut(data: bytes, limit: int) -> Json:
    return {"data": base64.b64encode(data[:limit]).decode(), "truncated": len(data) > limit}


def _decompressed(data: bytes, limit: int) -> Json | None:
    """The beginning of the content of compressed data; None for other data and damaged ones."""
    if (unpacked := _unpacked(data, limit)) is None:
        return None
    name, content, is_cut = unpacked
    return {"format": name} | _cut(content, limit) | {"truncated": is_cut}


def _unpacked(data: bytes, limit: int) -> tuple[str, bytes, bool] | None:
    """The format of compressed data, up to `limit` + 1 bytes of content, and whether it is cut."""
    decompressor: Any
    if data.startswith(ZSTD_MAGIC):
        name, decompressor = "zstd", zstd.ZstdDecompressor(options=ZSTD_OPTIONS)
    elif data.startswith(GZIP_MAGIC):
        name, decompressor = "gzip", zlib.decompressobj(zlib.MAX_WBITS | 16)
    elif data.startswith(ZLIB_HEADERS):
        name, decompressor = "zlib", zlib.decompressobj()
    else:
        return None
    try:
        content = decompressor.decompress(data, limit + 1)
    except zlib.error, zstd.ZstdError:
        return None
    if not decompressor.eof and len(content) <= limit:
        return None
    return name, content, len(content) > limit or bool(decompressor.unused_data)
