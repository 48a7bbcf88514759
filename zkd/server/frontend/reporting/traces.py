"""Chooses the requests that are traced, and sends their timings to the admin process.

Of the requests that arrive together from a client, only the first can be chosen. Its timing, called
a sample, is taken when the request is answered.

`trace.rate` is divided equally among the front-ends. Connect requests, authentication, pings and
`sync` are not traced. Neither are writes refused without a transaction, or reads queued after their
client's write. A slow write that was not sampled has no request size, and has a path only if it
changed a znode.
"""

from __future__ import annotations

import asyncio
import struct
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from zkd.base.bus.messages import TracesMessage, Txn
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import EFFECTS, ERR, XID, ZXID
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.counters import Counters
from zkd.server.frontend.reporting.request_metrics import (
    NAMES,
    PATH_MAX,
    parts_of,
    path_of,
    user_of,
)
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.traces import TracedRequest
from zkd.tree.effects import PATH

SEND_AFTER_S: Final = 0.05
"""The time for which traced requests are collected before they are sent to admin. It is short,
because admin needs a write's timing from the other processes, which soon forget it."""
SLOW_MAX: Final = 50
"""The number of traces waiting to be sent to admin at which further slow requests are skipped."""
OPERATIONS: Final = {op: name for op, name in NAMES.items() if op not in (Op.PING, Op.SYNC)}
"""The names of the requests that are traced, by opcode."""
REQUEST: Final = struct.Struct(">iii")
"""The beginning of a request: length, xid and opcode."""
REPLY: Final = struct.Struct(">iiqi")
"""The beginning of a reply: length, xid, zxid and error code."""


class Chosen(NamedTuple):
    """A traced request that has not been answered yet."""

    xid: int
    path: str
    size: int


class Traces:
    """Samples one front-end's requests for traces: some at trace.rate, and the slow ones."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        counters: Counters,
        auth: AuthRegistry,
        registry: Metrics,
        admin: Callable[[], Outbox | None],
    ) -> None:
        """Create the tracer. `admin` returns the outbox to the present admin process, or None."""
        self._config = config
        self._loop = loop
        self._counters = counters
        self._auth = auth
        self._admin = admin
        self._dropped = registry.counter_set("zkd_traces_dropped_total")
        self._chosen: dict[ClientConnection, Chosen] = {}
        self._samples: list[tuple[Any, ...]] = []
        self._fraction = 0.0
        """The fraction of a trace that trace.rate has accrued, carried over to the next tick."""
        self._ticked = time.monotonic()

    def tick(self, now: float) -> None:
        """Raise the number of requests that may be traced, by trace.rate per second."""
        counters = self._counters
        rate = self._config.trace_rate / self._config.frontends
        allowed = counters.traces + self._fraction + rate * (now - self._ticked)
        whole, self._fraction = divmod(min(allowed, max(1.0, rate)) if rate else 0.0, 1)
        counters.traces, counters.tracing, self._ticked = int(whole), rate > 0, now
        self._chosen = {
            client: chosen
            for client, chosen in self._chosen.items()
            if _is_in_progress(client, chosen.xid)
        }

    def choose(self, client: ClientConnection, data: bytes) -> None:
        """Start to trace the first request in `data`, which the pipeline has just handled."""
        size, xid, op = REQUEST.unpack_from(data)
        if op not in OPERATIONS or client in self._chosen:
            return
        reply = find_reply(client.out, xid)
        if reply is None and not _is_in_progress(client, xid):
            return
        self._counters.traces -= 1
        head = data[8 : 8 + min(size, PATH_MAX)]
        path = path_of(op, head) or next((path for _, path in parts_of(op, head)), "")
        self._chosen[client] = Chosen(xid, path, size)
        if reply is not None:
            self.answered(client, xid, op, path, client.heard_at, reply)

    def wrote(self, client: ClientConnection, op: int, txn: Txn, arrived: float, size: int) -> None:
        """Trace an answered write if it was chosen or slow. `size` is the length of its reply."""
        if client in self._chosen or self._is_slow(time.monotonic() - arrived):
            changed = txn[EFFECTS][0][PATH] if txn[EFFECTS] else ""
            path = changed if isinstance(changed, str) else ""
            reply = (txn[ZXID], txn[ERR], size)
            self.answered(client, txn[XID], op, path, arrived, reply, is_write=True)

    def answered(
        self,
        client: ClientConnection,
        xid: int,
        op: int,
        path: str,
        arrived: float,
        reply: tuple[int, int, int],
        is_write: bool = False,
    ) -> None:
        """Trace a request if it was selected or slow. `reply` is (zxid, error code, size)."""
        now = time.monotonic()
        is_slow, size = self._is_slow(now - arrived), 0
        chosen = self._chosen.get(client)
        if chosen is not None and chosen.xid == xid:
            del self._chosen[client]
            path, size = chosen.path or path, chosen.size
        elif not is_slow or op not in OPERATIONS:
            return
        elif len(self._samples) >= SLOW_MAX:
            self._dropped.add("busy")
            return
        logins = [identity for identity in client.identities if identity[0] != "ip"]
        user = user_of(self._auth.without_groups(logins), self._auth.user_name) or ""
        zxid, error, reply_size = reply
        sample = TracedRequest(
            OPERATIONS[op], path[:PATH_MAX], error, zxid, is_write, arrived, now, client.session,
            client.address[0], client.address[1], user[:PATH_MAX], size, reply_size, is_slow,
        )  # fmt: skip
        if not self._samples:
            self._loop.call_later(SEND_AFTER_S, self._send)
        self._samples.append(tuple(sample))

    def _is_slow(self, took_s: float) -> bool:
        return 0 <= self._config.slow_request < took_s * 1000

    def _send(self) -> None:
        samples, self._samples = self._samples, []
        if (admin := self._admin()) is not None:
            admin.send(TracesMessage(samples))
        else:
            self._dropped.add("busy", len(samples))


def _is_in_progress(client: ClientConnection, xid: int) -> bool:
    """Return whether a request is a write at the peer, or a long read that has begun."""
    for request in reversed(client.pending):
        if request.xid == xid:
            return not isinstance(request, states.Deferred)
    return False


def find_reply(queued: Sequence[bytes], xid: int) -> tuple[int, int, int] | None:
    """Find the reply with this xid in a client's unsent output; return its zxid, error code and
    size, or None. A reply may span several items of `queued`, but its header must not."""
    at = 0
    for piece in queued:
        while at + REPLY.size <= len(piece):
            size, reply_xid, zxid, error = REPLY.unpack_from(piece, at)
            if reply_xid == xid:
                return zxid, error, size
            at += 4 + size
        at -= len(piece)
        if at < 0:
            break
    return None
