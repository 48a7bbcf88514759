"""Where the time of a slow write went."""

from __future__ import annotations

from unittest.mock import Mock

from zkd.base.jute.protocol import Op
from zkd.server.frontend.reporting.slow_requests import SlowRequestLog, parts
from zkd.telemetry.metrics.moments import KEPT, Marks


def test_the_parts_are_the_whole() -> None:
    moments = {"begun": 1.1, "prepared": 1.11, "append": 1.3, "durable": 1.35, "committed": 1.6}
    assert parts(1.0, 1.7, moments) == {
        "queue_ms": 100,
        "prep_ms": 10,
        "log_ms": 190,
        "fsync_ms": 50,
        "quorum_ms": 250,
        "apply_ms": 100,
    }


def test_a_moment_that_is_not_known_adds_to_the_next_part() -> None:
    assert parts(1.0, 2.0, {"durable": 1.4}) == {"fsync_ms": 400, "apply_ms": 600}
    assert parts(1.0, 2.0, {}) == {"apply_ms": 1000}


def test_moments_in_another_order_make_no_negative_part() -> None:
    """A majority may have it before this server's own disk."""
    found = parts(1.0, 2.0, {"durable": 1.9, "committed": 1.5})
    assert found == {"fsync_ms": 900, "quorum_ms": 0, "apply_ms": 100}


def test_an_operation_without_a_label_is_not_logged_as_a_number() -> None:
    log = Mock()
    SlowRequestLog(log, Mock(), Mock(), Mock()).add(Mock(session=1), Op.REWRITE, "/a", 500)
    assert log.warning.call_args.kwargs["op"] == "NA"


def test_marks_stand_for_batches_and_the_oldest_are_forgotten() -> None:
    marks = Marks()
    marks.add(5, 1.0)
    marks.add(9, 2.0)
    assert [marks.of(zxid) for zxid in (3, 5, 6, 9, 10)] == [1.0, 1.0, 2.0, 2.0, None]
    for number in range(KEPT):
        marks.add(10 + number, 3.0)
    assert marks.of(5) is None
    assert marks.of(20) == 3.0
