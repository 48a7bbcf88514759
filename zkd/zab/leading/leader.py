"""The leader's role: it establishes an epoch, synchronizes its learners and then serves.

    DISCOVERY -> PROMISING -> EPOCH_ACK -> ADOPTING -> SYNCHRONIZATION -> BROADCAST -> OVER

    LEADERINFO is sent only after acceptedEpoch is durable (PROMISING is over)
    a learner is synchronized only after currentEpoch is durable (ADOPTING is over)
    any learner can raise the epoch, but only voters count toward a quorum

The log of earlier epochs is sent as history, and a quorum of acks of NEWLEADER commits it. A
learner that connects later passes through the same handshake without waiting for others.

This file has every change of phase. The parts do the work, and never call the leader: `Learners`
(connections), `PhaseQuorum` (who has answered), `Broadcast` and `LeadershipTransfer`.

A packet that is invalid in its phase ends only its own connection. Unlike in Apache ZooKeeper, a
learner that connects again replaces its older connection, and learners before 3.4 are refused.
Source: `Leader.java`, `LearnerHandler.java`; docs/development/quorum-protocol.md 5, 6 and 8.
"""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Sequence
from typing import Final

from zkd.base.ensemble_identity import EPOCH_JUMP
from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, Status
from zkd.base.jute.quorum import (
    PROTOCOL_VERSION,
    Kind,
    LearnerInfo,
    Packet,
    name,
    read_differs,
    read_holders,
    read_int,
    read_long,
    read_request,
    read_revalidate,
    revalidated,
)
from zkd.config.servers import Membership
from zkd.zab import identities
from zkd.zab.electing.lists import used_until
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.leading.broadcast import Broadcast
from zkd.zab.leading.handover import LeadershipTransfer, is_electable
from zkd.zab.leading.key_holders import KeyUse
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.leading.learners import Disputes, Learners, PhaseQuorum
from zkd.zab.outputs import (
    HandOverAsked,
    HandOverRefused,
    LearnerRequest,
    QuorumWiped,
    RevalidateAsked,
    SendProposals,
    Serving,
)
from zkd.zab.quorum import verifier_of, voters_of
from zkd.zab.reconfiguration import is_participant, stays_leader
from zkd.zab.state import PeerState
from zkd.zab.zxid import counter_of, epoch_of, is_new_epoch, start_of, text


class LeaderPhase(enum.Enum):
    """The phases of a leader, in their order. The names appear in the log."""

    DISCOVERY = enum.auto()  # a quorum of FOLLOWERINFO is expected
    PROMISING = enum.auto()  # acceptedEpoch is being written
    EPOCH_ACK = enum.auto()  # a quorum of ACKEPOCH is expected
    ADOPTING = enum.auto()  # currentEpoch is being written
    SYNCHRONIZATION = enum.auto()  # a quorum of acks of NEWLEADER is expected
    BROADCAST = enum.auto()
    OVER = enum.auto()


_AWAITING_QUORUM: Final = (
    LeaderPhase.DISCOVERY,
    LeaderPhase.EPOCH_ACK,
    LeaderPhase.SYNCHRONIZATION,
)
_EPOCH_MAX: Final = 0x7FFFFFFF
APPOINTED_WAIT_MS: Final = 400
"""A leader appointed by a handover steps down if it has no quorum after this many ms and sees a
voter looking for a leader. Followers that know of the handover connect at once."""


