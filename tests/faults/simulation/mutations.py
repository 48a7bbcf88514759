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

from tests.faults.simulation import resumption_mutations
from tests.faults.zab.disk import Disk
from tests.faults.zab.node import Node
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.election import SILENT, Doubt
from zkd.base.jute.quorum import Kind, Packet
from zkd.config.servers import Membership
from zkd.zab import outputs as o
from zkd.zab import peer as peers
from zkd.zab import state as states
from zkd.zab.electing import election, electorate
from zkd.zab.electing.lists import established
from zkd.zab.electing.suspicion import Suspicion
from zkd.zab.faults import PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.leading import admission, establish
from zkd.zab.leading import leader as leading
from zkd.zab.leading.establish import Establishing, LeaderPhase
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.leading.sides import SideConnections
from zkd.zab.learning.catch_up import CatchUp, LearnerPhase
from zkd.zab.learning.learner import Learner
from zkd.zab.learning.neighbors import Neighbors
from zkd.zab.learning.reports import SessionReports
from zkd.zab.sessions.leases import NEVER, Leases
from zkd.zab.state import DiskWatch, PeerState

Patch = tuple[Any, str, Any]


def _acknowledge_before_sync() -> list[Patch]:
    take = CatchUp._take

    def acknowledging(self: Learner, txns: list[Txn], told: int) -> None:
        take(self, txns, told)
        received = self.state.positions.received
        if self.phase is LearnerPhase.BROADCAST and not self.observer and received > self.acked:
            assert self.conn is not None
            self.state.out.append(o.SendAcks(self.conn, self.acked + 1, received))
            self.acked = received

    return [(CatchUp, "_take", acknowledging)]


def _leader_acknowledges_before_sync() -> list[Patch]:
    propose = Leader.propose

    def proposing(self: Leader, txns: Sequence[Txn]) -> None:
        propose(self, txns)
        self._acks[self.state.sid] = self.proposed
        self._try_to_commit()

    return [(Leader, "propose", proposing)]


def _promise_before_sync() -> list[Patch]:
    leader_info = CatchUp._leader_info

    def promising(self: CatchUp, packet: Packet) -> None:
        leader_info(self, packet)
        if self.phase is LearnerPhase.PROMISING:
            self._acknowledge_epoch(self.state.current)

    return [(CatchUp, "_leader_info", promising)]


def _forget_the_promised_epoch() -> list[Patch]:
    """It is told, and written, and not there any more when the server comes back."""
    crash = Node.crash

    def crashing(self: Node) -> None:
        crash(self)
        self.disk.accepted = self.disk.current

    return [(Node, "crash", crashing)]


def _promise_twice() -> list[Patch]:
    acknowledge = CatchUp._acknowledge_epoch

    def acknowledging(self: CatchUp, current: int) -> None:
        acknowledge(self, self.state.current)

    return [(CatchUp, "_acknowledge_epoch", acknowledging)]


def _count_an_observer_in_a_quorum() -> list[Patch]:
    def count(self: Establishing, link: LearnerHandler) -> None:
        if link.sid is not None:
            self._track.acked |= {link.sid}

    def has_quorum(self: Establishing) -> bool:
        return 2 * len(self._track.acked) > len(self._track.voters)

    return [(Establishing, "_count", count), (Establishing, "_has_quorum", has_quorum)]


def _skip_trunc() -> list[Patch]:
    return [(CatchUp, "_truncate", lambda self, zxid: True)]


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
    return [(leading, "joint_point", lambda verifiers, acked: max(acked.values()))]


def _count_stale_acks() -> list[Patch]:
    def forget(self: Establishing, link: LearnerHandler) -> None:
        del self.handlers[link.conn]

    return [(Establishing, "_forget", forget)]


def _commit_before_uptodate() -> list[Patch]:
    take = CatchUp._take

    def taking(self: CatchUp, txns: list[Txn], told: int) -> None:
        take(self, txns, told)
        early = self.phase is not LearnerPhase.BROADCAST and self._snapshot is None
        if early and told > self.state.positions.committed:
            self.state.commit(min(told, self.state.positions.received))

    return [(CatchUp, "_take", taking)]


