"""A sorted set of names that is kept in the encoding of a reply, and can be edited cheaply.

The names are divided into chunks. An edit encodes only the chunks that it touches, and a reply is
the concatenation of all chunks. A chunk is replaced and never changed, so a copy of the list of
chunks keeps the names of one moment.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from heapq import merge
from itertools import islice
from typing import Final

from librt.strings import read_i32_be

from zkd.base.jute.codec import int_
from zkd.server.frontend.connections.replies import strings

CHUNK_NAMES: Final = 128
"""The maximum number of names in a chunk. Fewer make an edit cheaper, and each reply dearer."""
CHUNK_COST: Final = 120
"""The bytes of memory that a chunk takes beside its content and its first name."""
NO_NAMES: Final = bytes(4)
"""An encoded empty vector of names."""

Vector = list[bytes]
"""The pieces of an encoded vector of names: the count, and then the chunks."""
Steps = Iterator[bool]
"""Work that yields True whenever it pauses."""


class SortedNames:
    """Names in ascending order. It must not be read or edited while a change of it is paused."""

    __slots__ = ("_chunks", "_counts", "_firsts", "_head", "cost", "count", "size")

    def __init__(self) -> None:
        self._chunks: list[bytes] = []
        self._firsts: list[str] = []
        """The least name of each chunk. No chunk is empty."""
        self._counts: list[int] = []
        self._head = NO_NAMES
        """`count` in its encoding."""
        self.count = 0
        self.size = 0
        """The bytes of all chunks."""
        self.cost = 0
        """An estimate of the memory that all chunks take."""

    def vector(self) -> Vector:
        """Return all names, in pieces that later changes do not affect."""
        return [self._head, *self._chunks]

    def reply(self, stat: bytes) -> bytes:
        """Return the body of a reply that has all names, followed by `stat`."""
        return b"".join([self._head, *self._chunks, stat])

    def starting_with(self, prefix: str) -> bytes:
        """Return the encoded names that begin with `prefix`. At most two chunks are decoded."""
        firsts = self._firsts
        count = 0
        chunks: list[bytes] = []
        for at in range(self._place(prefix), len(firsts)):
            is_inner = at + 1 < len(firsts) and firsts[at + 1].startswith(prefix)
            if is_inner and firsts[at].startswith(prefix):
                count += self._counts[at]
                chunks.append(self._chunks[at])
                continue
            names = [name for name in _decoded(self._chunks[at]) if name.startswith(prefix)]
            count += len(names)
            chunks.append(strings(names)[4:])
            if not is_inner:
                break
        return b"".join([int_(count), *chunks])

    def fill(self, slices: Iterator[list[str]], step_names: int) -> Steps:
        """Add distinct names to an empty set, and pause after each of the slices."""
        for names in slices:
            if not self._chunks and len(names) <= step_names:
                self._insert(0, sorted(names))
            elif names:
                yield from self._merge(names, {}, step_names)
            yield True

    def edit(self, changes: dict[str, bool], step_names: int) -> Steps:
        """Add the names with True, and remove those with False. Either may be so already."""
        return self._merge(list(changes), changes, step_names)

    def _merge(self, names: list[str], changes: dict[str, bool], step_names: int) -> Steps:
        """Apply the change of each name; a name without one is new. Pause whenever about
        `step_names` names have been sorted or encoded."""
        if len(names) <= step_names:
            yield from self._merge_sorted(sorted(names), changes, step_names)
            return
        runs: list[list[str]] = []
        for start in range(0, len(names), step_names):
            runs.append(sorted(names[start : start + step_names]))
            yield True
        ascending = iter(merge(*runs))
        for _ in runs:
            yield from self._merge_sorted(list(islice(ascending, step_names)), changes, step_names)
            yield True

    def _merge_sorted(self, names: list[str], changes: dict[str, bool], step_names: int) -> Steps:
        firsts = self._firsts
        start = encoded = 0
        while start < len(names):
            if encoded >= step_names:
                encoded = 0
                yield True
            at = self._place(names[start])
            stop = bisect_left(names, firsts[at + 1], start) if at + 1 < len(firsts) else len(names)
            touched = names[start:stop]
            merged = self._remove(at) if firsts else []
            if changes:
                replaced = set(touched)
                merged = [name for name in merged if name not in replaced]
                touched = [name for name in touched if changes[name]]
            encoded += len(merged) + stop - start
            merged += touched
            merged.sort()
            self._insert(at, merged)
            start = stop

    def _place(self, name: str) -> int:
        """Return the index of the chunk to which a name belongs; 0 if there is no chunk."""
        return max(bisect_right(self._firsts, name) - 1, 0)

    def _remove(self, at: int) -> list[str]:
        """Remove a chunk, and return its names."""
        chunk = self._chunks.pop(at)
        self.count -= self._counts.pop(at)
        self.size -= len(chunk)
        self.cost -= CHUNK_COST + len(chunk) + len(self._firsts.pop(at))
        return _decoded(chunk)

    def _insert(self, at: int, names: list[str]) -> None:
        """Insert sorted names as chunks of equal length, so that a split leaves room in both."""
        total = len(names)
        chunks = (total + CHUNK_NAMES - 1) // CHUNK_NAMES
        for number in range(chunks):
            some = names[total * number // chunks : total * (number + 1) // chunks]
            chunk = strings(some)[4:]
            self._chunks.insert(at + number, chunk)
            self._firsts.insert(at + number, some[0])
            self._counts.insert(at + number, len(some))
            self.size += len(chunk)
            self.cost += CHUNK_COST + len(chunk) + len(some[0])
        self.count += total
        self._head = int_(self.count)


def _decoded(chunk: bytes) -> list[str]:
    names: list[str] = []
    stop, end = 0, len(chunk)
    while stop < end:
        size: int = read_i32_be(chunk, stop)
        start = stop + 4
        stop = start + size
        names.append(chunk[start:stop].decode())
    return names
