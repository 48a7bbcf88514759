"""Requests that are answered without a transaction, behind others of their client."""

from __future__ import annotations

import struct
import time

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.base.jute.protocol import Err

NO_HEARTBEATS = {"heartbeat.timeout": 0}
"""Members stand still in these tests, and the leader has to stay."""


def answers(client: wire.Client, count: int) -> list[tuple[int, int]]:
    """xid and error of the next replies."""
    told = []
    for _ in range(count):
        answer = client.receive()
        assert answer
        told.append(struct.unpack_from(">iqi", answer)[::2])
    return told


def test_a_request_at_a_follower_that_waited_too_long_is_answered_in_its_turn() -> None:
    with Ensemble(3, tickTime=500, throttled_op_wait_time=1000, **NO_HEARTBEATS) as ensemble:
        leader = ensemble.servers[ensemble.leader()]
        follower = ensemble.servers[ensemble.leader() % 3 + 1]
        client = wire.Client(follower.port)
        assert client.call(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))[0] == 0
        with still(leader, "peer"):
            client.send(wire.request(1, wire.SET_DATA, wire.set_data("/n", b"", -1)))
            asked = "zk_outstanding_requests\t1\n"
            until(lambda: asked in four_letters(follower.port, "mntr", 5.0))
            with still(follower, "peer"):
                client.send(wire.request(2, wire.SET_DATA, wire.set_data("/n", b"", -1)))
                client.send(wire.request(3, wire.SYNC, wire.text("/n")))
                until(client.is_read)
                time.sleep(1.5)  # what is tested is the passing of time
            client.send(wire.request(4, wire.SET_DATA, wire.set_data("/n", b"", -1)))
        assert answers(client, 4) == [(1, 0), (2, Err.THROTTLED_OP), (3, Err.THROTTLED_OP), (4, 0)]
        client.close()


def test_what_a_leader_answers_behind_a_sync_waits_for_it() -> None:
    with Ensemble(3, tickTime=500, **NO_HEARTBEATS) as ensemble:
        sid = ensemble.leader()
        leader = ensemble.servers[sid]
        others = [server for other, server in ensemble.servers.items() if other != sid]
        client = wire.Client(leader.port)
        assert client.call(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))[0] == 0
        with still(others[0]), still(others[1]):
            client.send(wire.request(1, wire.SYNC, wire.text("/n")))
            client.send(wire.request(2, wire.SET_DATA, b"\0\0\0\7"))
            client.send(wire.request(3, wire.SYNC, wire.text("/n")))
            client.send(wire.request(4, wire.SET_DATA, b"\0\0\0\7"))
            client.send(wire.request(5, wire.SET_DATA, wire.set_data("/n", b"", -1)))
            until(client.is_read)
            time.sleep(0.3)  # nobody answers before a quorum does
        assert answers(client, 5) == [
            (1, 0), (2, Err.MARSHALLING_ERROR), (3, 0), (4, Err.MARSHALLING_ERROR), (5, 0),
        ]  # fmt: skip
        client.close()
