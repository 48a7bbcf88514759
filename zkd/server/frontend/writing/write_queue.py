"""The writes of a front-end's clients on their way to the peer, and the limits that delay them.

A write that must wait is queued here, and its socket is not read meanwhile. Earlier reads are
answered as usual. Connections with queued writes take turns. A write waits for one of five reasons:

- Too many requests are in flight (globalOutstandingLimit). This does not delay a connection that
  has no request at the peer.
- The write is bulky, and too many bytes are in flight or not yet in the tree file (`BulkyBudget`).
- The write is a large multi, and its connection already has one at the peer (`LargeMultis`).
- Too much memory is taken by changes that are not yet in the tree file. Large multis wait first.
  When memory is full, each connection may send one more write, and its next write waits.
- The write will be audited, and an audit sink is behind (zkd/telemetry/audit/sinks.py).
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final

from zkd.base import budget
from zkd.base.bus.messages import HOLD, HOLD_MULTIS, REFUSE, Txn
from zkd.base.bus.txns import CONN, LAUNCH, RESULTS, XID
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.states import Forwarded
from zkd.server.frontend.flow.limits import LargeRequestBudget
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.writing.audit import Audit
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.audit.events import OPERATIONS
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.multi import is_extended, may_remove_subtrees

HEADER_BYTES: Final = 8
"""The size of a request's xid and opcode."""
LARGE_MULTI: Final = 4 << 10
"""The minimum size of a large multi, in bytes."""
MULTIS_PERCENT: Final = 75
"""Large multis wait while changes that are not yet in the tree file take more than this percentage
of the front-end's cache memory. Other writes wait only above 100 percent."""
MULTIS_BYTES: Final = 64 << 10
"""The total bytes of large multis that one connection may have in flight without waiting."""
MULTIS_UNANSWERED: Final = 3
"""The maximum number of unanswered large multis per connection, if they total over MULTIS_BYTES."""
BULKY: Final = 8 << 10
"""The minimum size in bytes of a bulky write, which is a write that `BulkyBudget` may delay."""
BULKY_SHARE: Final = 4
"""Bulky writes wait while changes not yet in the tree file take 1/BULKY_SHARE of `cache.bytes`.
This leaves room for two flushes of the tree file, and for storage's own copy of the data."""
AUDIT_CHECK_S: Final = 0.005
"""The interval at which writes that wait for an audit sink are checked. It is far below the work
that the sink has queued then, so the sink is never idle."""


class QueuedWrite:
    """A write that has not been sent to the peer."""

    def __init__(self, xid: int, op: int, body: bytes) -> None:
        self.xid = xid
        self.op = op
        self.body = body


class BulkyBudget:
    """Limits the bytes of bulky writes that are in flight, or are not yet in the tree file."""

    def __init__(self, in_flight_max: int, unflushed_max: int) -> None:
        self._in_flight_max = in_flight_max
        self.unflushed_max = unflushed_max
        self._sent = 0
        """The number of writes of any size that have been sent to the peer."""
        self._writes: deque[tuple[int, int]] = deque()
        """(value of `_sent`, size in bytes) for each bulky write that may still be in flight."""
        self._in_flight = 0
        self._one_may_pass = False

    def count(self, size: int) -> None:
        """Count a write of `size` bytes that is being sent to the peer, whether bulky or not."""
        self._sent += 1
        if size >= BULKY:
            self._writes.append((self._sent, size))
            self._in_flight += size
            self._one_may_pass = False

    def let_one_pass(self) -> None:
        """Let one large write pass the limit on bytes not yet in the tree file, lest it starve."""
        self._one_may_pass = True

    def is_exhausted(self, outstanding: int, unflushed_bytes: int) -> bool:
        """Return whether a bulky write must wait. `outstanding` is the number of unanswered
        requests, and `unflushed_bytes` is the size of the changes not yet in the tree file."""
        writes = self._writes
        while writes and writes[0][0] <= self._sent - outstanding:  # answers come in order
            self._in_flight -= writes.popleft()[1]
        if self._in_flight >= self._in_flight_max:
            return True
        return unflushed_bytes >= self.unflushed_max and not self._one_may_pass


