"""Reports callers to the admin process (known_callers.py), and remembers who had a session last.

A connect or a login only puts the connection into `Clients.identified`. The next report or the
close counts it in the rows of its logins. A report is one message with the rows that have changed.
The rows of connected callers stay here, so no flood can remove them from the table.
"""

from __future__ import annotations

import time
from collections import ChainMap, OrderedDict
from functools import lru_cache
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.messages import SightingsMessage
from zkd.base.jute.protocol import Op
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.logins import SASL
from zkd.server.frontend.connections.client import ClientConnection, Clients, format_address
from zkd.server.frontend.connections.states import HELD
from zkd.server.frontend.reporting.callers import CallerReports
from zkd.telemetry.status.caller_table import REFRESH_MS
from zkd.telemetry.status.connections import NO_LOGINS

TEXT_CHARS: Final = 256
"""The length at which a user's name or a refusal is cut. Clients choose both."""
LOGINS_MAX: Final = 16
"""The most rows of one connection. If it has more logins, the table counts as incomplete."""
LOGIN_WITHIN_S: Final = 2.0
"""For this time, a silent connection without a login gets no row, because a login may follow."""
REPORT_S: Final = 1.0
"""The interval of the periodic reports, each of which wakes the admin process. A question for the
callers causes a report at once."""
EARLY_ROWS: Final = 100
"""With this many changed rows, the next tick reports them, so that a flood's rows do not pile up.
Beside the cost of these rows, that of a message is small."""
LEFT_MAX: Final = budget.LAST_CLIENTS.most // 2 // (4 * TEXT_CHARS + 600)
"""The number of closed sessions whose clients are remembered, and also of abandoned sessions."""


class Sighting:
    """The row of a caller that is connected, or whose last changes are not reported yet."""

    def __init__(self, key: Any, since_ms: int) -> None:
        self.key = key
        self.since_ms = since_ms
        self.unreported = 0
        """The number of connections since the last report."""
        self.connected = self.session = self.refused_ms = 0
        self.refusal = ""

    def fields(self, now_ms: int, connections: int, connected: int) -> Any:
        """Return the fields of a `CallerRow`."""
        times = (min(self.since_ms, now_ms), now_ms)
        rest = (connections, connected, self.session, self.refusal, self.refused_ms)
        return (*self.key, *times, *rest)


NO_ROWS: Final[list[Sighting]] = []
"""The rows of a connection that is not counted. No list of rows is changed once it is complete."""


