"""Members and front-ends that have missed more than their memory holds get it from the disk."""

from __future__ import annotations

import os
import signal

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import holder, still
from tests.harness.servers import Server
from tests.harness.waiting import until
from zkd.storage.txnlog.waiting import wait_for_log

SMALL = {"memory.budget": "256MB", "tickTime": 2000, "history.retain": "off"}


def value(number):
    return bytes([number]) * 1_000_000


def create(client, numbers):
    for number in numbers:
        client.ask(wire.CREATE, wire.create(f"/{number}", value(number), wire.OPEN, 0))


def assert_has(client, numbers):
    client.ask(wire.SYNC, wire.text("/"))
    for number in numbers:
        assert value(number) in client.ask(wire.GET_DATA, wire.watched(f"/{number}")).data


@pytest.mark.parametrize("is_needed_for_the_quorum", [False, True])
def test_a_follower_serves_after_a_long_diff(is_needed_for_the_quorum):
    with Ensemble(3, **SMALL) as ensemble:
        leader = ensemble.leader()
        late, other = sorted(ensemble.servers.keys() - {leader})
        with wire.Client(ensemble.servers[late].port) as client:
            create(client, [0])
            zxid = client.ask(wire.EXISTS, wire.watched("/0")).stat().czxid
        # A member answers before it has logged, and an empty log would get a snapshot.
        until(lambda: wait_for_log(ensemble.servers[late].data_dir, zxid))
        ensemble.kill(late)
        with wire.Client(ensemble.servers[other].port) as client:
            create(client, range(1, 30))
        if is_needed_for_the_quorum:
            ensemble.kill(leader)
        ensemble.start(late)
        ensemble.all_serve()
        server = ensemble.servers[late]
        with wire.Client(server.port) as client:
            assert_has(client, range(30))
        assert "member.far_behind" in server.log.read_text()
        assert "member.diverged" not in server.log.read_text()


def test_a_frontend_without_a_role_does_not_keep_a_diff_in_the_wal():
    with Ensemble(3, **SMALL) as ensemble:
        leader = ensemble.servers[ensemble.leader()]
        late = next(server for server in ensemble.servers.values() if server is not leader)
        with wire.Client(late.port) as client:
            create(client, [0])
        with still(late, "peer"), wire.Client(leader.port) as client:
            create(client, range(1, 130))
            os.kill(late.pids()["peer"], signal.SIGKILL)
        until(lambda: "member.far_behind" in late.log.read_text())
        ensemble.all_serve()
        (wal,) = late.data_dir.glob("tree-*.db-wal")
        assert wal.stat().st_size < 100_000_000
        with wire.Client(late.port) as client:
            assert_has(client, range(0, 130, 10))


def client_of(server, name):
    def connected():
        client = wire.Client(server.port)
        pid = server.pids()[name]
        if holder(client.socket.getsockname()[1], server.port, [pid]) == pid:
            return client
        return client.close()

    return until(connected)


def test_a_frozen_frontend_of_a_standalone_server_does_not_stop_the_writes():
    with Server(SMALL | {"frontends": 2}) as server:
        with client_of(server, "frontend 1") as writer, still(server, "frontend 2"):
            create(writer, range(20))
            until(lambda: "frontend.left_behind" in server.log.read_text())
        with client_of(server, "frontend 2") as reader:
            assert_has(reader, range(20))
        assert "process.died" not in server.log.read_text()
