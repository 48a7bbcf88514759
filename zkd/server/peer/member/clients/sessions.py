"""A member's session table: all sessions on a leader, and only its own clients' on a learner.

A learner tracks no expiry, but reports its active sessions to the leader. Local sessions outlive
elections. Source: `LeaderSessionTracker.java`, `LearnerSessionTracker.java`, `LearnerHandler.java`;
docs/development/quorum-protocol.md 9.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from time import monotonic
from typing import Any, Final

from zkd.base.jute.protocol import Err
from zkd.config import Config
from zkd.server.peer.sessions import (
    STALL_MS,
    VACATED,
    Conn,
    FrontEndLink,
    LearnerOwner,
    SessionTable,
    shown,
)
from zkd.zab.sessions.leases import GRACE_MS
from zkd.zab.sessions.local_sessions import LocalSessions
from zkd.zab.sessions.resumption import is_outdated

CROWD: Final = 0
"""The session ID by which a learner reports clients that wait for TLS handshakes. No session has
it, so Apache ZooKeeper ignores it."""


class Claim:
    """A follower's attempt to take a session over for a handshake that awaits its confirmation."""

    def __init__(self, launch: int, number: int) -> None:
        self.handshake = (launch, number)
        """The front-end, and its number of the connection."""
        self._accepted: bool | None = None
        self._then: Callable[[bool], None] | None = None

    def settle(self, accepted: bool) -> None:
        self._accepted = accepted
        if self._then is not None:
            self._then(accepted)

    def when_settled(self, then: Callable[[bool], None]) -> None:
        """Call `then` with whether the leader has accepted the claim, as soon as that is known."""
        if self._accepted is None:
            self._then = then
        else:
            then(self._accepted)


