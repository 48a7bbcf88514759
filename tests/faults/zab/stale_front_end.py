"""A front-end with `observer.maxStaleness`, and with clients that own locks.

    a session without a lock is cut off in place of being closed, and may attach again
    a write or sync closes a connection that is cut off
    the owner of a lock gets no reply while `Leases.replies_until` has passed

The rules: docs/development/zab.md, "Old data on an observer".
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Body, Kind
from tests.faults.zab.front_end import Connection, FrontEnd, Phase
from zkd.base.jute.protocol import Op
from zkd.zab.electing.votes import ServerState
from zkd.zab.sessions import resumption
from zkd.zab.sessions.leases import NEVER

if TYPE_CHECKING:
    from tests.faults.zab.node import Node
    from tests.faults.zab.resuming_front import ResumingFront


class StaleFrontEnd(FrontEnd):
    def __init__(self, node: Node, peer: ResumingFront) -> None:
        super().__init__(node, peer)
        self._observes = False
        self._fresh_ms = 0
        self._cut_off: set[Connection] = set()
        self._resuming: set[Connection] = set()
        """Of these, the connections whose sessions are asked for in this role."""
        self._spared: dict[int, int] = {}
        self._withheld: dict[Connection, list[Callable[[], None]]] = {}

    # ---- the age of the data

    def _is_too_old(self) -> bool:
        peer = self.node.peer
        if self._observes and self.phase is not Phase.WAITING and peer is not None:
            fresh_ms = peer.state.freshness.fresh_ms(peer.state.positions.delivered)
            self._fresh_ms = self._fresh_ms if fresh_ms is None else fresh_ms
        return self._observes and self.node.clock_ms >= self._fresh_ms + self.group.staleness_ms

    def role_begins(self, epoch: int, *, relayed: bool) -> None:
        super().role_begins(epoch, relayed=relayed)
        self._observes = self.node.role is ServerState.OBSERVING
        self._fresh_ms = self.node.clock_ms

    def role_ends(self) -> None:
        self._leases.role_ended()
        self._resuming.clear()
        super().role_ends()

    def close_all(self, reason: str) -> None:
        if self.phase is Phase.WAITING:
            self._observes = False
        super().close_all(reason)

    def _work(self, now_ms: int) -> None:
        if self._is_too_old():
            self._close_if(lambda _: True, "the data are too old")
        super()._work(now_ms)
        if self.phase is Phase.SERVING:
            for connection in self.connections.values():
                if connection in self._cut_off and connection not in self._resuming:
                    self._resume_again(connection)

    # ---- connections that are cut off

    def accepts(self, seen: int, session: int = 0) -> bool:
        if self._is_too_old():
            return False
        return super().accepts(seen) or (self.zxid >= seen and self._recalls(session))

    def _recalls(self, session: int) -> bool:
        node = self.node
        if not self._observes or self.phase is not Phase.WAITING or node.peer is None:
            return False
        return not node.stalled and (session in self.peer.known or self._is_spared(session))

    def _is_spared(self, session: int) -> bool:
        return self.node.clock_ms < self._spared.get(session, 0)

    def _may_claim(self, session: int) -> bool:
        return super()._may_claim(session) and not self._is_spared(session)

    def connect(self, connection: Connection) -> None:
        super().connect(connection)
        if self.phase is Phase.WAITING:
            self.group.count("sessions attached without a leader")
            latest = self.group.ledger.latest
            before = latest.get(connection.session, 0)
            super()._grant(connection)
            latest[connection.session] = before  # to the leader the client has not moved yet
            self._cut(connection)

    def answers(self, session: int) -> bool:
        return self.connections.get(session) not in self._cut_off and super().answers(session)

    def _give_up(self, condition: Callable[[Connection], bool], reason: str) -> None:
        for connection in list(filter(condition, self.connections.values())):
            if not self._observes or connection.owns_lock or not connection.granted:
                self._close(connection, reason)
            elif connection not in self._cut_off:
                self._cut(connection)

    def _cut(self, connection: Connection) -> None:
        self.group.count("connections cut off")
        self._leases.end(connection.number)
        self._cut_off.add(connection)
        connection.resuming = False
        self._forward(connection)

    def _forward(self, connection: Connection) -> None:
        if connection not in self._cut_off:
            super()._forward(connection)
        elif any(request.op != Op.GET_DATA for request in connection.requests):
            self._refuse(connection)

    def _refuse(self, connection: Connection) -> None:
        self._close(connection, "a write or sync cannot reach the leader")

    def _close(self, connection: Connection, reason: str) -> None:
        if connection in self._cut_off:
            if reason == "session ended":
                return
            self._cut_off.remove(connection)
            self._spare(connection)
        self._withheld.pop(connection, None)
        super()._close(connection, reason)

    def _spare(self, connection: Connection) -> None:
        self._spared[connection.session] = connection.heard_ms + connection.timeout_ms

    # ---- after the cut

    def _ask_to_resume(self, connection: Connection) -> None:
        if connection not in self._cut_off:
            super()._ask_to_resume(connection)

    def _release(self, connection: Connection) -> None:
        if connection in self._cut_off:
            connection.resuming = False
        else:
            super()._release(connection)

    def _resume_again(self, connection: Connection) -> None:
        self._resuming.add(connection)
        connection.asked_ms = self.node.clock_ms
        if self._is_absent(connection):
            self.group.after(0, partial(self._close, connection, "the client may have left"))
        elif connection.local:
            self._sync(partial(self._reconnect, connection))
        else:
            self._revalidate(connection)
            self._sync(partial(self._revive, connection, self._reconnect))

    def _reconnect(self, connection: Connection) -> None:
        if connection in self._cut_off:
            self.group.count("resumed:after a cut")
            self._cut_off.remove(connection)
            latest = self.group.ledger.latest
            latest[connection.session] = max(latest.get(connection.session, 0), connection.number)
            if not connection.local:
                self._leases.begin(connection.number, connection.timeout_ms, connection.asked_ms)

    def _settle(self, connection: Connection) -> None:
        if self._is_spared(connection.session):
            self._sync(partial(self._revive, connection, self._grant))
        else:
            super()._settle(connection)

    def revalidated(self, session: int, *, valid: bool) -> None:
        super().revalidated(session, valid=valid or self._is_spared(session))

    def _revive(self, connection: Connection, then: Callable[[Connection], None]) -> None:
        if not self._is_open(connection):
            return
        self._spared.pop(connection.session, None)
        if connection.session in self.peer.known:
            then(connection)
            return
        self.group.count("sessions created again")
        self.group.ledger.revived.add(connection.session)
        connection.returns = True
        body = Body(Kind.CREATE, connection.session, 0, 0, connection.timeout_ms)
        self.peer.forward(Op.CREATE_SESSION, body)
        self._sync(partial(then, connection))

    # ---- owners of locks

    def _may_reply(self, connection: Connection) -> bool:
        leases, number = self._leases, connection.number
        return number not in leases or self.node.clock_ms < leases.replies_until(number)

    def _withholds(self, connection: Connection, send: Callable[[], None]) -> bool:
        if not connection.owns_lock:
            return False
        if connection in self._withheld or not self._may_reply(connection):
            self._withheld.setdefault(connection, []).append(send)
            return True
        if self.phase is Phase.WAITING:
            timer_ms = self.group.now + connection.timeout_ms * 2 // 3
            self.group.ledger.timers[connection.session] = timer_ms
        return False

    def confirmed(self, tag: int, late_ms: int) -> None:
        super().confirmed(tag, late_ms)
        for connection in [one for one in self._withheld if self._may_reply(one)]:
            sends, now_ms = self._withheld.pop(connection), self.node.clock_ms
            timeout_ms = connection.timeout_ms
            if now_ms >= resumption.present_until(NEVER, connection.answered_ms, timeout_ms):
                self._close(connection, "the client may have left")
                continue
            self.group.count("withheld replies sent")
            connection.answered_ms = now_ms
            for send in sends:
                send()
