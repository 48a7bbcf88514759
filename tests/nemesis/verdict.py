"""The verdict on a run of the nemesis, and its figures."""

from __future__ import annotations

from collections.abc import Collection
from itertools import pairwise

from tests.chaos.checker import Violation
from tests.chaos.history import History
from tests.ensembles import judge as ensembles


def judge(history: History, *, allow: Collection[str] = ()) -> list[Violation]:
    """All violations, in the order of their ticks, except those of the checks in `allow`."""
    return [violation for violation in ensembles.judge(history) if violation.check not in allow]


def acknowledged_writes(history: History) -> int:
    """How many writes took effect and were answered. A multi is one write."""
    return sum(op.answered and op.writes for op in history.ops)


def longest_without_writes(history: History, begin_s: float, end_s: float) -> float:
    """The most seconds between two values of time.monotonic() in which no client had a write
    acknowledged."""
    times = (op.returned_s for op in history.ops if op.answered and op.writes)
    within = sorted(seconds for seconds in times if begin_s < seconds < end_s)
    return max(later - earlier for earlier, later in pairwise([begin_s, *within, end_s]))
