"""A member's service to its clients: the current role, and the messages to the front-ends.

    begun => there is a role, the tree is loaded, every front-end has been sent BEGIN
    announced = the last COMMITTED that front-ends were sent; storage hears it a little later
    held = rows of the log above `announced`, with their effects

A front-end gets transactions together with the word that they are committed: it can do nothing with
them before, and each message costs a wake-up. Before go the answers that stand before them in their
clients' order. Whatever a role that is over was asked is lost. Nothing is announced between two
roles, so front-ends that have kept their connections get every transaction with the next BEGIN.

A leader proposes what it has prepared in batches (pacing.py).
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.base import failpoints
from zkd.base.bus.messages import (
    HOLD,
    NO_GRANT,
    READ_ONLY,
    REFUSE,
    CommittedMessage,
    ConfiguredMessage,
    FreshMessage,
    TermMessage,
    TxnsMessage,
    encode,
)
from zkd.base.bus.txns import BODY, ZXID, are_large, for_storage, without_bodies
from zkd.config.derived import election_wait_s, staleness_s
from zkd.config.servers import OBSERVER
from zkd.server.peer.frontend_link import FrontEndLink
from zkd.server.peer.held import Held
from zkd.server.peer.member.pacing import Pacing
from zkd.server.peer.role import NOBODY, Role
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import Propose
from zkd.zab.leading.leader import Leader

if TYPE_CHECKING:
    import asyncio

    from zkd.config import Config
    from zkd.server.peer.frontends import FrontEnds
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.metrics import MemberMetrics
    from zkd.server.peer.storage_link import StorageLink
    from zkd.server.peer.validator import Validator
    from zkd.tree.apply import Applied
    from zkd.zab.outputs import Serving, Synced, Touched

STORAGE_AFTER_S: Final = 0.01
"""By how much storage may hear later than clients what is committed."""
BEGIN_BYTES: Final = 64 << 20
"""The maximum size of the committed transactions that front-ends get with a BEGIN."""
TIMER_S: Final = 0.001
"""The resolution of the loop's timers."""


