"""The protocol broken on purpose, one thing at a time: the simulation must notice each.

The core's own assertions (`zkd/zab/invariants.py`) are off meanwhile: what is broken has to be
found from outside.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any
from unittest import mock

from tests.faults.zab.bodies import Body
from tests.faults.zab.disk import Disk
from tests.faults.zab.front_end import Connection, FrontEnd, Request
from tests.faults.zab.node import Node
from tests.faults.zab.stale_front_end import StaleFrontEnd
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.election import SILENT, Doubt
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind
from zkd.config.servers import Membership
from zkd.zab import outputs as o
from zkd.zab import state as states
from zkd.zab.electing import election, electorate
from zkd.zab.electing.lists import established
from zkd.zab.electing.origins import Origins
from zkd.zab.failure_detection import Suspicion
from zkd.zab.faults import PeerFault
from zkd.zab.identities import StatedIdentities
from zkd.zab.inputs import Txn
from zkd.zab.leading import broadcast, learners
from zkd.zab.leading.broadcast import Broadcast
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.leading.learners import Learners, PhaseQuorum
from zkd.zab.learning.catch_up import CatchUp
from zkd.zab.learning.following import Following
from zkd.zab.learning.freshness import Freshness
from zkd.zab.learning.learner import Learner, LearnerPhase
from zkd.zab.learning.neighbors import Neighbors
from zkd.zab.learning.reports import SessionReports
from zkd.zab.peer import QuorumPeer
from zkd.zab.quorum import verifier_of
from zkd.zab.sessions import leases, resumption
from zkd.zab.sessions.leases import NEVER, Leases
from zkd.zab.standing_aside import StandingAside
from zkd.zab.state import PeerState
from zkd.zab.waits import Waits

Patch = tuple[Any, str, Any]


def _acknowledge_before_sync() -> list[Patch]:
    take = Following.take

    def acknowledging(self: Following, txns: list[Txn], committed: int) -> None:
        take(self, txns, committed)
        received = self._state.positions.received
        if not self._observer and received > self.acked:
            self._state.out.append(o.SendAcks(self.upstream.conn, self.acked + 1, received))
            self.acked = received

    return [(Following, "take", acknowledging)]


def _leader_acknowledges_before_sync() -> list[Patch]:
    propose = Leader.propose

    def proposing(self: Leader, txns: Sequence[Txn]) -> None:
        propose(self, txns)
        self._acknowledge(self.state.sid, self.broadcast.proposed)

    return [(Leader, "propose", proposing)]


def _promise_before_sync() -> list[Patch]:
    leader_info = Learner._leader_info

    def promising(self: Learner, epoch: int) -> None:
        leader_info(self, epoch)
        if self.phase is LearnerPhase.PROMISING:
            self._acknowledge_epoch(self.state.current)

    return [(Learner, "_leader_info", promising)]


def _forget_the_promised_epoch() -> list[Patch]:
    """It is told, and written, and not there any more when the server comes back."""
    crash = Node.crash

    def crashing(self: Node) -> None:
        crash(self)
        self.disk.accepted = self.disk.current

    return [(Node, "crash", crashing)]


def _promise_twice() -> list[Patch]:
    acknowledge = Learner._acknowledge_epoch
    return [(Learner, "_acknowledge_epoch", lambda self, _: acknowledge(self, self.state.current))]


def _count_an_observer_in_a_quorum() -> list[Patch]:
    def count(self: PhaseQuorum, handler: LearnerHandler) -> None:
        if handler.sid is not None:
            self.tracker.acked |= {handler.sid}

    def is_complete(self: PhaseQuorum) -> bool:
        return 2 * len(self.tracker.acked) > len(self.tracker.voters)

    return [(PhaseQuorum, "count", count), (PhaseQuorum, "is_complete", is_complete)]


def _skip_trunc() -> list[Patch]:
    return [(CatchUp, "truncate", lambda self, zxid, epoch: None)]


def _commit_out_of_order() -> list[Patch]:
    """Followers get the last two of a run of proposals the other way round."""
    propose = Leader.propose

    def proposing(self: Leader, txns: Sequence[Txn]) -> None:
        propose(self, txns)
        if len(txns) > 1:
            out = self.state.out
            for at, output in enumerate(out):
                if isinstance(output, o.SendProposals):
                    *rest, (first, one), (second, other) = output.txns
                    swapped = [*rest, (first, other), (second, one)]
                    out[at] = o.SendProposals(output.conns, swapped)

    return [(Leader, "propose", proposing)]


def _commit_without_a_quorum() -> list[Patch]:
    """One ack is as good as any."""
    return [(broadcast, "joint_point", lambda verifiers, acked: max(acked.values()))]


def _count_stale_acks() -> list[Patch]:
    return [(Learners, "_forget", lambda self, handler: self.handlers.pop(handler.conn))]


def _commit_before_uptodate() -> list[Patch]:
    take = Learner._take

    def taking(self: Learner, txns: list[Txn], committed: int) -> None:
        take(self, txns, committed)
        early = self.following is None and self.catch_up.snapshot is None
        if early and committed > self.state.positions.committed:
            self.state.commit(min(committed, self.state.positions.received))

    return [(Learner, "_take", taking)]


def _follow_a_leader_that_is_behind() -> list[Patch]:
    return [
        (Leader, "_is_behind", lambda self, current, zxid: False),
        (QuorumPeer, "_find_leader", _votes_of_nothing),
    ]


def _votes_of_nothing(self: QuorumPeer) -> None:
    """As if the election compared no histories: what the check in discovery is for."""
    self._elect(self.election.start(0, 0, self.state.now_ms))


def _vote_for_what_is_not_durable() -> list[Patch]:
    return [(PeerState, "settled", property(lambda self: True))]


def _serve_before_the_quorum() -> list[Patch]:
    """The leader takes NEWLEADER for acknowledged when it is sent."""
    finish = Leader._finish_sync

    def finishing(self: Leader, handler: LearnerHandler, after: int) -> None:
        finish(self, handler, after)
        if handler.phase is HandlerPhase.SYNC and self.phase is not LeaderPhase.BROADCAST:
            self._quorum.count(handler)
            self.advance()

    return [(Leader, "_finish_sync", finishing)]


def _answer_a_sync_at_once() -> list[Patch]:
    """A learner answers before the commits that preceded the leader's answer are delivered."""

    def answer(self: Following) -> None:
        while self._answered:
            sync = self._answered.popleft()
            if sync.conn is None:
                self._state.out.append(o.Synced(sync.tag, sync.zxid))

    return [(Following, "_answer_syncs", answer)]


