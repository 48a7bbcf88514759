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
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import CallersMessage
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ZXID
from zkd.base.jute.codec import LONG
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.tree.acl import UNDECIDED
from zkd.tree.effects import ACL

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.plugins.api import Identity
    from zkd.plugins.auth import AuthRegistry

OPEN: Final = (1 << 63) - 1
"""The last zxid of a connection that has not ended."""
ENDED_KEPT: Final = 1024
"""This many reports of ended connections are sent again to a new admin process."""
RECENT_KEPT: Final = 1024
"""This many of the last reports are given to commands: the admin process may not have stored
them."""
LEFT_MAX: Final = 10_000
"""This many connections are remembered that have ended with unanswered writes."""
NAMES_MAX: Final = 1000
IDENTITY_CHARACTERS: Final = 1024
RESTORE: Final = "zkd restore"
"""The identity of the server's own writes for a restore."""

Report = tuple[int, int, int, str, str, int]
"""Session, first zxid, last zxid, address, identity, number of the server."""


class CallerReports:
    """The reports of one front-end, for its event loop."""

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
        """The last report of each connection that has one, by its number."""
        self.writers: dict[bytes, Client] = {}
        """These connections by their sessions, encoded as a transaction's body begins."""
        self._left: dict[int, Report] = {}
        """The same of ended connections whose writes may still be applied; a first zxid of 0 means
        that none has been."""
        self._ended: deque[Report] = deque(maxlen=ENDED_KEPT)
        self.recent: deque[Report] = deque(maxlen=RECENT_KEPT)
        """The last reports, the oldest first."""
        self._waiting: dict[tuple[int, int], Report] = {}
        self._names: dict[tuple[Identity, ...], str] = {}

    def connect(self, admin: Outbox) -> None:
        """Report to a new admin process, also what the last one may have lost."""
        self.admin = admin
        for report in (*self._ended, *self._open.values()):
            self._queue(report)

    def configure(self, clients: Iterable[Client]) -> None:
        """Report these clients at their next write: the history may have been switched on."""
        for client in clients:
            client.reported = False

    def wrote(self, client: Client, txn: tuple[Any, ...]) -> None:
        """A transaction is applied of a client that is not reported with its present identities."""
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
        """A transaction is applied of a session in `writers` that its connection has not sent."""
        if _changes_znodes(txn):
            client = self.writers[txn[BODY][: LONG.size]]
            self._end(client.number, txn[ZXID] - 1)
            client.reported = False

    def disconnected(self, client: Client, applied: int) -> None:
        """A connection ends when the transactions up to `applied` are applied."""
        report = self._end(client.number, applied)
        sent = [entry for entry in client.pending if entry[states.STATE] == states.SENT]
        if not sent or not client.session or not self._config.history_retain:
            return
        if report is None or client.reported is not client.identities:
            report = self._report(client, 0)
        if len(self._left) >= LEFT_MAX:
            self._left = dict(list(self._left.items())[LEFT_MAX // 2 :])
        self._left[client.number] = report

    def wrote_later(self, txn: tuple[Any, ...]) -> None:
        """A transaction of a client that has gone is applied."""
        known = self._left.get(txn[CONN])
        if known is not None and _changes_znodes(txn):
            report = (known[0], known[1] or txn[ZXID], txn[ZXID], *known[3:])
            self._left[txn[CONN]] = report
            self._ended.append(report)
            self._send(report)

    def _end(self, number: int, last: int) -> Report | None:
        """Report that a connection's present report ends at this zxid, if it has one."""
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

    def _report(self, client: Client, first: int) -> Report:
        restores = client.trusted and not client.address[0]  # the console has its user's address
        who = ("", RESTORE) if restores else (client.peer, self._name(client.identities))
        return (client.session, first, OPEN, *who, self._config.my_id or 0)

    def _name(self, identities: tuple[Identity, ...]) -> str:
        """SCHEME:USER of each login, without secrets."""
        name = self._names.get(identities)
        if name is None:
            if len(self._names) >= NAMES_MAX:
                self._names.clear()
            logins = [
                f"{scheme}:{self._auth.user_name(scheme, id_) or self._auth.redact(scheme, id_)}"
                for scheme, id_ in self._auth.without_groups(identities)
                if scheme not in ("ip", UNDECIDED)
            ]
            name = self._names[identities] = ",".join(logins)[:IDENTITY_CHARACTERS]
        return name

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
