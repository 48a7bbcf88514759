"""Placeholders, which stand in memory for the values that a history omits (history.omit).

A placeholder is a random mark and the size of the value. The mark never leaves the process, so a
client cannot write a value that is taken for a placeholder. Files have their own marks:
docs/development/storage-formats.md, "Omitted values".
"""

from __future__ import annotations

import os
from typing import Final

MARK: Final = os.urandom(16)


def placeholder(size: int) -> bytes:
    """Return what stands for a value of `size` bytes."""
    return MARK + size.to_bytes(4, "big")


def omitted_size(data: bytes | None) -> int | None:
    """Return the size of the value that a placeholder stands for; None for any other data."""
    if data is None or not data.startswith(MARK):
        return None
    return int.from_bytes(data[len(MARK) :], "big")


def is_omitted(data: bytes | None) -> bool:
    """Return whether data is a placeholder."""
    return omitted_size(data) is not None


def size_of(data: bytes | None) -> int:
    """Return the size of a value, also of an omitted value."""
    return omitted_size(data) or len(data or b"")
