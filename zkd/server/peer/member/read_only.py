"""The role of a member that finds no leader and serves reads (`readonlymode.enabled`).

To clients that ask for it alone; what would change something is refused by the front-end. A new
client gets a session of this server's own, whether `localSessionsEnabled` or not (Apache ZooKeeper
without it answers NOTREADONLY instead of a session, which clients take for a broken connection).
Nobody can be asked about a session of the ensemble: its client is sent away with its session, to
find a server that can write or to come without one.
Source: `ReadOnlyZooKeeperServer.java`, `ReadOnlyRequestProcessor.java` of Apache ZooKeeper.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    DENIED,
    GONE,
    IDENTITIES,
    NEW_SESSION,
    REATTACH,
    SESSION_CLOSED,
    CloseConnMessage,
)
from zkd.base.jute.protocol import Err, Op
from zkd.server.peer.frontend_link import Conn, FrontEndLink
from zkd.server.peer.role import Role

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.peer.frontends import FrontEnds
    from zkd.server.peer.member.local_clients import LocalClients
    from zkd.server.peer.member.service import Service
    from zkd.server.peer.member.sessions import MemberSessions
    from zkd.server.peer.validator import Validator

AFTER_S: Final = 2.0
"""Without a leader for so long, or a tickTime if that is longer (QuorumPeer.java)."""


def allowed(config: Config, looking_s: float) -> bool:
    """After so long a search for a leader, may this server serve reads?"""
    return bool(config.read_only_mode_enabled and looking_s > max(AFTER_S, config.tick_time / 1000))


class ReadOnly(Role):
    """Serves reads; every session is local."""

    def __init__(
        self,
        service: Service,
        frontends: FrontEnds,
        sessions: MemberSessions,
        local: LocalClients,
        validator: Validator,
    ) -> None:
        super().__init__(validator)
        self.read_only = True
        self._service = service
        self._frontends = frontends
        self._sessions = sessions
        self._local = local

    def begin(self) -> None:
        self._sessions.begin_read_only()

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Connections come and go; there are no writes."""
        sessions, seen = self._sessions, self._service.announced
        for number, xid, op, payload in items:
            if op == NEW_SESSION:
                self._local.new(link, number, *payload)
            elif op == REATTACH:
                self._reattach(link, number, payload)
            elif op == IDENTITIES:
                self._frontends.identify(link, number, payload)
            elif op == GONE:
                self._frontends.gone(link, number)
            elif op == Op.CLOSE_SESSION:
                conn = link.conns.get(number)
                if conn is not None:
                    sessions.end_local(conn.session)
                link.answers.append((number, xid, seen, SESSION_CLOSED, None))
            else:
                link.answers.append((number, xid, seen, DENIED, Err.NOT_READONLY))

    def _reattach(self, link: FrontEndLink, number: int, payload: Any) -> None:
        """A client wants a session that it had: this server's own, or none."""
        session, tree = payload[0], self.validator.tree
        assert tree is not None
        if session in self._sessions.local:
            self._local.reattach(link, number, payload)
        elif session in tree.sessions:
            link.outbox.send(
                CloseConnMessage(number, "an ensemble session is not served in read-only mode")
            )
        else:
            conn = link.conns[number] = Conn(link, number, 0, ())
            self._frontends.attach(link, conn, None)
