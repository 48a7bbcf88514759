"""The rule by which a server's files share a volume. Pure; all numbers are bytes.

The tree comes first, then a working reserve, old snapshots, the history and the old part of the
log. Each gets a part of what those before it have left, so space is given up in the reverse order.
Other programs' files, and files that the server never removes, only make the volume smaller.
giving_up.py decides when an archive actually has to give up its part.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

MIB: Final = 1 << 20
RESERVE_SHARE: Final = 3
RESERVE_MIN: Final = 64 * MIB
RESERVE_MAX: Final = 256 * MIB
"""The working reserve is a third of what the server can use, within these limits. It never exceeds
a third of the volume."""
HISTORY_SHARE: Final = 10
"""The history takes at most this part of the volume without the tree."""
STEPS: Final = 12
"""The number of steps in the working space. The two WALs and the unflushed log take up to six. The
others are for writes in flight, and for the least shares of the log and the history."""
NEEDED_STEPS: Final = 3
NEEDED_MAX: Final = 2048 * MIB
STEP_MIN: Final = MIB // 2
IN_PROGRESS_SHARE: Final = 24
"""The transactions on their way into the log are limited to this part of its volume, because none
of them can be purged before its commit."""
UNLIMITED: Final = 1 << 60


@dataclass(slots=True)
class VolumeUsage:
    """A volume, and what a server has on it."""

    total: int
    free: int
    tree: int = 0
    log: int = 0
    """The log's main file and value files."""
    wals: int = 0
    history: int = 0
    snapshots: int = 0
    """The snapshots that may be removed."""
    promised: int = 0
    """The part of `free` that the tree's pending changes and the file `reserve` will take."""
    other: int = 0
    """The server's files that the rule does not divide: unfinished copies, the newest and the
    manual snapshots, and the file `reserve`."""
    limit: int = UNLIMITED
    """The bytes to which a quota limits the server's files (limits.py)."""

    def overrule(self, limit: int | None) -> None:
        """Apply a limit. The free space beyond it then counts as taken by other programs."""
        if limit is not None:
            self.limit, self.free = limit, min(self.free, max(0, limit - self.own))

    @property
    def own(self) -> int:
        return self.tree + self.log + self.wals + self.archives + self.other

    @property
    def archives(self) -> int:
        return self.history + self.snapshots

    @property
    def working(self) -> int:
        """The space that the server can use without deleting an archive."""
        return self.free + self.log + self.wals - self.promised

    @property
    def foreign(self) -> int:
        """The space that other programs and the file system itself take."""
        return self.total - self.free - self.own


@dataclass(frozen=True, slots=True)
class VolumeShares:
    """What each kind of file may take of a volume."""

    reserve: int
    room: int
    """How far the tree file may grow once all else is given up; negative if it is too large."""
    snapshots: int
    history: int
    log: int
    step: int
    """The size at which changes are flushed and a WAL is emptied, at the latest."""
    is_behind: bool
    """Whether unfinished work takes so much of the working space that writes must wait for it."""


def divide(usage: VolumeUsage, *, keeps_log: bool = False, is_needed: bool = False) -> VolumeShares:
    """Divide a volume. The log leaves half of the rest free for copies of the tree, unless
    `keeps_log` says that the operator has turned purging off. While the log `is_needed` by a
    learner, it gets the rest up to NEEDED_MAX, and at least NEEDED_STEPS."""
    beside_tree = usage.free + usage.log + usage.wals + usage.archives
    reserve = 0
    if usage.tree or usage.log:
        wanted = max(RESERVE_MIN, (beside_tree + usage.tree) // RESERVE_SHARE)
        reserve = min(wanted, RESERVE_MAX, min(usage.total, usage.limit) // RESERVE_SHARE)
    available = beside_tree - usage.promised
    room = available - reserve
    least = max(STEP_MIN, min(reserve, usage.working) // STEPS)

    snapshots = max(0, room)
    history = max(0, usage.total - usage.tree) // HISTORY_SHARE
    left = max(0, room - usage.archives)
    log = left if keeps_log else max(0, left - usage.wals) // 2
    if is_needed:
        log = max(log, min(left - usage.wals, NEEDED_MAX))
    left -= log if usage.log else 0

    log, step = max(log, least * (NEEDED_STEPS if is_needed else 1)), least + left // STEPS
    unfinished = usage.wals + max(0, usage.log - log)
    return VolumeShares(
        reserve, room, snapshots, history, log, step, unfinished > step * STEPS // 2
    )
