"""The peer process, which orders transactions, and the main loop of a standalone server."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    ConnClosedMessage,
    DurableMessage,
    FailedMessage,
    JoinMessage,
    OpenedMessage,
    QueryMessage,
    RequestsMessage,
    TouchMessage,
    decode,
)
from zkd.base.bus.queries import Orders, Reply, Reset, Statistics, reply
from zkd.server.peer import statistics
from zkd.server.peer.parts import Parts
from zkd.server.peer.primary import HAND_ON_AT
from zkd.server.peer.sessions import Sessions
from zkd.server.peer.standalone import SERVING, Standalone

if TYPE_CHECKING:
    from zkd.server.child import Child

LOOK_S: Final = 0.02
"""How often the control channel and the clock are looked at."""
PAUSE_S: Final = 0.001
"""How long a message is waited for while there is other work: changes that are on disk are
forgotten, and expired sessions ended."""


class PeerProcess:
    """The peer process of a standalone server."""

    def __init__(self, child: Child) -> None:
        self.child = child
        self.config = child.config
        sessions = Sessions(child.config)
        parts = Parts(
            child,
            sessions,
            seen_zxid=lambda: self.role.seen_zxid(),
            held=lambda: len(self.role.held),
        )
        self.parts = parts
        self.sessions = sessions
        self.inbox = parts.bus.inbox
        self.frontends = parts.frontends
        self.validator = parts.validator
        self.metrics = parts.metrics
        self.role = Standalone(
            child.config,
            parts.log,
            parts.storage,
            parts.frontends,
            sessions,
            parts.validator,
            parts.metrics,
        )
        self.asked_ms = 0
        """When the requests that came last were sent here."""
        self.next_grant = 0.0
        self.next_look = 0.0
        self.handlers: dict[type, Callable[[Any], None]] = {
            OpenedMessage: self.role.on_opened,
            FailedMessage: self.role.on_failed,
            DurableMessage: self.role.on_durable,
            JoinMessage: self.role.on_join,
            TouchMessage: self.frontends.on_touch,
            ConnClosedMessage: self.frontends.on_conn_closed,
            QueryMessage: self._on_query,
        }
        child.on_launches = self.role.on_launches

    def run(self) -> None:
        """Serve until the supervisor wants this process to stop."""
        child, sessions, metrics = self.child, self.sessions, self.metrics
        validator, role = self.validator, self.role
        recv = self.inbox.recv
        child.read_control()
        child.ready()
        woke = look_at = monotonic()
        while not child.stopping:
            now = monotonic()
            sessions.stalled(now - woke)
            metrics.iterated(validator.zxid, self.asked_ms, woke, validator.handing_at, now)
            metrics.stalls.late(now - woke)
            frame = recv(PAUSE_S if validator.backlog or role.expiring else LOOK_S)
            woke = monotonic()
            sessions.stalled(woke - now - LOOK_S)
            if woke - now > 2 * LOOK_S:
                metrics.stalls.late(woke - now - LOOK_S)
            if frame:
                self.drain(frame)
            if validator.backlog:
                validator.release()
                role.hand_on()
            if role.expiring:
                role.expire_more()
                role.hand_on()
            if woke >= look_at:
                look_at = woke + LOOK_S
                child.read_control()
                self._look(woke)

    def drain(self, frame: bytes | memoryview) -> None:
        """Handle this and what else has arrived, then hand on what came of it.

        The grants of the front-ends must not run out, so it ends while requests keep arriving."""
        read = self.inbox.read
        handlers, role, validator = self.handlers, self.role, self.validator
        until = monotonic() + LOOK_S
        while frame:
            message = decode(frame)
            if type(message) is RequestsMessage:
                self._on_requests(message)
                if len(validator.batch) >= HAND_ON_AT:
                    role.hand_on()
            else:
                handlers[type(message)](message)
            frame = read() if monotonic() < until else b""
        role.hand_on()

    def _on_requests(self, message: RequestsMessage) -> None:
        self.asked_ms = message.sent_ms
        link = self.frontends.links.get(message.launch)
        limit_ms = self.config.throttled_op_wait_time
        if link is None:
            self.frontends.ask_to_join(message.launch)
        elif limit_ms and monotonic() * 1000 - message.sent_ms > limit_ms:
            self.role.throttle(link, message.items)
        else:
            self.role.handle(link, message.items)

    def _look(self, now: float) -> None:
        """Do what the clock says is due."""
        self.frontends.admit_overdue(now)
        if now >= self.next_grant:
            self.next_grant = now + self.frontends.grant_every_s
            self.child.alive(now, self._about)
            self.role.grant(now)
        if now >= self.next_look:
            self.next_look = now + self.frontends.grant_every_s
            self.role.look(now)

    def _about(self) -> str:
        """The last zxid, for systemd's status line."""
        return f"standalone at zxid {self.role.seen_zxid():#x}"

    def _on_query(self, message: QueryMessage) -> None:
        orders: Orders = {Reset: lambda order: statistics.reset(self.parts, order)}
        self.parts.bus.answer(message, lambda query: reply(query, self._statistics, orders))

    def _statistics(self, asked: Statistics) -> Reply:
        role = self.role
        state = {
            "serving": self.validator.tree is not None,
            "accepting": role.state == SERVING,
            "hindrance": self.child.progress or role.hindrance,
            "zxid": role.seen_zxid(),
        }
        return statistics.collect(self.parts, asked, state)


def main(child: Child) -> None:
    """Run the peer process."""
    if child.config.distributed:
        from zkd.server.peer.member import process

        process.run(child)
    else:
        PeerProcess(child).run()
