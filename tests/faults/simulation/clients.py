"""Clients of a group: sessions that write, sync, read, move between servers, fall silent and end.

    one client asks in order and is answered in order; a connection that breaks leaves what was not
    answered unknown, and the next one begins with a cxid of its own
    a client goes only to a server that has delivered everything it was told (lastZxidSeen)
    it is served by a server only under the server's lease

Chance is the group's.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Sequence

from tests.faults.zab.bodies import Body, Kind, write_body
from tests.faults.zab.checks import Violation
from tests.faults.zab.group import Group
from tests.faults.zab.node import Node
from zkd.base.jute.protocol import Op

TIMEOUT_MS = 2000


class Where(enum.Enum):
    AWAY = enum.auto()
    CREATING = enum.auto()
    ATTACHING = enum.auto()
    ATTACHED = enum.auto()


class Client:
    def __init__(self, group: Group, number: int, timeout_ms: int = TIMEOUT_MS) -> None:
        self.group = group
        self.timeout_ms = timeout_ms
        self.number = number
        self.session = 0
        self.node: Node | None = None
        self.where = Where.AWAY
        self.seen = 0
        """The last zxid that it was told."""
        self._cxid = self._base = 0
        self._sessions = 0
        self._unanswered: deque[int] = deque()
        self.since_ms = 0
        """When its last connection began."""
        self._silent_until_ms = 0
        self.active = True

    @property
    def attached(self) -> bool:
        return self.where is Where.ATTACHED

    def restart(self) -> None:
        """The client's process begins again, without a session and without a zxid."""
        self._leave()
        self.session = self.seen = 0

    def begin(self) -> None:
        self.group.after(self.group.random.randint(1, 200), self._act)

    def _act(self) -> None:
        group, node = self.group, self.node
        if not self.active:
            return
        if self.where is Where.AWAY:
            self._look()
        elif node is None or not self._is_served_by(node):
            self._leave()
        elif self.where is Where.ATTACHED:
            self._ask(node)
        elif group.now - self.since_ms > 3000:
            self._leave()
        group.after(group.random.randint(5, 250), self._act)

    # ---- connections

    def _is_served_by(self, node: Node) -> bool:
        front = node.front
        return front.may_serve_session(self.session) if self.attached else front.may_serve()

    def _choose(self, able: Sequence[Node]) -> Node:
        return self.group.random.choice(able)

    def _look(self) -> None:
        group = self.group
        if group.now < self._silent_until_ms:
            return
        able = [
            node
            for node in group.nodes.values()
            if node.delivered >= self.seen and node.front.may_serve()
        ]
        if not able:
            return
        node = self.node = self._choose(able)
        self.since_ms = group.now
        if self.session:
            self.where = Where.ATTACHING
            group.count("revalidations")
            node.front.attach(self, self.timeout_ms)
            return
        self._sessions += 1
        self.session = node.sid << 56 | self.number << 16 | self._sessions
        self.where = Where.CREATING
        self._cxid = 0
        self._unanswered.append(0)
        body = Body(Kind.CREATE, self.session, 0, 0, self.timeout_ms)
        node.front.ask(self, [(0, Op.CREATE_SESSION, write_body(body))])

    def _leave(self) -> None:
        if self.node is not None:
            self.node.front.detach(self)
        self.dropped()

    def dropped(self) -> None:
        if self.where is Where.CREATING:
            self.session = 0  # it never heard whether it got one
        self.node = None
        self.where = Where.AWAY
        self._unanswered.clear()

    def revalidated(self, valid: bool) -> None:
        if self.where is not Where.ATTACHING:
            return
        if not valid:
            self.group.count("sessions lost")
            self._leave()
            self.session = 0
            return
        self.where = Where.ATTACHED
        self._base = self._cxid + 1

    # ---- requests

    def _ask(self, node: Node) -> None:
        group, dice = self.group, self.group.random
        node.front.touch(self, self.timeout_ms)
        what = dice.random()
        if what < 0.65:
            self._write(node, Kind.WRITE, Op.SET_DATA, dice.choice((1, 1, 1, 2, 5, 12)))
        elif what < 0.78:
            group.count("syncs")
            node.front.sync(self, group.checks.told)
        elif what < 0.90:
            self._told(node.delivered)
        elif what < 0.94:
            self._leave()
        elif what < 0.97:
            self._leave()
            self._silent_until_ms = group.now + dice.choice((500, 1500, 4000))
        else:
            self._write(node, Kind.CLOSE, Op.CLOSE_SESSION, 1)

    def _write(self, node: Node, kind: Kind, op: int, number: int) -> None:
        requests = []
        for _ in range(number):
            self._cxid += 1
            self._unanswered.append(self._cxid)
            body = Body(kind, self.session, self._base, self._cxid)
            requests.append((self._cxid, op, write_body(body)))
        node.front.ask(self, requests)

    def answered(self, cxid: int, zxid: int, body: Body) -> None:
        if not self._unanswered or cxid not in self._unanswered:
            return  # of an earlier connection
        if self._unanswered.popleft() != cxid:
            raise Violation("sessions", f"client {self.number} is answered out of order")
        self.group.count("answers")
        self._told(zxid)
        if body.kind is Kind.CREATE:
            self.where = Where.ATTACHED
            self._base = 1
        elif body.kind is Kind.CLOSE or body.kind is Kind.ERROR:
            self._leave()
            self.session = 0

    def synced(self, tag: int) -> None:
        node = self.node
        if node is not None:
            self.group.count("synced")
            self._told(node.delivered)

    def _told(self, zxid: int) -> None:
        if zxid < self.seen:
            raise Violation("sessions", f"client {self.number} sees time go back")
        self.seen = zxid
        self.group.checks.told = max(self.group.checks.told, zxid)


class Holder(Client):
    """The holder of a lock. It keeps its session as Apache ZooKeeper's client does: it pings after
    a third of its timeout, and tries the next server at once when its connection is closed."""

    def __init__(self, group: Group, number: int, timeout_ms: int, first: int = 0) -> None:
        """`first`: the server that it tries first."""
        super().__init__(group, number, timeout_ms)
        self._next_sid = first
        self._pinged_ms = 0

    def _act(self) -> None:
        group, node = self.group, self.node
        if not self.active:
            return
        third_ms = self.timeout_ms // 3
        if node is not None:
            waits_in_vain = not self.attached and group.now - self.since_ms > third_ms
            if waits_in_vain or not self._is_served_by(node):
                self._leave()
            elif self.attached and group.now - max(self._pinged_ms, self.since_ms) >= third_ms:
                self._pinged_ms = group.now
                node.front.touch(self, self.timeout_ms)
        self._return()
        group.after(min(self.timeout_ms // 6, 200), self._act)

    def dropped(self) -> None:
        super().dropped()
        self.group.after(1, self._return)

    def _return(self) -> None:
        if self.active and self.where is Where.AWAY:
            self._look()

    def _choose(self, able: Sequence[Node]) -> Node:
        node = next((node for node in able if node.sid >= self._next_sid), able[0])
        self._next_sid = node.sid + 1
        return node

    def write(self, number: int) -> None:
        """Send so many writes at once."""
        if self.node is not None and self.attached and self._is_served_by(self.node):
            self._write(self.node, Kind.WRITE, Op.SET_DATA, number)
