"""Clients whose sessions this member keeps for itself (`localSessionsEnabled`, read-only mode).

What concerns only them is answered here, in front of the role that serves; a request that must
be answered behind the client's others goes on as an item of its own: the upgrade of the
session, its end, a refusal. See `zkd/zab/sessions/local_sessions.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import NEW_SESSION, REATTACH, CloseConnMessage
from zkd.base.jute.protocol import Op
from zkd.server.peer.frontend_link import Conn, FrontEndLink
from zkd.zab.sessions.local_sessions import UpgradeDecision

if TYPE_CHECKING:
    from zkd.server.peer.frontends import FrontEnds
    from zkd.server.peer.member.sessions import MemberSessions
    from zkd.telemetry.logs import Log

UPGRADE: Final = -40
"""payload = timeout in ms: createSession of the connection's session, before what follows."""
END: Final = -41
"""payload = None: closeSession of a local session."""
REFUSE: Final = -42
"""payload = None: EPHEMERALONLOCALSESSION."""
OWN: Final = frozenset({UPGRADE, END, REFUSE})
Settle = Callable[[Callable[[int], None]], None]


class LocalClients:
    """The clients with local sessions, whatever the role."""

    def __init__(self, log: Log, frontends: FrontEnds, sessions: MemberSessions) -> None:
        self._log = log
        self._frontends = frontends
        self._sessions = sessions

    def filter(
        self, link: FrontEndLink, items: list[Any], settle: Settle | None = None
    ) -> list[Any]:
        """What is left for the role to do. `settle`: see `reattach`."""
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
                if verdict is UpgradeDecision.UPGRADE:
                    left.append((number, 0, UPGRADE, local.upgrade(session)))
                if verdict is UpgradeDecision.REFUSE:
                    left.append((number, xid, REFUSE, None))
                else:
                    left.append(item)
        return left

    def _fences(self, claim: tuple[int, bytes, int, Any]) -> bool:
        """Whether a local session that returns has to become a session of the ensemble."""
        sessions = self._sessions
        return sessions.password_fits(claim[0], claim[1]) and sessions.fence(claim[0], monotonic())

    def new(self, link: FrontEndLink, number: int, timeout_ms: int, identities: Any) -> None:
        """A client comes without a session."""
        sessions = self._sessions
        session, timeout_ms, password = sessions.new(timeout_ms)
        conn = Conn(link, number, session, tuple(map(tuple, identities)))
        link.conns[number] = conn
        self._own(conn, session, timeout_ms)
        self._frontends.attach(link, conn, (session, timeout_ms, password))

    def _own(self, conn: Conn, session: int, timeout_ms: int) -> None:
        sessions = self._sessions
        sessions.owners[session] = conn
        sessions.local.create(session, timeout_ms, int(monotonic() * 1000))

    def reattach(
        self,
        link: FrontEndLink,
        number: int,
        claim: tuple[int, bytes, int, Any],
        settle: Settle | None = None,
    ) -> None:
        """The session's client is back on this server. `settle` calls its argument when the writes
        of the earlier connection have completed: clients reuse xids."""
        session, password, timeout_ms, identities = claim
        sessions = self._sessions
        conn = Conn(link, number, session, tuple(map(tuple, identities)))
        link.conns[number] = conn
        old = sessions.owners.get(session)
        if isinstance(old, Conn):
            old.link.outbox.send(CloseConnMessage(old.number, "client_reconnect"))
            sessions.owners[session] = None
        if not sessions.password_fits(session, password):
            conn.session = 0
            self._frontends.attach(link, conn, None)
            return
        timeout_ms = sessions.clamp(timeout_ms)
        self._own(conn, session, timeout_ms)
        answer = (session, timeout_ms, sessions.password(session))

        def attach(_zxid: int) -> None:
            if isinstance(old, Conn) and old.link is not link and old.number in old.link.conns:
                sessions.wait(old, link, conn, answer, monotonic())
            else:
                self._frontends.attach(link, conn, answer)

        if settle is None:
            attach(0)
        else:
            settle(attach)

    def expire(self, now_s: float) -> None:
        """End those that have been silent for too long."""
        sessions = self._sessions
        for session in sessions.expired_local(now_s, self._frontends.links.values()):
            conn = sessions.owners.pop(session, None)
            self._log.info("session.expired", session=hex(session & (1 << 64) - 1))
            if isinstance(conn, Conn):
                conn.link.outbox.send(CloseConnMessage(conn.number, "session expired"))
