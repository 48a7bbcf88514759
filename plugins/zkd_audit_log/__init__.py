"""An audit sink that writes one line per event, in Apache ZooKeeper's format.

    2026-11-22 18:00:35,123 INFO audit.Slf4jAuditLogger: session=0x1..<TAB>user=..<TAB>..

Failures have the level ERROR. Fields that do not apply are omitted. Backslashes and unprintable
characters in values are escaped (`zkd.base.escape`), so that a client cannot forge or hide part of
a line. All processes append to the same file, with whole lines in each write. The file is
rotated (`audit.log` to `audit.log.1`, and so on) under a lock.
(`org.apache.zookeeper.audit.AuditEvent`, `Slf4jAuditLogger`, the appender RFAAUDIT of logback.xml)

Settings: `plugin.audit.log.file` (zookeeper_audit.log in dataLogDir or dataDir), `.maxBytes`
(10485760; 0 disables rotation, for use with logrotate), `.backups` (10), `.utc` (false).
If neither `.maxBytes` nor `.backups` is set, the files take at most a tenth of their volume.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from zkd.plugins.api import AuditEvent, AuditSink, Config, flag, hookimpl, settings
from zkd.plugins.support import open_log, printable

FILE_NAME: Final = "zookeeper_audit.log"
MAX_BYTES: Final = 10 * 1024 * 1024
BACKUPS: Final = 10
VOLUME_SHARE: Final = 10

Line = Callable[[AuditEvent], str]
"""A function that formats an event as a line without a trailing newline."""


def fields(event: AuditEvent) -> list[tuple[str, str]]:
    """Return the fields that apply, in Apache ZooKeeper's order, with the result last."""
    pairs = (
        ("session", None if event.session is None else f"{event.session & (1 << 64) - 1:#x}"),
        ("user", event.user),
        ("ip", event.ip),
        ("operation", event.operation),
        ("znode", event.znode),
        ("znode_type", event.znode_type),
        ("acl", event.acl),
        ("result", event.result),
    )
    return [(name, value) for name, value in pairs if value is not None]


def text_line(event: AuditEvent, *, utc: bool = False) -> str:
    """Format an event as a line without a trailing newline."""
    seconds, milliseconds = divmod(event.time_ms, 1000)
    when = time.gmtime(seconds) if utc else time.localtime(seconds)
    stamp = time.strftime("%Y-%m-%d %H:%M:%S", when)
    level = "ERROR" if event.result == "failure" else "INFO"
    pairs = "\t".join(f"{name}={printable(value)}" for name, value in fields(event))
    return f"{stamp},{milliseconds:03d} {level} audit.Slf4jAuditLogger: {pairs}"


class AuditFile(AuditSink):
    """A sink that appends to `path`. Other processes may append to the file or rename it."""

    def __init__(
        self,
        name: str,
        path: Path,
        line: Line,
        *,
        max_bytes: int = MAX_BYTES,
        backups: int = BACKUPS,
    ) -> None:
        self.name = name
        self._path = path
        self._line = line
        self._max_bytes = max_bytes
        self._backups = backups
        self._file: int | None = None
        self._before: os.stat_result | None = None
        """The status of the previous file, whose owner, group and mode a new file inherits."""

    def write(self, event: AuditEvent) -> None:
        self.write_many([event])

    def write_many(self, events: Sequence[AuditEvent]) -> None:
        lines = [(self._line(event) + "\n").encode("utf-8", "backslashreplace") for event in events]
        file, data = self._current(), b"".join(lines)
        if not self._max_bytes or os.fstat(file).st_size + len(data) <= self._max_bytes:
            self._append(file, data)
            return
        for line in lines:
            file = self._current()
            if 0 < os.fstat(file).st_size > self._max_bytes - len(line):
                file = self._roll(len(line))
            self._append(file, line)

    def _append(self, file: int, data: bytes) -> None:
        if os.write(file, data) != len(data):
            raise OSError(f"{self._path}: a line was only partly written")

    def close(self) -> None:
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _current(self) -> int:
        """Return the descriptor of the current file, which another process may have rotated."""
        if self._file is not None:
            mine = os.fstat(self._file)
            try:
                named = self._path.stat()
            except FileNotFoundError:
                named = None
            if named is not None and (named.st_dev, named.st_ino) == (mine.st_dev, mine.st_ino):
                return self._file
            self.close()
            self._before = mine
        self._file = open_log(self._path, self._before)
        return self._file

    def _roll(self, coming: int) -> int:
        """Rotate the full file unless another process just did, and return the new descriptor."""
        lock = os.open(f"{self._path}.lock", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o640)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            file = self._current()
            if os.fstat(file).st_size + coming > self._max_bytes:
                for n in range(self._backups - 1, 0, -1):
                    older = self._backup(n)
                    if older.exists():
                        older.replace(self._backup(n + 1))
                if self._backups:
                    self._path.replace(self._backup(1))
                else:
                    self._path.unlink()
            return self._current()
        finally:
            os.close(lock)

    def _backup(self, n: int) -> Path:
        return self._path.with_name(f"{self._path.name}.{n}")


def _fitting_size(path: Path) -> int:
    """Return the file size at which `path` and its backups fit in their share of the volume."""
    for folder in path.absolute().parents:
        try:
            total = shutil.disk_usage(folder).total
        except OSError:  # the directory may not exist yet
            continue
        return min(MAX_BYTES, total // VOLUME_SHARE // (BACKUPS + 1)) or MAX_BYTES
    return MAX_BYTES


def audit_file(config: Config, name: str, file_name: str, line: Line) -> AuditFile:
    """Create the sink of plugin `audit.NAME` from its settings `file`, `maxBytes` and `backups`."""
    own = settings(config, f"audit.{name}")
    folder = config.get("dataLogDir") or config.get("dataDir") or "."
    path = Path(own.get("file", str(Path(folder) / file_name)))
    default_size = MAX_BYTES if "backups" in own else _fitting_size(path)
    return AuditFile(
        name,
        path,
        line,
        max_bytes=int(own.get("maxBytes", default_size)),
        backups=int(own.get("backups", BACKUPS)),
    )


@hookimpl
def zkd_audit_sinks(config: Config) -> list[AuditSink]:
    utc = flag(settings(config, "audit.log"), "utc", False)
    return [audit_file(config, "log", FILE_NAME, partial(text_line, utc=utc))]
