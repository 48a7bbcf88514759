"""A leader's startup: it establishes its epoch and syncs the learners with its history.

    DISCOVERY -> PROMISING -> EPOCH_ACK -> ADOPTING -> SYNCHRONIZATION -> BROADCAST

    LEADERINFO leaves only after acceptedEpoch is durable (PROMISING is over)
    a learner is brought up to date only after currentEpoch is durable (ADOPTING is over)
    voters count by FOLLOWERINFO; observers and strangers raise the epoch and count for nothing

What was in the log before the epoch is sent as history and committed by the quorum of NEWLEADER
acks. The handshake of a connection is the same when the leader serves already (`leader.py`).

A packet that means nothing in its phase ends its own connection. Differences from Apache
ZooKeeper: a learner that comes again under the same sid replaces its older connection; learners
from before 3.4 are refused.
Source: `Leader.java`, `LearnerHandler.java`; docs/development/quorum-protocol.md 5 and 6.
"""

from __future__ import annotations

import dataclasses
import enum
from collections import deque

from zkd.base.jute.neighbors import RELAYED_VERSION
from zkd.base.jute.quorum import PROTOCOL_VERSION, Kind, LearnerInfo, Packet, name, read_int
from zkd.zab import identities
from zkd.zab.electing.lists import moved
from zkd.zab.electing.votes import awaited_voters
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.history import LoggedHistory
from zkd.zab.inputs import Txn
from zkd.zab.leading import admission
from zkd.zab.leading.disputes import Disputes
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.leading.sides import SideConnections
from zkd.zab.leading.synchronize import WithBodies, decide
from zkd.zab.outputs import (
    Close,
    SendHistory,
    SendPackets,
    SendProposals,
    SendSnapshot,
    Warned,
)
from zkd.zab.quorum import Majority, OracleMajority, Tracker, Verifier, verifier_of
from zkd.zab.reconfiguration import is_participant
from zkd.zab.state import PeerState
from zkd.zab.zxid import epoch_of, is_new_epoch, text

_VERSION_DATA = PROTOCOL_VERSION.to_bytes(4, "big")
_EPOCH_MAX = 0x7FFFFFFF


class LeaderPhase(enum.Enum):
    DISCOVERY = enum.auto()
    PROMISING = enum.auto()
    EPOCH_ACK = enum.auto()
    ADOPTING = enum.auto()
    SYNCHRONIZATION = enum.auto()
    BROADCAST = enum.auto()
    OVER = enum.auto()


WAITING = (LeaderPhase.DISCOVERY, LeaderPhase.EPOCH_ACK, LeaderPhase.SYNCHRONIZATION)
"""For a quorum, each for initLimit at most. The others wait for the own disk."""


APPOINTED_WAIT_MS = 400
"""Followers that know of a hand-over come at once. Who looks for a leader after so long has not
heard of it, and finds none: nobody has a quorum yet."""


