"""The roll call: signs of life between a leader and its learners while heartbeats are missing.

    a role that has no heartbeats from the servers that it waits for calls them with each tick

CALL goes over the election port, so it needs no quorum connection and waits behind no data. The
answer is PRESENT if the called server has the caller's leader, and ABSENT if it has not. A slow
disk or a long transfer does not delay it. Only servers that have announced the roll call in their
notifications are called.

No safety depends on any of this: a server may leave its role at any time.
The rules and their reasons: docs/development/zab.md, "The roll call".
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from zkd.base.jute.election import ABSENT, CALL, PRESENT, Doubt
from zkd.zab.electing.election import Election
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading import establish
from zkd.zab.leading.leader import Leader
from zkd.zab.learning import catch_up
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import SendDoubt
from zkd.zab.state import PeerState

DOUBLINGS: Final = 6
"""How often the least timeout doubles. syncLimit bounds it too."""


class Called:
    """What one server has answered in the present role."""

    def __init__(self, silence: Heartbeats, now_ms: int) -> None:
        self.silence = silence
        """Each answer is a heartbeat."""
        self.answered = False
        self.absent = False
        """It has answered ABSENT to the calls of half a timeout."""
        self._since_ms = now_ms
        """Answers to earlier calls are outdated."""
        self._absent_ms: int | None = None

    def present(self, now_ms: int) -> None:
        self.silence.heard(now_ms)
        self.answered, self.absent, self._absent_ms = True, False, None

    def take(self, answer: Doubt, now_ms: int, span_ms: int) -> None:
        """The times of the calls count, so the length of the line does not matter."""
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
    """This server's calls and answers; writes to `state.out`."""

    def __init__(self, state: PeerState, election: Election) -> None:
        self._state = state
        self._election = election
        self._called: dict[int, Called] = {}
        self._heard_ms = 0
        """The learner's `heard_ms` at the last tick."""
        self._failures = 0
        """How many roles in a row have ended with a server that was silent or absent."""

    @property
    def _timeout_ms(self) -> int:
        settings = self._state.settings
        doublings = min(max(0, self._failures - 1), DOUBLINGS)
        return min(settings.heartbeat_timeout_ms << doublings, settings.sync_ms)

    def role_over(self, *, silent: bool) -> None:
        """Servers that are given up again and again may be merely slow: they get more time.
        `silent`: the leader of the role was overdue."""
        if silent or any(one.absent for one in self._called.values()):
            self._failures += 1
        self._called = {}

    def tick(self, role: Leader | Learner) -> None:
        """Call this after the role's own tick. It may end the role."""
        if not self._state.settings.heartbeat_timeout_ms or role.over is not None:
            return
        for one in self._called.values():
            one.silence.tick(self._state.now_ms)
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
        state, claims, leader = self._state, self._election.identities, role.leader
        direct = role.relay is None and not (role.observer and state.settings.behind_master)
        # Others may have passed on the vote of a server that has vanished since.
        connects = role.phase is catch_up.LearnerPhase.CONNECTING
        unheard = connects and not claims.has_heard(frozenset((leader,)))
        if role.heartbeats is not None:
            self._rest()
        elif role.phase is catch_up.LearnerPhase.CHOOSING or not direct:
            return
        elif claims.takes_calls(leader) or unheard:
            called = self._call(leader, leader, connected=role.conn is not None)
            if role.heard_ms > self._heard_ms:
                self._heard_ms = role.heard_ms
                called.present(state.now_ms)
            if called.absent:
                role.abandon(f"server {leader} does not lead this server")
        else:
            self._called = {}

    def silence(self) -> Heartbeats | None:
        """For a learner: the measurement of its leader's answers, if they are overdue."""
        for one in self._called.values():
            if one.silence.overdue(self._state.now_ms):
                return one.silence
        return None

    # ---- a leader

    def _call_voters(self, role: Leader) -> None:
        """Leave if the voters that are present are no quorum, but those that answer are one."""
        state, claims, now_ms = self._state, self._election.identities, self._state.now_ms
        links = {link.sid: link for link in role.handlers.values()}
        awaits_all = role.phase is establish.LeaderPhase.DISCOVERY
        present = {state.sid}
        unsure: dict[int, bool] = {}  # whether each counts before its first answer
        for sid in sorted(self._election.electorate.voters - present):
            link = links.get(sid)
            heartbeats = None if link is None else link.heartbeats
            expected = heartbeats is None and (link is not None or awaits_all)
            theirs = claims.of(sid)
            if state.identity and theirs and state.identity.excludes(theirs):
                continue
            if heartbeats is not None and not heartbeats.overdue(now_ms):
                present.add(sid)
            elif claims.takes_calls(sid):
                unsure[sid] = expected
            elif expected and (link is not None or claims.has_heard(frozenset((sid,)))):
                present.add(sid)  # only the limits in ticks apply to it
        if role.is_quorum(present) or role.has_long_work():
            if role.phase is establish.LeaderPhase.BROADCAST:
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
        """Take CALL or an answer. `appointed`: the next leader, if the last one has named it."""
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
        """None: this server could not help to elect another leader."""
        election = self._election
        if isinstance(role, Leader):
            broken = call.epoch and sid in role.departed  # only this end has got a reset
            return PRESENT if call.leader == self._state.sid and not broken else ABSENT
        if role is not None:
            return PRESENT if role.leader == call.leader else ABSENT
        if call.leader in (appointed, election.favorite):
            return PRESENT
        return ABSENT if election.can_vote else None
