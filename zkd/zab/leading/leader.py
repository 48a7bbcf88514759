"""A serving leader, which broadcasts, counts acks, answers learners and monitors its quorum.

    committed <= proposed; a zxid is committed when a quorum of every configuration has it durable
    this server's own ack of a proposal is that it is durable here
    bodies are kept from the proposal until they are delivered here: what the log cannot be asked
    an ack counts while its connection stands: a learner that comes back may have to truncate
    what it had acknowledged, and until it acknowledges anew a quorum must do without it
    a sync is answered when a quorum has followed this leader after it came: who leads no more and
    does not know answers none. A PING asks them (Apache's learners answer each, in its turn), or
    the next proposal does
    a report of sessions is confirmed by the same question, and waits for no commit

Acks come in runs and count up to their last; what a run costs is one look for the quorum's point,
and one COMMIT output for all its zxids. Nothing a learner sends touches the others.
Source: `Leader.java`, `LearnerHandler.java`; docs/development/quorum-protocol.md 5, 6 and 8.
"""

from __future__ import annotations

from collections.abc import Sequence

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import Status
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import (
    Kind,
    Packet,
    appoint,
    name,
    read_differs,
    read_long,
    read_request,
    read_revalidate,
    read_touches,
    revalidated,
)
from zkd.config.servers import Membership
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.leading.establish import Establishing, LeaderPhase
from zkd.zab.leading.handover import PROBES, LeadershipTransfer, Probe, probe_ms
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.outputs import (
    Confirmed,
    HandOverAsked,
    HandOverRefused,
    LearnerRequest,
    RevalidateAsked,
    SendCommits,
    SendInforms,
    SendPackets,
    SendProposals,
    Serving,
    Synced,
    Touched,
)
from zkd.zab.quorum import joint_point, verifier_of
from zkd.zab.reconfiguration import next_leader, stays_leader
from zkd.zab.zxid import COUNTER_MAX, counter_of, text

MOVE_WITHIN_MS = 1000
"""The next leader, and who goes along, have a tickTime to answer, and so long at least."""
STOP_WITHIN_MS = 500
"""A leader that stops waits no longer for a successor, unless its probes need more time."""
PROBE_ROUND_TRIPS = 8
"""A probe with TLS and SASL, and the packets around it."""
CUT_OFF_TIMEOUTS = 2
"""A leader waits this many heartbeat timeouts for a quorum. The others do not wait for it."""


