"""Auditing in a front-end: each completed write becomes events for the audit sinks.

Without `audit.enable` there is no `Audit`, and pending writes do not keep their bodies. With it the
events are made on the loop, in the order in which the transactions are applied, and handed to the
sinks' queues; nothing here waits for a sink.

Reads that an ACL forbids and logins that fail are audited too (`audit.denied`), every read on
demand (`audit.reads`); Apache ZooKeeper audits neither.

Each write is audited once: by the front-end that has sent it, also if its client has gone
meanwhile. The ephemerals of a session that a client closes are audited by that client's front-end,
the ephemerals of a session that the server ends (or whose front-end is gone) by the first. What was
in flight when the peer died and is read from the log afterwards is not audited.
(`AuditHelper.java`, `DataTree.deleteNodes`, `ZKAuditProvider.addZKStartStopAuditLog`)
"""

from __future__ import annotations

import os
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from zkd.base.addresses import java_form
from zkd.base.bus.txns import CONN, EFFECTS, ERR, LAUNCH, RESULTS, XID, ZXID
from zkd.base.jute.protocol import Err
from zkd.base.system.known_names import Known
from zkd.base.system.rights import user_name
from zkd.plugins.api import AuditEvent, AuditResult
from zkd.server.child import Child
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.telemetry.audit.events import (
    OPERATIONS,
    READS,
    Described,
    Who,
    request_events,
    session_end_events,
)
from zkd.telemetry.audit.sinks import AuditDispatcher

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.plugins.api import Identity
    from zkd.plugins.auth import AuthRegistry
    from zkd.plugins.loader import PluginSet
    from zkd.telemetry.logs import Log
    from zkd.telemetry.metrics.registry import Metrics

STOP_LIMIT_S: Final = 0.5
NAME_WAIT_S: Final = 1.0
"""How long a start waits for the name of the server's user. Without it, events have the number."""
LEFT_BYTES_MAX: Final = 16 << 20
"""How many bytes of requests are kept whose clients have gone before the answer."""
REQUEST_COST: Final = 200
USERS_MAX: Final = 1000

Left = tuple[Who, deque[tuple[int, int, bytes]]]
"""A client that has gone, and (xid, op, body) of what it still had at the peer."""


def begin(
    child: Child, log: Log, registry: Metrics, auth: AuthRegistry, plugins: PluginSet
) -> Audit | None:
    """Audit, if the configuration asks for it and a sink is there."""
    if not child.config.audit_enable:
        return None
    if not plugins.sinks:
        log.error(
            "audit.off",
            reason="audit.enable=true, but no audit plugin can be used",
            refused=[f"{one.source}: {one.reason}" for one in plugins.refused],
        )
        return None
    return Audit(child, registry, auth, plugins)


class Audit:
    """The audit of one front-end, for its event loop."""

    def __init__(
        self, child: Child, registry: Metrics, auth: AuthRegistry, plugins: PluginSet
    ) -> None:
        self._child = child
        self._config: Config = child.config
        self._auth = auth
        dropped = registry.counter_set("zkd_audit_dropped_total")
        self._dispatcher = AuditDispatcher(
            plugins.sinks, faults=plugins.faults, on_drop=dropped.add
        )
        self._emit = self._dispatcher.emit
        self.reads: bool = self._config.audit_reads
        """Every read is audited, not only those that are denied."""
        self._own_name = Known(lambda: user_name(os.geteuid()))
        self._own_name.get(NAME_WAIT_S)
        self._users: dict[tuple[Identity, ...], Described] = {}
        self._left: dict[int, Left] = {}
        """By connection number, the oldest first."""
        self._left_bytes = 0

    def _server_user(self) -> str:
        return self._own_name.get() or str(os.geteuid())

    # -- writes --------------------------------------------------------------------------------

    def completed(self, client: Client, op: int, body: bytes, txn: tuple[Any, ...]) -> None:
        """The transaction of a client's write has been applied; `body`: without RequestHeader."""
        if op in OPERATIONS:
            self._emit_write(self._who(client), op, body, txn)

    def disconnected(self, client: Client) -> None:
        """A connection has ended: its writes in flight may still be executed."""
        waiting = deque(
            (entry[states.XID], entry[states.OP], entry[states.BODY])
            for entry in client.pending
            if len(entry) > states.BODY and entry[states.OP] in OPERATIONS
        )
        if waiting:
            self._left[client.number] = (self._who(client), waiting)
            self._left_bytes += sum(REQUEST_COST + len(body) for _, _, body in waiting)
            while self._left_bytes > LEFT_BYTES_MAX:
                self._forget(next(iter(self._left)))

    def completed_later(self, txn: tuple[Any, ...]) -> None:
        """The transaction of a client that has gone has been applied."""
        who, waiting = self._left.get(txn[CONN], (None, None))
        if who is None or waiting is None:
            return
        while waiting:
            xid, op, body = waiting.popleft()
            self._left_bytes -= REQUEST_COST + len(body)
            if xid == txn[XID]:
                self._emit_write(who, op, body, txn)
                break
        if not waiting:
            self._forget(txn[CONN])

    def _forget(self, number: int) -> None:
        _, waiting = self._left.pop(number)
        self._left_bytes -= sum(REQUEST_COST + len(body) for _, _, body in waiting)

    def _emit_write(self, who: Who, op: int, body: bytes, txn: tuple[Any, ...]) -> None:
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

    def read(self, client: Client, op: int, path: str, err: int) -> None:
        """A read has been answered with this code."""
        if err != Err.NO_AUTH or self._config.audit_denied:
            who = self._who(client)
            result: AuditResult = "failure" if err else "success"
            fields = (READS.get(op, "read"), result, _now_ms(), who.user, who.session, who.ip, path)
            self._emit(AuditEvent(*fields, error=err, identities=who.identities))

    def login_failed(self, client: Client, scheme: str) -> None:
        """A client was not who it said."""
        if self._config.audit_denied:
            fields = (_now_ms(), scheme, client.session, java_form(client.address[0]))
            self._emit(AuditEvent("authenticate", "failure", *fields, error=Err.AUTH_FAILED))

    def _who(self, client: Client) -> Who:
        identities = client.identities
        users = self._users
        if identities not in users:
            if len(users) >= USERS_MAX:
                users.clear()
            users[identities] = Described.of(self._auth, identities)
        found = users[identities]
        return Who(found.user, client.session, java_form(client.address[0]), found.identities)

    # -- sessions and the server ---------------------------------------------------------------

    def session_ended(self, session: int, txn: tuple[Any, ...]) -> None:
        """A closeSession has been applied, whoever asked for it."""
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
        """Clients are let in: the server has started, if all launches are the first ones."""
        child = self._child
        if child.index == 0 and child.launch == min(child.launches.values()):
            self._server_event("serverStart", "success")

    def stop(self) -> None:
        """The server stops: audit that, and write out what is queued."""
        child = self._child
        if child.index == 0 and child.stopping:
            self._server_event("serverStop", "invoked")
        self._dispatcher.stop(STOP_LIMIT_S)

    def _server_event(self, operation: str, result: AuditResult) -> None:
        self._emit(AuditEvent(operation, result, _now_ms(), self._server_user()))


def _now_ms() -> int:
    return int(time.time() * 1000)
