"""Reports to the admin process who sends writes, for the history (zkd/ops/archive/callers.py).

A connection is reported when its first write is applied, again when it writes with other
identities, and at its end. Its report also ends when its session writes elsewhere, because the
connection may be half-open for long after its client has moved.

A login waits for the writes before it, so the identities that a connection has when a write is
applied are those with which it was sent.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

from zkd.base.bus.messages import CallersMessage
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ZXID
from zkd.base.jute.codec import LONG
from zkd.config import Config
from zkd.plugins.api import Identity
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections.client import ClientConnection
from zkd.tree.acl import UNDECIDED
from zkd.tree.effects import ACL

OPEN: Final = (1 << 63) - 1
"""The last zxid in the report of a connection that is still open."""
ENDED_KEPT: Final = 1024
"""The number of ended reports that are sent again to a new admin process."""
RECENT_KEPT: Final = 1024
"""The number of recent reports that commands can ask for: the admin process may not have stored
them yet."""
LEFT_MAX: Final = 10_000
"""The maximum number of remembered connections that have closed with unanswered writes."""
NAMES_MAX: Final = 1000
"""The maximum number of cached names of callers."""
IDENTITY_CHARACTERS: Final = 1024
"""The maximum length of the identity in a report."""
RESTORE: Final = "zkd restore"
"""The identity of the server's own writes for a restore."""

Report = tuple[int, int, int, str, str, int]
"""A caller's session, first zxid, last zxid, address and identity, and this server's ID."""


class CallerReports:
    """Reports the writing connections of one front-end. Call it only from the event loop."""

    def __init__(
        self,
        config: Config,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        auth: AuthRegistry,
    ) -> None:
        self.admin: Outbox | None = None
        self._config = config
        self._launch = launch
        self._loop = loop
        self._auth = auth
        self._open: dict[int, Report] = {}
        """The open report of each connection that has one, by the connection's number."""
        self.writers: dict[bytes, ClientConnection] = {}
        """The connections with an open report, by their session IDs as a transaction's body encodes
        them."""
        self._left: dict[int, Report] = {}
        """The reports of closed connections whose writes may still be applied. A first zxid of 0
        means that no write has been applied."""
        self._ended: deque[Report] = deque(maxlen=ENDED_KEPT)
        self.recent: deque[Report] = deque(maxlen=RECENT_KEPT)
        """The last reports, the oldest first."""
        self._waiting: dict[tuple[int, int], Report] = {}
        self._name = lru_cache(NAMES_MAX)(self._format_name)

    def connect(self, admin: Outbox) -> None:
        """Report to a new admin process from now on, and repeat what its predecessor may have
        lost."""
        self.admin = admin
        for report in (*self._ended, *self._open.values()):
            self._queue(report)

    def configure(self, clients: Iterable[ClientConnection]) -> None:
        """Report these clients at their next write: the history may have been switched on."""
        for client in clients:
            client.reported = False

    def wrote(self, client: ClientConnection, txn: tuple[Any, ...]) -> None:
        """Begin a report at an applied write of a client that is not reported with its present
        identities."""
        if not self._config.history_retain:
            self._end(client.number, txn[ZXID] - 1)
            client.reported = client.identities  # until `configure`
        elif _changes_znodes(txn):
            self._end(client.number, txn[ZXID] - 1)
            client.reported = client.identities
            self._open[client.number] = report = self._report(client, txn[ZXID])
            self.writers[LONG.pack(client.session)] = client
            self._send(report)

    def wrote_elsewhere(self, txn: tuple[Any, ...]) -> None:
        """End the report of a session in `writers`, because it has written by another
        connection."""
        if _changes_znodes(txn):
            client = self.writers[txn[BODY][: LONG.size]]
            self._end(client.number, txn[ZXID] - 1)
            client.reported = False

    def disconnected(self, client: ClientConnection, applied: int) -> None:
        """End the report of a closed connection at the zxid `applied`."""
        report = self._end(client.number, applied)
        if not client.forwarded() or not client.session or not self._config.history_retain:
            return
        if report is None or client.reported is not client.identities:
            report = self._report(client, 0)
        if len(self._left) >= LEFT_MAX:
            self._left = dict(list(self._left.items())[LEFT_MAX // 2 :])
        self._left[client.number] = report

    def wrote_later(self, txn: tuple[Any, ...]) -> None:
        """Extend the report of a closed connection to a write of it that has now been applied."""
        known = self._left.get(txn[CONN])
        if known is not None and _changes_znodes(txn):
            report = (known[0], known[1] or txn[ZXID], txn[ZXID], *known[3:])
            self._left[txn[CONN]] = report
            self._ended.append(report)
            self._send(report)

    def _end(self, number: int, last: int) -> Report | None:
        """End the open report of the connection `number` at the zxid `last`. Return it, or None."""
        known = self._open.pop(number, None)
        if known is None:
            return None
        session = LONG.pack(known[0])
        if (writer := self.writers.get(session)) is not None and writer.number == number:
            del self.writers[session]
        report = (known[0], known[1], last, *known[3:])
        self._ended.append(report)
        self._send(report)
        return report

    def _report(self, client: ClientConnection, first: int) -> Report:
        restores = client.trusted and not client.address[0]  # the console has its user's address
        who = ("", RESTORE) if restores else (client.host_port, self._name(client.identities))
        return (client.session, first, OPEN, *who, self._config.my_id or 0)

    def _format_name(self, identities: tuple[Identity, ...]) -> str:
        """Return SCHEME:USER for each login, without secrets."""
        logins = [
            f"{scheme}:{self._auth.user_name(scheme, id_) or self._auth.redact(scheme, id_)}"
            for scheme, id_ in self._auth.without_groups(identities)
            if scheme not in ("ip", UNDECIDED)
        ]
        return ",".join(logins)[:IDENTITY_CHARACTERS]

    def _send(self, report: Report) -> None:
        self.recent.append(report)
        self._queue(report)

    def _queue(self, report: Report) -> None:
        if not self._waiting:
            self._loop.call_soon(self._send_waiting)
        self._waiting[report[:2]] = report

    def _send_waiting(self) -> None:
        reports, self._waiting = list(self._waiting.values()), {}
        if self.admin is not None:
            self.admin.send(CallersMessage(self._launch, reports))


def _changes_znodes(txn: tuple[Any, ...]) -> bool:
    effects = txn[EFFECTS]
    return bool(effects) and effects[0][0] <= ACL
