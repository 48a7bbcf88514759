"""The learners of one leader or observer master taken together: connections and quorums.

A learner that runs zkd has a second, *side* connection for the packets that must not wait behind
transactions. UPTODATE offers it in its data, which other learners ignore. The learner repeats the
offer in SIDE, the first packet of the new connection.

    from the learner                            to the learner
    PING(number, touch table)                   SYNC(number): confirmed; not for the number 0
    QUORUM_CHECK(number): it still follows      QUORUM_CHECK(number)
    ACK(the last zxid received)                 COMMIT(the last zxid committed), twice a tick
    BEAT (`heartbeats.py`)                      BEAT, from a leader or a relay
    FEEDS(its observers), from a relay
    ROOM(zxid, the bytes left for the tree)     FULL(the member without room, or -1)
                                                MARKS (`progress.py`), when they have changed

The end of a side connection does not end the main connection, whose last packets may still arrive.
The learner's end is in `learning/reports.py`.

Source: `Leader.java`, `LearnerSyncThrottler.java`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from zkd.base.jute.codec import Malformed, long_at
from zkd.base.jute.neighbors import delay, read_feeds
from zkd.base.jute.quorum import PACKET_KIND, Kind, Packet, marks, name, read_touches
from zkd.zab.electing.lists import moved
from zkd.zab.electing.votes import awaited_voters
from zkd.zab.faults import PeerFault
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.identities import NO_SHARED_ZXID
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.outputs import Close, SendPackets, Touched
from zkd.zab.progress import position
from zkd.zab.quorum import Majority, OracleMajority, Tracker, Verifier, verifier_of, voters_of
from zkd.zab.reconfiguration import is_participant
from zkd.zab.state import PeerState

Confirm = Callable[[int, int], None]
"""A callback that confirms a learner's session report, given its connection and its number."""


