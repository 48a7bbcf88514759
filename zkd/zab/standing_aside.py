"""Decides when a leader gives up its role because the other voters would commit much faster.

A leader whose writes wait has its followers time a large message among themselves, on the election
port:

    leader --ASK--> follower --OUT--> other follower --BACK--> follower --RESULT--> leader

If the slowness is common to all, the result is slow too, and the leader stays. Safety depends on
none of this, because a server may leave its role at any time. See docs/development/zab.md,
"Health".
"""

from __future__ import annotations

import itertools
from collections import deque
from typing import Final, NamedTuple

from zkd.base.jute.election import ASK, BACK, OUT, RESULT, TRIP_BYTES, Doubt, Trip
from zkd.zab.health import LATE_MS, is_late
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.leading.learner_handler import HandlerPhase
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import SendTrip, StoodAside
from zkd.zab.state import PeerState
from zkd.zab.waits import Waits, predecessors_ms, reports_waits

LATE: Final = "the other voters commit much faster without this leader"
UNREACHABLE: Final = "the voters that have elected this server cannot connect to its quorum port"
ASIDE_MS: Final = 600_000
"""For how long a late leader is no candidate. A fault that only a leader shows, such as the loss of
large packets, then stops the writes for seconds in ten minutes, even under `leader.preferred`."""
ASK_EVERY_MS: Final = 1000
"""The least time between two comparisons, which keeps their traffic small if all links are slow."""
QUESTIONS: Final = 10
"""The answers to this many of the last questions count, because a slow link can delay an answer
beyond the next question. A link that takes even longer exceeds the default syncLimit."""
REFUSALS: Final = 2
"""A server stands again after it could not join this many leaders, which may need its log. The
first refusal is normal: a leader that is not established yet refuses a follower that is ahead."""
TRANSFER_MS: Final = 250
"""The wait that a transfer to a learner may cause, by filling the queue of the leader's link. With
the margin, a second is excused."""
DOUBLINGS: Final = 4
"""How often the patience for followers to connect doubles at most. It then exceeds initLimit."""


class _Question(NamedTuple):
    """This leader's state when it asked its followers for a trip."""

    asked_ms: int
    wait_ms: int
    batches: int
    """The uncommitted bytes, in trips."""


