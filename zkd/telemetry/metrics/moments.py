"""Timestamps of recent transactions at each stage, from the machine's monotonic clock.

Each process keeps that for its part of the way. A front-end asks for it only after a write was slow
(zkd/server/frontend/reporting/slow_requests.py), the admin process for writes that are traced.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Final

KEPT: Final = 512
HOPS: Final = (
    ("queue", "begun"), ("prep", "prepared"), ("log", "append"), ("fsync", "durable"),
    ("quorum", "committed"),
)  # fmt: skip
"""Each hop of a write but the last, and the mark that ends it."""


class Marks:
    """When what happened to the last batches of transactions."""

    def __init__(self) -> None:
        self._marks: deque[tuple[int, float]] = deque(maxlen=KEPT)
        """(last zxid of a batch, moment)"""

    def add(self, zxid: int, at: float) -> None:
        """All up to this zxid, since the last one."""
        self._marks.append((zxid, at))

    def of(self, zxid: int) -> float | None:
        """The moment of one transaction; None if it is not known (any more)."""
        full = len(self._marks) == KEPT
        for place, (upto, at) in enumerate(self._marks):
            if upto >= zxid:
                return None if full and not place else at
        return None


def known(marks: Mapping[str, Marks], zxids: Iterable[int]) -> dict[int, dict[str, float]]:
    """What a process answers: of each transaction the moments that it knows."""
    return {
        zxid: {name: at for name, mark in marks.items() if (at := mark.of(zxid)) is not None}
        for zxid in zxids
    }


def hops(
    came: float, answered: float, moments: Mapping[str, float]
) -> list[tuple[str, float, float]]:
    """The name, start and end of each hop of a write, without gaps. A hop whose mark is not in
    `moments` is a part of the next one, and no hop ends before it starts."""
    found, at = [], came
    for name, mark in HOPS:
        if mark in moments:
            until = min(max(moments[mark], at), answered)
            found.append((name, at, until))
            at = until
    return [*found, ("apply", at, answered)]
