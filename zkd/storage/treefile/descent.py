"""Finds the pages that SQLite reads for a znode, one at a time, from the pages before them. Pure.

A lookup descends the index `path` to a row ID, then the table `node` to the row, and follows the
row's overflow pages (page_format.py). The result is only a hint for prefetching,
so the pages may hold any bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from zkd.storage.database import PAGE_BYTES
from zkd.storage.treefile.page_format import (
    CELL_COUNT,
    INDEX_INTERIOR,
    INDEX_LEAF,
    LINK_BYTES,
    RIGHT_CHILD,
    TABLE_INTERIOR,
    TABLE_LEAF,
    cell_pointer,
    integer_at,
    is_leaf,
    least_local_bytes,
    link_at,
    local_bytes,
    short_at,
    value_bytes,
    varint_at,
)

if TYPE_CHECKING:
    from mypy_extensions import i64

OVERFLOW_BYTES: Final = PAGE_BYTES - LINK_BYTES
"""The bytes of a row that one overflow page holds."""
PATH_MAX: Final = least_local_bytes(PAGE_BYTES) - 16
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

    def step(self, page: bytes) -> None:
        """Continue with the content of `self.page`."""
        self.steps += 1
        self.is_awaited = False
        try:
            self.page = max(self._follow(page), 0) if self.steps < STEPS_MAX else 0
        except IndexError, OverflowError, ValueError:
            self.page = 0

    def _follow(self, page: bytes) -> int:
        if self.overflow:
            self.overflow = max(self.overflow - OVERFLOW_BYTES, 0)
            return link_at(page, 0) if self.overflow else self._after_row()
        kind = page[0]
        if kind in (INDEX_INTERIOR, INDEX_LEAF):
            return self._in_index(page, is_leaf(kind))
        return self._in_table(page, is_leaf(kind))

    def _in_index(self, page: bytes, is_in_leaf: bool) -> int:
        if is_in_leaf and self._is_listing:
            has_more = len(self._next_name) > 0 and self.steps < LISTING_STEPS
            return self._list_after(self._next_name) if has_more else 0
        low: i64 = 0
        high = short_at(page, CELL_COUNT)
        child_at: i64 = RIGHT_CHILD
        while low < high:
            middle = (low + high) >> 1
            cell = short_at(page, cell_pointer(is_in_leaf, middle))
            _, record = varint_at(page, cell if is_in_leaf else cell + LINK_BYTES)
            header_bytes, at = varint_at(page, record)
            serial, at = varint_at(page, at)
            name_at = record + header_bytes + value_bytes(serial)
            parent = page[record + header_bytes : name_at]
            if parent == self._parent:
                serial, at = varint_at(page, at)
                row_at = name_at + value_bytes(serial)
                name = page[name_at:row_at]
                if name == self._name:
                    self._row = integer_at(page, row_at, page[at], value_bytes(page[at]))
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
        return 0 if is_in_leaf else link_at(page, child_at)

    def _in_table(self, page: bytes, is_in_leaf: bool) -> int:
        low: i64 = 0
        high = short_at(page, CELL_COUNT)
        child_at: i64 = RIGHT_CHILD
        while low < high:
            middle = (low + high) >> 1
            cell = short_at(page, cell_pointer(is_in_leaf, middle))
            if is_in_leaf:
                size, at = varint_at(page, cell)
                row, at = varint_at(page, at)
                if row == self._row:
                    local = local_bytes(size, TABLE_LEAF, PAGE_BYTES)
                    self.overflow = size - local
                    return link_at(page, at + local) if self.overflow else self._after_row()
            else:
                row, _ = varint_at(page, cell + LINK_BYTES)
            if row < self._row:
                low = middle + 1
            else:
                high, child_at = middle, cell
        return 0 if is_in_leaf else link_at(page, child_at)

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


def is_interior(page: bytes) -> bool:
    return len(page) > 0 and page[0] in (INDEX_INTERIOR, TABLE_INTERIOR)