class LargeMultis:
    """Limits each connection's large multis at the peer, so that one client cannot delay the writes
    of all others for long. A multi of a thousand operations takes the peer 10 ms."""

    def __init__(self, launch: int, at_peer_max: int) -> None:
        self.validated: dict[int, set[int]] = {}
        """By connection number, the xids of unanswered multis that the peer has validated."""
        self._launch = launch
        self._at_peer_max = at_peer_max

    def has_room(self, client: ClientConnection, unsent: int, size: int) -> bool:
        """Return whether the client may send a large multi of `size` bytes now. `unsent` is the
        number of the client's large multis that are still queued, including this one."""
        sizes: list[tuple[int, int]] = []
        for request in client.forwarded():
            if request.body is not None and _is_large_multi(request.op, request.body):
                sizes.append((request.xid, _weight(request.body)))
        sent = sizes[: len(sizes) - unsent]
        if sum([earlier for _, earlier in sent]) + size <= MULTIS_BYTES:
            return True
        validated = self.validated.setdefault(client.number, set())
        validated.intersection_update([xid for xid, _ in sent])
        at_peer = sum([xid not in validated for xid, _ in sent])
        return at_peer < self._at_peer_max and len(sent) < MULTIS_UNANSWERED

    def note_txns(self, txns: list[Txn]) -> None:
        """Note which of this front-end's multis the peer has validated, given its transactions."""
        if not self.validated:
            return
        for txn in txns:
            if txn[LAUNCH] == self._launch and txn[RESULTS] is not None:
                xids = self.validated.get(txn[CONN])
                if xids is not None:
                    xids.add(txn[XID])


