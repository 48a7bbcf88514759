"""Clients whose connections outlast a role. They pipeline writes, syncs and reads with watches.

    xids begin at 1 on every connection, as kazoo's do
    a client pings after 1/3 of its timeout without a request, and leaves after 2/3 without a reply

A line is instant, or it is dead: then nothing passes, not even the end of the stream. A client
leaves early only over a line that is not dead.
"""

from __future__ import annotations

from collections import deque
from functools import partial

from tests.faults.zab.bodies import Body, Kind
from tests.faults.zab.front_end import LOCAL, Connection, Request
from tests.faults.zab.group import Group
from tests.faults.zab.ledger import ZNODES
from tests.faults.zab.node import Node
from zkd.base.jute.protocol import Op
from zkd.zab.zxid import text

TIMEOUTS_MS = (1000, 2000, 2000, 4000)
RETRANSMITS_MS = 200
"""Linux's shortest retransmission timeout."""
PIPELINE = 12
"""With this many requests unanswered a client sends only pings."""


class Line:
    """One connection as its client sees it."""

    def __init__(self, client: LastingClient, node: Node, *, returns: bool) -> None:
        self.client, self.node, self.group = client, node, client.group
        self.number = self.group.ledger.open(client.session)
        self.connection = Connection(self.number, client.session, client.timeout_ms, self, returns)
        self.connection.owns_lock = client.owns_lock
        self.account = self.group.ledger.accounts[self.number]
        self.sent_ms = self.received_ms = self.group.now
        self.dead = self.has_session = False
        self.unanswered: deque[tuple[Request, int]] = deque()
        """Each with the last zxid that any client had seen when it was sent."""
        self._xid = 0
        self._lost_ms: int | None = None
        """When the first reply was lost."""
        self._watches: dict[int, int] = {}
        """By znode: the zxid up to which it is known to be unchanged."""

    def send(self, op: int, watch: int | None = None) -> None:
        self.sent_ms = self.group.now
        self._xid += op != Op.PING
        request = Request(self._xid, op, watch)
        if op != Op.PING:
            self.unanswered.append((request, self.group.checks.told))
        if op == Op.SET_DATA:
            self.account.sent.append(self._xid)
        self._arrives(request)

    def leave(self) -> None:
        self.account.left = True
        self._arrives(None)

    def _arrives(self, request: Request | None) -> None:
        if not self.dead:
            self.connection.inbox.append(request)
            self.node.front.front_end.wake()

    def die(self) -> None:
        """The member still gets what was sent, and its replies are lost."""
        if not self.node.stalled and not self.dead:
            self.dead = True
            self.group.count("dead lines")
            self.group.log(0, "the line dies of connection", self.number)

    # ---- from the member

    def retransmitting(self) -> bool:
        return self._lost_ms is not None and self.group.now >= self._lost_ms + RETRANSMITS_MS

    def _receives(self) -> bool:
        if self.dead and self._lost_ms is None:
            self._lost_ms = self.group.now
        if self.dead or self.account.left:
            return False
        self.received_ms = self.group.now
        return True

    def granted(self) -> None:
        if self._receives():
            self.has_session = self.client.has_session = True
            self.group.ledger.latest[self.connection.session] = self.number
            self.group.log(self.node.sid, "grants connection", self.number)
            self.group.after(0, partial(self.client.connected, self))

    def replied(self, request: Request | None, zxid: int, body: Body | None) -> None:
        if not self._receives() or request is None:
            return
        group, client = self.group, self.client
        demand, here = group.checks.demand, f"connection {self.number}"
        oldest, floor = self.unanswered.popleft()
        assert oldest is request, "a reply before its turn"
        if request.op == Op.SET_DATA:
            group.count("answers")
            group.ledger.answered(self.number, request.xid, zxid, body)
        elif request.op == Op.SYNC:
            group.count("synced")
            demand(zxid >= floor, "syncs", f"{here} syncs to {zxid:#x}, below {floor:#x}")
        demand(zxid >= client.seen, "reads", f"{here} sees {zxid:#x} after {client.seen:#x}")
        client.seen = zxid
        group.checks.told = max(group.checks.told, zxid)
        for znode, since in self._watches.items():
            if missed := group.ledger.first_change(znode, since, zxid):
                demand(False, "watches", f"{here} has no event of {text(missed)}")
            self._watches[znode] = zxid
        if request.watch is not None:
            self._watches[request.watch] = zxid
        if body is not None and body.kind is not Kind.WRITE:
            client.has_session = False

    def notified(self, znode: int, zxid: int) -> None:
        if self._receives():
            self.group.count("watch events")
            first = self.group.ledger.first_change(znode, self._watches.pop(znode), zxid)
            what = f"connection {self.number} has an event of {text(zxid)}, not of the first change"
            self.group.checks.demand(first == zxid, "watches", what)

    def closed(self, reason: str) -> None:
        if self._receives():
            self.client.leave(reason)
            if reason == "session ended":
                self.client.has_session = False


