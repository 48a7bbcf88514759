"""A front-end's requests to the peer: throttled, counted, and batched per event loop iteration."""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

from zkd.base import failpoints
from zkd.base.bus.messages import NEW_SESSION, RequestItem, requests_frame, set_aside, with_values
from zkd.base.bus.sockets import Outbox
from zkd.base.pieces import PIECE_BYTES
from zkd.config import Config
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.flow.throttle import Throttle, is_request
from zkd.server.frontend.metrics import FrontEndMetrics

monotonic: Final = time.monotonic
SEND_AT: Final = 32
"""The number of requests at which a batch is sent at once, so that the peer can start on it."""
SEND_BYTES: Final = 64 << 10
"""The size of a request that is sent at once, while it is in the CPU cache."""


class ToPeer:
    """Sends requests to the peer, and counts those that are in flight."""

    def __init__(
        self, config: Config, launch: int, loop: asyncio.AbstractEventLoop, metrics: FrontEndMetrics
    ) -> None:
        self.peer: Outbox | None = None
        """The outbox to the present launch of the peer; None before the peer's first launch."""
        self.in_flight = 0
        """The number of unanswered requests that were sent to the peer or wait for a new role."""
        self.throttle = Throttle(config, metrics)
        self._config = config
        self._launch = launch
        self._loop = loop
        self._batch: list[RequestItem] = []
        self._values: list[Any] = []
        """The large bodies of the batch's requests."""
        self._opening: set[int] = set()
        """The `ClientConnection.number` of each connection whose createSession is unanswered."""
        self._has_timer = False
        """Whether a timer is set to check the request throttle's queue."""

    def configure(self, config: Config) -> None:
        self.throttle.configure(config)
        if not self.throttle.limit:
            self.release_throttled()

    # -- sending -------------------------------------------------------------------------------

    def ask(self, client: ClientConnection, xid: int, op: int, payload: Any) -> None:
        """Tell the peer of a new or resumed session, changed identities, or a disconnection."""
        if self.throttle.limit and self._throttles(client, xid, op, payload):
            return
        if op == NEW_SESSION:
            self.in_flight += 1
        self._add(client, xid, op, payload, 0.0)

    def send_write(self, client: ClientConnection, xid: int, op: int, body: bytes) -> None:
        """Send a write or a sync to the peer, or queue it in the request throttle."""
        if self.throttle.limit and self._throttles(client, xid, op, body):
            return
        self.in_flight += 1
        payload = body if len(body) < PIECE_BYTES else set_aside(body, self._values)
        self._add(client, xid, op, payload, 0.0)
        if len(self._batch) >= SEND_AT or len(body) >= SEND_BYTES:
            self.flush()

    def _add(
        self, client: ClientConnection, xid: int, op: int, payload: Any, throttled_at: float
    ) -> None:
        """Add a request to the next batch for the peer. `throttled_at` is the time at which the
        throttle queued the request, or 0; the peer needs it to enforce throttled_op_wait_time."""
        if op == NEW_SESSION:
            self._opening.add(client.number)
        item = (client.number, xid, op, payload)
        if throttled_at and self._config.throttled_op_wait_time and self.peer is not None:
            self.flush()
            self.peer.send_frame(requests_frame(self._launch, int(throttled_at * 1000), [item]))
            return
        if not self._batch:
            self._loop.call_soon(self.flush)
        self._batch.append(item)

    def flush(self) -> None:
        batch, values = self._batch, self._values
        self._batch, self._values = [], []
        if self.peer is not None and batch:
            failpoints.hit("frontend.before-requests")
            frame = requests_frame(self._launch, int(monotonic() * 1000), batch)
            self.peer.send_frame(with_values(frame, values))
            failpoints.hit("frontend.after-requests")

    def forget_unsent(self) -> None:
        self._batch.clear()
        self._values.clear()
        self.throttle.queue.clear()

    # -- the number in flight ------------------------------------------------------------------

    def outstanding(self) -> int:
        """Return the number of requests that are in flight or wait for the throttle."""
        return self.in_flight + len(self.throttle.queue)

    def add_in_flight(self, count: int) -> None:
        """Count `count` more (or fewer) requests as in flight: they wait for an election's end."""
        self.in_flight = max(self.in_flight + count, 0)

    def count_answer(self, number: int, ends_request: bool) -> None:
        """Count a request of connection `number` as no longer in flight, if the peer's answer
        completes one: a write or sync (`ends_request`), or the connection's createSession."""
        if self._opening and number in self._opening:
            self._opening.discard(number)
            ends_request = True
        if ends_request and self.in_flight > 0:
            self.in_flight -= 1

    def forget_in_flight(self) -> None:
        """Forget the requests in flight and in the throttle: the peer will answer none of them."""
        self.in_flight = 0
        self._opening.clear()
        self.throttle.queue.clear()

    # -- the throttle --------------------------------------------------------------------------

    def _throttles(self, client: ClientConnection, xid: int, op: int, payload: Any) -> bool:
        """Queue a request if the request throttle delays it. Return whether it was queued."""
        if not self.throttle.holds(client, xid, op, payload, self.in_flight):
            return False
        if not self._has_timer:
            self._has_timer = True
            self._loop.call_later(self.throttle.pause_s(), self._on_timer)
        return True

    def _on_timer(self) -> None:
        self.release_throttled()
        self._has_timer = len(self.throttle.queue) > 0
        if self._has_timer:
            self._loop.call_later(self.throttle.pause_s(), self._on_timer)

    def release_throttled(self) -> None:
        """Send the requests that need not wait for the throttle any longer."""
        while (item := self.throttle.take_next(self.in_flight)) is not None:
            if not is_request(item.op):
                self._add(item.client, item.xid, item.op, item.payload, 0.0)
            elif not item.client.login_is_over():
                self.in_flight += 1
                self._add(item.client, item.xid, item.op, item.payload, item.queued_at)