class Leader(Establishing):
    """Steps of the server that leads; writes to `state.out`. `over`: why it leads no more."""

    halt: str | None = None
    """Why this server cannot go on with its own tree."""
    refused: int | None = None
    """With `halt`: the zxid that a quorum has refused to log, so that nobody can ever commit it."""
    appointed: Vote | None = None
    """Whom it has left its place to."""
    retires = False
    """By its own list it cannot lead: an operator has removed it, or taken its weight."""
    _handing: LeadershipTransfer | None = None
    _steps_back: str | None = None
    """Why it must leave, also if no successor is found."""
    _beat_ms = 0
    """When heartbeats are sent even if no tick has come."""
    _busy = False
    """Long work has been announced, and no tick has come since."""
    _long_zxid = 0
    """The last transaction that was announced as long work. Followers need as long to apply it."""

    def _serve(self) -> None:
        state = self.state
        self.phase = LeaderPhase.BROADCAST
        self._acks[state.sid] = self.proposed
        state.commit(self.history_end)
        if state.last_seen.version > state.committed.version:
            before = state.committed
            state.activate()
            if not stays_leader(state.sid, before, state.committed):
                self._leave()
                return
        state.serve_by(state.committed, self.epoch)
        self.retires = not self._electable(state.sid)
        state.out.append(Serving(ServerState.LEADING, self.epoch))
        now, tick = state.now_ms, state.settings.tick_ms
        self._next_ping_ms, self._next_check_ms = now + tick // 2, now + tick
        for link in self._in_phase(HandlerPhase.SYNCED):
            self._up_to_date(link)

    def _leave(self) -> None:
        """The history that a quorum has now ends this server's place as a leader. Its learners hear
        that the history stands, and elect another one."""
        packet = (Kind.UP_TO_DATE, -1, None, None)
        for link in self._in_phase(HandlerPhase.SYNCED):
            self.state.out.append(SendPackets(link.conn, (packet,)))
        self._end("this server is not the leader in the new configuration")

    def _up_to_date(self, link: LearnerHandler) -> None:
        link.enter(HandlerPhase.LIVE, self.state.now_ms, self.state.settings.sync_ms)
        link.heard_ms = self.state.now_ms
        if link.sid is not None and not link.observer:
            self._acks[link.sid] = link.acked
        packet = (Kind.UP_TO_DATE, -1, self.sides.offer(link), None)
        self.state.out.append(SendPackets(link.conn, (packet,)))
        if self._handing is not None:
            self._ask_to_go_along(link)

    # ---- broadcast

    def propose(self, txns: Sequence[Txn]) -> None:
        """Those at the end of the epoch's zxids are not proposed: leadership ends with them."""
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("transactions are proposed by a leader that serves")
        batch = list(txns)
        following = self.proposed
        for zxid, _ in batch:
            following += 1
            if zxid != following:
                raise DriverFault(f"{text(zxid)} proposed, {text(following)} is the next")
        end = self.epoch << 32 | COUNTER_MAX
        exhausted = bool(batch) and batch[-1][0] >= end
        if exhausted:
            batch = [txn for txn in batch if txn[0] < end]
        if batch:
            self._bodies.update(batch)
            last = self.proposed = batch[-1][0]
            state = self.state
            followers = self._forwarding(observers=False)
            if followers:
                state.out.append(SendProposals([link.conn for link in followers], batch))
                now = state.now_ms
                for link in followers:
                    link.sent_upto(last, now)
            state.append(batch)  # behind them: their way is longer than that to the own disk
            if state.now_ms >= self._beat_ms:
                self._beat()
        if exhausted:
            self._end("the epoch has run out of zxids")

    def appended(self) -> None:
        """The disk has gone on: that is this server's ack."""
        if self.phase is not LeaderPhase.BROADCAST:
            return
        logged = self.state.positions.logged
        if logged > self._acks[self.state.sid]:
            self._acks[self.state.sid] = logged
            self._try_to_commit()
        self._delivered()

    def _try_to_commit(self) -> None:
        verifiers = self._oracled(self.state.verifiers)
        point = min(joint_point(verifiers, self._acks), self.proposed)
        changed = self.state.last_seen.version
        if self.state.committed.version < changed <= point:
            self._commit_up_to(changed - 1)
            self._reconfigure(changed)
            if self.over is None:
                self._try_to_commit()  # by the new configuration alone
            return
        self._commit_up_to(point)

    def _commit_up_to(self, point: int) -> None:
        """Commit what a quorum has acknowledged."""
        first = self.committed + 1
        if point < first:
            return
        # A learner's client may have asked for more behind its sync, and counts on the order.
        syncs = [zxid for zxid, _, conn, _ in self._syncs if conn is not None and zxid < point]
        self._followed = point
        if syncs:
            self._answer_syncs()
            for upto in sorted(syncs):
                if upto >= first:
                    self._commit(first, upto)
                    first = upto + 1
        self._commit(first, point)
        self.state.commit(point)
        self._delivered()

    def _commit(self, first: int, upto: int) -> None:
        """These zxids are committed: tell the learners."""
        self.committed = upto
        out = self.state.out
        followers = self._forwarding(observers=False)
        if followers:
            out.append(SendCommits([link.conn for link in followers], first, upto))
        observers = self._forwarding(observers=True)
        if observers:
            bodies = self._bodies
            txns = [(zxid, bodies[zxid]) for zxid in range(first, upto + 1)]
            out.append(SendInforms([link.conn for link in observers], txns))
        if self._syncs:
            self._answer_syncs()

    def _reconfigure(self, zxid: int) -> None:
        """Commit a reconfiguration. If its configuration has another leader, this one ends here."""
        state, out = self.state, self.state.out
        before, after = state.committed, state.last_seen
        leader = next_leader(state.sid, before, after, self._acks)
        data = leader.to_bytes(8, "big")
        packet = (Kind.COMMIT_AND_ACTIVATE, zxid, data, None)
        for link in self._forwarding(observers=False):
            out.append(SendPackets(link.conn, (packet,)))
        packet = (Kind.INFORM_AND_ACTIVATE, zxid, data + self._bodies[zxid], None)
        for link in self._forwarding(observers=True):
            out.append(SendPackets(link.conn, (packet,)))
        self.committed = self._followed = zxid
        state.activate()
        state.commit(zxid)
        self._delivered()
        if not stays_leader(state.sid, before, after):
            self.appointed = Vote(leader, zxid, 0, self.epoch)
            self._end(f"server {leader} is the leader in the new configuration")

    def has_synced(self, membership: Membership) -> bool:
        """Whether a quorum of this configuration follows now and has the history."""
        if self.phase is not LeaderPhase.BROADCAST:
            return False
        synced = {self.state.sid}
        for link in self._in_phase(HandlerPhase.LIVE):
            if link.sid is not None and not link.observer:
                synced.add(link.sid)
        # These are about to leave and to come back as observers.
        synced -= self.state.committed_verifier.observers
        return verifier_of(membership).contains_quorum(synced)

    def _delivered(self) -> None:
        """Forget the bodies that the log can be asked for, and answer syncs."""
        self.state.deliver()
        delivered, bodies = self.state.positions.delivered, self._bodies
        if delivered >= self.proposed:
            bodies.clear()
        else:
            for zxid in range(self.proposed - len(bodies) + 1, delivered + 1):
                del bodies[zxid]
        if self._syncs:
            self._answer_syncs()

    def sync(self, tag: int, conn: int | None = None) -> None:
        """Answered when all that is proposed now is committed, and a quorum still follows."""
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("a sync before the leader serves")
        if conn is None or conn in self.handlers:
            self._syncs.append((self.proposed, self._question + 1, conn, tag))
            self._ask()

    def report(self, side: int | None, tag: int) -> None:
        """Confirm a report, of this server or of a side connection, when a quorum still follows."""
        if self.phase is not LeaderPhase.BROADCAST:
            raise DriverFault("a report before the leader serves")
        self._reports.append((self._question + 1, side, tag))
        self._ask()

    def _ask(self) -> None:
        """One question at a time: syncs that come meanwhile wait for the next one together."""
        wanted = self._syncs[-1][1] if self._syncs else 0
        if self._reports:
            wanted = max(wanted, self._reports[-1][0])
        if wanted > self._question == self._quorum_answered():
            self._question += 1
            packet = (Kind.QUESTION, self._question, None, None)
            for link in self._in_phase(HandlerPhase.LIVE):
                if link.observer:
                    continue
                if link.side is None:
                    self._ping([link])
                else:
                    self.state.out.append(SendPackets(link.side, (packet,)))
        self._answer_syncs()
        if self._reports:
            self._confirm(self._quorum_answered())

    def _confirm(self, answered: int) -> None:
        """Confirm the reports that came before this question was asked."""
        out, reports = self.state.out, self._reports
        while reports and reports[0][0] <= answered:
            _, side, tag = reports.popleft()
            if side is None:
                out.append(Confirmed(tag))
            elif side in self.sides.mains:
                out.append(SendPackets(side, ((Kind.SYNC, tag, None, None),)))

    def _quorum_answered(self) -> int:
        """The last question that a quorum has answered."""
        answers = {
            link.sid: min(link.answered, self._question)
            for link in self._in_phase(HandlerPhase.LIVE)
            if link.sid is not None and not link.observer
        }
        answers[self.state.sid] = self._question
        return max(0, joint_point(self._oracled(self.state.verifiers), answers))

    @property
    def pending_syncs(self) -> int:
        """Syncs that wait for their commit, or for a quorum's word."""
        return len(self._syncs)

    def _answer_syncs(self) -> None:
        floor = self.epoch << 32
        here = max(self.state.positions.delivered, floor)
        answered, followed = self._quorum_answered(), self._followed
        waiting = []
        for zxid, question, conn, tag in self._syncs:
            committed = zxid <= (here if conn is None else self.committed)
            if not committed or (question > answered and zxid >= followed):
                waiting.append((zxid, question, conn, tag))
            elif conn is None:
                self.state.out.append(Synced(tag, zxid))
            elif conn in self.handlers:
                self.state.out.append(SendPackets(conn, ((Kind.SYNC, 0, None, None),)))
        self._syncs = waiting

    def revalidate_answer(self, conn: int, session: int, valid: bool) -> None:
        if conn in self.handlers:
            packet = (Kind.REVALIDATE, -1, revalidated(session, valid), None)
            self.state.out.append(SendPackets(conn, (packet,)))

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        if self.sides.takes(conn, packets, self.report):
            if self._syncs or self._reports:
                self._ask()
            return
        link = self.handlers.get(conn)
        if link is None:
            return
        settings = self.state.settings
        try:
            for packet in packets:
                if link.phase is HandlerPhase.LIVE:
                    self._live(link, packet)
                else:
                    self._handshake(link, packet)
                if self.over is not None or conn not in self.handlers:
                    return
        except (PeerFault, Malformed) as fault:
            self._drop(link, str(fault))
            return
        now = self.state.now_ms
        link.synced_ms = max(link.synced_ms, now + settings.sync_ms)
        if link.phase is HandlerPhase.LIVE:
            link.heard_ms = now
            link.reply_ms = now + settings.sync_ms
            if link.heartbeats is not None:
                link.heartbeats.heard(now)
            if now >= self._beat_ms:
                self._beat()
            sid = link.sid
            if sid is not None and not link.observer and link.acked > self._acks[sid]:
                self._acks[sid] = link.acked
                self._try_to_commit()

    def receiving(self, conn: int) -> None:
        link = self.handlers.get(conn)
        if link is not None and link.phase is HandlerPhase.LIVE:
            self.received(conn, ())
        elif link is not None:
            self._progresses(link)

    def _live(self, link: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, authinfo = packet
        if kind == Kind.ACK:
            if not link.observer and counter_of(zxid):
                link.acknowledged(zxid, self.committed)
        elif kind == Kind.REQUEST:
            session, cxid, op, body = read_request(data)
            assert link.sid is not None, "a learner says who it is first"
            ask = LearnerRequest(link.conn, link.sid, session, cxid, op, body, authinfo)
            self.state.out.append(ask)
        elif kind == Kind.PING:
            touches = read_touches(data)
            if touches:
                self.state.out.append(Touched(link.conn, touches))
            link.pings_back()
            if self._syncs or self._reports:
                self._ask()
        elif kind == Kind.HAND_OVER:
            self._about_handing_over(link, zxid, data)
        elif kind == Kind.REACH:
            self._reached(link.sid, zxid)
        elif kind == Kind.DIFFERS:
            self._differs(link, zxid, read_differs(data))
        elif kind == Kind.REVALIDATE:
            self.state.out.append(RevalidateAsked(link.conn, *read_revalidate(data)))
        else:
            self._warn(link, f"{name(kind)} is ignored")

    def _differs(self, link: LearnerHandler, zxid: int, digest: int) -> None:
        """A learner's tree is another than this one's at `zxid`; it leaves."""
        if link.observer or link.sid is None:
            return
        self._warn(link, f"its tree differs after {text(zxid)}: {digest:016x}")
        self._disputes.says(link.sid, zxid, digest)
        if self._disputes.outvoted(link.sid, self.state.verifiers):
            self.halt = (
                f"a quorum agrees on a tree after {text(zxid)} that differs from this server's tree"
            )
            self.refused = zxid
            self._end(self.halt)

    # ---- leaving the place to another server

    def hand_over(
        self,
        to: int | None,
        round_: int,
        *,
        stays: bool = True,
        heirs: frozenset[int] = frozenset(),
        strict: bool = False,
    ) -> None:
        """Have server `to` lead, or (None) any, rather one of `heirs`, or (`strict`) only such a
        one: `HandOverRefused` if it comes to nothing. `round_`: of an election that has not
        been."""
        state = self.state
        if self._steps_back is not None and self._handing is not None:
            state.out.append(HandOverRefused("the leader is already stepping down"))
            return
        if to == state.sid or not (to is None or self._electable(to)):
            why = "is already the leader" if to == state.sid else "is not a voter that can lead"
            state.out.append(HandOverRefused(f"server {to} {why}"))
            return
        if to is not None and self._handing is not None and self._handing.to == to:
            return  # it is under way
        tick_ms = state.settings.tick_ms
        within_ms = max(tick_ms, MOVE_WITHIN_MS) if stays else min(tick_ms, STOP_WITHIN_MS)
        handing = LeadershipTransfer(to, stays, round_, state.now_ms + within_ms, heirs, strict)
        live = self._in_phase(HandlerPhase.LIVE)
        sids = {link.sid for link in live if link.sid is not None}
        if not stays and not handing.enough(sids, state.sid, state.verifiers):
            state.out.append(HandOverRefused("there would be no majority without this server"))
            return
        self._handing = handing
        for link in live:
            self._ask_to_go_along(link)

    def retire(self, round_: int, heirs: frozenset[int]) -> None:
        """Have one of these lead, which the list names: others would not find this server. Any
        other one would have to retire in turn."""
        if heirs and self.phase is LeaderPhase.BROADCAST and self._handing is None:
            self.hand_over(None, round_, heirs=heirs, strict=True)

    def step_back(self, reason: str, round_: int, heirs: frozenset[int]) -> None:
        """Leave the lead to a quorum without this server: by a hand-over, or else an election."""
        if self._steps_back is not None:
            return
        self._steps_back, self._handing = reason, None
        if self.phase is LeaderPhase.BROADCAST:
            self.hand_over(None, round_, stays=False, heirs=heirs)
        if not self.is_handing_over():
            self._end(reason)

    def is_handing_over(self) -> bool:
        """Whether the next answer of a follower may end this role."""
        return self._handing is not None

    def blocks_others(self) -> bool:
        """Whether this server is saving its epoch, and the others would be a quorum without it."""
        state = self.state
        return self.phase in (LeaderPhase.PROMISING, LeaderPhase.ADOPTING) and all(
            verifier.contains_quorum(verifier.voters - {state.sid}) for verifier in state.verifiers
        )

    def _ask_to_go_along(self, link: LearnerHandler) -> None:
        if self._electable(link.sid):
            self.state.out.append(SendPackets(link.conn, ((Kind.HAND_OVER, 0, None, None),)))

    def _electable(self, sid: int | None) -> bool:
        verifier = self.state.committed_verifier
        return sid is not None and sid in verifier.voters and verifier.weight(sid) > 0

    def _about_handing_over(self, link: LearnerHandler, zxid: int, data: bytes | None) -> None:
        """An answer, or (with data) an operator's wish from another server."""
        if data is not None:
            self.state.out.append(HandOverAsked(read_long(data, "HANDOVER") or None))
            return
        handing = self._handing
        if handing is None or link.sid is None or not self._electable(link.sid):
            return
        handing.willing[link.sid] = link.acked
        if zxid == PROBES:
            handing.probing.add(link.sid)
        self._continue_handing_over(handing)

    def probed(self, sid: int, status: Status | None) -> None:
        """The outcome of this server's own probe."""
        probe = None if self._handing is None else self._handing.probe
        if probe is not None and probe.succeeds(sid, status):
            self._reached(self.state.sid, sid)

    def _reached(self, sid: int | None, candidate: int) -> None:
        handing = self._handing
        if handing is not None and sid in handing.asked and candidate == handing.candidate:
            assert sid is not None
            handing.reached.add(sid)
            if sid == candidate:  # its answer has measured the line
                now_ms = self.state.now_ms
                most_ms = self.state.settings.sync_ms if handing.stays else 2 * STOP_WITHIN_MS
                probes_ms = min(PROBE_ROUND_TRIPS * (now_ms - handing.asked_ms), most_ms)
                handing.deadline_ms = max(handing.deadline_ms, now_ms + probes_ms)
            self._continue_handing_over(handing)

    def _successor(self, handing: LeadershipTransfer) -> int | None:
        for sid in list(handing.willing):
            if sid not in self._acks or not self._electable(sid):
                del handing.willing[sid]  # it has left, or has lost its vote, since its answer
        return handing.decided(self.state.sid, self.state.verifiers)

    def _continue_handing_over(self, handing: LeadershipTransfer) -> None:
        state, successor = self.state, self._successor(handing)
        if successor is None:
            return
        if handing.candidate is None and successor in handing.probing:
            handing.candidate, handing.asked_ms = successor, state.now_ms
            if handing.stays:
                handing.deadline_ms = state.now_ms + probe_ms(state)
        candidate = handing.candidate
        if candidate is None:
            self._appoint(handing, successor)
        elif handing.is_proven(state.sid, state.verifiers):
            self._appoint(handing, candidate)
        else:
            self._ask_to_reach(handing, candidate)

    def _ask_to_reach(self, handing: LeadershipTransfer, candidate: int) -> None:
        """The candidate is asked first, and the others when its port is open."""
        state, listens = self.state, candidate in handing.reached
        wanted = (handing.probing if listens else {candidate}) - handing.asked
        for link in self._in_phase(HandlerPhase.LIVE):
            if link.sid in wanted:
                state.out.append(SendPackets(link.conn, ((Kind.REACH, candidate, None, None),)))
        handing.asked |= wanted
        if listens and handing.stays and handing.probe is None:
            handing.asked.add(state.sid)
            handing.probe = Probe(state, candidate)

    def _give_up_handing_over(self, handing: LeadershipTransfer) -> None:
        """The time is over. A leader that has to leave names a successor without a proof: the
        probes may only be slow, and an election proves nothing either."""
        must_leave = handing.to is None and (self.retires or not handing.stays)
        unproven = must_leave and handing.candidate is not None
        successor = self._successor(handing) if unproven else None
        if successor is not None:
            self._appoint(handing, successor)
        elif self._steps_back is not None:
            self._end(self._steps_back)
        else:
            if not self.retires:
                self.state.out.append(HandOverRefused(handing.missing()))
            self._handing = None

    def _appoint(self, handing: LeadershipTransfer, leader: int) -> None:
        vote = Vote(leader, self.proposed, handing.round, self.epoch)
        vote_data = appoint(vote.leader, vote.zxid, vote.round, vote.peer_epoch)
        for one in self._in_phase(HandlerPhase.LIVE):
            if one.sid in handing.willing or one.heartbeats is not None:
                packet = (Kind.HAND_OVER, 0, vote_data, None)
                self.state.out.append(SendPackets(one.conn, (packet,)))
        self.appointed = vote if handing.stays else None
        self._end(f"server {leader} takes over")

    def learner_sync(self, conn: int) -> None:
        self.sync(Op.SYNC, conn)

    def disconnected(self, conn: int) -> None:
        self.sides.disconnected(conn)
        link = self.handlers.get(conn)
        if link is not None:
            self._forget(link)

    # ---- heartbeats

    def _beat(self) -> None:
        """Ticks call this, and so do other steps: a long series of steps delays the next tick."""
        self._beat_ms = self.state.now_ms + self.state.settings.period_ms
        self.sides.beat(busy=self._busy)

    def busy(self, zxid: int) -> None:
        """Announce that the learners may hear nothing while this transaction is prepared."""
        self._long_zxid = zxid
        if not self._busy:
            self._busy = True
            self._beat()

    def _tick_heartbeats(self) -> None:
        now = self.state.now_ms
        for link in self.handlers.values():
            if link.heartbeats is not None:
                link.heartbeats.tick(now)
        self._busy = False
        self._beat()

    def has_long_work(self) -> bool:
        """Whether the followers may be silent because of a transaction that was announced."""
        return self.committed < self._long_zxid

    def is_cut_off(self) -> bool:
        """Whether the followers whose heartbeats have stopped could elect another leader."""
        state = self.state
        silent = {
            link.sid
            for link in self.handlers.values()
            if link.sid is not None
            and not link.observer
            and link.heartbeats is not None
            and link.heartbeats.overdue(state.now_ms, CUT_OFF_TIMEOUTS)
        }
        if not silent or self.has_long_work():
            return False
        return all(verifier.contains_quorum(silent) for verifier in state.verifiers)

    def abandon(self, reason: str) -> None:
        """Leave the role, because the followers have left or cannot be reached."""
        self._end(reason, dead=True)

    # ---- time

    def lease_ms(self) -> int:
        """Until when a quorum counts as heard of."""
        state = self.state
        heard = {
            link.sid: link.heard_ms
            for link in self.handlers.values()
            if link.sid is not None and link.heard_ms is not None and not link.observer
        }
        heard[state.sid] = state.now_ms
        return joint_point(self._oracled(state.verifiers), heard) + state.settings.sync_ms

    def tick(self) -> None:
        now = self.state.now_ms
        self._end_if_overdue()
        if self.over is not None:
            return
        for link in list(self.handlers.values()):
            if link.overdue(now):
                self._drop(link, f"timed out in phase {link.phase.name}", dead=True)
        if self.phase is not LeaderPhase.BROADCAST:
            return
        self._tick_heartbeats()
        handing = self._handing
        if handing is not None and now > handing.deadline_ms:
            self._give_up_handing_over(handing)
        elif handing is not None and handing.probe is not None:
            handing.probe.tick()
        self._watch_quorum()

    def _watch_quorum(self) -> None:
        """Check the quorum once a tick, and send PING twice a tick."""
        state, now = self.state, self.state.now_ms
        if self.over is not None:
            return
        if now >= self._next_check_ms:
            self._next_check_ms = now + state.settings.tick_ms
            synced = {state.sid}
            synced.update(
                link.sid
                for link in self.handlers.values()
                if link.sid is not None and link.synced_ms >= now and not link.observer
            )
            verifiers = self._oracled(state.verifiers)
            if not all(verifier.contains_quorum(synced) for verifier in verifiers):
                self.abandon("not enough followers are synced")
                return
            if state.oracle is not None:
                self._try_to_commit()  # what the oracle alone is waited for
                self._ask()
        lease_ms = self.lease_ms()
        if lease_ms >= now:
            state.mark(0, lease_ms - state.settings.sync_ms)
        if now >= self._next_ping_ms:
            self._next_ping_ms = now + state.settings.tick_ms // 2
            self._ping([link for link in self.handlers.values() if link.phase in FORWARDING])
            fresh_ms = state.freshness.fresh_ms(state.positions.delivered)
            self.sides.announce(self.committed, 0 if fresh_ms is None else now - fresh_ms)

    def _ping(self, links: Sequence[LearnerHandler]) -> None:
        packet = (Kind.PING, self.proposed, None, None)
        for link in links:
            if link.slow(self.state.now_ms, self.state.settings.sync_ms):
                self._drop(link, "a proposal was not acknowledged within syncLimit", dead=True)
            else:
                link.pinged(self._question, self.state.now_ms, self.committed)
                self.state.out.append(SendPackets(link.conn, (packet,)))
