"""The measure of a member's health: how long writes wait for it, against what the others achieve.

A *wait* is sampled a few times a second, as the age of the oldest thing that is unanswered. Its
*figure* is the age that it has exceeded for a good part of the last seconds. So one slow write does
not count, and a link that stalls again and again does. See docs/development/zab.md, "Health".
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

LATE_MS: Final = 150
"""A shorter wait is never late. It is just below the least timeout after which TCP sends a lost
packet again, and far above the time of a healthy commit."""
MARGIN: Final = 4
"""A wait is late if it is this multiple of what the others achieve. Members that are alike differ
by less, and a smaller gain would not repay a change of the leader."""
PATIENCE_MS: Final = 1500
"""For how long a wait must have been exceeded to become the figure. It is longer than the default
heartbeat timeout, so that heartbeats decide about a server that is simply silent."""
WINDOWS: Final = 3
"""The samples of this many times the patience count, so a third of the time decides."""
NOTICEABLE_MS: Final = 10
"""A shorter wait counts as none, so that a healthy member keeps no samples."""


def is_late(wait_ms: int, others_ms: int) -> bool:
    """Whether a wait is too long, if the other members achieve `others_ms`."""
    return wait_ms > max(LATE_MS, MARGIN * others_ms)


class _Sample(NamedTuple):
    wait_ms: int
    span_ms: int
    """The time since the previous sample, for which this one stands."""
    at_ms: int


class Wait:
    """The recent samples of one wait, and their figure."""

    def __init__(self, patience_ms: int) -> None:
        self._patience_ms = patience_ms
        self._samples: deque[_Sample] = deque()
        self.present_ms = 0
        """The last sample."""
        self.figure_ms = 0
        """The wait that the recent samples have reached for at least the patience, in all."""

    @property
    def lasting_ms(self) -> int:
        """The figure, as far as the last sample bears it out."""
        return min(self.figure_ms, self.present_ms)

    @property
    def was_late(self) -> bool:
        """Whether any recent sample could be late."""
        return any(sample.wait_ms > LATE_MS for sample in self._samples)

    def sample(self, wait_ms: int, span_ms: int, now_ms: int) -> None:
        samples = self._samples
        self.present_ms = wait_ms
        if wait_ms >= NOTICEABLE_MS:
            samples.append(_Sample(wait_ms, span_ms, now_ms))
        while samples and now_ms - samples[0].at_ms >= WINDOWS * self._patience_ms:
            samples.popleft()
        self.figure_ms = total_ms = 0
        for sample in sorted(samples, reverse=True):
            total_ms += sample.span_ms
            if total_ms >= self._patience_ms:
                self.figure_ms = sample.wait_ms
                return