class Establishing:
    """Steps of the server that leads; writes to `state.out`. `over`: why it leads no more."""

    def __init__(self, state: PeerState, *, appointed: bool = False) -> None:
        """`appointed`: no quorum has voted, so it is not waited for as long."""
        assert state.settled, "a leader knows what its log holds"
        self.state = state
        self.phase = LeaderPhase.DISCOVERY
        self.over: str | None = None
        self.handlers: dict[int, LearnerHandler] = {}
        self.departed: set[int] = set()
        """The voters whose connection has ended, and that have not connected again."""
        self.epoch = state.highest_epoch + 1
        self.history_end = state.positions.logged
        """The end of what was logged before this epoch."""
        self.proposed = self.committed = self.history_end
        self._summary = (state.current, self.history_end)
        self._began_ms = state.now_ms
        wait_ms = state.settings.sync_ms if appointed else state.settings.init_ms
        self._deadline_ms = state.now_ms + min(wait_ms, state.settings.init_ms)
        self._limit = "syncLimit" if wait_ms < state.settings.init_ms else "initLimit"
        """The setting from which the wait in DISCOVERY comes."""
        self._moved_on: int | None = None
        """A voter that has given up this election. It sends no more votes once it has a leader."""
        self._epoch_wait_ms = APPOINTED_WAIT_MS if appointed else state.settings.epoch_wait_ms
        self._next_ping_ms = self._next_check_ms = 0
        self._invented = 0
        self._bodies: dict[int, bytes] = {}
        """Proposals that are not delivered yet: what the log cannot be asked for."""
        self._acks: dict[int, int] = {}
        """The last zxid acknowledged: of this server and of the followers in LIVE."""
        self._syncs: list[tuple[int, int, int | None, int]] = []
        """Under way: the zxid and the question to wait for, the learner's connection or None, the
        tag."""
        self._question = 0
        """The last one that was asked: does a quorum follow?"""
        self._followed = 0
        """Up to here a quorum has acknowledged: it has followed since that was proposed."""
        self.sides = SideConnections(state, self.handlers)
        self._reports: deque[tuple[int, int | None, int]] = deque()
        """To be confirmed: the question to wait for, the side connection or None, the tag."""
        self._disputes = Disputes()
        self._track = Tracker(state.verifiers, (state.sid,))
        self._adopted = False
        """This server was elected without the ensemble's settled ID, and has it from a learner."""
        self.empty: set[int] = set()
        """The voters of this phase's quorum that have never taken part in an epoch."""
        self._promise_if_quorum()

    @property
    def in_discovery(self) -> bool:
        """Whether no quorum has acknowledged the epoch yet."""
        return self.phase in (LeaderPhase.DISCOVERY, LeaderPhase.PROMISING, LeaderPhase.EPOCH_ACK)

    # ---- the epoch

    def _propose_epoch(self, link: LearnerHandler, accepted: int) -> None:
        if self.phase is not LeaderPhase.DISCOVERY:
            if self.phase is not LeaderPhase.PROMISING:
                self._send_leader_info(link)
            return
        if accepted >= _EPOCH_MAX:
            raise PeerFault(f"accepted epoch {accepted} leaves no higher epoch for a leader")
        self.epoch = max(self.epoch, accepted + 1)
        self._count(link)
        self._promise_if_quorum()

    def seen_looking(self, sid: int, *, moved_on: bool = False) -> None:
        """A voter looks for a leader while this one waits for its epoch: without that voter it may
        have no quorum, and the others would wait for initLimit before they look again.
        `moved_on`: the voter is known to have given up this election."""
        state, limit_ms = self.state, self._epoch_wait_ms
        if limit_ms is None and moved_on:
            limit_ms = state.settings.tick_ms
        if (
            self.phase is not LeaderPhase.DISCOVERY
            or limit_ms is None
            or not self._track.has_sid(sid)
        ):
            return
        if moved_on:
            self._moved_on = sid
        if state.now_ms - self._began_ms > limit_ms:
            state.disloyal += 1
            self._end(
                f"no quorum for the epoch within {limit_ms} ms, and server {sid} is looking for "
                "another leader"
            )

    def _end_if_overdue(self) -> None:
        """Stop waiting for a quorum when the time for it is over."""
        if self.phase in WAITING and self.state.now_ms > self._deadline_ms:
            limit = self._limit if self.phase is LeaderPhase.DISCOVERY else "initLimit"
            self._end(f"no quorum in {self.phase.name} within {limit}")
        elif self._moved_on is not None and self._moved_on not in self._track.acked:
            self.seen_looking(self._moved_on, moved_on=True)

    def heard_oracle(self) -> None:
        """What the oracle says now may be the quorum that this phase waits for."""
        if self.phase is LeaderPhase.DISCOVERY:
            self._promise_if_quorum()
        elif self.phase is LeaderPhase.EPOCH_ACK:
            self._adopt_if_quorum()
        elif self.phase is LeaderPhase.SYNCHRONIZATION:
            self._serve_if_quorum()

    def _has_quorum(self) -> bool:
        acked, verifiers = self._track.acked, self._oracled(self._track.verifiers)
        return all(v.contains_quorum(acked) for v in verifiers) and not self.awaited()

    def is_quorum(self, sids: set[int]) -> bool:
        """Whether these servers are a quorum of every configuration."""
        return all(one.contains_quorum(sids) for one in self._oracled(self.state.verifiers))

    def awaited(self) -> frozenset[int]:
        """The voters without which the empty voters do not count (`empty_voters.py`)."""
        state = self.state
        if (
            self.phase not in (LeaderPhase.DISCOVERY, LeaderPhase.EPOCH_ACK)
            or state.identity is None
        ):
            return frozenset()
        if self._summary[0] == 0:  # no ensemble has begun
            return frozenset()
        lists = [one.membership for one in state.lists] or [state.committed]
        if state.last_seen.version > state.committed.version:
            lists.append(state.last_seen)
        return awaited_voters(map(verifier_of, lists), self._track.acked, self.empty)

    def _oracled(self, verifiers: tuple[Verifier, ...]) -> tuple[Verifier, ...]:
        """The same, with the oracle's word where it counts."""
        said = self.state.oracle
        if said is None:
            return verifiers
        no_follower = not self._forwarding(observers=False)
        return tuple(
            OracleMajority(one, said, no_follower) if isinstance(one, Majority) else one
            for one in verifiers
        )

    def _promise_if_quorum(self) -> None:
        if self._has_quorum():
            self.phase = LeaderPhase.PROMISING
            self.state.save_epochs(self.epoch, self.state.current)

    def epochs_saved(self) -> None:
        state = self.state
        if self.phase is LeaderPhase.PROMISING and state.accepted == self.epoch:
            self.phase = LeaderPhase.EPOCH_ACK
            self.proposed = self.committed = max(self.history_end, self.epoch << 32)
            self._deadline_ms = state.now_ms + state.settings.init_ms
            self._track = Tracker(state.verifiers, (state.sid,))
            for link in self._in_phase(HandlerPhase.EPOCH):
                self._send_leader_info(link)
            self._adopt_if_quorum()
        elif self.phase is LeaderPhase.ADOPTING and state.current == self.epoch:
            self.phase = LeaderPhase.SYNCHRONIZATION
            self._deadline_ms = state.now_ms + state.settings.init_ms
            self._version_first_configuration()
            self._track = Tracker(state.verifiers, (state.sid,))
            for link in self._in_phase(HandlerPhase.READY):
                self._synchronize(link)
            self._serve_if_quorum()

    def _send_leader_info(self, link: LearnerHandler) -> None:
        link.enter(HandlerPhase.ACK_EPOCH, self.state.now_ms, self.state.settings.init_ms)
        packet = (Kind.LEADER_INFO, self.epoch << 32, _VERSION_DATA, None)
        self.state.out.append(SendPackets(link.conn, (packet,)))

    def _epoch_acknowledged(self, link: LearnerHandler, zxid: int, current: int) -> None:
        link.last_zxid = zxid
        link.empty = link.empty or current == 0
        if self.phase is LeaderPhase.EPOCH_ACK and current != -1:
            if (current, zxid) > self._summary:
                if any(one.empty for one in self.handlers.values()):
                    self._end(f"server {link.sid} is ahead, and an empty server has voted")
                    return
                raise PeerFault(
                    f"follower is ahead of the leader: epoch {current}, {text(zxid)} against"
                    f" epoch {self._summary[0]}, {text(self._summary[1])}"
                )
            if zxid != -1:
                self._count(link)
        link.enter(HandlerPhase.READY, self.state.now_ms)
        if self.phase in (LeaderPhase.SYNCHRONIZATION, LeaderPhase.BROADCAST):
            self._synchronize(link)
        elif self.phase is LeaderPhase.EPOCH_ACK:
            self._adopt_if_quorum()

    def _adopt_if_quorum(self) -> None:
        if self._has_quorum():
            self.phase = LeaderPhase.ADOPTING
            self._propose_identity()
            self.state.begin_by(self.state.last_seen, self.epoch, self.state.lists)
            self.state.save_epochs(self.epoch, self.epoch)

    def _propose_identity(self) -> None:
        state, own = self.state, self.state.identity
        if own is not None and not own.settled:
            own = dataclasses.replace(own, floor=min(own.floor, self.epoch - 1))
            state.identify(own.named(own.id or state.new_id, settled=False, epoch=self.epoch))

    def _settle_identity(self) -> None:
        """The identity is settled when a quorum has stored it, or when a learner knows that."""
        state, own = self.state, self.state.identity
        if own is None or own.settled:
            return
        stored, known = {state.sid}, False
        for link in (*self._in_phase(HandlerPhase.SYNCED), *self._in_phase(HandlerPhase.LIVE)):
            if link.identity is not None and link.sid is not None:
                stored.add(link.sid)
                known = known or link.identity.settled
        if known or all(one.contains_quorum(stored) for one in state.verifiers):
            state.identify(own.named(own.id, settled=True))
            admission.announce(state, self.handlers.values())

    def _version_first_configuration(self) -> None:
        """The first configuration has no version yet: the first leader gives it one. So it does
        with a list that an operator has edited, and the others take it over."""
        state = self.state
        seen = state.last_seen
        new = seen.version == 0 or (state.edited and is_participant(state.sid, seen))
        if state.settings.reconfig_enabled and state.committed.version == seen.version and new:
            versioned = dataclasses.replace(seen, version=self.epoch << 32)
            state.configure(state.committed, versioned)

    # ---- bringing a learner up to date

    @property
    def _readable(self) -> int:
        """The end of the rows that a history may be read from: committed, and durable here."""
        if self.phase is not LeaderPhase.BROADCAST:
            return self.history_end
        return self.state.positions.delivered

    @property
    def _history(self) -> LoggedHistory:
        history = self.state.history
        return WithBodies(history, self._bodies) if self._bodies else history

    def _synchronize(self, link: LearnerHandler) -> None:
        state, settings = self.state, self.state.settings
        if link.sid is not None and self._disputes.open(link.sid, self.committed):
            self._drop(link, "its tree differs, and no quorum has confirmed which tree is correct")
            return
        # What is committed counts, also what this server's own disk has not written yet: the
        # learner may have it, and delivered it to its clients.
        end = self.history_end if is_new_epoch(self.committed) else self.committed
        decision = decide(
            link.last_zxid,
            self._history,
            end,
            end if self.phase is not LeaderPhase.BROADCAST else self.committed,
            limits=settings.sync_limits,
            force_snapshot=settings.force_snapshot,
            across_epochs=link.identity is not None,
        )
        snap = decision.kind == Kind.SNAP
        limit = settings.snap_syncs_max if snap else settings.diff_syncs_max
        try:
            admission.check(state, link.sid or 0, link.identity, named=True)
            link.begins_sync(decision.kind, self.handlers.values(), limit)
        except PeerFault as fault:
            self._drop(link, str(fault))
            return
        if snap:
            link.sending = True
            link.enter(HandlerPhase.SNAPSHOT, self.state.now_ms)
            state.out.append(SendSnapshot(link.conn))
            return
        packet = (decision.kind, decision.zxid, None, None)
        state.out.append(SendPackets(link.conn, (packet,)))
        self._go_on_from(link, decision.after)

    def snapshot_started(self, conn: int, zxid: int) -> None:
        link = self.handlers.get(conn)
        if link is None:
            return
        if link.phase is not HandlerPhase.SNAPSHOT:
            raise DriverFault("a snapshot that nobody asked for")
        if zxid > self._readable:
            raise DriverFault(f"the snapshot is at {text(zxid)}, which is not delivered")
        self._go_on_from(link, zxid)

    def sent(self, conn: int) -> None:
        link = self.handlers.get(conn)
        if link is not None:
            link.all_sent(self.state.now_ms, self.state.settings.init_ms)

    def _progresses(self, link: LearnerHandler) -> None:
        """A transfer that makes progress extends the learner's time, and the wait for a quorum."""
        now, init_ms = self.state.now_ms, self.state.settings.init_ms
        waits = self.phase is LeaderPhase.SYNCHRONIZATION and not link.observer
        if link.progresses(now, init_ms) and waits:
            self._deadline_ms = now + init_ms

    def _go_on_from(self, link: LearnerHandler, after: int) -> None:
        """History above `after`, NEWLEADER, and what is under way."""
        state, conn = self.state, link.conn
        end = self._readable
        if after < end:
            link.sending = True
            state.out.append(SendHistory(conn, after, end))
        link.acked = link.sent = max(after, end)
        under_way = list(self._bodies.items())
        pairs: list[Packet] = []
        rest: list[Txn] = []
        for zxid, body in under_way:
            if zxid <= after:
                continue
            if zxid <= self.committed:
                pairs.append((Kind.PROPOSAL, zxid, body, None))
                pairs.append((Kind.COMMIT, zxid, None, None))
            else:
                rest.append((zxid, body))
        if pairs:
            link.acked = link.sent = pairs[-1][1]
            state.out.append(SendPackets(conn, pairs))
        unknown = admission.UNNAMED if self._adopted else admission.UNKNOWN
        admission.introduce(state, link, self._history, unknown)
        config = state.list_to_send().encode()
        packet = (Kind.NEW_LEADER, self.epoch << 32, config, None)
        state.out.append(SendPackets(conn, (packet,)))
        # Behind NEWLEADER, though Apache's leader sends them before it: a learner of 3.8.0 fails
        # over a COMMIT before UPTODATE of a proposal before NEWLEADER (ZOOKEEPER-4394). They are
        # of this epoch, so no part of the history that the ACK of NEWLEADER stands for.
        if rest and not link.observer:
            state.out.append(SendProposals((conn,), rest))
            link.sent_upto(rest[-1][0], state.now_ms)
        link.enter(HandlerPhase.SYNC, self.state.now_ms, state.settings.init_ms)

    def _new_leader_acknowledged(self, link: LearnerHandler, zxid: int) -> None:
        link.enter(HandlerPhase.SYNCED, self.state.now_ms)
        link.sync = None
        link.timed = True
        if link.sent > max(link.acked, self.committed):
            link.oldest = (link.sent, self.state.now_ms)
        if self.phase is LeaderPhase.BROADCAST:
            self._settle_identity()
            self._up_to_date(link)
        elif zxid != self.epoch << 32:
            self._warn(link, f"NEWLEADER was acknowledged with {text(zxid)}: not counted")
        else:
            self._count(link)
            self._serve_if_quorum()

    def _serve_if_quorum(self) -> None:
        if self._has_quorum():
            self._settle_identity()
            self._serve()

    # ---- learners' packets

    def accepted(self, conn: int) -> None:
        state = self.state
        init_ms, sync_ms = state.settings.init_ms, state.settings.sync_ms
        self.handlers[conn] = LearnerHandler(
            conn, state.now_ms + init_ms, state.now_ms + init_ms + sync_ms
        )

    def _handshake(self, link: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if link.phase is HandlerPhase.INFO and kind in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO):
            self._introduced(link, kind, zxid, data)
        elif link.phase is HandlerPhase.ACK_EPOCH and kind == Kind.ACK_EPOCH:
            self._epoch_acknowledged(link, zxid, read_int(data, "ACKEPOCH"))
        elif (
            link.phase in (HandlerPhase.SYNC, HandlerPhase.SYNCED)
            and kind == Kind.ACK
            and epoch_of(zxid) < self.epoch
            and not is_new_epoch(zxid)
        ):
            pass  # Apache's follower acknowledges old proposals around NEWLEADER (ZOOKEEPER-4685)
        elif link.phase is HandlerPhase.SYNC and kind == Kind.ACK:
            self._new_leader_acknowledged(link, zxid)
        else:
            raise PeerFault(f"{name(kind)} in phase {link.phase.name}")

    def _introduced(self, link: LearnerHandler, kind: int, zxid: int, data: bytes | None) -> None:
        info = LearnerInfo.read(data)
        if info.protocol_version < PROTOCOL_VERSION:
            raise PeerFault(f"protocol version {info.protocol_version} is older than ZooKeeper 3.4")
        if info.protocol_version == RELAYED_VERSION:
            raise PeerFault("the observer expects a relay, but this server leads")
        if info.config_version > self.state.committed.version:
            raise PeerFault(
                f"the learner's configuration {info.config_version:x} is newer than this server's "
                f"configuration {self.state.committed.version:x}"
            )
        if info.sid == self.state.sid:
            raise PeerFault(f"the learner has the same server ID as this server ({info.sid})")
        sid = info.sid
        if sid is None or sid < 0:  # an observer without a number: there may be many
            self._invented -= 1
            sid = self._invented
        named = self.phase not in (
            LeaderPhase.DISCOVERY,
            LeaderPhase.PROMISING,
            LeaderPhase.EPOCH_ACK,
        )
        theirs = link.identity = admission.admit(self.state, sid, info.identity, named=named)
        own = self.state.identity
        if own is not None and theirs is not None and not named and kind == Kind.FOLLOWER_INFO:
            self._adopted = self._adopted or (theirs.settled and theirs.id != own.id)
            self.state.identify(identities.best((own, theirs)))
        for other in list(self.handlers.values()):
            if other.sid == sid:
                self._drop(other, f"server {sid} has reconnected", dead=True)
        self.departed.discard(sid)
        link.sid = sid
        link.observer = kind == Kind.OBSERVER_INFO
        link.empty = epoch_of(zxid) == 0
        link.enter(HandlerPhase.EPOCH, self.state.now_ms)
        self._propose_epoch(link, epoch_of(zxid))

    # ---- links

    def _in_phase(self, phase: HandlerPhase) -> list[LearnerHandler]:
        return [link for link in self.handlers.values() if link.phase is phase]

    def _forwarding(self, *, observers: bool) -> list[LearnerHandler]:
        return [
            link
            for link in self.handlers.values()
            if link.observer is observers and link.phase in FORWARDING
        ]

    def _count(self, link: LearnerHandler) -> None:
        """A voter that follows counts in the quorum that this phase waits for. So does an observer
        that does not know yet that a reconfiguration under way gives it a vote, or that a list kept
        did: it keeps what it acknowledges as followers do. An empty server on another machine does
        not stand for the one that had its number before: that one may still serve."""
        seen = self.state.last_seen
        if link.empty and link.sid is not None and moved(link.sid, seen, self.state.lists):
            self._warn(
                link,
                "it is empty and has moved to another machine, so it does not count toward the "
                "quorum yet",
            )
            return
        lists = [one.membership for one in self.state.lists]
        if seen.version > self.state.committed.version:
            lists.append(seen)
        sid = link.sid
        if sid is not None and (not link.observer or any(is_participant(sid, m) for m in lists)):
            self._track.add(sid)
            if link.empty:
                self.empty.add(sid)

    def _warn(self, link: LearnerHandler, what: str) -> None:
        self.state.out.append(Warned(f"learner {link.sid}: {what}"))

    def _drop(self, link: LearnerHandler, reason: str, *, dead: bool = False) -> None:
        self._forget(link)
        self.state.out.append(Close(link.conn, reason, dead))

    def _forget(self, link: LearnerHandler) -> None:
        del self.handlers[link.conn]
        if link.sid is not None and link.sid in self.state.committed_verifier.voters:
            self.departed.add(link.sid)
        if link.phase is HandlerPhase.LIVE and link.sid is not None and not link.observer:
            self._acks.pop(link.sid, None)

    def _end(self, reason: str, *, dead: bool = False) -> None:
        self.over = reason
        self.phase = LeaderPhase.OVER
        for link in list(self.handlers.values()):
            self._drop(link, reason, dead=dead)

    # ---- what the leader that serves makes of it

    def _serve(self) -> None:
        raise NotImplementedError

    def _up_to_date(self, link: LearnerHandler) -> None:
        raise NotImplementedError