class Service:
    """Hands out what the core has ordered, on behalf of the present role."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        driver: Driver,
        storage: StorageLink,
        frontends: FrontEnds,
        validator: Validator,
        metrics: MemberMetrics,
    ) -> None:
        self._config = config
        self._loop = loop
        self._driver = driver
        self._storage = storage
        self._frontends = frontends
        self._validator = validator
        self._metrics = metrics
        self.role: Role | None = None
        """None while there is no leader, and while this server is brought up to date."""
        self.begun = False
        self.serial = 0
        """Counts the roles."""
        self._serving: Serving | None = None
        """What the core has said of the present role; None in read-only mode."""
        self._awaited_until = 0.0
        self._taken_at = 0.0
        """When the present role began."""
        self.configuration: tuple[bytes, int, int] | None = None
        """What the ensemble has agreed on without a transaction: text, version, time in ms."""
        self.announced = 0
        self.committed = 0
        """By the core's last word; `announced` follows."""
        self.held = Held()
        self.prepared: list[tuple[Any, ...]] = []
        """Whole transactions that this leader has proposed and the core has not appended yet."""
        self._pacing = Pacing()
        self._queue: list[tuple[int, int, bytes]] = []
        """First and last zxid, and frame, of what front-ends get when it begins to be committed."""
        self._queued_after = 0
        """Front-ends have everything handed out up to here, the queue begins above."""
        self._storage_knows = 0
        """The last COMMITTED that storage was sent."""
        self._storage_due = 0.0
        """When storage has to be sent the next one."""
        self._announcing: asyncio.TimerHandle | None = None

    # -- beginning and end ---------------------------------------------------------------------

    def start_at(self, committed: int) -> None:
        """Storage has begun an incarnation, and knows that this is committed."""
        self.announced = self.committed = self._storage_knows = committed

    def snapshot_installed(self, zxid: int, end: int) -> None:
        """A leader's snapshot at `zxid` has taken the tree's place; the log ends at `end`."""
        self.announced = self._storage_knows = zxid
        # The ensemble may have gone on from less than was committed here.
        self.committed = max(zxid, min(self.committed, end))

    def take(self, role: Role, serving: Serving | None = None) -> None:
        """Serve in this role, as soon as the tree is there."""
        self.role, self._serving, self._taken_at = role, serving, monotonic()
        self.serial += 1
        self._pacing = Pacing()
        if self._validator.tree is not None:
            self.begin()

    def begin(self) -> None:
        """Serve clients and learners: there is a role, and the tree."""
        role = self.role
        assert role is not None
        role.begin()
        serves = not role.leads or self._config.leader_serves
        if not serves or role.read_only:
            self.dismiss()
        if not self.awaited or self.held.size() > BEGIN_BYTES:
            self.flush()  # front-ends read from the disk what is committed
        if serves:
            self.begun = True
            self._awaited_until = 0.0
            self._queued_after = self.held.last(self.announced)
            self._begin(list(self._frontends.links.values()))
            self.flush()
        role.resume()

    def end(self, *, keep: bool) -> None:
        """Serve nobody. `keep`: clients may wait for the next role."""
        begun, self.begun = self.begun, False
        if self.role is not None:
            self.role.end()
        self.role = None
        self._queue.clear()
        if begun:
            self._frontends.grant(NO_GRANT, HOLD if keep else REFUSE)
            if keep:
                self._await()
        elif not keep:
            self.dismiss()
        for link in self._frontends.links.values():
            link.conns.clear()
            link.answers = []

    def _await(self) -> None:
        config = self._config
        line = config.servers.get(config.my_id or 0)
        observes = line is not None and line.role == OBSERVER
        wait_s = max(config.election_wait / 1000, staleness_s(config) if observes else 0.0)
        self._awaited_until = monotonic() + wait_s

    @property
    def awaited(self) -> bool:
        """Whether front-ends may be keeping connections for the next role."""
        return monotonic() < self._awaited_until

    def dismiss(self) -> None:
        """Have the connections closed that wait for the next role."""
        if self.awaited:
            self._awaited_until = 0.0
            self._frontends.grant(NO_GRANT, REFUSE)

    def join(self, name: str, launch: int, living: list[Any]) -> None:
        """A front-end reports, with the connections that it has kept from the last peer."""
        link = self._frontends.join(name, launch)
        if link is None:
            return
        for number in list(link.conns):  # it has closed them before it joins again
            self._frontends.gone(link, number)
        if self.begun:
            self.hand_on()
            self._begin([link])
        elif living:
            self._await()

    def _begin(self, links: list[FrontEndLink]) -> None:
        serving = self._serving
        pending = [txn for txn in self.held.txns() if txn[ZXID] <= self._queued_after]
        pending = [] if serving is None else without_bodies(pending)
        until, writes = self._until(), self._writes()
        self._send_freshness()
        for link in links:
            if self.configuration is not None:
                link.outbox.send(ConfiguredMessage(*self.configuration))
            if serving is not None:
                observes = serving.role is ServerState.OBSERVING
                term = TermMessage(
                    self.serial, serving.epoch, serving.relayed, observes, self.announced
                )
                link.outbox.send(term)
            committed = max(self.announced, min(self.committed, self._queued_after))
            self._frontends.begin(link, committed, pending, until=until, writes=writes, alone=False)

    # -- grants --------------------------------------------------------------------------------

    def grant(self) -> None:
        """Let front-ends serve on."""
        if self.begun:
            self._send_freshness()
            self._frontends.grant(self._until(), self._writes())

    def _send_freshness(self) -> None:
        """An observer's front-ends enforce `observer.maxStaleness` by their own clock."""
        serving, core = self._serving, self._driver.core
        if serving is None or core is None or serving.role is not ServerState.OBSERVING:
            return
        fresh_ms = core.state.freshness.fresh_ms(core.state.positions.delivered)
        message = FreshMessage(self._taken_at if fresh_ms is None else fresh_ms / 1000)
        for link in self._frontends.links.values():
            link.outbox.send(message)

    def grant_if_changed(self) -> None:
        """Tell front-ends at once when writes are to be held, and when not any longer."""
        ready = self.begun and self._validator.tree is not None
        if ready and self._writes() != self._frontends.writes:
            self.grant()

    def _until(self) -> float:
        """Until when clients may be served, by the core's word; of reads alone, by our own."""
        if self.role is not None and self.role.read_only:
            return monotonic() + self._frontends.grace_s
        core = self._driver.core
        lease_ms = core.lease_ms if core is not None else None
        return lease_ms / 1000 + election_wait_s(self._config) if lease_ms else NO_GRANT

    def _writes(self) -> int:
        """What front-ends may do with writes."""
        if self.role is not None and self.role.read_only:
            return READ_ONLY
        return self._validator.writes()

    # -- handing out ---------------------------------------------------------------------------

    @property
    def leads(self) -> bool:
        """Does this server lead, and serve?"""
        return self.role is not None and self.role.leads

    def seen_zxid(self) -> int:
        """The last transaction that a client must see who gets a session now."""
        return self._validator.zxid if self.leads else self.announced

    def resume(self) -> None:
        """A step of the core is through."""
        if self.role is not None:
            self.role.resume()

    def synced(self, output: Synced) -> None:
        """A sync of one of this server's clients is through."""
        if self.role is not None:
            self.role.synced(output)

    def touched(self, output: Touched) -> None:
        """A learner reports which sessions it has heard of."""
        if self.role is not None:
            self.role.touched(output)

    def answered_by(self, applied: Applied) -> tuple[int, int, int, Any]:
        """Whose request this transaction of the leader's answers (`Role.answered_by`)."""
        if self.role is None:
            return (*NOBODY, applied.results)
        return self.role.answered_by(applied)

    def hand_on_in_turn(self) -> None:
        """Hand on, but let a small batch wait for the one before."""
        if self._waits():
            self._send_answers()
        else:
            self.hand_on()

    def _waits(self) -> bool:
        """Whether what this leader has prepared waits for its last batch."""
        size, core = len(self._validator.batch), self._driver.core
        if not size or core is None or not isinstance(core.role, Leader):
            return False
        if core.role.is_handing_over():  # a batch that is never proposed costs a reload of the tree
            return False
        return self._pacing.waits(size, self._storage.durable, core.role.committed)

    def hand_on(self) -> None:
        """Send the answers; give what has been prepared to the core, which has it appended and
        proposed."""
        self._send_answers()
        validator = self._validator
        if validator.batch:
            batch = validator.take_batch()
            self._pacing.proposed(batch[-1][ZXID])
            self.prepared.extend(batch)
            self._metrics.proposed(batch)
            self._driver.feed(Propose([(txn[ZXID], txn[BODY]) for txn in batch]))
            preparer = validator.preparer
            if preparer.has_refusals():
                validator.log_refusals()
        elif not self._driver.stepping:
            self.flush()

    def hand_out(self, batch: list[tuple[Any, ...]]) -> None:
        """Transactions of the log, to storage and to the front-ends that serve."""
        storage = self._storage
        incarnation, seq = storage.incarnation, storage.seq + len(self._queue)
        large = are_large(batch)
        frame = for_storage(incarnation, seq, batch)
        self.held.add(batch, frame)
        assert storage.outbox is not None
        failpoints.hit("peer.before-storage")
        if large or self.announced <= self._storage_knows:
            storage.outbox.send_frame(frame)
        else:  # storage is woken once for both
            self._storage_knows = self.announced
            storage.outbox.send_frames(
                [encode(CommittedMessage(incarnation, self.announced)), frame]
            )
        failpoints.hit("peer.after-storage")
        if self.begun:
            if large:
                frame = encode(TxnsMessage(incarnation, seq, without_bodies(batch)))
            self._queue.append((batch[0][ZXID], batch[-1][ZXID], frame))

    def flush(self) -> None:
        """Announce what is committed, and propose what has waited for the last batch."""
        self.announce()
        core = self._driver.core
        if core is not None and isinstance(core.role, Leader):
            self._pacing.progress(self._storage.durable, core.role.committed, monotonic())
        if self._validator.batch and not self._waits():
            self.hand_on()

    def announce(self) -> None:
        """Announce what is committed, and send the answers that come before it in their clients'
        order."""
        if self.role is None or self._validator.tree is None:
            return
        self.role.before_commit(self.committed)
        self._send_answers()
        if self.committed > self.announced:
            self._announce()

    def _announce(self) -> None:
        if self.announced <= self._storage_knows:
            self._storage_due = monotonic() + STORAGE_AFTER_S
        zxid = self.announced = self.committed
        self.held.drop(zxid)
        if self.begun:
            self._hand_committed(zxid)
        if self._announcing is None:
            self._announcing = self._loop.call_later(STORAGE_AFTER_S, self._announce_to_storage)

    def _hand_committed(self, zxid: int) -> None:
        """The transactions and the word that they are committed, at once."""
        storage, queue, frames = self._storage, self._queue, []
        while queue and queue[0][0] <= zxid:
            _, self._queued_after, frame = queue.pop(0)
            frames.append(frame)
        storage.seq += len(frames)
        frames.append(encode(CommittedMessage(storage.incarnation, zxid)))
        for link in self._frontends.links.values():
            link.outbox.send_frames(frames)
            failpoints.hit("peer.between-frontends")

    def _announce_to_storage(self) -> None:
        """It takes what is committed into the tree: no client waits for that."""
        self._announcing = None
        connected = self._storage.outbox is not None and self._driver.core is not None
        if not connected or self.announced <= self._storage_knows:
            return
        left_s = self._storage_due - monotonic()
        if left_s > TIMER_S:  # the next transactions may still take it along
            self._announcing = self._loop.call_later(left_s, self._announce_to_storage)
        else:
            self._storage_knows = self.announced
            self._storage.send(CommittedMessage(self._storage.incarnation, self.announced))

    def _send_answers(self) -> None:
        """An answer of a leader's first moments waits for no transaction of its epoch."""
        tree = self._validator.tree
        if tree is not None and self._validator.zxid > tree.zxid:
            for link in self._frontends.links.values():
                link.answers = [(n, x, min(z, tree.zxid), *rest) for n, x, z, *rest in link.answers]
        self._frontends.send_answers()
