"""Reports to the admin process who sends writes, for the history (zkd/ops/archive/callers.py).

A report names a connection's user for a range of zxids. The range begins at the connection's first
applied write. It ends when the connection closes or changes identities, or when the session writes
through another connection. A login waits for earlier writes, so each write is reported under the
identities with which it was sent.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from zkd.base.bus.messages import CallersMessage, Txn
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ZXID
from zkd.base.jute.codec import LONG
from zkd.config import Config
from zkd.plugins.api import Identity
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections.client import ClientConnection
from zkd.tree.acl import UNDECIDED
from zkd.tree.effects import ACL, KIND

OPEN: Final = (1 << 63) - 1
"""The upper bound of a writer's zxid range while its connection is still open."""
ENDED_KEPT: Final = 1024
"""The number of finished records of who wrote which zxids, kept to resend if admin restarts."""
RECENT_KEPT: Final = 1024
"""The number of recent records of who wrote which zxids, for queries before admin stores them."""
LEFT_MAX: Final = 10_000
"""The maximum number of remembered connections that have closed with unanswered writes."""
NAMES_MAX: Final = 1000
"""The maximum number of identity sets whose formatted names are cached."""
IDENTITY_CHARACTERS: Final = 1024
"""The maximum length of a writer's identity in the history, in characters."""
RESTORE: Final = "zkd restore"
"""The identity under which the history records the writes of a restore."""

Report = tuple[int, int, int, str, str, int]
"""Who wrote in a range of zxids: session, first zxid, last zxid, address, identity, server ID."""


class CallerReports:
    """Reports to the admin process which client wrote in which range of zxids. Not thread-safe."""

    def __init__(
        self, config: Config, launch: int, loop: asyncio.AbstractEventLoop, auth: AuthRegistry
    ) -> None:
        self.admin: Outbox | None = None
        self._config = config
        self._launch = launch
        self._loop = loop
        self._auth = auth
        self._open: dict[int, Report] = {}
        """The unfinished zxid range of each connection that has written, by connection number."""
        self.writers: dict[bytes, ClientConnection] = {}
        """The connections with an unfinished zxid range, by session ID encoded as 8 bytes."""
        self._left: dict[int, Report] = {}
        """The `Report` of each connection that closed with writes in flight, by connection number.
        Its first zxid is 0 until one of the writes is applied."""
        self._ended: deque[Report] = deque(maxlen=ENDED_KEPT)
        self.recent: deque[Report] = deque(maxlen=RECENT_KEPT)
        """The latest records of who wrote in which range of zxids, the oldest first."""
        self._waiting: dict[tuple[int, int], Report] = {}
        self._name = lru_cache(NAMES_MAX)(self._format_name)

    def connect(self, admin: Outbox) -> None:
        """Report to a new admin process, and resend what its predecessor may have lost."""
        self.admin = admin
        for report in (*self._ended, *self._open.values()):
            self._queue(report)

    def configure(self, clients: Iterable[ClientConnection]) -> None:
        """Report each client again at its next write, in case a reload has enabled the history."""
        for client in clients:
            client.reported = False

    def wrote(self, client: ClientConnection, txn: Txn) -> None:
        """Report the client's present identities as the author of its writes from `txn` on."""
        if not self._config.history_retain:
            self._end(client.number, txn[ZXID] - 1)
            client.reported = client.identities  # until `configure`
        elif _changes_znodes(txn):
            self._end(client.number, txn[ZXID] - 1)
            client.reported = client.identities
            self._open[client.number] = report = self._report(client, txn[ZXID])
            self.writers[LONG.pack(client.session)] = client
            self._send(report)

    def wrote_elsewhere(self, txn: Txn) -> None:
        """End the zxid range attributed to a session's old connection: a new one wrote `txn`."""
        if _changes_znodes(txn):
            client = self.writers[txn[BODY][: LONG.size]]
            self._end(client.number, txn[ZXID] - 1)
            client.reported = False

    def disconnected(self, client: ClientConnection, applied: int) -> None:
        """End the zxid range that the history attributes to a closed connection, at `applied`."""
        report = self._end(client.number, applied)
        if not client.forwarded() or not client.session or not self._config.history_retain:
            return
        if report is None or client.reported is not client.identities:
            report = self._report(client, 0)
        if len(self._left) >= LEFT_MAX:
            self._left = dict(list(self._left.items())[LEFT_MAX // 2 :])
        self._left[client.number] = report

    def wrote_later(self, txn: Txn) -> None:
        """Attribute `txn` in the history to its connection, which closed before it applied."""
        known = self._left.get(txn[CONN])
        if known is not None and _changes_znodes(txn):
            session, first, _, address, identity, server = known
            report = (session, first or txn[ZXID], txn[ZXID], address, identity, server)
            self._left[txn[CONN]] = report
            self._ended.append(report)
            self._send(report)

    def _end(self, number: int, last: int) -> Report | None:
        """Report that connection `number` wrote up to zxid `last`. Return the report, or None."""
        known = self._open.pop(number, None)
        if known is None:
            return None
        session, first, _, address, identity, server = known
        key = LONG.pack(session)
        if (writer := self.writers.get(key)) is not None and writer.number == number:
            del self.writers[key]
        report = (session, first, last, address, identity, server)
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


def _changes_znodes(txn: Txn) -> bool:
    effects = txn[EFFECTS]
    return bool(effects) and effects[0][KIND] <= ACL
