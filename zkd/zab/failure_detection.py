"""Early detection of a leader, or of followers, that have stopped answering.

Apache ZooKeeper waits for syncLimit or initLimit. zkd also sends heartbeats, and liveness queries
(`Doubt`) on the election port, where no data delays them. Safety depends on neither, because a
server may leave its role at any time. See docs/development/zab.md, "A silent leader".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from zkd.base.jute.election import ABSENT, CALL, OVER, POLL, PRESENT, SILENT, Doubt
from zkd.zab.electing.election import Election
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.learning.learner import Learner, LearnerPhase
from zkd.zab.outputs import SendDoubt, Suspected
from zkd.zab.state import PeerState
from zkd.zab.zxid import is_new_epoch

REASON: Final = "a quorum of voters does not hear the leader"
CUT_OFF: Final = "a quorum of voters has stopped sending heartbeats"
DOUBLINGS: Final = 6
"""After repeated failures, the timeout of a liveness check doubles at most this many times."""


class Called:
    """One server's answers to this server's liveness checks (CALL) in the present role."""

    def __init__(self, silence: Heartbeats, now_ms: int) -> None:
        self.silence = silence
        """The timer of the called server's silence. Each answer counts as a heartbeat."""
        self.answered = False
        self.absent = False
        """The called server has answered for half a timeout that it does not share our leader."""
        self._since_ms = now_ms
        """When the last answered CALL was sent. Answers to earlier CALLs are ignored."""
        self._absent_ms: int | None = None

    def present(self, now_ms: int) -> None:
        self.silence.heard(now_ms)
        self.answered, self.absent, self._absent_ms = True, False, None

    def take(self, answer: Doubt, now_ms: int, span_ms: int) -> None:
        """Record the answer to a liveness query (CALL). Set `absent` once the other server has
        answered for `span_ms` that it does not have the same leader as this server."""
        if not self._since_ms <= answer.asked_ms <= now_ms:
            return
        self._since_ms = answer.asked_ms
        if answer.kind == PRESENT:
            self.present(now_ms)
            return
        self.silence.heard(now_ms)
        self.answered = True
        if self._absent_ms is None:
            self._absent_ms = answer.asked_ms
        self.absent = answer.asked_ms - self._absent_ms >= span_ms


