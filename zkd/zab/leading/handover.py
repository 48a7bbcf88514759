"""The transfer of leadership to a follower without an election.

1. The leader sends HAND_OVER without data. A follower that answers runs zkd, and is *willing*.
2. When the successor and a quorum are willing, that quorum proves that it reaches the successor.
   The leader sends REACH, with the successor's ID as zxid, to the successor, which opens its quorum
   port and repeats the packet. Then the other followers get REACH, and repeat it when that port has
   answered.
3. The leader sends HAND_OVER with a vote for the successor, behind all its proposals, and leaves.

So the successor has every transaction that the willing followers have. Discovery and
synchronization follow as after an election, and they alone make the new leader legitimate. An
Apache ZooKeeper server does not understand the vote. It looks for a leader when its connection
ends, and finds the new leader by the answers of the others.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import Final

from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, appoint
from zkd.zab.electing.votes import Vote
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.leading.learners import Learners
from zkd.zab.outputs import AskNeighbor
from zkd.zab.state import PeerState

PROBES: Final = 1
"""A follower's HAND_OVER answer has this zxid. Without it, a leader of 1.3.0 sends no REACH."""
PROBE_MS: Final = 2000
"""The time limit in ms for a quorum to connect to the successor, unless tickTime is longer."""
MOVE_WITHIN_MS: Final = 1000
"""The time limit in ms for the followers to answer HAND_OVER, unless tickTime is longer."""
STOP_WITHIN_MS: Final = 500
"""The time limit in ms for a stopping leader to find a successor. Connection tests extend it."""
PROBE_ROUND_TRIPS: Final = 8
"""The number of round trips allowed for a test connection to the successor, with TLS and SASL."""


def probe_ms(state: PeerState) -> int:
    """The time limit in ms for testing the connections to the successor in a handover."""
    return max(state.settings.tick_ms, PROBE_MS)


def is_electable(state: PeerState, sid: int | None) -> bool:
    """Whether the committed configuration allows server `sid` to lead."""
    verifier = state.committed_verifier
    return sid is not None and sid in verifier.voters and verifier.weight(sid) > 0


class SuccessorProbe:
    """Tests whether this server can connect to the quorum port of the next leader, `sid`."""

    def __init__(self, state: PeerState, sid: int) -> None:
        self._state = state
        self._sid = sid
        self._until_ms = state.now_ms + probe_ms(state)
        self._asking = False
        self.tick()

    def tick(self) -> None:
        """Retry a failed connection test, because the successor may have opened its port since."""
        state = self._state
        if not self._asking and state.now_ms < self._until_ms:
            self._asking = True
            state.out.append(AskNeighbor(self._sid, Status(state.sid)))

    def succeeds(self, sid: int, status: Status | None) -> bool:
        """Whether server `sid` is the successor and has answered. `status` is None on failure."""
        if sid == self._sid and status is None:
            self._asking = False
        return sid == self._sid and status is not None


