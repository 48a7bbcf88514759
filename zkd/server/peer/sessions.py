"""The peer's session table: which connection owns each session, and when a session expires.

A session expires only because its client is silent, never because the server stalls. A stall of the
peer postpones all expiries by its duration. The sessions of a silent front-end are kept, and get a
full timeout when that front-end reports its active sessions again or dies. While clients wait
for TLS handshakes, any session may be theirs, so all are kept for a limited time.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from zkd.base.bus.messages import Answer
from zkd.base.bus.sockets import Outbox
from zkd.config import Config
from zkd.plugins.api import Identity
from zkd.server.peer.session_passwords import SessionPasswords
from zkd.zab.sessions.tracker import SessionTracker, clamp_timeout

STALL_MS = 100
"""The delay of the peer's event loop above which session expiries are postponed."""


@dataclass
class FrontEndLink:
    """The peer's record of one launch of a front-end: its outbox and its client connections."""

    name: str
    launch: int
    outbox: Outbox
    conns: dict[int, Conn] = field(default_factory=dict)
    """The front-end's client connections, by connection number."""
    answers: list[Answer] = field(default_factory=list)
    """Answers that need no transaction and have not been sent yet."""
    living: list[Any] = field(default_factory=list)
    """The open connections that the front-end listed in JOIN, until the peer registers them."""
    heard_ms: float = 0.0
    """The time of the front-end's last report of active sessions, in ms of CLOCK_MONOTONIC."""
    applied: int = 0
    """The last zxid that the front-end has applied, or has been told to read from the disk."""
    moved_at: float = 0.0
    """The last monotonic time at which the front-end has made progress, or had nothing to do."""

    def add(self, number: int, session: int, identities: Any) -> Conn:
        """Register a client's connection, which does not own its session yet."""
        conn = Conn(self, number, session, tuple(map(tuple, identities)))
        self.conns[number] = conn
        return conn


class Conn:
    """A client's connection to a front-end."""

    __slots__ = ("identities", "link", "number", "session")

    def __init__(
        self, link: FrontEndLink, number: int, session: int, identities: tuple[Identity, ...]
    ) -> None:
        self.link = link
        self.number = number
        self.session = session
        self.identities = identities


@dataclass(frozen=True, slots=True)
class LearnerOwner:
    """A session's owner in the leader's table, when the client is connected to a learner."""

    conn: int
    """The number of the learner's connection to this leader."""


VACATED: Final = LearnerOwner(-1)
"""The placeholder owner of a session whose connection to this server has closed. A learner must
revalidate the session to own it, so that late writes of an abandoned connection are refused."""


