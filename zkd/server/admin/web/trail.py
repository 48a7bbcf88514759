"""The audit trail of the admin server: a log line and an audit event for each notable request.

Reported are refusals, commands that change the server, and answers that hold data of the tree. A
thread of its own writes them, in the order in which they ended, so that no request waits for a
plugin or a disk.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from zkd.base.addresses import java_form
from zkd.base.jute.protocol import Err
from zkd.config import Config
from zkd.plugins.api import AuditEvent, Identity
from zkd.server.admin.web import link
from zkd.server.admin.web.schemes import Schemes
from zkd.telemetry.audit.sinks import AuditDispatcher
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics

STOP_LIMIT_S: Final = 0.2
REFUSALS_SHARE: Final = 0.5
"""The part of a sink's queue that refusals may fill, so that they displace no command."""
CODES: Final = {401: int(Err.AUTH_FAILED), 403: int(Err.NO_AUTH)}
"""HTTP status -> the code that a client of ZooKeeper gets for the same reason."""


@dataclass(frozen=True, slots=True)
class Done:
    """A finished request. `operation` is the first name of the command, or the path of a page
    without its slash. `identities` is empty without a login. `status` is the HTTP status."""

    operation: str
    address: str
    identities: tuple[Identity, ...]
    status: int
    succeeded: bool
    claimed: str | None = None
    """The user's name in the credentials, which is reported if they were wrong."""
    znode: str | None = None
    session: int | None = None
    """The znode or the session that a request of the console was about."""


class Trail:
    """The audit trail of the admin server. `write` is for the event loop, `stop` for its end."""

    def __init__(self, config: Config, log: Log, schemes: Schemes, registry: Metrics) -> None:
        self._config = config
        self._log = log
        self._schemes = schemes
        self._dropped = registry.counter_set("zkd_audit_dropped_total")
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="audit trail")
        self._dispatcher: AuditDispatcher | None = None

    def write(self, done: Done) -> None:
        """Write a finished request to the log and the audit log. This method never blocks."""
        self._thread.submit(self._guarded, self._write, done, int(time.time() * 1000))

    def stop(self) -> None:
        """Write the queued events. A sink that does not finish in time is abandoned."""
        with contextlib.suppress(TimeoutError):
            self._thread.submit(self._guarded, self._stop).result(2 * STOP_LIMIT_S)

    def _guarded(self, call: Callable[..., None], *arguments: object) -> None:
        try:
            call(*arguments)
        except Exception as error:  # noqa: BLE001  the thread's main loop
            self._log.exception("web.failed", error)

    def _write(self, done: Done, time_ms: int) -> None:
        who = self._schemes.described(done.identities) if done.identities else None
        user = who.user if who is not None else done.claimed
        if done.identities == link.LOGIN.identities:
            user = link.USER
        self._log.info(
            "web.command",
            client=done.address,
            user=user,
            command=done.operation,
            status=done.status,
            succeeded=done.succeeded,
        )
        denied = done.status in CODES
        if not self._config.audit_enable or (denied and not self._config.audit_denied):
            return
        if self._dispatcher is None:
            plugins = self._schemes.plugins()
            self._dispatcher = AuditDispatcher(
                plugins.sinks, faults=plugins.faults, on_drop=self._dropped.add
            )
        event = AuditEvent(
            done.operation,
            "success" if done.succeeded else "failure",
            time_ms,
            user,
            session=done.session,
            ip=java_form(done.address),
            znode=done.znode,
            error=CODES.get(done.status, 0),
            identities=who.identities if who is not None else (),
        )
        self._dispatcher.offer(event, REFUSALS_SHARE if denied else 1.0)

    def _stop(self) -> None:
        if self._dispatcher is not None:
            self._dispatcher.stop(STOP_LIMIT_S)
