"""Checks tickTime, initLimit and syncLimit against an ensemble's network and data size.

    tickTime               10 round trips: a leader is heard of every half tick, and the shortest
                           session timeout is two ticks
    syncLimit x tickTime   a stall of a disk or a machine, and the round trips of a proposal
    initLimit x tickTime   that, and twice the time in which the whole tree is sent and written

Measured round trips and sizes come in, findings go out.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from zkd.config.findings import Finding, Level
from zkd.config.model import Config

ROUND_TRIPS: Final = 10
STALL_MS: Final = 2000
"""A member that stands still for so long should not lose its leader."""
SYNC_BYTES_PER_S: Final = 10_000_000
"""What a learner takes in of a tree, on a modest disk and processor."""


@dataclass(frozen=True, slots=True)
class Measured:
    """round_trips_ms: by server id, None if it cannot be reached. tree_bytes: the tree on disk."""

    round_trips_ms: Mapping[int, float | None]
    tree_bytes: int

    @property
    def farthest_ms(self) -> float:
        return max((ms for ms in self.round_trips_ms.values() if ms is not None), default=0.0)


@dataclass(frozen=True, slots=True)
class Times:
    """The shortest tick in ms, and the lowest limits for the longer of it and the present tick."""

    tick_time: int
    init_limit: int
    sync_limit: int


def needed(measured: Measured, tick_ms: int) -> Times:
    """What the network and the tree ask for, with ticks of `tick_ms` or the longer ones needed."""
    trips_ms = ROUND_TRIPS * measured.farthest_ms
    least_ms = math.ceil(trips_ms / 100) * 100
    tick = max(tick_ms, least_ms)
    sync_ms = STALL_MS + trips_ms
    init_ms = sync_ms + 2000 * measured.tree_bytes / SYNC_BYTES_PER_S
    return Times(least_ms, math.ceil(init_ms / tick), math.ceil(sync_ms / tick))


def advise(config: Config, measured: Measured) -> Iterator[Finding]:
    """What was measured, a warning for each time that is too short, and for each server that
    cannot be reached."""
    least = needed(measured, config.tick_time)
    far = f"{measured.farthest_ms:.1f} ms to the farthest server"
    tree = f"{measured.tree_bytes / 1e6:.0f} MB of data"
    found = (
        f"{far}, {tree}: tickTime={max(config.tick_time, least.tick_time)}, "
        f"initLimit={least.init_limit} and syncLimit={least.sync_limit} are sufficient; a shorter "
        f"tick requires higher limits, and the minimum is {least.tick_time} ms"
    )
    yield Finding(Level.NOTE, "tickTime", found)
    for sid, ms in measured.round_trips_ms.items():
        if ms is None:
            what = f"server.{sid} cannot be reached on its election port"
            mend = "check that it is running and that no firewall blocks its ports"
            yield Finding(Level.WARNING, f"server.{sid}", what, "", mend, code="unreachable")
    for key, value, wanted, why in (
        ("tickTime", config.tick_time, least.tick_time, far),
        ("syncLimit", config.sync_limit, least.sync_limit, far),
        ("initLimit", config.init_limit, least.init_limit, f"{far}, {tree}"),
    ):
        if value < wanted:
            what = f"{key}={value} is too short for {why}"
            yield Finding(Level.WARNING, key, what, "", f"{key}={wanted}", code="doubtful_value")
