"""Describes connections for `cons`, `stat` and `dump`, each with only the fields that it shows.

`ConnectionStats` in zkd/telemetry/status/answers.py explains the fields.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from zkd.base.bus.queries import Part
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection

SESSIONLESS_MS: Final = 10_000
"""The timeout that is shown for a connection without a session, as in Apache ZooKeeper."""

Rows = list[dict[str, Any]]


def _traffic(clients: Iterable[ClientConnection]) -> Rows:
    return [
        {
            "address": client.address[0],
            "port": client.address[1],
            "interest": _interest(client),
            "queued": len(client.pending),
            "recved": client.received,
            "sent": client.sent,
        }
        for client in clients
    ]


def _expiries(clients: Iterable[ClientConnection]) -> Rows:
    to_unix = time.time() - time.monotonic()
    return [
        {
            "address": client.address[0],
            "port": client.address[1],
            "sid": client.session,
            "expires_ms": _expires_ms(client, to_unix),
        }
        for client in clients
    ]


def _everything(clients: Iterable[ClientConnection]) -> Rows:
    to_unix = time.time() - time.monotonic()
    return [
        {
            "address": client.address[0],
            "port": client.address[1],
            "interest": _interest(client),
            "queued": len(client.pending),
            "recved": client.received,
            "sent": client.sent,
            "sid": client.session,
            "secure": client.secure,
            "lop": replies.LAST_OPERATIONS.get(client.last_op, "NA"),
            "established_ms": int(client.established * 1000),
            "timeout_ms": client.timeout_ms,
            "lcxid": client.last_xid,
            "lzxid": client.last_zxid,
            "lresp_ms": int((client.heard_at + to_unix) * 1000),
            "llat": round(client.last_latency),
            "minlat": round(client.latency_min) if client.latency_min > 0 else 0,
            "avglat": round(client.latency_sum / (client.timed or 1)),
            "maxlat": round(client.latency_max),
            "expires_ms": _expires_ms(client, to_unix),
        }
        for client in clients
    ]


def _interest(client: ClientConnection) -> int:
    return 1 if client.transport.is_reading() and client.state != states.WORD else 0


def _expires_ms(client: ClientConnection, to_unix: float) -> int:
    return int((client.heard_at + to_unix) * 1000) + (client.timeout_ms or SESSIONLESS_MS)


BY_PART: Final[Mapping[Part, Callable[[Iterable[ClientConnection]], Rows]]] = {
    "traffic": _traffic,
    "expiries": _expiries,
    "connections": _everything,
}
