"""The request throttle: requests that wait at a front-end while too many are in flight.

    request_throttle_max_requests    how many of the whole server's are at the peer; 0: no throttle
    request_throttle_stall_time      how long nothing is answered before it is looked at again
    request_throttle_drop_stale      whether a waiting request for which nobody waits is dropped

What waits stands in one line in the order in which it came, with everything else that goes to the
peer behind it (a changed identity, the end of a connection), so nothing is overtaken. A stale
request costs its connection: what it still sends must not be done without it. Reading from clients
stops by globalOutstandingLimit, which counts what waits here too.
Source: server/RequestThrottler.java; the judgement is `limits.RequestThrottle`.
"""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import CLIENT_SESSION, NEW_SESSION
from zkd.base.jute.protocol import Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.limits import RequestThrottle, Verdict

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.frontend.reporting.metrics import FrontEndMetrics

STALL_MS: Final = 1000
"""The pause for a stall time of 0, which means: until a request is answered."""
COUNTED: Final = (NEW_SESSION, CLIENT_SESSION, Op.CLOSE_SESSION)
"""Requests below 0; the other codes below 0 are messages about a connection."""
Item = tuple[Client, int, int, Any, float]
"""client, xid, opcode, payload, when it came"""


class Throttle:
    """The line of one front-end, which divides the server's limit with the others."""

    def __init__(self, config: Config, metrics: FrontEndMetrics) -> None:
        self.line: deque[Item] = deque()
        self.limit = 0
        """How many requests of this front-end may be in flight; 0: no throttle, and no line."""
        self._metrics = metrics
        self._rule = RequestThrottle(config)
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Take (new) settings."""
        self._rule.configure(config)
        total: int = self._rule.max_requests
        self.limit = max(total // config.frontends, 1) if total > 0 else 0
        self._rule.max_requests = self.limit

    def pause_s(self) -> float:
        """How long to wait before `take_next` is asked again although nothing was answered."""
        return float(self._rule.stall_time or STALL_MS) / 1000

    def holds(self, client: Client, xid: int, op: int, payload: Any, in_flight: int) -> bool:
        """Take a request into the line, if it must wait."""
        if not self.line and (in_flight < self.limit or not counts(op)):
            return False
        self.line.append((client, xid, op, payload, time.monotonic()))
        if counts(op):
            self._metrics.throttle_waits.value += 1
        return True

    def take_next(self, in_flight: int) -> Item | None:
        """Take the next request that need not wait any longer out of the line. Stale ones are
        dropped."""
        while self.line:
            client, _, op, _, came = self.line[0]
            if not counts(op):
                return self.line.popleft()
            age_ms = int((time.monotonic() - came) * 1000)
            stale = self._rule.stale(
                closed=client.state == states.CLOSED,
                closes_session=op == Op.CLOSE_SESSION,
                age_ms=age_ms,
                session_timeout_ms=client.timeout_ms,
            )
            # Whether it has waited too long for an answer but THROTTLEDOP is the peer's to say.
            verdict = self._rule.verdict(in_flight, 0, stale=stale, throttlable=False)
            if verdict == Verdict.STALL:
                return None
            item = self.line.popleft()
            self._metrics.throttled(age_ms, stale=stale)
            if verdict != Verdict.DROP:
                return item
            self._drop(client, op)
        return None

    def _drop(self, client: Client, op: int) -> None:
        """Nobody waits for its answer: that is the end of the connection."""
        kept = [item for item in self.line if item[0] is not client or not counts(item[2])]
        self._metrics.stale_dropped.value += 1 + len(self.line) - len(kept)
        self.line.clear()
        self.line.extend(kept)
        if client.state != states.CLOSED:
            client.refuse("request.stale", opcode=op)


def counts(op: int) -> bool:
    """Is it a request, and not only a message about a connection?"""
    return op >= 0 or op in COUNTED