def _check_no_quorum() -> list[Patch]:
    """A leader answers every sync and every report as if a quorum had answered its check."""
    return [(Broadcast, "_quorum_answered", lambda self: NEVER)]


def _let_any_follower_vouch() -> list[Patch]:
    """Also one that is no quorum with the leader."""
    return [(Broadcast, "_vouches", lambda self, one: one.side is not None and not one.observer)]


def _let_an_observer_vouch() -> list[Patch]:
    """It counts as one more voter."""
    vouches = Broadcast._vouches

    def vouching(self: Broadcast, handler: LearnerHandler) -> bool:
        counts = handler.observer and len(self._state.committed_verifier.voters) <= 3
        return (counts and handler.side is not None) or vouches(self, handler)

    return [(Broadcast, "_vouches", vouching)]


def _vouch_by_the_next_configuration_alone() -> list[Patch]:
    def vouching(self: Broadcast, handler: LearnerHandler) -> bool:
        state = self._state
        is_quorum = verifier_of(state.last_seen).contains_quorum({state.sid, handler.sid})
        return is_quorum and handler.side is not None and not handler.observer

    return [(Broadcast, "_vouches", vouching)]


def _forward_out_of_order() -> list[Patch]:
    forward = Following.forward
    return [(Following, "forward", lambda self, requests: forward(self, requests[::-1]))]


