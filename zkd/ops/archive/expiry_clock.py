"""The time by which history and backups expire. A deletion cannot be taken back, so this time
follows a large forward step of the system's clock only after the step has lasted."""

from __future__ import annotations

import math
import time
from typing import Final

from zkd.base import syscalls
from zkd.ops.archive.segment import now_ms

STEP_MS: Final = 3600 * 1000
"""A step of this size is doubted, for as long as this."""


class ExpiryClock:
    """Remembers the offset of the system's clock from a clock that never steps. Pure."""

    def __init__(self) -> None:
        self._offset_ms = math.inf
        self._doubt_ends_ms = math.inf

    def read(self, system_ms: int, steady_ms: int) -> int:
        """Return the time that is trusted, given a reading of both clocks."""
        offset_ms = system_ms - steady_ms
        if offset_ms < self._offset_ms + STEP_MS or steady_ms >= self._doubt_ends_ms:
            self._offset_ms, self._doubt_ends_ms = offset_ms, math.inf
        else:
            self._doubt_ends_ms = min(self._doubt_ends_ms, steady_ms + STEP_MS)
        return steady_ms + int(self._offset_ms)


_CLOCK: Final = ExpiryClock()


def expiry_ms() -> int:
    """Return the time that this process trusts, in ms since 1970."""
    return _CLOCK.read(now_ms(), steady_ms())


def steady_ms() -> int:
    """Return a time that never steps, and that includes suspensions of the machine."""
    return time.clock_gettime_ns(syscalls.CLOCK_BOOTTIME) // 1_000_000