class WriteQueue:
    """Accepts the writes and syncs of all connections, and decides when `ToPeer` gets each."""

    def __init__(
        self,
        config: Config,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        to_peer: ToPeer,
        metrics: FrontEndMetrics,
        audit: Audit | None,
    ) -> None:
        self.in_flight_max = 1
        """This front-end's share of globalOutstandingLimit."""
        self.outlasts_roles = False
        """Whether connections may stay open through an election, so that writes may be resent."""
        self.paused: set[ClientConnection] = set()
        """The connections that are not read because of a queued write or too many requests."""
        self.awaits_audit = False
        """Whether a write waits for an audit sink, so that a timer is set to check again."""
        self.large = LargeRequestBudget(config)
        # A member's peer sends only committed transactions, and would be idle until the commit.
        self.multis = LargeMultis(launch, 2 if config.distributed else 1)
        self._bulky = BulkyBudget(
            max(budget.BULKY_WRITES.of(config.memory_budget) // config.frontends, 1),
            min(config.cache_bytes // BULKY_SHARE, replica.cache_bytes),
        )
        self._queued: dict[ClientConnection, deque[QueuedWrite]] = {}
        """The unsent writes of each connection. The connection whose turn is next comes first."""
        self._had_last_write: set[ClientConnection] = set()
        """The connections that have sent the one write that each may still send while the changes
        not yet in the tree file exceed their memory limit."""
        self._large_above = 1 << 62
        """The size in bytes above which a request counts against the limit on large requests."""
        self._default_acls: DefaultAcls | None = None
        self._frame_max: int = config.jute_maxbuffer
        self._grant = grant
        self._replica = replica
        self._to_peer = to_peer
        self._metrics = metrics
        self._loop = loop
        self._audit = audit
        self._is_audited = audit is not None
        self._audited_in_tick = 0
        """The audited writes since the last tick. Other requests in flight cause no events."""
        self.configure(config)
        clients.on_close(self.remove)

    def configure(self, config: Config) -> None:
        self.in_flight_max = max(config.global_outstanding_limit // config.frontends, 1)
        self.outlasts_roles = config.distributed and bool(
            config.election_wait or config.observer_max_staleness
        )
        self._default_acls = DefaultAcls(config.default_acls) if config.default_acls else None
        self.large.configure(config)
        self._large_above = self.large.threshold if self.large.threshold >= 0 else 1 << 62

    def could_admit(self, length: int) -> bool:
        """Return whether a request of this length would fit into the budget of large requests."""
        return length <= self._large_above or self.large.could_admit(length)

    def submit(self, client: ClientConnection, xid: int, op: int, body: bytes) -> None:
        """Send or queue a write or a sync; disconnect if writes are refused or it is too large."""
        lacks_role = client.session_state == states.WAITING
        if self._grant.writes == REFUSE and not lacks_role:
            client.refuse("server.not_accepting", opcode=op)
            return
        if self._default_acls is not None:
            limit = self._frame_max
            rewritten = self._default_acls.rewritten(op, body, limit - HEADER_BYTES)
            if rewritten is None:  # the leader may be unable to read a longer request
                client.refuse("acl.default.length", opcode=op, limit=limit, key="jute.maxbuffer")
                return
            body = rewritten
        is_large = len(body) > self._large_above or _is_large_multi(op, body)
        if is_large or op == Op.SYNC or self._is_audited or (op == Op.MULTI and is_extended(body)):
            charged: int = self.large.admit(len(body) + HEADER_BYTES)
            if charged < 0:
                client.refuse("request.large", opcode=op, bytes=len(body))
                return
            client.add_forwarded(xid, op, body, charged, len(body))
        else:
            kept = body if self.outlasts_roles or lacks_role else None
            client.add_forwarded(xid, op, kept, 0, len(body))
        if op == Op.CLOSE_SESSION:
            client.await_close()
        if lacks_role:
            self._to_peer.add_in_flight(1)
        elif self._must_wait(client, xid, op, body):
            self._enqueue(client, QueuedWrite(xid, op, body))
            return
        else:
            self._send(client, xid, op, body)
        if self._to_peer.in_flight > self.in_flight_max or self._to_peer.throttle.queue:
            self.pause_if_overloaded(client)

    def _send(self, client: ClientConnection, xid: int, op: int, body: bytes) -> None:
        if not (client.login_ends and client.login_is_over()):
            self._bulky.count(len(body))
            self._to_peer.send_write(client, xid, op, body)

    def finish(self, request: Forwarded) -> None:
        """Return the bytes of an answered or dropped request to the budget of large requests."""
        if request.charged:
            self.large.finish(request.charged)

    def remove(self, client: ClientConnection) -> None:
        """Forget a closed connection, and stop counting its requests against the limits."""
        requests = client.forwarded()
        for request in requests:
            self.finish(request)
        if client.session_state == states.WAITING:
            self._to_peer.add_in_flight(-len(requests))
        self.paused.discard(client)
        self._had_last_write.discard(client)
        self._queued.pop(client, None)
        self.multis.validated.pop(client.number, None)

    # -- which writes wait ---------------------------------------------------------------------

    def _must_wait(self, client: ClientConnection, xid: int, op: int, body: bytes) -> bool:
        """Return whether a new write must be queued instead of sent, and update the wait metric."""
        if client in self._queued:
            return True
        if _is_large_multi(op, body) and not self._multi_has_room(client, 1, body):
            return True
        if op == Op.CLOSE_SESSION:
            return False
        if self._is_audited and op in OPERATIONS and (self.awaits_audit or self._audit_lags()):
            self._metrics.throttle_waits.value += 1
            return True
        if not self._exceeds_in_flight(client, xid, body):
            if op == Op.SYNC or not self._is_memory_full():
                return False
            if client not in self._had_last_write:
                self._had_last_write.add(client)
                return False
        self._metrics.throttle_waits.value += 1
        return True

    def _audit_lags(self) -> bool:
        """Return whether an audited write must wait for a sink. If so, check again soon."""
        in_flight = min(self._to_peer.outstanding(), self._audited_in_tick)
        if self._audit is None or self._audit.admits_write(in_flight):
            self._audited_in_tick += 1
            return False
        if not self.awaits_audit:
            self.awaits_audit = True
            self._loop.call_later(AUDIT_CHECK_S, self._check_audit)
        return True

    def _check_audit(self) -> None:
        self.awaits_audit = False
        self.release()

    def _exceeds_in_flight(self, client: ClientConnection, xid: int, body: bytes) -> bool:
        """Return whether a write must wait for globalOutstandingLimit or for `BulkyBudget`."""
        outstanding = self._to_peer.outstanding()
        if len(body) >= BULKY and self._bulky.is_exhausted(outstanding, self._replica.pinned_bytes):
            return True
        return outstanding > self.in_flight_max and client.pending[0].xid != xid

    def _is_memory_full(self) -> bool:
        """Return whether the changes not yet in the tree file exceed this front-end's share of
        `cache.bytes`, or the peer's grant says that writes must wait."""
        replica = self._replica
        return self._grant.writes == HOLD or replica.pinned_bytes > replica.cache_bytes

    def _multi_has_room(self, client: ClientConnection, unsent: int, body: bytes) -> bool:
        """Return whether a large multi may be sent now and still leave memory for other writes.
        `unsent` is the number of the client's queued large multis, including this one."""
        replica = self._replica
        return (
            self._grant.writes not in (HOLD, HOLD_MULTIS)
            and replica.pinned_bytes <= replica.cache_bytes * MULTIS_PERCENT // 100
            and self.multis.has_room(client, unsent, _weight(body))
        )

    def _enqueue(self, client: ClientConnection, write: QueuedWrite) -> None:
        if client not in self._queued:
            self._queued[client] = deque()
            self._pause(client)
        self._queued[client].append(write)

    def _pause(self, client: ClientConnection) -> None:
        self.paused.add(client)
        client.pause_reading(states.WRITES_WAIT)

    def pause_if_overloaded(self, client: ClientConnection) -> None:
        """Stop reading a connection while too many requests are outstanding. A connection with only
        one pending request is exempt, so that clients that pipeline cannot starve it."""
        limit, pending = self.in_flight_max, len(client.pending)
        if pending > 1 and (self._to_peer.outstanding() > limit or pending > limit):
            self._metrics.throttle_waits.value += 1
            self._pause(client)

    # -- the end of the wait -------------------------------------------------------------------

    def tick(self) -> None:
        self._bulky.let_one_pass()
        self._audited_in_tick = 0
        if self._queued:
            self.release()

    def needs_flush(self) -> bool:
        """Return whether unflushed changes take so much memory that some writes would wait."""
        replica = self._replica
        limit = min(self._bulky.unflushed_max, replica.cache_bytes * MULTIS_PERCENT // 100)
        return replica.pinned_bytes >= limit or self._grant.writes in (HOLD, HOLD_MULTIS)

    def release(self) -> None:
        """Send queued writes and resume paused connections, as far as there is room now."""
        if not self.paused and not self._had_last_write:
            return
        if (self._had_last_write or self._queued) and not self._is_memory_full():
            self._had_last_write.clear()
            share = max(self.in_flight_max // max(len(self._queued), 1), 1)
            for client in list(self._queued):
                self._send_queued(client, share)
        if len(self.paused) == len(self._queued):
            return
        has_room = self._to_peer.outstanding() < max(self.in_flight_max * 3 // 4, 1)
        pending_max = self.in_flight_max if has_room else 1
        for client in list(self.paused):
            if (
                len(client.pending) < pending_max
                and client not in self._queued
                and client.session_state != states.WAITING
            ):
                self.paused.discard(client)
                client.resume_reading(states.WRITES_WAIT)

    def _send_queued(self, client: ClientConnection, limit: int) -> None:
        """Send up to `limit` of a client's queued writes. Stop at the first that must wait."""
        queue = self._queued[client]
        sent = 0
        while queue and sent < limit:
            write = queue[0]
            if self._exceeds_in_flight(client, write.xid, write.body):
                break
            if self._is_audited and write.op in OPERATIONS and self._audit_lags():
                break
            if _is_large_multi(write.op, write.body):
                unsent = sum([_is_large_multi(later.op, later.body) for later in queue])
                if not self._multi_has_room(client, unsent, write.body):
                    break
            queue.popleft()
            self._send(client, write.xid, write.op, write.body)
            sent += 1
        if not queue:
            del self._queued[client]
        elif sent:
            self._queued[client] = self._queued.pop(client)

    # -- from one role to the next (resumption.py) ---------------------------------------------

    def forget_unsent(self) -> None:
        """Drop the requests not yet sent to the peer. Their connections keep them as pending."""
        self._to_peer.forget_unsent()
        self._queued.clear()

    def send_again(self, client: ClientConnection) -> None:
        """Resend to the peer the unanswered writes and syncs of a connection after an election."""
        queue: deque[QueuedWrite] = deque()
        for request in client.forwarded():
            assert request.body is not None
            queue.append(QueuedWrite(request.xid, request.op, request.body))
        if not queue:
            return
        self._to_peer.add_in_flight(-len(queue))
        self._queued[client] = queue
        if not self._is_memory_full():
            self._send_queued(client, len(queue))
        if queue:
            self._pause(client)


def _is_large_multi(op: int, body: bytes) -> bool:
    return op == Op.MULTI and _weight(body) >= LARGE_MULTI


def _weight(multi: bytes) -> int:
    """Return the bytes that a multi counts for. A recursive removal may have any size."""
    return MULTIS_BYTES if may_remove_subtrees(multi) else len(multi)
