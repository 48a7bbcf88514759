"""The state machine of one member: it looks for a leader, leads or learns, and looks again.

    LOOKING -> LEADING | FOLLOWING | OBSERVING -> LOOKING

The driver calls only `step(input, now_ms)`. It carries out the outputs in their order, and passes
their results in as inputs. Between two roles the server waits until its disk has answered every
write, because a vote must name durable data. Late inputs for a role that has ended are ignored.

The driver's duties: docs/development/zab.md. Source: `QuorumPeer.java`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Final

from zkd.base.ensemble_identity import Extent
from zkd.base.jute.election import ABSENT, CALL, PRESENT
from zkd.base.jute.neighbors import Status
from zkd.base.jute.protocol import Op
from zkd.config.servers import Membership
from zkd.zab import identities, invariants
from zkd.zab import inputs as i
from zkd.zab.electing import election as electing
from zkd.zab.electing.election import Election
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE, Decided
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import Notification, ServerState, Vote, awaited_voters
from zkd.zab.failure_detection import RollCall, Suspicion
from zkd.zab.faults import DriverFault
from zkd.zab.history import LoggedHistory
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.leading.observer_master import ObserverMaster
from zkd.zab.learning.learner import Learner, LearnerPhase
from zkd.zab.learning.neighbors import NeighborFailures, without_role
from zkd.zab.outputs import (
    AnswerNeighbor,
    ConfigurationActivated,
    ConnectAll,
    Halt,
    HandOverRefused,
    Notify,
    Output,
    RoleChanged,
    RolledBack,
    Stranger,
    Warned,
)
from zkd.zab.progress import position
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.standing_aside import LATE, StandingAside
from zkd.zab.state import PeerState
from zkd.zab.waits import DISK_STALLED, Waits

SPREAD_BY_SID: Final = 0.6180339887
SPREAD_BY_PAUSE: Final = 0.4142135624
"""Irrational factors that give each observer a different pause before each election."""
RETIRES_EVERY_MS: Final = 60_000
"""The minimum interval in ms between handovers by a leader that is not in its own member list.
Servers that have missed the handover may elect that leader again."""
ASKED_WITHIN_MS: Final = 2000
"""When an election ends, observers that asked for the leader within this many ms get the result."""


class QuorumPeer:
    """The Zab core of one server."""

    def __init__(
        self,
        stored: StoredState,
        settings: ZabSettings,
        history: LoggedHistory,
        committed: Membership,
        last_seen: Membership | None = None,
        served: Sequence[Served] = (),
    ) -> None:
        """`committed`: the configuration in the files. `last_seen`: a stored configuration that is
        not committed yet. `served`: the stored member lists of recent leaders."""
        state = self.state = PeerState(stored, settings, history, committed, last_seen, served)
        self.election = Election(
            stored.sid, committed, state.last_seen, settings.election, state.lists
        )
        self.role: Leader | Learner | None = None
        """The active role; None while this server looks for a leader."""
        self.halted: str | None = None
        """Why the state machine has stopped and ignores all inputs; None while it runs."""
        self.extent: Extent | None = None
        """The size and the age of the tree, which the driver sets. Notifications state them."""
        self.waits = Waits(state)
        self.aside = StandingAside(state, self.waits)
        self._roll_call = RollCall(state, self.election)
        self._suspicion = Suspicion(state, self.election, self._roll_call, self._notify)
        self._neighbor_failures = NeighborFailures()
        self._configured = state.configured
        """The value of `state.configured` when the election was last given the configurations."""
        self._was_serving = False
        """This server was serving at the end of the last step."""
        self._has_served = False
        self._witnesses_until_ms: int | None = None
        """Until this time, the disk counts as old, because members that know may not be heard."""

        # Between two roles.
        self._lost_leader: int | None = None
        """The leader of the last role, if this server has served under it or found it silent."""
        self._appointed: Vote | None = None
        """The vote for the next leader, if the last leader has named one."""
        self._outvoted: Leader | None = None
        """The leader role that has ended because a quorum's tree differs from its tree, if any."""
        self._abstained = False
        """This server takes part in the present election without voting."""
        self._asked_ms: dict[int, int] = {}
        """When each observer has last asked for the leader."""
        self._search_at_ms = 0
        self._pauses = 0
        self._retires_at_ms = 0
        """The earliest time for the next handover by a leader that is not in its member list."""

    # ---- for the driver

    @property
    def server_state(self) -> ServerState:
        if isinstance(self.role, Learner):
            return self.role.role
        return ServerState.LEADING if self.role is not None else ServerState.LOOKING

    @property
    def serving(self) -> bool:
        role = self.role
        if isinstance(role, Leader):
            return role.phase is LeaderPhase.BROADCAST
        return role is not None and role.phase is LearnerPhase.BROADCAST

    @property
    def next_zxid(self) -> int | None:
        """The zxid for the next transaction; None unless this server leads and serves."""
        role = self.role
        if isinstance(role, Leader) and role.phase is LeaderPhase.BROADCAST:
            return role.broadcast.proposed + 1
        return None

    def has_synced(self, membership: Membership) -> bool:
        """Whether this server leads, and a quorum of `membership` is up to date. Only then may a
        reconfiguration to `membership` be proposed."""
        return isinstance(self.role, Leader) and self.role.has_synced(membership)

    def may_claim(self) -> bool:
        """Whether this server serves as a follower whose `Revalidate` may be a claim."""
        role = self.role
        return isinstance(role, Learner) and self.serving and role.serving().may_claim()

    @property
    def lease_ms(self) -> int | None:
        """The time until which clients may be served without hearing from other servers again. It
        may be in the past. None if this server does not serve."""
        return self.role.lease_ms() if self.role is not None and self.serving else None

    @property
    def deadline_ms(self) -> int | None:
        """The latest time for the next `Tick`; None if the regular ticks are enough."""
        if self.role is None and not self.election.searching:
            return self._search_at_ms if self._search_at_ms > self.state.now_ms else None
        return self.election.deadline_ms

    def abstains(self) -> bool:
        """Whether this server must not vote, because its data seems to be of another ensemble."""
        state = self.state
        if state.identity is None:
            return False
        excluded = self.election.identities.exclude(state.identity, state.committed_verifier)
        return excluded or state.abstention.holds(state.now_ms)

    def awaited_by_old_disk(self) -> frozenset[int]:
        """The absent voters without which this server does not vote, as its disk may be old."""
        state = self.state
        is_early = bool(state.marks) and state.now_ms < (self._witnesses_until_ms or 0)
        if self._has_served or not (state.rolled_back or is_early):
            return frozenset()
        present = self.election.identities.heard() | {state.sid}
        return awaited_voters(state.verifiers, present, {state.sid})

    def step(self, event: i.Input, now_ms: int) -> list[Output]:
        """Process one input, and return the outputs. A `now_ms` that runs backward is ignored."""
        if self.halted is not None:
            return []
        state = self.state
        state.now_ms = max(state.now_ms, now_ms)
        state.out = []
        accepted, current = state.accepted, state.current
        self._dispatch(event)
        self._change_role()
        invariants.check(state, self.role, accepted, current)
        return state.out

    # ---- inputs

    def _dispatch(self, event: i.Input) -> None:
        role = self.role
        if isinstance(event, i.Received):
            if role is not None:
                role.received(event.conn, event.packets)
        elif isinstance(event, i.Appended):
            self.state.positions.log(event.upto)
            if role is not None:
                role.appended()
        elif isinstance(event, i.Propose):
            if not isinstance(role, Leader):
                raise DriverFault("only a leader does that")
            role.propose(event.txns)
        elif isinstance(event, i.Tick):
            self._tick(event)
        elif isinstance(event, i.Notified):
            if role is not None or not self.waits.disk_stalled:  # it would name the former role
                self._notified(event.from_sid, event.notification)
        elif isinstance(event, i.Doubted):
            self._doubted(event)
        elif isinstance(event, i.TripArrived):
            self._trip_arrived(event)
        elif isinstance(event, i.Oracle):
            self.state.oracle = event.said
            self.election.hear_oracle(event.said)
            if isinstance(role, Leader):
                role.advance()
        elif isinstance(event, i.Receiving):
            if role is not None:
                role.receiving(event.conn)
        elif isinstance(event, i.HandOver):
            self._hand_over(event)
        elif isinstance(event, i.NeighborAsks):
            self._neighbor_asks(event)
        elif self._dispatch_disk(event):
            pass
        elif isinstance(role, Leader):
            self._dispatch_leader(role, event)
        elif role is not None:
            self._dispatch_learner(role, event)
        elif isinstance(event, i.Sync):
            raise DriverFault("a sync while this server looks for a leader")
        elif isinstance(event, i.ReportSessions):
            raise DriverFault("a report while this server looks for a leader")
        elif isinstance(event, i.Forward | i.Revalidate):
            raise DriverFault("a request while this server looks for a leader")

    def _dispatch_disk(self, event: i.Input) -> bool:
        """Handle an input that reports a disk operation's result; False for any other input."""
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

    def _dispatch_leader(self, leader: Leader, event: i.Input) -> None:
        if isinstance(event, i.Sync):
            leader.sync(None, event.tag)
        elif isinstance(event, i.LearnerSync):
            leader.sync(event.conn, Op.SYNC, event.note)
        elif isinstance(event, i.ReportSessions):
            leader.report(None, event.tag)
        elif isinstance(event, i.RevalidateAnswer):
            leader.revalidate_answer(event.conn, event.session, event.valid)
        elif isinstance(event, i.Busy):
            leader.broadcast.announce_long_work(event.zxid)
        elif isinstance(event, i.Accepted):
            leader.learners.accepted(event.conn)
        elif isinstance(event, i.SnapshotStarted):
            leader.snapshot_started(event.conn, event.zxid)
        elif isinstance(event, i.AllSent):
            leader.learners.all_sent(event.conn)
        elif isinstance(event, i.Disconnected):
            leader.learners.disconnected(event.conn)
        elif isinstance(event, i.NeighborAnswered):
            leader.probed(event.sid, event.status)

    def _dispatch_learner(self, learner: Learner, event: i.Input) -> None:
        if isinstance(event, i.Forward):
            learner.serving().forward(event.requests)
        elif isinstance(event, i.Sync):
            learner.serving().sync(event.tag, event.data, event.authinfo)
        elif isinstance(event, i.ReportSessions):
            learner.serving().reports.ask(None, event.tag)
        elif isinstance(event, i.Revalidate):
            learner.serving().revalidate(event.session, event.timeout_ms, event.claim_zxid)
        elif isinstance(event, i.Connected):
            learner.connected(event.conn)
        elif isinstance(event, i.ConnectFailed):
            learner.connect_failed(event.reason)
        elif isinstance(event, i.Disconnected):
            learner.disconnected(event.conn, event.reason)
        elif isinstance(event, i.NeighborAnswered):
            learner.neighbor_heard(event.sid, event.status, answered=True)
        elif learner.master is not None:
            self._dispatch_master(learner.master, event)

    def _dispatch_master(self, master: ObserverMaster, event: i.Input) -> None:
        if isinstance(event, i.Accepted):
            master.learners.accepted(event.conn)
        elif isinstance(event, i.SnapshotStarted):
            master.snapshot_started(event.conn, event.zxid)
        elif isinstance(event, i.AllSent):
            master.learners.all_sent(event.conn)

    def _tick(self, tick: i.Tick) -> None:
        role, election, now_ms = self.role, self.election, self.state.now_ms
        if role is not None:
            role.tick()
            self._roll_call.tick(role)
        self._suspicion.tick(role)
        self._watch_disk()
        if self.state.settings.measures_waits:
            sampled = self.waits.tick(role, tick, self.aside.led_ms)
            if sampled and isinstance(role, Leader):
                self.aside.tick(role)
        if isinstance(role, Leader) and role.retires and now_ms >= self._retires_at_ms:
            role.retire(election.round + 1, self._heirs(role))
        self._elect(election.tick(now_ms, tick.delivered))

    def _watch_disk(self) -> None:
        """End a role that this server cannot fill, because its disk has stalled."""
        state, role = self.state, self.role
        blocked = role.blocks_others() if isinstance(role, Leader) else role is None
        self.waits.time_disk(blocked=blocked and not state.settled)
        if not self.waits.disk_stalled:
            return
        if self._own_appointment() is not None:
            self._appointed = None  # no follower waits this long
        if role is None or role.over is not None:
            return
        if isinstance(role, Leader):
            role.step_back(DISK_STALLED, self.election.round + 1, self._heirs(role))
        else:
            role.leave(DISK_STALLED)

    def _trip_arrived(self, event: i.TripArrived) -> None:
        role = self.role
        if self.state.settings.measures_waits and event.from_sid in self.election.electorate.voters:
            quick = self.aside.received(event.from_sid, event.trip, role)
            if quick and isinstance(role, Leader):
                role.step_back(LATE, self.election.round + 1, self.election.electorate.heirs(quick))

    def _doubted(self, event: i.Doubted) -> None:
        role = self.role
        is_called = event.doubt.kind == CALL and self.state.settings.measures_waits
        if is_called and isinstance(role, Leader):
            self.aside.called(event.from_sid, event.doubt, role)
        if event.doubt.kind in (CALL, PRESENT, ABSENT):
            appointed = None if self._appointed is None else self._appointed.leader
            self._roll_call.received(event.from_sid, event.doubt, self.role, appointed)
        else:
            self._suspicion.received(event.from_sid, event.doubt, self.role, self.serving)

    def _neighbor_asks(self, event: i.NeighborAsks) -> None:
        role, own = self.role, Status(self.state.sid)
        if isinstance(role, Learner) and role.neighbors is not None:
            role.neighbor_heard(event.status.sid, event.status, answered=False)
            if role.over is None:
                own = role.neighbors.status()
        elif role is None:
            voter = not self.election.electorate.observes
            own = without_role(self.state.sid, self._neighbor_failures, voter=voter)
        self.state.out.append(AnswerNeighbor(event.tag, own))

    def _hand_over(self, event: i.HandOver) -> None:
        role = self.role
        if not self.serving or role is None:
            self.state.out.append(HandOverRefused("this server is not part of a serving ensemble"))
        elif isinstance(role, Leader):
            heirs = self._heirs(role)
            role.hand_over(event.to, self.election.round + 1, stays=event.stays, heirs=heirs)
        else:
            role.serving().ask_for_handover(event.to)

    def _heirs(self, leader: Leader) -> frozenset[int]:
        """The preferred successors: followers that may lead, and of those the healthy ones."""
        heirs = self.election.electorate.heirs(leader.learners.acks)
        fit = [one.sid for one in leader.handlers.values() if self.waits.is_fit(one)]
        return heirs.intersection(fit) or heirs

    # ---- notifications

    def _notified(self, sid: int, theirs: Notification) -> None:
        """Pass a notification to the election, unless it is from or for another ensemble."""
        state, election, own = self.state, self.election, self.state.identity
        if own is not None:
            strangers = election.hear_identity(sid, theirs, own)
            if sid in strangers:
                state.out.append(Stranger(sid, strangers[sid], own))
            if sid in strangers or theirs.leader in strangers:
                if theirs.state is ServerState.LOOKING:
                    self._notify(sid)
                return
            stated = theirs.identity
            if stated is not None and own.known in ("", stated.id) and not stated.disowns(own):
                self._check_disk(sid, theirs.mark, own.floor)
        vote = self._own_appointment()  # from a reconfiguration it has round 0, below any search
        if vote is not None and vote.round > 0 and election.has_left(sid, theirs, vote):
            self._appointed = None  # the disk took too long: the others elect a leader
        self._elect(election.received(sid, theirs, state.now_ms))
        if theirs.state is not ServerState.LOOKING:
            self._agree_among_learners()
        elif sid not in election.electorate.voters and election.takes_shortcuts(sid):
            self._asked_ms[sid] = state.now_ms

    def _check_disk(self, witness: int, mark: int, floor: int) -> None:
        """Withdraw this server's vote if its disk is behind the `mark` that `witness` has for it.
        `floor`: the epoch up to which a restore or a recovery has given up the history."""
        state = self.state
        if state.progress is None or state.progress.loss_accepted or state.rolled_back:
            return
        reached = position(max(state.current, floor), state.positions.received)
        if self._has_served or not (state.trusted and state.current) or reached >= mark:
            return
        state.keep_progress(state.marks, rolled_back=True)
        state.out.append(RolledBack(state.sid, reached, mark, witness))
        if self.role is not None:
            self.role.abandon("this server's data is older than what it has acknowledged")
        elif self.election.searching and self._withholds_vote() != self._abstained:
            self._search()

    def _own_appointment(self) -> Vote | None:
        """The vote by which the last leader has named this server its successor, if any."""
        vote = self._appointed
        return vote if vote is not None and vote.leader == self.state.sid else None

    def _notify(self, sid: int) -> None:
        """Send server `sid` this server's notification, which includes its ensemble identity."""
        self._elect(self.election.fle.answer_non_voter(sid))

    def _agree_among_learners(self) -> None:
        """If the leader sends no ensemble ID (as Apache ZooKeeper), agree on one with the other
        learners: adopt the best ID among them, and notify the learners that have a worse one."""
        state, role, own = self.state, self.role, self.state.identity
        if own is None or not isinstance(role, Learner):
            return
        if role.catch_up.identified or not self.serving:
            return
        others = self.election.identities.under(role.leader, own)
        # A settled ID that differs from this server's may come from a foreign volume.
        usable = [
            theirs for theirs in others.values() if not theirs.settled or own.id in ("", theirs.id)
        ]
        best = identities.best((own, *usable))
        state.identify(best if best.id else best.named(state.new_id, settled=False))
        assert state.identity is not None
        for sid, theirs in others.items():
            if not theirs.settled and identities.rank(theirs) < identities.rank(state.identity):
                self._notify(sid)

    def _elect(self, outputs: Sequence[electing.Output]) -> None:
        """Carry out the election's outputs, or translate them for the driver."""
        out, state = self.state.out, self.state
        for output in outputs:
            if isinstance(output, Notify):
                identity = state.identity
                calls = identity is not None and state.settings.heartbeat_timeout_ms > 0
                # The marks of a history that the others have left must not hinder their elections.
                mark = 0 if state.abstention.is_lasting else state.marks.get(output.to_sid, 0)
                founds = state.settings.election.founds
                own = dataclasses.replace(
                    output.notification,
                    identity=identity,
                    roll_call=calls,
                    mark=mark,
                    founds=founds,
                    extent=self.extent,
                )
                out.append(Notify(output.to_sid, own))
            elif isinstance(output, ConnectAll):
                out.append(output)
            elif isinstance(output, Decided):
                self._decided(output)
            elif isinstance(output, electing.NewerConfiguration):
                state.take_over(output.membership, output.lists)
                self._configured = state.configured
                out.append(ConfigurationActivated(output.membership))
            elif isinstance(output, electing.SupersededLists):
                state.keep(output.lists)
                self._configured = state.configured
            elif isinstance(output, electing.SeenLooking):
                if isinstance(self.role, Leader):
                    self.role.seen_looking(output.sid, moved_on=output.moved_on)
            elif isinstance(output, electing.OtherList):
                out.append(Warned(_other_list_warning(output, state.sid)))
            elif isinstance(output, electing.Awaited):
                out.append(Warned(_awaited_warning(output)))
            elif isinstance(output, electing.UnusableConfiguration):
                out.append(Warned(f"server {output.from_sid}: {output.why}"))

    # ---- from one role to the next

    def _change_role(self) -> None:
        """Leave a role that has ended, and find the next role once all disk writes are done."""
        state, role = self.state, self.role
        if role is not None and role.over is not None:
            state.forget_unreceived()
        if self._configured != state.configured:
            self._configured = state.configured
            if self.election.configured(state.committed, state.last_seen, state.lists):
                state.out.append(ConfigurationActivated(state.committed))
        if role is not None and role.over is not None:
            self._end_role(role, role.over)
            if self.halted is not None:
                return
        if self._outvoted is not None:
            self._leave_outvoted(self._outvoted)
            return
        if self.election.searching:
            if self._withholds_vote() != self._abstained:
                self._search()
        elif self.role is None and state.settled and state.now_ms >= self._search_at_ms:
            self._find_leader()
        serving = self.serving
        if serving and not self._was_serving:
            self._began_to_serve()
        self._was_serving = serving

    def _end_role(self, role: Leader | Learner, reason: str) -> None:
        state = self.state
        # Operators grep for "no more": docs/runbooks/leader-flapping.md.
        state.out.append(Warned(f"{self.server_state.name} no more: {reason}", reason))
        self.role = None
        silent = isinstance(role, Learner) and self._roll_call.silence() is not None
        self._roll_call.role_over(role, silent=silent)
        if state.settings.measures_waits:
            self.waits.role_over()
            deposed = self._suspicion.has_announced(role.epoch)
            self.aside.role_over(role, served=self._was_serving, deposed=deposed)
        if isinstance(role, Leader):
            leader = state.sid
            if reason == LATE:  # the end of its connections may be stuck behind their data
                self._suspicion.announce(leader, role.epoch)
            if role.halt is not None:
                self._outvoted = role
            if role.retires and role.appointed is not None:
                self._retires_at_ms = state.now_ms + RETIRES_EVERY_MS
        else:
            leader = role.leader
            if role.halt is not None:
                self._halt(role.halt, log_is_good=False)
                return
            if role.observer and role.appointed is None:
                self._search_at_ms = state.now_ms + self._observer_pause_ms()
        self._appointed = role.appointed
        self._lost_leader = leader if self._was_serving or silent else None
        state.out.append(RoleChanged(ServerState.LOOKING))

    def _halt(self, reason: str, *, log_is_good: bool) -> None:
        self.halted = reason
        self.state.out.append(Halt(reason, log_is_good))

    def _leave_outvoted(self, role: Leader) -> None:
        """Remove from the log the proposal whose tree digest a quorum has disputed, then halt. With
        that proposal, this former leader would be ahead of every later leader, and be refused."""
        state = self.state
        if not state.settled:
            return
        assert role.refused is not None
        assert role.halt is not None
        if state.positions.received >= role.refused > state.positions.committed:
            state.truncate(role.refused - 1)
        else:
            self._halt(role.halt, log_is_good=True)

    def _observer_pause_ms(self) -> int:
        """The time for which an observer waits before it looks for a new leader. It varies with the
        server ID and from call to call, so that the observers do not all return at once."""
        self._pauses += 1
        share = (self.state.sid * SPREAD_BY_SID + self._pauses * SPREAD_BY_PAUSE) % 1.0
        return int(self.state.settings.observer_delay_ms * share)

    def _find_leader(self) -> None:
        """Lead or follow as the last leader has directed; if it named no successor, elect one."""
        vote, self._appointed = self._appointed, None
        self.waits.disk_answered()
        if vote is None:
            self._search()
            return
        if vote.leader == self.state.sid:
            server_state = ServerState.LEADING
        elif self.election.electorate.observes:
            server_state = ServerState.OBSERVING
        else:
            server_state = ServerState.FOLLOWING
        self.election.fle.settle(vote, server_state)
        self._begin_role(vote.leader, server_state, appointed=True)

    def _withholds_vote(self) -> bool:
        return self.abstains() or bool(self.awaited_by_old_disk())

    def _search(self) -> None:
        state, fle = self.state, self.election.fle
        if self._witnesses_until_ms is None:
            self._witnesses_until_ms = state.now_ms + state.settings.election.witness_ms
        if self._abstained and fle.searching and state.progress is not None:
            # This server has ignored the votes of the others. A later round makes them vote again.
            fle.round = max(fle.round, self.election.identities.latest_round())
        self._abstained = self._withholds_vote()
        outputs = self.election.start(
            MUST_NOT_VOTE if self._abstained else state.last_zxid,
            state.current,
            state.now_ms,
            candidate=state.sound,
            empty=state.identity is not None and state.current == 0,
            rolled_back=state.rolled_back,
            lost=self._lost_leader,
            yields=self.aside.yields,
        )
        self._elect(outputs)
        # An observer may pause for seconds before it dials again.
        if self.awaited_by_old_disk() or self.election.awaited_observers():
            for sid in sorted(state.committed_verifier.observers - {state.sid}):
                self._notify(sid)

    def _decided(self, result: Decided) -> None:
        """Take the role that an election gives this server. With an old disk, search again instead
        if an awaited voter has left, and the leader may not know that it must wait."""
        state, stated, leader = self.state, self.election.identities, result.vote.leader
        if state.rolled_back and leader != state.sid and not stated.has_marks(leader):
            present = result.supporters | self.election.fle.reached
            if left := awaited_voters(state.verifiers, present, {state.sid}):
                stated.keep(stated.heard() - left)
                return
        self._begin_role(leader, result.state, appointed=False)

    def _begin_role(self, leader: int, server_state: ServerState, *, appointed: bool) -> None:
        state = self.state
        state.out.append(RoleChanged(server_state, leader))
        has_stood = self.aside.yields and self.election.fle.candidate and not appointed
        if has_stood or server_state is ServerState.LEADING:
            self.aside.stands()
        if server_state is ServerState.LEADING:
            self.role = Leader(state, appointed=appointed)
        else:
            observer = server_state is ServerState.OBSERVING
            failures, line = self._neighbor_failures, self.election.electorate.line_of(leader)
            self.role = Learner(state, failures, leader, observer=observer, line=line)
        asked, self._asked_ms = self._asked_ms, {}
        for sid, asked_ms in asked.items():
            if state.now_ms - asked_ms <= ASKED_WITHIN_MS:
                self._notify(sid)

    def _began_to_serve(self) -> None:
        assert self.role is not None
        self._has_served = True
        self.state.keep_progress(self.state.marks, rolled_back=False)
        self.state.doubts = None
        self.state.abstention.end()
        self.state.below_accepted.forget()
        self._suspicion.begin()
        self.aside.serves()
        self.election.fle.established(self.role.epoch)
        self._agree_among_learners()


def _awaited_warning(awaited: electing.Awaited) -> str:
    agreed = " ".join(map(str, sorted(awaited.agreed)))
    voters = " ".join(map(str, sorted(awaited.voters)))
    return (
        f"servers {agreed} agree on a leader, but the last active member list had the servers "
        f"{voters}; a majority of these is also required before the configured list takes effect: "
        "start more of them"
    )


def _other_list_warning(other: electing.OtherList, sid: int) -> str:
    theirs = " ".join([str(line.id) for line in other.theirs.voters()])
    ours = " ".join([str(line.id) for line in other.ours.voters()])
    return (
        f"server {other.from_sid} requires a majority of the servers {theirs}, but this server "
        f"({sid}) requires a majority of {ours}: one of the two has an outdated member list or was "
        "not restarted after a change"
    )
