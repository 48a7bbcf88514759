"""The line of the request throttle by itself."""

from __future__ import annotations

import pytest
from one_process import InOneProcess

from zkd.base.bus.messages import GONE, IDENTITIES
from zkd.base.jute.protocol import Op
from zkd.config import load
from zkd.server.frontend.connections import states
from zkd.server.frontend.flow.throttle import Throttle
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.telemetry import logs


def throttle(**settings: str) -> Throttle:
    config = load(None, {"dataDir": "/tmp", "frontends": "1", **settings})
    return Throttle(config, FrontEndMetrics("frontend 1", config, logs.get("test")))


@pytest.mark.parametrize(("in_flight", "held"), [(0, False), (1, False), (2, True)])
def test_a_request_waits_while_too_many_are_in_flight(
    front: InOneProcess, in_flight: int, held: bool
) -> None:
    line = throttle(request_throttle_max_requests="2")
    assert line.holds(front.unconnected(), 1, Op.SYNC, b"", in_flight) == held


def test_nothing_overtakes_what_waits(front: InOneProcess) -> None:
    line, client = throttle(request_throttle_max_requests="1"), front.unconnected()
    assert not line.holds(client, 0, IDENTITIES, (), 1)
    assert line.holds(client, 1, Op.SYNC, b"", 1)
    assert line.holds(client, 0, GONE, "", 0)
    assert line.take_next(1) is None
    taken = [line.take_next(0), line.take_next(1), line.take_next(0)]
    assert [item and item.op for item in taken] == [Op.SYNC, GONE, None]


def test_requests_of_a_client_that_has_gone_are_dropped_but_not_its_end(
    front: InOneProcess,
) -> None:
    line, gone, other = (
        throttle(request_throttle_max_requests="1"),
        front.unconnected(),
        front.unconnected(),
    )
    for client, op in ((gone, Op.SYNC), (gone, Op.CREATE), (gone, GONE), (other, Op.SYNC)):
        line.holds(client, 1, op, b"", 1)
    gone.state = states.CLOSED
    taken = [line.take_next(0) for _ in range(3)]
    assert [item and item.op for item in taken] == [GONE, Op.SYNC, None]
