"""The choice of who feeds a region: an observer joins a relay, waits for one, or becomes one.

    a member that a relay feeds has the stage NONE, so there are no cycles
    a member's rank only rises, except after a hang, so two members never leave for each other

The rules and their reasons: docs/development/regions.md.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from zkd.base.jute.neighbors import ANY_LEADER, Stage, Status
from zkd.zab.heartbeats import MARGIN, Heartbeats
from zkd.zab.outputs import AskNeighbor
from zkd.zab.state import PeerState

ANSWER_MS: Final = 250
"""The minimum time for which an observer waits for a neighbor's answer."""
ATTEMPTS: Final = 3
"""The maximum number of a neighbor's attempts to fetch the data for which an observer waits."""
DOUBLINGS: Final = 6
"""The maximum number of times that the period doubles for which a relay is avoided."""


class NeighborFailures:
    """The failures between an observer and its neighbors, remembered from one role to the next."""

    def __init__(self) -> None:
        self.interrupted = False
        """This server has begun to fetch from the leader, and has not served since."""
        self.left_for: int | None = None
        """The neighbor for which this server has given up its stream in the last role."""
        self._attempts: dict[int, list[int]] = {}
        self._avoided: dict[int, tuple[int, int, int]] = {}
        """By relay: its attempt, the number of failures, and until when it is avoided."""

    def may_await(self, other: Status) -> bool:
        """Record a neighbor's attempt to fetch the data. True if it is among that neighbor's first
        ATTEMPTS since this server last served."""
        attempts = self._attempts.setdefault(other.sid, [])
        if other.attempt not in attempts and len(attempts) < ATTEMPTS:
            attempts.append(other.attempt)
        return other.attempt in attempts

    def served(self) -> None:
        self.interrupted = False
        self._attempts.clear()

    def refused(self, relay: Status, now_ms: int, pause_ms: int) -> None:
        """Avoid a relay that has not accepted this server: for `pause_ms`, doubled by each
        repetition."""
        attempt, times, _ = self._avoided.get(relay.sid, (relay.attempt, 0, 0))
        times = min(times, DOUBLINGS) if attempt == relay.attempt else 0
        self._avoided[relay.sid] = (relay.attempt, times + 1, now_ms + (pause_ms << times))

    def avoids(self, relay: Status, now_ms: int) -> bool:
        attempt, _, until_ms = self._avoided.get(relay.sid, (0, 0, 0))
        return attempt == relay.attempt and now_ms < until_ms


def rank(status: Status) -> tuple[int, int, int]:
    """The sort key of statuses. The member with the highest rank is to feed the region."""
    merit = 2 * status.voter + status.steady if status.stage == Stage.SERVING else status.zxid
    return status.stage, merit, -status.sid


def has_observers(state: PeerState) -> bool:
    """Whether this server's region lists another server that is not a voter."""
    return bool(state.settings.region - state.committed_verifier.voters - {state.sid})


def without_role(sid: int, failures: NeighborFailures, *, voter: bool) -> Status:
    """The status of a server that looks for a leader. A voter will have a stream anyway, and an
    observer may be able to resume a snapshot: both are worth a short wait."""
    expected = voter or failures.interrupted
    return Status(sid, Stage.CONNECTING if expected else Stage.NONE, voter=voter)


class Neighbors:
    """The other members of a learner's region, during one role; writes to `state.out`."""

    def __init__(
        self, state: PeerState, failures: NeighborFailures, leader: int, *, voter: bool
    ) -> None:
        self._state = state
        self._failures = failures
        self.relay: Status | None = None
        """The neighbor that feeds this observer."""
        self.outdated = False
        """A neighbor names another leader for this epoch. An observer master does not say who
        leads, so this observer may remember an earlier leader."""
        stage = Stage.CONNECTING if voter else Stage.ASKING
        self._own = Status(state.sid, stage, leader, 0, state.last_zxid, state.now_ms, voter)
        self._heard: dict[int, tuple[Status, int]] = {}
        self._silent: set[int] = set()
        """The neighbors that have not answered the first question."""
        self._reached: set[int] = set()
        """The neighbors that have answered the last question. Others may only be able to ask."""
        self._stage_ms = self._ran_ms = self._asked_ms = self._waits_since_ms = state.now_ms
        self._relay_silence: Heartbeats | None = None
        self._relay_heard_ms = 0
        self._relay_asked = False
        """A question to the relay is unanswered."""
        self._left_for, self._failures.left_for = self._failures.left_for, None
        if not voter:
            self._silent = set(self._ask(()))

    # ---- this server

    def status(self) -> Status:
        """This server's status. `better` reads it with each tick, so a long gap between two calls
        shows that the process has hung."""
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
        """Record that the leader has accepted this server. Its snapshot may take a while to
        begin."""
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
        """Avoid the relay, because the role has ended before this observer was fully connected."""
        state = self._state
        if self.relay is not None:
            self._failures.refused(self.relay, state.now_ms, state.settings.sync_ms)

    def leave_for(self, sid: int) -> None:
        """Record that this observer gives up its stream for neighbor `sid`."""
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
        """Ask the neighbors for their status when that is due, except `fed`: the observers that
        this server feeds."""
        tick_ms = self._state.settings.tick_ms
        due_ms = self._asked_ms + (tick_ms // 2 if self.choosing else tick_ms)
        if self.relay is None and not self._own.voter and self._state.now_ms >= due_ms:
            self._ask(fed)

    def call_relay(self, heard_ms: int) -> Heartbeats | None:
        """Ask the relay again, and return the measurement of its silence; None without a relay or
        heartbeats. Call this with each tick. `heard_ms`: when the relay has last sent data."""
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
        """Take a neighbor's status from its question or (`answered`) from its answer. `status` is
        None if it could not be reached."""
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
        """The neighbors that feed the region or are about to, the highest rank first."""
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
        """Try to choose the source of the stream. True when the choice is made: it is `relay`, or
        the leader if `relay` is None."""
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
        """The neighbor for which this observer is to give up its own stream, if there is one."""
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
