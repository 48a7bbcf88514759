"""The choice of a region's relay, the member that passes the leader's stream to its observers.

A member that uses a relay never offers to be one, so there are no cycles. A member's rank falls
only if its process stalls, so two never choose each other. See docs/development/zab.md, "Relays".
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from zkd.base.jute.neighbors import ANY_LEADER, Stage, Status
from zkd.zab.heartbeats import MARGIN, Heartbeats
from zkd.zab.outputs import AskNeighbor
from zkd.zab.state import PeerState

ANSWER_MS: Final = 250
"""The minimum time in ms for which an observer waits for the status of its region's members."""
ATTEMPTS: Final = 3
"""An observer waits for a future relay until that has tried this often to join the leader."""
DOUBLINGS: Final = 6
"""A failed relay is avoided for a period that doubles per failure, at most this many times."""


class NeighborFailures:
    """An observer's record of failed attempts to use or to become its region's relay."""

    def __init__(self) -> None:
        self.interrupted = False
        """This server has begun to synchronize with the leader, and has not served since."""
        self.left_for: int | None = None
        """The better relay for which this observer has left the leader. Its answer is awaited."""
        self._attempts: dict[int, list[int]] = {}
        self._avoided: dict[int, tuple[int, int, int]] = {}
        """By failed relay: its attempt number, its failure count, and when it may be used again."""

    def may_await(self, other: Status) -> bool:
        """Whether to wait for `other` to synchronize and become the relay. Only its first ATTEMPTS
        attempts since this server last served are awaited; this call counts the attempt."""
        attempts = self._attempts.setdefault(other.sid, [])
        if other.attempt not in attempts and len(attempts) < ATTEMPTS:
            attempts.append(other.attempt)
        return other.attempt in attempts

    def served(self) -> None:
        self.interrupted = False
        self._attempts.clear()

    def refused(self, relay: Status, now_ms: int, pause_ms: int) -> None:
        """Avoid a relay that has not accepted this server, for `pause_ms` doubled per failure."""
        attempt, times, _ = self._avoided.get(relay.sid, (relay.attempt, 0, 0))
        times = min(times, DOUBLINGS) if attempt == relay.attempt else 0
        self._avoided[relay.sid] = (relay.attempt, times + 1, now_ms + (pause_ms << times))

    def avoids(self, relay: Status, now_ms: int) -> bool:
        attempt, _, until_ms = self._avoided.get(relay.sid, (0, 0, 0))
        return attempt == relay.attempt and now_ms < until_ms


def rank(status: Status) -> tuple[int, int, int]:
    """The sort key of a region's members. The highest is to relay the leader's stream."""
    merit = 2 * status.voter + status.steady if status.stage == Stage.SERVING else status.zxid
    return status.stage, merit, -status.sid


def has_observers(state: PeerState) -> bool:
    """Whether this server's region lists another server that is not a voter."""
    return bool(state.settings.region - state.committed_verifier.voters - {state.sid})


def without_role(sid: int, failures: NeighborFailures, *, voter: bool) -> Status:
    """The status that a looking server reports to its region. A voter, or an observer with an
    interrupted synchronization, claims to be connecting, so that the others wait briefly for it."""
    expected = voter or failures.interrupted
    return Status(sid, Stage.CONNECTING if expected else Stage.NONE, voter=voter)