class Sightings:
    """The callers of one front-end. Call `tick` periodically."""

    def __init__(
        self, launch: int, auth: AuthRegistry, clients: Clients, link: CallerReports
    ) -> None:
        self._launch = launch
        self._link = link
        self._auth = auth
        self._user = lru_cache()(self._ask_user)
        self._clients = clients
        self._rows: dict[Any, Sighting] = {}
        self._rows_of: dict[ClientConnection, list[Sighting]] = {}
        self._changed: set[Sighting] = set()
        self._serial = self._forgotten_ms = 0
        self._refresh_at = self._report_at = 0.0
        self._closed: OrderedDict[int, Any] = OrderedDict()
        """By session: the last client's address and users, and the time at which it left."""
        self._abandoned: OrderedDict[int, Any] = OrderedDict()
        """The same for unclosed sessions, so that short sessions displace no lock's holder."""

    def would_refuse(self, client: ClientConnection, refusal: str) -> None:
        """Note in a client's rows that a trial would have refused it: "login", or "OP PATH"."""
        if client in self._clients.identified:
            self._count(client)
        for row in self._rows_of.get(client, []):
            row.refusal, row.refused_ms = refusal[:TEXT_CHARS], int(time.time() * 1000)
            self._changed.add(row)

    def forget_refusals(self) -> None:
        """Clear the refusals in this member's table. Each front-end must call this."""
        self._forgotten_ms = int(time.time() * 1000)
        for row in self._rows.values():
            row.refusal, row.refused_ms = "", 0

    def disconnected(self, client: ClientConnection) -> None:
        """Count the end of a connection. A certificate makes a caller even without a session."""
        rows = self._rows_of.pop(client, NO_ROWS)
        if client in self._clients.identified or (client.issuer and not client.session):
            rows = self._moved(client, rows)
        for row in rows:
            row.connected -= 1
            self._changed.add(row)
        if client.session:
            self._abandoned.pop(client.session, None)
            left = self._closed if client.last_op == Op.CLOSE_SESSION else self._abandoned
            users = rows[0].key[2] if len(rows) == 1 else _users(rows)
            left[client.session] = (client.address, users, int(time.time() * 1000))
            if len(left) > LEFT_MAX:
                left.popitem(last=False)

    def _count(self, client: ClientConnection) -> None:
        self._rows_of[client] = self._moved(client, self._rows_of.get(client, NO_ROWS))

    def _moved(self, client: ClientConnection, before: list[Sighting]) -> list[Sighting]:
        """Move a connection from these rows to the rows of its present logins, and return those."""
        self._clients.identified.discard(client)
        if client.trusted:
            return before
        for row in before:
            row.connected -= 1
            self._changed.add(row)
        rows: list[Sighting] = []
        for key in self._keys(client):
            known = self._rows.get(key)
            if known is None:
                known = self._rows[key] = Sighting(key, int(client.established * 1000))
            known.connected += 1
            known.unreported += known not in before
            known.session = client.session or known.session
            self._changed.add(known)
            rows.append(known)
        return rows

    def _keys(self, client: ClientConnection) -> list[Any]:
        """Return the distinct keys of a connection's rows, which have no secrets."""
        address, issuer = client.address[0], client.issuer
        keys: list[Any] = []
        for scheme, id_ in client.identities:
            if scheme in NO_LOGINS or (user := self._user(scheme, id_)) is None:
                continue
            key: Any = (address, scheme, user, client.credential if scheme == SASL else "", issuer)
            if key in keys:
                continue
            if len(keys) == LOGINS_MAX:
                self._serial += 1  # the admin process takes the gap for a loss
                break
            keys.append(key)
        if not keys:
            keys.append((address, "", "", "", issuer))
        return keys

    def _ask_user(self, scheme: str, id_: str) -> str | None:
        if not self._auth.without_groups([(scheme, id_)]):
            return None
        return (self._auth.user_name(scheme, id_) or self._auth.redact(scheme, id_))[:TEXT_CHARS]

    def tick(self, now: float) -> None:
        """Report if a report is due. `now` is a time of the monotonic clock."""
        if now >= self._report_at or len(self._changed) >= EARLY_ROWS:
            self._report_at = now + REPORT_S
            self.report()

    def report(self, *, last: bool = False) -> None:
        """Send the changed rows to the admin process; with `last`, all rows."""
        for client in list(self._clients.identified):
            if last or _has_logged_in_or_declined(client):
                self._count(client)
        if last or time.monotonic() >= self._refresh_at:
            self._refresh_at = time.monotonic() + REFRESH_MS / 1000
            self._changed.update(self._rows.values())
        if not self._changed and not self._forgotten_ms:
            return
        now_ms, rows = int(time.time() * 1000), []
        for row in self._changed:
            rows.append(row.fields(now_ms, row.unreported, 0))
            row.unreported = 0
            if not row.connected:
                del self._rows[row.key]
        self._serial += 1
        if (admin := self._link.admin) is not None:
            admin.send(SightingsMessage(self._launch, self._serial, self._forgotten_ms, rows))
        self._changed.clear()
        self._forgotten_ms = 0

    def connected(self) -> list[Any]:
        """Return the rows of the connected callers, after a report of all changes."""
        self.report()
        now_ms = int(time.time() * 1000)
        return [row.fields(now_ms, 0, row.connected) for row in self._rows.values()]

    def addresses(self, sessions: list[int]) -> dict[int, Any]:
        """Return the client address of each of `sessions` that is or was connected here."""
        connected, left = self._clients.sessions, ChainMap(self._closed, self._abandoned)
        here = {session: connected[session].address for session in sessions if session in connected}
        return {session: left[session][0] for session in sessions if session in left} | here

    def departed(self, sessions: list[int] | None) -> list[dict[str, Any]]:
        """Return the last clients of these sessions, or else of all abandoned sessions."""
        left = ChainMap(self._closed, self._abandoned)
        known = self._abandoned if sessions is None else {s: left[s] for s in sessions if s in left}
        return [
            {"session": session, "address": format_address(at), "user": user or None, "left_ms": ms}
            for session, (at, user, ms) in known.items()
        ]


def _users(rows: list[Sighting]) -> str:
    return ",".join([row.key[2] for row in rows])[:TEXT_CHARS]


def _has_logged_in_or_declined(client: ClientConnection) -> bool:
    """Return whether a connection has a login, or has shown that it works without one."""
    if client.last_xid > 0 or any(scheme not in NO_LOGINS for scheme, _ in client.identities):
        return True
    is_logging_in = client.state == HELD or client.login is not None
    return not is_logging_in and abs(time.time() - client.established) > LOGIN_WITHIN_S
