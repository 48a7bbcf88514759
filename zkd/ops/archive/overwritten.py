"""Leaves out of a replay the values that later transactions overwrite.

A setData carries all that it sets: the data, the version, the zxid and the time. The tree after two
of them is therefore the tree after the second one alone, whatever happens to the znode in between.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from zkd.base.jute.codec import int_
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import DIGEST_BYTES, HEADER_BYTES

HELD_BYTES: Final = 2 << 20
"""The transactions that wait to be overwritten. They suffice for 20,000 small znodes."""
_SET_DATA: Final = int_(Op.SET_DATA)
_PATH: Final = HEADER_BYTES + 4
"""The offset of a setData's path. The data's length, the data and the version follow it."""
_QUOTAS: Final = b"/zookeeper/quota"
"""A change of a quota decides which values are counted, so the earlier ones have to be applied."""


def without_overwritten(bodies: Iterable[bytes], *, keeps_digest: bool) -> Iterator[bytes]:
    """Yield transactions that lead to the same tree as `bodies`. With `keeps_digest`, they also
    lead to the same tree at the last transaction that carries a digest."""
    held: dict[bytes | int, bytes] = {}
    size = 0
    for number, body in enumerate(bodies):
        key: bytes | int = number
        if body.startswith(_SET_DATA, HEADER_BYTES - 4):
            end = _PATH + int.from_bytes(body[HEADER_BYTES:_PATH])
            data_bytes = max(0, int.from_bytes(body[end : end + 4], signed=True))
            if not keeps_digest or len(body) == end + 4 + data_bytes + 4 + DIGEST_BYTES:
                key = body[_PATH:end]
                size -= len(held.pop(key, b""))
        held[key] = body
        size += len(body)
        if size > HELD_BYTES or _QUOTAS in body:
            yield from held.values()
            held, size = {}, 0
    yield from held.values()
