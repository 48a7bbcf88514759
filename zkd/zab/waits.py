"""Samples a member's waits (`health.py`): its disk, its process, and the links that carry writes.

A leader times PINGs on each learner's main connection, where they wait behind all data in both
directions. Heartbeats take the results to the learners, so a learner knows how long a write takes
through it, and how long through the quorum. See docs/development/zab.md, "Health".
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.quorum import NO_QUORUM, BeatWaits
from zkd.zab.health import LATE_MS, PATIENCE_MS, Wait, is_late
from zkd.zab.inputs import Tick
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import Lateness
from zkd.zab.quorum import joint_point
from zkd.zab.state import PeerState

SAMPLE_MS: Final = 100
"""The least time between two samples, which bounds their number if tickTime is very short."""
WORK_SHARE: Final = 8
"""A process that has computed for one part in this many of the time is loaded, not sick. One that
waits for a bad link uses a few percent, and one that shares two cores with ten others a sixth."""
QUOTA_MS: Final = 200
"""The wait that a CPU quota explains. The kernel stops a server for the rest of a period of 100 ms,
and a round trip can meet two such stops. The server's timer does not show these stops, because it
falls into step with the periods."""
DISCONNECT_MS: Final = 400
"""A shorter wait does not make a learner send its clients away, because a disconnect costs them
more. It is about what a packet takes that is lost twice."""
KEEP_CLIENTS_MS: Final = 4000
"""The default of `election.wait`."""
DISK_STALLED: Final = "a write has waited for the disk of this server for longer than syncLimit"


class Waits:
    """The waits of this server, and whether it is too late to keep its clients."""

    def __init__(self, state: PeerState) -> None:
        self._state = state
        timeout_ms = state.settings.heartbeat_timeout_ms
        self.patience_ms = max(PATIENCE_MS, timeout_ms * 3 // 2)
        """The patience of all waits. It grows with a heartbeat timeout that tolerates more."""
        self.disk = Wait(self.patience_ms)
        self.disk_stalled = False
        """The disk's wait exceeds syncLimit, and a commit or a change of role waits for it."""
        self.cpu = Wait(self.patience_ms)
        """How long this process has not come to its timer."""
        self._held = Wait(self.patience_ms)
        """How long this server has held writes back, because its other processes are behind."""
        self.quota = Wait(self.patience_ms)
        """QUOTA_MS while a CPU quota stops this server. Members usually have equal quotas."""
        self.write = Wait(self.patience_ms)
        """How long a write through this server waits for the leader and a quorum."""
        self.links: dict[int, Wait] = {}
        """On a leader, by main connection: the round trip to a learner."""
        self.keep_clients_ms: int | None = KEEP_CLIENTS_MS
        """For how long a learner may be late before it sends its clients away; None: for ever.
        The driver sets it."""
        self.late = False
        """This learner must serve no clients, because the other members serve them much faster."""
        self._late_for_ms = 0
        self._sampled_ms: int | None = None
        self._worked_ms = 0
        self._was_throttled = False
        self._timed_zxid: int | None = None
        """The last transaction that the disk had been given when the timing began; None if idle."""
        self._disk_ms = 0
        self._ticked_ms = 0

    def role_over(self) -> None:
        self.links, self.write = {}, Wait(self.patience_ms)
        self.late, self._late_for_ms = False, 0

    def own_ms(self) -> int:
        """What this server adds to a write, with a pause that no sample has shown yet."""
        state = self._state
        paused_ms = state.now_ms - (self._sampled_ms or state.now_ms) - self._interval_ms
        waits = (self.disk, self.cpu, self._held, self.quota)
        return max(paused_ms, *[max(wait.figure_ms, wait.present_ms) for wait in waits])

    @property
    def _interval_ms(self) -> int:
        """The longest time between two samples of a process that is not delayed."""
        period_ms = self._state.settings.period_ms
        return period_ms if period_ms >= SAMPLE_MS else SAMPLE_MS + period_ms

    def tick(self, role: Leader | Learner | None, tick: Tick, led_ms: int) -> bool:
        """Take a sample of each wait, if one is due; True if so. `led_ms`: the figure with which
        this server has recently stood aside as the leader, or 0."""
        now_ms = self._state.now_ms
        self._worked_ms += tick.worked_ms
        self._was_throttled |= tick.throttled
        if self._sampled_ms is None:
            self._sampled_ms = now_ms
        span_ms = now_ms - self._sampled_ms
        if span_ms < SAMPLE_MS:
            return False
        is_loaded = self._worked_ms * WORK_SHARE >= span_ms
        self.quota.sample(QUOTA_MS if self._was_throttled else 0, span_ms, now_ms)
        self._sampled_ms, self._worked_ms, self._was_throttled = now_ms, 0, False
        self.cpu.sample(max(0, span_ms - self._interval_ms), span_ms, now_ms)
        self.disk.sample(self._disk_ms, span_ms, now_ms)
        self._held.sample(self._held.present_ms + span_ms if tick.holds else 0, span_ms, now_ms)
        # A server that holds writes back makes them wait for its disk, too.
        here_ms = max(self.cpu.present_ms, self.disk.present_ms if tick.holds else 0)
        if isinstance(role, Leader) and role.phase is LeaderPhase.BROADCAST:
            self._sample_links(role, here_ms, span_ms, is_loaded=is_loaded)
        elif isinstance(role, Learner):
            has_readers = tick.holds and self.disk.present_ms <= LATE_MS
            self._sample_leader(role, here_ms, span_ms, is_loaded=is_loaded or has_readers)
            if role.heartbeats is not None:
                role.heartbeats.own_waits = BeatWaits(0, led_ms, led_ms > 0 or self.late)
        return True

    # ---- the disk

    def time_disk(self, *, blocked: bool) -> None:
        """Time the disk's oldest work, at each tick and before `tick`. `blocked`: this server
        cannot serve until all that work is done. A pause of the process counts as one tickTime."""
        state, positions = self._state, self._state.positions
        elapsed_ms = min(state.now_ms - self._ticked_ms, state.settings.tick_ms)
        self._ticked_ms = state.now_ms
        timed = self._timed_zxid
        if timed is not None and (blocked or positions.logged < min(timed, positions.received)):
            self._disk_ms += elapsed_ms
            is_awaited = blocked or positions.logged < positions.committed
            self.disk_stalled = is_awaited and self._disk_ms > state.settings.sync_ms
            return
        self.disk_answered()
        if blocked or positions.logged < positions.received:
            self._timed_zxid = positions.received

    def disk_answered(self) -> None:
        self._timed_zxid, self._disk_ms, self.disk_stalled = None, 0, False

    # ---- a leader

    def _sample_links(self, role: Leader, here_ms: int, span_ms: int, *, is_loaded: bool) -> None:
        state, live = self._state, role.learners.in_phase(HandlerPhase.LIVE)
        links = {one.conn: self.links.get(one.conn) or Wait(self.patience_ms) for one in live}
        self.links = links
        ages: dict[int, int] = {}
        for handler in live:
            ages[handler.conn] = age_ms = handler.take_round_trip_ms()
            links[handler.conn].sample(0 if is_loaded else age_ms, span_ms, state.now_ms)
        quorum_ms = max(here_ms, self._at_quorum(role, ages))
        self.write.sample(0 if is_loaded else quorum_ms, span_ms, state.now_ms)
        others_ms = max(quorum_ms, self.leader_ms(role))
        serving = set(role.learners.acks)
        for handler in live:
            if handler.heartbeats is not None:
                is_needed = not role.is_quorum({sid for sid in serving if sid != handler.sid})
                without_ms = NO_QUORUM if is_needed else others_ms
                handler.heartbeats.own_waits = BeatWaits(ages[handler.conn], without_ms, False)
            if reports_waits(handler) and not handler.observer:
                handler.measure(was_late=links[handler.conn].was_late)

    def _at_quorum(self, role: Leader, by_conn: dict[int, int]) -> int:
        """The least of these waits that enough followers keep to form a quorum with the leader."""
        negated = {self._state.sid: 0}
        for conn, wait_ms in by_conn.items():
            handler = role.handlers[conn]
            if handler.sid is not None and not handler.observer:
                negated[handler.sid] = -wait_ms
        point = joint_point(self._state.verifiers, negated)
        return -point if point in negated.values() else 0

    def leader_ms(self, role: Leader) -> int:
        """A leader's figure. Links that stall in turn let commits pass, but each of them delays the
        writes of its own learner, so the figures of the links count too."""
        links = {conn: wait.figure_ms for conn, wait in self.links.items() if conn in role.handlers}
        return max(self.write.figure_ms, self._at_quorum(role, links))

    def is_fit(self, handler: LearnerHandler) -> bool:
        """Whether nothing speaks against this leader's follower as the next leader."""
        link, said = self.links.get(handler.conn), _said(handler)
        return (link is None or link.figure_ms <= LATE_MS) and not (said and said.aside)

    # ---- a learner

    def _sample_leader(self, role: Learner, here_ms: int, span_ms: int, *, is_loaded: bool) -> None:
        state, heartbeats = self._state, role.heartbeats
        if heartbeats is None:
            # Long pauses can keep the side connection from opening, and with it the heartbeats.
            is_offered = role.reports is not None and role.reports.is_offered
            if is_offered and state.settings.heartbeat_timeout_ms and not role.observer:
                self.write.sample(0 if is_loaded else here_ms, span_ms, state.now_ms)
                self._judge(0, span_ms)
            return
        said = heartbeats.their_waits
        if said is None:
            self.write.sample(0, span_ms, state.now_ms)
            self._judge(NO_QUORUM, span_ms)
            return
        if role.observer:  # one that only lags still serves its readers well
            wait_ms = min(said.link_ms, state.now_ms - role.heard_ms)
        else:
            wait_ms = max(said.link_ms, here_ms)
        wait_ms = max(wait_ms, heartbeats.silent_ms(state.now_ms) - state.settings.period_ms)
        self.write.sample(0 if is_loaded or heartbeats.busy else wait_ms, span_ms, state.now_ms)
        self._judge(said.quorum_ms, span_ms)

    def _judge(self, others_ms: int, span_ms: int) -> None:
        """Send the clients away when late samples add up to `keep_clients_ms`. Admit clients again
        when the figure is no longer late."""
        write, keep_ms = self.write, self.keep_clients_ms
        excused_ms = max(others_ms, self.quota.figure_ms)
        if keep_ms is None or others_ms == NO_QUORUM or not is_late(write.figure_ms, excused_ms):
            self._late_for_ms = 0
            self._set_late(False, others_ms)
        elif is_late(write.present_ms, excused_ms):
            # One long pause proves little, because the leader's figure is from before it.
            step_ms = min(span_ms, self.patience_ms) if self._late_for_ms else self.patience_ms
            self._late_for_ms += step_ms
            has_lasted = self._late_for_ms >= max(keep_ms, 2 * self.patience_ms)
            if has_lasted and write.lasting_ms > DISCONNECT_MS:
                self._set_late(True, others_ms)

    def _set_late(self, late: bool, others_ms: int) -> None:
        if late != self.late:
            self.late = late
            self._state.out.append(Lateness(late, self.write.figure_ms, others_ms))


def _said(handler: LearnerHandler) -> BeatWaits | None:
    return None if handler.heartbeats is None else handler.heartbeats.their_waits


def predecessors_ms(role: Leader) -> int:
    """The longest wait for which one of this leader's learners has recently stood aside."""
    reports = [_said(handler) for handler in role.handlers.values()]
    return max([said.quorum_ms for said in reports if said is not None], default=0)


def reports_waits(handler: LearnerHandler) -> bool:
    """Whether a learner measures its waits, and so understands the messages about them."""
    return _said(handler) is not None
