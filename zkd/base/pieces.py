"""Keeps large values from being copied while messages are taken apart and put together.

A large value that is cut from a request or a transaction is a view of it. A message that contains
the value is a list of pieces, which are copied only into shared memory or into a socket.
"""

from __future__ import annotations

from typing import Any, Final

PIECE_BYTES: Final = 8 << 10
"""The size from which a reference to a value is cheaper than a copy."""

Data = bytes | memoryview | None
"""The data of a znode. It is a view only in the peer and in storage."""


class Pieces:
    """A byte string that consists of other byte strings and of views."""

    def __init__(self, pieces: list[Any]) -> None:
        self.pieces = pieces
        self.size = 0
        for piece in pieces:
            self.size += len(piece)

    def __len__(self) -> int:
        return self.size


Encoded = bytes | Pieces
"""An encoded message, or several packets."""


def joined(encoded: Encoded) -> bytes:
    """Return the bytes in one piece. All holders of `encoded` share that copy."""
    if isinstance(encoded, bytes):
        return encoded
    whole = b"".join(encoded.pieces)
    encoded.pieces = [whole]
    return whole


def part_of(whole: bytes, start: int, end: int) -> bytes | memoryview:
    """Return `whole[start:end]`. A view keeps all of `whole` in memory, so the result is a view
    only if it is large, and if the rest is short."""
    size = end - start
    if size < PIECE_BYTES or len(whole) - size > size // 8:
        return whole[start:end]
    return memoryview(whole)[start:end]


def copied(data: Data) -> bytes | None:
    """Return a znode's data, with a copy in place of a view."""
    return bytes(data) if isinstance(data, memoryview) else data
