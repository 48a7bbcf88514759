"""Certificate expiry: an early warning in the log, and a metric.

Only a server with TLS reads its certificates. It rereads a file when the file has changed.
"""

from __future__ import annotations

import time
from pathlib import Path

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.tls.contexts import sets_of
from zkd.telemetry.logs import Log

LOOK_EVERY_S = 10.0
DAY_S = 86400
WARN_DAYS = 30
"""The log warns once a day if a certificate expires within this number of days."""


class Certificates:
    """Watches the certificate files. `look` may be called often; `left` by any thread."""

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._sets = sets_of(config)
        self._ends: dict[Path, float] = {}
        """Wall-clock seconds."""
        self._seen: dict[Path, int] = {}
        self._warned: dict[Path, int] = {}
        """Days that were left at the last warning."""
        self._next = 0.0

    def left(self) -> dict[str, float]:
        """Seconds until the first certificate in each file ends; negative: since."""
        now = time.time()
        return {str(path): round(end - now) for path, end in self._ends.items()}

    def look(self, now: float) -> None:
        """`now`: monotonic."""
        if not self._sets or now < self._next:
            return
        self._next = now + LOOK_EVERY_S
        if not self._ends or any(_changed(path) != seen for path, seen in self._seen.items()):
            self._read()
        for path, end in self._ends.items():
            days = int((end - time.time()) // DAY_S)
            if days < WARN_DAYS and self._warned.get(path) != days:
                self._warned[path] = days
                self._warn(path, days)

    def _read(self) -> None:
        from zkd.config.tls.examine import ends  # with all of `cryptography`

        expiries = {}
        for tls_set in self._sets:
            try:
                expiries.update(ends(tls_set))
            except (OperatorError, ValueError) as e:
                self._log.warning("certificate.unreadable", keys=f"{tls_set.prefix}*", error=str(e))
        self._ends = {path: end.timestamp() for path, end in expiries.items()}
        self._seen = {path: _changed(path) for path in expiries}

    def _warn(self, path: Path, days: int) -> None:
        mend = "replace the file (`zkd tls renew`); the server reloads it without a restart"
        if days < 0:
            self._log.error("certificate.ended", file=str(path), mend=mend)
        else:
            self._log.warning("certificate.ends_soon", file=str(path), days=days, mend=mend)


def _changed(path: Path) -> int:
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return 0
