"""Auditing in a front-end: each completed write becomes events for the audit sinks.

Events are made on the event loop, in zxid order, and are queued. While a sink is behind, writes
wait in the `WriteQueue`. Unlike Apache ZooKeeper, zkd can also audit denied reads and failed logins
(`audit.denied`), and all reads (`audit.reads`). These never wait. Without `audit.enable`, no
`Audit` exists.

Each write is audited once, by the front-end that forwarded it, even if its client has disconnected.
Deleted ephemerals are audited by the front-end that forwarded the closeSession, or by front-end 1
if the server ended the session or the forwarding front-end is gone. Writes that were in flight when
the peer died, and are read from the log afterwards, are not audited. (`AuditHelper.java`,
`DataTree.deleteNodes`, `ZKAuditProvider.addZKStartStopAuditLog`)
"""

from __future__ import annotations

import os
import time
from collections import deque
from functools import lru_cache, partial
from typing import Final

from zkd.base import budget
from zkd.base.addresses import java_form
from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import CONN, EFFECTS, ERR, LAUNCH, RESULTS, XID, ZXID
from zkd.base.jute.protocol import Err
from zkd.base.system.known_names import Known
from zkd.base.system.rights import user_name
from zkd.config import Config
from zkd.plugins.api import AuditEvent, AuditResult
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.loader import PluginSet
from zkd.server.child import Child
from zkd.server.frontend.connections.client import ClientConnection
from zkd.telemetry.audit.events import (
    OPERATIONS,
    READS,
    Described,
    Who,
    request_events,
    session_end_events,
)
from zkd.telemetry.audit.sinks import AuditDispatcher
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics

STOP_LIMIT_S: Final = 3.0
"""The maximum time that a stopping front-end waits for the audit sinks to take queued events. It
fits into the time that the supervisor allows (AUDIT_STOP_S)."""
NAME_WAIT_S: Final = 1.0
"""The maximum wait at startup to look up the server's Unix user name. The fallback is the UID."""
REQUEST_COST: Final = 200
"""The bytes of memory that a write kept for auditing takes beside its body."""
USERS_MAX: Final = 1000
"""The maximum number of identity sets whose description for audit events is cached."""

Departed = tuple[Who, deque[tuple[int, int, bytes]]]
"""The client of a closed connection, and the (xid, op, body) of its unanswered writes."""


def open_audit(
    child: Child, log: Log, registry: Metrics, auth: AuthRegistry, plugins: PluginSet
) -> Audit | None:
    """Return the front-end's audit, or None if auditing is off or no sink can be used."""
    if not child.config.audit_enable:
        return None
    if not plugins.sinks:
        log.error(
            "audit.off",
            reason="audit.enable=true, but no audit plugin can be used",
            refused=[f"{plugin.source}: {plugin.reason}" for plugin in plugins.refused],
        )
        registry.gauge_set("zkd_audit_stalled", lambda: {"none": 1})
        return None
    return Audit(child, registry, auth, plugins)