class StandingAside:
    """Compares a leader with its followers, and remembers that this server is no candidate."""

    def __init__(self, state: PeerState, waits: Waits) -> None:
        self._state = state
        self._waits = waits
        self._until_ms = 0
        self._has_failed = False
        """This server's last role as leader has failed, and it has not served since."""
        self._unserved = 0
        """How many roles in a row have ended before this server served."""
        self._refusals = 0
        """How many leaders in a row this server could not join, since its last role as leader."""
        self._dials: dict[int, int] = {}
        """How often each voter has called this leader while it was not connected."""
        self._asked: deque[_Question] = deque(maxlen=QUESTIONS)
        self._wait_ms = 0
        """The figure with which this server has last stood aside."""
        self._quick: dict[int, set[int]] = {}
        """For each follower, the followers that it has reached much faster than the leader does."""

    @property
    def lasts(self) -> bool:
        """Whether this server has recently been a late leader."""
        return self._state.now_ms < self._until_ms

    @property
    def led_ms(self) -> int:
        """The figure with which this server has recently stood aside, or 0. It is at most half the
        patience, so that a successor whose writes are stuck is still late within seconds."""
        return min(self._wait_ms, self._waits.patience_ms // 2) if self.lasts else 0

    @property
    def yields(self) -> bool:
        """Whether this server begins an election without being a candidate."""
        return (self.lasts or self._has_failed) and self._refusals < REFUSALS

    def stands(self) -> None:
        """End the wait, because the others need this server as a candidate, or have named it."""
        self._until_ms, self._has_failed = 0, False

    def serves(self) -> None:
        self._has_failed, self._unserved, self._refusals = False, 0, 0

    def role_over(self, role: Leader | Learner, *, served: bool, deposed: bool) -> None:
        """`deposed`: the role has ended because a quorum did not hear its leader."""
        state = self._state
        if not served:
            self._unserved += 1
            self._refusals = 0 if isinstance(role, Leader) else self._refusals + 1
        self._dials = {}
        self._asked.clear()
        if isinstance(role, Leader) and (deposed or not served):
            self._has_failed = state.committed_verifier.voters != {state.sid}

    # ---- a leader without followers

    def called(self, sid: int, call: Doubt, role: Leader) -> None:
        """Resign if enough voters to complete the quorum have been dialing this leader in vain.
        Each such voter calls once a tick."""
        state = self._state
        if role.phase is not LeaderPhase.DISCOVERY or call.leader != state.sid or call.epoch:
            return
        self._dials[sid] = self._dials.get(sid, 0) + 1
        patience_ms = self._waits.patience_ms << min(self._unserved, DOUBLINGS)
        calls = patience_ms // state.settings.period_ms
        dialing = {one for one, count in self._dials.items() if count > calls}
        connected = {one.sid for one in role.handlers.values() if one.sid is not None}
        if dialing - connected and role.is_quorum(dialing | connected | {state.sid}):
            role.abandon(UNREACHABLE)

    # ---- a leader that serves

    def tick(self, role: Leader) -> None:
        """Ask the followers what they achieve, if this leader's writes wait."""
        state, waits = self._state, self._waits
        if role.phase is not LeaderPhase.BROADCAST or role.is_handing_over():
            return
        if self._asked and state.now_ms - self._asked[-1].asked_ms < ASK_EVERY_MS:
            return
        wait_ms = waits.leader_ms(role)
        if waits.write.present_ms <= LATE_MS or not is_late(wait_ms, self._excused_ms(role)):
            return
        live = role.learners.in_phase(HandlerPhase.LIVE)
        able = [one.sid for one in live if one.sid is not None and reports_waits(one)]
        voters = sorted(state.committed_verifier.voters.intersection(able))
        if not self._is_quorum(set(voters)):
            return
        self._quick = {sid: {sid} for sid in voters}
        batches = 1 + role.broadcast.uncommitted_bytes() // TRIP_BYTES
        self._asked.append(_Question(state.now_ms, wait_ms, batches))
        for sid, other in itertools.combinations(voters, 2):
            state.out.append(SendTrip(sid, Trip(ASK, other, state.now_ms)))

    def _excused_ms(self, role: Leader) -> int:
        """The wait that comes with the role, as far as it is known: a predecessor has had it, the
        role's work uses up a CPU quota, or this leader shares its link with a transfer that a
        successor would have to repeat."""
        transfers = any(handler.sync is not None for handler in role.handlers.values())
        quota_ms = self._waits.quota.figure_ms
        return max(predecessors_ms(role), quota_ms, TRANSFER_MS if transfers else 0)

    def _is_quorum(self, sids: set[int]) -> bool:
        return all(verifier.contains_quorum(sids) for verifier in self._state.verifiers)

    def received(self, sid: int, trip: Trip, role: Leader | Learner | None) -> frozenset[int]:
        """Handle a voter's message. Returns the followers that should lead in this server's place;
        none unless the message shows that this leader is late."""
        state = self._state
        question = next((one for one in self._asked if one.asked_ms == trip.asked_ms), None)
        if isinstance(role, Learner) and trip.kind != RESULT:
            self._pass_on(sid, trip, role.leader)
        elif isinstance(role, Leader) and trip.kind == RESULT and question is not None:
            others_ms = trip.time_ms * question.batches + trip.own_ms
            if is_late(question.wait_ms, others_ms) and self._count(sid, trip.sid):
                self._until_ms, self._wait_ms = state.now_ms + ASIDE_MS, question.wait_ms
                self._asked.clear()
                state.out.append(StoodAside(self._wait_ms, others_ms))
                quick = self._quick
                return frozenset([one for one in quick if self._is_quorum(quick[one])])
        return frozenset()

    def _pass_on(self, sid: int, trip: Trip, leader: int) -> None:
        """Take a follower's step of a comparison. The message has all the state."""
        state, own_ms = self._state, max(trip.own_ms, self._waits.own_ms())
        if trip.kind == ASK and sid == leader and trip.sid in state.committed.servers:
            out = Trip(OUT, leader, trip.asked_ms, state.now_ms, own_ms)
            state.out.append(SendTrip(trip.sid, out))
        elif trip.kind == OUT:
            back = Trip(BACK, trip.sid, trip.asked_ms, trip.time_ms, own_ms)
            state.out.append(SendTrip(sid, back))
        elif trip.kind == BACK and trip.sid == leader and 0 <= trip.time_ms <= state.now_ms:
            result = Trip(RESULT, sid, trip.asked_ms, state.now_ms - trip.time_ms, own_ms)
            state.out.append(SendTrip(leader, result))

    def _count(self, sid: int, other: int) -> bool:
        """Record that two followers are quick. True if one of them now has a quick quorum."""
        quick = self._quick
        if sid not in quick or other not in quick:
            return False
        quick[sid].add(other)
        quick[other].add(sid)
        return self._is_quorum(quick[sid]) or self._is_quorum(quick[other])
