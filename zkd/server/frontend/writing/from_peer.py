"""Receiving the peer's stream of transactions, and holding them until they are committed.

On a standalone server, storage's DURABLE commits transactions. In an ensemble only the peer's
COMMITTED does. Either message may arrive before the transactions that it commits. Messages of
another incarnation are dropped. Batches of transactions are numbered; if one is missing, the
front-end subscribes again with JOIN, and the peer restarts the stream with BEGIN.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Final

from zkd.base import failpoints
from zkd.base.bus import messages
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import ZXID
from zkd.server.frontend.connections.client import Clients
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.logs import Log

monotonic: Final = time.monotonic
NO_LIMIT: Final = float("inf")


class FromPeer:
    """Puts the peer's transactions and answers in order, and tracks which are committed."""

    def __init__(
        self,
        name: str,
        launch: int,
        log: Log,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        to_peer: ToPeer,
        writes: WriteQueue,
        *,
        apply_ready: Callable[[float], None],
        begun: Callable[[int], None],
        lost: Callable[[], None],
    ) -> None:
        """Start unsubscribed. `begun` is called after each BEGIN, with the zxid that was applied
        before the BEGIN. `lost` is called when the stream breaks, before the next JOIN."""
        self.txns: deque[messages.Txn] = deque()
        self.answers: deque[tuple[int, messages.Answer]] = deque()
        """(zxid, answer) for requests without a transaction, each due once its zxid is applied."""
        self.applying = False
        """Whether transactions are being applied: `deliver_ready` is running."""
        self.incarnation = -1
        """The incarnation of the peer's stream; -1 while messages are dropped until a BEGIN."""
        self.peer_launch = 0
        self.alone = True
        """Whether the server is standalone, so that a durable transaction is committed."""
        self.next_seq = 0
        self.committed = 0
        self.tree_version = -1
        """The version of the tree file that this front-end reads."""
        self.newest_tree_version = -1
        """The newest version of the tree file that storage has announced."""
        self._name = name
        self._launch = launch
        self._log = log
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._to_peer = to_peer
        self._writes = writes
        self._apply_ready = apply_ready
        self._begun = begun
        self._lost = lost
        self._announced: dict[int, int] = {}
        """By incarnation, a durable zxid that storage reported before that incarnation's BEGIN."""

    def join(self, peer: Outbox) -> None:
        """Subscribe to the peer's transactions, with a JOIN that lists the connected sessions."""
        self._writes.forget_unsent()
        sessions = self._clients.sessions.values()
        connections = [(client.number, client.session, client.identities) for client in sessions]
        peer.send(messages.JoinMessage(self._name, self._launch, connections))

    def is_from_present_peer(self, begin: messages.BeginMessage) -> bool:
        """Return whether a BEGIN comes from the present launch of the peer."""
        peer = self._to_peer.peer
        return peer is not None and begin.peer_launch == peer.launch

    def begin(self, message: messages.BeginMessage, after: int = -1) -> None:
        """Handle the peer's BEGIN: update the replica, and restart the transaction stream. `after`
        is the last zxid before the transactions in the message, or -1 if unknown."""
        incarnation, committed = message.incarnation, message.committed
        alone, pending = message.alone, message.pending
        first = pending[0][ZXID] if pending else committed + 1
        if not alone:
            self.answers.clear()
        elif message.peer_launch != self.peer_launch or message.forget:
            self._clients.close_unanswered("the request may or may not have been applied")
            self._to_peer.forget_in_flight()
            self.answers.clear()
        else:
            # Storage has restarted, and every request will still be answered. First apply the
            # transactions that the peer no longer holds, and the answers that wait for them.
            self.committed = max(self.committed, min(first - 1, committed))
            self._apply_ready(NO_LIMIT)
        self.peer_launch, self.incarnation, self.alone = message.peer_launch, incarnation, alone
        self.next_seq = message.seq
        self.txns.clear()
        before = self._replica.applied
        upto = after if after >= 0 else min(first - 1, committed)
        self._replica.catch_up(upto, message.replayed)
        applied = self._replica.applied
        self.txns.extend(txn for txn in pending if txn[ZXID] > applied)
        announced = self._announced.get(incarnation, 0) if alone else 0
        self.committed = max(committed, announced)
        self._grant.deadline, self._grant.writes = message.deadline, message.writes
        self._log.debug("frontend.joined", incarnation=incarnation, applied=hex(applied))
        self._begun(before)

    def take_txns(self, message: messages.TxnsMessage) -> None:
        """Queue a batch of transactions, which may not be committed yet."""
        seq = message.seq
        if message.incarnation != self.incarnation:
            return
        if seq != self.next_seq:
            self._gap(seq)
            return
        self.next_seq = seq + 1
        txns, applied = message.txns, self._replica.applied
        if txns and txns[0][ZXID] <= applied:  # the tree file was ahead of BEGIN
            txns = [txn for txn in txns if txn[ZXID] > applied]
        self.txns.extend(txns)
        self._writes.multis.note_txns(message.txns)
        failpoints.hit("frontend.after-txns")

    def take_answers(self, message: messages.AnswersMessage) -> None:
        """Queue the answers to requests that have no transaction."""
        if message.incarnation != self.incarnation:
            return
        if message.seq != self.next_seq:
            self._gap(message.seq)
            return
        for answer in message.answers:
            self._insert_answer(answer)

    def _insert_answer(self, answer: messages.Answer) -> None:
        """Insert an answer into `answers` in zxid order, but never ahead of an earlier answer to
        the same connection. A leader's answer to a sync can arrive out of order."""
        waiting = self.answers
        zxid: int = answer[messages.ANSWER_ZXID]
        at = len(waiting)
        for later, other in reversed(waiting):
            if later <= zxid:
                break
            if other[messages.ANSWER_CONN] == answer[messages.ANSWER_CONN]:
                zxid = later
                break
            at -= 1
        waiting.insert(at, (zxid, answer))

    def take_durable(self, message: messages.DurableMessage) -> bool:
        """Note storage's durable zxid. Return whether a newer tree file version can be read."""
        if message.incarnation != self.incarnation:
            self._announced = {message.incarnation: message.durable}
            return False
        if self.alone:
            self.committed = message.durable
        self.newest_tree_version = message.tree_version
        return message.tree_version != self.tree_version

    def take_committed(self, message: messages.CommittedMessage) -> None:
        """Note the zxid up to which an ensemble has committed."""
        if message.incarnation == self.incarnation:
            self.committed = max(self.committed, message.zxid)

    def take_grant(self, message: messages.GrantMessage) -> None:
        """Renew the grant, unless the message is from another incarnation."""
        if message.incarnation == self.incarnation:
            self._grant.deadline = message.deadline
            self._grant.writes = message.writes

    def _gap(self, seq: int) -> None:
        """Log that a batch of transactions is missing, and subscribe to the peer again."""
        self._log.error("bus.gap", expected=self.next_seq, got=seq)
        self.join_again()

    def join_again(self) -> None:
        """Subscribe to the peer's transactions again. Requests in flight will get no answer."""
        self.incarnation = -1
        self.peer_launch = 0
        self._lost()
        if self._to_peer.peer is not None:
            self.join(self._to_peer.peer)

    def deliver_ready(
        self,
        apply: Callable[[messages.Txn], None],
        answer: Callable[[messages.Answer], None],
        until: float,
    ) -> bool:
        """Call `apply` for each committed transaction and `answer` for each due answer, in order.
        Stop at the monotonic time `until`. Return whether committed transactions remain."""
        txns, committed, answers = self.txns, self.committed, self.answers
        self.applying = True
        late = False
        while txns and not late:
            txn: messages.Txn = txns.popleft()
            zxid: int = txn[ZXID]
            if zxid > committed:
                txns.appendleft(txn)
                break
            while answers and answers[0][0] < zxid:
                answer(answers.popleft()[1])
            apply(txn)
            late = monotonic() > until
        while answers and answers[0][0] <= self._replica.applied:
            answer(answers.popleft()[1])
        self.applying = False
        return bool(txns) and txns[0][ZXID] <= committed