class Learners:
    """The connections of all learners to this server; writes to `state.out`."""

    def __init__(self, state: PeerState) -> None:
        self._state = state
        self.handlers: dict[int, LearnerHandler] = {}
        """The learners by main connection. Any new connection is here until its first packet."""
        self.sides: dict[int, LearnerHandler] = {}
        """The learners by side connection, the second connection for pings and heartbeats."""
        self.acks: dict[int, int] = {}
        """By server ID: the last zxid acknowledged by the leader and each serving follower. A
        follower's entry is dropped when it disconnects, because it may then truncate its log."""
        self.departed: set[int] = set()
        """The voters whose connection has ended, and that have not connected again."""
        self.next_beat_ms = 0
        """When the next heartbeats are due, so that they leave even if the timer is late."""

    def in_phase(self, phase: HandlerPhase) -> list[LearnerHandler]:
        return [handler for handler in self.handlers.values() if handler.phase is phase]

    def forwarding(self, *, observers: bool) -> list[LearnerHandler]:
        """The followers that get proposals, or the observers that get commits."""
        return [
            handler
            for handler in self.handlers.values()
            if handler.observer is observers and handler.phase in FORWARDING
        ]

    def with_oracle(self, verifiers: tuple[Verifier, ...]) -> tuple[Verifier, ...]:
        """The `verifiers`, changed so that the `oraclePath` file can let one of two voters lead."""
        answer = self._state.oracle
        if answer is None:
            return verifiers
        alone = not self.forwarding(observers=False)
        return tuple(
            OracleMajority(verifier, answer, alone) if isinstance(verifier, Majority) else verifier
            for verifier in verifiers
        )

    # ---- main connections

    def accepted(self, conn: int) -> None:
        self.handlers[conn] = LearnerHandler(self._state, conn)

    def all_sent(self, conn: int) -> None:
        if conn in self.handlers:
            self.handlers[conn].all_sent()

    def send(self, conn: int, packet: Packet) -> None:
        """Send a packet on a main connection, unless that connection has ended."""
        if conn in self.handlers:
            self._state.out.append(SendPackets(conn, (packet,)))

    def disconnected(self, conn: int) -> None:
        """Forget a main or a side connection that has ended."""
        self._forget_side(conn)
        if conn in self.handlers:
            self._forget(self.handlers[conn])

    def drop(self, handler: LearnerHandler, reason: str, *, dead: bool = False) -> None:
        """Close a learner's main connection. `dead` resets it, which discards unsent data."""
        self._forget(handler)
        self._state.out.append(Close(handler.conn, reason, dead))

    def drop_all(self, reason: str, *, dead: bool = False) -> None:
        for handler in list(self.handlers.values()):
            self.drop(handler, reason, dead=dead)

    def drop_overdue(self) -> None:
        for handler in list(self.handlers.values()):
            if handler.is_overdue():
                self.drop(handler, f"timed out in phase {handler.phase.name}", dead=True)

    def reconnected(self, sid: int, *, dead: bool) -> None:
        """Close the old connection of server `sid`, which has reconnected. `dead` resets it."""
        for handler in list(self.handlers.values()):
            if handler.sid == sid:
                self.drop(handler, f"server {sid} has reconnected", dead=dead)
        self.departed.discard(sid)

    def _forget(self, handler: LearnerHandler) -> None:
        del self.handlers[handler.conn]
        sid = handler.sid
        if sid is not None and sid in self._state.committed_verifier.voters:
            self.departed.add(sid)
        if sid is not None and handler.phase is HandlerPhase.LIVE and not handler.observer:
            self.acks.pop(sid, None)

    # ---- synchronization

    def is_throttled(self, transfer: int) -> bool:
        """Whether the limit of concurrent transfers of this kind (SNAP or DIFF) is reached."""
        settings = self._state.settings
        limit = settings.snap_syncs_max if transfer == Kind.SNAP else settings.diff_syncs_max
        return self._receiving(transfer) >= limit

    def check_throttle(self, transfer: int) -> None:
        """Raise PeerFault if too many transfers of this kind (SNAP or DIFF) are under way."""
        if self.is_throttled(transfer):
            count = self._receiving(transfer)
            raise PeerFault(f"{count} learners are already receiving a {name(transfer)}")

    def _receiving(self, transfer: int) -> int:
        return sum(handler.sync == transfer for handler in self.handlers.values())

    def announce_identity(self) -> None:
        """Send the changed ensemble identity to the learners that were sent the earlier one."""
        for handler in self.handlers.values():
            if handler.identity is not None and handler.phase in FORWARDING:
                handler.send_identity(NO_SHARED_ZXID)

    def announce_session_key(self) -> None:
        """Send the session key again to the learners that have it, because its use has changed."""
        for handler in self.handlers.values():
            if handler.phase in FORWARDING:
                handler.send_session_key()

    # ---- side connections

    def received_on_side(self, conn: int, packets: Sequence[Packet], confirm: Confirm) -> bool:
        """Handle packets of a learner's second (side) connection. False for other connections."""
        if conn not in self.sides:
            if not packets or packets[0][PACKET_KIND] != Kind.SIDE:
                return False
            if conn not in self.handlers or self.handlers[conn].phase is not HandlerPhase.INFO:
                return False
            _, _, offer, _ = packets[0]
            self._open_side(conn, offer)
        handler = self.sides.get(conn)
        if handler is not None and handler.conn in self.handlers:
            try:
                for packet in packets:
                    self._side_packet(conn, handler, packet, confirm)
            except Malformed as fault:
                self._close_side(conn, str(fault))
        return True

    def _open_side(self, conn: int, offer: bytes | None) -> None:
        del self.handlers[conn]
        for handler in self.in_phase(HandlerPhase.LIVE):
            if handler.side is None and offer and offer == handler.side_offer():
                handler.side = conn
                self.sides[conn] = handler
                return
        self._close_side(conn, "a side connection that was not offered")

    def _side_packet(
        self, conn: int, handler: LearnerHandler, packet: Packet, confirm: Confirm
    ) -> None:
        state = self._state
        kind, zxid, data, _ = packet
        if kind == Kind.PING:
            self.touch_sessions(handler, data)
            if zxid:
                confirm(conn, zxid)
        elif kind == Kind.QUORUM_CHECK:
            handler.answered = max(handler.answered, zxid)
        elif kind == Kind.ACK:
            handler.read = max(handler.read, zxid)
        elif kind == Kind.FEEDS:
            handler.feeds = read_feeds(data)
        elif kind == Kind.ROOM:
            handler.room = (zxid, long_at(data or b"", 0))
        elif kind == Kind.BEAT and state.settings.heartbeat_timeout_ms:
            if handler.heartbeats is None:
                handler.heartbeats = Heartbeats(state.settings, state.now_ms)
            handler.heartbeats.received(packet, state.now_ms)

    def touch_sessions(self, handler: LearnerHandler, data: bytes | None) -> None:
        """Output the session activity in a learner's PING as `Touched`. Raises Malformed."""
        touches = read_touches(data)
        if touches:
            self._state.out.append(Touched(handler.conn, touches))

    def beat(self, *, busy: bool, relayed_only: bool = False) -> None:
        """Send a heartbeat to each learner that has asked for heartbeats."""
        state = self._state
        self.next_beat_ms = state.now_ms + state.settings.period_ms
        for conn, handler in self.sides.items():
            wanted = handler.relayed or not relayed_only
            if wanted and handler.heartbeats is not None and handler.conn in self.handlers:
                packet = handler.heartbeats.packet(state.now_ms, busy=busy)
                state.out.append(SendPackets(conn, (packet,)))

    def mark_disks(self, committed: int) -> None:
        """As the leader, record how far the disks of this server and its followers have got."""
        state, voters = self._state, voters_of(self._state.verifiers)
        logged = {state.sid: state.positions.logged}
        for handler in self.in_phase(HandlerPhase.LIVE):
            if handler.sid is not None and not handler.observer:
                logged[handler.sid] = handler.durable()
        reached = {sid: mark for sid, mark in state.marks.items() if sid in voters}
        for sid in voters.intersection(logged):
            reached[sid] = position(state.current, min(logged[sid], committed))
        state.keep_progress(reached, rolled_back=False)

    def announce_commit(self, committed: int, age_ms: int) -> None:
        """Send the learners the last committed zxid as of `age_ms` ago, and changed marks, on their
        second (side) connections. Close the side connections of learners that have left."""
        packet = (Kind.COMMIT, committed, delay(age_ms), None)
        for conn, handler in list(self.sides.items()):
            if handler.conn in self.handlers:
                packets: list[Packet] = [packet]
                if handler.marks != self._state.marks:
                    handler.marks = self._state.marks
                    packets.append((Kind.MARKS, 0, marks(handler.marks), None))
                self._state.out.append(SendPackets(conn, tuple(packets)))
            else:
                self._close_side(conn, "its learner has disconnected")

    def _forget_side(self, conn: int) -> None:
        if conn in self.sides:
            self.sides.pop(conn).side = None

    def _close_side(self, conn: int, reason: str) -> None:
        self._forget_side(conn)
        self._state.out.append(Close(conn, reason))


