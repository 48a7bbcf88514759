"""The broadcast phase of a leader: proposals, acks, commits, syncs and pings.

A zxid is committed when it is durable at a quorum of every configuration; the leader's own disk
counts as an ack. A proposal stays in memory until it is committed and durable here.

A follower that forms a quorum with the leader gets its COMMIT *early*, as soon as the proposal is
durable here. It delivers that only when it has logged it, so its own disk completes the quorum. If
that disk is slow, COMMITPOINT shows the follower what a quorum has logged without it.

A leader may have been replaced without knowing it, so it answers a sync only after a quorum has
followed it since the sync was made. A follower that forms a quorum with the leader proves that by
its request. Otherwise the proof is the commit of a later proposal, or the answers to a numbered
quorum check: QUORUM_CHECK, or else PING, which Apache's learners answer in order. A report of
session activity needs the same proof, but waits for no commit.

Source: `Leader.java`; docs/development/quorum-protocol.md 8, and zab.md for both arguments.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkd.base.jute.quorum import Kind
from zkd.zab.electing.votes import Vote
from zkd.zab.faults import DriverFault
from zkd.zab.history import LoggedHistory
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.leading.learners import Learners
from zkd.zab.leading.synchronize import WithBodies
from zkd.zab.outputs import Confirmed, SendCommits, SendInforms, SendPackets, SendProposals, Synced
from zkd.zab.quorum import joint_point
from zkd.zab.reconfiguration import next_leader, stays_leader
from zkd.zab.state import PeerState
from zkd.zab.zxid import COUNTER_MAX, epoch_of, start_of, text

CUT_OFF_TIMEOUTS: Final = 2
"""A leader steps down if a quorum of followers is silent for this many heartbeat timeouts."""


class AwaitingQuorum:
    """A sync or a lease renewal that waits for proof that a quorum still follows the leader."""

    def __init__(self, zxid: int, check: int, conn: int | None, tag: int) -> None:
        self.zxid = zxid
        """The last proposal when the request arrived. A sync also waits for its commit."""
        self.check = check
        """The number of the next check that a quorum still follows, which the request awaits."""
        self.conn = conn
        """The connection of the learner that has asked; None if this server has asked."""
        self.tag = tag


class Broadcast:
    """A leader's broadcast phase: proposals, commits, syncs and pings. Writes to `state.out`."""

    def __init__(self, state: PeerState, learners: Learners) -> None:
        self._state = state
        self._learners = learners
        self._epoch = 0
        self.proposed = self.committed = state.positions.logged
        self.bodies: dict[int, bytes] = {}
        """The proposals that are not yet both committed and durable here, by zxid."""
        self._early: dict[int | None, int] = {}
        """By server ID: a follower's last early commit. An entry outlasts the connection."""

        self.syncs: deque[AwaitingQuorum] = deque()
        """The syncs for which no follower has vouched. The others wait in their handlers."""
        self._reports: deque[AwaitingQuorum] = deque()
        self._check = 0
        """The number of the last check whether a quorum still follows this leader."""
        self._followed = 0
        """The last zxid of this epoch that a quorum has acknowledged; 0 before the first."""

        self._next_ping_ms = 0
        self._busy = False
        """The learners have been warned, since the last tick, of a slow, large transaction."""
        self._long_zxid = 0
        """The zxid of the last large transaction, which followers are slow to apply."""

    def begin_epoch(self, epoch: int) -> None:
        """Move the proposed and committed zxids to the start of the leader's new `epoch`."""
        self._epoch = epoch
        self.proposed = self.committed = max(self.proposed, start_of(epoch))

    def start(self) -> None:
        """Count the leader's own acks and send pings from now on."""
        state = self._state
        self._learners.acks[state.sid] = self.proposed
        self._next_ping_ms = state.now_ms + state.settings.tick_ms // 2

    def history(self) -> LoggedHistory:
        """The log, continued by the proposals that the disk may not have written yet."""
        history = self._state.history
        return WithBodies(history, self.bodies) if self.bodies else history

    # ---- proposals and commits

    def propose(self, txns: Sequence[Txn]) -> bool:
        """Send transactions to the followers and to the disk. False if the epoch has run out of
        zxids: the remaining transactions are dropped, and the caller must end the role."""
        batch = list(txns)
        last = self.proposed
        for zxid, _ in batch:
            last += 1
            if zxid != last:
                raise DriverFault(f"{text(zxid)} proposed, {text(last)} is the next")
        end = start_of(self._epoch) | COUNTER_MAX
        exhausted = bool(batch) and last >= end
        if exhausted:
            batch = [txn for txn in batch if txn[TXN_ZXID] < end]
            last = end - 1
        if batch:
            state = self._state
            self.bodies.update(batch)
            self.proposed = last
            followers = self._learners.forwarding(observers=False)
            if followers:
                state.out.append(SendProposals([handler.conn for handler in followers], batch))
                for handler in followers:
                    handler.proposed(last)
            state.append(batch)  # second, because the way to the followers' disks is longer
            self.beat_if_due()
        return not exhausted

    def uncommitted_bytes(self) -> int:
        return sum([len(body) for zxid, body in self.bodies.items() if zxid > self.committed])

    def acknowledge(self, sid: int, zxid: int) -> bool:
        """Record an ack of the leader or of a serving follower. True if `commit` must be called."""
        acks = self._learners.acks
        if zxid <= acks[sid]:
            return False
        acks[sid] = zxid
        return True

    def commit(self) -> Vote | None:
        """Commit all that a quorum has acknowledged. If a reconfiguration replaces this leader,
        returns the vote for the next leader, and the caller must end the role."""
        state, learners = self._state, self._learners
        point = joint_point(learners.with_oracle(state.verifiers), learners.acks)
        point = min(point, self.proposed)
        reconfiguration = state.last_seen.version
        if not state.committed.version < reconfiguration <= point:
            self._commit_up_to(point)
            return None
        self._commit_up_to(reconfiguration - 1)
        successor = self._commit_reconfiguration(reconfiguration)
        return self.commit() if successor is None else successor  # by the new configuration alone

    def _commit_up_to(self, point: int) -> None:
        if point <= self.committed:
            return
        self._followed = point
        # A learner's sync is answered before later commits: its client may have written after it.
        stops = [sync.zxid for sync in self.syncs if sync.conn is not None and sync.zxid < point]
        if stops:
            self._answer_syncs()
            for stop in sorted(stops):
                if stop > self.committed:
                    self._send_commits(stop)
        self._send_commits(point)
        self._state.commit(point)
        self.deliver()

    def _send_commits(self, last: int) -> None:
        followers = self._learners.forwarding(observers=False)
        self._send_missing_commits(followers, last)
        for handler in followers:
            handler.prove_commit(last)
        first, self.committed = self.committed + 1, last
        observers = self._learners.forwarding(observers=True)
        if observers:
            bodies = self.bodies
            txns = [(zxid, bodies[zxid]) for zxid in range(first, last + 1)]
            self._state.out.append(SendInforms([handler.conn for handler in observers], txns))
        if self.syncs:
            self._answer_syncs()

    def _send_missing_commits(self, followers: list[LearnerHandler], last: int) -> None:
        """Send each of these followers the COMMITs up to `last` that it has not been sent. A sync
        for which it has vouched is answered right behind the COMMIT that the sync awaits."""
        out = self._state.out
        conns_from: dict[int, list[int]] = {}
        for handler in followers:
            first = self._last_commit_sent(handler) + 1
            while handler.syncs and handler.syncs[0] <= last:
                awaited = handler.syncs.popleft()
                if first <= awaited:
                    out.append(SendCommits([handler.conn], first, awaited))
                    first = awaited + 1
                handler.send((Kind.SYNC, 0, handler.sync_notes.popleft(), None))
            if first <= last:
                conns_from.setdefault(first, []).append(handler.conn)
        for first, conns in conns_from.items():
            out.append(SendCommits(conns, first, last))

    def _last_commit_sent(self, handler: LearnerHandler) -> int:
        return max(self.committed, self._early.get(handler.sid, 0))

    def _commit_reconfiguration(self, zxid: int) -> Vote | None:
        """Commit the reconfig at `zxid`. Returns the vote for the next leader, if it changes."""
        state, learners = self._state, self._learners
        before, after = state.committed, state.last_seen
        leader = next_leader(state.sid, before, after, learners.acks)
        data = leader.to_bytes(8, "big")
        for handler in learners.forwarding(observers=False):
            handler.send((Kind.COMMIT_AND_ACTIVATE, zxid, data, None))
        data += self.bodies[zxid]
        for handler in learners.forwarding(observers=True):
            handler.send((Kind.INFORM_AND_ACTIVATE, zxid, data, None))
        self.committed = self._followed = zxid
        self._send_missing_commits(learners.forwarding(observers=False), zxid)  # only answers syncs
        state.activate()
        state.commit(zxid)
        self.deliver()
        if stays_leader(state.sid, before, after):
            return None
        return Vote(leader, zxid, 0, self._epoch)

    def deliver(self) -> None:
        """Emit `Committed` for what is committed and durable here, and answer waiting syncs."""
        self._state.deliver()
        stored, bodies = self._state.positions.stored, self.bodies
        if stored >= self.proposed:
            bodies.clear()
        else:
            for zxid in range(self.proposed - len(bodies) + 1, stored + 1):
                del bodies[zxid]
        if self.syncs:
            self._answer_syncs()

    # ---- early commits

    def commit_early(self) -> None:
        """Send COMMIT for what is durable here to each follower whose ack would commit it."""
        state, logged = self._state, self._state.positions.logged
        if logged <= self.committed or state.last_seen.version > state.committed.version:
            return
        for handler in self._learners.in_phase(HandlerPhase.LIVE):
            if handler.takes_early_commits and self._completes_quorum(handler):
                last = min([logged] + [one.zxid for one in self.syncs if one.conn == handler.conn])
                self._send_missing_commits([handler], last)
                self._early[handler.sid] = last

    def _completes_quorum(self, handler: LearnerHandler) -> bool:
        """Whether a learner is a follower, and with this leader a quorum of every configuration."""
        state, sid = self._state, handler.sid
        if sid is None or handler.observer:
            return False
        return all(verifier.contains_quorum({state.sid, sid}) for verifier in state.verifiers)

    def settle_early_commits(self, handler: LearnerHandler) -> bool:
        """Commit what a returning learner may have delivered ahead of this leader, so that its
        synchronization does not remove that. False if the other followers must commit it first."""
        early = self._early.get(handler.sid, 0)
        if early > self.committed:
            has_other_log = handler.rolled_back or handler.has_foreign_data
            if has_other_log or epoch_of(handler.last_zxid) != self._epoch:
                return False  # its log does not show what it has delivered
            self._commit_up_to(min(early, handler.last_zxid))
        self._early.pop(handler.sid, None)
        if not handler.observer:
            return True
        # A follower may have passed its early commits on to this observer.
        return min(handler.last_zxid, max(self._early.values(), default=0)) <= self.committed

    # ---- syncs and reports

    def sync(self, conn: int | None, tag: int, note: bytes | None = None) -> None:
        """Answer a client's sync() once all present proposals are committed and a quorum has shown
        that it still follows. `conn`: the forwarding learner; None for this server's client."""
        handler = None if conn is None else self._learners.handlers[conn]
        if handler is not None:
            handler.sync_notes.append(note)
        if handler is not None and self._vouches(handler):
            handler.syncs.append(self.proposed)
            self._send_missing_commits([handler], self._last_commit_sent(handler))
        else:
            self.syncs.append(AwaitingQuorum(self.proposed, self._check + 1, conn, tag))
            self.ask_quorum()

    def report(self, side: int | None, tag: int) -> None:
        """Confirm report `tag` of active sessions once a quorum shows that it still follows.
        `side`: the reporting learner's second connection; None for this server's own report."""
        handler = None if side is None else self._learners.sides.get(side)
        if handler is not None and self._vouches(handler):
            self._confirm(side, tag)
        else:
            self._reports.append(AwaitingQuorum(self.proposed, self._check + 1, side, tag))
            self.ask_quorum()

    def _vouches(self, handler: LearnerHandler) -> bool:
        """Whether a learner's request proves that a quorum followed this leader when it was made.
        A follower without a side connection must see a check before each answer: it would take
        this server for Apache ZooKeeper, and send PINGs that pass for answers to later checks."""
        return handler.side is not None and self._completes_quorum(handler)

    def ask_quorum(self) -> None:
        """Check that a quorum still follows, on behalf of the waiting syncs and session reports,
        and answer those that an earlier check covers. Only one check runs at a time."""
        if not self.syncs and not self._reports:
            return
        wanted = self.syncs[-1].check if self.syncs else 0
        if self._reports:
            wanted = max(wanted, self._reports[-1].check)
        if wanted > self._check == self._quorum_answered():
            self._check += 1
            packet = (Kind.QUORUM_CHECK, self._check, None, None)
            for handler in self._learners.in_phase(HandlerPhase.LIVE):
                if handler.observer:
                    continue
                if handler.side is None:
                    self._ping(handler)
                else:
                    self._state.out.append(SendPackets(handler.side, (packet,)))
        if self.syncs:
            self._answer_syncs()
        if self._reports:
            self._confirm_reports(self._quorum_answered())

    def _quorum_answered(self) -> int:
        """The number of the last "do you still follow?" query that a quorum has answered."""
        learners = self._learners
        answers = {
            handler.sid: min(handler.answered, self._check)
            for handler in learners.in_phase(HandlerPhase.LIVE)
            if handler.sid is not None and not handler.observer
        }
        answers[self._state.sid] = self._check
        return max(0, joint_point(learners.with_oracle(self._state.verifiers), answers))

    def _answer_syncs(self) -> None:
        delivered = max(self._state.positions.delivered, start_of(self._epoch))
        answered = self._quorum_answered()
        syncs = self.syncs
        undelivered: list[AwaitingQuorum] = []
        while syncs:
            sync = syncs[0]
            proven = sync.check <= answered or sync.zxid < self._followed
            if sync.zxid > self.committed or not proven:
                break  # later syncs wait for at least as much
            syncs.popleft()
            if sync.conn is not None:
                if (handler := self._learners.handlers.get(sync.conn)) is not None:
                    handler.send((Kind.SYNC, 0, handler.sync_notes.popleft(), None))
            elif sync.zxid <= delivered:
                self._state.out.append(Synced(sync.tag, sync.zxid))
            else:
                undelivered.append(sync)
        syncs.extendleft(reversed(undelivered))

    def _confirm_reports(self, answered: int) -> None:
        reports = self._reports
        while reports and reports[0].check <= answered:
            report = reports.popleft()
            self._confirm(report.conn, report.tag)

    def _confirm(self, side: int | None, tag: int) -> None:
        if side is None:
            self._state.out.append(Confirmed(tag))
        elif side in self._learners.sides:
            self._state.out.append(SendPackets(side, ((Kind.SYNC, tag, None, None),)))

    # ---- signs of life

    def beat_if_due(self) -> None:
        if self._state.now_ms >= self._learners.next_beat_ms:
            self._learners.beat(busy=self._busy)

    def tick_heartbeats(self) -> None:
        for handler in self._learners.handlers.values():
            if handler.heartbeats is not None:
                handler.heartbeats.tick(self._state.now_ms)
        self._busy = False
        self._learners.beat(busy=False)

    def announce_long_work(self, zxid: int) -> None:
        """Warn the learners that they may hear nothing while transaction `zxid` is prepared."""
        self._long_zxid = zxid
        if not self._busy:
            self._busy = True
            self._learners.beat(busy=True)

    def has_long_work(self) -> bool:
        """Whether a large transaction is uncommitted, which may explain the followers' silence."""
        return self.committed < self._long_zxid

    def is_cut_off(self) -> bool:
        """Whether the followers whose heartbeats have stopped could elect another leader."""
        state = self._state
        silent = {
            handler.sid
            for handler in self._learners.handlers.values()
            if handler.sid is not None
            and not handler.observer
            and handler.heartbeats is not None
            and handler.heartbeats.overdue(state.now_ms, CUT_OFF_TIMEOUTS)
        }
        if not silent or self.has_long_work():
            return False
        return all(verifier.contains_quorum(silent) for verifier in state.verifiers)

    def quorum_heard_ms(self) -> int:
        """The latest time since which this leader has heard from a whole quorum."""
        state, learners = self._state, self._learners
        heard = {
            handler.sid: handler.heard_ms
            for handler in learners.handlers.values()
            if handler.sid is not None and handler.heard_ms is not None and not handler.observer
        }
        heard[state.sid] = state.now_ms
        return joint_point(learners.with_oracle(state.verifiers), heard)

    def tick_pings(self) -> None:
        """Send PING and the last commit twice per tickTime; record when a quorum was heard."""
        state, now_ms = self._state, self._state.now_ms
        for handler in self._learners.forwarding(observers=False):
            handler.prove_commit(self.committed)  # its acks may have begun to lag since the commit
        heard_ms = self.quorum_heard_ms()
        if heard_ms + state.settings.sync_ms >= now_ms:
            state.mark(0, heard_ms)
        if now_ms < self._next_ping_ms:
            return
        self._next_ping_ms = now_ms + state.settings.tick_ms // 2
        for handler in list(self._learners.handlers.values()):
            if handler.phase in FORWARDING:
                self._ping(handler)
        fresh_ms = state.freshness.fresh_ms(state.positions.delivered)
        self._learners.mark_disks(self.committed)
        self._learners.announce_commit(self.committed, 0 if fresh_ms is None else now_ms - fresh_ms)

    def _ping(self, handler: LearnerHandler) -> None:
        if handler.is_slow():
            reason = "a proposal was not acknowledged within syncLimit"
            self._learners.drop(handler, reason, dead=True)
        else:
            handler.ping(self.proposed, self._check, self.committed)