class SessionTable:
    """Tracks each session's owner and expiry. Times are CLOCK_MONOTONIC."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.tracker = SessionTracker(config.tick_time)
        self.owners: dict[int, Conn | LearnerOwner | None] = {}
        """The owner of each open session; None until its client connects in the current role."""
        self.grace_ms = 0
        """The extra time after a session's timeout before the session expires."""
        self.passwords = SessionPasswords(config)
        self.touch_ms = max(50.0, min(250.0, config.tick_time / 8))
        """The interval at which each front-end reports its active sessions."""
        self.given_back_ms = 0.0

    def __len__(self) -> int:
        return len(self.owners)

    def restart(self, sessions: dict[int, int], now_s: float) -> None:
        """Track only `sessions` (timeouts by ID), and give each a full timeout."""
        owners = self.owners
        self.tracker = SessionTracker(self.config.tick_time)
        self.owners = {session: owners.get(session) for session in sessions}
        for session, timeout_ms in sessions.items():
            self.tracker.create(session, timeout_ms, int(now_s * 1000))

    # -- making, attaching, ending -------------------------------------------------------------

    def new(self, timeout_ms: int) -> tuple[int, int, bytes]:
        """Return the ID, the negotiated timeout and the password of a new session."""
        session = self.passwords.next_id()
        while session in self.owners:
            session = self.passwords.next_id()
        return session, self.clamp(timeout_ms), self.password(session)

    def password(self, session: int) -> bytes:
        return self.passwords.of(session)

    def password_fits(self, session: int, password: bytes) -> bool:
        """Return whether this is the session's password, comparing in constant time."""
        return hmac.compare_digest(self.password(session), password)

    def clamp(self, timeout_ms: int) -> int:
        """Return the negotiated timeout for a requested timeout."""
        config = self.config
        least, most = config.min_session_timeout, config.max_session_timeout
        return int(clamp_timeout(timeout_ms, least, most))

    def create(self, session: int, timeout_ms: int, conn: Conn, now_s: float) -> None:
        self.owners[session] = conn
        self.tracker.create(session, timeout_ms, int(now_s * 1000))

    def reattach(self, conn: Conn, password: bytes, timeout_ms: int, now_s: float) -> int | None:
        """Make `conn` the owner of its session, and return the negotiated timeout. Return None for
        an unknown session or a wrong password; the old connection loses the session even then."""
        session = conn.session
        if isinstance(self.owners.get(session), Conn):
            self.owners[session] = VACATED
        if session not in self.owners or not self.password_fits(session, password):
            conn.session = 0
            return None
        timeout_ms = self.clamp(timeout_ms)
        self.create(session, timeout_ms, conn, now_s)
        return timeout_ms

    def attached(self, answer: tuple[int, int, bytes]) -> tuple[Any, ...]:
        """Return the ATTACHED payload for `answer`: a session's ID, timeout and password."""
        return answer

    def adopt(self, conn: Conn) -> bool:
        """Make `conn` its session's owner without a password; False if the session has ended."""
        if conn.session not in self.owners:
            return False
        self.owners[conn.session] = conn
        return True

    def gone(self, conn: Conn) -> None:
        """Note that a connection has closed. Its session lasts until it expires or moves."""
        if self.owners.get(conn.session) is conn:
            self.owners[conn.session] = VACATED

    def close(self, session: int) -> None:
        """Forget a session whose closeSession has been prepared."""
        self.owners.pop(session, None)
        self.tracker.close(session)

    # -- time ----------------------------------------------------------------------------------

    def stalled(self, late_s: float) -> None:
        """Postpone all expiries by `late_s`, a stall of the event loop, if over STALL_MS."""
        late_ms = late_s * 1000
        if late_ms > STALL_MS:
            self.given_back_ms += late_ms
            self.tracker.give_back(int(late_ms))

    def overslept(self, late_s: float, unwatched_s: float) -> bool:
        """Like `stalled`, after a sleep that was `unwatched_s` longer than a busy loop's. A stall
        may have begun at any time of that sleep, so all of it counts. Return True for a stall."""
        is_stall = late_s * 1000 > STALL_MS
        if is_stall:
            self.stalled(late_s + unwatched_s)
        return is_stall

    def postpone(self, now_s: float) -> None:
        """Give every session a full timeout. Used while no closeSession can be logged."""
        now_ms = int(now_s * 1000)
        for session in self.owners:
            self.tracker.touch(session, now_ms)

    def is_stalled(self, link: FrontEndLink, now_ms: float) -> bool:
        """Return whether a front-end's report of active sessions is overdue."""
        return now_ms - link.heard_ms > 2 * self.touch_ms + STALL_MS

    def touched(self, link: FrontEndLink, sent_ms: int, touches: list[tuple[int, int]]) -> None:
        """Touch the sessions that a front-end reports as active in `touches` (ID, time). If the
        report was overdue, touch all sessions of that front-end."""
        stalled = self.is_stalled(link, float(sent_ms))
        link.heard_ms = float(sent_ms)
        tracker = self.tracker
        for session, heard_ms in touches:
            tracker.touch(session, heard_ms)
        if stalled:
            for conn in link.conns.values():
                tracker.touch(conn.session, sent_ms)

    def crowded(self, now_ms: int) -> None:
        """Keep all sessions, because a front-end reports clients that wait for TLS handshakes."""
        self.tracker.hold(now_ms)

    def expired(self, now_s: float, links: Iterable[FrontEndLink]) -> Iterator[int]:
        """Yield the expired sessions, judged at the time up to which all front-ends have reported
        activity. The caller may iterate slowly: a session whose client has returned is skipped."""
        now_ms = now_s * 1000
        limit_ms = now_ms
        stalled = set()
        for link in links:
            if self.is_stalled(link, now_ms):
                stalled.add(link.launch)
            else:
                limit_ms = min(limit_ms, link.heard_ms)
        for session in self.tracker.expire(int(limit_ms) - self.grace_ms):
            conn = self.owners.get(session)
            if isinstance(conn, Conn) and conn.link.launch in stalled:
                self.tracker.create(session, self.tracker.timeout_of(session), int(now_ms))
                continue
            if session in self.owners and self.tracker.is_closing(session):
                yield session

    def frontend_died(self, link: FrontEndLink, now_s: float) -> None:
        """Detach the sessions of a dead front-end's connections, and give them a full timeout."""
        for conn in link.conns.values():
            if self.owners.get(conn.session) is conn:
                self.owners[conn.session] = VACATED
                self.tracker.touch(conn.session, int(now_s * 1000))

    # -- seen from outside ---------------------------------------------------------------------

    def dump(self, now_s: float, wall_s: float) -> list[dict[str, int]]:
        """Return each session's ID, timeout and expiry time, for the command `dump`."""
        return shown(self.tracker, now_s, wall_s)


def shown(tracker: SessionTracker, now_s: float, wall_s: float) -> list[dict[str, int]]:
    """Return the sessions of a tracker, with the Unix time at which each expires."""
    return [
        {
            "sid": session,
            "timeout_ms": timeout_ms,
            "expires_ms": int(expires_ms - now_s * 1000 + wall_s * 1000),
        }
        for session, timeout_ms, expires_ms in tracker.dump()
    ]
