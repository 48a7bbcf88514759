"""The network in memory: quorum connections, messages of the election, and what happens to both.

    packets of one connection keep their order, each way; connections overtake each other
    what a connection loses, it loses from there to its end: it is broken, both sides hear so later
    a message of the election may be lost, or come a second time much later

Links are cut by direction. Through a cut nothing passes; connections over it stay open and are
found dead after a while, as TCP does. On a saturated link each transaction takes its time, and
whatever follows it on the same connection waits.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from tests.faults.zab.disk import Stream
from zkd.base.jute.election import BACK, OUT
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, Packet, PacketDecoder, encode
from zkd.zab import inputs as i
from zkd.zab import outputs as o

if TYPE_CHECKING:
    from tests.faults.zab.group import Group
    from tests.faults.zab.node import Node

Item = Sequence[Packet] | Stream

_NEVER = 1 << 62
_DATA = frozenset({Kind.PROPOSAL, Kind.INFORM, Kind.REQUEST})


@dataclass
class Conn:
    """A quorum connection. `ends`: the learner and whom it follows."""

    id: int
    ends: tuple[int, int]
    lives: tuple[int, int]
    side: bool = False
    """It carries reports of sessions beside the learner's main connection."""
    open: bool = True
    arrival: dict[int, int] = field(default_factory=dict)
    paused: bool = False
    held: list[Item] = field(default_factory=list)
    snap: Stream | None = None
    wanted: bool = False
    """The core has asked for the stream, which has not come."""
    epoch: int = 0
    """Of LEADERINFO."""
    closed_by: int | None = None
    """Who has ended it, and hears nothing of it any more."""

    def other(self, sid: int) -> int:
        return self.ends[1] if sid == self.ends[0] else self.ends[0]