class RollCall:
    """Checks that a leader and its learners are alive while they exchange no heartbeats.

    On each timer tick, each side sends CALL to the other's election port, where no slow disk or
    transfer delays it. The answer is PRESENT if both have the same leader, and otherwise ABSENT.
    """

    def __init__(self, state: PeerState, election: Election) -> None:
        self._state = state
        self._election = election
        self._called: dict[int, Called] = {}
        self._heard_ms = 0
        """When this learner had last received data from its leader, as of the last `tick`."""
        self._failures = 0
        """The number of consecutive roles that ended because another server did not answer."""

    @property
    def _timeout_ms(self) -> int:
        settings = self._state.settings
        doublings = min(max(0, self._failures - 1), DOUBLINGS)
        return min(settings.heartbeat_timeout_ms << doublings, settings.sync_ms)

    def role_over(self, role: Leader | Learner, *, silent: bool) -> None:
        """Reset the checks at the end of a role. Repeated failures lengthen the timeout, because
        the servers may merely be slow. A role that has worked, however briefly, ends the series.
        `silent`: the role's leader had stopped answering."""
        if (role.heartbeats if isinstance(role, Learner) else role.appointed) is not None:
            self._failures = 0
        elif silent or any(called.absent for called in self._called.values()):
            self._failures += 1
        self._called = {}

    def tick(self, role: Leader | Learner) -> None:
        """Send the liveness checks, and end `role` if they fail. Call this after `role.tick`."""
        if not self._state.settings.heartbeat_timeout_ms or role.over is not None:
            return
        for called in self._called.values():
            called.silence.tick(self._state.now_ms)
        if isinstance(role, Leader):
            self._call_voters(role)
        else:
            self._call_leader(role)

    def _rest(self) -> None:
        self._called, self._failures = {}, 0

    def _call(self, sid: int, leader: int, *, connected: bool = False) -> Called:
        state = self._state
        if self._election.identities.takes_calls(sid):
            state.out.append(SendDoubt(sid, Doubt(CALL, leader, int(connected), state.now_ms)))
        if sid not in self._called:
            settings = replace(state.settings, heartbeat_timeout_ms=self._timeout_ms)
            self._called[sid] = Called(Heartbeats(settings, state.now_ms), state.now_ms)
        return self._called[sid]

    # ---- a learner

    def _call_leader(self, role: Learner) -> None:
        state, stated, leader = self._state, self._election.identities, role.leader
        direct = role.relay is None and not (role.observer and state.settings.behind_master)
        # Others may have passed on the vote of a server that has vanished since.
        connects = role.phase is LearnerPhase.CONNECTING
        unheard = connects and leader not in stated.heard()
        if role.heartbeats is not None:
            self._rest()
        elif role.phase is LearnerPhase.CHOOSING or not direct:
            return
        elif stated.takes_calls(leader) or unheard:
            called = self._call(leader, leader, connected=role.conn is not None)
            if role.heard_ms > self._heard_ms:
                self._heard_ms = role.heard_ms
                called.present(state.now_ms)
            if called.absent:
                role.abandon(f"server {leader} does not lead this server")
        else:
            self._called = {}

    def silence(self) -> Heartbeats | None:
        """The timer of the leader's silence; None unless a liveness query to it has timed out."""
        for called in self._called.values():
            if called.silence.overdue(self._state.now_ms):
                return called.silence
        return None

    # ---- a leader

    def _call_voters(self, role: Leader) -> None:
        """As leader, query the voters (CALL). Step down if too many deny following this server."""
        state, stated, now_ms = self._state, self._election.identities, self._state.now_ms
        handlers = {handler.sid: handler for handler in role.handlers.values()}
        awaits_all = role.phase is LeaderPhase.DISCOVERY
        present = {state.sid}
        unsure: dict[int, bool] = {}  # by voter: whether it counts before its first answer
        for sid in sorted(self._election.electorate.voters - present):
            handler = handlers.get(sid)
            heartbeats = None if handler is None else handler.heartbeats
            expected = heartbeats is None and (handler is not None or awaits_all)
            theirs = stated.of(sid)
            if state.identity and theirs and state.identity.excludes(theirs):
                continue
            if heartbeats is not None and not heartbeats.overdue(now_ms):
                present.add(sid)
            elif stated.takes_calls(sid):
                unsure[sid] = expected
            elif expected and (handler is not None or sid in stated.heard()):
                present.add(sid)  # only initLimit and syncLimit apply to this voter
        if role.is_quorum(present) or role.broadcast.has_long_work():
            if role.phase is LeaderPhase.BROADCAST:
                self._rest()
            return
        absent = []
        for sid, expected in unsure.items():
            called = self._call(sid, state.sid)
            if called.silence.overdue(now_ms):
                continue
            if called.absent:
                absent.append(sid)
            elif called.answered or expected:
                present.add(sid)
        if absent and not role.is_quorum(present) and role.is_quorum(present.union(absent)):
            sids = ", ".join(map(str, absent))
            role.abandon(f"no quorum without the servers that do not follow this server: {sids}")

    # ---- messages

    def received(
        self, sid: int, doubt: Doubt, role: Leader | Learner | None, appointed: int | None
    ) -> None:
        """Answer a liveness check (CALL) of server `sid`, or record its answer. `appointed`: the
        successor that the last leader has named, if any."""
        state = self._state
        if doubt.kind == CALL:
            kind = self._answer(sid, doubt, role, appointed)
            if kind is not None and state.settings.heartbeat_timeout_ms:
                state.out.append(SendDoubt(sid, doubt._replace(kind=kind)))
        elif sid in self._called:
            self._called[sid].take(doubt, state.now_ms, self._timeout_ms // 2)

    def _answer(
        self, sid: int, call: Doubt, role: Leader | Learner | None, appointed: int | None
    ) -> int | None:
        """Answer a liveness query: PRESENT if this server has or expects the caller's leader,
        otherwise ABSENT. None (no answer) replaces ABSENT if it has no role and cannot vote."""
        election = self._election
        if isinstance(role, Leader):
            broken = call.epoch and sid in role.learners.departed  # only this end has got a reset
            return PRESENT if call.leader == self._state.sid and not broken else ABSENT
        if role is not None:
            return PRESENT if role.leader == call.leader else ABSENT
        if call.leader in (appointed, election.favorite):
            return PRESENT
        return ABSENT if election.can_vote else None


class Suspicion:
    """The protocol by which the voters agree that a leader is silent. Outputs go to `state.out`.

    A learner leaves before syncLimit only if a quorum does not hear the leader. Until then it keeps
    its role and repeats POLL to the voters. A voter answers SILENT if it does not hear that
    leader either, and OVER if it serves in a later epoch. A voter that learns of the end of its
    epoch sends OVER to all members, once. Only servers that run zkd get these messages.
    """

    def __init__(
        self,
        state: PeerState,
        election: Election,
        roll_call: RollCall,
        notify: Callable[[int], None],
    ) -> None:
        """`notify(sid)` sends `sid` this server's notification, which has its ensemble ID."""
        self._state = state
        self._election = election
        self._roll_call = roll_call
        self._notify = notify
        self._since_ms: int | None = None
        """When this server began to suspect its leader; None if it does not."""
        self._agreed: dict[int, int] = {}
        """The voters that do not hear the leader either, each with the time when it was asked."""
        self._announced = 0
        """The last epoch whose end this server has announced since it began to serve."""

    def begin(self) -> None:
        """Stop suspecting the previous leader, because this server now serves in a new role."""
        self._since_ms = None
        self._announced = 0

    def tick(self, role: Leader | Learner | None) -> None:
        """Ask the voters about a silent leader, or end the role of a leader that hears no quorum.
        Call this after `role.tick`."""
        state = self._state
        if isinstance(role, Leader) and role.over is None and role.broadcast.is_cut_off():
            self._end(role, state.sid, CUT_OFF)
        elif isinstance(role, Learner) and (silence := self._silence(role)) is not None:
            if self._since_ms is None:
                self._since_ms, self._agreed = state.now_ms, {}
                state.out.append(Suspected(role.leader, silence.silent_ms(state.now_ms)))
                self._introduce()
            self._send(
                self._election.electorate.voters,
                Doubt(POLL, role.leader, role.epoch, state.now_ms),
            )
        else:
            self._since_ms = None

    def _silence(self, role: Learner) -> Heartbeats | None:
        """The timer of the leader's silence; None unless the leader has missed its timeout."""
        if role.heartbeats is None:
            return self._roll_call.silence() if role.over is None else None
        return role.heartbeats if role.suspects() else None

    def _introduce(self) -> None:
        """Send this server's ensemble ID to the voters. Members that a reconfiguration has added
        without an election may not know each other's IDs."""
        if not is_new_epoch(self._state.last_seen.version):
            for sid in sorted(self._election.electorate.voters - {self._state.sid}):
                self._notify(sid)

    def received(self, sid: int, doubt: Doubt, role: Leader | Learner | None, serves: bool) -> None:
        """Handle a message of `sid` about a silent leader: a query (POLL), agreement (SILENT),
        or the end of the leader's epoch (OVER). `serves`: this server serves clients in `role`."""
        if not self._state.settings.heartbeat_timeout_ms or not self._runs_zkd(sid):
            return
        if doubt.kind == POLL:
            self._answer(sid, doubt, role, serves)
        elif sid not in self._election.electorate.voters:
            return
        elif doubt.kind == SILENT and isinstance(role, Learner) and role.epoch == doubt.epoch:
            self._count(sid, doubt.asked_ms, role)
        elif doubt.kind == OVER and not doubt.epoch:  # an answer: the voter serves
            if isinstance(role, Learner) and not role.epoch and self._silence(role) is not None:
                role.abandon(f"the leader is silent, and server {sid} serves")
        elif doubt.kind == OVER and role is not None and role.epoch == doubt.epoch:
            if serves or isinstance(role, Learner):
                self._end(role, doubt.leader, f"server {sid} reports the end of the leader's epoch")
        elif doubt.kind == OVER and role is None and self._state.current == doubt.epoch:
            self.announce(doubt.leader, doubt.epoch)

    def _answer(self, sid: int, doubt: Doubt, role: Leader | Learner | None, serves: bool) -> None:
        if role is None:
            agrees = self._election.misses(doubt.leader)
        elif isinstance(role, Learner) and self._silence(role) is not None:
            agrees = role.leader == doubt.leader or 0 < role.epoch == doubt.epoch
        else:
            agrees = False
        if agrees:
            self._send((sid,), Doubt(SILENT, doubt.leader, doubt.epoch, doubt.asked_ms))
        elif role is not None and serves and role.epoch > doubt.epoch:
            self._send((sid,), Doubt(OVER, doubt.leader, doubt.epoch, doubt.asked_ms))

    def _count(self, sid: int, asked_ms: int, role: Learner) -> None:
        """Record that voter `sid` does not hear the leader either, and end `role` once a quorum
        agrees. An answer is valid for one heartbeat timeout, or until the leader is heard again."""
        state, since_ms, silence = self._state, self._since_ms, self._silence(role)
        if since_ms is None or not since_ms <= asked_ms <= state.now_ms or silence is None:
            return
        self._agreed[sid] = asked_ms
        fresh_ms = state.now_ms - silence.timeout_ms
        agreed = {voter for voter, at_ms in self._agreed.items() if at_ms >= fresh_ms}
        if not role.observer:
            agreed.add(state.sid)
        if all(verifier.contains_quorum(agreed) for verifier in state.verifiers):
            self._end(role, role.leader, REASON)

    def _end(self, role: Leader | Learner, leader: int, reason: str) -> None:
        self.announce(leader, role.epoch)
        role.abandon(reason)

    def has_announced(self, epoch: int) -> bool:
        return epoch == self._announced

    def announce(self, leader: int, epoch: int) -> None:
        """Announce the end of `epoch` to all members (OVER), once. The message precedes this
        server's first vote, so that the others do not ignore that vote."""
        election = self._election
        if epoch not in (0, self._announced) and self._state.sid in election.electorate.voters:
            self._announced = epoch
            members = election.electorate.voters | frozenset(election.electorate.committed.servers)
            self._send(members, Doubt(OVER, leader, epoch, 0))

    def _send(self, sids: Iterable[int], doubt: Doubt) -> None:
        for sid in sorted(sids):
            if self._runs_zkd(sid):
                self._state.out.append(SendDoubt(sid, doubt))

    def _runs_zkd(self, sid: int) -> bool:
        """Whether server `sid` runs zkd and belongs to this server's ensemble."""
        own, theirs = self._state.identity, self._election.identities.of(sid)
        return own is not None and theirs is not None and not own.excludes(theirs)
