"""The measure of load by which the top lists rank sessions and paths, and its sampling. Pure.

An operation, a watch event and UNIT bytes each cost 1. A *weight* is a cost times UNIT, so that
counting needs only integers.
"""

from __future__ import annotations

import math
from random import random
from typing import Final

UNIT: Final = 1024
SAMPLES_A_TICK: Final = 32
CROWD: Final = 5000
SAMPLES_OF_A_CROWD: Final = 12
"""Replaces SAMPLES_A_TICK above CROWD operations a second, when CPU time is scarce."""
NEVER: Final = 1 << 60


class WeightedSampler:
    """Chooses about SAMPLES_A_TICK requests in a tick, with a chance that grows with their weight,
    so that a rare large request is not missed. Under light load it chooses every request."""

    def __init__(self, enabled: bool) -> None:
        self._enabled = enabled
        self.left = 0 if enabled else NEVER
        """The weight that passes before the next sample. The gaps are exponentially distributed."""
        self._mean_gap = 0.0
        self._samples = self._weight = 0
        self._requests = 0.0
        """The requests that this tick's samples stand for. `_weight` is their weight."""

    def offer(self, weight: int) -> int:
        """Return the weight that a request stands for as a sample; 0 if it is not chosen."""
        self.left -= weight
        return 0 if self.left >= 0 else self._choose(weight)

    def _choose(self, weight: int) -> int:
        chance = -math.expm1(-weight / self._mean_gap) if self._mean_gap else 1.0
        estimate = int(weight / chance)
        self._samples += 1
        self._requests += 1 / chance
        self._weight += estimate
        if self._samples >= 2 * SAMPLES_A_TICK:  # the load has risen within the tick
            self._mean_gap = self._weight / SAMPLES_A_TICK
        self._draw()
        return estimate

    def _draw(self) -> None:
        self.left = int(-math.log(1 - random()) * self._mean_gap)

    def tick(self, operations_per_s: float = 0.0) -> None:
        """Adapt the gaps to the load since the previous call."""
        if self._enabled:
            is_busy = self._requests > SAMPLES_A_TICK
            wanted = SAMPLES_OF_A_CROWD if operations_per_s > CROWD else SAMPLES_A_TICK
            self._mean_gap = self._weight / wanted if is_busy else 0.0
            self._samples = self._weight = 0
            self._requests = 0.0
            self._draw()
