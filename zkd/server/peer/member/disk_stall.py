"""Reports that a member has stepped down because of its disk (`zkd/zab/state.py`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zkd.zab.state import DISK_STALLED

if TYPE_CHECKING:
    from pathlib import Path

    from zkd.telemetry.logs import Log
    from zkd.zab.peer import QuorumPeer


class DiskStall:
    """Logs the beginning and the end of each stall once."""

    def __init__(self, log: Log, log_dir: Path) -> None:
        self._log = log
        self._log_dir = log_dir
        self._since: float | None = None

    @property
    def reason(self) -> str:
        """Why this server does not serve; empty if its disk is not the cause."""
        return "" if self._since is None else DISK_STALLED

    def look(self, core: QuorumPeer | None, now: float) -> None:
        """Compare with the core. Without a core storage is restarting, and a stall continues."""
        if core is None:
            return
        if core.disk.stalled and self._since is None:
            self._since = now
            self._log.error(
                "member.disk_stalled",
                where=str(self._log_dir),
                mend="check the disk (dmesg, iostat), or write less; the member rejoins when the "
                "disk has caught up",
            )
        elif not core.disk.stalled and self._since is not None:
            self._log.info("member.disk_answers", seconds=round(now - self._since, 1))
            self._since = None
