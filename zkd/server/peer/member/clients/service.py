"""A member's service to its clients: the current role, and the messages to the front-ends.

`ClientService.begun` is true once the front-ends have been sent BEGIN for the current role.
`announced` is the last zxid sent to them as COMMITTED, and can be ahead of the log. `stored` is the
last announced zxid that the log has, and `held` has the later transactions.

A front-end gets transactions together with their COMMITTED, because it cannot use them earlier and
each message costs a wake-up. No commit is sent between two roles, so front-ends that have kept
their connections get every transaction with the next BEGIN. An ended role's requests are lost.
"""

from __future__ import annotations

from time import monotonic
from typing import Any, Final

from zkd.base import budget, failpoints
from zkd.base.bus import messages
from zkd.base.bus.txns import BODY, ZXID, frames_of, without_bodies
from zkd.base.pieces import Encoded
from zkd.config import Config
from zkd.config.derived import election_wait_s, in_progress_bytes, staleness_s
from zkd.config.servers import OBSERVER
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients.pacing import Pacing
from zkd.server.peer.member.clients.replayed import ReplayedTxns
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.role import NOBODY, PeerRole
from zkd.server.peer.sessions import FrontEndLink
from zkd.server.peer.storage_link import HeldTxns, StorageLink
from zkd.server.peer.validator import Validator
from zkd.tree.state import Applied
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import Propose
from zkd.zab.outputs import Committed, Serving, Synced, Touched

TURN_BYTES: Final = 1_000_000
"""The learners' requests that a leader takes at once while writes are rationed. Each front-end also
sends all that it has, so a smaller turn would starve the learners' clients."""


class _Queued:
    """A batch of transactions that is kept from the front-ends until its first is committed."""

    def __init__(self, first: int, last: int, frame: Encoded) -> None:
        self.first = first
        self.last = last
        self.frame = frame


