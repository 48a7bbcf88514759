"""A segment: consecutive transactions and their callers, in memory and as the content of a file.

    a line of JSON: format, after, count, callers; with history.omit also filtered and mark
    the length of each transaction: 4 bytes, little-endian
    the transactions, as they are in the log

A server makes segments of all that it logs, so only compiled code runs for each transaction.
"""

from __future__ import annotations

import json
import os
import re
import struct
import time
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import accumulate, repeat
from typing import Final

from zkd.base import budget
from zkd.base.errors import BAD_JSON
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER, HEADER_BYTES, count_in_order
from zkd.base.omitted import MARK
from zkd.ops.archive.callers import Caller
from zkd.ops.archive.manifest import FORMAT, require_format
from zkd.ops.archive.names import SegmentFile
from zkd.ops.archive.packing import Damaged

SEGMENT_BYTES: Final = 2 * budget.ADMIN_BATCH.of(budget.SMALL_BUDGET)
"""A segment ends when its transactions reach this size."""
WITH_OMITTED_VALUES: Final = 2
"""The format of a segment that lacks values. Earlier releases refuse it instead of taking its
placeholders for data."""

_ZXID_AND_TIME: Final = struct.Struct(">12xqq")
_SESSION: Final = struct.Struct(">q")


def zxid_of(body: bytes) -> int:
    """The zxid of a transaction."""
    return int(_ZXID_AND_TIME.unpack_from(body)[0])


def now_ms() -> int:
    """The present time in Unix ms, as transactions and archives have it."""
    return time.time_ns() // 1_000_000


def time_of(body: bytes) -> int:
    """The time of a transaction in ms since 1970."""
    return int(_ZXID_AND_TIME.unpack_from(body)[1])