def _follow_a_leader_that_is_behind() -> list[Patch]:
    acknowledged = Establishing._epoch_acknowledged

    def acknowledging(self: Establishing, link: LearnerHandler, zxid: int, current: int) -> None:
        summary, self._summary = self._summary, (1 << 62, 0)
        try:
            acknowledged(self, link, zxid, current)
        finally:
            self._summary = summary

    return [
        (Establishing, "_epoch_acknowledged", acknowledging),
        (peers.QuorumPeer, "_look", _votes_of_nothing),
    ]


def _votes_of_nothing(self: peers.QuorumPeer) -> None:
    """As if the election compared no histories: what the check in discovery is for."""
    self._elect(self.election.start(0, 0, self.state.now_ms))


def _vote_for_what_is_not_durable() -> list[Patch]:
    return [(PeerState, "settled", property(lambda self: True))]


def _serve_before_the_quorum() -> list[Patch]:
    """The leader takes NEWLEADER for acknowledged when it is sent."""
    go_on = Establishing._go_on_from

    def going_on(self: Establishing, link: LearnerHandler, after: int) -> None:
        go_on(self, link, after)
        if link.phase is HandlerPhase.SYNC and self.phase is not LeaderPhase.BROADCAST:
            self._count(link)
            self._serve_if_quorum()

    return [(Establishing, "_go_on_from", going_on)]


def _answer_a_sync_at_once() -> list[Patch]:
    """Before what was told with it is delivered here."""

    def answer(self: Learner) -> None:
        while self._answered:
            told, (conn, tag) = self._answered.popleft()
            if conn is None:
                self.state.out.append(o.Synced(tag, told))

    return [(Learner, "_answer_syncs", answer)]


def _forward_out_of_order() -> list[Patch]:
    forward = Learner.forward

    def forwarding(self: Learner, requests: Sequence[Any]) -> None:
        forward(self, list(reversed(requests)))

    return [(Learner, "forward", forwarding)]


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


def _count_empty_voters() -> list[Patch]:
    return [
        (where, "awaited_voters", lambda verifiers, present, empty: frozenset())
        for where in (election, establish)
    ]


def _admit_strangers() -> list[Patch]:
    """In the election, at the leader and at the learner."""
    identified = CatchUp._identified

    def identifying(self: CatchUp, shared: int, data: bytes | None) -> None:
        with contextlib.suppress(PeerFault):
            identified(self, shared, data)

    return [
        (EnsembleIdentity, "excludes", lambda self, other: False),
        (admission, "check", lambda state, sid, theirs, named: None),
        (CatchUp, "_identified", identifying),
    ]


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
    confirm = Leader._confirm
    return [(Leader, "_confirm", lambda self, answered: confirm(self, NEVER))]


def _offer_no_side_connection() -> list[Patch]:
    """Reports and confirmations wait behind the data."""
    return [(SideConnections, "offer", lambda self, link: None)]


def _overlook_a_stalled_disk() -> list[Patch]:
    return [(DiskWatch, "tick", lambda self, state, blocked: None)]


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
            self.state.out.append(o.SendPackets(conn, ((Kind.SYNC, tag, None, None),)))
        ask(self, conn, tag)

    return [(SessionReports, "ask", asking)]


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
        _forward_out_of_order,
        _install_without_the_rows_above,
        _commit_a_reconfiguration_by_the_old_quorum,
        _activate_what_is_proposed,
        _lead_by_the_edited_list_alone,
        _forget_the_old_list_when_an_epoch_begins,
        _count_empty_voters,
        _admit_strangers,
        _settle_an_id_without_a_quorum,
        _put_nothing_aside,
        _ignore_the_floor,
        _serve_without_a_lease,
        _confirm_without_a_quorum,
        _offer_no_side_connection,
        _overlook_a_stalled_disk,
        _keep_a_second_stream,
        _confirm_at_the_relay,
        _never_suspect_the_leader,
        _agree_with_every_suspicion,
        *resumption_mutations.BREAKS,
    )
}


@contextlib.contextmanager
def mutated(name: str) -> Iterator[None]:
    """Broken in this one way as long as it lasts."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch("zkd.zab.invariants.check"))
        for where, what, other in MUTATIONS[name]():
            stack.enter_context(mock.patch.object(where, what, other))
        yield
