"""Compares what one client saw during a round with the tree before and after the round.

A client's writes are numbered. An even write sets its own znode, whose version therefore counts the
executions. An odd write creates a sequential child that is named after the number.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

FAULTS = (
    "Lost connections",
    "Lost leaderships",
    "Unknown results",
    "Writes twice",
    "Writes missing",
    "Writes out of order",
    "Missed one-time events",
    "Missed persistent events",
)


@dataclass(frozen=True)
class Plan:
    """What one client does: a line of clients.txt."""

    library: str
    path: str
    server: str
    burst: int
    watched: str
    """The znode of its one-time watch, which it sets again after each event."""
    persistent: str
    """The znode of its persistent watch. kazoo has no such watches."""
    latch: str


@dataclass(frozen=True)
class Report:
    writes: Sequence[tuple[int, float, float, int | str | None]]
    """The number, when it was due, when it ended, and the version or path; None after an error."""
    connections_lost: int
    seen: int
    """The last version that the one-time watch has made it read."""
    events: int | None = None
    """The data changes that the persistent watch has announced."""
    leaderships_lost: int = 0
    leads: bool = False


@dataclass(frozen=True)
class Znode:
    version: int
    children: frozenset[str] = frozenset()


Tree = Mapping[str, Znode]


def wrong_writes(report: Report, before: Znode, after: Znode) -> Counter[str]:
    """What must not happen to any client, even if its server fails."""
    writes = sorted(report.writes)
    sets = [result for number, _, _, result in writes if number % 2 == 0]
    versions = [version for version in sets if version is not None]
    real = {version for version in versions if before.version < version <= after.version}
    creates = {number: result for number, _, _, result in writes if number % 2}
    names = {path.rpartition("/")[2] for path in creates.values() if path is not None}
    children = [tuple(map(int, name.split("-"))) for name in after.children]
    executed = [number for number, _ in sorted(children, key=lambda child: child[1])]
    once = [number for number in dict.fromkeys(executed) if number in creates]
    twice = max(0, after.version - before.version - len(sets)) + len(executed) - len(once)
    swapped = sum(a > b for order in (versions, once) for a, b in pairwise(order))
    return Counter(
        {
            "Writes twice": twice,
            "Writes missing": len(versions) - len(real) + len(names - after.children),
            "Writes out of order": swapped,
        }
    )


def disturbances(plan: Plan, report: Report, before: Tree, after: Tree) -> Counter[str]:
    """What must not happen to a client of a surviving server."""
    changes = after[plan.persistent].version - before[plan.persistent].version
    missed = 0 if report.events is None else abs(changes - report.events)
    return Counter(
        {
            "Lost connections": report.connections_lost,
            "Lost leaderships": report.leaderships_lost,
            "Unknown results": sum(result is None for *_, result in report.writes),
            "Missed one-time events": int(report.seen != after[plan.watched].version),
            "Missed persistent events": missed,
        }
    )


def longest_wait_s(report: Report) -> float:
    """A write that has failed waits until the client's next write succeeds."""
    longest, succeeded = 0.0, 0.0
    for _, due, ended, result in sorted(report.writes, reverse=True):
        succeeded = succeeded if result is None else ended
        longest = max(longest, max(succeeded, ended) - due)
    return longest
