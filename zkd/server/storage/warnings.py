"""Warnings that the storage process logs long before anything fails, when a condition worsens.

They cover a filling disk, a sequential-znode counter near overflow, files open to every user, and a
history archive that lags behind the log (its own thread may get no CPU time to report that).
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from zkd.config import Config, exposures
from zkd.storage.files import HISTORY_NAME, SNAPSHOTS_NAME
from zkd.telemetry.logs import Log

CHECK_EVERY_S = 5.0
COUNTER_MAX = 0x7FFF_FFFF
COUNTER_STEPS = (80, 90, 95, 99)
"""The percentages of its maximum at which a sequential-znode counter causes a warning."""
LOW_SHARE = 0.05
LOW_BYTES_MAX = 1 << 30
"""A disk causes a warning when its free bytes are below both this and LOW_SHARE of its size."""
ENOUGH = 1.2
"""The multiple of the low-space threshold at which a disk counts as having enough room again."""
LAG_BYTES = 128 << 20
"""The bytes of log not yet copied to the history archive above which a warning is logged."""
CAUGHT_UP = 4
"""The history archive's lag is logged again only after it fell to 1/CAUGHT_UP of the threshold."""
LOSS_EVERY_S: Final = 60.0
ROUTINE_EVERY_S: Final = 3600.0
"""The least intervals between two reports of space given up: for the history and the snapshots, and
for the log and free pages, which a small volume gives up all the time."""

EXPOSED_EVERY_S: Final = 10.0


def low_water(total: int) -> int:
    """Return the free bytes below which a disk of `total` bytes causes a warning."""
    return min(int(total * LOW_SHARE), LOW_BYTES_MAX)


class EarlyWarnings:
    """Warns of low disk space, a sequential-znode counter near overflow, or a lagging archive."""

    def __init__(
        self, log: Log, folders: Iterable[Path], exposed: ExposedFiles | None = None
    ) -> None:
        self._log = log
        self._exposed = exposed
        self._low = dict.fromkeys(folders, False)
        self._last_step: tuple[str, int] = ("", 0)
        self._given_up: dict[str, tuple[int, float]] = {}
        """For each kind, the bytes reported so far, and the earliest time of the next report."""
        self._lags = False
        self._next = 0.0

    def check(self, now: float, counter: tuple[str, int]) -> None:
        """Check free disk space, file permissions and the highest sequential-znode counter, at most
        every CHECK_EVERY_S. `counter` is (parent path, value); `now` is monotonic."""
        if now < self._next:
            return
        self._next = now + CHECK_EVERY_S
        self._check_counter(*counter)
        if self._exposed is not None:
            self._exposed.check(now)
        for folder in self._low:
            disk = os.statvfs(folder)
            self.check_disk(folder, disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)

    def _check_counter(self, path: str, value: int) -> None:
        percent = value * 100 // COUNTER_MAX
        step = max((step for step in COUNTER_STEPS if percent >= step), default=0)
        if step and (path, step) != self._last_step:
            self._log.warning(
                "sequence.ceiling", path=path, counter=value, left=max(0, COUNTER_MAX - value),
                mend="create sequential znodes under another parent before the counter overflows",
            )  # fmt: skip
        self._last_step = (path, step)

    def report_given_up(self, now: float, totals: Mapping[str, int]) -> None:
        """Log the bytes of each kind that were given up since that kind's last report."""
        for what, total in totals.items():
            reported, report_at = self._given_up.get(what, (0, 0.0))
            if total == reported or now < report_at:
                continue
            if what in (HISTORY_NAME, SNAPSHOTS_NAME):
                self._given_up[what] = total, now + LOSS_EVERY_S
                self._log.warning(
                    "disk.gave_up", what=what, bytes=total - reported,
                    mend="free disk space, delete znodes, or enlarge the volume",
                )  # fmt: skip
            else:
                self._given_up[what] = total, now + ROUTINE_EVERY_S
                self._log.info("disk.reclaimed", what=what, bytes=total - reported)

    def check_history(self, backlog: int, limit: int) -> None:
        """Warn once if the history archive has too many bytes of log (`backlog`) left to copy.
        `limit` is the log size above which the purge no longer waits for the archive."""
        mark = min(LAG_BYTES, limit // 2)
        if not self._lags and backlog > mark:
            self._lags = True
            self._log.warning(
                "history.lags", backlog_bytes=backlog, limit_bytes=limit,
                mend="add CPU capacity or disk space, write less, or set history.retain=off; when "
                "the log exceeds limit_bytes, the history can get a gap",
            )  # fmt: skip
        elif backlog <= mark // CAUGHT_UP:
            self._lags = False

    def check_disk(self, folder: Path, free: int, total: int) -> None:
        """Log when a disk's free space falls below the threshold, and when it recovers."""
        mark = low_water(total)
        if not self._low[folder] and free < mark:
            self._low[folder] = True
            self._log.warning(
                "disk.low", folder=str(folder), free=free, low_water=mark,
                mend="free disk space, or move dataDir or dataLogDir to a larger disk",
            )  # fmt: skip
        elif self._low[folder] and free > mark * ENOUGH:
            self._low[folder] = False
            self._log.info("disk.enough", folder=str(folder), free=free)


class ExposedFiles:
    """Finds and logs the server's files that every user of the machine may read or write. Such
    permissions can make the server refuse its next start."""

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._config = config
        self._known: dict[str, exposures.Exposure] = {}
        """The permission problems found by the last check, by the command that corrects each."""
        self._counts: dict[str, int] = {}
        self._next = 0.0

    def counts(self) -> dict[str, int]:
        """Count the files that every user may "read" or "write", omitting zeros. Thread-safe."""
        return self._counts

    def check(self, now: float) -> None:
        """Log files that have become accessible to every user, at most every EXPOSED_EVERY_S."""
        if now < self._next:
            return
        self._next = now + EXPOSED_EVERY_S
        exposed = {
            "read": {one.command: one for one in exposures.readable(self._config)},
            "write": {one.command: one for one in exposures.writable(self._config)},
        }
        self._counts = {right: len(found) for right, found in exposed.items() if found}
        current = exposed["read"] | exposed["write"]
        for exposure in [
            exposure for command, exposure in current.items() if command not in self._known
        ]:
            self._log.warning(
                "files.exposed", path=str(exposure.path), what=exposure.what, mend=exposure.command,
                next_start="possible" if exposure.starts else "refused", code=exposure.code,
            )  # fmt: skip
        if self._known and not current:
            self._log.info("files.private")
        self._known = current
