"""The role of a member that finds no leader and serves reads (`readonlymode.enabled`).

Only clients that allow read-only mode are served, and the front-end refuses their writes. A new
client gets a local session even without `localSessionsEnabled`, whereas Apache ZooKeeper would
answer NOTREADONLY. A client with a global session is disconnected, because only a leader can
validate that session. Source: `ReadOnlyZooKeeperServer.java`, `ReadOnlyRequestProcessor.java`.
"""

from __future__ import annotations

from typing import Any, Final

from zkd.base.bus import messages
from zkd.base.jute.protocol import Err, Op
from zkd.config import Config
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients.local_clients import LocalClients
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.role import PeerRole
from zkd.server.peer.sessions import FrontEndLink
from zkd.server.peer.validator import Validator

AFTER_S: Final = 2.0
"""The time without a leader before read-only mode, or tickTime if longer (`QuorumPeer.java`)."""


def allowed(config: Config, looking_s: float) -> bool:
    """Return whether this server may serve reads after `looking_s` without a leader."""
    return bool(config.read_only_mode_enabled and looking_s > max(AFTER_S, config.tick_time / 1000))


class ReadOnlyRole(PeerRole):
    """The role of a member without a leader in read-only mode, in which every session is local."""

    def __init__(
        self,
        service: ClientService,
        frontends: FrontEndLinks,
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
        """Handle connections and sessions, and deny every other request."""
        sessions, seen = self._sessions, self._service.announced
        for number, xid, op, payload in items:
            if op == messages.NEW_SESSION:
                self._local.new(link, number, *payload)
            elif op == messages.REATTACH:
                self._reattach(link, number, payload)
            elif op == messages.IDENTITIES:
                self._frontends.identify(link, number, payload)
            elif op == messages.GONE:
                self._frontends.gone(link, number)
            elif op == Op.CLOSE_SESSION:
                conn = link.conns.get(number)
                if conn is not None:
                    sessions.end_local(conn.session)
                link.answers.append((number, xid, seen, messages.SESSION_CLOSED, None))
            else:
                link.answers.append((number, xid, seen, messages.DENIED, Err.NOT_READONLY))

    def _reattach(self, link: FrontEndLink, number: int, payload: Any) -> None:
        """Handle a reconnect. A local session is accepted, and an unknown one refused. The client
        of a global session is only disconnected, so that it can try another server."""
        session, tree = payload[0], self.validator.tree
        assert tree is not None
        if session in self._sessions.local:
            self._local.reattach(link, number, payload)
        elif session in tree.sessions:
            link.outbox.send(
                messages.CloseConnMessage(
                    number, "an ensemble session is not served in read-only mode"
                )
            )
        else:
            self._frontends.refuse(link.add(number, 0, ()))