def _install_without_the_rows_above() -> list[Patch]:
    """Of a snapshot and what follows it, the tree is installed first and alone."""
    carry_out = Disk.carry_out

    def carrying(self: Disk, order: Any) -> None:
        what = order.what
        if isinstance(what, o.InstallSnapshot):
            order.what = replace(what, txns=())
        carry_out(self, order)

    return [(Disk, "carry_out", carrying)]


def _commit_a_reconfiguration_by_the_old_quorum() -> list[Patch]:
    """The next configuration is not asked."""
    configure = PeerState.configure

    def configuring(self: PeerState, committed: Membership, last_seen: Membership | None) -> None:
        configure(self, committed, last_seen)
        self.verifiers = (self.committed_verifier,)

    return [(PeerState, "configure", configuring)]


def _activate_what_is_proposed() -> list[Patch]:
    """Servers use a configuration as soon as they have it in their logs."""
    see = PeerState.see

    def seeing(self: PeerState, membership: Membership) -> None:
        see(self, membership)
        if self.last_seen.version > self.committed.version:
            self.activate()

    return [(PeerState, "see", seeing)]


def _lead_by_the_edited_list_alone() -> list[Patch]:
    """What served last is not asked."""
    return [(where, "others", lambda verifiers, lists: ()) for where in (states, electorate)]


def _forget_the_old_list_when_an_epoch_begins() -> list[Patch]:
    """And not when it is established."""
    return [(states, "begun", established)]


def _count_old_disks() -> list[Patch]:
    return [
        (QuorumPeer, "_check_disk", lambda *_: None),
        (LearnerHandler, "check_disk", lambda *_: None),
    ]


def _mark_what_is_only_sent() -> list[Patch]:
    return [(LearnerHandler, "durable", lambda self: self.sent)]


def _count_empty_voters() -> list[Patch]:
    return [
        (where, "awaited_voters", lambda verifiers, present, empty: frozenset())
        for where in (election, learners)
    ]


def _admit_strangers() -> list[Patch]:
    """In the election, at the leader and at the learner."""
    identified = CatchUp.take_identity

    def identifying(self: CatchUp, shared: int, data: bytes | None) -> None:
        with contextlib.suppress(PeerFault):
            identified(self, shared, data)

    return [
        (EnsembleIdentity, "excludes", lambda self, other: False),
        (LearnerHandler, "check_identity", lambda self, sid, named: None),
        (CatchUp, "take_identity", identifying),
    ]


def _found_by_a_quorum() -> list[Patch]:
    """As release 1.3.0 does, two ticks after its start."""
    return [
        (election.Election, "awaited_to_found", lambda self: frozenset()),
        (election.Election, "observers_with_data", lambda self: frozenset()),
    ]


def _trust_data_without_an_id() -> list[Patch]:
    """As release 1.3.0 does, in the election and at the leader."""
    return [
        (Origins, "admits", lambda self, candidate: True),
        (Origins, "refuses_leader", lambda self, leader: False),
        (LearnerHandler, "has_foreign_data", property(lambda self: False)),
    ]


def _let_empty_voters_choose_an_ensemble() -> list[Patch]:
    """As release 1.3.0 does."""
    return [(StatedIdentities, "disowns", lambda self, candidate, voters: False)]


def _take_the_id_before_the_snapshot() -> list[Patch]:
    return [(CatchUp, "_is_foreign_to", lambda self, theirs: False)]


def _settle_an_id_without_a_quorum() -> list[Patch]:
    """The leader takes the ID that it proposes for settled."""
    identify = PeerState.identify

    def identifying(self: PeerState, identity: EnsembleIdentity) -> None:
        identify(self, identity.named(identity.id, settled=bool(identity.id)))

    return [(PeerState, "identify", identifying)]


def _put_nothing_aside() -> list[Patch]:
    return [(CatchUp, "_put_aside", lambda self, reason: None)]