class MemberSessions(SessionTable):
    """An ensemble member's session table, which also has local sessions and learners as owners."""

    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.known: Callable[[], Mapping[int, int]] = dict
        """A function that returns the timeout of each session in the tree, by session ID."""
        self.local = LocalSessions(
            config.tick_time, upgrading=config.local_sessions_upgrading_enabled
        )
        """The sessions that only this server knows."""
        self._before_read_only: set[int] | None = None
        """In read-only mode, the local sessions that existed before that mode; otherwise None."""
        self.grace_ms = GRACE_MS
        self._spared: dict[int, float] = {}
        """The sessions that a reconnect may recreate after their expiry, each with a deadline."""
        self.unfenced: set[int] = set()
        """Local sessions with writes, forwarded in an earlier role, that may yet be executed."""
        self._epoch = 0
        self.reset()

    def __len__(self) -> int:
        """Return the number of sessions of the whole ensemble."""
        return len(self.known())

    def attached(self, answer: tuple[int, int, bytes]) -> tuple[Any, ...]:
        session, timeout_ms, _ = answer
        return answer if session in self.local else (*answer, self.known().get(session, timeout_ms))

    def returning(self, session: int, password: bytes, timeout_ms: int, now_s: float) -> None:
        """Touch the session of a reconnecting client whose handshake waits for the leader to
        confirm the session. The confirmation may take longer than the session's timeout."""
        now_ms = int(now_s * 1000)
        if not self.password_fits(session, password) or self.local.touch(session, now_ms):
            return
        if self.leading:
            self.tracker.touch(session, now_ms)
        else:
            self.table[session] = timeout_ms

    def lead(self, sessions: dict[int, int], now_s: float) -> None:
        """Track all sessions of the ensemble as its leader, with full timeouts and no owners."""
        self.reset()
        self.leading = True
        self.restart(sessions, now_s)

    def reset(self) -> None:
        """Forget all owners, at a change of role. Local sessions get a full timeout, as global
        sessions do from a new leader, except that those created in read-only mode are closed."""
        self.leading = False
        self.owners = {}
        self.timeouts: dict[int, int] = {}
        """The timeouts of the sessions of this learner's own clients."""
        self.table: dict[int, int] = {}
        """The timeouts of the sessions that were active since the last report to the leader."""
        self.claims: dict[int, Claim] = {}
        """On a follower: each session's last claim, until the session gets a connection or ends."""
        self._moved_zxids: dict[int, int] = {}
        """On the leader: its last zxid at each session's last move to another connection."""
        older, self._before_read_only = self._before_read_only, None
        known, now_ms = self.known(), int(monotonic() * 1000)
        for session in list(self.local.tracker):
            if session not in known and (older is None or session in older):
                self.local.touch(session, now_ms)
            else:
                self.local.close(session)

    def begin_read_only(self) -> None:
        """Enter read-only mode: forget the sessions' owners, and note which local sessions exist.
        Only those sessions are kept when read-only mode ends."""
        self.reset()
        self._before_read_only = set(self.local.tracker)

    # -- on a leader, for its learners ---------------------------------------------------------

    def check(self, session: int, learner: int) -> int:
        """Return 0 if this learner may send the session's requests, and otherwise an error code.
        The first learner to send a request becomes the owner of a session without an owner."""
        if session not in self.owners:
            elsewhere = session >> 56 & 0xFF != self.config.my_id
            local = self.config.local_sessions_enabled and elsewhere
            return 0 if local else Err.SESSION_EXPIRED
        owner = self.owners[session]
        if owner is None:
            self.owners[session] = LearnerOwner(learner)
        elif not isinstance(owner, LearnerOwner) or owner.conn != learner:
            return Err.SESSION_MOVED
        return 0

    def create_at(self, session: int, timeout_ms: int, learner: int, now_s: float) -> None:
        """On the leader, track a new session whose client is connected to `learner`."""
        self.owners[session] = LearnerOwner(learner)
        self.tracker.create(session, timeout_ms, int(now_s * 1000))

    def revalidate(
        self, session: int, timeout_ms: int, learner: int, now_s: float
    ) -> tuple[bool, Conn | None]:
        """Make a learner the owner of a session. Return whether the session exists, and the
        client's old connection to this server, if any, which the caller must close."""
        if session not in self.owners or session in self.local:
            return False, None
        old = self.owners[session]
        self.owners[session] = LearnerOwner(learner)
        now_ms = int(now_s * 1000)
        if not self.tracker.touch(session, now_ms, timeout_ms):  # it was about to be expired
            self.tracker.create(session, timeout_ms, now_ms)
        return True, old if isinstance(old, Conn) else None

    def moves(self, session: int, zxid: int) -> None:
        """Record that a session is taken over after the leader has prepared `zxid`."""
        if session in self.owners:
            self._moved_zxids[session] = zxid

    def declines(self, session: int, learner: int, claim_zxid: int) -> bool:
        """Return whether a learner's claim could take the session from a later connection."""
        is_old = is_outdated(claim_zxid, self._moved_zxids.get(session, 0))
        return is_old and self.owners.get(session) != LearnerOwner(learner)

    def close(self, session: int) -> None:
        super().close(session)
        self._moved_zxids.pop(session, None)

    def heard_by_learner(self, sessions: Sequence[tuple[int, int]], now_s: float) -> None:
        """Touch the sessions, given as (ID, timeout), that a learner reports as active."""
        now_ms = int(now_s * 1000)
        touch = self.tracker.touch
        for session, timeout_ms in sessions:
            if session == CROWD:
                self.tracker.hold(now_ms)
            else:
                touch(session, now_ms, timeout_ms)

    # -- on a learner --------------------------------------------------------------------------

    def touched(self, link: FrontEndLink, sent_ms: int, touches: list[tuple[int, int]]) -> None:
        if len(self.local):
            for session, heard_ms in touches:
                self.local.touch(session, heard_ms)
            if self.is_stalled(link, float(sent_ms)):
                self._renew_local(link, sent_ms)
        if self.leading:
            super().touched(link, sent_ms, touches)
            return
        link.heard_ms = float(sent_ms)
        timeouts, table = self.timeouts, self.table
        for session, _ in touches:
            if session in timeouts:
                table[session] = timeouts[session]

    def crowded(self, now_ms: int) -> None:
        self.local.tracker.hold(now_ms)
        if self.leading:
            self.tracker.hold(now_ms)
        else:
            self.table[CROWD] = 0

    def own(self, session: int, timeout_ms: int, conn: Conn) -> None:
        """On a learner, make `conn` the session's owner, and mark the session as active."""
        self._spared.pop(session, None)
        self.claims.pop(session, None)
        self.owners[session] = conn
        self.timeouts[session] = self.table[session] = timeout_ms

    def gone(self, conn: Conn) -> None:
        super().gone(conn)
        mine = not self.leading and conn.session not in self.local
        if mine and self.owners.get(conn.session) is VACATED:
            self.ended(conn.session)

    def frontend_died(self, link: FrontEndLink, now_s: float) -> None:
        self._renew_local(link, int(now_s * 1000))
        if self.leading:
            super().frontend_died(link, now_s)
            return
        for conn in link.conns.values():
            self.gone(conn)

    def ended(self, session: int) -> None:
        """On a learner, forget a session because it was closed or its client disconnected."""
        self.owners.pop(session, None)
        self.timeouts.pop(session, None)
        self.claims.pop(session, None)

    def end_local(self, session: int) -> None:
        self.local.close(session)
        self.owners.pop(session, None)

    def take_table(self) -> Mapping[int, int]:
        """Return and clear the timeouts of the sessions that were active since the last call."""
        table, self.table = self.table, {}
        return table

    # -- sessions that are created again -------------------------------------------------------

    def spare(self, session: int, until_s: float, now_s: float) -> None:
        """Allow a reconnect until `until_s` to recreate this session if it has expired."""
        spared = self._spared
        spared.pop(session, None)
        spared[session] = until_s
        while spared and spared[oldest := next(iter(spared))] < now_s:
            del spared[oldest]

    def is_spared(self, session: int, now_s: float) -> bool:
        """Return whether a reconnecting client may still recreate this session after its expiry."""
        return now_s < self._spared.get(session, 0.0)

    def serves(self, epoch: int) -> None:
        """Note the epoch now served. In a new epoch, forget which local sessions had writes in
        flight, because a leader executes no earlier epoch's request."""
        if epoch != self._epoch:
            self._epoch = epoch
            self.unfenced.clear()

    def fence(self, session: int, now_s: float) -> bool:
        """Make a local session global if it has writes in flight from an earlier role; return
        whether it did. The leader can then refuse those writes: it checks global sessions'
        owners."""
        if session not in self.unfenced or session not in self.local:
            return False
        self.unfenced.remove(session)
        self.spare(session, now_s + self.local.upgrade(session) / 1000, now_s)
        return True

    # -- the time of local sessions ------------------------------------------------------------

    def stalled(self, late_s: float) -> None:
        super().stalled(late_s)
        if late_s * 1000 > STALL_MS:
            self.local.tracker.give_back(int(late_s * 1000))

    def _renew_local(self, link: FrontEndLink, now_ms: int) -> None:
        """Give the local sessions of a front-end a full timeout."""
        for conn in link.conns.values():
            self.local.touch(conn.session, now_ms)

    def expired_local(self, now_s: float, links: Iterable[FrontEndLink]) -> list[int]:
        """Close and return the expired local sessions, except for stalled front-ends' sessions."""
        now_ms = int(now_s * 1000)
        for link in links:
            if len(self.local) and self.is_stalled(link, now_s * 1000):
                self._renew_local(link, now_ms)
        return self.local.expired(now_ms)

    # -- seen from outside ---------------------------------------------------------------------

    def by_kind(self, known: Mapping[int, int], now_s: float, wall_s: float) -> dict[str, Any]:
        """Return extra fields for `dump`: local sessions, and on a learner the global `known`."""
        answer: dict[str, Any] = {}
        if self.config.local_sessions_enabled:
            answer["local_sessions"] = shown(self.local.tracker, now_s, wall_s)
        if not self.leading:
            answer["global_sessions"] = dict(known)
        return answer
