"""The b-tree pages and records of SQLite's "Database File Format", in its terms. Pure.

This is the only decoder of that format. A malformed page raises ValueError or IndexError, but not
every defect does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from librt.strings import read_i16_be, read_i32_be

if TYPE_CHECKING:
    from mypy_extensions import i64

FILE_HEADER_BYTES: Final = 100
INDEX_INTERIOR: Final = 2
TABLE_INTERIOR: Final = 5
INDEX_LEAF: Final = 10
TABLE_LEAF: Final = 13
FIRST_FREE_BLOCK: Final = 1
CELL_COUNT: Final = 3
CONTENT_START: Final = 5
FRAGMENT_BYTES: Final = 7
RIGHT_CHILD: Final = 8
"""The offsets of fields in a page's header."""
LINK_BYTES: Final = 4
"""The size of the page number that begins an interior cell or an overflow page."""
_INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8, 8: 0, 9: 0}
"""The size of each serial type of an integer. The types 8 and 9 are the values 0 and 1."""


def require(condition: bool) -> None:
    """Raise ValueError unless a condition holds that every intact file meets."""
    if not condition:
        raise ValueError("the file is malformed")


def short_at(page: bytes, at: i64) -> i64:
    """Return the unsigned integer of two bytes at an offset."""
    value: int = read_i16_be(page, at)
    return value & 0xFFFF


def link_at(page: bytes, at: i64) -> i64:
    """Return the page number at an offset. Damage can make it negative."""
    value: int = read_i32_be(page, at)
    return value


def varint_at(page: bytes, at: i64) -> tuple[i64, i64]:
    """Return the variable-length integer at an offset, and its end."""
    value: i64 = 0
    last = at + 8
    while at < last:
        byte: i64 = page[at]
        at += 1
        if byte < 0x80:
            return (value << 7) | byte, at
        value = (value << 7) | (byte & 0x7F)
    sign = value >> 55
    return (value - (sign << 56)) * 256 + page[at], at + 1


def is_leaf(kind: i64) -> bool:
    """Whether a page of this type is a leaf. Raises ValueError unless it belongs to a b-tree."""
    if kind in (TABLE_LEAF, INDEX_LEAF):
        return True
    require(kind in (TABLE_INTERIOR, INDEX_INTERIOR))
    return False


def cell_pointer(is_in_leaf: bool, number: i64) -> i64:
    """Return the offset, from a page's header, of the pointer to a cell."""
    return (8 if is_in_leaf else 12) + 2 * number


def cell_end(page: bytes, at: i64, kind: i64, page_bytes: i64) -> i64:
    """Return the end of the cell that begins at an offset."""
    size, at = varint_at(page, at if is_leaf(kind) else at + LINK_BYTES)
    if kind == TABLE_INTERIOR:  # the number is a row ID, and no record follows
        return at
    if kind == TABLE_LEAF:
        _, at = varint_at(page, at)
    local = local_bytes(size, kind, page_bytes)
    return at + local + (LINK_BYTES if local < size else 0)


def local_bytes(size: i64, kind: i64, page_bytes: i64) -> i64:
    """Return how much of a record of `size` bytes is in its cell. The rest is in overflow pages."""
    most = page_bytes - 35 if kind == TABLE_LEAF else (page_bytes - 12) * 64 // 255 - 23
    if size <= most:
        return size
    least = least_local_bytes(page_bytes)
    local = least + (size - least) % (page_bytes - LINK_BYTES)
    return local if local <= most else least


def least_local_bytes(page_bytes: i64) -> i64:
    """Return the least part of a long record that is in its cell."""
    return (page_bytes - 12) * 32 // 255 - 23


def value_bytes(serial: i64) -> i64:
    """Return the size of a value of a serial type. zkd stores no floating-point numbers."""
    if serial >= 12:
        return (serial - 12) >> 1
    require(serial == 0 or serial in _INTEGER_BYTES)
    return _INTEGER_BYTES[serial] if serial else 0


def integer_at(page: bytes, at: i64, serial: i64, size: i64) -> i64:
    """Return the integer of a serial type at an offset. `size` is its `value_bytes`."""
    if not size:
        return serial - 8
    value: i64 = page[at]
    value -= (value & 0x80) << 1
    end = at + size
    while (at := at + 1) < end:
        value = value * 256 + page[at]
    return value
