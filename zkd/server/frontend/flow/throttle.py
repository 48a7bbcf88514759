"""The request throttle: requests that wait at a front-end while too many are in flight.

Requests wait in one queue in the order of their arrival. Notices to the peer, such as of a changed
identity, wait in the same queue to keep the order. If a request is dropped because its client has
given up, the connection is closed, so that no later request runs without it. The queue counts
toward globalOutstandingLimit. The settings are `request_throttle_*` (RequestThrottler.java).
"""

from __future__ import annotations

import time
from collections import deque
from typing import Any, Final

from zkd.base.bus.messages import CLIENT_SESSION, NEW_SESSION
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.flow.limits import RequestThrottle, ThrottleVerdict
from zkd.server.frontend.metrics import FrontEndMetrics

STALL_MS: Final = 1000
"""The interval between checks of the throttle's queue if request_throttle_stall_time is 0."""
NEGATIVE_REQUESTS: Final = (NEW_SESSION, CLIENT_SESSION, Op.CLOSE_SESSION)
"""The negative opcodes that are requests. Other negative codes are notices about a connection."""


class Throttled:
    """One entry of the throttle's queue: a request, or a message about a connection."""

    def __init__(self, client: ClientConnection, xid: int, op: int, payload: Any) -> None:
        self.client = client
        self.xid = xid
        self.op = op
        self.payload = payload
        self.queued_at = time.monotonic()


class Throttle:
    """One front-end's queue of throttled requests. The front-ends divide the server's limit."""

    def __init__(self, config: Config, metrics: FrontEndMetrics) -> None:
        self.queue: deque[Throttled] = deque()
        self.limit = 0
        """The maximum number of this front-end's requests in flight; 0 if the throttle is off."""
        self._metrics = metrics
        self._rule = RequestThrottle(config)
        self.configure(config)

    def configure(self, config: Config) -> None:
        self._rule.configure(config)
        total: int = self._rule.max_requests
        self.limit = max(total // config.frontends, 1) if total > 0 else 0
        self._rule.max_requests = self.limit

    def pause_s(self) -> float:
        """Return the maximum seconds between calls of `take_next` while requests are queued."""
        return float(self._rule.stall_time or STALL_MS) / 1000

    def holds(
        self, client: ClientConnection, xid: int, op: int, payload: Any, in_flight: int
    ) -> bool:
        """Add a request to the queue if it must wait. Return whether it was added."""
        if not self.queue and (in_flight < self.limit or not is_request(op)):
            return False
        self.queue.append(Throttled(client, xid, op, payload))
        if is_request(op):
            self._metrics.throttle_waits.value += 1
        return True

    def take_next(self, in_flight: int) -> Throttled | None:
        """Dequeue the next entry for the peer; None if there is no entry or it must still wait."""
        while self.queue:
            first: Throttled = self.queue[0]
            client, op = first.client, first.op
            if not is_request(op):
                return self.queue.popleft()
            age_ms = int((time.monotonic() - first.queued_at) * 1000)
            stale = self._rule.stale(
                closed=client.state == states.CLOSED,
                closes_session=op == Op.CLOSE_SESSION,
                age_ms=age_ms,
                session_timeout_ms=client.timeout_ms,
            )
            # Only the peer decides whether a request has waited so long that it gets THROTTLEDOP.
            verdict = self._rule.verdict(in_flight, 0, stale=stale, throttlable=False)
            if verdict == ThrottleVerdict.STALL:
                return None
            self.queue.popleft()
            self._metrics.throttled(age_ms, stale=stale)
            if verdict != ThrottleVerdict.DROP:
                return first
            self._drop(client, op)
        return None

    def _drop(self, client: ClientConnection, op: int) -> None:
        """Drop all queued requests of a client, one of which is stale, and close its connection."""
        kept = [item for item in self.queue if item.client is not client or not is_request(item.op)]
        self._metrics.stale_dropped.value += 1 + len(self.queue) - len(kept)
        self.queue.clear()
        self.queue.extend(kept)
        if client.state != states.CLOSED:
            client.refuse("request.stale", opcode=op)


def is_request(op: int) -> bool:
    """Return whether `op` is a client's request, and not a notice about its connection."""
    return op >= 0 or op in NEGATIVE_REQUESTS
