"""The role of a server that orders transactions: a standalone server or the leader.

It validates each request against the tree as it will be after all transactions before, and hands
the transactions of a drained batch on together.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from time import monotonic, time
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    CLIENT_SESSION,
    GONE,
    IDENTITIES,
    MOVED,
    NEW_SESSION,
    REATTACH,
    UNREADABLE,
    CloseConnMessage,
)
from zkd.base.jute.protocol import Op
from zkd.server.peer.frontend_link import Conn, FrontEndLink
from zkd.server.peer.role import Role
from zkd.tree.ephemeral import ENDED_SESSION_MS
from zkd.tree.prepare import TRUSTED

if TYPE_CHECKING:
    from zkd.server.peer.frontends import FrontEnds
    from zkd.server.peer.metrics import PeerMetrics
    from zkd.server.peer.sessions import Sessions
    from zkd.server.peer.validator import Validator
    from zkd.telemetry.logs import Log

HAND_ON_AT: Final = 32
"""This many transactions are handed on at once, also while more requests wait: storage need not."""
HAND_ON_EFFECTS: Final = 256
"""A transaction with this many effects is handed on at once: the others begin with it meanwhile."""
HAND_ON_BYTES: Final = 64 << 10
"""So is a transaction with this many bytes, while they are in the processor's cache."""
LONG_MULTI: Final = 16 << 10
"""A multi with this many bytes takes milliseconds: what was prepared before is handed on first."""
EXPIRED_AT_ONCE: Final = 16
"""This many expired sessions are ended before requests are looked at again."""
REREAD_S: Final = 1.0
REREAD_MAX_S: Final = 60.0
"""The pause between attempts to read the ephemerals of an ended session doubles up to this."""


