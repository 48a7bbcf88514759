"""The agreement of the voters that a leader is silent.

    a learner leaves before syncLimit only if a quorum of voters does not hear the leader

A learner whose heartbeats are overdue sends QUESTION to the voters with each tick, over the
election port, and keeps its role. Until heartbeats begin, the answers to the roll call
(`roll_call.py`) take their place; before LEADERINFO the learner's epoch is 0.
A voter answers SILENT if it does not hear that leader either, OVER if it serves in a later epoch,
and otherwise nothing. A voter that learns the end of its epoch repeats OVER to all members, once.
Only servers that have stated an identity get these messages.

No safety depends on any of this: a server may leave its role at any time.
The rules and their reasons: docs/development/zab.md, "A silent leader".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from zkd.base.jute.election import OVER, QUESTION, SILENT, Doubt
from zkd.zab.electing.election import Election
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.roll_call import RollCall
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import SendDoubt, Suspected
from zkd.zab.state import PeerState
from zkd.zab.zxid import is_new_epoch

REASON: Final = "a quorum of voters does not hear the leader"


class Suspicion:
    """This server's part in the agreement; writes to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        election: Election,
        roll_call: RollCall,
        notify: Callable[[int], None],
    ) -> None:
        """`notify` sends a server this server's notification, which states its identity."""
        self._state = state
        self._election = election
        self._roll_call = roll_call
        self._notify = notify
        self._since_ms: int | None = None
        """When this server began to suspect its leader; None if it does not."""
        self._agreed: dict[int, int] = {}
        """The voters that have answered SILENT, each with the time of the question."""
        self._announced = 0
        """The last epoch whose end this server has announced since it began to serve."""

    def begin(self) -> None:
        """This server serves in a new role."""
        self._since_ms = None
        self._announced = 0

    def tick(self, role: Leader | Learner | None) -> None:
        """Call this after the role's own tick."""
        state = self._state
        if isinstance(role, Leader) and role.over is None and role.is_cut_off():
            self._end(role, state.sid, "a quorum of voters has stopped sending heartbeats")
        elif isinstance(role, Learner) and (silence := self._silence(role)) is not None:
            if self._since_ms is None:
                self._since_ms, self._agreed = state.now_ms, {}
                state.out.append(Suspected(role.leader, silence.silent_ms(state.now_ms)))
                self._introduce()
            self._send(
                self._election.electorate.voters,
                Doubt(QUESTION, role.leader, role.epoch, state.now_ms),
            )
        else:
            self._since_ms = None

    def _silence(self, role: Learner) -> Heartbeats | None:
        """The measurement by which the leader is overdue; None if the leader is heard."""
        if role.heartbeats is None:
            return self._roll_call.silence() if role.over is None else None
        return role.heartbeats if role.suspects() else None

    def _introduce(self) -> None:
        """State this server's identity to the voters. A reconfiguration adds members without an
        election, so they may not know each other's identities."""
        if not is_new_epoch(self._state.last_seen.version):
            for sid in sorted(self._election.electorate.voters - {self._state.sid}):
                self._notify(sid)

    def received(self, sid: int, doubt: Doubt, role: Leader | Learner | None, serves: bool) -> None:
        """Take a message of another server. `serves`: this server serves in `role`."""
        if not self._state.settings.heartbeat_timeout_ms or not self._is_fellow(sid):
            return
        if doubt.kind == QUESTION:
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
            self._announce(doubt.leader, doubt.epoch)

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
        """An answer counts for one timeout, and only during the silence in which it was asked."""
        state, since_ms, silence = self._state, self._since_ms, self._silence(role)
        if since_ms is None or not since_ms <= asked_ms <= state.now_ms or silence is None:
            return
        self._agreed[sid] = asked_ms
        fresh_ms = state.now_ms - silence.timeout_ms
        agreed = {one for one, at_ms in self._agreed.items() if at_ms >= fresh_ms}
        if not role.observer:
            agreed.add(state.sid)
        if all(verifier.contains_quorum(agreed) for verifier in state.verifiers):
            self._end(role, role.leader, REASON)

    def _end(self, role: Leader | Learner, leader: int, reason: str) -> None:
        self._announce(leader, role.epoch)
        role.abandon(reason)

    def _announce(self, leader: int, epoch: int) -> None:
        """The others get OVER before this server's first vote, so they do not ignore the vote."""
        election = self._election
        if epoch not in (0, self._announced) and self._state.sid in election.electorate.voters:
            self._announced = epoch
            members = election.electorate.voters | frozenset(election.electorate.committed.servers)
            self._send(members, Doubt(OVER, leader, epoch, 0))

    def _send(self, sids: Iterable[int], doubt: Doubt) -> None:
        for sid in sorted(sids):
            if self._is_fellow(sid):
                self._state.out.append(SendDoubt(sid, doubt))

    def _is_fellow(self, sid: int) -> bool:
        """Whether this is another zkd server of the same ensemble."""
        own, theirs = self._state.identity, self._election.identities.of(sid)
        return own is not None and theirs is not None and not own.excludes(theirs)
