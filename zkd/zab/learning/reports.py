"""A learner's reports of sessions, and their confirmation by the leader.

    a report is confirmed when the leader has its touch table and a quorum has followed since

A leader or observer master of zkd offers a side connection (`sides.py`), on which nothing waits
behind data. Without one the report is a PING and the confirmation is the answer to a sync behind
it. Then the leader's own rules apply:

- Apache ZooKeeper takes a PING at any time. It answers a sync without asking a quorum.
- zkd 0.2 asks a quorum by PINGs and counts their answers, so a follower must not send it a PING
  unasked. It answers no sync without a PING or a proposal before: an answer without either shows
  that the leader does not count. Until then the sync provokes the PING that carries the report.
- An observer master of either kind holds the touch table until its leader's next PING.

A relay says in each confirmation how late its own confirmation was.

Source: `LearnerHandler.java`, `Leader.java` processSync, `ObserverMaster.java`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from zkd.base.jute.neighbors import delay, read_delay
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, Packet, request
from zkd.zab.outputs import Confirmed, ConnectSide, SendPackets, SendPing
from zkd.zab.state import PeerState
from zkd.zab.zxid import counter_of

SYNC_REQUEST: Final = request(0, 0, Op.SYNC, b"\0\0\0\1/")
"""A sync of no session."""
SYNC: Final[Packet] = (Kind.REQUEST, -1, SYNC_REQUEST, None)


class SessionReports:
    """The reports of a learner that serves; writes to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        conn: int,
        offer: bytes | None,
        sync: Callable[[Packet], None],
        *,
        observer: bool,
    ) -> None:
        """`offer`: the data of UPTODATE. `sync` sends a sync, whose answer comes to `synced`."""
        self.state = state
        self.side: int | None = None
        self.side_lost_ms: int | None = None
        self.leader_committed = 0
        """The last transaction that the leader has called committed on the side connection."""
        self.marked_ms = state.now_ms
        """When the leader has last said so; through a relay, when the relay heard it."""
        self._conn = conn
        self._sync = sync
        self._offer = offer if state.settings.side_connections else None
        """None: there will be no side connection."""
        self._unasked = observer
        """A PING may be sent unasked."""
        self._late_ms = state.settings.tick_ms // 2 if state.settings.behind_master else 0
        self._wanted = 0
        """The number of the last report that was asked for."""
        self._sent = 0
        self._sent_ms = state.now_ms
        self._waiting: deque[tuple[int, int | None, int]] = deque()
        """The number of a report; the observer's side connection, or None; the asker's tag."""
        self._syncs: deque[tuple[int, int, int]] = deque()
        """The last report before each sync, its time, and `_prompts` at that time."""
        self._pings = 0
        self._marks: deque[tuple[int, int]] = deque()
        """Values of `leader_committed` that are not delivered here, and when each came."""
        if self._offer:
            state.out.append(ConnectSide(conn))

    def ask(self, conn: int | None, tag: int) -> None:
        """Have the touch table confirmed, for this server or for an observer's side connection."""
        self._wanted += 1
        self._waiting.append((self._wanted, conn, tag))
        self._report()

    def _report(self) -> None:
        if self.side is not None:
            self._send_table(self.side, self._wanted if self._wanted > self._sent else 0)
        elif not self._offer:
            if self._unasked:
                self._send_table(self._conn, 0)
            self._send_sync()

    def _send_table(self, conn: int, zxid: int) -> None:
        self._sent, self._sent_ms = self._wanted, self.state.now_ms
        self.state.out.append(SendPing(conn, zxid))

    def _confirm(self, upto: int, late_ms: int) -> None:
        out, waiting = self.state.out, self._waiting
        while waiting and waiting[0][0] <= upto:
            _, conn, tag = waiting.popleft()
            if conn is None:
                out.append(Confirmed(tag, late_ms))
            else:
                out.append(SendPackets(conn, ((Kind.SYNC, tag, delay(late_ms), None),)))

    def tick(self) -> None:
        """Report by this server's own clock: observers of other kinds ask for no confirmation."""
        silent_ms, tick_ms = self.state.now_ms - self._sent_ms, self.state.settings.tick_ms
        if self.side is not None and silent_ms >= tick_ms // 2:
            self._report()
        elif self._wanted and self._unasked and not self._offer and silent_ms >= tick_ms:
            self._send_table(self._conn, 0)

    # ---- the main connection

    def pinged(self, zxid: int) -> None:
        """Answer a PING. A table here could arrive later than a confirmed one on the side."""
        if self._offer:
            self.state.out.append(SendPackets(self._conn, ((Kind.PING, zxid, b"", None),)))
            return
        self._pings += 1
        wanted = self._wanted > self._sent
        self._send_table(self._conn, zxid)
        if wanted:
            self._send_sync()

    def _prompts(self) -> int:
        """A number that grows with each PING and each proposal."""
        return self._pings + self.state.positions.received

    def _send_sync(self) -> None:
        self._syncs.append((self._sent, self.state.now_ms, self._prompts()))
        self._sync(SYNC)

    def synced(self) -> None:
        """The leader has answered the oldest sync of `sync`."""
        upto, _, prompts = self._syncs.popleft()
        self._confirm(upto, self._late_ms)
        if not self._unasked and prompts == self._prompts():
            self._unasked = True
            self._report()

    # ---- the side connection

    @property
    def connecting(self) -> bool:
        """Whether the answer to `ConnectSide` is awaited."""
        return bool(self._offer) and self.side is None and self.side_lost_ms is None

    def connected(self, conn: int) -> None:
        self.side = conn
        self.state.out.append(SendPackets(conn, ((Kind.SIDE, 0, self._offer, None),)))
        self._report()

    def connect_failed(self) -> None:
        """Do without a side connection."""
        self._offer = None
        self._report()

    def disconnected(self) -> None:
        """Reports may be lost, so none is confirmed any more."""
        self.side, self.side_lost_ms = None, self.state.now_ms

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        state = self.state
        for packet in packets:
            kind, zxid, data, _ = packet
            if kind == Kind.SYNC:
                self._confirm(min(zxid, self._sent), read_delay(data))
            elif kind == Kind.QUESTION:
                state.out.append(SendPackets(conn, (packet,)))
            elif kind == Kind.COMMIT:
                self.marked_ms = state.now_ms - read_delay(data)
                state.mark(zxid, self.marked_ms)
                if zxid > self.leader_committed:
                    self.leader_committed = zxid
                    if counter_of(zxid):  # 0 marks a new epoch, and is never delivered
                        self._marks.append((zxid, state.now_ms))
                self._forget_marks()
                position = (Kind.ACK, state.positions.received, None, None)
                state.out.append(SendPackets(conn, (position,)))

    # ---- seen from outside

    def _forget_marks(self) -> None:
        delivered, marks = self.state.positions.delivered, self._marks
        while marks and marks[0][0] <= delivered:
            marks.popleft()

    def behind_ms(self) -> int:
        """How long this server is known to have lacked something that the leader has sent."""
        self._forget_marks()
        if self._marks:
            return self.state.now_ms - self._marks[0][1]
        return self.state.now_ms - self._syncs[0][1] if self._syncs else 0
