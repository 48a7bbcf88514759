"""The last packets of a connection, and how long transactions are on their way."""

from __future__ import annotations

import time
from typing import Any
from unittest.mock import Mock

from member_support import Loop

from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.member.links import PacketLog
from zkd.server.peer.member.metrics import SAMPLES_MAX, Latencies
from zkd.server.peer.wire.link import Link
from zkd.telemetry.metrics.registry import Metrics


class Log:
    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, Any]]] = []

    def info(self, event: str, **fields: Any) -> None:
        self.lines.append((event, fields))


def test_the_last_packets_are_logged_when_the_connection_ends() -> None:
    log: Any = Log()
    loop: Any = Loop()
    link = Link(loop, Mock(), where="10.0.0.2:2888")
    packets = PacketLog(log, 2)
    packets.received(link, [(kind, 1, None, None) for kind in (Kind.DIFF, Kind.PING, Kind.COMMIT)])
    packets.sent(link, encode(Kind.ACK, 1))
    packets.closed(link, "gone")
    packets.closed(link, "gone")
    ((event, fields),) = log.lines
    assert (event, fields["peer"], fields["reason"]) == ("quorum.last_packets", link.where, "gone")
    names = [[line.rsplit(":", 1)[1] for line in fields[way]] for way in ("received", "sent")]
    assert names == [["PING", "COMMIT"], ["ACK"]]


def prepared(ago_ms: int) -> bytes:
    """A transaction that was prepared so long ago."""
    return bytes(20) + (int(time.time() * 1000) - ago_ms).to_bytes(8, "big") + bytes(4)


def test_a_learner_measures_from_the_leaders_preparation() -> None:
    metrics = Metrics()
    latencies = Latencies(metrics)
    latencies.received(5, prepared(400))
    latencies.received(6, prepared(-60_000))
    latencies.durable(5)
    latencies.committed(6)
    dump = metrics.dump()
    for name in ("proposal_latency", "proposal_ack_creation_latency", "commit_propagation_latency"):
        count, total = dump[name][:2]
        assert count == 1, "a clock that is behind the leader's gives none"
        assert 400 <= total < 60_000
    assert latencies.left == SAMPLES_MAX - 2
    latencies.sample_queues([(2, 7)])
    assert latencies.left == SAMPLES_MAX
    assert metrics.dump()["learner_handler_qp_size"]["2"][:2] == (1, 7)


def test_a_leader_measures_until_each_follower_has_acknowledged() -> None:
    metrics = Metrics()
    latencies = Latencies(metrics)
    latencies.proposed(5, prepared(0))
    latencies.acknowledged(2, [(Kind.ACK, 4, None, None)], 2)
    assert not metrics.dump()["ack_latency"], "of an earlier one"
    latencies.acknowledged(2, [(Kind.ACK, 5, None, None)], 2)
    assert latencies.proposed_at is not None
    latencies.acknowledged(3, [(Kind.ACK, 6, None, None)], 2)
    assert latencies.proposed_at is None, "all have"
    assert set(metrics.dump()["ack_latency"]) == {"2", "3"}
