"""The request handling of a server that orders transactions: a standalone server or a leader.

Each request is validated against the tree as all earlier transactions will leave it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from time import monotonic, time
from typing import Any, Final

from zkd.base.bus import messages
from zkd.base.bus.txns import RESULTS
from zkd.base.jute.protocol import Op
from zkd.base.units import hexadecimal
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.role import PeerRole
from zkd.server.peer.sessions import Conn, FrontEndLink, SessionTable
from zkd.server.peer.validator import Validator
from zkd.telemetry.logs import Log
from zkd.tree.ephemeral import ENDED_SESSION_MS
from zkd.tree.prepare import TRUSTED

SUBMIT_AT: Final = 32
"""The batch size at which a standalone server submits the batch even if more requests wait."""
SUBMIT_EFFECTS: Final = 256
"""A transaction with this many effects ends its batch, so that other processes can start on it."""
SUBMIT_BYTES: Final = 64 << 10
"""A transaction of this many bytes ends its batch, to be sent while it is in the CPU cache."""
LONG_MULTI: Final = 16 << 10
"""The size in bytes from which a multi is slow to prepare, so earlier writes are sent on first."""
EXPIRED_AT_ONCE: Final = 16
"""The maximum number of expired sessions that are ended before requests are handled again."""
REREAD_S: Final = 1.0
REREAD_MAX_S: Final = 60.0
"""The longest pause between attempts to read the ephemeral znodes of a closed session."""


class Primary(PeerRole):
    """The base of `Standalone` and `LeaderRole`: validates requests and expires sessions."""

    def __init__(
        self,
        log: Log,
        frontends: FrontEndLinks,
        sessions: SessionTable,
        validator: Validator,
        metrics: PeerMetrics,
    ) -> None:
        super().__init__(validator)
        self.log = log
        self.frontends = frontends
        self.sessions = sessions
        self.metrics = metrics
        self.expiring = False
        """Whether expired sessions remain to be closed by calling `expire_more`."""
        self._expired: Iterator[int] = iter(())
        self._reread_at = 0.0
        self._reread_s = REREAD_S

    def submit(self) -> None:
        """Send the waiting answers, and pass the prepared transactions on to be logged."""
        raise NotImplementedError

    def sync(self, link: FrontEndLink, conn: Conn, xid: int, payload: bytes) -> None:
        """Answer a client's sync once all transactions prepared so far are committed."""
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
                moved = (number, xid, validator.zxid, messages.MOVED, "session moved or expired")
                link.answers.append(moved)
                continue
            if op == Op.SYNC:
                self.sync(link, conn, xid, payload)
                batch = validator.batch
                continue
            if op == Op.MULTI and len(payload) >= LONG_MULTI and batch:
                self.submit()  # the prepared transactions need not wait for the multi
                batch = validator.batch
            zxid = validator.zxid = validator.zxid + 1
            began = monotonic() if op == Op.CLOSE_SESSION else 0.0
            err, body, effects, results = preparer.prepare(
                op, payload, session, xid, conn.identities, zxid, now_ms
            )
            if not body:
                validator.zxid = zxid - 1
                self.answer(link, (number, xid, validator.zxid, messages.UNREADABLE, None))
                continue
            batch.append((zxid, launch, number, xid, err, body, effects, results))
            if op == Op.CLOSE_SESSION:
                self.sessions.close(session)
                self.metrics.session_closed(monotonic() - began)
            if len(effects) >= SUBMIT_EFFECTS or len(body) >= SUBMIT_BYTES:
                self.submit()
                batch = validator.batch
                if validator.backlog:
                    validator.release()

    def handle_connection(
        self, link: FrontEndLink, number: int, xid: int, op: int, payload: Any
    ) -> None:
        """Handle a connection's event: a new session, a reconnect, a login, or a disconnect."""
        if op == messages.NEW_SESSION:
            self._new_session(link, number, *payload)
        elif op == messages.REATTACH:
            session, password, timeout_ms, identities = payload
            conn = link.add(number, session, identities)
            old = self.frontends.evict(session)
            negotiated_ms = self.sessions.reattach(conn, password, timeout_ms, monotonic())
            self.frontends.attach(conn, negotiated_ms, after=old)
        elif op == messages.CLIENT_SESSION:
            self._client_session(link, number, xid, payload)
        elif op == messages.IDENTITIES:
            self.frontends.identify(link, number, payload)
        elif op == messages.GONE:
            self.frontends.gone(link, number)

    def _new_session(
        self, link: FrontEndLink, number: int, timeout_ms: int, identities: Any
    ) -> None:
        session, timeout_ms, password = self.sessions.new(timeout_ms)
        conn = link.add(number, session, identities)
        self.sessions.create(session, timeout_ms, conn, monotonic())
        payload = timeout_ms.to_bytes(4, "big")
        validator = self.validator
        txn = validator.prepare(link.launch, number, 0, Op.CREATE_SESSION, payload, session, ())
        validator.batch[-1] = (*txn[:RESULTS], (session, timeout_ms, password))

    def _client_session(self, link: FrontEndLink, number: int, xid: int, body: bytes) -> None:
        """Prepare a createSession that a client has sent as a request within its session."""
        validator = self.validator
        conn = link.conns.get(number)
        if conn is None or self.sessions.owners.get(conn.session) is not conn:
            moved = (number, xid, validator.zxid, messages.MOVED, "session moved or expired")
            link.answers.append(moved)
        elif len(body) < 4:
            self.answer(link, (number, xid, validator.zxid, messages.UNREADABLE, None))
        else:
            timeout, session = body[:4], conn.session
            validator.prepare(link.launch, number, xid, Op.CREATE_SESSION, timeout, session, ())

    # -- periodic work -------------------------------------------------------------------------

    def expire(self, now: float) -> None:
        """End expired sessions, and delete empty containers and expired TTL nodes."""
        if not self.expiring:
            self._expired = self.sessions.expired(now, self.frontends.links.values())
        self.expire_more()
        self.validator.delete_containers(now)
        if now >= self._reread_at:
            self._close_lost_sessions(now)

    def _close_lost_sessions(self, now: float) -> None:
        """Repeat the closeSession of each session whose ephemeral znodes could not be read before,
        because the read error may have been temporary. The new transaction lists the znodes' paths,
        so a server that has already deleted them ends up with the same tree."""
        tree = self.validator.tree
        assert tree is not None
        for session in tree.closable_sessions():
            self.log.warning("session.closed_again", session=hexadecimal(session))
            self._close_session(session)
        if tree.lost_sessions:
            self._reread_at = now + self._reread_s
            self._reread_s = min(2 * self._reread_s, REREAD_MAX_S)
        else:
            self._reread_s = REREAD_S

    def expire_more(self) -> None:
        """Close up to EXPIRED_AT_ONCE expired sessions, and set `expiring` if more may remain."""
        ended = 0
        for session in islice(self._expired, EXPIRED_AT_ONCE):
            self.metrics.session_expired()
            self.log.info("session.expired", session=hexadecimal(session))
            self._close_session(session)
            ended += 1
        self.expiring = ended == EXPIRED_AT_ONCE

    def begin_renewed_epoch(self) -> None:
        """Prepare an empty multi as the first transaction after a restore or a recovery, to raise
        the last zxid above the discarded ones. Otherwise a client that has seen a discarded zxid
        would be refused as being ahead of the server, and never learn of its session's expiry."""
        self.validator.prepare(0, 0, 0, Op.REWRITE, b"", 0, (TRUSTED,))

    def close_ended_sessions(self) -> None:
        """Close the sessions that a restore has marked as ended, before clients reconnect."""
        ended = self.ended_sessions()
        for session in ended:
            self._close_session(session)
        if ended:
            self.log.warning("restore.sessions_closed", sessions=len(ended))

    def ended_sessions(self) -> list[int]:
        """Return the sessions that a restore has marked to be closed."""
        tree = self.validator.tree
        assert tree is not None
        return sorted(session for session, ms in tree.sessions.items() if ms == ENDED_SESSION_MS)

    def _close_session(self, session: int) -> None:
        """Prepare a closeSession that no client has requested."""
        began = monotonic()
        self.validator.prepare(0, 0, 0, Op.CLOSE_SESSION, b"", session, ())
        self.sessions.close(session)
        self.metrics.session_closed(monotonic() - began)