def _ignore_the_floor() -> list[Patch]:
    """After a recovery or a restore the epochs continue from the data."""
    return [(PeerState, "highest_epoch", property(lambda self: self.accepted))]


def _serve_without_a_lease() -> list[Patch]:
    return [(Leases, "until", lambda self, key: NEVER)]


def _confirm_without_a_quorum() -> list[Patch]:
    """A leader that is cut off renews the leases."""
    confirm = Broadcast._confirm_reports
    return [(Broadcast, "_confirm_reports", lambda self, answered: confirm(self, NEVER))]


def _offer_no_side_connection() -> list[Patch]:
    """Reports and confirmations wait behind the data."""
    return [(LearnerHandler, "side_offer", lambda self: None)]


def _overlook_a_stalled_disk() -> list[Patch]:
    return [(Waits, "time_disk", lambda self, blocked: None)]


def _never_stand_aside() -> list[Patch]:
    return [
        (StandingAside, "tick", lambda self, role: None),
        (StandingAside, "called", lambda self, sid, call, role: None),
    ]


def _never_suspect_the_leader() -> list[Patch]:
    return [(Learner, "suspects", lambda self: False)]


def _agree_with_every_suspicion() -> list[Patch]:
    """A voter that hears the leader says that it does not."""

    def answer(self: Suspicion, sid: int, doubt: Doubt, role: object, serves: bool) -> None:
        self._send((sid,), doubt._replace(kind=SILENT))

    return [(Suspicion, "_answer", answer)]


def _keep_a_second_stream() -> list[Patch]:
    return [(Neighbors, "better", lambda self: None)]


def _confirm_at_the_relay() -> list[Patch]:
    """A relay that is cut off renews the leases of its observers."""
    ask = SessionReports.ask

    def asking(self: SessionReports, conn: int | None, tag: int) -> None:
        if conn is not None:
            self._state.out.append(o.SendPackets(conn, ((Kind.SYNC, tag, None, None),)))
        ask(self, conn, tag)

    return [(SessionReports, "ask", asking)]


# ---- the rules of docs/development/zab.md, "Connections through an election"


def _resume_without_a_barrier() -> list[Patch]:
    return [(FrontEnd, "_sync_for_barrier", FrontEnd._barrier)]


def _resume_without_a_revalidation() -> list[Patch]:
    """The old link stays the owner."""
    return [(resumption, "must_revalidate", lambda earlier_epoch, epoch: False)]


def _resend_without_a_fence() -> list[Patch]:
    """Also the writes of a local session, and behind an observer master."""
    return [(resumption, "is_fenced", lambda *epochs, local, relayed: True)]


def _resend_everything() -> list[Patch]:
    """The history answers nothing."""
    answered_by = FrontEnd._answered_by

    def answering(self: FrontEnd, connection: Connection, body: Body) -> Request | None:
        return None if connection.resuming else answered_by(self, connection, body)

    return [(FrontEnd, "_answered_by", answering)]


def _resend_nothing() -> list[Patch]:
    return [(FrontEnd, "_take_back", lambda self, connection: None)]


def _resume_without_a_presence_check() -> list[Patch]:
    return [(resumption, "is_present", lambda *times, retransmitting: True)]


def _assume_that_replies_arrive() -> list[Patch]:
    return [(resumption, "fresh_until", lambda heard_ms, timeout_ms: heard_ms + timeout_ms)]


def _confirm_without_resuming() -> list[Patch]:
    """A confirmation vouches for signs of life that reached no leader."""
    return [(FrontEnd, "_touch", lambda self, connection: None)]


def _attach_without_a_sync() -> list[Patch]:
    """The transactions of the session's earlier connection are still to come."""
    revalidated = FrontEnd.revalidated

    def granting(self: FrontEnd, session: int, *, valid: bool) -> None:
        connection = self._revalidating[session][0]
        revalidated(self, session, valid=valid)
        if not connection.granted:
            self._grant(connection)

    return [(FrontEnd, "_settle", lambda self, one: None), (FrontEnd, "revalidated", granting)]


