"""The front-ends of this server, and the sessions of their clients' connections."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any

from zkd.base.bus.messages import (
    ACCEPT,
    ATTACHED,
    REFUSED,
    AnswersMessage,
    BeginMessage,
    ConnClosedMessage,
    GrantMessage,
    RejoinMessage,
    TouchMessage,
    encode,
)
from zkd.server.peer.frontend_link import Conn, FrontEndLink

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.config import Config
    from zkd.server.peer.sessions import Sessions
    from zkd.server.peer.storage_link import StorageLink


class FrontEnds:
    """All front-ends: what they report, and what they are sent."""

    def __init__(
        self,
        config: Config,
        bus: Bus,
        storage: StorageLink,
        sessions: Sessions,
        seen_zxid: Callable[[], int],
    ) -> None:
        """`seen_zxid`: the last transaction that a client must see who gets a session now."""
        self._bus = bus
        self._storage = storage
        self._sessions = sessions
        self._seen_zxid = seen_zxid
        self.links: dict[int, FrontEndLink] = {}
        """By launch."""
        self.writes = ACCEPT
        """What front-ends may do with writes, by the last grant."""
        self.grace_s = max(config.min_session_timeout, config.tick_time) / 2000
        """How long a standalone server lets its front-ends serve after a grant."""
        self.grant_every_s = min(config.tick_time / 2000, self.grace_s / 4)

    # -- launches ---------------------------------------------------------------------------------

    def join(self, name: str, launch: int) -> FrontEndLink | None:
        """A front-end reports; None if its next launch already has."""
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
        """Forget those whose launch has ended. `launches`: the present ones, by name."""
        for link in list(self.links.values()):
            if launches.get(link.name, 0) > link.launch:
                self._forget(link)

    def _forget(self, link: FrontEndLink) -> None:
        """The sessions of its clients live on, with their full time."""
        del self.links[link.launch]
        link.outbox.close()
        self._sessions.frontend_died(link, monotonic())
        for link_, conn, answer in self._sessions.waited_for(link):
            self.attach(link_, conn, answer)

    def ask_to_join(self, launch: int) -> None:
        """A front-end has sent a request and is not known: it has to report first."""
        for name, present in self._bus.launches.items():
            if present == launch:
                self._bus.send(name, launch, RejoinMessage(self._storage.incarnation))

    # -- what they report ----------------------------------------------------------------------

    def on_touch(self, message: TouchMessage) -> None:
        """Which sessions one has heard of."""
        link = self.links.get(message.launch)
        if link is not None:
            self._sessions.touched(link, message.sent_ms, message.touches)

    def on_conn_closed(self, message: ConnClosedMessage) -> None:
        """A connection that this process wanted to be closed is."""
        self._admit_after(message.launch, message.conn)

    def identify(self, link: FrontEndLink, number: int, identities: Any) -> None:
        """A client has authenticated itself."""
        if number in link.conns:
            link.conns[number].identities = tuple(map(tuple, identities))

    def gone(self, link: FrontEndLink, number: int) -> None:
        """A client's connection has ended."""
        conn = link.conns.pop(number, None)
        if conn is not None:
            self._sessions.gone(conn)
        self._admit_after(link.launch, number)

    # -- sessions that change their connection -------------------------------------------------

    def attach(self, link: FrontEndLink, conn: Conn, answer: tuple[int, int, bytes] | None) -> None:
        """Tell a connection that it has its session: id, timeout and password; None: it does not
        get it."""
        if answer is None:
            link.answers.append((conn.number, 0, 0, REFUSED, None))
        else:
            payload = self._sessions.attached(answer)
            link.answers.append((conn.number, 0, self._seen_zxid(), ATTACHED, payload))

    def _admit_after(self, launch: int, number: int) -> None:
        """Attach whoever has waited for the end of this connection."""
        for link, conn, answer in self._sessions.closed(launch, number):
            self.attach(link, conn, answer)

    def admit_overdue(self, now: float) -> None:
        """Attach whoever has waited for too long for the end of another connection."""
        for link, conn, answer in self._sessions.overdue(now):
            self.attach(link, conn, answer)

    # -- what they are sent --------------------------------------------------------------------

    def send_answers(self) -> None:
        """Send the answers that need no transaction. Call it before transactions are sent: whoever
        gets a transaction has every answer that stands before it in its client's order."""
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
        """Let one begin to serve with the tree at `committed`, until then (CLOCK_MONOTONIC).

        `pending`: the transactions above that it has to hold; `forget`: whatever it has asked
        before will never be answered."""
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
        """Let all of them serve until then (CLOCK_MONOTONIC)."""
        self.writes = writes
        frame = encode(GrantMessage(self._storage.incarnation, until, writes))
        for link in self.links.values():
            link.outbox.send_frame(frame)