class Primary(Role):
    """What `Standalone` and `Leader` have in common."""

    def __init__(
        self,
        log: Log,
        frontends: FrontEnds,
        sessions: Sessions,
        validator: Validator,
        metrics: PeerMetrics,
    ) -> None:
        super().__init__(validator)
        self.log = log
        self.frontends = frontends
        self.sessions = sessions
        self.metrics = metrics
        self.expiring = False
        """More sessions have expired: `expire_more` ends them."""
        self._expired: Iterator[int] = iter(())
        self._reread_at = 0.0
        self._reread_s = REREAD_S

    def hand_on(self) -> None:
        """Send the answers, and hand on the transactions that have been prepared."""
        raise NotImplementedError

    def sync(self, link: FrontEndLink, conn: Conn, xid: int, payload: bytes) -> None:
        """Answer when all that is prepared by now is committed."""
        raise NotImplementedError

    # -- requests ------------------------------------------------------------------------------

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        now_ms = int(time() * 1000)
        conns = link.conns
        owners = self.sessions.owners
        validator = self.validator
        preparer = validator.preparer
        batch = validator.batch
        launch = link.launch
        for number, xid, op, payload in items:
            if op < 0 and op != Op.CLOSE_SESSION:
                self.handle_connection(link, number, xid, op, payload)
                continue
            conn = conns.get(number)
            if conn is None:
                continue
            session = conn.session
            if owners.get(session) is not conn:
                moved = (number, xid, validator.zxid, MOVED, "session moved or expired")
                link.answers.append(moved)
                continue
            if op == Op.SYNC:
                self.sync(link, conn, xid, payload)
                batch = validator.batch
                continue
            if op == Op.MULTI and len(payload) >= LONG_MULTI and batch:
                self.hand_on()  # what is prepared need not wait for it
                batch = validator.batch
            zxid = validator.zxid = validator.zxid + 1
            began = monotonic() if op == Op.CLOSE_SESSION else 0.0
            err, body, effects, results = preparer.prepare(
                op, payload, session, xid, conn.identities, zxid, now_ms
            )
            if not body:
                validator.zxid = zxid - 1
                self.answer(link, (number, xid, validator.zxid, UNREADABLE, None))
                continue
            batch.append((zxid, launch, number, xid, err, body, effects, results))
            if op == Op.CLOSE_SESSION:
                self.sessions.close(session)
                self.metrics.session_closed(monotonic() - began)
            if len(effects) >= HAND_ON_EFFECTS or len(body) >= HAND_ON_BYTES:
                self.hand_on()
                batch = validator.batch
                if validator.backlog:
                    validator.release()

    def handle_connection(
        self, link: FrontEndLink, number: int, xid: int, op: int, payload: Any
    ) -> None:
        """What concerns a connection and its session."""
        if op == NEW_SESSION:
            self._new_session(link, number, *payload)
        elif op == REATTACH:
            session, password, timeout_ms, identities = payload
            conn = Conn(link, number, session, tuple(map(tuple, identities)))
            link.conns[number] = conn
            self._reattach(link, conn, session, password, timeout_ms)
        elif op == CLIENT_SESSION:
            self._client_session(link, number, xid, payload)
        elif op == IDENTITIES:
            self.frontends.identify(link, number, payload)
        elif op == GONE:
            self.frontends.gone(link, number)

    def _new_session(
        self, link: FrontEndLink, number: int, timeout_ms: int, identities: Any
    ) -> None:
        session, timeout_ms, password = self.sessions.new(timeout_ms)
        conn = Conn(link, number, session, tuple(map(tuple, identities)))
        link.conns[number] = conn
        self.sessions.create(session, timeout_ms, conn, monotonic())
        payload = timeout_ms.to_bytes(4, "big")
        validator = self.validator
        txn = validator.prepare(link.launch, number, 0, Op.CREATE_SESSION, payload, session, ())
        validator.batch[-1] = (*txn[:7], (session, timeout_ms, password))

    def _client_session(self, link: FrontEndLink, number: int, xid: int, body: bytes) -> None:
        """createSession sent by a client: a transaction for the session that it has."""
        validator = self.validator
        conn = link.conns.get(number)
        if conn is None or self.sessions.owners.get(conn.session) is not conn:
            moved = (number, xid, validator.zxid, MOVED, "session moved or expired")
            link.answers.append(moved)
        elif len(body) < 4:
            self.answer(link, (number, xid, validator.zxid, UNREADABLE, None))
        else:
            timeout, session = body[:4], conn.session
            validator.prepare(link.launch, number, xid, Op.CREATE_SESSION, timeout, session, ())

    def _reattach(
        self, link: FrontEndLink, conn: Conn, session: int, password: bytes, timeout_ms: int
    ) -> None:
        """The old connection is closed first, even if the password is wrong."""
        old = self.sessions.owners.get(session)
        answer = self.sessions.reattach(conn, session, password, timeout_ms, monotonic())
        if not isinstance(old, Conn) or old is conn:
            self.frontends.attach(link, conn, answer)
            return
        old.link.outbox.send(CloseConnMessage(old.number, "client_reconnect"))
        if old.link is link:
            self.frontends.attach(link, conn, answer)
        else:
            self.sessions.wait(old, link, conn, answer, monotonic())

    # -- what the clock says is due ------------------------------------------------------------

    def expire(self, now: float) -> None:
        """End sessions that have been silent for too long, containers and TTL nodes."""
        if not self.expiring:
            self._expired = self.sessions.expired(now, self.frontends.links.values())
        self.expire_more()
        self.validator.delete_containers(now)
        if now >= self._reread_at:
            self._close_lost_sessions(now)

    def _close_lost_sessions(self, now: float) -> None:
        """Close the sessions again whose end has left ephemerals, once these can be read.

        A server that has deleted them the first time, or replays the log, gets the same tree if the
        transaction lists their paths."""
        tree = self.validator.tree
        assert tree is not None
        for session in tree.closable_sessions():
            self.log.warning("session.closed_again", session=hex(session & (1 << 64) - 1))
            self._close_session(session)
        if tree.lost_sessions:
            self._reread_at = now + self._reread_s
            self._reread_s = min(2 * self._reread_s, REREAD_MAX_S)
        else:
            self._reread_s = REREAD_S

    def expire_more(self) -> None:
        """End some of the sessions that have expired."""
        ended = 0
        for session in islice(self._expired, EXPIRED_AT_ONCE):
            self.metrics.session_expired()
            self.log.info("session.expired", session=hex(session & (1 << 64) - 1))
            self._close_session(session)
            ended += 1
        self.expiring = ended == EXPIRED_AT_ONCE

    def begin_renewed_epoch(self) -> None:
        """Commit an empty multi after a restore or a recovery. A client that has seen a zxid that
        was given up is then not refused as ahead, but learns that its session has expired."""
        self.validator.prepare(0, 0, 0, Op.REWRITE, b"", 0, (TRUSTED,))

    def close_ended_sessions(self) -> None:
        """Close the sessions that a restore has ended, before a client can ask for one."""
        ended = self.ended_sessions()
        for session in ended:
            self._close_session(session)
        if ended:
            self.log.warning("restore.sessions_closed", sessions=len(ended))

    def ended_sessions(self) -> list[int]:
        """The sessions that a restore has marked in the tree (zkd/storage/snapshots/renewal.py)."""
        tree = self.validator.tree
        assert tree is not None
        return sorted(one for one, timeout in tree.sessions.items() if timeout == ENDED_SESSION_MS)

    def _close_session(self, session: int) -> None:
        """The server itself ends a session."""
        began = monotonic()
        self.validator.prepare(0, 0, 0, Op.CLOSE_SESSION, b"", session, ())
        self.sessions.close(session)
        self.metrics.session_closed(monotonic() - began)