class PhaseQuorum:
    """The voters that have answered a new leader in its present phase of discovery or sync."""

    def __init__(self, state: PeerState, learners: Learners) -> None:
        self._state = state
        self._learners = learners
        self.tracker = Tracker(state.verifiers, (state.sid,))
        self._empty: set[int] = set()
        """The voters counted in any phase that have never taken part in an epoch."""
        self.rolled_back: set[int] = {state.sid} if state.rolled_back else set()
        """The voters counted in any phase whose disks are old."""

    def restart(self) -> None:
        """Reset the count for the next phase, so that it includes only the leader."""
        self.tracker = Tracker(self._state.verifiers, (self._state.sid,))

    def count(self, handler: LearnerHandler) -> None:
        """Count a voter's answer toward the new leader's quorum. A voter without data does not
        count if its address has changed, because the old server with its ID may still run."""
        state, sid = self._state, handler.sid
        if sid is None:
            return
        if handler.empty and moved(sid, state.last_seen, state.lists):
            handler.warn(
                "it is empty and has moved to another machine, so it does not count toward the "
                "quorum yet"
            )
            return
        lists = [served.membership for served in state.lists]
        if state.last_seen.version > state.committed.version:
            lists.append(state.last_seen)
        if not handler.observer or any(is_participant(sid, members) for members in lists):
            self.tracker.add(sid)
            if handler.empty:
                self._empty.add(sid)
            if handler.rolled_back:
                self.rolled_back.add(sid)

    def is_complete(self) -> bool:
        """Whether the counted voters are a quorum of every configuration."""
        verifiers = self._learners.with_oracle(self.tracker.verifiers)
        return all(verifier.contains_quorum(self.tracker.acked) for verifier in verifiers)

    def awaited(self) -> frozenset[int]:
        """The absent voters to wait for, since they may have commits that present ones lost."""
        state = self._state
        lists = [served.membership for served in state.lists] or [state.committed]
        if state.last_seen.version > state.committed.version:
            lists.append(state.last_seen)
        forgetful = self._empty | self.rolled_back
        return awaited_voters(map(verifier_of, lists), self.tracker.acked, forgetful)

    def wiped_quorum(self) -> frozenset[int]:
        """The empty voters, if they were a quorum under an earlier leader. They may then have
        committed writes, and used epochs, that no other server knows."""
        verifiers = [verifier_of(served.membership) for served in self._state.lists]
        is_quorum = any(verifier.contains_quorum(self._empty) for verifier in verifiers)
        return frozenset(self._empty if is_quorum else ())


class Disputes:
    """The mismatches of tree digests that followers have reported to one leader.

    Such a follower leaves without logging the proposal. If a quorum reports the same digest, the
    leader's tree is wrong. If a quorum logs the proposal, the follower's tree is wrong. Until then
    the follower is refused, because a snapshot might give it the wrong tree.
    """

    def __init__(self) -> None:
        self._zxids: dict[int, int] = {}
        self._digests: dict[int, int] = {}

    def record(self, sid: int, zxid: int, digest: int) -> None:
        self._zxids[sid], self._digests[sid] = zxid, digest

    def has_quorum(self, sid: int, verifiers: tuple[Verifier, ...]) -> bool:
        """Whether a quorum has reported the same zxid and digest as voter `sid`."""
        zxids, digests = self._zxids, self._digests
        alike = {n for n in zxids if zxids[n] == zxids[sid] and digests[n] == digests[sid]}
        return all(verifier.contains_quorum(alike) for verifier in verifiers)

    def is_open(self, sid: int, committed: int) -> bool:
        """Whether voter `sid` has reported a mismatch at a zxid that is not committed yet."""
        return sid in self._zxids and self._zxids[sid] > committed
