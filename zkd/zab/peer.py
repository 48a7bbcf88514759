"""The state machine of one member: it looks for a leader, leads or learns, and looks again.

    LOOKING -> LEADING | FOLLOWING | OBSERVING -> LOOKING

`step(input, now_ms)` is all a driver calls; it carries out the outputs in their order and hands in
what comes of them. Between two roles the server waits until its disk has answered everything: a
vote must name what the server really holds. What comes late for a role that has ended is ignored.

Reads no clock, no file, no socket and no chance. The driver's duties: docs/development/zab.md.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from zkd.base.jute.election import ABSENT, CALL, PRESENT
from zkd.base.jute.neighbors import Status
from zkd.config.servers import Membership
from zkd.zab import identities, invariants
from zkd.zab import inputs as i
from zkd.zab.electing import election as electing
from zkd.zab.electing.election import Election
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE, Decided
from zkd.zab.electing.lists import Served
from zkd.zab.electing.suspicion import Suspicion
from zkd.zab.electing.votes import Notification, ServerState, Vote
from zkd.zab.faults import DriverFault
from zkd.zab.history import LoggedHistory
from zkd.zab.leading import establish as leading
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.observer_master import ObserverMaster
from zkd.zab.leading.roll_call import RollCall
from zkd.zab.learning import catch_up as learning
from zkd.zab.learning import neighbors
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import (
    AnswerNeighbor,
    ConfigurationActivated,
    ConnectAll,
    Halt,
    HandOverRefused,
    Notify,
    Output,
    RoleChanged,
    Stranger,
    Warned,
)
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.state import DISK_STALLED, DiskWatch, PeerState

SPREAD = (0.6180339887, 0.4142135624)
"""Multiples of these, without their whole part, are spread evenly however many there are."""


RETIRES_EVERY_MS = 60_000
"""A leader that its own list does not name hands over no more often. Those who have not heard whom
it named may elect it again, or another one like it."""

ASKED_WITHIN_MS = 2000
"""An observer that has asked for the leader this recently is sent the result of an election."""


class QuorumPeer:
    def __init__(
        self,
        standing: StoredState,
        settings: ZabSettings,
        history: LoggedHistory,
        committed: Membership,
        last_seen: Membership | None = None,
        served: Sequence[Served] = (),
    ) -> None:
        """`committed`: what the files say. `served`: the lists of the last `SaveLists`."""
        state = self.state = PeerState(standing, settings, history, committed, last_seen, served)
        self.election = Election(
            standing.sid, committed, state.last_seen, settings.election, state.lists
        )
        self.role: Leader | Learner | None = None
        self.disk = DiskWatch()
        self._roll_call = RollCall(state, self.election)
        self._suspicion = Suspicion(state, self.election, self._roll_call, self._notify)
        self._lost: int | None = None
        """The leader of the last role, if this server has served under it or found it silent."""
        self._asked_ms: dict[int, int] = {}
        """When each observer has last asked for the leader."""
        self.halted: str | None = None
        self._appointed: Vote | None = None
        """The last leader has named the next one."""
        self._configured = self.state.configured
        self._established = False
        self._outvoted: Leader | None = None
        self._abstained = False
        """The present search began without a vote."""
        self._look_at_ms = 0
        self._pauses = 0
        self._retires_at_ms = 0
        """The earliest time to hand over because this server's own list does not name it."""

    # ---- seen from outside

    @property
    def server_state(self) -> ServerState:
        if isinstance(self.role, Learner):
            return self.role.role
        return ServerState.LEADING if self.role is not None else ServerState.LOOKING

    @property
    def serving(self) -> bool:
        role = self.role
        if isinstance(role, Leader):
            return role.phase is leading.LeaderPhase.BROADCAST
        return role is not None and role.phase is learning.LearnerPhase.BROADCAST

    @property
    def next_zxid(self) -> int | None:
        """What the next transaction gets; None unless this server leads and serves."""
        role = self.role
        if isinstance(role, Leader) and role.phase is leading.LeaderPhase.BROADCAST:
            return role.proposed + 1
        return None

    def has_synced(self, membership: Membership) -> bool:
        """Whether this server leads, and a quorum of the configuration is up to date: only then can
        a reconfiguration to it be proposed."""
        return isinstance(self.role, Leader) and self.role.has_synced(membership)

    @property
    def lease_ms(self) -> int | None:
        """Until when clients may be served without hearing of others again; None: not at all.

        A time of the driver's clock, in the past if nobody was heard of for too long.
        """
        return self.role.lease_ms() if self.role is not None and self.serving else None

    @property
    def deadline_ms(self) -> int | None:
        """When the next `Tick` is wanted at the latest; None: the regular one will do."""
        if self.role is None and not self.election.searching:
            return self._look_at_ms if self._look_at_ms > self.state.now_ms else None
        return self.election.deadline_ms

    # ---- steps

    def step(self, event: i.Input, now_ms: int) -> list[Output]:
        """What is to be done now. Time never goes back, whatever `now_ms` says."""
        if self.halted is not None:
            return []
        state = self.state
        state.now_ms = max(state.now_ms, now_ms)
        state.out = []
        before = invariants.seen(state)
        self._dispatch(event)
        self._turn()
        invariants.check(state, self.role, before)
        return state.out

    def _dispatch(self, event: i.Input) -> None:
        role, state = self.role, self.state
        if isinstance(event, i.Received):
            if role is not None:
                role.received(event.conn, event.packets)
        elif isinstance(event, i.Appended):
            state.appended(event.upto)
            if role is not None:
                role.appended()
        elif isinstance(event, i.Propose):
            self._leader().propose(event.txns)
        elif isinstance(event, i.Tick):
            if role is not None:
                role.tick()
                self._roll_call.tick(role)
            self._suspicion.tick(role)
            self._watch_disk()
            if isinstance(role, Leader) and role.retires and state.now_ms >= self._retires_at_ms:
                role.retire(self.election.round + 1, self.election.electorate.heirs())
            self._elect(self.election.tick(state.now_ms, event.delivered))
        elif isinstance(event, i.Notified):
            if role is None and self.disk.stalled:
                return  # an answer would name the role that this server has left
            self._notified(event.from_sid, event.notification)
        elif isinstance(event, i.Doubted):
            self._doubted(event)
        elif isinstance(event, i.Oracle):
            self._heard_oracle(event.said)
        elif isinstance(event, i.Configured):
            state.configure(event.committed, event.last_seen)
        elif isinstance(event, i.Disconnected):
            if isinstance(role, Leader):
                role.disconnected(event.conn)
            elif role is not None:
                role.disconnected(event.conn, event.reason)
        elif isinstance(event, i.Sync):
            self._sync(event)
        elif isinstance(event, i.ReportSessions):
            self._report(event.tag)
        elif isinstance(event, i.Receiving):
            if role is not None:
                role.receiving(event.conn)
        elif isinstance(event, i.HandOver):
            self._hand_over(event)
        elif isinstance(event, i.NeighborAsks):
            self._neighbor_asks(event)
        elif not self._dispatch_disk(event):
            self._dispatch_role(event)

    def _dispatch_disk(self, event: i.Input) -> bool:
        role, state = self.role, self.state
        if isinstance(event, i.EpochsSaved):
            state.epochs_saved(event.accepted, event.current)
            if role is not None:
                role.epochs_saved()
        elif isinstance(event, i.Truncated):
            state.truncated(event.zxid)
        elif isinstance(event, i.SnapshotReceived):
            state.snapshot_received(event.zxid)
            if isinstance(role, Learner):
                role.snapshot_received(event.zxid)
        elif isinstance(event, i.SnapshotInstalled):
            state.installed(event.zxid)
            if role is not None:
                role.epochs_saved()
        elif isinstance(event, i.SnapshotFailed):
            state.snapshot_received(None)
            if isinstance(role, Learner):
                role.snapshot_failed(event.reason)
        else:
            return False
        return True

    def _dispatch_role(self, event: i.Input) -> None:
        role = self.role
        if isinstance(role, Leader):
            if isinstance(event, i.Accepted):
                role.accepted(event.conn)
            elif isinstance(event, i.SnapshotStarted):
                role.snapshot_started(event.conn, event.zxid)
            elif isinstance(event, i.AllSent):
                role.sent(event.conn)
            elif isinstance(event, i.LearnerSync):
                role.learner_sync(event.conn)
            elif isinstance(event, i.Busy):
                role.busy(event.zxid)
            elif isinstance(event, i.RevalidateAnswer):
                role.revalidate_answer(event.conn, event.session, event.valid)
            elif isinstance(event, i.NeighborAnswered):
                role.probed(event.sid, event.status)
        elif isinstance(role, Learner):
            if isinstance(event, i.Connected):
                role.connected(event.conn)
            elif isinstance(event, i.ConnectFailed):
                role.connect_failed(event.reason)
            elif isinstance(event, i.Forward):
                role.forward(event.requests)
            elif isinstance(event, i.Revalidate):
                role.revalidate(event.session, event.timeout_ms)
            elif isinstance(event, i.NeighborAnswered):
                role.probed(event.sid, event.status)
                role.neighbor_said(event.sid, event.status, answered=True)
            elif role.master is not None:
                self._dispatch_master(role.master, event)
        elif isinstance(event, i.Forward | i.Revalidate):
            raise DriverFault("a request while this server looks for a leader")

    @staticmethod
    def _dispatch_master(master: ObserverMaster, event: i.Input) -> None:
        if isinstance(event, i.Accepted):
            master.accepted(event.conn)
        elif isinstance(event, i.SnapshotStarted):
            master.snapshot_started(event.conn, event.zxid)
        elif isinstance(event, i.AllSent):
            master.sent(event.conn)

    def _doubted(self, event: i.Doubted) -> None:
        if event.doubt.kind in (CALL, PRESENT, ABSENT):
            appointed = None if self._appointed is None else self._appointed.leader
            self._roll_call.received(event.from_sid, event.doubt, self.role, appointed)
        else:
            self._suspicion.received(event.from_sid, event.doubt, self.role, self.serving)

    def _neighbor_asks(self, event: i.NeighborAsks) -> None:
        role, own = self.role, Status(self.state.sid)
        if isinstance(role, Learner) and role.neighbors is not None:
            role.neighbor_said(event.status.sid, event.status, answered=False)
            if role.over is None:
                own = role.neighbors.status()
        elif role is None:
            own = neighbors.without_role(self.state, voter=not self.election.electorate.observes)
        self.state.out.append(AnswerNeighbor(event.tag, own))

    def _notified(self, sid: int, said: Notification) -> None:
        """Votes of another ensemble's servers are ignored, and so are votes for them."""
        state, election, own = self.state, self.election, self.state.identity
        if own is not None:
            strangers = election.hear_identity(sid, said, own)
            if sid in strangers:
                state.out.append(Stranger(sid, strangers[sid], own))
            if sid in strangers or said.leader in strangers:
                if said.state is ServerState.LOOKING:
                    self._notify(sid)
                return
        vote = self._own_appointment()  # a reconfiguration's has round 0, below every search
        if vote is not None and vote.round > 0 and election.has_left(sid, said, vote):
            self._appointed = None  # the disk took too long: the others elect a leader
        self._elect(election.received(sid, said, state.now_ms))
        if said.state is not ServerState.LOOKING:
            self._agree_among_learners()
        elif sid not in election.electorate.voters and election.takes_shortcuts(sid):
            self._asked_ms[sid] = state.now_ms

    def _own_appointment(self) -> Vote | None:
        """The vote by which this server leads as soon as its disk has answered."""
        vote = self._appointed
        return vote if vote is not None and vote.leader == self.state.sid else None

    def _notify(self, sid: int) -> None:
        self._elect(self.election.fle.answer_non_voter(sid))

    def _agree_among_learners(self) -> None:
        """Under a leader that knows no identities, take the best identity of its other learners.
        Learners that have a worse identity hear this one."""
        state, role, own = self.state, self.role, self.state.identity
        if own is None or not isinstance(role, Learner) or role.introduced or not self.serving:
            return
        others = self.election.identities.under(role.leader, own)
        # A settled ID that differs from this server's may come from a foreign volume.
        usable = [one for one in others.values() if not one.settled or own.id in ("", one.id)]
        best = identities.best((own, *usable))
        state.identify(best if best.id else best.named(state.new_id, settled=False))
        assert state.identity is not None
        for sid, theirs in others.items():
            if not theirs.settled and identities.rank(theirs) < identities.rank(state.identity):
                self._notify(sid)

    def abstains(self) -> bool:
        """Whether this server's data must not take part in an election."""
        state = self.state
        if state.identity is None:
            return False
        excluded = self.election.identities.exclude(state.identity, state.committed_verifier)
        return excluded or state.abstention.holds(state.now_ms)

    def _heard_oracle(self, said: str | None) -> None:
        self.state.oracle = said
        self.election.hear_oracle(said)
        if isinstance(self.role, Leader):
            self.role.heard_oracle()

    def _leader(self) -> Leader:
        if not isinstance(self.role, Leader):
            raise DriverFault("only a leader does that")
        return self.role

    def _sync(self, event: i.Sync) -> None:
        if isinstance(self.role, Leader):
            self.role.sync(event.tag)
        elif self.role is not None:
            self.role.sync(event.tag, event.data, event.authinfo)
        else:
            raise DriverFault("a sync while this server looks for a leader")

    def _report(self, tag: int) -> None:
        if isinstance(self.role, Leader):
            self.role.report(None, tag)
        elif self.role is not None:
            self.role.report(tag)
        else:
            raise DriverFault("a report while this server looks for a leader")

    def _hand_over(self, event: i.HandOver) -> None:
        role = self.role
        if not self.serving or role is None:
            self.state.out.append(HandOverRefused("this server is not part of a serving ensemble"))
        elif isinstance(role, Leader):
            heirs = self.election.electorate.heirs()
            role.hand_over(event.to, self.election.round + 1, stays=event.stays, heirs=heirs)
        else:
            role.hand_over(event.to)

    def _watch_disk(self) -> None:
        """Leave a role that the disk does not let this server fill."""
        state, role = self.state, self.role
        blocked = role.blocks_others() if isinstance(role, Leader) else role is None
        self.disk.tick(state, blocked=blocked and not state.settled)
        if self.disk.stalled and self._own_appointment() is not None:
            self._appointed = None  # no follower waits this long
        if not self.disk.stalled or role is None or role.over is not None:
            return
        if isinstance(role, Leader):
            role.step_back(DISK_STALLED, self.election.round + 1, self.election.electorate.heirs())
        else:
            role.step_back(DISK_STALLED)

    # ---- between roles

    def _turn(self) -> None:
        """Leave a role that is over; look for a leader when the disk has answered everything."""
        state, role = self.state, self.role
        if role is not None and role.over is not None:
            state.forget_unreceived()
        if self._configured != state.configured:
            self._configured = state.configured
            if self.election.configured(state.committed, state.last_seen, state.lists):
                state.out.append(ConfigurationActivated(state.committed, restart_election=True))
        if role is not None and role.over is not None:
            # Operators grep for "no more": docs/runbooks/leader-flapping.md.
            state.out.append(Warned(f"{self.server_state.name} no more: {role.over}", role.over))
            self.role = None
            silent = isinstance(role, Learner) and self._roll_call.silence() is not None
            self._roll_call.role_over(silent=silent)
            if isinstance(role, Learner):
                role.reports = role.master = None  # they refer to the role
            if isinstance(role, Leader) and role.halt is not None:
                self._outvoted = role
            elif role.halt is not None:
                self._halt(role.halt, log_is_good=False)
                return
            self._appointed = role.appointed
            leader = role.leader if isinstance(role, Learner) else state.sid
            self._lost = leader if self._established or silent else None
            if isinstance(role, Leader) and role.retires and role.appointed is not None:
                self._retires_at_ms = state.now_ms + RETIRES_EVERY_MS
            state.out.append(RoleChanged(ServerState.LOOKING))
            if isinstance(role, Learner) and role.observer and role.appointed is None:
                self._look_at_ms = state.now_ms + self._pause_ms()
        if self._outvoted is not None:
            self._leave_outvoted(self._outvoted)
            return
        idle = self.role is None and not self.election.searching
        if idle and state.settled and state.now_ms >= self._look_at_ms:
            self._look()
        elif self.election.searching and self.abstains() != self._abstained:
            self._search()
        if self.serving and not self._established:
            assert self.role is not None
            state.doubts = None
            state.abstention.end()
            self._suspicion.begin()
            self.election.fle.established(self.role.epoch)
            self._agree_among_learners()
        self._established = self.serving

    def _halt(self, reason: str, *, log_is_good: bool) -> None:
        self.halted = reason
        self.state.out.append(Halt(reason, log_is_good))

    def _leave_outvoted(self, role: Leader) -> None:
        """Drop what a quorum has refused, then halt. With that in its log this server would be
        ahead of every other leader, and be sent away where it is needed for a quorum."""
        state = self.state
        if not state.settled:
            return
        assert role.refused is not None
        assert role.halt is not None
        if state.positions.received >= role.refused > state.positions.committed:
            state.truncate(role.refused - 1)
        else:
            self._halt(role.halt, log_is_good=True)

    def _pause_ms(self) -> int:
        """Spread over the delay by the server's number and how often it has waited: observers that
        have lost one leader do not all come back at once."""
        self._pauses += 1
        share = (self.state.sid * SPREAD[0] + self._pauses * SPREAD[1]) % 1.0
        return int(self.state.settings.observer_delay_ms * share)

    def _look(self) -> None:
        state, vote = self.state, self._appointed
        self.disk.answered()
        if vote is not None:
            self._appointed = None
            if vote.leader == state.sid:
                role = ServerState.LEADING
            elif self.election.electorate.observes:
                role = ServerState.OBSERVING
            else:
                role = ServerState.FOLLOWING
            self.election.fle.settle(vote, role)
            self._decided(Decided(vote, role, frozenset()), appointed=True)
            return
        self._search()

    def _search(self) -> None:
        state = self.state
        self._abstained = self.abstains()
        own = (MUST_NOT_VOTE if self._abstained else state.last_zxid, state.current, state.now_ms)
        empty = state.identity is not None and state.current == 0
        self._elect(self.election.start(*own, candidate=state.sound, empty=empty, lost=self._lost))

    def _elect(self, outputs: Sequence[electing.Output]) -> None:
        out, state = self.state.out, self.state
        for output in outputs:
            if isinstance(output, Notify):
                identity = state.identity
                calls = identity is not None and state.settings.heartbeat_timeout_ms > 0
                said = dataclasses.replace(output.notification, identity=identity, roll_call=calls)
                out.append(Notify(output.to_sid, said))
            elif isinstance(output, ConnectAll):
                out.append(ConnectAll())
            elif isinstance(output, Decided):
                self._decided(output)
            elif isinstance(output, electing.NewerConfiguration):
                state.take_over(output.membership, output.lists)
                self._configured = state.configured
                out.append(ConfigurationActivated(output.membership, output.restart))
            elif isinstance(output, electing.SupersededLists):
                state.keep(output.lists)
                self._configured = state.configured
            elif isinstance(output, electing.SeenLooking):
                if isinstance(self.role, Leader):
                    self.role.seen_looking(output.sid, moved_on=output.moved_on)
            elif isinstance(output, electing.OtherList):
                out.append(Warned(_difference(output, state.sid)))
            elif isinstance(output, electing.Awaited):
                out.append(Warned(_missing(output)))
            elif isinstance(output, electing.UnusableConfiguration):
                out.append(Warned(f"server {output.from_sid}: {output.why}"))

    def _decided(self, decided: Decided, *, appointed: bool = False) -> None:
        state = self.state
        leader = decided.vote.leader
        state.out.append(RoleChanged(decided.state, leader))
        if decided.state is ServerState.LEADING:
            self.role = Leader(state, appointed=appointed)
        else:
            observer = decided.state is ServerState.OBSERVING
            line = self.election.electorate.line_of(leader)
            self.role = Learner(state, leader, observer=observer, line=line)
        asked, self._asked_ms = self._asked_ms, {}
        for sid, asked_ms in asked.items():
            if state.now_ms - asked_ms <= ASKED_WITHIN_MS:
                self._notify(sid)


def _missing(awaited: electing.Awaited) -> str:
    agreed, voters = (" ".join(map(str, sorted(one))) for one in (awaited.agreed, awaited.voters))
    return (
        f"servers {agreed} agree on a leader, but the last active member list had the servers "
        f"{voters}; a majority of these is also required before the configured list takes effect: "
        "start more of them"
    )


def _difference(other: electing.OtherList, sid: int) -> str:
    theirs, ours = (
        " ".join(f"{line.id}" for line in one.voters()) for one in (other.theirs, other.ours)
    )
    return (
        f"server {other.from_sid} requires a majority of the servers {theirs}, but this server "
        f"({sid}) requires a majority of {ours}: one of the two has an outdated member list or was "
        "not restarted after a change"
    )
