"""A front-end's position in the peer's stream: incarnations, gaps and unapplied transactions.

    applied <= committed        txns = handed out, above applied, in order

A message of another incarnation is dropped; a number that is missing means to join again. What is
announced before its bytes have come waits for them. Alone, what storage says is durable is
committed; in an ensemble the peer says it, and storage's message only moves the tree on.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from zkd.base import failpoints
from zkd.base.bus.messages import (
    AnswersMessage,
    BeginMessage,
    CommittedMessage,
    DurableMessage,
    GrantMessage,
    JoinMessage,
    TxnsMessage,
)
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import ZXID
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.writing.grant import Grant
from zkd.server.frontend.writing.to_peer import ToPeer

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log

Txn = tuple[Any, ...]
monotonic: Final = time.monotonic
NO_LIMIT: Final = float("inf")


class FromPeer:
    """Committed transactions and the peer's answers, in order."""

    def __init__(
        self,
        name: str,
        launch: int,
        log: Log,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        to_peer: ToPeer,
        *,
        apply_ready: Callable[[float], None],
        begun: Callable[[int], None],
        lost: Callable[[], None],
    ) -> None:
        """`name`, `launch`: of this front-end. `apply_ready` applies what is committed, for a
        number of seconds at most. `begun` is called after each BEGIN: clients may be served. Its
        argument is the zxid that was applied before the tree was read from the disk. `lost` is
        called before this front-end joins again."""
        self.txns: deque[Txn] = deque()
        self.answers: deque[tuple[int, tuple[Any, ...]]] = deque()
        """(zxid that must be applied first, answer), in the order of the zxids"""
        self.applying = False
        """Within `each_ready`."""
        self.incarnation = -1
        """-1: in none, everything is dropped until BEGIN."""
        self.peer_launch = 0
        self.alone = True
        """What is durable is committed."""
        self.next_seq = 0
        self.committed = 0
        self.tree_version = -1
        """Of the tree on disk that is read here,"""
        self.newest_tree_version = -1
        """and the newest one that storage has announced."""
        self._name = name
        self._launch = launch
        self._log = log
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._to_peer = to_peer
        self._apply_ready = apply_ready
        self._begun = begun
        self._lost = lost
        self._announced: dict[int, int] = {}
        """incarnation -> durable zxid, for the latest one that storage has spoken of."""

    def join(self, peer: Outbox) -> None:
        """Tell the peer who lives here; it answers with BEGIN."""
        self._to_peer.forget_requests()
        sessions = self._clients.sessions.values()
        living = [(one.number, one.session, one.identities) for one in sessions]
        peer.send(JoinMessage(self._name, self._launch, living))

    def is_present(self, begin: BeginMessage) -> bool:
        """Whether a BEGIN is from the present launch of the peer."""
        peer = self._to_peer.peer
        return peer is not None and begin.peer_launch == peer.launch

    def begin(self, message: BeginMessage, after: int = -1) -> None:
        """An incarnation or a role begins for this front-end, or the peer has lost what it had
        handed out. `after`: the transaction before the pending ones, if the peer has named it."""
        incarnation, committed, alone, pending = (
            message.incarnation,
            message.committed,
            message.alone,
            message.pending,
        )
        first = pending[0][ZXID] if pending else committed + 1
        if not alone:
            self.answers.clear()
        elif message.peer_launch != self.peer_launch or message.forget:
            self._clients.close_unanswered("the request may or may not have been applied")
            self._to_peer.forget_in_flight()
            self.answers.clear()
        else:
            # Storage has restarted, and whatever was asked is still answered: here are the peer's
            # answers, which wait for a zxid, and transactions that it does not hold any more.
            self.committed = max(self.committed, min(first - 1, committed))
            self._apply_ready(NO_LIMIT)
        self.peer_launch, self.incarnation, self.alone = message.peer_launch, incarnation, alone
        self.next_seq = message.seq
        self.txns.clear()
        before = self._replica.applied
        upto = after if after >= 0 else min(first - 1, committed)
        self._replica.catch_up(upto, self._clients.close_watching)
        applied = self._replica.applied
        self.txns.extend(txn for txn in pending if txn[ZXID] > applied)
        announced = self._announced.get(incarnation, 0) if alone else 0
        self.committed = max(committed, announced)
        self._grant.deadline, self._grant.writes = message.deadline, message.writes
        self._log.debug("frontend.joined", incarnation=incarnation, applied=hex(applied))
        self._begun(before)

    def take_txns(self, message: TxnsMessage) -> None:
        """A batch that the peer has handed out."""
        seq = message.seq
        if message.incarnation != self.incarnation:
            return
        if seq != self.next_seq:
            self._gap(seq)
            return
        self.next_seq = seq + 1
        self.txns.extend(message.txns)
        if self._to_peer.importing:
            self._to_peer.handed_out(message.txns)
        failpoints.hit("frontend.after-txns")

    def take_answers(self, message: AnswersMessage) -> None:
        """Answers that need no transaction; seq is the next batch's number."""
        if message.incarnation != self.incarnation:
            return
        if message.seq != self.next_seq:
            self._gap(message.seq)
            return
        for answer in message.answers:
            self._line_up(answer)

    def _line_up(self, answer: tuple[Any, ...]) -> None:
        """An answer passes those of other connections that wait for a later zxid. A leader answers
        a sync late, and its client may have written behind the sync."""
        waiting = self.answers
        zxid: int = answer[2]
        at = len(waiting)
        for later, other in reversed(waiting):
            if later <= zxid:
                break
            if other[0] == answer[0]:
                zxid = later
                break
            at -= 1
        waiting.insert(at, (zxid, answer))

    def take_durable(self, message: DurableMessage) -> bool:
        """What storage has on disk. True if its tree has a newer version than the one that is read
        here."""
        if message.incarnation != self.incarnation:
            self._announced = {message.incarnation: message.durable}
            return False
        if self.alone:
            self.committed = message.durable
        self.newest_tree_version = message.tree_version
        return message.tree_version != self.tree_version

    def take_committed(self, message: CommittedMessage) -> None:
        """What is committed in an ensemble."""
        if message.incarnation == self.incarnation:
            self.committed = max(self.committed, message.zxid)

    def take_grant(self, message: GrantMessage) -> None:
        """The peer lets this front-end serve a while longer."""
        if message.incarnation == self.incarnation:
            self._grant.deadline = message.deadline
            self._grant.writes = message.writes

    def _gap(self, seq: int) -> None:
        """Something is missing: join again, never go on."""
        self._log.error("bus.gap", expected=self.next_seq, got=seq)
        self.join_again()

    def join_again(self) -> None:
        """Begin anew with the present peer; what it was asked and has not answered is lost."""
        self.incarnation = -1
        self.peer_launch = 0
        self._lost()
        if self._to_peer.peer is not None:
            self.join(self._to_peer.peer)

    def each_ready(
        self, apply: Callable[[Txn], None], answer: Callable[[Txn], None], until: float
    ) -> bool:
        """Apply what is committed and answer what has no transaction, in the peer's order. True if
        there is more to apply: `until` (monotonic) ends it after the transaction at hand."""
        txns, committed, answers = self.txns, self.committed, self.answers
        self.applying = True
        late = False
        while txns and not late:
            txn: Txn = txns.popleft()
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
