"""The file names of an archive, which describe their content. Times are ms since 1970.

TIMELINE-tree-ZXID-TIME.zst
TIMELINE-txns-AFTER-LAST-FIRSTTIME-LASTTIME.zst
TIMELINE.json
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

_SNAPSHOT: Final = re.compile(r"([0-9a-f]{8})-tree-([0-9a-f]{16})-(-?\d{1,19})\.zst")
_SEGMENT: Final = re.compile(
    r"([0-9a-f]{8})-txns-([0-9a-f]{16})-([0-9a-f]{16})-(-?\d{1,19})-(-?\d{1,19})\.zst"
)
_MANIFEST: Final = re.compile(r"([0-9a-f]{8})\.json")


@dataclass(frozen=True, slots=True, order=True)
class SnapshotFile:
    """A snapshot of the whole tree at `zxid`, copied at `time_ms`."""

    timeline: str
    zxid: int
    time_ms: int

    @property
    def name(self) -> str:
        return f"{self.timeline}-tree-{self.zxid:016x}-{self.time_ms}.zst"


@dataclass(frozen=True, slots=True, order=True)
class SegmentFile:
    """All transactions above `after` up to `last`, with the times of the first and the last one."""

    timeline: str
    after: int
    last: int
    first_ms: int
    last_ms: int

    @property
    def name(self) -> str:
        zxids = f"{self.after:016x}-{self.last:016x}"
        return f"{self.timeline}-txns-{zxids}-{self.first_ms}-{self.last_ms}.zst"


@dataclass(frozen=True, slots=True)
class ManifestFile:
    """The description of a timeline (manifest.py)."""

    timeline: str

    @property
    def name(self) -> str:
        return f"{self.timeline}.json"


@lru_cache(maxsize=1 << 14)  # a server lists its history each time that it adds to it
def parse(name: str) -> SnapshotFile | SegmentFile | ManifestFile | None:
    """The file that has this name; None for a name that belongs to no archive."""
    if match := _SEGMENT.fullmatch(name):
        zxids = int(match[2], 16), int(match[3], 16)
        return SegmentFile(match[1], *zxids, int(match[4]), int(match[5]))
    if match := _SNAPSHOT.fullmatch(name):
        return SnapshotFile(match[1], int(match[2], 16), int(match[3]))
    if match := _MANIFEST.fullmatch(name):
        return ManifestFile(match[1])
    return None
