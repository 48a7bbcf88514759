"""Reads the b-trees of an SQLite file that has no WAL and no writer, directly from its pages.

A malformed file raises ValueError or IndexError, but not every defect does: the caller must also
have SQLite check the structure. page_format.py decodes the pages.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from librt.strings import read_i64_be

from zkd.storage.treefile.page_format import (
    CELL_COUNT,
    CONTENT_START,
    FILE_HEADER_BYTES,
    FIRST_FREE_BLOCK,
    FRAGMENT_BYTES,
    LINK_BYTES,
    RIGHT_CHILD,
    TABLE_INTERIOR,
    TABLE_LEAF,
    cell_end,
    cell_pointer,
    integer_at,
    is_leaf,
    link_at,
    local_bytes,
    require,
    short_at,
    value_bytes,
    varint_at,
)

if TYPE_CHECKING:
    from mypy_extensions import i64

DEPTH_MAX: Final = 20
REPORT_PAGES: Final = 1024
PADDING: Final = b"\0\0\0\0\0\0\0\0"
"""Follows every page and record, so that `fingerprint` can read eight bytes anywhere."""


def mixed(state: i64, word: i64) -> i64:
    """Return a 62-bit hash of two numbers. Changing either one alone always changes the hash."""
    state = ((state ^ word) * 0x2545F4914F6CDD1D) & 0x3FFFFFFFFFFFFFFF
    return state ^ (state >> 31)


def fingerprint(buffer: bytes, start: i64, end: i64, seed: i64) -> i64:
    """Return a 62-bit hash of a part of a padded buffer. Unlike `hash`, this allocates nothing."""
    state = mixed(seed, end - start)
    while end - start > 7:
        state = mixed(state, read_i64_be(buffer, start) >> 8)
        start += 7
    if start < end:
        state = mixed(state, read_i64_be(buffer, start) >> (64 - 8 * (end - start)))
    return state


class StoredValue:
    """The type of one value, and its offsets within a record."""

    def __init__(self, serial: i64, start: i64) -> None:
        self.serial = serial
        self.kind = ("t" if serial & 1 else "b") if serial >= 12 else ("i" if serial else "n")
        """The initial of "text", "blob", "integer" or "null"."""
        self.start = start
        self.end = start + value_bytes(serial)

    def content(self, buffer: bytes, at: i64) -> bytes:
        """Return this text or blob of the record that begins at `at`."""
        return buffer[at + self.start : at + self.end]

    def hashed(self, buffer: bytes, at: i64, seed: i64) -> i64:
        """Return the fingerprint of this value of the record that begins at `at`."""
        return fingerprint(buffer, at + self.start, at + self.end, seed)

    def number(self, buffer: bytes, at: i64) -> i64:
        """Return this integer of the record that begins at `at`."""
        return integer_at(buffer, at + self.start, self.serial, self.end - self.start)


def columns_of(header: bytes) -> list[StoredValue]:
    """Decode a record's header, which must be shorter than 128 bytes."""
    require(header[0] < 0x80)
    columns: list[StoredValue] = []
    at: i64 = 1
    start: i64 = len(header)
    while at < len(header):
        serial, at = varint_at(header, at)
        require(serial < 1 << 32)
        columns.append(StoredValue(serial, start))
        start = columns[-1].end
    return columns


class Records:
    """Receives the records of a b-tree in their order. This base class ignores them."""

    def take(self, buffer: bytes, at: i64, size: i64, rowid: i64) -> None:
        """Handle the record of `size` bytes at an offset. In an index, `rowid` is 0."""


