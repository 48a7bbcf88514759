"""Keeps the marks of the voters' disks (zkd/zab/progress.py) in dataDir/progress.json."""

from __future__ import annotations

import math
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final

from zkd.base.system.files import replace_bytes
from zkd.storage.files import PROGRESS_NAME
from zkd.telemetry.logs import Log
from zkd.zab.outputs import RolledBack, SaveProgress
from zkd.zab.progress import DiskMarks

WRITE_EVERY_S: Final = 1.0


class ProgressFile:
    """Reads and writes progress.json. A failure weakens the detection, but stops no server."""

    def __init__(self, data_dir: Path, log: Log) -> None:
        self._path = data_dir / PROGRESS_NAME
        self._log = log
        self._has_warned = False
        self.latest = self._written = self._read()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="progress")
        self._writing: Future[None] | None = None
        self._due = 0.0

    def save(self, output: SaveProgress) -> None:
        """Take the progress for the next write. Wait for that write if it must be durable."""
        self.latest = output.progress
        if output.durable:
            self._thread.submit(self._write, self.latest).result()

    def tick(self, now: float) -> None:
        """Begin to write changed marks, unless the disk is still busy with earlier ones."""
        is_idle = self._writing is None or self._writing.done()
        if self.latest is not self._written and is_idle and now >= self._due:
            self._due = now + WRITE_EVERY_S
            self._writing = self._thread.submit(self._write, self.latest)

    def due_at(self) -> float:
        """Return the monotonic time at which `tick` has marks to write."""
        return math.inf if self.latest is self._written else self._due

    def report(self, output: RolledBack) -> None:
        """Log that a voter's disk is behind its mark."""
        self._log.warning(
            "member.rolled_back",
            sid=output.sid,
            zxid=hex(output.position),
            acknowledged=hex(output.mark),
            witness=output.witness,
            mend="start all voters; the server then synchronizes by itself",
        )

    def _read(self) -> DiskMarks:
        try:
            return DiskMarks.parse(self._path.read_bytes())
        except FileNotFoundError:
            return DiskMarks()
        except (OSError, ValueError) as error:
            self._warn(f"cannot be read, and will be replaced: {error}")
            return DiskMarks()

    def _write(self, progress: DiskMarks) -> None:
        is_flag_new = progress.rolled_back != self._written.rolled_back
        try:
            replace_bytes(
                self._path,
                progress.encode(),
                sync="content and name" if is_flag_new else "content",
                adopted=True,
            )
        except OSError as error:
            self._warn(f"cannot be written, and will be tried again: {error.strerror or error}")
        else:
            self._written, self._has_warned = progress, False

    def _warn(self, reason: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._log.warning("member.progress_not_kept", file=str(self._path), reason=reason)
