"""Early warnings of the storage process, logged long before anything fails.

A disk that gets full, and a znode whose counter of sequential names nears 2147483647, behind which
clients see negative numbers. Each is logged when it becomes worse, not all the time; the metrics
`zkd_disk_free_bytes` and `zkd_sequence_highest` have the numbers (conf/alerts.yaml). A history that
falls behind the log is reported here too, because its own thread may get no CPU time.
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

LOOK_EVERY_S = 5.0
COUNTER_MAX = 0x7FFF_FFFF
COUNTER_STEPS = (80, 90, 95, 99)
"""Per cent of COUNTER_MAX at which the log warns of a counter."""
LOW_SHARE = 0.05
LOW_BYTES_MAX = 1 << 30
"""A disk is low when less than this share of it is free, and less than this many bytes."""
ENOUGH = 1.2
"""A low disk has enough room again with this many times the limit."""
LAG_BYTES = 128 << 20
"""The history lags when it is this far behind, or half as far as the purge waits for it."""
CAUGHT_UP = 4
"""The history has caught up when its backlog is this many times smaller than a lag."""

EXPOSED_EVERY_S: Final = 10.0


def low_water(total: int) -> int:
    """Free bytes below which a disk of this many is low."""
    return min(int(total * LOW_SHARE), LOW_BYTES_MAX)


class EarlyWarnings:
    """Logs these warnings. `look` may be called often."""

    def __init__(
        self, log: Log, folders: Iterable[Path], exposed: ExposedFiles | None = None
    ) -> None:
        self._log = log
        self._exposed = exposed
        self._low = dict.fromkeys(folders, False)
        self._last_step: tuple[str, int] = ("", 0)
        self._lags = False
        self._next = 0.0

    def look(self, now: float, counter: tuple[str, int]) -> None:
        """`counter`: path and value of the highest counter of creates."""
        if now < self._next:
            return
        self._next = now + LOOK_EVERY_S
        self._counter(*counter)
        if self._exposed is not None:
            self._exposed.look(now)
        for folder in self._low:
            disk = os.statvfs(folder)
            self.disk(folder, disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)

    def _counter(self, path: str, value: int) -> None:
        percent = value * 100 // COUNTER_MAX
        step = max((step for step in COUNTER_STEPS if percent >= step), default=0)
        if step and (path, step) != self._last_step:
            self._log.warning(
                "sequence.ceiling", path=path, counter=value, left=max(0, COUNTER_MAX - value),
                mend="create sequential znodes under another parent before the counter overflows",
            )  # fmt: skip
        self._last_step = (path, step)

    def history(self, backlog: int, limit: int) -> None:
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

    def disk(self, folder: Path, free: int, total: int) -> None:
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
    """Looks for such files. `look` may be called often; `counts` by any thread."""

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._config = config
        self._known: dict[str, exposures.Exposure] = {}
        """By the command that ends it: of a directory's files one stands for all."""
        self._next = 0.0

    def counts(self) -> dict[str, int]:
        """How many were found, by what everybody may do; nothing where there is none."""
        kinds = ["write" if one.starts else "read" for one in self._known.values()]
        return {kind: kinds.count(kind) for kind in kinds}

    def look(self, now: float) -> None:
        """`now`: monotonic."""
        if now < self._next:
            return
        self._next = now + EXPOSED_EVERY_S
        exposed = (*exposures.readable(self._config), *exposures.writable(self._config))
        found = {one.command: one for one in exposed}
        for one in [one for command, one in found.items() if command not in self._known]:
            self._log.warning(
                "files.exposed", path=str(one.path), what=one.what, mend=one.command,
                next_start="possible" if one.starts else "refused",
            )  # fmt: skip
        if self._known and not found:
            self._log.info("files.private")
        self._known = found