def _reply_with_sessionmoved() -> list[Patch]:
    """As if the error were overlooked inside a multi."""
    return [(FrontEnd, "_has_moved", lambda self, body: False)]


def _keep_watches_over_a_snapshot() -> list[Patch]:
    return [(FrontEnd, "_needs_transactions", lambda self, one: one.writes_in_flight)]


def _keep_writes_over_a_snapshot() -> list[Patch]:
    return [
        (FrontEnd, "_needs_transactions", lambda self, one: bool(one.watches)),
        (FrontEnd, "_holds_reads", lambda self: False),
    ]


def _read_from_an_older_snapshot() -> list[Patch]:
    return [(FrontEnd, name, lambda self: False) for name in ("_holds_reads", "_has_gone_back")]


def _go_on_behind_a_lost_request() -> list[Patch]:
    """The request is answered with CONNECTIONLOSS, and the connection stays."""

    def answering(self: StaleFrontEnd, connection: Connection) -> None:
        while connection.requests:
            request = connection.requests.popleft()
            if request.op == Op.GET_DATA:
                self._reply(connection, request)
            elif connection.socket.unanswered:
                connection.socket.unanswered.popleft()

    return [(StaleFrontEnd, "_refuse", answering)]


def _spare_no_session() -> list[Patch]:
    return [(StaleFrontEnd, "_spare", lambda self, connection: None)]


def _take_any_mark_for_delivered() -> list[Patch]:
    """The age counts from the last packet of the leader."""
    return [(Freshness, "fresh_ms", lambda self, delivered: self.latest and self.latest.at_ms)]


def _reply_for_the_whole_lease() -> list[Patch]:
    return [(leases, "REPLY_SHARE", 1)]


def _commit_early_before_the_leaders_sync() -> list[Patch]:
    propose, commit_early = Leader.propose, Broadcast.commit_early

    def proposing(self: Leader, txns: Sequence[Txn]) -> None:
        propose(self, txns)
        positions = self.state.positions
        logged, positions.logged = positions.logged, positions.received
        commit_early(self.broadcast)
        positions.logged = logged

    return [(Leader, "propose", proposing), (Broadcast, "commit_early", lambda self: None)]


def _deliver_an_early_commit_before_sync() -> list[Patch]:
    """The follower's clients get the transactions that are on their way to its disk."""
    take = Following.take

    def taking(self: Following, txns: list[Txn], committed: int) -> None:
        take(self, txns, committed)
        positions = self._state.positions
        if positions.committed > positions.delivered:
            positions.delivered = positions.committed
            self._state.out.append(o.Committed(positions.committed))

    return [(Following, "take", taking)]


def _take_an_early_commit_for_a_real_one() -> list[Patch]:
    """The leader names each early commit in a COMMITPOINT, if the follower lags."""
    commit_early = Broadcast.commit_early

    def committing(self: Broadcast) -> None:
        commit_early(self)
        for handler in self._learners.forwarding(observers=False):
            handler.prove_commit(self._early.get(handler.sid, 0))

    return [(Broadcast, "commit_early", committing)]


def _send_no_commit_point() -> list[Patch]:
    return [(LearnerHandler, "prove_commit", lambda self, committed: None)]


def _commit_early_without_a_quorum() -> list[Patch]:
    commit_early = Broadcast.commit_early

    def committing(self: Broadcast) -> None:
        verifiers, self._state.verifiers = self._state.verifiers, ()
        commit_early(self)
        self._state.verifiers = verifiers

    return [(Broadcast, "commit_early", committing)]


def _forget_early_commits() -> list[Patch]:
    def settling(self: Broadcast, handler: LearnerHandler) -> bool:
        self._early.pop(handler.sid, None)
        return True

    return [(Broadcast, "settle_early_commits", settling)]


def _take_an_empty_log_for_all_that_was_delivered() -> list[Patch]:
    settle = Broadcast.settle_early_commits

    def settling(self: Broadcast, handler: LearnerHandler) -> bool:
        if not handler.last_zxid:
            self._early.pop(handler.sid, None)
        return settle(self, handler)

    return [(Broadcast, "settle_early_commits", settling)]


