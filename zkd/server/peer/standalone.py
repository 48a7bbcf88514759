"""The role of a standalone server: a transaction is committed once storage reports it durable.

    OPENING   storage is starting. Reads continue, and writes wait for AWAY_S. After that, the
              waiting connections are closed, and writes are refused until storage is back
    SERVING   each batch goes to storage and to the front-ends in one message
    FULL      an append has failed. Transactions that are not durable are dropped, writes are
              refused, and storage is asked again every second

Sessions expire only in SERVING. A new incarnation gets the transactions that are not durable.
"""

from __future__ import annotations

from time import monotonic
from typing import Any, Final

from zkd.base import failpoints
from zkd.base.bus import messages
from zkd.base.bus.txns import ZXID, are_large, frames_of
from zkd.base.errors import NO_REASON, Reason
from zkd.base.pieces import Encoded
from zkd.config import Config
from zkd.ops.local.replaying import can_replay_again
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.primary import Primary
from zkd.server.peer.sessions import Conn, FrontEndLink, SessionTable
from zkd.server.peer.storage_link import RETRY_S, HeldTxns, StorageLink
from zkd.server.peer.validator import Validator
from zkd.storage import identity
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader
from zkd.telemetry.logs import Log
from zkd.telemetry.status.reasons import DISK_FULL
from zkd.zab.zxid import epoch_of

OPENING: Final = 0
SERVING: Final = 1
FULL: Final = 2
AWAY_S: Final = 2.0
"""The longest time that writes wait for a dead storage process to restart."""


