"""Side connections, as a leader or an observer master sees them.

A learner's side connection carries what must not wait behind transactions. UPTODATE offers it in
its data, which other learners ignore; the learner repeats the offer in SIDE, its first packet.

    from the learner                            to the learner
    PING(number, touch table)                   SYNC(number): confirmed; not for the number 0
    QUESTION(number): it still follows          QUESTION(number)
    ACK(the last zxid received)                 COMMIT(the last zxid committed), twice a tick
    BEAT (`heartbeats.py`)                      BEAT, from a leader or a relay
    FEEDS(its observers), from a relay

The end of a side connection does not end the main one, whose last packets may be still to come.
The learner's part is in `reports.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import delay, read_feeds
from zkd.base.jute.quorum import Kind, Packet, read_touches
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.outputs import Close, SendPackets, Touched
from zkd.zab.state import PeerState

Confirm = Callable[[int, int], None]
"""Has a report confirmed, given its side connection and its number."""


class SideConnections:
    """The side connections of one leader or observer master; writes to `state.out`."""

    def __init__(self, state: PeerState, links: dict[int, LearnerHandler]) -> None:
        """`links`: the owner's connections."""
        self.state = state
        self.mains: dict[int, LearnerHandler] = {}
        """The main connection of each side connection."""
        self._links = links

    def offer(self, link: LearnerHandler) -> bytes | None:
        """The data of UPTODATE. They fit no other connection, also of an earlier process."""
        if not self.state.settings.side_connections:
            return None
        return f"side {self.state.current} {link.sid} {link.conn}".encode()

    def takes(self, conn: int, packets: Sequence[Packet], confirm: Confirm) -> bool:
        """Handle these packets if they belong to a side connection, or begin one."""
        if conn not in self.mains:
            if not packets or packets[0][0] != Kind.SIDE:
                return False
            link = self._links.get(conn)
            if link is None or link.phase is not HandlerPhase.INFO:
                return False
            self._begin(conn, packets[0][2])
        main = self.mains.get(conn)
        if main is not None and main.conn in self._links:
            try:
                for packet in packets:
                    self._handle(conn, main, packet, confirm)
            except Malformed as fault:
                self._close(conn, str(fault))
        return True

    def _begin(self, conn: int, offer: bytes | None) -> None:
        del self._links[conn]
        for main in self._links.values():
            free = main.phase is HandlerPhase.LIVE and main.side is None
            if free and offer and offer == self.offer(main):
                main.side = conn
                self.mains[conn] = main
                return
        self._close(conn, "a side connection that was not offered")

    def _handle(self, conn: int, main: LearnerHandler, packet: Packet, confirm: Confirm) -> None:
        kind, zxid, data, _ = packet
        if kind == Kind.PING:
            touches = read_touches(data)
            if touches:
                self.state.out.append(Touched(main.conn, touches))
            if zxid:
                confirm(conn, zxid)
        elif kind == Kind.QUESTION:
            main.answered = max(main.answered, zxid)
        elif kind == Kind.ACK:
            main.read = max(main.read, zxid)
        elif kind == Kind.FEEDS:
            main.feeds = read_feeds(data)
        elif kind == Kind.BEAT and self.state.settings.heartbeat_timeout_ms:
            if main.heartbeats is None:
                main.heartbeats = Heartbeats(self.state.settings, self.state.now_ms)
            main.heartbeats.received(packet, self.state.now_ms)

    def beat(self, *, busy: bool, relayed_only: bool = False) -> None:
        """Send a heartbeat to each learner that has asked for heartbeats."""
        for conn, main in self.mains.items():
            wanted = main.relayed or not relayed_only
            if wanted and main.heartbeats is not None and main.conn in self._links:
                packet = main.heartbeats.packet(self.state.now_ms, busy=busy)
                self.state.out.append(SendPackets(conn, (packet,)))

    def announce(self, committed: int, age_ms: int = 0) -> None:
        """Send the zxid that was the last committed one `age_ms` ago. Close the side connections of
        learners that have left."""
        packet = (Kind.COMMIT, committed, delay(age_ms), None)
        for conn, main in list(self.mains.items()):
            if main.conn in self._links:
                self.state.out.append(SendPackets(conn, (packet,)))
            else:
                self._close(conn, "its learner has disconnected")

    def disconnected(self, conn: int) -> None:
        main = self.mains.pop(conn, None)
        if main is not None:
            main.side = None

    def _close(self, conn: int, reason: str) -> None:
        self.disconnected(conn)
        self.state.out.append(Close(conn, reason))
