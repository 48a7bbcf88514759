"""Early warnings of the storage process, logged long before anything fails.

They concern a disk that is filling up, a counter of sequential names that nears 2147483647 (after
which clients see negative numbers), and files that every user can access. Each is logged when the
condition worsens; the metrics have the current values (conf/alerts.yaml). A history that falls
behind the log is also reported here, because its own thread may get no CPU time.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd.config import exposures

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

CHECK_EVERY_S = 5.0
COUNTER_MAX = 0x7FFF_FFFF
COUNTER_STEPS = (80, 90, 95, 99)
"""The percentages of COUNTER_MAX at which a warning is logged."""
LOW_SHARE = 0.05
LOW_BYTES_MAX = 1 << 30
"""A disk is low when its free space is below both LOW_SHARE of its size and this number."""
ENOUGH = 1.2
"""A low disk has recovered when its free space is this many times the low-water mark."""
LAG_BYTES = 128 << 20
"""The backlog at which the history lags, unless half of the purge's limit is smaller."""
CAUGHT_UP = 4
"""The history has caught up when its backlog is the threshold of a lag divided by this number."""

EXPOSED_EVERY_S: Final = 10.0


def low_water(total: int) -> int:
    """Return the free bytes below which a disk of `total` bytes is low."""
    return min(int(total * LOW_SHARE), LOW_BYTES_MAX)


class EarlyWarnings:
    """Logs a warning when a disk, a sequence counter or the history nears its limit."""

    def __init__(
        self, log: Log, folders: Iterable[Path], exposed: ExposedFiles | None = None
    ) -> None:
        self._log = log
        self._exposed = exposed
        self._low = dict.fromkeys(folders, False)
        self._last_step: tuple[str, int] = ("", 0)
        self._lags = False
        self._next = 0.0

    def check(self, now: float, counter: tuple[str, int]) -> None:
        """Check the disks, the file modes and `counter`, at most every CHECK_EVERY_S. `counter` is
        the path and value of the highest creation counter; `now` is monotonic."""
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

    def check_history(self, backlog: int, limit: int) -> None:
        """Log once that the history lags by `backlog` bytes, until it has caught up. The purge
        waits for the history while the log is smaller than `limit`."""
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
        """Log when a disk becomes low, and when it has enough room again."""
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
    """Finds the server's files that every user of the machine may read or write.

    The server may refuse its next start with such modes, so they are logged at once, with the
    command that corrects them. `zkd status` shows them by the metric `zkd_exposed_files`.
    """

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._config = config
        self._known: dict[str, exposures.Exposure] = {}
        """The exposures by their correcting command, so the files of a directory count once."""
        self._next = 0.0

    def counts(self) -> dict[str, int]:
        """Return the nonzero numbers of exposures by kind, "read" or "write". Thread-safe."""
        kinds = ["write" if exposure.starts else "read" for exposure in self._known.values()]
        return {kind: kinds.count(kind) for kind in kinds}

    def check(self, now: float) -> None:
        """Log new exposures, at most every EXPOSED_EVERY_S. `now` is monotonic."""
        if now < self._next:
            return
        self._next = now + EXPOSED_EVERY_S
        exposed = (*exposures.readable(self._config), *exposures.writable(self._config))
        current = {exposure.command: exposure for exposure in exposed}
        for exposure in [
            exposure for command, exposure in current.items() if command not in self._known
        ]:
            self._log.warning(
                "files.exposed", path=str(exposure.path), what=exposure.what, mend=exposure.command,
                next_start="possible" if exposure.starts else "refused",
            )  # fmt: skip
        if self._known and not current:
            self._log.info("files.private")
        self._known = current