class LeadershipTransfer:
    """One transfer of the leadership to a follower, without an election.

    The methods that record an answer return the successor once it is certain, and None before. The
    leader then calls `appoint` and ends its role. Outputs go to `state.out`.
    """

    def __init__(
        self,
        state: PeerState,
        learners: Learners,
        to: int | None,
        round_: int,
        *,
        stays: bool,
        heirs: frozenset[int],
        strict: bool,
    ) -> None:
        self._state = state
        self._learners = learners
        self.to = to
        """The requested successor; None if any follower will do."""
        self._round = round_
        """A new election round, for the vote that names the successor."""
        self.stays = stays
        """The leader will follow its successor; False if the leader is stopping."""
        self._heirs = heirs
        """The preferred successors: servers that the known member lists allow to lead."""
        self._strict = strict
        """The leadership may go only to a server that the known member lists allow to lead."""
        tick_ms = state.settings.tick_ms
        within_ms = max(tick_ms, MOVE_WITHIN_MS) if stays else min(tick_ms, STOP_WITHIN_MS)
        self.deadline_ms = state.now_ms + within_ms

        self._willing: dict[int, int] = {}
        """The followers that have agreed to the handover, each with its last ack at that time."""
        self._candidate: int | None = None
        """The intended successor, whose quorum port is being tested."""
        self._candidate_asked_ms = 0
        self._asked: set[int] = set()
        """The servers that were asked to open or to test the successor's quorum port."""
        self._reached: set[int] = set()
        """The servers that have opened the successor's quorum port or connected to it."""
        self._own_probe: SuccessorProbe | None = None

    def is_quorum(self, followers: AbstractSet[int]) -> bool:
        """Whether `followers` are a quorum. The old leader counts too, unless it is stopping."""
        sids = followers | {self._state.sid} if self.stays else followers
        return all(verifier.contains_quorum(sids) for verifier in self._state.verifiers)

    # ---- 1. willing followers

    def ask(self, handler: LearnerHandler) -> None:
        """Ask a serving learner to take part in the handover, if it is a voter that could lead."""
        if is_electable(self._state, handler.sid):
            handler.send((Kind.HAND_OVER, 0, None, None))

    def answered(self, handler: LearnerHandler) -> int | None:
        """Record a follower's consent to a handover. Returns the successor, None if undecided."""
        if handler.sid is None or not is_electable(self._state, handler.sid):
            return None
        self._willing[handler.sid] = handler.acked
        return self._advance()

    def _choose(self) -> int | None:
        """The best successor; None until that server and a quorum have agreed to the handover."""
        willing = self._willing
        for sid in list(willing):
            if sid not in self._learners.acks or not is_electable(self._state, sid):
                del willing[sid]  # it has left, or has lost its vote, since its answer
        successor = self.to
        if successor is None:
            able = [sid for sid in willing if sid in self._heirs]
            if not able and not self._strict:
                able = list(willing)
            able = [sid for sid in able if sid != self._candidate] or able  # its probes may fail
            successor = max(able, key=lambda sid: willing[sid], default=None)  # the quickest disk
        return successor if self.is_quorum(set(willing)) and successor in willing else None

    def _advance(self) -> int | None:
        state, successor = self._state, self._choose()
        if successor is None:
            return None
        if self._candidate is None:
            self._candidate, self._candidate_asked_ms = successor, state.now_ms
            if self.stays:
                self.deadline_ms = state.now_ms + probe_ms(state)
        candidate = self._candidate
        if self._is_reachable(candidate):
            return candidate
        self._ask_to_reach(candidate)
        return None

    # ---- 2. probes

    def _ask_to_reach(self, candidate: int) -> None:
        """Ask the intended successor first, so that zkd 1.3.0 opens its quorum port, and then ask
        the others to connect."""
        listens = candidate in self._reached
        wanted = (set(self._willing) if listens else {candidate}) - self._asked
        for handler in self._learners.in_phase(HandlerPhase.LIVE):
            if handler.sid in wanted:
                handler.send((Kind.REACH, candidate, None, None))
        self._asked |= wanted
        if listens and self.stays and self._own_probe is None:
            self._asked.add(self._state.sid)
            self._own_probe = SuccessorProbe(self._state, candidate)

    def reached(self, sid: int | None, candidate: int) -> int | None:
        """Record that `sid` reaches the intended successor, `candidate`. Returns the successor once
        the handover can be completed."""
        if sid is None or sid not in self._asked or candidate != self._candidate:
            return None
        self._reached.add(sid)
        if sid == candidate:  # its answer has measured a round trip
            now_ms = self._state.now_ms
            limit_ms = self._state.settings.sync_ms if self.stays else 2 * STOP_WITHIN_MS
            probes_ms = min(PROBE_ROUND_TRIPS * (now_ms - self._candidate_asked_ms), limit_ms)
            self.deadline_ms = max(self.deadline_ms, now_ms + probes_ms)
        return self._advance()

    def probed(self, sid: int, status: Status | None) -> int | None:
        """Record whether this leader reaches server `sid` (`status` is None if not). Returns the
        successor once the handover can be completed."""
        if self._own_probe is not None and self._own_probe.succeeds(sid, status):
            return self.reached(self._state.sid, sid)
        return None

    def tick(self) -> None:
        if self._own_probe is not None:
            self._own_probe.tick()

    def _is_reachable(self, candidate: int) -> bool:
        state = self._state
        able = self._reached & {*self._willing, state.sid}
        return candidate in able and all(each.contains_quorum(able) for each in state.verifiers)

    # ---- 3. the end

    def appoint(self, successor: int, proposed: int, epoch: int) -> Vote:
        """Send the vote for the successor to the learners that understand it, and return it."""
        data = appoint(successor, proposed, self._round, epoch)
        for handler in self._learners.in_phase(HandlerPhase.LIVE):
            if handler.sid in self._willing or handler.heartbeats is not None:
                handler.send((Kind.HAND_OVER, 0, data, None))
        return Vote(successor, proposed, self._round, epoch)

    def unproven_successor(self) -> int | None:
        """The successor to appoint if the leader must leave before the connection tests finish.
        None if no test has begun, or if the request for the handover named a successor."""
        return self._choose() if self.to is None and self._candidate is not None else None

    def failure(self) -> str:
        """The message for the operator that explains why the handover has timed out."""
        candidate = self._candidate
        if self.to is not None and self.to not in self._willing:
            return f"server {self.to} does not respond; check that it runs zkd and is up to date"
        if candidate is None:
            return "too few zkd servers respond to form a majority"
        if candidate not in self._reached:
            return f"server {candidate} has not opened its quorum port in time; see its log"
        return (
            f"no majority can connect to the quorum port of server {candidate}; check "
            "the firewalls and the address in the server list"
        )