class Neighbors:
    """Chooses which member of a learner's region relays the leader's stream, during one role."""

    def __init__(
        self, state: PeerState, failures: NeighborFailures, leader: int, *, voter: bool
    ) -> None:
        self._state = state
        self._failures = failures
        self.relay: Status | None = None
        """The status of the member that relays the leader's stream to this observer, if any."""
        self.outdated = False
        """This observer's leader ID may be out of date: another member of the region names a
        different leader for this epoch. An observer master does not say who leads."""
        stage = Stage.CONNECTING if voter else Stage.ASKING
        self._own = Status(state.sid, stage, leader, 0, state.last_zxid, state.now_ms, voter)
        self._heard: dict[int, tuple[Status, int]] = {}
        self._silent: set[int] = set()
        """The region's members that have not answered the first status query."""
        self._reached: set[int] = set()
        """The region's members that have answered the last status query, and so are reachable."""
        self._stage_ms = self._ran_ms = self._asked_ms = self._waits_since_ms = state.now_ms
        self._relay_silence: Heartbeats | None = None
        self._relay_heard_ms = 0
        self._relay_asked = False
        """A status query to the relay is unanswered."""
        self._left_for, self._failures.left_for = self._failures.left_for, None
        if not voter:
            self._silent = set(self._ask(()))

    # ---- this server

    def status(self) -> Status:
        """The status to report to the region. A stall of this process clears `steady` in it."""
        now_ms, settings = self._state.now_ms, self._state.settings
        stood_ms, self._ran_ms = now_ms - self._ran_ms, now_ms
        timeout_ms = settings.heartbeat_timeout_ms or settings.sync_ms // 2
        hung = stood_ms > max(timeout_ms, MARGIN * settings.period_ms)
        if hung and self._own.stage == Stage.SERVING:
            self._stage_ms = now_ms  # its observers may have another relay by now
        steady = now_ms - self._stage_ms >= settings.sync_ms
        return self._own._replace(steady=steady and self._own.stage == Stage.SERVING)

    @property
    def choosing(self) -> bool:
        return self._own.stage == Stage.ASKING

    def fetches(self) -> None:
        """Record that the leader has accepted this server, whose synchronization now begins."""
        if self.relay is None:
            self._failures.interrupted = True
            self._enter(Stage.FETCHING)

    def serves(self, epoch: int) -> None:
        self._failures.served()
        if self.relay is None:
            self._own = self._own._replace(epoch=epoch)
            self._enter(Stage.SERVING)
            self._ask(())

    def refused(self) -> None:
        """Avoid the chosen relay for a while, because joining it has failed."""
        state = self._state
        if self.relay is not None:
            self._failures.refused(self.relay, state.now_ms, state.settings.sync_ms)

    def leave_for(self, sid: int) -> None:
        """Record that this observer leaves the leader in order to use `sid` as its relay."""
        self._failures.left_for = sid

    def _enter(self, stage: int) -> None:
        self._own = self._own._replace(stage=stage)
        self._stage_ms = self._state.now_ms

    # ---- the others

    def _members(self) -> frozenset[int]:
        state = self._state
        return state.settings.region.intersection(state.committed.servers) - {state.sid}

    def _ask(self, fed: Collection[int | None]) -> list[int]:
        self._asked_ms = self._state.now_ms
        sids, own = sorted(sid for sid in self._members() if sid not in fed), self.status()
        self._state.out.extend(AskNeighbor(sid, own) for sid in sids)
        return sids

    def tick(self, fed: Collection[int | None]) -> None:
        """Poll the region's members for their status, except the observers in `fed`, which already
        use this server as their relay."""
        tick_ms = self._state.settings.tick_ms
        due_ms = self._asked_ms + (tick_ms // 2 if self.choosing else tick_ms)
        if self.relay is None and not self._own.voter and self._state.now_ms >= due_ms:
            self._ask(fed)

    def call_relay(self, heard_ms: int) -> Heartbeats | None:
        """Query a quiet relay, and return the timer of its silence; None without a relay or with
        heartbeats off. Call this on each timer tick. `heard_ms`: when the relay last sent data."""
        state, relay, silence = self._state, self.relay, self._relay_silence
        timeout_ms = state.settings.heartbeat_timeout_ms
        if relay is None or not timeout_ms:
            return None
        if silence is None:
            silence = self._relay_silence = Heartbeats(state.settings, state.now_ms)
        silence.tick(state.now_ms)
        if heard_ms > self._relay_heard_ms:
            self._relay_heard_ms = heard_ms
            silence.heard(state.now_ms)
        if not self._relay_asked and silence.silent_ms(state.now_ms) >= timeout_ms // MARGIN:
            self._relay_asked = True
            state.out.append(AskNeighbor(relay.sid, self.status()))
        return silence

    def heard(self, sid: int, status: Status | None, *, answered: bool) -> None:
        """Record the status that member `sid` sent in a query, or in an answer if `answered`. None
        means that the member could not be reached."""
        if answered and self.relay is not None and sid == self.relay.sid:
            self._relay_asked = False
            if status is not None and self._relay_silence is not None:
                self._relay_silence.heard(self._state.now_ms)
        if status is None:
            self._reached.discard(sid)
        elif answered:
            self._reached.add(sid)
        self._silent.discard(sid)
        self._heard.pop(sid, None)
        if status is None or status.stage == Stage.NONE or sid not in self._members():
            return
        if status.leader in (self._own.leader, ANY_LEADER):
            self._heard[sid] = (status, self._state.now_ms)
        elif self._state.settings.behind_master and not self._own.voter:
            self.outdated = self._own.stage == Stage.SERVING and status.epoch == self._own.epoch

    def _candidates(self) -> list[Status]:
        """The region's members that are or may soon be its relay, the best first."""
        state = self._state
        since_ms = state.now_ms - state.settings.tick_ms - ANSWER_MS
        candidates = [
            status
            for status, at_ms in self._heard.values()
            if at_ms >= since_ms
            and not self._failures.avoids(status, state.now_ms)
            and (status.stage != Stage.SERVING or status.epoch >= state.accepted)
        ]
        return sorted(candidates, key=rank, reverse=True)

    # ---- decisions

    def choose(self) -> bool:
        """Try to choose between a relay and the leader. True once `relay` holds the result."""
        state, own, candidates = self._state, self._own, self._candidates()
        if candidates and candidates[0].stage == Stage.SERVING:
            self.relay = candidates[0]
            self._enter(Stage.NONE)
            return True
        tick_ms = state.settings.tick_ms
        # A slow answer that has ended the last role would end this one too.
        is_slow = self._left_for in self._silent
        patience_ms = state.settings.sync_ms if is_slow else max(ANSWER_MS, tick_ms // 8)
        is_early = state.now_ms - self._stage_ms < patience_ms
        fetched = any(
            other.zxid >= own.zxid and self._is_worth_waiting(other) for other in candidates
        )
        if fetched or (self._silent and is_early):
            self._waits_since_ms = state.now_ms
            return False
        outranked = bool(candidates) and rank(candidates[0]) > rank(own)
        if outranked and state.now_ms - self._waits_since_ms < tick_ms:
            return False
        self._enter(Stage.CONNECTING)
        return True

    def _is_worth_waiting(self, other: Status) -> bool:
        return other.stage == Stage.FETCHING and self._failures.may_await(other)

    def better(self) -> int | None:
        """The member that this observer should use as its relay instead of the leader, if any."""
        own = self.status()
        if own.voter or own.stage < Stage.CONNECTING:
            return None
        for other in self._candidates():
            if rank(other) < rank(own):
                break
            if other.sid not in self._reached:
                continue
            if other.stage == Stage.SERVING and (other.steady or own.stage != Stage.SERVING):
                return other.sid
            if own.stage == Stage.FETCHING and self._is_worth_waiting(other):
                return other.sid
        return None
