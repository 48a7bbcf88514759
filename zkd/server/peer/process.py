"""The peer process, which orders transactions, and the main loop of a standalone server."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from zkd.base.bus import messages
from zkd.base.bus.polling import PollingReceiver
from zkd.base.bus.queries import Orders, Reply, Reset, Statistics, reply
from zkd.base.errors import Reason
from zkd.base.system.cgroup import has_spare_core
from zkd.server.child import Child
from zkd.server.peer.gathering import gather
from zkd.server.peer.parts import Parts
from zkd.server.peer.primary import SUBMIT_AT
from zkd.server.peer.sessions import SessionTable
from zkd.server.peer.standalone import SERVING, Standalone

TICK_S: Final = 0.02
"""The least interval at which the supervisor's commands are read and periodic work is done. A
message is followed by that work within this time; then the loop sleeps until its next deadline."""
ROOM_EVERY_S: Final = 0.5
"""The interval at which a full tree is judged again: half the time for which it must have room."""
PAUSE_S: Final = 0.001
"""The longest wait for a message while changes remain to be freed or sessions to be expired."""


class PeerProcess:
    """The peer process of a standalone server."""

    def __init__(self, child: Child) -> None:
        self.child = child
        self.config = child.config
        sessions = SessionTable(child.config)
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
        """The time at which a front-end sent the latest requests."""
        self.next_grant = 0.0
        self.next_expiry = 0.0
        self._next_room = 0.0
        self.handlers: dict[type, Callable[[Any], None]] = {
            messages.OpenedMessage: self.role.on_opened,
            messages.FailedMessage: self.role.on_failed,
            messages.DurableMessage: self.role.on_durable,
            messages.RoomMessage: self.validator.growth.on_room,
            messages.JoinMessage: self.role.on_join,
            messages.TouchMessage: self.frontends.on_touch,
            messages.ConnClosedMessage: self.frontends.on_conn_closed,
            messages.QueryMessage: self._on_query,
        }
        child.on_launches = self.role.on_launches

    def run(self) -> None:
        """Run the main loop until the supervisor stops this process."""
        child, sessions, metrics = self.child, self.sessions, self.metrics
        validator, role = self.validator, self.role
        recv = PollingReceiver(self.inbox.recv).recv if has_spare_core() else self.inbox.recv
        self.inbox.wake_on(child.control.fileno())
        child.read_control()
        child.ready()
        woke = tick_at = monotonic()
        idle_s = TICK_S
        while not child.stopping:
            now = monotonic()
            sessions.stalled(now - woke)
            metrics.iterated(validator.zxid, self.asked_ms, woke, validator.submitted_at, now)
            metrics.stalls.late(now - woke)
            frame = recv(PAUSE_S if validator.backlog or role.expiring else idle_s)
            woke = monotonic()
            has_stalled = False
            if woke - now > idle_s + TICK_S:
                has_stalled = sessions.overslept(woke - now - idle_s, idle_s - TICK_S)
                metrics.stalls.late(woke - now - idle_s)
            idle_s = TICK_S
            if frame:
                self.drain(frame)
            if validator.backlog:
                validator.release()
                role.submit()
            if role.expiring:
                role.expire_more()
                role.submit()
            if woke >= tick_at:
                tick_at = woke + TICK_S
                child.read_control()
                self._tick(woke)
                if not has_stalled:  # a further stall is then measured exactly
                    idle_s = max(TICK_S, self._next_deadline(woke) - woke)

    def drain(self, frame: bytes | memoryview) -> None:
        """Handle the message in `frame` and further waiting messages, and submit the batch. Return
        after TICK_S even under load, so that the front-ends' grants are renewed."""
        read = self.inbox.read
        role, validator = self.role, self.validator
        until = monotonic() + TICK_S
        while frame:
            message = messages.decode(frame)
            if validator.prefetcher.credit > 0 and type(message) is messages.RequestsMessage:
                for gathered in gather(message, read, validator):
                    self._dispatch(gathered)
            else:
                self._dispatch(message)
            frame = read() if monotonic() < until else b""
        role.submit()

    def _dispatch(self, message: Any) -> None:
        if type(message) is messages.RequestsMessage:
            self._on_requests(message)
            if len(self.validator.batch) >= SUBMIT_AT:
                self.role.submit()
        else:
            self.handlers[type(message)](message)

    def _on_requests(self, message: messages.RequestsMessage) -> None:
        self.asked_ms = message.sent_ms
        link = self.frontends.links.get(message.launch)
        limit_ms = self.config.throttled_op_wait_time
        if link is None:
            self.frontends.ask_to_join(message.launch)
        elif limit_ms and monotonic() * 1000 - message.sent_ms > limit_ms:
            self.role.throttle(link, message.items)
        else:
            self.role.handle(link, message.items)

    def _tick(self, now: float) -> None:
        """Do the periodic work that is due: grants, the watchdog's signal, expiry and room."""
        self.frontends.attach_overdue(now)
        was_lagging = self.frontends.lagging
        self.frontends.check_lag(self.parts.storage.durable, now)
        if now >= self.next_grant or self.frontends.lagging != was_lagging:
            self.next_grant = now + self.frontends.grant_every_s
            self.child.alive(now, self._about)
            self.role.grant(now)
        if now >= self.next_expiry:
            self.next_expiry = now + self.frontends.grant_every_s
            self.role.tick(now)
        if now >= self._next_room:
            self._next_room = now + ROOM_EVERY_S
            self.validator.growth.reconsider()

    def _next_deadline(self, now: float) -> float:
        """Return the monotonic time at which `_tick` has something to do. The front-ends' next
        report counts too: if it does not end the sleep, the machine may have stalled."""
        report_at = now + self.sessions.touch_ms / 1000 + TICK_S
        periodic_at = min(self.next_grant, self.next_expiry, self._next_room)
        return min(periodic_at, self.frontends.due_at(), report_at)

    def _about(self) -> tuple[bool, str]:
        """Return that the server serves, and its mode and last zxid, for systemd's status line."""
        return True, f"standalone at zxid {self.role.seen_zxid():#x}"

    def _on_query(self, message: messages.QueryMessage) -> None:
        orders: Orders = {Reset: self.parts.reset}
        self.parts.bus.answer(message, lambda query: reply(query, self._statistics, orders))

    def _statistics(self, asked: Statistics) -> Reply:
        role, progress = self.role, self.child.progress
        blocker = Reason("storage_starting", progress) if progress else role.blocker
        state = {
            "serving": self.validator.tree is not None,
            "accepting": role.state == SERVING,
            "hindrance": blocker.text,
            "hindrance_code": blocker.code,
            "zxid": role.seen_zxid(),
        }
        return self.parts.statistics(asked, state)


def main(child: Child) -> None:
    """Run the peer process, standalone or as a member, until it is stopped."""
    if child.config.distributed:
        from zkd.server.peer.member import process

        process.run(child)
    else:
        PeerProcess(child).run()
