"""The expiry of certificates and revocation lists: early warnings in the log, and metrics.

Only a server with TLS reads its certificates. It rereads a file when the file has changed.
"""

from __future__ import annotations

import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.tls.contexts import Stamp, Stores, sets_of, stamp_of
from zkd.telemetry.logs import Log

if TYPE_CHECKING:
    from zkd.config.tls.coverage import Coverage
    from zkd.config.tls.examine import TlsFinding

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
        """The Unix time at which the first certificate in each file expires."""
        self._seen: list[Stamp] = []
        self._warned: dict[Path, int] = {}
        """For each file, the days that were left at the last warning."""
        self._next = 0.0
        self._coverage: dict[str, Coverage] = {}
        """The revocation lists of each TLS set, by the prefix of its keys. Like a port, a set keeps
        the last files that were usable."""
        self._reported: dict[TlsFinding, float] = {}
        """When each present problem of the revocation lists was last logged."""

    def lists_left(self) -> dict[str, float]:
        """Seconds until a CA has no valid revocation list, by trust store."""
        left: dict[str, float] = {}
        for coverage in self._coverage.values():
            if (seconds := coverage.seconds_left(datetime.now(UTC))) is not None:
                left[coverage.file] = round(min(seconds, left.get(coverage.file, seconds)))
        return left

    def list_problems(self) -> dict[str, float]:
        """The number of findings about revocation lists, by trust store."""
        counts: dict[str, float] = {}
        for coverage in self._coverage.values():
            count = len(list(coverage.findings(datetime.now(UTC))))
            counts[coverage.file] = max(count, counts.get(coverage.file, 0))
        return counts

    def left(self) -> dict[str, float]:
        """Return the seconds until the first certificate in each file expires; negative if it has
        expired."""
        now = time.time()
        return {str(path): round(end - now) for path, end in self._ends.items()}

    def look(self, now: float) -> None:
        """Read changed files and log the warnings that are due, at most every LOOK_EVERY_S. `now`
        is the monotonic time."""
        if not self._sets or now < self._next:
            return
        self._next = now + LOOK_EVERY_S
        before, self._seen = self._seen, [stamp_of(tls_set.settings) for tls_set in self._sets]
        if not self._ends or self._seen != before:
            self._read()
        for path, end in self._ends.items():
            days = int((end - time.time()) // DAY_S)
            if days < WARN_DAYS and self._warned.get(path) != days:
                self._warned[path] = days
                self._warn(path, days)
        self._report_lists(now)

    def _report_lists(self, now: float) -> None:
        """Log each problem when it arises, and then once a day."""
        recent = {finding: at for finding, at in self._reported.items() if now - at < DAY_S}
        self._reported = {
            finding: recent.get(finding, now)
            for coverage in self._coverage.values()
            for finding in coverage.findings(datetime.now(UTC))
        }
        for finding in self._reported:
            if finding in recent:
                continue
            fields = {"what": finding.what, "file": finding.where, "mend": finding.mend}
            if finding.wrong:
                self._log.error("revocation.refuses_peers", **fields, code=finding.code)
            else:
                self._log.warning("revocation.needs_update", **fields, code=finding.code)

    def _read(self) -> None:
        from zkd.config.tls.coverage import Coverage
        from zkd.config.tls.examine import ends  # with all of `cryptography`

        expiries = {}
        for tls_set in self._sets:
            try:
                expiries.update(ends(tls_set))
                if tls_set.requires_lists:
                    Stores(tls_set.settings, tls_set.prefix, client_auth="need").accepting()
                    self._coverage = self._coverage | {tls_set.prefix: Coverage(tls_set)}
            except (OperatorError, ValueError) as e:
                self._log.warning("certificate.unreadable", keys=f"{tls_set.prefix}*", error=str(e))
        self._ends = {path: end.timestamp() for path, end in expiries.items()}

    def _warn(self, path: Path, days: int) -> None:
        mend = "replace the file (`zkd tls renew`); the server reloads it without a restart"
        if days < 0:
            self._log.error("certificate.ended", file=str(path), mend=mend)
        else:
            self._log.warning("certificate.ends_soon", file=str(path), days=days, mend=mend)
