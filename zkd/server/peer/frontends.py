"""The front-ends of this server, and the last step of attaching a session to a connection.

Every role reattaches a session in the same way: `evict` closes the old connection, the role checks
the password and the session, and `attach` or `refuse` answers the client.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    ACCEPT,
    ATTACHED,
    REFUSED,
    AnswersMessage,
    BeginMessage,
    CloseConnMessage,
    ConnClosedMessage,
    GrantMessage,
    RejoinMessage,
    TouchMessage,
    encode,
)
from zkd.server.peer.sessions import Conn, FrontEndLink

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.config import Config
    from zkd.server.peer.sessions import SessionTable
    from zkd.server.peer.storage_link import StorageLink


EVICT_LIMIT_S: Final = 0.5
"""The maximum time that a reattaching client waits for the end of its old connection. After that,
the old connection can only read, until the grant of its front-end ends."""


class _Reattach:
    """An answer that waits until another front-end has closed the session's old connection."""

    def __init__(self, conn: Conn, timeout_ms: int | None, old: Conn, deadline: float) -> None:
        self.conn = conn
        self.timeout_ms = timeout_ms
        self.old = old
        self.deadline = deadline


class FrontEndLinks:
    """The links to all front-ends: handles their reports, and sends them answers and grants."""

    def __init__(
        self,
        config: Config,
        bus: Bus,
        storage: StorageLink,
        sessions: SessionTable,
        seen_zxid: Callable[[], int],
    ) -> None:
        """`seen_zxid` returns the last zxid that a client must see if it gets a session now."""
        self._bus = bus
        self._storage = storage
        self._sessions = sessions
        self._seen_zxid = seen_zxid
        self.links: dict[int, FrontEndLink] = {}
        """By launch."""
        self._reattaching: list[_Reattach] = []
        self.writes = ACCEPT
        """The rule for writes in the last grant, such as ACCEPT or HOLD."""
        self.grace_s = max(config.min_session_timeout, config.tick_time) / 2000
        """How long a standalone server lets its front-ends serve after a grant."""
        self.grant_every_s = min(config.tick_time / 2000, self.grace_s / 4)

    # -- launches ---------------------------------------------------------------------------------

    def join(self, name: str, launch: int) -> FrontEndLink | None:
        """Return the link of a front-end that joins; None if a later launch of it has already
        joined."""
        for link in list(self.links.values()):
            if link.name == name and link.launch != launch:
                if link.launch > launch:
                    return None
                self._forget(link)
        joined = self.links.get(launch)
        if joined is None:
            joined = FrontEndLink(name, launch, self._bus.connect(name, launch))
            self.links[launch] = joined
        joined.heard_ms = monotonic() * 1000
        return joined

    def forget_ended(self, launches: dict[str, int]) -> None:
        """Forget the front-ends that were restarted. `launches`: the current launch of each
        process."""
        for link in list(self.links.values()):
            if launches.get(link.name, 0) > link.launch:
                self._forget(link)

    def _forget(self, link: FrontEndLink) -> None:
        """Drop a dead front-end. The sessions of its clients continue, with a full timeout."""
        del self.links[link.launch]
        link.outbox.close()
        self._sessions.frontend_died(link, monotonic())
        self._release(lambda waiting: waiting.old.link is link)

    def forget_connections(self) -> None:
        """Forget all connections and their unsent answers, at the end of a role."""
        self._reattaching.clear()
        for link in self.links.values():
            link.conns.clear()
            link.answers = []

    def ask_to_join(self, launch: int) -> None:
        """Ask an unknown front-end that has sent requests to send JOIN first."""
        for name, present in self._bus.launches.items():
            if present == launch:
                self._bus.send(name, launch, RejoinMessage(self._storage.incarnation))

    # -- their reports -------------------------------------------------------------------------

    def on_touch(self, message: TouchMessage) -> None:
        """Touch the sessions that a front-end reports as active."""
        link = self.links.get(message.launch)
        if link is not None:
            self._sessions.touched(link, message.sent_ms, message.touches)

    def on_conn_closed(self, message: ConnClosedMessage) -> None:
        """Answer the client that has waited for the end of an evicted connection."""
        self._conn_ended(message.launch, message.conn)

    def identify(self, link: FrontEndLink, number: int, identities: Any) -> None:
        """Replace the identities of a connection, after its client has authenticated."""
        if number in link.conns:
            link.conns[number].identities = tuple(map(tuple, identities))

    def gone(self, link: FrontEndLink, number: int) -> None:
        """Forget a connection that has ended."""
        conn = link.conns.pop(number, None)
        if conn is not None:
            self._sessions.gone(conn)
        self._conn_ended(link.launch, number)

    # -- sessions that change their connection -------------------------------------------------

    def evict(self, session: int) -> Conn | None:
        """Have the session's connection to this server closed, and return that connection. As in
        Apache ZooKeeper, this happens before the password is checked."""
        old = self._sessions.owners.get(session)
        if not isinstance(old, Conn):
            return None
        old.link.outbox.send(CloseConnMessage(old.number, "client_reconnect"))
        return old

    def attach(self, conn: Conn, timeout_ms: int | None, *, after: Conn | None = None) -> None:
        """Answer that `conn` has its session, with this timeout; None: that it is refused. If the
        evicted connection `after` is open on another front-end, the answer waits for its end."""
        if after is not None and after.link is not conn.link and after.number in after.link.conns:
            deadline = monotonic() + EVICT_LIMIT_S
            self._reattaching.append(_Reattach(conn, timeout_ms, after, deadline))
        elif timeout_ms is None:
            self.refuse(conn)
        else:
            sessions, session = self._sessions, conn.session
            payload = sessions.attached((session, timeout_ms, sessions.password(session)))
            conn.link.answers.append((conn.number, 0, self._seen_zxid(), ATTACHED, payload))

    def refuse(self, conn: Conn) -> None:
        """Answer that `conn` does not get the session that it has asked for."""
        conn.session = 0
        conn.link.answers.append((conn.number, 0, 0, REFUSED, None))

    def _conn_ended(self, launch: int, number: int) -> None:
        if self._reattaching:
            self._release(lambda w: w.old.link.launch == launch and w.old.number == number)

    def attach_overdue(self, now: float) -> None:
        """Answer the clients that have waited for EVICT_LIMIT_S."""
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
        """Send the answers that need no transaction. Call this before sending transactions: a
        front-end must already have every answer that precedes a transaction in its client's
        order."""
        for link in self.links.values():
            if link.answers:
                storage = self._storage
                link.outbox.send(AnswersMessage(storage.incarnation, storage.seq, link.answers))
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
    ) -> None:
        """Send BEGIN: the front-end serves the tree at `committed` until the monotonic time
        `until`.

        `pending`: the transactions above `committed`. `forget`: its earlier requests will never be
        answered."""
        storage = self._storage
        link.outbox.send(
            BeginMessage(
                storage.incarnation,
                self._bus.launch,
                committed,
                storage.seq,
                alone,
                until,
                writes,
                forget,
                pending,
            )
        )

    def grant(self, until: float, writes: int) -> None:
        """Let all front-ends serve until the monotonic time `until`, with the rule `writes`."""
        self.writes = writes
        frame = encode(GrantMessage(self._storage.incarnation, until, writes))
        for link in self.links.values():
            link.outbox.send_frame(frame)