MUTATIONS: dict[str, Callable[[], list[Patch]]] = {
    make.__name__.lstrip("_").replace("_", " "): make
    for make in (
        _acknowledge_before_sync,
        _leader_acknowledges_before_sync,
        _promise_before_sync,
        _forget_the_promised_epoch,
        _promise_twice,
        _count_an_observer_in_a_quorum,
        _skip_trunc,
        _commit_out_of_order,
        _commit_without_a_quorum,
        _count_stale_acks,
        _commit_before_uptodate,
        _follow_a_leader_that_is_behind,
        _vote_for_what_is_not_durable,
        _serve_before_the_quorum,
        _answer_a_sync_at_once,
        _check_no_quorum,
        _let_any_follower_vouch,
        _let_an_observer_vouch,
        _vouch_by_the_next_configuration_alone,
        _forward_out_of_order,
        _install_without_the_rows_above,
        _commit_a_reconfiguration_by_the_old_quorum,
        _activate_what_is_proposed,
        _lead_by_the_edited_list_alone,
        _forget_the_old_list_when_an_epoch_begins,
        _count_empty_voters,
        _count_old_disks,
        _mark_what_is_only_sent,
        _admit_strangers,
        _found_by_a_quorum,
        _trust_data_without_an_id,
        _let_empty_voters_choose_an_ensemble,
        _take_the_id_before_the_snapshot,
        _settle_an_id_without_a_quorum,
        _put_nothing_aside,
        _ignore_the_floor,
        _serve_without_a_lease,
        _confirm_without_a_quorum,
        _offer_no_side_connection,
        _overlook_a_stalled_disk,
        _keep_a_second_stream,
        _confirm_at_the_relay,
        _never_stand_aside,
        _never_suspect_the_leader,
        _agree_with_every_suspicion,
        _go_on_behind_a_lost_request,
        _spare_no_session,
        _take_any_mark_for_delivered,
        _reply_for_the_whole_lease,
        _resume_without_a_barrier,
        _resume_without_a_revalidation,
        _resend_without_a_fence,
        _resend_everything,
        _resend_nothing,
        _resume_without_a_presence_check,
        _assume_that_replies_arrive,
        _confirm_without_resuming,
        _attach_without_a_sync,
        _reply_with_sessionmoved,
        _keep_watches_over_a_snapshot,
        _keep_writes_over_a_snapshot,
        _read_from_an_older_snapshot,
        _commit_early_before_the_leaders_sync,
        _deliver_an_early_commit_before_sync,
        _take_an_early_commit_for_a_real_one,
        _send_no_commit_point,
        _commit_early_without_a_quorum,
        _forget_early_commits,
        _take_an_empty_log_for_all_that_was_delivered,
    )
}


@contextlib.contextmanager
def recorded_lives() -> Iterator[None]:
    """Servers found an ensemble, judge IDs, check their quorum and take sessions over as release
    1.3.0 does. The seeds that tests name below STRANGERS were chosen with those rules, and one more
    message gives a seed another life."""
    patches = [
        *_found_by_a_quorum(),
        *_trust_data_without_an_id(),
        (EnsembleIdentity, "disowns", lambda self, other: False),
        (PeerState, "set_unanimous", lambda self, unanimous: None),
        (Broadcast, "_vouches", lambda self, handler: False),
        (Following, "may_claim", lambda self: False),
    ]
    with contextlib.ExitStack() as stack:
        for where, what, other in patches:
            stack.enter_context(mock.patch.object(where, what, other))
        yield


@contextlib.contextmanager
def mutated(name: str) -> Iterator[None]:
    """Broken in this one way as long as it lasts."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch("zkd.zab.invariants.check"))
        for where, what, other in MUTATIONS[name]():
            stack.enter_context(mock.patch.object(where, what, other))
        yield
