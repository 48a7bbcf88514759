"""Finds the pages that SQLite reads for a znode, one at a time, from the pages before them. Pure.

A lookup descends the index `path` to a row ID, then the table `node` to the row, and follows the
row's overflow pages (SQLite's "Database File Format"). The result is only a hint for prefetching,
so the pages may hold any bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from librt.strings import read_i16_be, read_i32_be

from zkd.storage.database import PAGE_BYTES
from zkd.storage.treefile.btree import INDEX_INTERIOR, INDEX_LEAF, TABLE_INTERIOR, TABLE_LEAF

if TYPE_CHECKING:
    from mypy_extensions import i64

OVERFLOW_BYTES: Final = PAGE_BYTES - 4
"""The bytes of a row that one overflow page holds."""
LOCAL_MAX: Final = PAGE_BYTES - 35
"""The longest row without overflow pages."""
LOCAL_MIN: Final = (PAGE_BYTES - 12) * 32 // 255 - 23
"""The least part of a longer row or key that stays in its own page."""
PATH_MAX: Final = LOCAL_MIN - 16
"""The bytes of the longest path that can be compared with any key without its overflow pages."""
STEPS_MAX: Final = 300
"""The most pages of one descent: enough for 1 MB of data. Damaged pages may form a cycle."""
LISTING_STEPS: Final = 80
"""The number of pages after which no further names are sought: about 2,000 short ones."""


class Descent:
    """The way to one znode; with `lists`, it continues to the first names of its children."""

    def __init__(self, path: str, lists: bool, index_root: int, table_root: int) -> None:
        raw = path.encode()
        if len(raw) > PATH_MAX:
            raw, index_root = b"", 0
        slash = raw.rfind(b"/")
        self.page = index_root
        """The number of the page that `step` needs next, counted from 1; 0 at the end."""
        self.overflow = 0
        """The bytes of the row that are in `page` and in further overflow pages."""
        self.steps = 0
        self.is_awaited = False
        """Whether the caller has asked the disk for `page`."""
        self._index_root = index_root
        self._table_root = table_root
        self._parent = raw[:slash]
        self._name = raw[slash + 1 :]
        self._row = 0
        self._lists = lists
        self._is_listing = False
        self._next_name = b""
        """In a listing, the child's name that follows the leaf which is sought; empty if none."""
        self._at = 0
        """The offset in the present page up to which a cell has been read."""

    def step(self, page: bytes) -> None:
        """Continue with the content of `self.page`."""
        self.steps += 1
        self.is_awaited = False
        try:
            self.page = max(self._follow(page), 0) if self.steps < STEPS_MAX else 0
        except (IndexError, OverflowError, ValueError):
            self.page = 0

    def _follow(self, page: bytes) -> int:
        if self.overflow:
            self.overflow = max(self.overflow - OVERFLOW_BYTES, 0)
            return _page_at(page, 0) if self.overflow else self._after_row()
        kind = page[0]
        if kind in (INDEX_INTERIOR, INDEX_LEAF):
            return self._in_index(page, kind == INDEX_LEAF)
        if kind in (TABLE_INTERIOR, TABLE_LEAF):
            return self._in_table(page, kind == TABLE_LEAF)
        return 0

    def _in_index(self, page: bytes, is_leaf: bool) -> int:
        if is_leaf and self._is_listing:
            has_more = len(self._next_name) > 0 and self.steps < LISTING_STEPS
            return self._list_after(self._next_name) if has_more else 0
        low, high, child_at = 0, _short_at(page, 3), 8
        while low < high:
            middle = (low + high) >> 1
            cell = self._open_cell(page, middle, is_leaf)
            self._varint(page)  # the size of the key
            parent_at = self._at
            parent_at += self._varint(page)
            name_at = parent_at + self._text_bytes(page)
            parent = page[parent_at:name_at]
            if parent == self._parent:
                row_at = name_at + self._text_bytes(page)
                name = page[name_at:row_at]
                if name == self._name:
                    self._row = _integer(page, row_at, page[self._at])
                    return self._table_root
                is_below = name < self._name
                if not is_below:
                    self._next_name = name[:PATH_MAX]
            else:
                is_below = parent < self._parent
            if is_below:
                low = middle + 1
            else:
                high, child_at = middle, cell
        return 0 if is_leaf else _page_at(page, child_at)

    def _in_table(self, page: bytes, is_leaf: bool) -> int:
        low, high, child_at = 0, _short_at(page, 3), 8
        while low < high:
            middle = (low + high) >> 1
            cell = self._open_cell(page, middle, is_leaf)
            size = self._varint(page) if is_leaf else 0
            row = self._varint(page)
            if is_leaf and row == self._row:
                return self._first_overflow(page, size) if size > LOCAL_MAX else self._after_row()
            if row < self._row:
                low = middle + 1
            else:
                high, child_at = middle, cell
        return 0 if is_leaf else _page_at(page, child_at)

    def _first_overflow(self, page: bytes, size: int) -> int:
        local = LOCAL_MIN + (size - LOCAL_MIN) % OVERFLOW_BYTES
        if local > LOCAL_MAX:
            local = LOCAL_MIN
        self.overflow = size - local
        return _page_at(page, self._at + local)

    def _after_row(self) -> int:
        if not self._lists or self._is_listing:
            return 0
        self._is_listing = True
        if self._name:
            self._parent = self._parent + b"/" + self._name
        return self._list_after(b"")

    def _list_after(self, name: bytes) -> int:
        self._name, self._next_name = name + b"\0", b""
        return self._index_root

    def _open_cell(self, page: bytes, number: int, is_leaf: bool) -> int:
        """Return the offset of a cell, and continue to read after its child's page number."""
        cell = _short_at(page, (8 if is_leaf else 12) + 2 * number)
        self._at = cell if is_leaf else cell + 4
        return cell

    def _text_bytes(self, page: bytes) -> int:
        """Read a text's serial type, and return its length, which even damage leaves at least 0."""
        return max(self._varint(page) - 13, 0) >> 1

    def _varint(self, page: bytes) -> int:
        at: i64 = self._at
        byte: i64 = page[at]
        value = byte & 127
        while byte > 127 and at < self._at + 7:
            at += 1
            byte = page[at]
            value = value << 7 | byte & 127
        self._at = at + 1
        return value


def is_interior(page: bytes) -> bool:
    return len(page) > 0 and page[0] in (INDEX_INTERIOR, TABLE_INTERIOR)


def _short_at(page: bytes, at: int) -> int:
    value: int = read_i16_be(page, at)
    return value & 0xFFFF


def _page_at(page: bytes, at: int) -> int:
    value: int = read_i32_be(page, at)
    return value


def _integer(page: bytes, at: int, serial_type: int) -> int:
    """Decode a record's positive integer."""
    if serial_type >= 8:
        return serial_type - 8
    size = serial_type if serial_type <= 4 else 2 * serial_type - 4
    return int.from_bytes(page[at : at + size], "big")
