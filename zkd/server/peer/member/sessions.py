"""A member's sessions: all sessions on a leader, and only its own clients' on a learner.

A leader tracks every session of the ensemble; an owner is a connection here, or a learner. A
learner tracks nothing: it reports to the leader whom it has heard of
(`zkd/zab/learning/reports.py`). Local sessions outlive elections. Source:
`LeaderSessionTracker.java`, `LearnerSessionTracker.java`, `LearnerHandler.java` of Apache
ZooKeeper; docs/development/quorum-protocol.md 9.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Any

from zkd.base.jute.protocol import Err
from zkd.server.peer.frontend_link import Conn, FrontEndLink
from zkd.server.peer.sessions import STALL_MS, VACATED, LearnerOwner, Sessions, shown
from zkd.zab.sessions.leases import GRACE_MS
from zkd.zab.sessions.local_sessions import LocalSessions

if TYPE_CHECKING:
    from zkd.config import Config


class MemberSessions(Sessions):
    """`Sessions`, and what a leader and its learners know of each other's."""

    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.known: Callable[[], Mapping[int, int]] = dict
        """The sessions of the tree, with their timeouts; set when there is a validator."""
        self.local = LocalSessions(
            config.tick_time, upgrading=config.local_sessions_upgrading_enabled
        )
        """Those that only this server knows."""
        self._before_read_only: set[int] | None = None
        """In read-only mode, the local sessions that are older than it."""
        self.grace_ms = GRACE_MS
        self._spared: dict[int, float] = {}
        """Sessions that are created again if their clients return before these times."""
        self.unfenced: set[int] = set()
        """Local sessions whose writes from an earlier role may still reach the present leader."""
        self._epoch = 0
        self.rest()

    def __len__(self) -> int:
        """The sessions of the whole ensemble."""
        return len(self.known())

    def attached(self, answer: tuple[int, int, bytes]) -> tuple[Any, ...]:
        session, timeout_ms, _ = answer
        return answer if session in self.local else (*answer, self.known().get(session, timeout_ms))

    def returning(self, session: int, password: bytes, timeout_ms: int, now_s: float) -> None:
        """A client waits for a confirmation before it gets its session back: that is a sign of
        life. The confirmation may wait behind data for longer than the timeout."""
        now_ms = int(now_s * 1000)
        if not self.password_fits(session, password) or self.local.touch(session, now_ms):
            return
        if self.leading:
            self.tracker.touch(session, now_ms)
        else:
            self.table[session] = timeout_ms

    def lead(self, sessions: dict[int, int], now_s: float) -> None:
        """All sessions of the ensemble, each with its full time; nobody has one yet."""
        self.rest()
        self.leading = True
        self.restart(sessions, now_s)

    def rest(self) -> None:
        """Of no role, or beginning one: nobody is served. Local sessions get their full time, as
        the ensemble's do from a new leader. Those that began in read-only mode end with it."""
        self.leading = False
        self.owners = {}
        self.timeouts: dict[int, int] = {}
        """Of a learner's own clients."""
        self.table: dict[int, int] = {}
        """Heard of since the last report: session -> timeout."""
        older, self._before_read_only = self._before_read_only, None
        known, now_ms = self.known(), int(monotonic() * 1000)
        for session in list(self.local.tracker):
            if session not in known and (older is None or session in older):
                self.local.touch(session, now_ms)
            else:
                self.local.close(session)
        self._waiting.clear()

    def begin_read_only(self) -> None:
        """Read-only mode begins."""
        self.rest()
        self._before_read_only = set(self.local.tracker)

    # -- the leader's, for learners ------------------------------------------------------------

    def check(self, session: int, learner: int) -> int:
        """0 if the session's requests may come from this learner, else an error code."""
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
        """A learner's client has a new session."""
        self.owners[session] = LearnerOwner(learner)
        self.tracker.create(session, timeout_ms, int(now_s * 1000))

    def revalidate(
        self, session: int, timeout_ms: int, learner: int, now_s: float
    ) -> tuple[bool, Conn | None]:
        """A session's client has come to this learner: is it valid; what connection it had here."""
        if session not in self.owners or session in self.local:
            return False, None
        old = self.owners[session]
        self.owners[session] = LearnerOwner(learner)
        now_ms = int(now_s * 1000)
        if not self.tracker.touch(session, now_ms, timeout_ms):  # it was about to be expired
            self.tracker.create(session, timeout_ms, now_ms)
        return True, old if isinstance(old, Conn) else None

    def heard_by_learner(self, sessions: Sequence[tuple[int, int]], now_s: float) -> None:
        """A learner's touch table."""
        now_ms = int(now_s * 1000)
        touch = self.tracker.touch
        for session, timeout_ms in sessions:
            touch(session, now_ms, timeout_ms)

    # -- a learner's ---------------------------------------------------------------------------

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

    def own(self, session: int, timeout_ms: int, conn: Conn) -> None:
        """A client here has the session."""
        self._spared.pop(session, None)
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
        """Forget a session on a learner: its closeSession is in the log, or its client has gone."""
        self.owners.pop(session, None)
        self.timeouts.pop(session, None)

    def end_local(self, session: int) -> None:
        """Of this server alone: it is over."""
        self.local.close(session)
        self.owners.pop(session, None)

    def take_table(self) -> Mapping[int, int]:
        """Whom this learner has heard of since the last time."""
        table, self.table = self.table, {}
        return table

    # -- sessions that are created again -------------------------------------------------------

    def spare(self, session: int, until_s: float, now_s: float) -> None:
        """Let a session without ephemerals outlive its expiry, until that time."""
        spared = self._spared
        spared.pop(session, None)
        spared[session] = until_s
        while spared and spared[oldest := next(iter(spared))] < now_s:
            del spared[oldest]

    def is_spared(self, session: int, now_s: float) -> bool:
        """Whether the session is to be created again if it has expired."""
        return now_s < self._spared.get(session, 0.0)

    def serves(self, epoch: int) -> None:
        """A role begins. A later leader executes no request of an earlier epoch."""
        if epoch != self._epoch:
            self._epoch = epoch
            self.unfenced.clear()

    def fence(self, session: int, now_s: float) -> bool:
        """Give up an unfenced local session, so that the ensemble creates it: the leader then
        checks its owner. False if the session needs no fence."""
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
        """Give the local sessions of a front-end their full time."""
        for conn in link.conns.values():
            self.local.touch(conn.session, now_ms)

    def expired_local(self, now_s: float, links: Iterable[FrontEndLink]) -> list[int]:
        """End the expired local sessions, except the sessions of stalled front-ends."""
        now_ms = int(now_s * 1000)
        for link in links:
            if len(self.local) and self.is_stalled(link, now_s * 1000):
                self._renew_local(link, now_ms)
        return self.local.expired(now_ms)

    # -- seen from outside ---------------------------------------------------------------------

    def by_kind(self, known: Mapping[int, int], now_s: float, wall_s: float) -> dict[str, Any]:
        """What the word `dump` shows besides. `known`: session -> timeout, of all servers."""
        found: dict[str, Any] = {}
        if self.config.local_sessions_enabled:
            found["local_sessions"] = shown(self.local.tracker, now_s, wall_s)
        if not self.leading:
            found["global_sessions"] = dict(known)
        return found
