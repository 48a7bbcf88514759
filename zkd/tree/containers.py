"""Selection of the containers and TTL nodes that are due for deletion, and its rate limit.

A childless container is due once it has had children, or after `max_never_used_interval_ms` (0:
never). A childless TTL node is due when its data is older than its TTL. The deletion is a
deleteContainer request of session 0, which checks again that there are no children. `now_ms` is
always monotonic time; `wall_ms` is from the clock that stamps mtime.

Source: `ContainerManager.java` of Apache ZooKeeper; docs/development/client-protocol.md 8.3.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from struct import Struct
from typing import Final

from zkd.base.jute.codec import string
from zkd.tree.ephemeral import CONTAINER, TTL, kind, ttl_ms
from zkd.tree.errors import ClientRefusal
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import num_children, owner
from zkd.tree.state import TreeState

_fields = Struct(">24xq4xi").unpack_from  # mtime, cversion
_CHECKS_AT_ONCE: Final = 500
"""The maximum number of znodes that are checked for expiry at a time."""
STEP_MS: Final = 1000
"""A change of wall time minus monotonic time above this many ms means that the clock was set."""
PERIODS_KEPT: Final = 16


@dataclass(frozen=True, slots=True)
class ContainerSettings:
    """Apache ZooKeeper's properties `znode.container.*`, with the defaults of 3.9."""

    check_interval_ms: int = 60_000
    max_per_minute: int = 10_000
    max_never_used_interval_ms: int = 0


def is_candidate(
    stat: bytes, wall_ms: int, containers: ContainerSettings, settings: TreeSettings
) -> bool:
    """Return whether the znode with this stat is a container or TTL node due for deletion."""
    if num_children(stat):
        return False
    raw = owner(stat)
    owner_kind = kind(raw, settings)
    mtime, cversion = _fields(stat)
    if owner_kind == CONTAINER:
        never_used_ms = containers.max_never_used_interval_ms
        return bool(cversion > 0 or (never_used_ms and wall_ms - mtime > never_used_ms))
    return owner_kind == TTL and ttl_ms(raw) != 0 and wall_ms - mtime > ttl_ms(raw)


@dataclass(slots=True)
class _Period:
    """A time span without a jump of the wall clock. `offset_ms` is wall minus monotonic time."""

    first_ms: int
    last_ms: int
    offset_ms: int


class WallClock:
    """Tracks jumps of the wall clock, so that a znode's age can be computed from its mtime.

    A jump ahead must neither expire an older TTL znode early nor delay the expiry of a znode
    written after the jump. `now_ms` is always monotonic time, and `wall_ms` is wall time.
    """

    def __init__(self, now_ms: int, wall_ms: int) -> None:
        self._periods = [_Period(0, wall_ms, wall_ms - now_ms)]
        self._now_ms, self._wall_ms = now_ms, wall_ms

    def observe(self, now_ms: int, wall_ms: int) -> None:
        """Record a reading of the monotonic and the wall clock, and detect a jump of the latter."""
        periods, offset_ms = self._periods, wall_ms - now_ms
        periods[-1].last_ms = now_ms + periods[-1].offset_ms  # a step may have come just now
        if abs(offset_ms - periods[-1].offset_ms) > STEP_MS:
            periods.append(_Period(self._now_ms + offset_ms, wall_ms, offset_ms))
        if len(periods) > PERIODS_KEPT:
            a, b = periods[:2]
            periods[:2] = [_Period(0, max(a.last_ms, b.last_ms), min(a.offset_ms, b.offset_ms))]
        self._now_ms, self._wall_ms = now_ms, wall_ms

    def now_for(self, mtime_ms: int) -> int:
        """Return the current wall time without the clock's jumps since `mtime_ms`, to compute a
        znode's age. If the clock has shown `mtime_ms` more than once, choose the lowest age."""
        begun = [period for period in self._periods if period.first_ms <= mtime_ms] or self._periods
        possible = [period for period in begun if mtime_ms <= period.last_ms + STEP_MS] or begun
        return min(self._wall_ms, self._now_ms + min(period.offset_ms for period in possible))


class ContainerManager:
    """Periodically selects containers and TTL nodes to delete, evenly spaced by a rate limit."""

    def __init__(
        self, containers: ContainerSettings, settings: TreeSettings, now_ms: int, clock: WallClock
    ) -> None:
        self._clock = clock
        self.containers = containers
        self.settings = settings
        self._pause_ms = 60_000 / max(1, containers.max_per_minute)
        self._next_check_ms = now_ms + containers.check_interval_ms
        self._next_ms: float = now_ms
        self._waiting: deque[str] = deque()

    def due(self, tree: TreeState, now_ms: int, wall_ms: int) -> list[str]:
        """Return the paths to delete now. Each call checks only a few znodes, so call it often."""
        self._clock.observe(now_ms, wall_ms)
        if now_ms >= self._next_check_ms and not self._waiting:
            self._next_check_ms = now_ms + self.containers.check_interval_ms
            self._waiting.extend(path for path, _ in tree.specials())
            self._next_ms = max(self._next_ms, now_ms)
        due: list[str] = []
        checks = _CHECKS_AT_ONCE
        while self._waiting and checks and self._next_ms <= now_ms:
            checks -= 1
            path = self._waiting.popleft()
            try:
                node = tree.get(path)
            except ClientRefusal:  # its row on disk is damaged, which the base has reported
                continue
            if node is None or owner(node.stat) in tree.sessions:  # see ephemeral.py
                continue
            mtime, _ = _fields(node.stat)
            steady_ms = self._clock.now_for(mtime)
            if is_candidate(node.stat, steady_ms, self.containers, self.settings):
                due.append(path)
                self._next_ms += self._pause_ms
        return due

    @staticmethod
    def request(path: str) -> bytes:
        """Return the body of a deleteContainer request for `path`."""
        return string(path)
