"""Turns a sample of requests into counts for the top lists, without inventing a busy key. Pure.

A *pick* is one request of the sample. It stands for itself and for requests that were not seen. One
pick of a path says little: in a scan of 300 paths, every pick is another path. So a key gets the
unseen requests only if it is frequent among the last picks. Otherwise they go to the nearest
frequent subtree, or to no key.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from random import random
from typing import Final

from zkd.telemetry.metrics.top_keys import TopKeys

SAMPLES_A_TICK: Final = 25
"""The number of samples in one tick after which the gaps between samples grow."""
PICKS_A_SAMPLE: Final = 16
PICKS_A_TICK: Final = 64
"""The number of picks in one tick after which a sample has only one pick."""
WINDOW: Final = 256
FREQUENT: Final = 8
"""How many of the last WINDOW picks a key needs to be frequent."""
_SEQUENTIAL: Final = re.compile(r"[0-9]{10}(?:/|$)")

Pick = tuple[str, ...]
"""A key, and the wider keys that include it, the narrowest first. Empty for a request that has no
key."""


def path_pick(path: str) -> Pick:
    """A path, and the subtrees above it except the whole tree. The key of a subtree ends with a
    slash. A sequential znode and its descendants count as the subtree of its parent."""
    sequential = _SEQUENTIAL.search(path)
    if sequential is None:
        keys = [path] if path else []
    else:
        path = path[: path.rfind("/", 0, sequential.start())]
        keys = [path + "/"]
    end = path.rfind("/")
    while end > 0:
        keys.append(path[: end + 1])
        end = path.rfind("/", 0, end)
    return tuple(keys)


def evenly_picked(paths: list[str], picks: int) -> list[str]:
    """Return `picks` evenly spaced paths, beginning at a random place."""
    offset = int(random() * len(paths))
    return [paths[(number * len(paths) + offset) // picks] for number in range(picks)]


class Pace:
    """Chooses the samples of one tick. The gaps are counted in requests, so a request's chance does
    not depend on its batch. The number of samples grows with the logarithm of the load."""

    def __init__(self) -> None:
        self._samples = self._picks = 0

    def begin(self) -> None:
        """A new tick begins."""
        self._samples = self._picks = 0

    def picks(self, size: int) -> int:
        """Count a sample of `size` requests, and return how many of them to pick."""
        picks = max(1, min(size, PICKS_A_SAMPLE, PICKS_A_TICK - self._picks))
        self._samples += 1
        self._picks += picks
        return picks

    def gap(self, requests: int) -> int:
        """How many requests pass before the next sample, after `requests` in this tick. The gap is
        random, so that it cannot keep step with a client."""
        return 0 if self._samples < SAMPLES_A_TICK else int(random() * requests / 2)


class Shares:
    """Divides requests among the latest picks, and adds them to `counts`."""

    def __init__(self, counts: TopKeys, frequent: int = FREQUENT) -> None:
        """`frequent`: 1 for keys without wider keys, whose counts should add up to the total."""
        self._counts = counts
        self._frequent = frequent
        self._window: deque[Pick] = deque()
        self._times: dict[str, int] = {}
        """How many picks in the window have each key."""
        self._latest: Sequence[Pick] = ()
        self._certain = 0

    def picked(self, picks: Sequence[Pick], certain: int = 1) -> None:
        """Take the picks of a sample. Each is known to stand for `certain` requests."""
        self._latest, self._certain = picks, certain
        window, times = self._window, self._times
        for pick in picks:
            window.append(pick)
            for key in pick:
                times[key] = times.get(key, 0) + 1
            if len(window) > WINDOW:
                for key in window.popleft():
                    if times[key] == 1:
                        del times[key]
                    else:
                        times[key] -= 1

    def divide(self, requests: int, now: float) -> None:
        """Count requests that are like the latest picks. `now` is of the monotonic clock."""
        left = len(self._latest)
        for pick in self._latest:
            share = requests // left
            requests -= share
            left -= 1
            if pick and share:
                self._count(pick, share, now)
        self._certain = 0

    def _count(self, pick: Pick, share: int, now: float) -> None:
        own = share if self._times[pick[0]] >= self._frequent else min(share, self._certain)
        if own:
            self._counts.add(pick[0], own, now)
        if share > own:
            for key in pick[1:]:
                if self._times[key] >= FREQUENT:
                    self._counts.add(key, share - own, now)
                    break