class Segment(Sequence[bytes]):
    """The transactions that follow the zxid `after`, at least one. `content`: all of them, one
    behind the other; `lengths`: the bytes of each. `is_filtered`: the transactions have no digests,
    and may have placeholders for values (omitting.py)."""

    is_skipped = False
    """Whether this is the stand-in that `skipped` returns."""

    def __init__(
        self,
        after: int,
        content: bytes,
        lengths: Sequence[int],
        callers: Sequence[Caller] = (),
        *,
        is_filtered: bool = False,
    ) -> None:
        self.is_filtered = is_filtered
        self.after = after
        self.content = content
        self.lengths = lengths
        self.callers = callers
        self.first_ms: int = _ZXID_AND_TIME.unpack_from(content)[1]
        last: tuple[int, int] = _ZXID_AND_TIME.unpack_from(content, len(content) - lengths[-1])
        self.last, self.last_ms = last

    @classmethod
    def of(cls, after: int, bodies: Sequence[bytes], callers: Sequence[Caller] = ()) -> Segment:
        """A segment of these transactions."""
        return cls(after, b"".join(bodies), list(map(len, bodies)), callers)

    @classmethod
    def joined(cls, segments: Sequence[Segment]) -> Segment:
        """One segment of several, each of which begins where the one before ends."""
        content = b"".join(segment.content for segment in segments)
        lengths = [length for segment in segments for length in segment.lengths]
        callers = list(dict.fromkeys(caller for segment in segments for caller in segment.callers))
        is_filtered = any(segment.is_filtered for segment in segments)
        return cls(segments[0].after, content, lengths, callers, is_filtered=is_filtered)

    @classmethod
    def skipped(cls, file: SegmentFile) -> Segment:
        """The stand-in for a file that a search does not need. It has the file's zxids and times,
        and one transaction that changes nothing."""
        nothing = HEADER.pack(0, 0, file.last, file.last_ms, Op.ERROR) + bytes(4)
        segment = cls.of(file.after, [nothing])
        segment.first_ms, segment.is_skipped = file.first_ms, True
        return segment

    @property
    def lacks_values(self) -> bool:
        """Whether one of the transactions has a placeholder."""
        return self.is_filtered and MARK in self.content

    @cached_property
    def _offsets(self) -> list[int]:
        return [0, *accumulate(self.lengths)]

    def __len__(self) -> int:
        return len(self.lengths)

    def __getitem__(self, index: int) -> bytes:  # type: ignore[override]
        index = range(len(self))[index]
        return self.content[self._offsets[index] : self._offsets[index + 1]]

    def __iter__(self) -> Iterator[bytes]:
        offsets = self._offsets
        return map(self.content.__getitem__, map(slice, offsets, offsets[1:], strict=False))

    def part(self, after: int, upto: int) -> Segment | None:
        """The transactions above `after` up to `upto`; None if there are none."""
        if after <= self.after and self.last <= upto:
            return self
        begin, end = (bisect_right(self, zxid, key=zxid_of) for zxid in (after, upto))
        if begin >= end:
            return None
        content = self.content[self._offsets[begin] : self._offsets[end]]
        before = zxid_of(self[begin - 1]) if begin else self.after
        lengths = self.lengths[begin:end]
        return Segment(before, content, lengths, self.callers, is_filtered=self.is_filtered)

    def in_order_of_time(self) -> Segment:
        """Return the segment up to the first transaction whose time goes back. If each file ends
        there, the names of the files show where a clock was set back."""
        count = count_in_order(self.content, list(self.lengths))
        if count == len(self):
            return self
        content = self.content[: self._offsets[count]]
        lengths = self.lengths[:count]
        return Segment(self.after, content, lengths, self.callers, is_filtered=self.is_filtered)

    def sessions(self) -> set[int]:
        """The sessions that its transactions belong to."""
        headers = map(_SESSION.unpack_from, repeat(self.content), self._offsets[:-1])
        return {session for (session,) in set(headers)}

    def overlapping_callers(self) -> list[Caller]:
        """Return the callers that may have written here. A part has those of its whole segment."""
        return [one for one in self.callers if one.first <= self.last and one.last > self.after]

    def containing(self, needles: Iterable[bytes]) -> Iterator[bytes]:
        """Yield, in order, the transactions in which one of the byte strings `needles` begins."""
        indexes: set[int] = set()
        for needle in needles:
            if not needle:
                return iter(self)
            at = self.content.find(needle)
            while at >= 0:
                index = bisect_right(self._offsets, at) - 1
                indexes.add(index)
                at = self.content.find(needle, self._offsets[index + 1])
        return self._at(indexes)

    def matching(self, *patterns: re.Pattern[bytes]) -> Iterator[bytes]:
        """Yield, in order, the transactions in which a match of one of the patterns begins."""
        indexes: set[int] = set()
        for pattern in patterns:
            match = pattern.search(self.content)
            while match is not None:
                index = bisect_right(self._offsets, match.start()) - 1
                indexes.add(index)
                match = pattern.search(self.content, self._offsets[index + 1])
        return self._at(indexes)

    def _at(self, indexes: set[int]) -> Iterator[bytes]:
        content, offsets = self.content, self._offsets
        return (content[offsets[index] : offsets[index + 1]] for index in sorted(indexes))

    # -- as a file -----------------------------------------------------------------------------

    def file(self, timeline: str) -> SegmentFile:
        """Return the segment's file in a timeline."""
        return SegmentFile(timeline, self.after, self.last, self.first_ms, self.last_ms)

    def encode(self) -> list[bytes]:
        """The content of its file before it is compressed, in pieces."""
        head = {"format": FORMAT, "after": self.after, "count": len(self), "callers": self.callers}
        lengths = struct.pack(f"<{len(self)}I", *self.lengths)
        content = self.content
        if self.is_filtered:
            head["filtered"] = True
        if self.lacks_values:
            mark = os.urandom(len(MARK))
            head |= {"format": WITH_OMITTED_VALUES, "mark": mark.hex()}
            content = content.replace(MARK, mark)
        return [json.dumps(head).encode() + b"\n", lengths, content]

    @classmethod
    def decode(cls, data: bytes, where: str) -> Segment:
        """Parse the output of `encode`. Raises Damaged if the data is not a segment, and
        OperatorError for an unknown format."""
        try:
            begin = data.index(b"\n") + 1
            head = json.loads(data[:begin])
            lacks_values = head["format"] == WITH_OMITTED_VALUES and "mark" in head
            if not lacks_values:
                require_format(head["format"], where)
            lengths = struct.unpack_from(f"<{int(head['count'])}I", data, begin)
            content = data[begin + 4 * len(lengths) :]
            if lacks_values:
                content = content.replace(bytes.fromhex(head["mark"]), MARK)
            if sum(lengths) != len(content) or min(lengths) < HEADER_BYTES:
                raise ValueError("wrong lengths")
            callers = list(map(Caller.of, head["callers"]))
            is_filtered = lacks_values or "filtered" in head
            return cls(int(head["after"]), content, lengths, callers, is_filtered=is_filtered)
        except (*BAD_JSON, struct.error) as error:
            raise Damaged("this file is not a transaction segment", where) from error
