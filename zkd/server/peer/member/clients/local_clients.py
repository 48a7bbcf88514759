"""Handles sessions that only this member knows (`localSessionsEnabled`, read-only mode).

Handshakes are answered here. An upgrade, a close or a refusal must keep its place among the
client's requests, so it is passed to the role as a request with an internal opcode.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from zkd.base.bus.messages import NEW_SESSION, REATTACH, CloseConnMessage
from zkd.base.jute.protocol import Op
from zkd.base.units import hexadecimal
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.sessions import Conn, FrontEndLink
from zkd.telemetry.logs import Log
from zkd.tree.acl import SUPER
from zkd.zab.sessions.local_sessions import UpgradeDecision

UPGRADE: Final = -40
"""The internal opcode that makes a local session global. Its payload is the timeout in ms."""
END: Final = -41
"""The internal opcode that closes a local session."""
REFUSE: Final = -42
"""The internal opcode that answers a request with EPHEMERALONLOCALSESSION."""
OWN: Final = frozenset({UPGRADE, END, REFUSE})
Settle = Callable[[Callable[[int], None]], None]
"""A function that calls its argument with a zxid once all forwarded writes have completed."""


def _is_servers(conn: Conn) -> bool:
    """Whether a connection is the server's own, which needs an ephemeral for a commit observer's
    lock. A client that is the superuser has no ID in that scheme."""
    return any(scheme == SUPER and name for scheme, name in conn.identities)


class LocalClients:
    """Creates, reattaches and expires local sessions, in any role."""

    def __init__(self, log: Log, frontends: FrontEndLinks, sessions: MemberSessions) -> None:
        self._log = log
        self._frontends = frontends
        self._sessions = sessions

    def filter(
        self, link: FrontEndLink, items: list[Any], settle: Settle | None = None
    ) -> list[Any]:
        """Answer the handshakes of local sessions, and return the remaining requests for the role.
        A local session's upgrade, close or refused write appears there under an internal opcode.
        `settle`, if given, delays the answer to a reconnect until forwarded writes are done."""
        sessions = self._sessions
        local, owners, conns = sessions.local, sessions.owners, link.conns
        left = []
        for item in items:
            number, xid, op, payload = item
            if op == NEW_SESSION:
                self.new(link, number, *payload)
                continue
            if op == REATTACH and payload[0] in local and not self._fences(payload):
                self.reattach(link, number, payload, settle)
                continue
            conn = conns.get(number)
            session = conn.session if conn is not None else 0
            if session not in local or owners.get(session) is not conn:
                left.append(item)
            elif op == Op.CLOSE_SESSION:
                left.append((number, xid, END, None))
            else:
                verdict = local.judge(session, op, payload) if op > 0 else UpgradeDecision.PASS
                if verdict is UpgradeDecision.REFUSE and conn is not None and _is_servers(conn):
                    verdict = UpgradeDecision.UPGRADE
                if verdict is UpgradeDecision.UPGRADE:
                    left.append((number, 0, UPGRADE, local.upgrade(session)))
                if verdict is UpgradeDecision.REFUSE:
                    left.append((number, xid, REFUSE, None))
                else:
                    left.append(item)
        return left

    def _fences(self, handshake: tuple[int, bytes, int, Any]) -> bool:
        """Make a reconnecting client's local session global if writes from an earlier role may be
        in flight, so that the leader can refuse them. Return whether the session became global.
        The password in the client's `handshake` must be right."""
        sessions, (session, password, _, _) = self._sessions, handshake
        return sessions.password_fits(session, password) and sessions.fence(session, monotonic())

    def new(self, link: FrontEndLink, number: int, timeout_ms: int, identities: Any) -> None:
        """Create a local session for a new connection."""
        session, timeout_ms, _ = self._sessions.new(timeout_ms)
        conn = link.add(number, session, identities)
        self._own(conn, session, timeout_ms)
        self._frontends.attach(conn, timeout_ms)

    def _own(self, conn: Conn, session: int, timeout_ms: int) -> None:
        sessions = self._sessions
        sessions.owners[session] = conn
        sessions.local.create(session, timeout_ms, int(monotonic() * 1000))

    def reattach(
        self,
        link: FrontEndLink,
        number: int,
        handshake: tuple[int, bytes, int, Any],
        settle: Settle | None = None,
    ) -> None:
        """Move a local session to a new connection that has sent `handshake`. `settle` delays the
        answer until the old connection's writes have completed, because clients reuse xids."""
        session, password, timeout_ms, identities = handshake
        sessions, frontends = self._sessions, self._frontends
        conn = link.add(number, session, identities)
        old = frontends.evict(session)
        if old is not None:
            sessions.owners[session] = None
        if not sessions.password_fits(session, password):
            frontends.refuse(conn)
            return
        timeout_ms = sessions.clamp(timeout_ms)
        self._own(conn, session, timeout_ms)
        if settle is None:
            frontends.attach(conn, timeout_ms, after=old)
        else:
            settle(lambda _: frontends.attach(conn, timeout_ms, after=old))

    def expire(self, now_s: float) -> None:
        """End the expired local sessions, and close their connections."""
        sessions = self._sessions
        for session in sessions.expired_local(now_s, self._frontends.links.values()):
            conn = sessions.owners.pop(session, None)
            self._log.info("session.expired", session=hexadecimal(session))
            if isinstance(conn, Conn):
                conn.link.outbox.send(CloseConnMessage(conn.number, "session expired"))
