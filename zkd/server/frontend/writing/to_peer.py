"""A front-end's requests to the peer: their order and the limit on requests in flight.

    in_flight = sent to the peer and neither answered nor applied

Three things hold clients back, down to their sockets:

- Too much is in flight: further writes are kept here, their connections are not read from, and
  they take turns. Too many requests do not hold up a connection that has none at the peer. Too
  many bytes, in flight or not yet flushed to the tree on disk, hold up only bulky writes.
- A multi of a thousand operations takes the peer ten milliseconds. Of large ones a connection may
  have one at the peer, and its next one is kept here until the peer has handed that one out: a
  write of another client waits for one, and not for all that one client sends ahead.
- Memory holds too many changes that the tree on disk lacks. First large multis are kept here
  (`_fills`). With still more (`_crowded`) each connection may send one more write. Its next one is
  kept here, and only then the connection is not read from, because all that follows has to be
  answered after that write. Reads before it are answered as always.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from zkd.base import failpoints
from zkd.base.bus.messages import HOLD, HOLD_MULTIS, NEW_SESSION, REFUSE, RequestsMessage
from zkd.base.bus.sockets import APART_BYTES, Outbox
from zkd.base.bus.txns import CONN, LAUNCH, RESULTS, XID
from zkd.base.jute.protocol import Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.limits import LargeRequestBudget
from zkd.server.frontend.flow.throttle import Throttle, counts
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.writing.grant import Grant
from zkd.tree.default_acls import DefaultAcls

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.frontend.reporting.metrics import FrontEndMetrics

monotonic: Final = time.monotonic
HEADER_BYTES: Final = 8
"""The xid and the opcode of a request."""
SEND_AT: Final = 32
"""How many requests are sent on at once, also while more is being read: the peer need not wait."""
LARGE_MULTI: Final = 4 << 10
"""A multi with this many bytes counts as large."""
MULTIS_PERCENT: Final = 75
"""Large multis wait when changes that the tree on disk lacks take so much of this front-end's part
of `cache.bytes`, other writes when they take all of it."""
MULTIS_BYTES: Final = 64 << 10
"""Large multis with fewer bytes together are not kept here."""
MULTIS_UNANSWERED: Final = 3
"""This many larger ones a connection may have under way: at the peer, in the log, to be applied."""
BULKY: Final = 8 << 10
"""A write with this many bytes counts as bulky."""
BULKY_BYTES: Final = 2 << 20
"""The limit on a server's bulky writes in flight. Each process of each member holds copies."""
BULKY_SHARE: Final = 4
"""Bulky writes wait while unflushed changes take a fourth of `cache.bytes`: one flush that is under
way, and the next. The storage process holds their data too, and the peer does not count it."""


