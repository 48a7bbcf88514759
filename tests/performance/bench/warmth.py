"""When a server is warm: its rate has stopped rising.

A JVM compiles its code while it runs, and its rate can stay on a plateau for many seconds before it
rises again. No rule can tell a plateau from the end, so a new JVM also has a minimum time.

A server is warm for a case if the median of its last three windows is at most 10% above the median
of the three before. A row is cold if a warm-up reaches its limit: 60 s per member for the mixed
load, and 40 s for a case. It is also cold if Apache ZooKeeper's rate rises during the rounds, and
again when they are repeated: each third is faster than the one before, and the last beats the first
by more than 20%.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from statistics import median

STEADY_GAIN = 1.1
"""A rate that has grown by no more than this factor has stopped rising."""
CLEAR_GAIN = 1.2


@dataclass(frozen=True, slots=True)
class Rule:
    """The number of windows in each of the two groups that are compared, and the time limits."""

    span: int
    min_s: float
    max_s: float


CASE = Rule(span=3, min_s=0, max_s=40)
"""For each case, on servers that are already running."""


def new_jvm(members: int) -> Rule:
    """The rule for JVMs that have just started. They share the cores, also for compiling."""
    return Rule(span=2, min_s=20 * members, max_s=60 * members)


@dataclass(frozen=True, slots=True)
class WarmUp:
    """The rate in each window of a warm-up, its duration, and whether the rate stopped rising."""

    rates: tuple[float, ...]
    seconds: float
    warm: bool

    def __str__(self) -> str:
        last = " ".join(f"{rate:,.0f}" for rate in self.rates[-2 * CASE.span :])
        return f"{self.seconds:.0f} s: {last}{'' if self.warm else ' (still rising)'}"


def steady(rates: Sequence[float], span: int) -> bool:
    """Whether the last `span` windows are no faster than the `span` windows before them."""
    if len(rates) < 2 * span:
        return False
    return 0 < median(rates[-span:]) <= STEADY_GAIN * median(rates[-2 * span : -span])


def rising(rates: Sequence[float]) -> bool:
    """Whether each third of the measured rounds is faster than the one before, and clearly so."""
    third = len(rates) // 3
    if not third:
        return False
    first, middle, last = rates[:third], rates[third:-third], rates[-third:]
    is_ordered = min(last) > max(first) and median(first) < median(middle) < median(last)
    return is_ordered and median(last) > CLEAR_GAIN * median(first)


def warm_up(
    window: Callable[[], float], rule: Rule, clock: Callable[[], float] = time.monotonic
) -> WarmUp:
    """Call `window`, which loads the server and returns its rate, until the rule says to stop."""
    began, rates = clock(), []
    while True:
        rates.append(window())
        seconds = clock() - began
        warm = seconds >= rule.min_s and steady(rates, rule.span)
        if warm or (seconds >= rule.max_s and len(rates) >= 2 * rule.span):
            return WarmUp(tuple(rates), seconds, warm)
