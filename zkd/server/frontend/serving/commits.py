"""Applying committed transactions, and replying to the clients whose requests they answer.

This is the counterpart of Apache ZooKeeper's `CommitProcessor`. `FromPeer` supplies transactions,
and answers that have no transaction, in the peer's order. So a result always belongs to the oldest
request that its connection has forwarded. A batch's replies and events are flushed together.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

from zkd.base import failpoints
from zkd.base.bus import messages
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ERR, LAUNCH, RESULTS, XID, ZXID
from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.client import NO_OP, ClientConnection, Clients
from zkd.server.frontend.connections.states import Deferred, Forwarded
from zkd.server.frontend.counters import CommitMetrics, Counters
from zkd.server.frontend.grant import AppliedZxid, Grant
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.costs import Costs
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.serving.handshake import Handshakes
from zkd.server.frontend.serving.pipeline import Pipeline
from zkd.server.frontend.writing.from_peer import FromPeer
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.storage.txnlog.log import count_between
from zkd.tree import effects as fx
from zkd.tree.multi import is_extended
from zkd.zab.sessions.resumption import has_moved

monotonic: Final = time.monotonic
APPLY_S: Final = 0.003
"""The maximum time for applying transactions before clients are served."""
UNPIN_PAUSE_S: Final = 0.001
"""The pause between steps of freeing the changes that have reached the tree file. Without a pause,
the front-end would keep other processes off its CPU core for milliseconds."""


class Commits:
    """Applies committed transactions to the replica, and replies to the clients that sent them."""

    def __init__(
        self,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
        grant: Grant,
        applied: AppliedZxid,
        replica: Replica,
        to_peer: ToPeer,
        writes: WriteQueue,
        from_peer: FromPeer,
        renewals: Renewals,
        resumption: Resumption,
        other_frontends: OtherFrontEnds,
        pipeline: Pipeline,
        handshakes: Handshakes,
        reporters: Reporters,
    ) -> None:
        self._launch = launch
        self._loop = loop
        self._clients = clients
        self._grant = grant
        self._applied = applied
        self._replica = replica
        self._to_peer = to_peer
        self._writes = writes
        self._from_peer = from_peer
        self._renewals = renewals
        self._resumption = resumption
        self._other_frontends = other_frontends
        self._pipeline = pipeline
        self._handshakes = handshakes
        self._reporters = reporters
        self._costs: Costs = reporters.costs
        self._counters: Counters = reporters.counters
        self._writers: dict[bytes, ClientConnection] = reporters.callers.writers
        self._now = 0.0
        """The monotonic time at which applying the present batch of transactions began."""
        self._events_counted = 0
        """The number of watch events that the metrics have counted."""
        self._apply_is_scheduled = False
        self._unpin_is_scheduled = False

    # -- batches -------------------------------------------------------------------------------

    def apply_ready(self, within_s: float = APPLY_S) -> None:
        """Apply committed transactions, publish the applied zxid on the board, and send the replies
        and events. After `within_s` seconds, the remaining transactions wait for a later call."""
        replica, resumption = self._replica, self._resumption
        self._now = monotonic()
        if self._now > self._grant.leases_due:
            self._renewals.close_overdue()
        zxid_before, done_before = replica.applied, len(self._counters.done_ops)
        apply = self._apply_to_kept if resumption.kept or resumption.departed else self._apply
        more = self._from_peer.deliver_ready(apply, self._answer, self._now + within_s)
        if more and not self._apply_is_scheduled:
            self._apply_is_scheduled = True
            self._loop.call_soon(self._apply_more)
        replica.view.applied = replica.applied
        self._applied.publish()
        failpoints.hit("frontend.before-replies")
        self._other_frontends.wake()
        flushed = self._flush_clients()
        metrics: CommitMetrics = self._reporters.commit_metrics
        if replica.applied != zxid_before and metrics.batches:
            own = len(self._counters.done_ops) - done_before
            metrics.applied(self._now, count_between(zxid_before, replica.applied), own, flushed)
        self._to_peer.release_throttled()
        self._writes.release()

    def _apply_more(self) -> None:
        self._apply_is_scheduled = False
        self.apply_ready()

    def _flush_clients(self) -> int:
        """Flush the connections with replies or events from this batch. Return their number."""
        unflushed = self._clients.unflushed
        if not unflushed:
            return 0
        clients = list(unflushed)
        unflushed.clear()
        for client in clients:
            client.flush()
        events = self._replica.events
        if events != self._events_counted:
            self._reporters.metrics.watch_events(events - self._events_counted, self._now)
            self._events_counted = events
        return len(clients)

    def read_newest_tree(self) -> None:
        """Read from the tree file's newest version, if all its changes are applied here."""
        if self._replica.started:
            newest = self._from_peer.newest_tree_version
            self.apply_ready()
            if self._replica.advance():
                self._from_peer.tree_version = newest
                self._unpin()

    def _unpin(self) -> None:
        """Free the in-memory changes that the tree file now holds, in steps between other work."""
        if not self._unpin_is_scheduled and self._replica.view.unpin():
            self._unpin_is_scheduled = True
            self._loop.call_later(UNPIN_PAUSE_S, self._unpin_more)
        self._writes.release()

    def _unpin_more(self) -> None:
        self._unpin_is_scheduled = False
        self._unpin()

    # -- transactions --------------------------------------------------------------------------

    def _apply_to_kept(self, txn: messages.Txn) -> None:
        """Apply a transaction after an election. If it is the result of a write that a client sent
        before the election, reply to that client; the peer no longer knows the write's origin."""
        self._apply(self._resumption.addressed(txn, self._answer))
        self._resumption.applied(txn)

    def _apply(self, txn: messages.Txn) -> None:
        """Install one committed transaction, and reply to its client if that is connected here."""
        effects: list[fx.Effect] = txn[EFFECTS]
        launch: int = txn[LAUNCH]
        client: ClientConnection | None = None
        if launch == self._launch:
            number: int = txn[CONN]
            self._to_peer.count_answer(number, True)
            client = self._clients.connections.get(txn[CONN])
            if client is not None:
                self._pipeline.finish_reads(client)
        for path, events in self._replica.apply(txn[ZXID], effects):
            self._costs.fired(txn, path, events)
        if client is not None and client.pending:
            try:
                self._complete(client, txn)
            except DEFECTS as defect:  # the transaction is applied: only its reply is lost
                client.fail(defect)
            self._clients.unflushed.add(client)
        elif launch == self._launch:
            self._reporters.applied_after_close(txn)
        elif self._writers:
            body: bytes = txn[BODY]
            if body[:8] in self._writers:
                self._reporters.callers.wrote_elsewhere(txn)
        if effects and effects[-1][fx.KIND] >= fx.QUOTA:  # QUOTA effects follow CLOSED
            self._follow_sessions(txn)

    def _follow_sessions(self, txn: messages.Txn) -> None:
        """Disconnect the sessions that `txn` ends; begin leases for those that it makes global."""
        audit = self._reporters.audit
        for effect in txn[EFFECTS]:
            if effect[fx.KIND] == fx.CLOSED:
                if audit is not None:
                    audit.session_ended(effect[fx.SESSION_ID], txn)
                self._clients.end_session(effect[fx.SESSION_ID])
            elif effect[fx.KIND] == fx.SESSION and not self._from_peer.alone:
                self._renewals.created(effect[fx.SESSION_ID], effect[fx.TIMEOUT_MS])

    def _complete(self, client: ClientConnection, txn: messages.Txn) -> None:
        """Reply to the client's oldest request, whose transaction has been applied."""
        request = client.pending[0]
        assert isinstance(request, Forwarded)
        op, took_ms = request.op, (self._now - request.arrived) * 1000
        self._counters.done_ops.append(op)
        self._counters.done_ms.append(took_ms)
        if client.reported is not client.identities:
            self._reporters.callers.wrote(client, txn)
        if op == messages.NEW_SESSION:
            session, timeout_ms, password = txn[RESULTS]
            created_with_ms = 0 if self._from_peer.alone else timeout_ms
            self._handshakes.attach(client, session, timeout_ms, password, created_with_ms)
            return
        self._writes.finish(client.pop_forwarded())
        audit = self._reporters.audit
        if audit is not None and request.body is not None:
            audit.completed(client, op, request.body, txn)
        assert request.xid == txn[XID], f"reply {txn[XID]} to request {request.xid}"
        err: int = txn[ERR]
        if (err or op == Op.MULTI) and has_moved(err, txn[RESULTS]):
            # As Apache ZooKeeper: no reply. A copy that was sent again may still be executed.
            client.close("session moved to another server")
            return
        client.count_sent(1)
        if op == messages.CLIENT_SESSION:
            self._handshakes.respond(client, client.timeout_ms, client.session, client.password)
            self._pipeline.run_deferred(client)
            return
        self._reply_to_write(client, request, txn, took_ms)
        if op == Op.CLOSE_SESSION:
            client.flush()
            client.close("closed by the client")
        elif client.pending:
            self._run_reads_behind(client, took_ms)
        elif client.drains:
            self._pipeline.run_deferred(client)

    def _reply_to_write(
        self, client: ClientConnection, request: Forwarded, txn: messages.Txn, took_ms: float
    ) -> None:
        op, counters = request.op, self._counters
        err: int = txn[ERR]
        sent, settings = request.body, self._replica.settings
        may_be_extended = op == Op.MULTI and not err and settings.clickhouse_extensions
        if may_be_extended and sent is not None and is_extended(sent):
            reply = replies.of_extended(sent, request.xid, txn, settings, client.is_clickhouse)
        else:
            reply = replies.of_write(op, request.xid, txn, settings, client.is_clickhouse)
        client.out.append(reply)
        self._costs.wrote(client, request, txn, reply)
        counters.reply_sizes.append(len(reply) - 4)
        if err == Err.NO_AUTH:
            self._reporters.metrics.denied.add(OP_LABELS.get(op, "NA"))
        if err and txn[RESULTS] is None:  # as in Apache ZooKeeper, it counts as no operation
            client.last_op = NO_OP
            counters.refused_ops.append(op)
        else:
            client.last_op = op
        client.record_reply(request.xid, txn[ZXID], took_ms)
        if took_ms > counters.slow_ms:
            path = txn[EFFECTS][0][fx.PATH] if txn[EFFECTS] else ""
            path = path if isinstance(path, str) else ""
            self._reporters.slow_requests.add(client, op, path, took_ms, txn[ZXID], self._now)
        if counters.tracing:
            self._reporters.traces.wrote(client, op, txn, request.arrived, len(reply) - 4)

    def _run_reads_behind(self, client: ClientConnection, waited_ms: float) -> None:
        """Answer the reads that have waited for a write, with `waited_ms` as their latency."""
        first, before = client.pending[0], len(client.pending)
        client.waited_ms = waited_ms
        self._pipeline.run_deferred(client)
        client.waited_ms = 0.0
        if isinstance(first, Deferred) and before > len(client.pending):
            self._counters.waits.append((first.op, before - len(client.pending), waited_ms))

    # -- answers without a transaction ---------------------------------------------------------

    def _answer(self, answer: messages.Answer) -> None:
        """Handle the peer's answer to a request without a transaction, such as a sync."""
        number, xid, _, kind, payload = answer
        if kind == messages.RESUMED:
            self._resumption.take_resumed(xid, payload)
            return
        ends_request = kind in (
            messages.SYNCED,
            messages.THROTTLED,
            messages.UNREADABLE,
            messages.MOVED,
            messages.SESSION_CLOSED,
            messages.DENIED,
        )
        self._to_peer.count_answer(number, ends_request)
        client = self._clients.connections.get(number)
        if client is None or not client.pending:
            return
        self._clients.unflushed.add(client)
        self._pipeline.finish_reads(client)
        if not client.pending:  # the client did not read its replies, and was closed
            return
        try:
            self._deliver(client, xid, kind, payload)
        except DEFECTS as defect:
            client.fail(defect)

    def _deliver(self, client: ClientConnection, xid: int, kind: int, payload: Any) -> None:
        """Act on the peer's answer to the client's oldest request: reply, or disconnect."""
        if kind == messages.SYNCED:
            self._reply_to_sync(client, xid, payload or b"")
        elif kind == messages.THROTTLED:
            self._reporters.metrics.throttled_ops.value += 1
            self._reply_with_code(client, xid, Err.THROTTLED_OP)
        elif kind == messages.UNREADABLE:
            self._reply_with_code(client, xid, Err.MARSHALLING_ERROR)
        elif kind == messages.DENIED:
            self._reply_with_code(client, xid, payload)
        elif kind == messages.SESSION_CLOSED:
            self._reply_with_code(client, xid, 0)
            client.flush()
            client.close("closed by the client")
        elif kind == messages.ATTACHED:
            self._handshakes.close_previous(client, payload[0])
            self._handshakes.attach(client, *payload)
        elif kind == messages.REFUSED:
            self._handshakes.refuse_session(client)
        else:
            client.close(payload)

    def _take_answered(self, client: ClientConnection, xid: int, last_op: int) -> Forwarded:
        """Pop the client's oldest request, which the peer has answered, and note its latency."""
        request = client.pop_forwarded()
        assert request.xid == xid
        self._writes.finish(request)
        self._costs.count(client, 1, 0)
        client.last_op = last_op
        client.waited_ms = (monotonic() - request.arrived) * 1000
        return request

    def _reply_to_sync(self, client: ClientConnection, xid: int, decision: bytes) -> None:
        """Reply to a sync with the path as the client sent it. The path is not checked."""
        body = self._take_answered(client, xid, Op.SYNC).body
        assert body is not None
        self._counters.done_ops.append(Op.SYNC)
        self._counters.done_ms.append(client.waited_ms)
        try:
            path = Reader(body).string()
            client.reply(xid, 0, replies.NULL if path is None else replies.string(path) + decision)
        except Malformed as error:
            self._reporters.malformed.report(client.session, Op.SYNC, str(error), client.host_port)
            client.reply(xid, Err.MARSHALLING_ERROR)
        self._pipeline.run_deferred(client)
        client.waited_ms = 0.0

    def _reply_with_code(self, client: ClientConnection, xid: int, err: int) -> None:
        """Reply with only an error code to a request that has no transaction."""
        self._take_answered(client, xid, NO_OP)
        client.reply(xid, err)
        self._pipeline.run_deferred(client)
        client.waited_ms = 0.0