class ClientService:
    """Runs the current role, proposes its batches, and sends commits to storage and front-ends."""

    def __init__(
        self,
        config: Config,
        driver: Driver,
        storage: StorageLink,
        frontends: FrontEndLinks,
        validator: Validator,
        metrics: MemberMetrics,
    ) -> None:
        self._config = config
        self._driver = driver
        self._storage = storage
        self._frontends = frontends
        self._validator = validator
        self._metrics = metrics
        self.role: PeerRole | None = None
        """The current role; None during an election and during synchronization."""
        self.begun = False
        self.serial = 0
        """The sequence number of the current role, by which outdated messages are recognized."""
        self._serving: Serving | None = None
        """The Zab core's output that began the current role; None in read-only mode."""
        self._awaited_until = 0.0
        self._taken_at = 0.0
        """When the current role began."""
        self.configuration: messages.ConfiguredMessage | None = None
        """The content of /zookeeper/config, if it was set without a reconfig transaction."""
        self.announced = self.stored = 0
        self.committed = 0
        """The last zxid that the Zab core has committed; front-ends may not know it yet."""
        self.held = HeldTxns()
        self.replayed = ReplayedTxns(budget.REPLAYED.of(config.memory_budget) // config.frontends)
        self._resumed_max = budget.RESUMED_DIFF.of(config.memory_budget)
        self._in_progress_max = in_progress_bytes(config)
        self.ration = 0
        """While writes are slowed for a follower, the `TxnBacklog.total` at which they wait."""
        self.prepared: list[messages.Txn] = []
        """This leader's transactions, with effects, that are proposed but not sent to storage."""
        self._pacing = Pacing()
        self._timer_at = 0.0
        """The monotonic time of the last timer that was set to propose a waiting batch."""
        self._queue: list[_Queued] = []
        self._queued_after = 0
        """The zxid of the last transaction sent to the front-ends; later ones are in `_queue`."""
        self._storage_knows = 0
        """The last zxid that was reported to storage as committed."""

    # -- beginning and end ---------------------------------------------------------------------

    def start_at(self, committed: int) -> None:
        """Treat `committed` as the last commit, known to storage and to the front-ends."""
        self.announced = self.stored = self.committed = self._storage_knows = committed

    def snapshot_installed(self, zxid: int, end: int) -> None:
        """Reset the last committed zxid after a snapshot at `zxid`. The log ends at `end`."""
        self.announced = self.stored = self._storage_knows = zxid
        # The ensemble may have continued from less than was committed here.
        self.committed = max(zxid, min(self.committed, end))

    def configure(self, text: bytes, version: int, time_ms: int) -> None:
        """Set the content of /zookeeper/config. Front-ends get it with their next BEGIN."""
        self.configuration = messages.ConfiguredMessage(text, version, time_ms)

    def take(self, role: PeerRole, serving: Serving | None = None) -> None:
        """Serve in this role once the tree is loaded. `serving` is None in read-only mode."""
        self.role, self._serving, self._taken_at = role, serving, monotonic()
        self.serial += 1
        self._pacing = Pacing()
        if self._validator.tree is not None:
            self.begin()

    def begin(self) -> None:
        """Begin to serve clients and learners. The role must be set and the tree loaded."""
        role = self.role
        assert role is not None
        role.begin()
        replayed = self.replayed.take()
        serves = not role.leads or self._config.leader_serves
        if not serves or role.read_only:
            self.dismiss()
        if self.awaited and self._storage.backlog.after(self.announced) <= self._resumed_max:
            replayed = None  # the front-ends have a tree, and get the DIFF as pending transactions
        else:
            self.flush()  # what is committed comes from `replayed`, or from the disk
        if serves:
            self.begun = True
            self._awaited_until = 0.0
            self._queued_after = self.held.last(self.announced)
            self._begin(list(self._frontends.links.values()), replayed)
            self.flush()
        role.resume()

    def skip_to(self, committed: int) -> None:
        """Let storage apply the log up to `committed`, while this process has no tree. The
        front-ends will read those transactions from the disk."""
        self.announced = max(self.announced, min(self.committed, self._logged()), committed)
        self.committed = max(self.committed, self.announced)
        self._follow_log()
        self.announce_to_storage()

    def end(self, *, keep: bool) -> None:
        """End the role. `keep`: the clients' connections may wait for the next role."""
        begun, self.begun = self.begun, False
        if self.role is not None:
            self.role.end()
        self.role = None
        self._queue.clear()
        if begun:
            self._frontends.grant(messages.NO_GRANT, messages.HOLD if keep else messages.REFUSE)
            if keep:
                self._await()
        elif not keep:
            self.dismiss()
        self._frontends.forget_connections()

    def _await(self) -> None:
        config = self._config
        line = config.servers.get(config.my_id or 0)
        observes = line is not None and line.role == OBSERVER
        wait_s = max(config.election_wait / 1000, staleness_s(config) if observes else 0.0)
        self._awaited_until = monotonic() + wait_s

    @property
    def awaited(self) -> bool:
        """Whether front-ends may still be holding client connections until a new role begins."""
        return monotonic() < self._awaited_until

    def dismiss(self) -> None:
        """Have the front-ends close the connections that wait for the next role."""
        if self.awaited:
            self._awaited_until = 0.0
            self._frontends.grant(messages.NO_GRANT, messages.REFUSE)

    def join(self, name: str, launch: int, living: list[Any]) -> None:
        """Register a front-end, and let it serve if this server does. `living`: the client
        connections that it has kept from the previous peer process."""
        link = self._frontends.join(name, launch)
        if link is None:
            return
        for number in list(link.conns):  # it has closed them before it joins again
            self._frontends.gone(link, number)
        if self.begun:
            self.submit()
            self._begin([link])
        elif living:
            self._await()

    def _begin(self, links: list[FrontEndLink], replayed: messages.Replayed | None = None) -> None:
        """Send BEGIN. A front-end reads the files up to `stored`, and gets the rest with it."""
        self._follow_log()
        serving = self._serving
        committed = max(self.announced, min(self.committed, self._queued_after))
        last = committed if serving is None else self._queued_after
        pending = without_bodies([txn for txn in self.held.txns() if txn[ZXID] <= last])
        until, writes = self._until(), self._writes()
        self._send_freshness()
        for link in links:
            if self.configuration is not None:
                link.outbox.send(self.configuration)
            if serving is not None:
                observes = serving.role is ServerState.OBSERVING
                term = messages.TermMessage(
                    self.serial, serving.epoch, serving.relayed, observes, self.stored
                )
                link.outbox.send(term)
            self._frontends.begin(
                link, committed, pending, until=until, writes=writes, alone=False, replayed=replayed
            )

    # -- grants --------------------------------------------------------------------------------

    def grant(self) -> None:
        """Send the front-ends a new grant, if this server serves."""
        if self.begun:
            self._send_freshness()
            self._frontends.grant(self._until(), self._writes())

    def _send_freshness(self) -> None:
        """Send an observer's front-ends the age of its data, for `observer.maxStaleness`."""
        serving, core = self._serving, self._driver.core
        if serving is None or core is None or serving.role is not ServerState.OBSERVING:
            return
        fresh_ms = core.state.freshness.fresh_ms(core.state.positions.delivered)
        message = messages.FreshMessage(self._taken_at if fresh_ms is None else fresh_ms / 1000)
        for link in self._frontends.links.values():
            link.outbox.send(message)

    def grant_if_changed(self) -> None:
        """Send a new grant at once if the rule for writes has changed."""
        ready = self.begun and self._validator.tree is not None
        if ready and self._writes() != self._frontends.writes:
            self.grant()

    @property
    def is_late(self) -> bool:
        """Whether this server has a role, but sends its clients to members that are much faster."""
        return self._driver.core is not None and self._driver.core.waits.late

    def _until(self) -> float:
        """Return the monotonic time at which a grant that is sent now expires."""
        if self.role is not None and self.role.read_only:
            return monotonic() + self._frontends.grace_s
        if self.is_late:
            return monotonic()
        core = self._driver.core
        lease_ms = core.lease_ms if core is not None else None
        return lease_ms / 1000 + election_wait_s(self._config) if lease_ms else messages.NO_GRANT

    def _writes(self) -> int:
        """Return the grant's rule for writes, such as ACCEPT or HOLD."""
        if self.role is not None and self.role.read_only:
            return messages.READ_ONLY
        return messages.HOLD if self._holds_writes() else self._validator.writes()

    def _holds_writes(self) -> bool:
        backlog = self._storage.backlog
        if self._frontends.lagging or 0 < self.ration <= backlog.total:
            return True
        # Nothing else slows down the clients of a leader that answers ahead of its disk.
        is_ahead = self.announced > self.stored and self.leads
        return is_ahead and backlog.after(self.stored) > self._in_progress_max

    # -- proposals and commits -----------------------------------------------------------------

    @property
    def leads(self) -> bool:
        """Whether this server is the leader of an established epoch."""
        return self.role is not None and self.role.leads

    def room_bytes(self) -> int:
        """Return the size of the requests that this leader may still turn into proposals."""
        if self._holds_writes():
            return 0
        in_progress = self._storage.backlog.after(min(self.committed, self._logged()))
        room = (self._in_progress_max - in_progress) // 2
        if self.ration:
            room = min(room, TURN_BYTES)
        for txn in self.prepared:
            body: bytes = txn[BODY]
            room -= len(body)
        return room

    def is_idle(self) -> bool:
        """Return whether this server has a role with no write in progress, and storage knows of the
        last commit."""
        if self.role is None or self._validator.tree is None or self._validator.batch:
            return False
        return not self.prepared and self.held.last(self.announced) <= self._storage_knows

    def seen_zxid(self) -> int:
        """Return the zxid up to which a newly connected client must see writes."""
        return self._validator.zxid if self.leads else self.announced

    def resume(self) -> None:
        if self.role is not None:
            self.role.resume()

    def on_committed(self, output: Committed) -> None:
        """Record a commit, which `flush` sends to the front-ends when the Zab core is idle."""
        self.committed = output.zxid
        self._metrics.committed(output.zxid)

    def synced(self, output: Synced) -> None:
        if self.role is not None:
            self.role.synced(output)

    def touched(self, output: Touched) -> None:
        if self.role is not None:
            self.role.touched(output)

    def answered_by(self, applied: Applied) -> tuple[int, int, int, Any]:
        if self.role is None:
            return (*NOBODY, applied.results)
        return self.role.answered_by(applied)

    def submit_paced(self) -> None:
        """Propose the prepared batch, unless it should wait for further requests (pacing.py)."""
        if self._waits():
            self._send_answers()
        else:
            self.submit()

    def _waits(self) -> bool:
        """Return whether this leader has a prepared batch that must not be proposed yet."""
        leader = self._driver.leader()
        if leader is None:
            return False
        pacing, batch, now = self._pacing, self._validator.batch, monotonic()
        pacing.progress(self._storage.durable, leader.committed, len(batch), now)
        # In a handover, a batch that is never proposed would cost a reload of the tree.
        if not batch or leader.is_handing_over() or not pacing.waits(batch, now):
            return False
        if pacing.gathers_until not in (0.0, self._timer_at):
            self._timer_at = pacing.gathers_until
            self._driver.call_at(self._timer_at, self.submit_paced)
        return True

    def submit(self) -> None:
        """Send the waiting answers, and have the Zab core log and propose the prepared batch."""
        self._send_answers()
        validator = self._validator
        if validator.batch:
            batch = validator.take_batch()
            self._pacing.proposed(batch, monotonic())
            self.prepared.extend(batch)
            self._metrics.proposed(batch)
            self._driver.feed(Propose([(txn[ZXID], txn[BODY]) for txn in batch]))
            preparer = validator.preparer
            if preparer.refusals.any():
                validator.log_refusals()
        elif not self._driver.stepping:
            self.flush()

    def distribute(self, batch: list[messages.Txn]) -> None:
        """Send a batch to storage, and queue it for the front-ends until it is committed."""
        storage = self._storage
        incarnation, seq = storage.incarnation, storage.seq + len(self._queue)
        frame, logged = frames_of(incarnation, seq, batch)
        self.held.add(batch, logged)
        storage.backlog.add(batch[-1][ZXID], len(frame) + len(logged))
        assert storage.outbox is not None
        failpoints.hit("peer.before-storage")
        if self.stored <= self._storage_knows:
            storage.outbox.send_frame(logged)
        else:  # storage is woken once for both
            self._storage_knows = self.stored
            storage.outbox.send_frames([messages.committed_frame(incarnation, self.stored), logged])
        failpoints.hit("peer.after-storage")
        if self.begun:
            self._queue.append(_Queued(batch[0][ZXID], batch[-1][ZXID], frame))
        else:
            self.replayed.add(batch[-1][ZXID], frame)

    def flush(self) -> None:
        """Send new commits to the front-ends, and propose a batch that has waited for them."""
        self.announce()
        if not self._waits() and self._validator.batch:
            self.submit()

    def announce(self) -> None:
        """Send the front-ends the queued answers that need no transaction, then new commits."""
        if self.role is not None and self._validator.tree is not None:
            zxid = self.committed
            if zxid > self.announced:
                zxid = min(zxid, self.applied())
            self.role.before_commit(zxid)
            self._send_answers()
            if zxid > self.announced:
                self.announced = zxid
                if self.begun:
                    self._send_committed(zxid)
        self._follow_log()

    def applied(self) -> int:
        """Return the last zxid that was given to storage. A later one may be committed: its
        transaction waits for the tree to load, or was refused because its digest differs."""
        return max(self._logged(), self.held.last(self.announced))

    def _logged(self) -> int:
        core = self._driver.core
        return 0 if core is None else core.state.positions.logged

    def _follow_log(self) -> None:
        """Forget the announced transactions that have become durable."""
        if self.stored < self.announced:
            stored = min(self.announced, self._logged())
            if stored > self.stored:
                self.stored = stored
                self.held.drop(stored)

    def _send_committed(self, zxid: int) -> None:
        """Send the front-ends the queued batches up to `zxid` together with their COMMITTED."""
        storage, queue, frames = self._storage, self._queue, []
        while queue and queue[0].first <= zxid:
            queued = queue.pop(0)
            self._queued_after = queued.last
            frames.append(queued.frame)
        storage.seq += len(frames)
        frames.append(messages.committed_frame(storage.incarnation, zxid))
        for link in self._frontends.links.values():
            link.outbox.send_frames(frames)
            failpoints.hit("peer.between-frontends")

    def announce_to_storage(self, *, stopping: bool = False) -> None:
        """Tell storage the last durable commit, unless a batch has. No client waits for this. A
        peer that is `stopping` names all that clients have seen, which storage logs first."""
        zxid = self.announced if stopping else self.stored
        connected = self._storage.outbox is not None and self._driver.core is not None
        if connected and zxid > self._storage_knows:
            self._storage_knows = zxid
            self._storage.send(messages.CommittedMessage(self._storage.incarnation, zxid))

    def _send_answers(self) -> None:
        """Send the queued answers, with their zxids capped at the last transaction's. A new epoch's
        initial zxid has no transaction, so a front-end would wait for it forever."""
        tree = self._validator.tree
        if tree is not None and self._validator.zxid > tree.zxid:
            for link in self._frontends.links.values():
                link.answers = [(n, x, min(z, tree.zxid), *rest) for n, x, z, *rest in link.answers]
        self._frontends.send_answers()
