"""Request traces: the sample that a front-end records, and the spans that admin builds from it.

Attributes follow OpenTelemetry's conventions for databases.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Final, NamedTuple

from zkd.base.escape import printable
from zkd.base.jute.protocol import Err
from zkd.plugins.api import Span
from zkd.telemetry.metrics.moments import hops

ERRORS: Final = {code: name for name, code in vars(Err).items() if name.isupper()}
API_ERROR: Final = -100
"""Codes between this one and 0 are faults of the server. Lower ones, such as NO_NODE, are answers
that programs expect."""
LOW_64: Final = (1 << 64) - 1


class TracedRequest(NamedTuple):
    """One request that has been answered. It holds no data of a znode and no secret."""

    operation: str
    path: str
    """Empty if the request has none, or it is not known."""
    error: int
    zxid: int
    """Of the transaction of a write; of the state that a read has seen."""
    is_write: bool
    arrived: float
    answered: float
    """Both in seconds of the monotonic clock."""
    session: int
    address: str
    port: int
    user: str
    """Empty without a login."""
    request_bytes: int
    """0 if it is not known."""
    reply_bytes: int
    is_slow: bool


def spans_of(
    sample: TracedRequest,
    moments: Mapping[str, float],
    *,
    id_prefix: int,
    server_id: int,
    clock_ns: int,
) -> list[Span]:
    """The request's span, then one child for each hop of a write if its moments are known.

    `moments` are by the name of their mark (zkd/telemetry/metrics/moments.py). `clock_ns` is the
    wall clock minus the monotonic clock. `server_id` is 0 for a standalone server.
    """

    def wall_ns(moment: float) -> int:
        return clock_ns + round(moment * 1e9)

    trace_id = id_prefix << 64 | sample.zxid if sample.is_write else _random_id(128)
    root = Span(
        sample.operation,
        trace_id,
        _random_id(64),
        wall_ns(sample.arrived),
        wall_ns(sample.answered),
        attributes=_attributes(sample, server_id),
        failed=_is_fault(sample.error),
    )
    if not moments.keys() >= {"prepared", "durable"}:  # their time would count as another hop's
        return [root]
    children = [
        Span(name, trace_id, _random_id(64), wall_ns(start), wall_ns(end), root.span_id)
        for name, start, end in hops(sample.arrived, sample.answered, moments)
    ]
    return [root, *children]


def _attributes(sample: TracedRequest, server_id: int) -> dict[str, str | int | bool]:
    """The attributes of the request's span, omitting empty and zero values."""
    result = ERRORS.get(sample.error, str(sample.error))
    found: dict[str, str | int | bool] = {
        "db.system.name": "zookeeper",
        "db.operation.name": sample.operation,
        "db.response.status_code": result,
        "error.type": result if _is_fault(sample.error) else "",
        "client.address": sample.address,
        "client.port": sample.port,
        "session.id": hex(sample.session & LOW_64),
        "user.name": printable(sample.user),
        "zookeeper.path": printable(sample.path),
        "zookeeper.zxid": hex(sample.zxid),
        "zookeeper.server.id": server_id,
        "zookeeper.request.size": sample.request_bytes,
        "zookeeper.response.size": sample.reply_bytes,
        "zookeeper.slow": sample.is_slow,
    }
    return {name: value for name, value in found.items() if value}


def _is_fault(error: int) -> bool:
    return API_ERROR < error < 0


def _random_id(bits: int) -> int:
    return random.randrange(1, 1 << bits)
