"""One server of a group: the real `QuorumPeer`, and a driver that has everything in memory.

It keeps the driver's duties of docs/development/zab.md: outputs in their order, one disk, nothing
told before it is durable, time measured by a clock that never goes back. It can crash at any
moment: between two outputs of a step, before, within and after each write, before the core hears of
it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from tests.faults.zab.disk import Disk, Order, Stream
from tests.faults.zab.front import Front
from tests.faults.zab.leased_front import LeasedFront
from tests.faults.zab.network import Conn, Item
from tests.faults.zab.resuming_front import ResumingFront
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, Packet, differs
from zkd.zab import failure_detection
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import Txn
from zkd.zab.leading.leader import Leader, LeaderPhase
from zkd.zab.learning.learner import Learner
from zkd.zab.peer import QuorumPeer
from zkd.zab.settings import StoredState

if TYPE_CHECKING:
    from tests.faults.zab.group import Group

_FOR_FRONT = (
    o.LearnerRequest,
    o.RevalidateAsked,
    o.Touched,
    o.Synced,
    o.Revalidated,
    o.Confirmed,
    o.Moved,
)
_BY_LEADER = (i.Propose, i.LearnerSync)
_OF_A_ROLE = (*_BY_LEADER, i.RevalidateAnswer, i.Forward, i.Revalidate, i.Sync, i.ReportSessions)
"""What waits to be handed in and means nothing once the role is over."""


class Node:
    def __init__(self, group: Group, sid: int) -> None:
        self.group = group
        self.sid = sid
        self.disk = Disk()
        leased = LeasedFront if group.election_wait_ms is None else ResumingFront
        self.front = leased(self) if group.leases else Front(self)
        self.life = 0
        self.peer: QuorumPeer | None = None
        self.conns: dict[int, Conn] = {}
        self.delivered = 0
        self.applied: list[Txn] = []
        self.members = group.membership
        """What its files said when it started, or the configuration that it has activated since."""
        self.role = ServerState.LOOKING
        self.serving = False
        self.epoch = 0
        self.outputs: list[o.Output] = []
        """All of this life, for tests that look."""
        self.slow_ms = 0
        """At least so long takes one thing at the disk."""
        self.disk_stalled_until_ms = 0
        """Until then no write ends, and the tree on disk stays as it is."""
        self.skew_ms = 0
        self._clock_ms = 0
        self.stalled_until_ms = 0
        self._period_ms = 0
        self._roles = 0
        self._voted = True
        """Since it has looked for a leader last."""
        self._orders: list[Order] = []
        self._writing = False
        self._events: list[i.Input] = []
        self._stepping = False

    def finds(self, sid: int) -> bool:
        """Does it know the address of another server?"""
        known = (self.members, *(one.membership for one in self.disk.lists))
        if self.disk.seen is not None and self.group.guarantees.checked:
            known += (self.disk.seen,)  # as a member does; the earlier seeds keep their lives
        return not self.group.files or any(sid in one.servers for one in known)

    # ---- time

    @property
    def clock_ms(self) -> int:
        """The server's own clock. It stands still where the machine's goes back."""
        self._clock_ms = max(self._clock_ms, self.group.now + self.skew_ms)
        return self._clock_ms

    @property
    def stalled(self) -> bool:
        return self.group.now < self.stalled_until_ms

    @property
    def writing(self) -> bool:
        """Something is on its way to the disk."""
        return bool(self._orders)

    def stall(self, ms: int) -> None:
        """The process stands still; what comes meanwhile waits. Its disk goes on."""
        if self.peer is not None:
            life = self.life
            self.stalled_until_ms = self.group.now + ms
            self.group.at(self.stalled_until_ms, lambda: self._goes_on(life))

    def _goes_on(self, life: int) -> None:
        if life == self.life and not self.stalled:
            self.feed()

    # ---- life

    def start(self, *, trusted: bool = True) -> None:
        disk, group = self.disk, self.group
        self.life += 1
        standing = StoredState(
            self.sid,
            disk.accepted,
            disk.current,
            disk.end(),
            disk.tree_zxid,
            trusted and disk.trusted,
            disk.sound,
            disk.doubts,
            identity=disk.identity if self.sid in group.identifying else None,
            new_id=f"{self.sid:08x}{self.life:08x}",
            progress=disk.progress if self.sid in group.marking & group.identifying else None,
        )
        self.members = disk.committed or group.files.get(self.sid, group.membership)
        settings = group.settings
        if self.sid in group.committing_early:
            settings = replace(settings, early_commits=True)
        if self.sid in group.delivering_ahead:
            settings = replace(settings, delivers_ahead=True)
        if self.sid in group.measuring:
            settings = replace(settings, measures_waits=True)
        if self.sid in group.by_master:
            settings = replace(settings, behind_master=True)
        if self.sid in group.beating:
            election = replace(settings.election, brief_ms=settings.election.finalize_ms // 10)
            timeout_ms = group.beating[self.sid]
            settings = replace(settings, heartbeat_timeout_ms=timeout_ms, election=election)
        self._period_ms = settings.period_ms if self.sid in group.beating else settings.tick_ms // 4
        for region in group.regions:
            if self.sid in region:
                settings = replace(settings, region=region)
        self.peer = QuorumPeer(standing, settings, disk, self.members, disk.seen, disk.lists)
        self.delivered, self.applied = disk.tree_zxid, list(disk.tree)
        self.front.replaced(self.applied)
        self.outputs = []
        self._clock_ms = self.stalled_until_ms = 0
        self._orders, self._writing = [], False
        group.log(self.sid, "starts", standing)
        if group.oracle_says:
            self.feed(i.Oracle(group.oracle_says[self.sid]))
        self._tick(self.life)

    def crash(self, *, machine: bool = True) -> None:
        """Power fails: what was not durable is gone, or it is not. Without `machine` the
        connections of a `ResumingFront` survive in any case."""
        if self.peer is None:
            return
        self.life += 1
        self.peer = None
        fate = self.disk.crash(self._orders, self.group.random) if self._orders else "idle"
        self.disk.beside = None
        self.group.count(f"crash:{fate}")
        self.group.log(self.sid, "crashes, writes", fate)
        self._orders = []
        self._events.clear()
        if machine:
            self.front.crashes()
        self._leave_role()
        for conn in list(self.conns.values()):
            self.group.network.cut(conn)
        self.conns.clear()

    def _leave_role(self) -> None:
        self.serving = False
        self.role = ServerState.LOOKING
        self.front.ends()

    def _tick(self, life: int) -> None:
        if life != self.life or self.peer is None:
            return
        group = self.group
        if self.stalled:
            group.at(self.stalled_until_ms, lambda: self._tick(life))
            return
        self.feed(i.Tick())
        self.front.expire()
        group.after(self._period_ms, lambda: self._tick(life))

    def catch_up(self) -> None:
        """Hand in what has waited during a stall."""
        if self._events:
            self.feed()

    def feed(self, *events: i.Input) -> None:
        self._events.extend(events)
        if self._stepping or self.stalled:
            return
        self._stepping = True
        while self._events and self.peer is not None:
            event = self._events.pop(0)
            if isinstance(event, _BY_LEADER) and self.peer.next_zxid is None:
                continue
            self._step(self.peer, event)
        self._stepping = False
        if self.peer is not None and self.peer.deadline_ms is not None:
            deadline, life = self.peer.deadline_ms, self.life
            when = max(deadline - self.skew_ms, self.group.now + 1)
            self.group.at(when, lambda: self._deadline(life, deadline))

    def _step(self, peer: QuorumPeer, event: i.Input) -> None:
        outputs = peer.step(event, self.clock_ms)
        self.outputs += outputs
        group = self.group
        group.steps += 1
        crashes = group.output_crash_chance and outputs
        for output in outputs:
            may_crash = crashes and (group.files or not isinstance(output, o.SaveLists))
            if may_crash and group.random.random() < group.output_crash_chance:
                group.count("crash points:output")
                group.crash_at_persist(self)
            if self.peer is not peer:
                return
            self._carry(output)
        if self.peer is peer and isinstance(peer.role, Learner) and not self.serving:
            group.checks.final(self, peer.role.final_zxid())
        self._events[0:0] = self.front.flush()

    def _deadline(self, life: int, deadline: int) -> None:
        if self.stalled:
            self.group.at(self.stalled_until_ms, lambda: self._deadline(life, deadline))
        elif life == self.life and self.peer is not None and self.peer.deadline_ms == deadline:
            self.feed(i.Tick())

    # ---- outputs

    def _carry(self, output: o.Output) -> None:
        group = self.group
        if isinstance(output, o.Append):
            self._write(Order(output, i.Appended(output.txns[-1][0])))
        elif isinstance(output, o.SaveEpochs):
            self._write(Order(output, i.EpochsSaved(output.accepted, output.current)))
        elif isinstance(output, o.Truncate):
            self._write(Order(output, i.Truncated(output.zxid)))
        elif isinstance(output, o.ReceiveSnapshot):
            self._staged = []
            self._receive(output)
        elif isinstance(output, o.StageTxns):
            group.count("staged")
            self._staged += output.txns
        elif isinstance(output, o.InstallSnapshot):
            output = replace(output, txns=[*self._staged, *output.txns])
            answer = i.SnapshotInstalled(output.zxid)
            self._write(Order(output, answer, self._installed, self.disk.beside))
        elif isinstance(output, o.Notify):
            self._voted = True
            group.log(self.sid, f"votes (to {output.to_sid})", output.notification)
            group.checks.notifies(self, output.to_sid, output.notification)
            group.network.notify(self.sid, output)
        elif isinstance(output, o.SendDoubt):
            group.log(self.sid, f"doubts (to {output.to_sid})", output.doubt)
            group.network.tell(self.sid, output.to_sid, i.Doubted(self.sid, output.doubt))
        elif isinstance(output, o.SendTrip):
            group.log(self.sid, f"times a trip (to {output.to_sid})", output.trip)
            group.network.tell(self.sid, output.to_sid, i.TripArrived(self.sid, output.trip))
        elif isinstance(output, o.StoodAside):
            group.log(self.sid, "stands aside", output)
            group.count("leaders that stood aside")
        elif isinstance(output, o.Lateness):
            group.log(self.sid, "is late" if output.late else "keeps up", output)
            group.count("late learners" if output.late else "learners that keep up")
        elif isinstance(output, o.Suspected):
            group.count("suspicions")
        elif isinstance(output, o.Connect):
            if self.finds(output.sid) or output.line is not None:
                self._connect(output, (self.life, self._roles), tries=group.network.connect_tries)
            else:
                self._events.append(i.ConnectFailed("its address is not known"))
        elif isinstance(output, o.AskNeighbor):
            self._ask_neighbour(output)
        elif isinstance(output, o.AnswerNeighbor):
            group.network.answer(output)
        elif isinstance(output, o.ConnectSide):
            role = (self.life, self._roles)
            group.after(group.network.delay(), lambda: self._connect_side(output.conn, role))
        elif isinstance(output, o.Close):
            group.log(self.sid, "closes", output)
            conn = self.conns.get(output.conn)
            group.network.close(conn, self)
            if conn is not None and conn.id not in self.conns:
                self._stream_ended(conn)
        elif isinstance(output, o.RoleChanged):
            self._turn(output)
        elif isinstance(output, o.Serving):
            self.serving, self.epoch = True, output.epoch
            self.disk.doubts, self.disk.is_old = None, False
            group.guarantees.accused.discard(self.sid)
            self.front.serves(output)
            group.served(self, output)
        elif isinstance(output, o.Committed):
            self._deliver(output.zxid)
        elif isinstance(output, o.Halt):
            if output.log_is_good:
                self._outvoted()
            else:
                self._halted(output)
        elif isinstance(output, o.SaveLists):
            group.log(self.sid, "keeps the lists", output)
            self.disk.lists = output.lists
            leader = self.peer.role if self.peer is not None else None
            begins = isinstance(leader, Leader) and leader.phase is LeaderPhase.ADOPTING
            if self.role is ServerState.LEADING and len(output.lists) == 1 and not begins:
                members = output.lists[0].membership
                group.checks.established(self, self.disk.current, members)
        elif isinstance(output, o.SaveIdentity):
            group.log(self.sid, "keeps the identity", output.identity.text())
            group.guarantees.identified(self, output.identity)
            self.disk.identity = output.identity
        elif isinstance(output, o.SaveProgress):
            if output.durable or group.random.random() < 0.8:
                self.disk.progress = output.progress
        elif isinstance(output, o.RolledBack):
            group.log(self.sid, "finds an old disk", output)
            group.guarantees.accuses(self, output.sid)
        elif isinstance(output, o.PutAside):
            group.log(self.sid, "puts its data aside:", output.reason)
            group.guarantees.puts_aside(self, output.reason)
        elif isinstance(output, o.Stranger):
            group.count("strangers refused")
        elif isinstance(output, o.ConfigurationSeen):
            group.log(self.sid, "sees the configuration", output.membership)
            self.disk.seen = output.membership
        elif isinstance(output, o.ConfigurationActivated):
            group.log(self.sid, "activates the configuration", output.membership)
            group.checks.activated(self, output.membership)
            self.members = self.disk.committed = output.membership
        elif isinstance(output, o.HandOverAsked):
            self._events.append(i.HandOver(output.to))
        elif isinstance(output, o.HandOverRefused):
            group.count("hand-overs refused")
        elif isinstance(output, _FOR_FRONT):
            self.front.carry(output)
        elif isinstance(output, o.Warned):
            group.log(self.sid, "warns", output.text)
            if "takes over" in output.text:
                group.count("hand-overs")
            elif output.role_over == failure_detection.REASON:
                group.count("silent leaders left")
            elif output.role_over == failure_detection.CUT_OFF:
                group.count("leaders cut off")
        else:
            self._send(output)

    def differ(self, zxid: int, digest: int) -> None:
        """What a driver does that finds another tree than its leader's: say so, and begin anew."""
        assert self.peer is not None
        role = self.peer.role
        if isinstance(role, Learner) and role.conn is not None:
            self._packets(role.conn, [(Kind.DIFFERS, zxid, differs(digest), None)])
            self.disk.doubts = role.leader
            self.group.log(self.sid, "differs from", role.leader)
            self.stall(100)  # what it has said is on its way
            life = self.life
            self.group.after(99, lambda: self._begin_anew() if life == self.life else None)

    def _outvoted(self) -> None:
        """The others' trees are alike, and not like this one's."""
        self.group.count("leaders outvoted")
        self.disk.sound = False
        self._begin_anew()

    def _halted(self, output: o.Halt) -> None:
        """Only a snapshot can help. Storage keeps running, so the tree has what was delivered."""
        self.group.halted(self, output)
        self.group.count("halts")
        self.group.log(self.sid, "halts", output.reason)
        self.disk.flush(min(self.delivered, self.disk.end()))
        self.crash()
        life = self.life
        self.group.after(5, lambda: self.start(trusted=False) if life == self.life else None)

    def _begin_anew(self) -> None:
        self.crash()
        self.group.after(5, lambda: self.group.restart(self))

    def _turn(self, output: o.RoleChanged) -> None:
        self.group.log(self.sid, output.role.name, output.leader)
        self.group.count(output.role.name)
        self._leave_role()
        self._roles += 1
        self.role = output.role
        if output.role is ServerState.LEADING and not self._voted:
            self.group.count("leaders appointed")
        if output.role is ServerState.LOOKING:
            self._voted = False
            self._events[:] = [e for e in self._events if not isinstance(e, _OF_A_ROLE)]
            self.disk.beside = None
            for conn in list(self.conns.values()):
                self.group.network.cut(conn)

    def _send(self, output: o.Output) -> None:
        if isinstance(output, o.SendPackets):
            self._packets(output.conn, output.packets)
        elif isinstance(output, o.SendProposals | o.SendInforms):
            kind = Kind.PROPOSAL if isinstance(output, o.SendProposals) else Kind.INFORM
            for conn in output.conns:
                self._packets(conn, [(kind, z, body, None) for z, body in output.txns])
        elif isinstance(output, o.SendCommits):
            run = range(output.first, output.last + 1)
            for conn in output.conns:
                self._packets(conn, [(Kind.COMMIT, zxid, None, None) for zxid in run])
        elif isinstance(output, o.SendAcks):
            self.group.checks.acknowledges(self, output.last)
            run = range(output.first, output.last + 1)
            self._packets(output.conn, [(Kind.ACK, zxid, None, None) for zxid in run])
        elif isinstance(output, o.SendPing):
            self._packets(output.conn, [(Kind.PING, output.zxid, self.front.touch_table(), None)])
        elif isinstance(output, o.SendHistory):
            self._send_history(output)
        elif isinstance(output, o.SendSnapshot):
            life = self.life
            self.group.after(
                self.group.random.randint(0, self.group.snapshot_ms),
                lambda: self._send_snapshot(output.conn, life),
            )

    def _packets(self, conn: int, packets: Sequence[Packet]) -> int:
        group = self.group
        if group.traps and packets[-1][0] in group.traps:
            group.spring(self, packets[-1][0])
        return group.network.send(self, conn, packets)

    def _send_history(self, output: o.SendHistory) -> None:
        rows = self.disk.above(output.after, output.upto)
        assert rows, "a history that is not in the log"
        assert rows[-1][0] == output.upto, "a history that is not in the log"
        pairs: list[Packet] = []
        for zxid, body in rows:
            pairs += [(Kind.PROPOSAL, zxid, body, None), (Kind.COMMIT, zxid, None, None)]
        self._sent(output.conn, self._packets(output.conn, pairs))

    def _send_snapshot(self, conn: int, life: int) -> None:
        """The child that writes it has begun; the tree has gone on meanwhile."""
        if life != self.life or self.peer is None or conn not in self.conns:
            return
        if self.stalled:
            self.group.at(self.stalled_until_ms, lambda: self._send_snapshot(conn, life))
            return
        zxid = self.disk.tree_zxid
        self._packets(conn, [(Kind.SNAP, zxid, None, None)])
        stream = Stream(zxid, list(self.disk.tree), self.disk.first(), self.disk.timeline)
        when = self.group.network.send(self, conn, stream)
        self._events.insert(0, i.SnapshotStarted(conn, zxid))
        self.feed()
        self._sent(conn, when)

    def _sent(self, conn: int, when: int) -> None:
        life = self.life

        def tell() -> None:
            if life == self.life:
                self.feed(i.AllSent(conn))

        self.group.at(when, tell)

    def _connect(self, to: o.Connect, role: tuple[int, int], tries: int) -> None:
        if role != (self.life, self._roles) or self.peer is None:
            return
        group = self.group
        if to.sid in group.network.dropping:
            return
        other = self._relay(to.sid) if to.relay else self._whom(to.sid)
        if other is not None and group.network.reachable(self.sid, other.sid):
            group.network.connect(self, other)
        elif tries > 1:
            group.after(20, lambda: self._connect(to, role, tries - 1))
        else:
            self.feed(i.ConnectFailed("nobody listens"))

    def _connect_side(self, main: int, role: tuple[int, int]) -> None:
        if role != (self.life, self._roles):
            return
        network, conn = self.group.network, self.conns.get(main)
        if conn is not None and conn.open and network.reachable(*conn.ends):
            self.group.count("side connections")
            network.connect(self, self.group.nodes[conn.ends[1]], side=True)
        else:
            self.feed(i.ConnectFailed("nobody listens"))

    def _ask_neighbour(self, output: o.AskNeighbor) -> None:
        role = (self.life, self._roles)

        def answered(status: Status | None) -> None:
            if role == (self.life, self._roles):
                self.feed(i.NeighborAnswered(output.sid, status))

        self.group.network.ask(self.sid, output, answered)

    def _relay(self, sid: int) -> Node | None:
        """This server, if its quorum port takes an observer of its region."""
        node = self.group.nodes[sid]
        role = node.peer.role if node.peer is not None else None
        relays = isinstance(role, Learner) and role.master is not None and role.master.relay
        self.group.count("relays joined" if relays else "relays gone")
        return node if relays or isinstance(role, Leader) else None

    def _whom(self, leader: int) -> Node | None:
        """Who takes this learner in: the leader, or for some observers any follower."""
        nodes = self.group.nodes
        if self.sid not in self.group.by_master or self.role is not ServerState.OBSERVING:
            return nodes[leader] if nodes[leader].role is ServerState.LEADING else None
        masters = [
            node
            for node in nodes.values()
            if node.peer is not None
            and isinstance(node.peer.role, Learner)
            and node.peer.role.master is not None
            and node.role is ServerState.FOLLOWING
        ]
        return self.group.random.choice(masters) if masters else None

    def _deliver(self, zxid: int) -> None:
        assert self.peer is not None
        before, group = len(self.applied), self.group
        rows = self.disk.above(self.delivered, zxid)
        if zxid > self.disk.end():
            group.count(f"delivered ahead of the disk:{self.role.name}")
            appends = [one.what for one in self._orders if isinstance(one.what, o.Append)]
            rows += [txn for one in appends for txn in one.txns if self.delivered < txn[0] <= zxid]
        self.applied += rows
        self.delivered = zxid
        group.guarantees.delivered(self, rows)
        group.checks.delivered(self, before)
        self.front.applied(rows)
        chance = group.random.random()
        if chance < group.flush_chance:
            life, stored = self.life, min(zxid, self.peer.state.positions.logged)
            group.after(0, lambda: self._flush(life, stored, purge=chance < group.purge_chance))

    def _flush(self, life: int, zxid: int, *, purge: bool) -> None:
        """The tree on disk goes on to what was delivered."""
        stalled = self.stalled or self.group.now < self.disk_stalled_until_ms
        if life == self.life and not stalled and self.delivered >= zxid > self.disk.tree_zxid:
            self.disk.flush(zxid)
            if purge:
                self.disk.purge()

    # ---- the disk

    def _write(self, order: Order) -> None:
        self.group.guarantees.writes(self, order)
        self._orders.append(order)
        if not self._writing:
            self._write_next()

    def _write_next(self) -> None:
        """All that waits, or a part of it, becomes durable together."""
        group, life = self.group, self.life
        self._writing = bool(self._orders)
        if not self._orders:
            return
        batch = group.random.randint(1, len(self._orders))
        takes_ms = self.slow_ms + group.random.randint(0, group.disk_ms[self.sid])
        group.after(takes_ms, lambda: self._written(life, batch))

    def _written(self, life: int, batch: int) -> None:
        if life != self.life or self.peer is None:
            return
        group = self.group
        if group.now < self.disk_stalled_until_ms:
            again_ms = min(self.disk_stalled_until_ms, group.now + 500)  # the stall may end early
            group.at(again_ms, lambda: self._written(life, batch))
            return
        answers: list[i.Input] = []
        for _ in range(batch):
            order = self._orders.pop(0)
            self.disk.carry_out(order)
            together = answers and isinstance(answers[-1], i.Appended)
            if together and isinstance(order.answer, i.Appended):
                answers.pop()
            answers.append(order.answer)
            often = 1 if isinstance(order.what, o.Append) else 6
            if group.crash_chance and group.random.random() < often * group.crash_chance:
                group.count(f"crash points:{type(order.what).__name__}")
                group.crash_at_persist(self)
                return
        self._write_next()
        self.feed(*answers)

    def _installed(self) -> None:
        disk = self.disk
        self.applied, self.delivered = list(disk.tree), disk.tree_zxid
        self.front.replaced(self.applied)
        self.group.guarantees.delivered(self, self.applied)
        self.group.checks.delivered(self, 0)

    # ---- what arrives

    def _receive(self, output: o.ReceiveSnapshot) -> None:
        conn = self.conns.get(output.conn)
        if conn is None:
            self.feed(i.SnapshotFailed("the connection has ended"))
        elif conn.snap is not None:
            self._keep_stream(conn, conn.snap)
        else:
            conn.wanted = True  # when the stream has come

    def _keep_stream(self, conn: Conn, stream: Stream) -> None:
        def resume() -> None:
            conn.paused = False
            held, conn.held = conn.held, []
            for item in held:
                self.arrived(conn, item)

        def then() -> None:
            life = self.life
            self.group.after(0, lambda: resume() if life == self.life else None)

        self._write(Order(stream, i.SnapshotReceived(stream.zxid), then))

    def arrived(self, conn: Conn, item: Item) -> None:
        if isinstance(item, Stream):
            conn.snap = item
            if conn.wanted:
                self._keep_stream(conn, item)
        elif conn.paused:
            conn.held.append(item)
        else:
            conn.paused = item[-1][0] == Kind.SNAP
            self.feed(i.Received(conn.id, item))

    def ended(self, conn: Conn) -> None:
        if self.conns.pop(conn.id, None) is None or self.peer is None:
            return
        self._stream_ended(conn)
        self.feed(i.Disconnected(conn.id))

    def _stream_ended(self, conn: Conn) -> None:
        if conn.wanted and conn.snap is None and self.sid == conn.ends[0]:
            self.feed(i.SnapshotFailed("the stream broke off"))
