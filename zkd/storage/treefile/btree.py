"""Reads the b-trees of an SQLite file that has no WAL and no writer, directly from its pages.

A malformed file raises ValueError or IndexError, but not every defect does: the caller must also
have SQLite check the structure. The terms are those of SQLite's file format.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from librt.strings import read_i32_be, read_i64_be

if TYPE_CHECKING:
    from mypy_extensions import i64

FILE_HEADER_BYTES: Final = 100
INDEX_INTERIOR: Final = 2
TABLE_INTERIOR: Final = 5
INDEX_LEAF: Final = 10
TABLE_LEAF: Final = 13
DEPTH_MAX: Final = 20
REPORT_PAGES: Final = 1024
PADDING: Final = b"\0\0\0\0\0\0\0\0"
"""Follows every page and record, so that any integer can be read as eight bytes."""
_INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8, 8: 0, 9: 0}
"""The size of each serial type of an integer. The types 8 and 9 are the values 0 and 1."""


def require(condition: bool) -> None:
    """Raise ValueError unless a condition holds that every intact file meets."""
    if not condition:
        raise ValueError("the file is malformed")


def _varint(buffer: bytes, at: i64) -> tuple[i64, i64]:
    """Return the variable-length integer at an offset, and its end."""
    value: i64 = 0
    last = at + 8
    while at < last:
        byte: i64 = buffer[at]
        at += 1
        if byte < 0x80:
            return (value << 7) | byte, at
        value = (value << 7) | (byte & 0x7F)
    sign = value >> 55
    return (value - (sign << 56)) * 256 + buffer[at], at + 1


def _short(buffer: bytes, at: i64) -> i64:
    return (read_i64_be(buffer, at) >> 48) & 0xFFFF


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
        if serial >= 12:
            kind, size = "t" if serial & 1 else "b", (serial - 12) >> 1
        elif serial:
            require(serial in _INTEGER_BYTES)
            kind, size = "i", _INTEGER_BYTES[serial]
        else:
            kind, size = "n", 0
        self.kind = kind
        """The initial of "text", "blob", "integer" or "null"."""
        self.start = start
        self.end = start + size
        self._shift = 64 - 8 * size

    def content(self, buffer: bytes, at: i64) -> bytes:
        """Return this text or blob of the record that begins at `at`."""
        return buffer[at + self.start : at + self.end]

    def hashed(self, buffer: bytes, at: i64, seed: i64) -> i64:
        """Return the fingerprint of this value of the record that begins at `at`."""
        return fingerprint(buffer, at + self.start, at + self.end, seed)

    def number(self, buffer: bytes, at: i64) -> i64:
        """Return this integer of the record that begins at `at`."""
        if self.serial >= 8:
            return self.serial - 8
        return read_i64_be(buffer, at + self.start) >> self._shift


def columns_of(header: bytes) -> list[StoredValue]:
    """Decode a record's header, which must be shorter than 128 bytes."""
    require(header[0] < 0x80)
    columns: list[StoredValue] = []
    at: i64 = 1
    start: i64 = len(header)
    while at < len(header):
        serial, at = _varint(header, at)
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
        self._size = _short(header, 16)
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
        is_leaf = kind in (TABLE_LEAF, INDEX_LEAF)
        require(is_leaf or (kind in (TABLE_INTERIOR, INDEX_INTERIOR) and depth < DEPTH_MAX))
        first = head + (8 if is_leaf else 12)
        end = first + 2 * _short(page, head + 3)
        if self._wipes:
            page = self._wipe(number, page, head, end)
        most = self._size - 35 if kind == TABLE_LEAF else (self._size - 12) * 64 // 255 - 23
        rowid: i64 = 0
        for pointer in range(first, end, 2):
            at = _short(page, pointer)
            if not is_leaf:
                self.walk(read_i32_be(page, at), records, depth + 1)
                if kind == TABLE_INTERIOR:
                    continue
                at += 4
            size, at = _varint(page, at)
            if kind == TABLE_LEAF:
                rowid, at = _varint(page, at)
            if size <= most:
                records.take(page, at, size, rowid)
            else:
                records.take(self._long_record(page, at, size, most), 0, size, rowid)
        if not is_leaf:
            self.walk(read_i32_be(page, head + 8), records, depth + 1)

    def report(self) -> None:
        """Report the progress so far."""
        self._progress(self._done, self._pages)

    def _read(self, number: int) -> bytes:
        require(0 < number <= self._pages and self._done < self._pages)  # ends a cycle
        if self._done % REPORT_PAGES == 0:
            self.report()
        self._done += 1
        return os.pread(self._fd, self._size, (number - 1) * self._size) + PADDING

    def _long_record(self, page: bytes, at: i64, size: i64, most: i64) -> bytes:
        """Return a record that exceeds `most` bytes, and so continues in overflow pages."""
        room = self._size - 4
        least = (self._size - 12) * 32 // 255 - 23
        local = least + (size - least) % room
        if local > most:
            local = least
        parts = [page[at : at + local]]
        number: int = read_i32_be(page, at + local)
        left = size - local
        while left > 0:
            page = self._read(number)
            parts.append(page[4 : 4 + min(left, room)])
            if self._wipes and left < room:
                self._store(number, page, self._zeroed(page, 4 + left, self._size))
            number = read_i32_be(page, 0)
            left -= room
        parts.append(PADDING)
        return b"".join(parts)

    def _wipe(self, number: int, page: bytes, head: i64, pointers_end: i64) -> bytes:
        """Zero a page's gap and free blocks, and return the page. A fragment, of up to three
        bytes, is what remains of a free block's header, and so has no data."""
        end = _short(page, head + 5)
        wiped = self._zeroed(page, pointers_end, end)
        block = _short(page, head + 1)
        while block:
            require(block >= end)
            end = block + _short(page, block + 2)
            wiped = self._zeroed(wiped, block + 4, end)
            block = _short(page, block)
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