class Audit:
    """Makes the audit events of one front-end. Call it only from the event loop."""

    def __init__(
        self, child: Child, registry: Metrics, auth: AuthRegistry, plugins: PluginSet
    ) -> None:
        self._child = child
        self._config: Config = child.config
        self._auth = auth
        memory, frontends = self._config.memory_budget, self._config.frontends
        dropped = registry.counter_set("zkd_audit_dropped_total")
        room = budget.AUDIT_EVENTS.of(memory) // frontends
        self._dispatcher = AuditDispatcher(
            plugins.sinks, faults=plugins.faults, queue_bytes=room, on_drop=dropped.add
        )
        registry.gauge_set("zkd_audit_stalled", self._dispatcher.stalled)
        self._emit = self._dispatcher.emit
        self.reads: bool = self._config.audit_reads
        """Whether every read is audited, and not only denied reads."""
        self._own_name = Known(lambda: user_name(os.geteuid()))
        self._own_name.get(NAME_WAIT_S)
        self._describe = lru_cache(USERS_MAX)(partial(Described.of, auth))
        self._departed: dict[int, Departed] = {}
        """The closed connections with unanswered writes, by connection number, the oldest first."""
        self._departed_bytes = 0
        self._departed_max = budget.AUDIT_DEPARTED.of(memory) // frontends

    def _server_user(self) -> str:
        return self._own_name.get() or str(os.geteuid())

    def tick(self, passed_s: float) -> None:
        """Check the sinks for progress. `passed_s` is the planned time since the last call."""
        self._dispatcher.tick(passed_s)

    # -- writes --------------------------------------------------------------------------------

    def admits_write(self, in_flight: int) -> bool:
        """Return whether the sinks can take the events of a write behind `in_flight` others."""
        return self._dispatcher.admits_write(in_flight)

    def completed(self, client: ClientConnection, op: int, body: bytes, txn: Txn) -> None:
        """Audit a write whose transaction has been applied. `body` follows the RequestHeader."""
        if op in OPERATIONS:
            self._emit_write(self._who(client), op, body, txn)

    def disconnected(self, client: ClientConnection) -> None:
        """Keep the unanswered writes of a closed connection, because they may still be executed."""
        waiting = deque(
            (request.xid, request.op, request.body)
            for request in client.forwarded()
            if request.body is not None and request.op in OPERATIONS
        )
        if waiting:
            self._departed[client.number] = (self._who(client), waiting)
            self._departed_bytes += sum(REQUEST_COST + len(body) for _, _, body in waiting)
            while self._departed_bytes > self._departed_max and len(self._departed) > 1:
                self._forget(next(iter(self._departed)))

    def completed_later(self, txn: Txn) -> None:
        """Audit a write whose transaction has been applied after its connection closed."""
        who, waiting = self._departed.get(txn[CONN], (None, None))
        if who is None or waiting is None:
            return
        while waiting:
            xid, op, body = waiting.popleft()
            self._departed_bytes -= REQUEST_COST + len(body)
            if xid == txn[XID]:
                self._emit_write(who, op, body, txn)
                break
        if not waiting:
            self._forget(txn[CONN])

    def _forget(self, number: int) -> None:
        _, waiting = self._departed.pop(number)
        self._departed_bytes -= sum(REQUEST_COST + len(body) for _, _, body in waiting)

    def _emit_write(self, who: Who, op: int, body: bytes, txn: Txn) -> None:
        for event in request_events(
            op,
            body,
            who,
            err=txn[ERR],
            effects=txn[EFFECTS],
            results=txn[RESULTS],
            time_ms=_now_ms(),
            zxid=txn[ZXID],
            redact=self._auth.redact,
        ):
            self._emit(event)

    # -- reads and logins ----------------------------------------------------------------------

    def read(self, client: ClientConnection, op: int, path: str, err: int) -> None:
        """Audit a read that was answered with the code `err`."""
        if err != Err.NO_AUTH or self._config.audit_denied:
            who = self._who(client)
            result: AuditResult = "failure" if err else "success"
            fields = (READS.get(op, "read"), result, _now_ms(), who.user, who.session, who.ip, path)
            self._dispatcher.offer(AuditEvent(*fields, error=err, identities=who.identities))

    def login_failed(self, client: ClientConnection, scheme: str) -> None:
        if self._config.audit_denied:
            fields = (_now_ms(), scheme, client.session, java_form(client.address[0]))
            event = AuditEvent("authenticate", "failure", *fields, error=Err.AUTH_FAILED)
            self._dispatcher.offer(event)

    def _who(self, client: ClientConnection) -> Who:
        described = self._describe(client.identities)
        address = java_form(client.address[0])
        return Who(described.user, client.session, address, described.identities)

    # -- sessions and the server ---------------------------------------------------------------

    def session_ended(self, session: int, txn: Txn) -> None:
        """Audit the deletion of a session's ephemerals, unless another front-end audits it."""
        child = self._child
        reporter = txn[LAUNCH]
        if reporter not in child.launches.values():
            reporter = child.launches.get("frontend 1", child.launch)
        if reporter != child.launch:
            return
        for event in session_end_events(
            session, txn[EFFECTS], user=self._server_user(), time_ms=_now_ms(), zxid=txn[ZXID]
        ):
            self._emit(event)

    def started(self) -> None:
        """Audit the start of the server, if this is the first launch of the first front-end."""
        child = self._child
        if child.index == 0 and child.launch == min(child.launches.values()):
            self._server_event("serverStart", "success")

    def stop(self) -> None:
        """Audit the server's stop if this is the first front-end, and flush the audit sinks."""
        child = self._child
        if child.index == 0 and child.stopping:
            self._server_event("serverStop", "invoked")
        self._dispatcher.stop(STOP_LIMIT_S)

    def _server_event(self, operation: str, result: AuditResult) -> None:
        self._emit(AuditEvent(operation, result, _now_ms(), self._server_user()))


def _now_ms() -> int:
    return int(time.time() * 1000)