class Network:
    def __init__(self, group: Group) -> None:
        self.group = group
        self.conn_ids = itertools.count(1)
        self.cut_links: set[tuple[int, int]] = set()
        self.dropping: set[int] = set()
        """The servers whose quorum port answers no attempt to connect, not even by a refusal."""
        self.connect_tries = 10
        """How often a learner dials a port that refuses, 20 ms apart."""
        self.delay_ms = (1, 20)
        self.late_chance, self.late_ms = 0.0, 0
        """So many messages take up to so much longer."""
        self.loss = self.repeats = 0.0
        self.dead_ms = 2000
        """After so long a connection over a cut is known to be dead."""
        self.flushes = False
        """What was sent before a connection is closed arrives, as over TCP. Otherwise it is lost,
        as in a reset."""
        self.wire = False
        """Packets go through their bytes."""
        self.saturated: dict[tuple[int, int], tuple[int, int]] = {}
        """By link: the time that one transaction takes, and until when that is so, in ms."""
        self.lag_ms: dict[tuple[int, int], int] = {}
        """By link: the time that everything on it takes in addition."""
        self._questions: dict[int, Callable[[Status], None]] = {}
        self._tags = itertools.count(1)
        self._last: dict[tuple[int, int], int] = {}

    def delay(self) -> int:
        dice = self.group.random
        delay = dice.randint(*self.delay_ms)
        if self.late_chance and dice.random() < self.late_chance:
            delay += dice.randint(1, self.late_ms)
        return delay

    def _lost(self) -> bool:
        if self.loss and self.group.random.random() < self.loss:
            self.group.count("losses")
            return True
        return False

    # ---- cuts

    def reachable(self, one: int, other: int) -> bool:
        both = {(one, other), (other, one)}
        return not both & self.cut_links and self.group.nodes[other].peer is not None

    @staticmethod
    def is_intact(conn: Conn, to: int) -> bool:
        """Whether nothing that was sent to this end is lost."""
        return conn.open and conn.closed_by is None and conn.arrival.get(to, 0) < _NEVER

    def partition(self, side: Sequence[int]) -> None:
        """These servers and the others hear nothing of each other; connections stay open."""
        rest = set(self.group.nodes) - set(side)
        self.cut_links |= {(a, b) for a in side for b in rest}
        self.cut_links |= {(b, a) for a in side for b in rest}

    def close(self, conn: Conn | None, by: Node) -> None:
        """A server ends a connection."""
        if conn is None or not conn.open or not self.flushes:
            self.cut(conn)
            return
        to = conn.other(by.sid)
        when = conn.arrival.get(to, 0)
        if when < _NEVER:
            conn.closed_by = by.sid
            by.conns.pop(conn.id, None)
            self.group.at(max(when, self.group.now + self.delay()), partial(self.cut, conn))

    def cut(self, conn: Conn | None) -> None:
        if conn is None or not conn.open:
            return
        group = self.group
        conn.open = False
        for sid, life in zip(conn.ends, conn.lives, strict=True):
            node = group.nodes[sid]
            if node.life != life:
                node.conns.pop(conn.id, None)
            else:
                group.after(self.delay(), partial(node.ended, conn))

    # ---- the election

    def notify(self, from_sid: int, output: o.Notify) -> None:
        self.tell(from_sid, output.to_sid, i.Notified(from_sid, output.notification))

    def tell(self, from_sid: int, to_sid: int, message: i.Input) -> None:
        to = self.group.nodes[to_sid]
        link = (from_sid, to.sid)
        if not (to.finds(from_sid) or self.group.nodes[from_sid].finds(to.sid)):
            return
        if to.peer is None or link in self.cut_links or self._lost():
            return
        when = self.group.now + self.delay() + self.lag_ms.get(link, 0)
        if isinstance(message, i.TripArrived) and message.trip.kind in (OUT, BACK):
            txn_ms, until_ms = self.saturated.get(link, (0, 0))
            when = max(when, min(when + txn_ms, until_ms))
        when = max(self._last.get(link, 0), when)
        self._last[link] = when
        life = to.life

        def arrive() -> None:
            if to.life == life and link not in self.cut_links:
                to.feed(message)

        self.group.at(when, arrive)
        if self.repeats and self.group.random.random() < self.repeats:
            self.group.at(when + self.group.random.randint(1, 3000), arrive)

    # ---- neighbours

    def ask(
        self, from_sid: int, output: o.AskNeighbor, answered: Callable[[Status | None], None]
    ) -> None:
        """A question and its answer. A server that is down refuses at once; a cut stays silent."""
        group, to = self.group, self.group.nodes[output.sid]

        def answer(status: Status) -> None:
            if (to.sid, from_sid) not in self.cut_links and not self._lost():
                group.after(self.delay(), partial(answered, Status.read(status.encode())))

        def arrive() -> None:
            if to.sid in self.dropping:
                return
            if to.peer is None:
                answered(None)
            elif self.reachable(from_sid, to.sid) and not self._lost():
                tag = next(self._tags)
                self._questions[tag] = answer
                to.feed(i.NeighborAsks(tag, output.status))

        group.log(from_sid, f"asks {to.sid}", output.status)
        group.after(self.delay(), arrive)

    def answer(self, output: o.AnswerNeighbor) -> None:
        self._questions.pop(output.tag)(output.status)

    # ---- quorum connections

    def connect(self, learner: Node, leader: Node, *, side: bool = False) -> None:
        lives = (learner.life, leader.life)
        conn = Conn(next(self.conn_ids), (learner.sid, leader.sid), lives, side)
        learner.conns[conn.id] = leader.conns[conn.id] = conn
        leader.feed(i.Accepted(conn.id))
        learner.feed(i.Connected(conn.id))

    def send(self, sender: Node, conn_id: int, item: Item) -> int:
        """Queue it; when it arrives."""
        group = self.group
        conn = sender.conns.get(conn_id)
        if conn is None or not conn.open:
            return group.now
        if not isinstance(item, Stream):
            if not conn.side:
                group.checks.sends(sender, conn, item)
            group.log_packets(sender.sid, conn, item)
            if self.wire:
                item = through_bytes(item)
        to = conn.other(sender.sid)
        lag_ms = self.lag_ms.get((sender.sid, to), 0)
        when = max(conn.arrival.get(to, 0), group.now + self.delay() + lag_ms)
        conn.arrival[to] = when
        txn_ms, until_ms = self.saturated.get((sender.sid, to), (0, 0))
        if self._lost():
            self._break(conn, to)
        elif when < until_ms:
            for part, txns in _parts(item):
                when = conn.arrival[to] = min(when + txns * txn_ms, until_ms)
                group.at(when, self._arrival(conn, sender.sid, to, when, part))
            return when
        else:
            group.at(when, self._arrival(conn, sender.sid, to, when, item))
        return min(when, group.now + 1000)

    def _arrival(
        self, conn: Conn, from_sid: int, to: int, when: int, item: Item
    ) -> Callable[[], None]:
        def arrive() -> None:
            if not conn.open or to == conn.closed_by:
                return
            if (from_sid, to) in self.cut_links:
                self._break(conn, to)
            elif when <= conn.arrival[to] < _NEVER:
                self.group.nodes[to].arrived(conn, item)

        return arrive

    def _break(self, conn: Conn, to: int) -> None:
        """Nothing arrives there any more; that the connection is dead is found out later."""
        if conn.arrival.get(to, 0) < _NEVER:
            conn.arrival[to] = _NEVER
            self.group.at(self.group.now + self.dead_ms, lambda: self.cut(conn))


def _parts(item: Item) -> list[tuple[Item, int]]:
    """The parts that arrive one by one, each with its size in transactions."""
    if isinstance(item, Stream):
        return [(item, len(item.tree) // 10)]
    return [([packet], packet[0] in _DATA) for packet in item]


def through_bytes(packets: Sequence[Packet]) -> list[Packet]:
    """The packets as the other side reads them."""
    decoder = PacketDecoder()
    found = decoder.feed(b"".join([encode(*packet) for packet in packets]))
    assert not decoder.stopped or packets[-1][0] == Kind.SNAP, "packets behind a SNAP"
    return found