class LastingClient:
    def __init__(self, group: Group, number: int, timeout_ms: int, *, local: bool = False) -> None:
        self.group = group
        self.number = number
        self.timeout_ms = timeout_ms
        self.local = local
        self.owns_lock = bool(group.staleness_ms) and not local and number % 3 == 1
        self.mostly_reads = bool(group.staleness_ms) and number % 3 == 0
        self.active = True
        self.steady = False
        """It keeps its connection and its session, and its line does not die."""
        self.node: Node | None = None
        """If it is set, the client connects to no other server."""
        self.quiet_until_ms = 0
        """Until then it sends only pings."""
        self.line: Line | None = None
        self.session = self.seen = 0
        self.has_session = False
        self.losses: list[str] = []
        """The reason for the end of each connection that had a session."""
        self._sessions = 0

    @property
    def attached(self) -> bool:
        return self.line is not None and self.line.has_session

    def begin(self) -> None:
        self.group.after(self.group.random.randint(1, 200), self._act)

    def restart(self) -> None:
        """The client's process begins again, without a session and without a zxid."""
        self.leave("restart")
        self.has_session, self.seen = False, 0

    def leave(self, reason: str) -> None:
        if self.attached:
            self.losses.append(reason)
        line, self.line = self.line, None
        if line is not None:
            line.leave()

    def _act(self) -> None:
        group, line = self.group, self.line
        if not self.active:
            self.restart()
            return
        if line is None:
            self._connect()
        elif line.has_session and group.now >= self.quiet_until_ms:
            self._ask(line)
        group.after(group.random.randint(5, 250), self._act)

    def _connect(self, but: Node | None = None) -> None:
        group = self.group
        nodes = group.nodes.values() if self.node is None else (self.node,)
        returns = self.has_session and not self.local
        hello = (self.seen, self.session if returns and not self.owns_lock else 0)
        able = [node for node in nodes if node is not but and node.front.front_end.accepts(*hello)]
        if not able:
            return
        node = group.random.choice(able)
        if not returns:
            self._sessions += 1
            self.has_session = False
            self.session = node.sid << 56 | self.local * LOCAL | self.number << 16 | self._sessions
        line = self.line = Line(self, node, returns=returns)
        node.front.front_end.connect(line.connection)
        self._keep_alive(line)

    def connected(self, line: Line) -> None:
        """A client may have writes that waited, and may move again at once."""
        what = self.group.random.random()
        if line is self.line and what < 0.4:
            self.write(2)
            if what < 0.15 and not self.steady and not line.dead:
                self.leave("moves")
                self._connect()

    def _keep_alive(self, line: Line) -> None:
        if line is not self.line:
            return
        group, third_ms = self.group, self.timeout_ms // 3
        if group.now > line.received_ms + 2 * third_ms:
            group.count("connections given up by the client")
            self.leave("no reply")
            self._connect(but=line.node)
            return
        if group.now >= line.sent_ms + third_ms:
            if line.has_session:
                line.send(Op.PING)
            line.sent_ms = group.now
        when = min(line.sent_ms + third_ms, line.received_ms + 2 * third_ms + 1)
        group.at(when, partial(self._keep_alive, line))

    def write(self, number: int) -> None:
        for _ in range(number):
            self.line.send(Op.SET_DATA)

    def _ask(self, line: Line) -> None:
        dice = self.group.random
        what = dice.random()
        if what < 0.90 or self.steady:
            if len(line.unanswered) < PIPELINE:
                for _ in range(dice.choice((1, 1, 1, 2, 3, 6))):
                    self._request(line, dice.random())
        elif what < 0.93:
            self.quiet_until_ms = self.group.now + dice.randint(0, self.timeout_ms)
        elif line.dead:
            return
        elif what < 0.975:
            self.write(dice.randint(0, 2))
            self.leave("moves")
            self._connect()
        elif what < 0.99:
            self.write(1)
            line.die()
        elif not self.local:
            line.send(Op.CLOSE_SESSION)
            self.quiet_until_ms = self.group.now + 300

    def _request(self, line: Line, what: float) -> None:
        if self.mostly_reads and what > 0.02:
            line.send(Op.GET_DATA)
        elif what < 0.6:
            line.send(Op.SET_DATA)
        elif what < 0.7:
            line.send(Op.SYNC)
        else:
            line.send(Op.GET_DATA, self.group.random.randrange(ZNODES) if what < 0.8 else None)