class Standalone(Primary):
    """The role of a standalone server: orders writes, and commits them once they are durable."""

    def __init__(
        self,
        config: Config,
        log: Log,
        storage: StorageLink,
        frontends: FrontEndLinks,
        sessions: SessionTable,
        validator: Validator,
        metrics: PeerMetrics,
    ) -> None:
        super().__init__(log, frontends, sessions, validator, metrics)
        self._config = config
        self._storage = storage
        self.state = OPENING
        self.held = HeldTxns()
        """The transactions that were sent to storage and are not durable yet."""
        self._waiting: list[tuple[FrontEndLink, list[Any]]] = []
        """The requests that wait for the storage process to start, with their front-ends."""
        self._away_at = 0.0
        """When the storage process died, by the monotonic clock."""
        self._refusing = False
        """Whether writes are refused because storage has been down for longer than AWAY_S."""
        self._retry_at = 0.0

    # -- seen from outside ---------------------------------------------------------------------

    @property
    def blocker(self) -> Reason:
        """The reason why writes cannot be logged now, for operators; empty if they can."""
        if self.state == FULL:
            return DISK_FULL
        if self.state == OPENING:
            return Reason("storage_starting", "the storage process is restarting")
        return NO_REASON

    def seen_zxid(self) -> int:
        """Return the zxid up to which a newly connected client must see writes."""
        return self.validator.zxid if self.state == SERVING else self._storage.durable

    # -- requests ------------------------------------------------------------------------------

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        if self.state == SERVING:
            super().handle(link, items)
        elif self.state == OPENING and not self._refusing:
            self._waiting.append((link, items))
        else:
            self._refuse(link, items)

    def _refuse(self, link: FrontEndLink, items: list[Any]) -> None:
        """While the log is unwritable, disconnect clients that write or ask for a new session."""
        for number, xid, op, payload in items:
            if op in (messages.REATTACH, messages.GONE, messages.IDENTITIES):
                self.handle_connection(link, number, xid, op, payload)
            else:
                link.answers.append((number, xid, 0, messages.MOVED, "the server cannot write"))

    def sync(self, link: FrontEndLink, conn: Conn, xid: int, payload: bytes) -> None:
        decision = self.validator.decide(payload, conn.session, conn.identities)
        link.answers.append((conn.number, xid, self.validator.zxid, messages.SYNCED, decision))

    def submit(self) -> None:
        """Send the queued answers, and then the prepared batch to storage and to all front-ends. A
        front-end cannot use a batch before it is durable, so it is woken only for a large batch,
        which it can then decode during storage's fsync."""
        frontends, validator = self.frontends, self.validator
        frontends.send_answers()
        if validator.batch:
            batch = validator.take_batch()
            storage = self._storage
            large = are_large(batch)
            frame, logged = frames_of(storage.incarnation, storage.seq, batch)
            self.held.add(batch, logged)
            storage.backlog.add(batch[-1][ZXID], len(frame) + len(logged))
            assert storage.outbox is not None
            failpoints.hit("peer.before-storage")
            if not large:
                self._to_frontends(frame, wake=False)
            storage.outbox.send_frame(logged)
            failpoints.hit("peer.after-storage")
            if large:
                self._to_frontends(frame, wake=True)
            storage.seq += 1
            preparer = validator.preparer
            if preparer.refusals.any():
                validator.log_refusals()
        if validator.tree is not None and self._writes() != frontends.writes:
            self.grant(monotonic())

    def _to_frontends(self, frame: Encoded, *, wake: bool) -> None:
        for link in self.frontends.links.values():
            if wake:
                link.outbox.send_frame(frame)
            else:
                link.outbox.send_unheard(frame)
            failpoints.hit("peer.between-frontends")

    # -- periodic work -------------------------------------------------------------------------

    def _writes(self) -> int:
        """Return the grant's rule for writes, such as ACCEPT or REFUSE."""
        if self.state == FULL or self._refusing:
            return messages.REFUSE
        return messages.HOLD if self.frontends.lagging else self.validator.writes()

    def _grant_end(self, now: float) -> float:
        """Return when a grant that is sent now expires. No other server can write or expire a
        session, so the front-ends may serve until the watchdog takes this process for hung."""
        return now + self.frontends.grace_s + self._config.watchdog_timeout / 1000

    def grant(self, now: float) -> None:
        """Send the front-ends a new grant, if the tree is loaded."""
        if self.validator.tree is not None:
            self.frontends.grant(self._grant_end(now), self._writes())

    def tick(self, now: float) -> None:
        """Expire sessions and containers; while storage cannot write, postpone expiry instead."""
        if self.state == FULL:
            self.sessions.postpone(now)
            if now >= self._retry_at:
                self._retry_at = now + RETRY_S
                self._storage.open()
        elif self.state == OPENING:
            self.sessions.postpone(now)
            away_s = now - self._away_at
            if self.validator.tree is not None and not self._refusing and away_s > AWAY_S:
                self._refuse_writes()
        else:
            self.expire(now)
            self.submit()

    def expire_more(self) -> None:
        if self.state == SERVING:
            super().expire_more()

    def _refuse_writes(self) -> None:
        """Refuse writes, because storage has been down for too long. Transactions that were already
        sent are still logged when storage returns, but their clients get no answer."""
        self._refusing = True
        self.log.warning("storage.away", seconds=AWAY_S, held=len(self.held))
        self._drop_waiting()
        self.held.replace([(zxid, 0, 0, 0, *rest) for zxid, _, _, _, *rest in self.held.txns()])
        for link in self.frontends.links.values():
            self._begin(link, [], forget=True)

    def _drop_waiting(self) -> None:
        """Drop the requests that wait for storage to restart. Still handle the notices of logins
        and disconnects, because a front-end expects no answer and would not notice their loss."""
        waiting, self._waiting = self._waiting, []
        for link, items in waiting:
            for number, xid, op, payload in items:
                if op in (messages.GONE, messages.IDENTITIES):
                    self.handle_connection(link, number, xid, op, payload)

    # -- storage -------------------------------------------------------------------------------

    def on_launches(self, launches: dict[str, int]) -> None:
        """Connect to a new launch of storage, and forget the front-ends that have ended."""
        launch = launches.get("storage", 0)
        if self.state == SERVING and self._storage.lost(launch):
            self.state = OPENING
            self._away_at = monotonic()
        self._storage.connect(launch)
        self.frontends.forget_ended(launches)

    def on_opened(self, message: messages.OpenedMessage) -> None:
        """Resume writes in storage's new incarnation, and resend what is not durable."""
        incarnation, durable = message.incarnation, message.durable
        if not self._storage.answers(message):
            return
        storage, validator, frontends = self._storage, self.validator, self.frontends
        storage.opened(incarnation)
        assert durable >= storage.durable, (
            "the storage process has lost transactions that it had reported as durable"
        )
        unwritten = len(self.held) + len(validator.batch)
        if validator.tree is None or (not unwritten and durable != validator.zxid):
            self._load(durable)  # an append that reported failure may have succeeded
        pending = self.held.txns()
        self.held.drop(durable)
        storage.durable = durable
        self.state = SERVING
        self._refusing = False
        if self.held:
            storage.send(messages.TxnsMessage(incarnation, storage.seq, self.held.txns()))
            storage.seq += 1
        failpoints.hit("peer.before-incarnation")
        for link in frontends.links.values():
            self._begin(link, pending, forget=False)
            failpoints.hit("peer.between-begins")
        self._rise_above_floor()
        self.close_ended_sessions()
        waiting, self._waiting = self._waiting, []
        for link, items in waiting:
            if link.launch in frontends.links:
                self.handle(link, items)
        self.submit()
        self.log.info(
            "peer.serving",
            incarnation=incarnation,
            zxid=hex(validator.zxid),
            sessions=len(self.sessions),
        )

    def _rise_above_floor(self) -> None:
        """If a restore or a recovery has discarded zxids, begin an epoch above all of them."""
        validator = self.validator
        floor = identity.read_or_empty(self._config.data_dir).floor
        if floor and epoch_of(validator.zxid) <= floor:
            validator.zxid = (floor + 1) << 32
            self.begin_renewed_epoch()

    def _load(self, durable: int) -> None:
        """Load the tree and the sessions: open the tree file, and replay the log to `durable`."""
        began = monotonic()
        validator = self.validator
        validator.drop()
        self._storage.backlog.clear()
        base = validator.open_tree()
        tree = validator.state_over(base)
        log = LogReader(self._config.data_log_dir / LOG_NAME)
        try:
            for _zxid, body in log.read(base.zxid, durable):
                tree.apply(body)
        except LOG_DAMAGE as error:
            base.close()
            if not can_replay_again(self._config, base.zxid, error):
                raise
            self._load(durable)
            return
        finally:
            log.close()
        validator.begin(base, tree, max(durable, base.zxid), monotonic() - began)
        validator.growth.begin(validator.preparer)
        self.sessions.restart(tree.sessions, monotonic())
        for session in self.ended_sessions():  # no client may reattach, even while the disk is full
            self.sessions.close(session)
        for link in self.frontends.links.values():
            self._adopt(link)

    def on_failed(self, message: messages.FailedMessage) -> None:
        """Drop the transactions that are not durable, and refuse writes until appends succeed."""
        durable = message.durable
        if not self._storage.answers(message):
            return
        first = self.state != FULL
        self.state = FULL
        self._retry_at = monotonic() + RETRY_S
        if not first:
            return
        self.log.error("log.not_accepting", reason=message.reason, durable=hex(durable))
        self.validator.batch.clear()
        self.held.replace([])
        self._drop_waiting()
        self._refusing = False
        self._load(durable)
        self._storage.durable = durable
        for link in self.frontends.links.values():
            link.answers = []
            self._begin(link, [], forget=True)

    def on_durable(self, message: messages.DurableMessage) -> None:
        """Forget the transactions that are now durable, and reopen the tree file if it changed."""
        storage, validator = self._storage, self.validator
        if message.incarnation != storage.incarnation or validator.tree is None:
            return
        storage.durable = message.durable
        self.held.drop(message.durable)
        if message.tree_version != storage.tree_version:
            storage.tree_version = message.tree_version
            validator.rebase()

    # -- front-ends ----------------------------------------------------------------------------

    def on_join(self, message: messages.JoinMessage) -> None:
        """Register a front-end and its connections, and let it serve unless storage is starting."""
        link = self.frontends.join(message.name, message.launch)
        if link is None:
            return
        link.living = message.connections
        if self.validator.tree is not None:
            self._adopt(link)
        if self.state == SERVING:
            self.submit()
            self._begin(link, self.held.txns(), forget=False)
        elif self.state == FULL or self._refusing:
            self._begin(link, [], forget=True)

    def _adopt(self, link: FrontEndLink) -> None:
        """Register a joining front-end's connections; close those of unknown sessions."""
        for number, session, identities in link.living:
            if not self.sessions.adopt(link.add(number, session, identities)):
                link.outbox.send(messages.CloseConnMessage(number, "unknown session"))
        link.living = []

    def _begin(self, link: FrontEndLink, pending: list[Any], *, forget: bool) -> None:
        self.frontends.begin(
            link,
            self._storage.durable,
            pending,
            until=self._grant_end(monotonic()),
            writes=messages.ACCEPT if self.state == SERVING else messages.REFUSE,
            alone=True,
            forget=forget,
        )
