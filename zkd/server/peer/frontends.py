"""The peer's links to the front-ends, and the steps by which a session changes its connection.

In every role, `evict` closes the session's old connection, the role checks the password and the
session, and `attach` or `refuse` answers the client.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base import budget
from zkd.base.bus import messages
from zkd.server.peer.sessions import Conn, FrontEndLink
from zkd.telemetry import logs

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.config import Config
    from zkd.server.peer.sessions import SessionTable
    from zkd.server.peer.storage_link import StorageLink


EVICT_LIMIT_S: Final = 0.5
"""How long a reconnecting client waits at most for its old connection to be closed. If the old
connection is still open then, it can only read, and only until its front-end's grant expires."""
STILL_S: Final = 2.0
"""How long writes wait for a front-end that is far behind and applies nothing."""


class _Reattach:
    """A reconnecting client's answer, delayed until its old connection is closed."""

    def __init__(self, conn: Conn, timeout_ms: int | None, old: Conn, deadline: float) -> None:
        self.conn = conn
        self.timeout_ms = timeout_ms
        self.old = old
        self.deadline = deadline


class FrontEndLinks:
    """Tracks the front-ends and their connections, and sends them answers and grants."""

    def __init__(
        self,
        config: Config,
        bus: Bus,
        storage: StorageLink,
        sessions: SessionTable,
        seen_zxid: Callable[[], int],
        board: Any,
    ) -> None:
        """Start without front-ends. `seen_zxid` returns the zxid that a new client must see."""
        self._bus = bus
        self._storage = storage
        self._sessions = sessions
        self._seen_zxid = seen_zxid
        self.links: dict[int, FrontEndLink] = {}
        """The link to each running front-end, by its launch."""
        self._board = board
        self._lag_max = budget.FRONTEND_LAG.of(config.memory_budget) // config.frontends
        self._burst_max = budget.UNCOMMITTED.of(config.memory_budget)
        """The most that can still be committed while writes wait for a front-end."""
        self.lagging = False
        """Whether writes must wait for a front-end."""
        self._is_any_behind = False
        """Whether the last `check_lag` has found a front-end with commits left to apply."""
        self._left_behind: dict[int, FrontEndLink] = {}
        """The front-ends that get no messages until they join again, by launch."""
        self._reattaching: list[_Reattach] = []
        self.writes = messages.ACCEPT
        """The rule for writes in the last grant: accept, delay or refuse them."""
        self.grace_s = max(config.min_session_timeout, config.tick_time) / 2000
        """The duration of a grant on a read-only member. A standalone server adds to it."""
        self.grant_every_s = min(config.tick_time / 2000, self.grace_s / 4)

    # -- launches ---------------------------------------------------------------------------------

    def join(self, name: str, launch: int) -> FrontEndLink | None:
        """Register a front-end, and return its link; None if a later launch has joined."""
        for link in list(self.links.values()):
            if link.name == name and link.launch != launch:
                if link.launch > launch:
                    return None
                self._forget(link)
                link.outbox.close()
        joined = self.links.get(launch)
        if joined is None:
            earlier = self._left_behind.pop(launch, None)
            outbox = self._bus.connect(name, launch) if earlier is None else earlier.outbox
            joined = self.links[launch] = FrontEndLink(name, launch, outbox)
        joined.heard_ms = monotonic() * 1000
        return joined

    def forget_ended(self, launches: dict[str, int]) -> None:
        """Drop the front-ends that were restarted. `launches` has each process's launch."""
        for link in list(self.links.values()):
            if launches.get(link.name, 0) > link.launch:
                self._forget(link)
                link.outbox.close()
        for link in list(self._left_behind.values()):
            if launches.get(link.name, 0) > link.launch:
                self._left_behind.pop(link.launch).outbox.close()

    def check_lag(self, committed: int, now: float) -> None:
        """Update `lagging`, and stop sending to a front-end for which writes cannot wait."""
        backlog = self._storage.backlog
        was_any_behind = self._is_any_behind  # if not, the last check may be long ago
        self.lagging = self._is_any_behind = False
        for link in list(self.links.values()):
            applied: int = self._board[int(link.name.split()[-1]) - 1]
            lag = backlog.after(max(applied, link.applied)) - backlog.after(committed)
            if applied > link.applied or lag <= 0 or not was_any_behind:
                link.applied, link.moved_at = max(applied, link.applied), now
            self._is_any_behind |= lag > 0
            excess = lag - self._lag_max - backlog.largest
            if excess > self._burst_max or (excess > 0 and now - link.moved_at > STILL_S):
                logs.get("peer").warning("frontend.left_behind", name=link.name, bytes=lag)
                link.outbox.send(messages.RejoinMessage(self._storage.incarnation))
                self._left_behind[link.launch] = link
                self._forget(link)
            elif excess > 0:
                self.lagging = True

    def due_at(self) -> float:
        """Return when `check_lag` or `attach_overdue` has something to do; 0 means at once."""
        if self._is_any_behind:
            return 0.0
        return self._reattaching[0].deadline if self._reattaching else math.inf

    def _forget(self, link: FrontEndLink) -> None:
        """Drop a front-end. The sessions of its clients continue, with a full timeout."""
        del self.links[link.launch]
        self._sessions.frontend_died(link, monotonic())
        self._release(lambda waiting: waiting.old.link is link)

    def forget_connections(self) -> None:
        """Forget all client connections and their unsent answers, at the end of a role."""
        self._reattaching.clear()
        self.lagging = self._is_any_behind = False
        for link in self.links.values():
            link.conns.clear()
            link.answers = []

    def ask_to_join(self, launch: int) -> None:
        """Ask an unknown front-end that has sent requests to register first (message JOIN)."""
        for name, present in self._bus.launches.items():
            if present == launch and launch not in self._left_behind:
                self._bus.send(name, launch, messages.RejoinMessage(self._storage.incarnation))

    # -- their reports -------------------------------------------------------------------------

    def on_touch(self, message: messages.TouchMessage) -> None:
        """Touch the sessions that a front-end reports as active."""
        link = self.links.get(message.launch)
        if link is not None:
            self._sessions.touched(link, message.sent_ms, message.touches)
            if message.crowded:
                self._sessions.crowded(message.sent_ms)

    def on_conn_closed(self, message: messages.ConnClosedMessage) -> None:
        """Answer the reconnecting client, if any, that waited for this connection to close."""
        self._conn_ended(message.launch, message.conn)

    def identify(self, link: FrontEndLink, number: int, identities: Any) -> None:
        """Replace the identities of connection `number`, after its client has authenticated."""
        if number in link.conns:
            link.conns[number].identities = tuple(map(tuple, identities))

    def gone(self, link: FrontEndLink, number: int) -> None:
        """Forget the closed client connection `number`. Its session continues."""
        conn = link.conns.pop(number, None)
        if conn is not None:
            self._sessions.gone(conn)
        self._conn_ended(link.launch, number)

    # -- sessions that change their connection -------------------------------------------------

    def evict(self, session: int) -> Conn | None:
        """Close the session's current connection to this server, and return the connection. As in
        Apache ZooKeeper, a reconnecting client causes this before its password is checked."""
        old = self._sessions.owners.get(session)
        if not isinstance(old, Conn):
            return None
        old.link.outbox.send(messages.CloseConnMessage(old.number, "client_reconnect"))
        return old

    def attach(self, conn: Conn, timeout_ms: int | None, *, after: Conn | None = None) -> None:
        """Queue the answer to a client's handshake; a timeout of None refuses the session. The
        answer waits while `after`, the session's old connection, is open on another front-end."""
        if after is not None and after.link is not conn.link and after.number in after.link.conns:
            deadline = monotonic() + EVICT_LIMIT_S
            self._reattaching.append(_Reattach(conn, timeout_ms, after, deadline))
        elif timeout_ms is None:
            self.refuse(conn)
        else:
            sessions, session = self._sessions, conn.session
            payload = sessions.attached((session, timeout_ms, sessions.password(session)))
            conn.link.answers.append(
                (conn.number, 0, self._seen_zxid(), messages.ATTACHED, payload)
            )

    def refuse(self, conn: Conn) -> None:
        """Queue the answer that refuses the session in a client's handshake."""
        conn.session = 0
        conn.link.answers.append((conn.number, 0, 0, messages.REFUSED, None))

    def _conn_ended(self, launch: int, number: int) -> None:
        if self._reattaching:
            self._release(lambda w: w.old.link.launch == launch and w.old.number == number)

    def attach_overdue(self, now: float) -> None:
        """Answer the reconnecting clients whose old connections have not closed in time."""
        self._release(lambda waiting: waiting.deadline <= now)

    def _release(self, is_due: Callable[[_Reattach], bool]) -> None:
        pending, self._reattaching = self._reattaching, []
        for waiting in pending:
            if is_due(waiting):
                self.attach(waiting.conn, waiting.timeout_ms)
            else:
                self._reattaching.append(waiting)

    # -- messages to them ----------------------------------------------------------------------

    def send_answers(self) -> None:
        """Send the queued answers that need no transaction. Call this before sending transactions,
        so that a front-end can reply to each client in the order of its requests."""
        for link in self.links.values():
            if link.answers:
                storage = self._storage
                link.outbox.send(
                    messages.AnswersMessage(storage.incarnation, storage.seq, link.answers)
                )
                link.answers = []

    def begin(
        self,
        link: FrontEndLink,
        committed: int,
        pending: list[Any],
        *,
        until: float,
        writes: int,
        alone: bool,
        forget: bool = False,
        replayed: messages.Replayed | None = None,
    ) -> None:
        """Let a front-end serve until the monotonic time `until`, with the rule for writes
        `writes`. `pending` has the transactions after the zxid `committed`. `alone` is true on a
        standalone server. `forget` says that the front-end's open requests will get no answer."""
        storage = self._storage
        link.applied, link.moved_at = committed, monotonic()
        link.outbox.send(
            messages.BeginMessage(
                storage.incarnation,
                self._bus.launch,
                committed,
                storage.seq,
                alone,
                until,
                writes,
                forget,
                pending,
                replayed,
            )
        )

    def grant(self, until: float, writes: int) -> None:
        """Send all front-ends a grant until monotonic time `until`, with the rule `writes`."""
        self.writes = writes
        frame = messages.encode(messages.GrantMessage(self._storage.incarnation, until, writes))
        for link in self.links.values():
            link.outbox.send_frame(frame)