class PageFile:
    """An open SQLite file, each of whose b-trees can be walked once."""

    def __init__(self, fd: int, wipes: bool, progress: Callable[[int, int], None]) -> None:
        """With `wipes`, a walk overwrites the unused bytes of its pages, where SQLite leaves
        deleted data. `progress` gets the number of pages read, and their total."""
        header = os.pread(fd, FILE_HEADER_BYTES, 0)
        self._fd = fd
        self._wipes = wipes
        self._progress = progress
        self._size = short_at(header, 16)
        has_reserve, is_utf8 = header[20] != 0, header[59] == 1
        require(self._size >= 512 and is_utf8 and not has_reserve)
        self._zeros = bytes(self._size)
        self._pages = os.fstat(fd).st_size // self._size
        self._done = 0

    def walk(self, number: int, records: Records, depth: int = 0) -> None:
        """Pass on all records at and below the page `number`."""
        page = self._read(number)
        head = FILE_HEADER_BYTES if number == 1 else 0
        kind = page[head]
        has_children = not is_leaf(kind)
        require(depth < DEPTH_MAX or not has_children)
        first = head + cell_pointer(not has_children, 0)
        end = head + cell_pointer(not has_children, short_at(page, head + CELL_COUNT))
        if self._wipes:
            page = self._wipe(number, page, head, end)
        rowid: i64 = 0
        for pointer in range(first, end, 2):
            at = short_at(page, pointer)
            if has_children:
                self.walk(link_at(page, at), records, depth + 1)
                if kind == TABLE_INTERIOR:
                    continue
                at += LINK_BYTES
            size, at = varint_at(page, at)
            if kind == TABLE_LEAF:
                rowid, at = varint_at(page, at)
            local = local_bytes(size, kind, self._size)
            if local == size:
                records.take(page, at, size, rowid)
            else:
                records.take(self._long_record(page, at, size, local), 0, size, rowid)
        if has_children:
            self.walk(link_at(page, head + RIGHT_CHILD), records, depth + 1)

    def report(self) -> None:
        """Report the progress so far."""
        self._progress(self._done, self._pages)

    def _read(self, number: int) -> bytes:
        require(0 < number <= self._pages and self._done < self._pages)  # ends a cycle
        if self._done % REPORT_PAGES == 0:
            self.report()
        self._done += 1
        return os.pread(self._fd, self._size, (number - 1) * self._size) + PADDING

    def _long_record(self, page: bytes, at: i64, size: i64, local: i64) -> bytes:
        """Return a record that continues in overflow pages after `local` bytes."""
        room = self._size - LINK_BYTES
        parts = [page[at : at + local]]
        number: int = link_at(page, at + local)
        left = size - local
        while left > 0:
            page = self._read(number)
            parts.append(page[LINK_BYTES : LINK_BYTES + min(left, room)])
            if self._wipes and left < room:
                self._store(number, page, self._zeroed(page, LINK_BYTES + left, self._size))
            number = link_at(page, 0)
            left -= room
        parts.append(PADDING)
        return b"".join(parts)

    def _wipe(self, number: int, page: bytes, head: i64, pointers_end: i64) -> bytes:
        """Zero a page's gap, free blocks and fragments, and return the page."""
        end = short_at(page, head + CONTENT_START)
        wiped = self._zeroed(page, pointers_end, end)
        block = short_at(page, head + FIRST_FREE_BLOCK)
        used: list[tuple[int, int]] = []
        while block:
            require(block >= end)
            end = block + short_at(page, block + 2)
            wiped = self._zeroed(wiped, block + 4, end)
            used.append((block, end))
            block = short_at(page, block)
        if page[head + FRAGMENT_BYTES]:  # fragments are what neither a cell nor a free block covers
            for pointer in range(head + cell_pointer(is_leaf(page[head]), 0), pointers_end, 2):
                cell = short_at(page, pointer)
                used.append((cell, cell_end(page, cell, page[head], self._size)))
            end = pointers_end
            for start, stop in [*sorted(used), (self._size, self._size)]:
                wiped, end = self._zeroed(wiped, end, start), stop
        self._store(number, page, wiped)
        return wiped

    def _zeroed(self, page: bytes, start: i64, end: i64) -> bytes:
        require(start <= end <= self._size)
        zeros = self._zeros[start:end]
        return page if page[start:end] == zeros else page[:start] + zeros + page[end:]

    def _store(self, number: int, old: bytes, new: bytes) -> None:
        if new is not old:
            written = os.pwrite(self._fd, new[: self._size], (number - 1) * self._size)
            require(written == self._size)