class Leader:
    """This server's role as the leader of one epoch. Outputs go to `state.out`."""

    def __init__(self, state: PeerState, *, appointed: bool = False) -> None:
        """`appointed`: this server leads by a handover, and so waits less long for a quorum."""
        assert state.settled, "a leader knows what its log holds"
        self.state = state
        self.phase = LeaderPhase.DISCOVERY
        self.epoch = state.highest_epoch + 1
        self.history_end = state.positions.logged
        """The last zxid that was logged before this epoch."""
        self._history_epoch = state.current
        """The currentEpoch with which this server was elected."""

        learners = Learners(state)
        self.learners = learners
        self.handlers = learners.handlers
        self.broadcast = Broadcast(state, learners)
        self._quorum = PhaseQuorum(state, learners)
        self._disputes = Disputes()
        self._key_use = KeyUse(state, learners)
        self._transfer: LeadershipTransfer | None = None

        # The outcome, which `QuorumPeer` reads.
        self.over: str | None = None
        """The reason why the role has ended; None while it lasts."""
        self.halt: str | None = None
        """Why this server must discard its tree, if a quorum has a different tree."""
        self.refused: int | None = None
        """The zxid of the proposal whose tree digest a quorum has disputed, if any."""
        self.appointed: Vote | None = None
        """The vote for the successor that this server is to follow, if it has named one."""
        self.retires = False
        """This server's member list no longer allows it to lead, so it must find a successor."""
        self._step_back_reason: str | None = None
        """The reason why the role must end even if no successor is found."""

        settings = state.settings
        self._began_ms = state.now_ms
        hurried = appointed and settings.sync_ms < settings.init_ms
        self._deadline_ms = state.now_ms + (settings.sync_ms if hurried else settings.init_ms)
        self._deadline_key = "syncLimit" if hurried else "initLimit"
        self._epoch_wait_ms = APPOINTED_WAIT_MS if appointed else settings.epoch_wait_ms
        self._next_check_ms = 0
        self._moved_on: int | None = None
        """A voter that has left for a later election round, and may send no further votes."""
        self._ahead: set[int | None] = set()
        """The learners with a more recent or a foreign history, which cannot confirm the epoch."""
        self._last_invented_sid = 0
        self._adopted_id = False
        """This server lacked the ensemble's final ID when elected, and took it from a learner."""
        self.advance()

    @property
    def committed(self) -> int:
        """The last zxid that a quorum has acknowledged."""
        return self.broadcast.committed

    @property
    def pending_syncs(self) -> int:
        return len(self.broadcast.syncs) + sum(len(one.syncs) for one in self.handlers.values())

    @property
    def in_discovery(self) -> bool:
        """Whether no quorum has acknowledged the epoch yet."""
        return self.phase in (LeaderPhase.DISCOVERY, LeaderPhase.PROMISING, LeaderPhase.EPOCH_ACK)

    @property
    def rolled_back(self) -> set[int]:
        """The voters with old disks that have answered this leader before it served."""
        return self._quorum.rolled_back

    # ---- the phases

    def advance(self) -> None:
        """Enter the next phase if the present phase has its quorum."""
        state, phase = self.state, self.phase
        if phase not in _AWAITING_QUORUM or not self._quorum.is_complete() or self.awaited():
            return
        if phase is LeaderPhase.DISCOVERY:
            self.phase = LeaderPhase.PROMISING
            self._skip_forgotten_epochs()
            state.save_epochs(self.epoch, state.current)
        elif phase is LeaderPhase.EPOCH_ACK:
            self.phase = LeaderPhase.ADOPTING
            self._propose_identity()
            self._key_use.choose(founds=self._history_epoch == self.history_end == 0)
            state.begin_by(state.last_seen, self.epoch, used_until(state.lists, state.current))
            state.save_epochs(self.epoch, self.epoch)
        else:
            self._settle_identity()
            self._serve()

    def _skip_forgotten_epochs(self) -> None:
        """If a quorum has lost its data, choose an epoch above any that it can have used, as a
        restore does. Otherwise zxids would repeat, and clients that have seen them be refused."""
        own, wiped = self.state.identity, self._quorum.wiped_quorum()
        if wiped and own is not None and own.settled:
            self.epoch = min(self.epoch + EPOCH_JUMP, _EPOCH_MAX)
            self.state.out.append(QuorumWiped(wiped, self.history_end))

    def epochs_saved(self) -> None:
        """Enter the next phase if the new acceptedEpoch or currentEpoch is now durable."""
        if self.phase is LeaderPhase.PROMISING and self.state.accepted == self.epoch:
            self.broadcast.begin_epoch(self.epoch)
            self._await_quorum(LeaderPhase.EPOCH_ACK)
            for handler in self.learners.in_phase(HandlerPhase.EPOCH):
                handler.send_leader_info(self.epoch)
            self.advance()
        elif self.phase is LeaderPhase.ADOPTING and self.state.current == self.epoch:
            self._version_first_configuration()
            self._await_quorum(LeaderPhase.SYNCHRONIZATION)
            for handler in self.learners.in_phase(HandlerPhase.READY):
                self._synchronize(handler)
            self.advance()

    def _await_quorum(self, phase: LeaderPhase) -> None:
        self.phase = phase
        self._deadline_ms = self.state.now_ms + self.state.settings.init_ms
        self._deadline_key = "initLimit"
        self._quorum.restart()

    def _serve(self) -> None:
        """Commit the history, and with it any configuration that it proposes. Begin to serve."""
        state, synced = self.state, self.learners.in_phase(HandlerPhase.SYNCED)
        self.phase = LeaderPhase.BROADCAST
        self.broadcast.start()
        state.commit(self.history_end)
        if state.last_seen.version > state.committed.version:
            before = state.committed
            state.activate()
            if not stays_leader(state.sid, before, state.committed):
                for handler in synced:  # they learn that the history stands, and elect another
                    handler.send((Kind.UP_TO_DATE, -1, None, None))
                self._end("this server is not the leader in the new configuration")
                return
        state.serve_by(state.committed, self.epoch)
        self.retires = not is_electable(state, state.sid)
        self._key_use.review()
        state.out.append(Serving(ServerState.LEADING, self.epoch))
        self._next_check_ms = state.now_ms + state.settings.tick_ms
        for handler in synced:
            self._admit(handler)

    def _end(self, reason: str, *, dead: bool = False) -> None:
        self.over = reason
        self.phase = LeaderPhase.OVER
        self.learners.drop_all(reason, dead=dead)

    def abandon(self, reason: str) -> None:
        """End the role, because the followers have left or cannot be reached."""
        self._end(reason, dead=True)

    def awaited(self) -> frozenset[int]:
        """The absent voters to wait for, since they may have commits that present ones lost."""
        counts_logs = self.phase in (LeaderPhase.DISCOVERY, LeaderPhase.EPOCH_ACK)
        if not counts_logs or self.state.identity is None or self._history_epoch == 0:
            return frozenset()
        return self._quorum.awaited()

    def is_quorum(self, sids: set[int]) -> bool:
        """Whether these servers are a quorum of every configuration."""
        verifiers = self.learners.with_oracle(self.state.verifiers)
        return all(verifier.contains_quorum(sids) for verifier in verifiers)

    def _version_first_configuration(self) -> None:
        """Set the configuration's version to the start of this epoch, if it has no version yet or
        an operator has edited the member list. The learners receive it with NEWLEADER."""
        state, seen = self.state, self.state.last_seen
        is_new = seen.version == 0 or (state.edited and is_participant(state.sid, seen))
        if state.settings.reconfig_enabled and state.committed.version == seen.version and is_new:
            versioned = dataclasses.replace(seen, version=start_of(self.epoch))
            state.configure(state.committed, versioned)

    def _propose_identity(self) -> None:
        """Propose an ensemble ID for this epoch, unless the ID is final. Creates one if needed."""
        state, own = self.state, self.state.identity
        if own is not None and not own.settled:
            own = dataclasses.replace(own, floor=min(own.floor, self.epoch - 1))
            state.identify(own.named(own.id or state.new_id, settled=False, epoch=self.epoch))

    def _settle_identity(self) -> None:
        """Make the ensemble ID permanent once a quorum stores it, or a learner has it as such. It
        is unanimous from when all voters store it until a follower without IDs is synchronized."""
        state, before = self.state, self.state.identity
        if before is None:
            return
        stored, known, is_mixed = {state.sid}, False, False
        for handler in self.handlers.values():
            if handler.phase not in (HandlerPhase.SYNCED, HandlerPhase.LIVE) or handler.sid is None:
                continue
            if handler.identity is None:
                is_mixed = is_mixed or not handler.observer
            else:
                stored.add(handler.sid)
                known = known or handler.identity.settled
        unanimous = not is_mixed and (before.unanimous or stored >= voters_of(state.verifiers))
        if before.settled:
            state.set_unanimous(unanimous)
        elif known or all(verifier.contains_quorum(stored) for verifier in state.verifiers):
            final = before.named(before.id, settled=True)
            state.identify(dataclasses.replace(final, unanimous=unanimous))
        if state.identity is not before:
            self.learners.announce_identity()

    # ---- packets

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        broadcast = self.broadcast
        if self.learners.received_on_side(conn, packets, self.report):
            broadcast.ask_quorum()
            return
        handler = self.handlers.get(conn)
        if handler is None:
            return
        try:
            for packet in packets:
                if handler.phase is HandlerPhase.LIVE:
                    self._live_packet(handler, packet)
                else:
                    self._handshake_packet(handler, packet)
                if self.over is not None or conn not in self.handlers:
                    return
        except (PeerFault, Malformed) as fault:
            self.learners.drop(handler, str(fault))
            return
        now_ms = self.state.now_ms
        due_ms = now_ms + self.state.settings.sync_ms
        handler.synced_ms = max(handler.synced_ms, due_ms)
        if handler.phase is HandlerPhase.LIVE:
            handler.heard_ms, handler.reply_ms = now_ms, due_ms
            if handler.heartbeats is not None:
                handler.heartbeats.heard(now_ms)
            broadcast.beat_if_due()
            sid = handler.sid
            if sid is not None and not handler.observer:
                self._acknowledge(sid, handler.acked)

    def receiving(self, conn: int) -> None:
        """Extend the deadlines for the learner at `conn`, because its transfer makes progress."""
        handler = self.handlers.get(conn)
        if handler is None:
            return
        if handler.has_read_up_to_date:
            self.received(conn, ())
        elif handler.phase is HandlerPhase.LIVE:
            handler.extend_catch_up()
        elif handler.extend_sync() and not handler.observer:
            self._deadline_ms = self.state.now_ms + self.state.settings.init_ms

    def _handshake_packet(self, handler: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        phase = handler.phase
        is_old_ack = kind == Kind.ACK and epoch_of(zxid) < self.epoch and not is_new_epoch(zxid)
        if phase is HandlerPhase.INFO and kind in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO):
            self._learner_info(handler, kind, epoch_of(zxid), LearnerInfo.read(data))
        elif phase is HandlerPhase.ACK_EPOCH and kind == Kind.ACK_EPOCH:
            self._epoch_acknowledged(handler, zxid, read_int(data, "ACKEPOCH"))
        elif phase in (HandlerPhase.SYNC, HandlerPhase.SYNCED) and is_old_ack:
            pass  # Apache's follower acknowledges old proposals around NEWLEADER (ZOOKEEPER-4685)
        elif phase is HandlerPhase.SYNC and kind == Kind.ACK:
            self._new_leader_acknowledged(handler, zxid)
        else:
            raise PeerFault(f"{name(kind)} in phase {phase.name}")

    def _live_packet(self, handler: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, authinfo = packet
        handler.has_read_up_to_date = True
        if kind == Kind.ACK:
            if not handler.observer and counter_of(zxid):
                handler.acknowledged(zxid, self.broadcast.committed)
        elif kind == Kind.REQUEST:
            session, cxid, op, body = read_request(data)
            assert handler.sid is not None, "a learner introduces itself first"
            request = LearnerRequest(handler.conn, handler.sid, session, cxid, op, body, authinfo)
            self.state.out.append(request)
        elif kind == Kind.PING:
            self.learners.touch_sessions(handler, data)
            handler.ping_answered()
            self.broadcast.ask_quorum()
        elif kind == Kind.REVALIDATE:
            self.state.out.append(RevalidateAsked(handler.conn, *read_revalidate(data), zxid))
        elif kind == Kind.HAND_OVER and data is not None:  # an operator's request at that learner
            self.state.out.append(HandOverAsked(read_long(data, "HANDOVER") or None))
        elif kind == Kind.HAND_OVER:
            if self._transfer is not None:
                self._appoint(self._transfer.answered(handler))
        elif kind == Kind.REACH:
            if self._transfer is not None:
                self._appoint(self._transfer.reached(handler.sid, zxid))
        elif kind == Kind.KEY_HOLDERS:
            handler.key_holders = read_holders(data)
            self._key_use.review()
        elif kind == Kind.DIFFERS:
            self._tree_differs(handler, zxid, read_differs(data))
        else:
            handler.warn(f"{name(kind)} is ignored")

    # ---- a learner's discovery

    def _learner_info(
        self, handler: LearnerHandler, kind: int, accepted: int, info: LearnerInfo
    ) -> None:
        """Handle FOLLOWERINFO or OBSERVERINFO. `accepted`: the learner's acceptedEpoch."""
        state = self.state
        _check_learner_info(state, info)
        sid = info.sid
        if sid is None or sid < 0:  # any number of observers may come without a server ID
            self._last_invented_sid -= 1
            sid = self._last_invented_sid
        handler.take_identity(sid, info.identity, named=not self.in_discovery)
        own, theirs = state.identity, handler.identity
        may_adopt = self.in_discovery and kind == Kind.FOLLOWER_INFO
        if own is not None and theirs is not None and may_adopt:
            self._adopted_id = self._adopted_id or (theirs.settled and theirs.id != own.id)
            state.identify(identities.best((own, theirs)))
        self.learners.reconnected(sid, dead=True)
        handler.sid = sid
        handler.observer = kind == Kind.OBSERVER_INFO
        handler.empty = accepted == 0
        handler.enter(HandlerPhase.EPOCH)
        if self.phase is LeaderPhase.DISCOVERY:
            if accepted >= _EPOCH_MAX:
                raise PeerFault(f"accepted epoch {accepted} leaves no higher epoch for a leader")
            self.epoch = max(self.epoch, accepted + 1)
            self._quorum.count(handler)
            self.advance()
        elif self.phase is not LeaderPhase.PROMISING:
            handler.send_leader_info(self.epoch)

    def _epoch_acknowledged(self, handler: LearnerHandler, zxid: int, current: int) -> None:
        """Handle ACKEPOCH. `current`: the learner's currentEpoch, or -1 if it had already accepted
        this epoch. `zxid` is -1 if the learner cannot trust its log."""
        handler.last_zxid = zxid
        handler.empty = handler.empty or current == 0
        handler.check_disk(current)
        if handler.has_foreign_data:  # its log proves nothing, and it waits for a snapshot
            self._ahead.add(handler.sid)
        elif self.phase is LeaderPhase.EPOCH_ACK and current != -1:
            if self._is_behind(current, zxid):
                if self.rolled_back or any(other.empty for other in self.handlers.values()):
                    voter = "a rolled-back" if self.rolled_back else "an empty"
                    self._end(f"server {handler.sid} is ahead, and {voter} server has voted")
                    return
                self._ahead.add(handler.sid)
                if not self.is_quorum(set(voters_of(self.state.verifiers) - self._ahead)):
                    self._end(f"server {handler.sid} is ahead, and no quorum can follow")
                    return
                raise PeerFault(
                    f"follower is ahead of the leader: epoch {current}, {text(zxid)} against"
                    f" epoch {self._history_epoch}, {text(self.history_end)}"
                )
            if zxid != -1:
                self._quorum.count(handler)
        handler.enter(HandlerPhase.READY)
        if self.phase in (LeaderPhase.SYNCHRONIZATION, LeaderPhase.BROADCAST):
            self._synchronize(handler)
        else:
            self.advance()

    def _is_behind(self, current: int, zxid: int) -> bool:
        """Whether a learner with this currentEpoch and last zxid has a more recent history."""
        return (current, zxid) > (self._history_epoch, self.history_end)

    # ---- a learner's synchronization

    def _readable_end(self) -> int:
        """The last zxid that may be read from the log to synchronize a learner."""
        serves = self.phase is LeaderPhase.BROADCAST
        return self.state.positions.stored if serves else self.history_end

    def _synchronize(self, handler: LearnerHandler) -> None:
        broadcast = self.broadcast
        try:
            if handler.sid is not None and self._disputes.is_open(handler.sid, broadcast.committed):
                raise PeerFault(
                    "its tree differs, and no quorum has confirmed which tree is correct"
                )
            if not broadcast.settle_early_commits(handler):
                raise PeerFault("it may have delivered what this leader has not committed yet")
            committed = broadcast.committed
            # The learner may have delivered a commit that this server's disk has not written yet.
            end = self.history_end if is_new_epoch(committed) else committed
            processed = committed if self.phase is LeaderPhase.BROADCAST else end
            decision = handler.choose_sync(broadcast.history(), end, processed)
            handler.check_identity(handler.sid or 0, named=True)
            if handler.observer:
                self.learners.check_throttle(decision.transfer)
        except PeerFault as fault:
            self.learners.drop(handler, str(fault))
            return
        handler.begin_sync(decision)
        if decision.kind != Kind.SNAP:
            self._finish_sync(handler, decision.after)

    def snapshot_started(self, conn: int, zxid: int) -> None:
        handler = self.handlers.get(conn)
        if handler is None:
            return
        if handler.phase is not HandlerPhase.SNAPSHOT:
            raise DriverFault("a snapshot that nobody asked for")
        if zxid > self._readable_end():
            raise DriverFault(f"the snapshot is at {text(zxid)}, which is not delivered")
        self._finish_sync(handler, zxid)

    def _finish_sync(self, handler: LearnerHandler, after: int) -> None:
        """Send the history above `after`, NEWLEADER, and the proposals that are not committed."""
        broadcast = self.broadcast
        unlogged: list[Txn] = []
        outstanding: list[Txn] = []
        for zxid, body in broadcast.bodies.items():
            if zxid > after:
                (unlogged if zxid <= broadcast.committed else outstanding).append((zxid, body))
        handler.send_history(after, self._readable_end(), unlogged)
        unshared = identities.ADOPTED_ID if self._adopted_id else identities.NO_SHARED_ZXID
        handler.send_new_leader(self.epoch, broadcast.history(), unshared)
        self._key_use.review()
        # Apache's leader sends these before NEWLEADER, but a learner of 3.8.0 fails if the COMMIT
        # of such a proposal precedes UPTODATE (ZOOKEEPER-4394). They belong to this epoch, so the
        # ACK of NEWLEADER does not cover them.
        if outstanding and not handler.observer:
            self.state.out.append(SendProposals((handler.conn,), outstanding))
            handler.proposed(broadcast.proposed)

    def _new_leader_acknowledged(self, handler: LearnerHandler, zxid: int) -> None:
        handler.new_leader_acknowledged(self.broadcast.committed)
        if self.phase is LeaderPhase.BROADCAST:
            self._settle_identity()
            self._key_use.review()
            self._admit(handler)
        elif zxid != start_of(self.epoch):
            handler.warn(f"NEWLEADER was acknowledged with {text(zxid)}: not counted")
        else:
            self._quorum.count(handler)
            self.advance()

    def _admit(self, handler: LearnerHandler) -> None:
        """Let a synchronized learner serve, and count a follower's acks from now on."""
        handler.send_up_to_date()
        if handler.sid is not None and not handler.observer:
            self.learners.acks[handler.sid] = handler.acked
        if self._transfer is not None:
            self._transfer.ask(handler)

    # ---- broadcast

    def propose(self, txns: Sequence[Txn]) -> None:
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("transactions are proposed by a leader that serves")
        if not self.broadcast.propose(txns):
            self._end("the epoch has run out of zxids")

    def appended(self) -> None:
        """Count the newly durable proposals as the leader's own acks."""
        if self.phase is LeaderPhase.BROADCAST:
            self._acknowledge(self.state.sid, self.state.positions.logged)
            self.broadcast.commit_early()
            self.broadcast.deliver()

    def _acknowledge(self, sid: int, zxid: int) -> None:
        if self.broadcast.acknowledge(sid, zxid):
            self._commit()

    def _commit(self) -> None:
        successor = self.broadcast.commit()
        if successor is not None:
            self.appointed = successor
            self._end(f"server {successor.leader} is the leader in the new configuration")

    def sync(self, conn: int | None, tag: int, note: bytes | None = None) -> None:
        """Queue a sync of the learner at `conn`, or of this server's client if `conn` is None."""
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("a sync before the leader serves")
        if conn is None or conn in self.handlers:
            self.broadcast.sync(conn, tag, note)

    def report(self, side: int | None, tag: int) -> None:
        """Confirm report `tag` of active sessions once a quorum shows that it still follows.
        `side`: the reporting learner's second connection; None for this server's own report."""
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("a report before the leader serves")
        self.broadcast.report(side, tag)

    def revalidate_answer(self, conn: int, session: int, valid: bool) -> None:
        self.learners.send(conn, (Kind.REVALIDATE, -1, revalidated(session, valid), None))

    def has_synced(self, membership: Membership) -> bool:
        """Whether a quorum of `membership` follows this leader and has its history."""
        if self.phase is not LeaderPhase.BROADCAST:
            return False
        # A follower that has become an observer is about to leave and to return as an observer.
        synced = set(self.learners.acks) - self.state.committed_verifier.observers
        return verifier_of(membership).contains_quorum(synced)

    def _tree_differs(self, handler: LearnerHandler, zxid: int, digest: int) -> None:
        """Record a follower's digest that differs from this tree's. Halt if a quorum shares it."""
        if handler.observer or handler.sid is None:
            return
        handler.warn(f"its tree differs after {text(zxid)}: {digest:016x}")
        self._disputes.record(handler.sid, zxid, digest)
        if self._disputes.has_quorum(handler.sid, self.state.verifiers):
            self.halt = (
                f"a quorum agrees on a tree after {text(zxid)} that differs from this server's tree"
            )
            self.refused = zxid
            self._end(self.halt)

    # ---- the handover

    def hand_over(
        self,
        to: int | None,
        round_: int,
        *,
        stays: bool = True,
        heirs: frozenset[int] = frozenset(),
        strict: bool = False,
    ) -> None:
        """Begin to transfer the leadership to `to`, or to any follower if None. `stays`: this
        server remains as a follower. `heirs`: the preferred successors, or the only ones if
        `strict`."""
        state, running = self.state, self._transfer
        if self._step_back_reason is not None and running is not None:
            state.out.append(HandOverRefused("the leader is already stepping down"))
            return
        if to == state.sid or not (to is None or is_electable(state, to)):
            why = "is already the leader" if to == state.sid else "is not a voter that can lead"
            state.out.append(HandOverRefused(f"server {to} {why}"))
            return
        if to is not None and running is not None and running.to == to:
            return
        transfer = LeadershipTransfer(
            state, self.learners, to, round_, stays=stays, heirs=heirs, strict=strict
        )
        live = self.learners.in_phase(HandlerPhase.LIVE)
        sids = {handler.sid for handler in live if handler.sid is not None}
        if not stays and not transfer.is_quorum(sids):
            state.out.append(HandOverRefused("there would be no majority without this server"))
            return
        self._transfer = transfer
        for handler in live:
            transfer.ask(handler)

    def retire(self, round_: int, heirs: frozenset[int]) -> None:
        """Pass the leadership to one of `heirs`, as the member list bars this server from it."""
        if heirs and self.phase is LeaderPhase.BROADCAST and self._transfer is None:
            self.hand_over(None, round_, heirs=heirs, strict=True)

    def step_back(self, reason: str, round_: int, heirs: frozenset[int]) -> None:
        """Give up the leadership, by a handover to a quorum of the other servers if possible."""
        if self._step_back_reason is not None:
            return
        self._step_back_reason, self._transfer = reason, None
        if self.phase is LeaderPhase.BROADCAST:
            self.hand_over(None, round_, stays=False, heirs=heirs)
        if not self.is_handing_over():
            self._end(reason)

    def is_handing_over(self) -> bool:
        return self._transfer is not None

    def blocks_others(self) -> bool:
        """Whether this leader waits for its disk to save the epoch, while the other voters could
        form a quorum without it."""
        state = self.state
        return self.phase in (LeaderPhase.PROMISING, LeaderPhase.ADOPTING) and all(
            verifier.contains_quorum(verifier.voters - {state.sid}) for verifier in state.verifiers
        )

    def probed(self, sid: int, status: Status | None) -> None:
        """Record whether this server could connect to the successor's quorum port in a handover."""
        if self._transfer is not None:
            self._appoint(self._transfer.probed(sid, status))

    def _appoint(self, successor: int | None) -> None:
        """Complete the handover, unless `successor` is None."""
        transfer = self._transfer
        if transfer is not None and successor is not None:
            vote = transfer.appoint(successor, self.broadcast.proposed, self.epoch)
            self.appointed = vote if transfer.stays else None
            self._end(f"server {successor} takes over")

    def _transfer_timed_out(self, transfer: LeadershipTransfer) -> None:
        must_leave = self.retires or not transfer.stays
        successor = transfer.unproven_successor() if must_leave else None
        if successor is not None:
            self._appoint(successor)
        elif self._step_back_reason is not None:
            self._end(self._step_back_reason)
        else:
            if not self.retires:
                self.state.out.append(HandOverRefused(transfer.failure()))
            self._transfer = None

    # ---- time

    def lease_ms(self) -> int:
        """The time until which clients may be served without hearing from a quorum again."""
        return self.broadcast.quorum_heard_ms() + self.state.settings.sync_ms

    def seen_looking(self, sid: int, *, moved_on: bool = False) -> None:
        """Record that voter `sid` is looking for a leader, and step down if discovery has taken too
        long. `moved_on`: the voter is in a later election round."""
        state, limit_ms = self.state, self._epoch_wait_ms
        if limit_ms is None and moved_on:
            limit_ms = state.settings.tick_ms
        matters = self.phase is LeaderPhase.DISCOVERY and self._quorum.tracker.has_sid(sid)
        if limit_ms is None or not matters:
            return
        if moved_on:
            self._moved_on = sid
        if state.now_ms - self._began_ms > limit_ms:
            state.disloyal += 1
            self._end(
                f"no quorum for the epoch within {limit_ms} ms, and server {sid} is looking for "
                "another leader"
            )

    def tick(self) -> None:
        if self.phase in _AWAITING_QUORUM and self.state.now_ms > self._deadline_ms:
            self._end(f"no quorum in {self.phase.name} within {self._deadline_key}")
        elif self._moved_on is not None and self._moved_on not in self._quorum.tracker.acked:
            self.seen_looking(self._moved_on, moved_on=True)
        self.learners.drop_overdue()
        if self.phase is LeaderPhase.BROADCAST:
            self._tick_broadcast()

    def _tick_broadcast(self) -> None:
        state, transfer, now_ms = self.state, self._transfer, self.state.now_ms
        self.broadcast.tick_heartbeats()
        self._key_use.review()  # a reconfig may have changed the members
        if transfer is not None and now_ms > transfer.deadline_ms:
            self._transfer_timed_out(transfer)
        elif transfer is not None:
            transfer.tick()
        if self.over is not None:
            return
        if now_ms >= self._next_check_ms:
            self._next_check_ms = now_ms + state.settings.tick_ms
            synced = {
                handler.sid
                for handler in self.handlers.values()
                if handler.sid is not None and handler.synced_ms >= now_ms and not handler.observer
            }
            if not self.is_quorum(synced | {state.sid}):
                self.abandon("not enough followers are synced")
                return
            self._settle_identity()  # a reconfiguration may have removed the last voter without it
            if state.oracle is not None:  # the oracle may have replaced the follower's answer
                self._commit()
                self.broadcast.ask_quorum()
        self.broadcast.tick_pings()


def _check_learner_info(state: PeerState, info: LearnerInfo) -> None:
    """Raise PeerFault if this leader cannot serve the learner that has sent `info`."""
    if info.protocol_version < PROTOCOL_VERSION:
        raise PeerFault(f"protocol version {info.protocol_version} is older than ZooKeeper 3.4")
    if info.protocol_version == RELAYED_VERSION:
        raise PeerFault("the observer expects a relay, but this server leads")
    if info.config_version > state.committed.version:
        raise PeerFault(
            f"the learner's configuration {info.config_version:x} is newer than this server's "
            f"configuration {state.committed.version:x}"
        )
    if info.sid == state.sid:
        raise PeerFault(f"the learner has the same server ID as this server ({info.sid})")