class ToPeer:
    """The requests of one front-end's clients on their way to the peer."""

    def __init__(
        self,
        config: Config,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        grant: Grant,
        replica: Replica,
        metrics: FrontEndMetrics,
        *,
        keep_requests: bool,
    ) -> None:
        """`launch`: of this front-end. `keep_requests`: pending writes keep their bodies."""
        self.peer: Outbox | None = None
        self.in_flight = 0
        self.in_flight_max = 1
        self.paused: set[Client] = set()
        """Not read from, because too much is in flight or a write is kept in `_kept_writes`."""
        self.sated: set[Client] = set()
        """Have sent a write while it was crowded."""
        self.throttle = Throttle(config, metrics)
        self.large = LargeRequestBudget(config)
        self.large_above = 1 << 62
        """Requests with more bytes draw on the budget `large`."""
        self._config = config
        self._launch = launch
        self._loop = loop
        self._grant = grant
        self._replica = replica
        self._metrics = metrics
        self._keep_requests = keep_requests
        self.resumes = False
        """Connections may outlast a role, so a write may have to be sent again."""
        self.waiting_bytes = 0
        """The size of the writes that have come since connections began to wait for a role."""
        self.importing: dict[int, set[int]] = {}
        """Connections that send large multis -> xids of multis that the peer has handed out."""
        self._ahead = 2 if config.distributed else 1
        """How many large multis of a connection the peer may have that it has not handed out. That
        of a member does so when they are committed, and would have nothing to do meanwhile."""
        self._kept_writes: dict[Client, deque[tuple[int, int, bytes]]] = {}
        """Writes (xid, opcode, body) that wait: the last ones in the client's `pending`. The
        connection whose turn is next comes first."""
        self.opening: set[int] = set()
        """The numbers of the connections, also of ended ones, whose new session is in flight."""
        self._sent = 0
        """Counts the writes that were sent."""
        self._bulky: deque[tuple[int, int]] = deque()
        """The bulky ones that may be in flight: their number in that count, and their size."""
        self._bulky_bytes = 0
        self._bulky_max: int = max(BULKY_BYTES // config.frontends, 1)
        self._unflushed_max: int = min(config.cache_bytes // BULKY_SHARE, replica.cache_bytes)
        self._bulky_passes = False
        self._requests: list[tuple[int, int, int, Any]] = []
        """For the next message to the peer."""
        self._looks_again = False
        """The throttle's line will be looked at again, even if nothing is answered."""
        self._default_acls: DefaultAcls | None = None
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Take (new) settings."""
        self.in_flight_max = max(config.global_outstanding_limit // config.frontends, 1)
        self.resumes = config.distributed and bool(
            config.election_wait or config.observer_max_staleness
        )
        defaults = config.default_acls
        self._default_acls = DefaultAcls(defaults) if defaults else None
        self.large.configure(config)
        self.large_above = self.large.threshold if self.large.threshold >= 0 else 1 << 62
        self.throttle.configure(config)
        if not self.throttle.limit:
            self.release()

    def ask(self, client: Client, xid: int, op: int, payload: Any) -> None:
        """Put a request about a connection into the next message to the peer, behind all that came
        before."""
        if self.throttle.limit and self._holds(client, xid, op, payload):
            return
        if op == NEW_SESSION:
            self.in_flight += 1
        self._pass_on(client, xid, op, payload)

    def _pass_on(self, client: Client, xid: int, op: int, payload: Any, came: float = 0.0) -> None:
        """Put it there now. `came`: when it did, if it has waited (throttled_op_wait_time)."""
        if op == NEW_SESSION:
            self.opening.add(client.number)
        if came and self._config.throttled_op_wait_time and self.peer is not None:
            self.send_requests()
            request = (client.number, xid, op, payload)
            self.peer.send(RequestsMessage(self._launch, int(came * 1000), [request]))
            return
        if not self._requests:
            self._loop.call_soon(self.send_requests)
        self._requests.append((client.number, xid, op, payload))

    def send_write(self, client: Client, xid: int, op: int, body: bytes) -> None:
        """A client's write (or sync) goes to the peer; its place in the order is kept."""
        waits = client.standing == states.WAITING
        if self._grant.writes == REFUSE and not waits:
            client.refuse("server.not_accepting", opcode=op)
            return
        if self._default_acls is not None:
            limit: int = self._config.jute_maxbuffer
            rewritten = self._default_acls.rewritten(op, body, limit - HEADER_BYTES)
            if rewritten is None:  # the leader may be unable to read a longer request
                client.refuse("acl.default.length", opcode=op, limit=limit, key="jute.maxbuffer")
                return
            body = rewritten
        large = len(body) > self.large_above or _is_large_multi(op, body)
        if large or op == Op.SYNC or self._keep_requests:
            taken: int = self.large.admit(len(body) + 8)
            if taken < 0:
                client.refuse("request.large", opcode=op, bytes=len(body))
                return
            client.pending.append((states.SENT, xid, op, client.heard, body, taken))
        elif self.resumes or waits:
            client.pending.append((states.SENT, xid, op, client.heard, body))
        else:
            client.pending.append((states.SENT, xid, op, client.heard))
        if op == Op.CLOSE_SESSION:
            client.state = states.CLOSING
        if waits:
            self.in_flight += 1
            self.waiting_bytes += len(body)
            if self.waiting_bytes > self._replica.cache_bytes:
                self._pause(client)
        elif self._keeps(client, xid, op, body):
            return
        else:
            self._send(client, xid, op, body)
        if self.in_flight > self.in_flight_max or self.throttle.line:
            self.hold_back(client)

    def _send(self, client: Client, xid: int, op: int, body: bytes) -> None:
        """Put a write into the next message to the peer, or into the throttle's line."""
        if client.login_ends and client.login_is_over():
            return
        self._sent += 1
        if len(body) >= BULKY:
            self._bulky.append((self._sent, len(body)))
            self._bulky_bytes += len(body)
            self._bulky_passes = False
        if self.throttle.limit and self._holds(client, xid, op, body):
            return
        self.in_flight += 1
        if not self._requests:
            self._loop.call_soon(self.send_requests)
        self._requests.append((client.number, xid, op, body))
        if len(self._requests) >= SEND_AT or len(body) >= APART_BYTES:
            self.send_requests()

    # -- from one role to the next (resumption.py) ----------------------------------------------

    def send_again(self, client: Client) -> None:
        """Send the requests of a connection that has waited for this role."""
        requests = deque(
            [
                (entry[states.XID], entry[states.OP], entry[states.BODY])
                for entry in client.pending
                if entry[states.STATE] == states.SENT
            ]
        )
        if not requests:
            return
        self.in_flight = max(self.in_flight - len(requests), 0)
        self._kept_writes[client] = requests
        if not self._crowded():
            self._send_kept(client, len(requests))
        if requests:
            self._pause(client)

    def _release(self, client: Client) -> None:
        """Give back what the client's unanswered requests have taken."""
        for entry in client.pending:
            if len(entry) > states.TAKEN:
                self.large.finish(entry[states.TAKEN])
            if client.standing == states.WAITING and entry[states.STATE] == states.SENT:
                self.in_flight = max(self.in_flight - 1, 0)

    # -- clients that are not read from ---------------------------------------------------------

    def _crowded(self) -> bool:
        """Is there too much, here or at the peer, that the tree on disk does not hold yet?"""
        replica = self._replica
        return self._grant.writes == HOLD or replica.pinned_bytes > replica.cache_bytes

    def _fills(self) -> bool:
        """Is there so much of it that large multis have to wait? That leaves room for the writes of
        others."""
        replica = self._replica
        return (
            self._grant.writes in (HOLD, HOLD_MULTIS)
            or replica.pinned_bytes > replica.cache_bytes * MULTIS_PERCENT // 100
        )

    def _is_full(self, client: Client, xid: int, body: bytes) -> bool:
        """Whether too much is under way for this write, the client's first that is not sent."""
        outstanding = self.outstanding()
        if len(body) >= BULKY:
            bulky = self._bulky
            while bulky and bulky[0][0] <= self._sent - outstanding:  # answers come in order
                self._bulky_bytes -= bulky.popleft()[1]
            if self._bulky_bytes >= self._bulky_max:
                return True
            if self._replica.pinned_bytes >= self._unflushed_max and not self._bulky_passes:
                return True
        return outstanding > self.in_flight_max and bool(client.pending[0][states.XID] != xid)

    def _keeps(self, client: Client, xid: int, op: int, body: bytes) -> bool:
        """Keep a write here if it has to wait for the tree on disk, or for other writes."""
        waiting = self._kept_writes.get(client)
        if waiting is None:
            if _is_large_multi(op, body) and not self._has_room(client, 1, body):
                waiting = deque()
            elif op != Op.CLOSE_SESSION and self._is_full(client, xid, body):
                waiting = deque()
                self._metrics.throttle_waits.value += 1
            elif op in (Op.SYNC, Op.CLOSE_SESSION) or not self._crowded():
                return False
            elif client not in self.sated:
                self.sated.add(client)
                return False
            else:
                waiting = deque()
                self._metrics.throttle_waits.value += 1
            self._kept_writes[client] = waiting
            self._pause(client)
        waiting.append((xid, op, body))
        return True

    def _has_room(self, client: Client, kept: int, body: bytes) -> bool:
        """May this large multi be sent to the peer now? `kept`: how many large multis of the client
        are not sent yet, this one among them."""
        if self._fills():
            return False
        multis = [
            (entry[states.XID], len(entry[states.BODY]))
            for entry in client.pending
            if entry[states.STATE] == states.SENT
            and len(entry) > states.BODY
            and _is_large_multi(entry[states.OP], entry[states.BODY])
        ]
        sent = multis[: len(multis) - kept]
        if sum([size for _, size in sent]) + len(body) <= MULTIS_BYTES:
            return True
        handed_out = self.importing.setdefault(client.number, set())
        handed_out.intersection_update([xid for xid, _ in sent])
        waiting = sum([xid not in handed_out for xid, _ in sent])
        return waiting < self._ahead and len(sent) < MULTIS_UNANSWERED

    def handed_out(self, txns: list[tuple[Any, ...]]) -> None:
        """The peer is done with the requests of these transactions. Call it if there are
        connections in `importing`."""
        for txn in txns:
            if txn[LAUNCH] == self._launch and txn[RESULTS] is not None:
                xids = self.importing.get(txn[CONN])
                if xids is not None:
                    xids.add(txn[XID])

    def _pause(self, client: Client) -> None:
        self.paused.add(client)
        client.transport.pause_reading()

    def hold_back(self, client: Client) -> None:
        """Stop reading from a connection while too much is in flight. One with a single request
        is no cause of that, and its next request would wait for all that others have sent."""
        limit = self.in_flight_max
        if len(client.pending) <= 1:
            return
        if self.in_flight + len(self.throttle.line) > limit or len(client.pending) > limit:
            self._metrics.throttle_waits.value += 1
            self._pause(client)

    def outstanding(self) -> int:
        """Requests that are in flight or wait for the throttle."""
        return self.in_flight + len(self.throttle.line)

    def tick(self) -> None:
        """Let one bulky write pass the unflushed changes, which smaller writes can keep high."""
        self._bulky_passes = True
        if self._kept_writes:
            self.let_go()

    def let_go(self) -> None:
        """Send the writes that were kept, and read again from those that were held back, if there
        is room."""
        if (self.sated or self._kept_writes) and not self._crowded():
            self.sated.clear()
            share = max(self.in_flight_max // max(len(self._kept_writes), 1), 1)
            for client in list(self._kept_writes):
                self._send_kept(client, share)
        if len(self.paused) == len(self._kept_writes):
            return
        has_room = self.outstanding() < max(self.in_flight_max * 3 // 4, 1)
        below = self.in_flight_max if has_room else 1
        for client in [
            one
            for one in self.paused
            if len(one.pending) < below
            and one not in self._kept_writes
            and one.standing != states.WAITING
        ]:
            self.paused.discard(client)
            client.read_again()

    def _send_kept(self, client: Client, most: int) -> None:
        """Send up to `most` of a client's kept writes. Stop at the first that has to wait."""
        kept = self._kept_writes[client]
        sent = 0
        while kept and sent < most:
            xid, op, body = kept[0]
            if self._is_full(client, xid, body):
                break
            if _is_large_multi(op, body):
                multis = sum([_is_large_multi(op, body) for _, op, body in kept])
                if not self._has_room(client, multis, body):
                    break
            self._send(client, *kept.popleft())
            sent += 1
        if not kept:
            del self._kept_writes[client]
        elif sent:
            self._kept_writes[client] = self._kept_writes.pop(client)

    def remove(self, client: Client) -> None:
        """The client's connection has ended: nothing is kept for it."""
        self._release(client)
        self.paused.discard(client)
        self.sated.discard(client)
        self._kept_writes.pop(client, None)
        self.importing.pop(client.number, None)

    # -- the throttle ---------------------------------------------------------------------------

    def _holds(self, client: Client, xid: int, op: int, payload: Any) -> bool:
        if not self.throttle.holds(client, xid, op, payload, self.in_flight):
            return False
        if not self._looks_again:
            self._looks_again = True
            self._loop.call_later(self.throttle.pause_s(), self._release_again)
        return True

    def _release_again(self) -> None:
        self.release()
        self._looks_again = len(self.throttle.line) > 0
        if self._looks_again:
            self._loop.call_later(self.throttle.pause_s(), self._release_again)

    def release(self) -> None:
        """Send on what need not wait for the throttle any longer."""
        while (item := self.throttle.take_next(self.in_flight)) is not None:
            client, xid, op, payload, came = item
            if counts(op):
                if client.login_is_over():
                    continue
                self.in_flight += 1
                self._pass_on(client, xid, op, payload, came)
            else:
                self._pass_on(client, xid, op, payload)

    # -- to the peer ----------------------------------------------------------------------------

    def forget_requests(self) -> None:
        """Drop what has not been sent to the peer: it will not be answered."""
        self._requests.clear()
        self.throttle.line.clear()
        self._kept_writes.clear()

    def forget_in_flight(self) -> None:
        """The peer will not answer what it has been asked."""
        self.in_flight = 0
        self.opening.clear()
        self.throttle.line.clear()

    def send_requests(self) -> None:
        """Send what has come together."""
        requests, self._requests = self._requests, []
        if self.peer is not None and requests:
            failpoints.hit("frontend.before-requests")
            self.peer.send(RequestsMessage(self._launch, int(monotonic() * 1000), requests))
            failpoints.hit("frontend.after-requests")


def _is_large_multi(op: int, body: bytes) -> bool:
    return op == Op.MULTI and len(body) >= LARGE_MULTI
