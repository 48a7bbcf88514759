"""Apache ZooKeeper's metrics of a leader, a follower, an observer and an observer master: each is
moved by doing the thing. See apache_metrics.py."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.wire import Client
from tests.harness.words import complete, four_letters, mode
from tests.integration.monitoring.apache_metrics import (
    AT_START,
    BY_SNAPSHOTS,
    BY_WRITES,
    OF_A_LEADER,
    moves,
    numbers,
    value,
)
from zkd.testing.throwaway import Server

pytestmark = pytest.mark.suite("ensembles")

OBSERVER = 4


@pytest.fixture(scope="module")
def ensemble() -> Iterator[Ensemble]:
    with Ensemble(3, observers=1, observerMasterPort=free_port()) as made:
        yield made


def roles(ensemble: Ensemble) -> dict[str, Server]:
    leader = ensemble.leader()
    return {
        "leader": ensemble.servers[leader],
        "follower": ensemble.servers[leader % 3 + 1],
        "observer": ensemble.servers[OBSERVER],
    }


def test_a_start(ensemble: Ensemble) -> None:
    by_role = roles(ensemble)
    for server in by_role.values():
        told = numbers(server)
        assert all(value(name, told) > 0 for name in AT_START.split()), told
    told = numbers(by_role["leader"])
    assert [name for name in OF_A_LEADER.split() if not value(name, told)] == []
    told = numbers(by_role["follower"])
    assert value("follower_sync_time", told) == 1
    assert not set(OF_A_LEADER.split()[:3]) & set(told)
    assert value("observer_sync_time", numbers(by_role["observer"])) == 1


@pytest.mark.parametrize("role", BY_WRITES)
def test_writes_move(ensemble: Ensemble, role: str) -> None:
    by_role = roles(ensemble)
    clients = [ensemble.client(ensemble.leader()), ensemble.client(ensemble.leader() % 3 + 1)]

    def write() -> None:
        for client in clients:
            longer = int(numbers(by_role["leader"])["max_proposal_size"])
            client.create("/w", b"x" * longer, sequence=True)

    write()
    assert numbers(by_role["leader"])["min_proposal_size"] > 0
    moves(by_role[role], BY_WRITES[role].split(), write)


def test_words_of_a_leader_and_its_learners(ensemble: Ensemble) -> None:
    """What is filled in one role alone."""
    by_role = roles(ensemble)
    client = ensemble.client(ensemble.leader())
    client.create("/words", b"x" * 1000)
    srvr = complete(by_role["leader"].port, "srvr")
    [(last, least, greatest)] = re.findall(r"sizes last/min/max: (\d+)/(\d+)/(\d+)", srvr)
    assert 0 < int(least) <= int(last) <= int(greatest)
    assert int(greatest) > 1000
    told = numbers(by_role["leader"])
    for name in ("prep_processor_request_queued", "outstanding_changes_queued"):
        assert 0 < told[name] <= told["proposal_count"], name
    assert told["max_proposal_process_time"] < 60_000
    session = f"0x{client.client_id[0]:x}\t"
    for role in ("follower", "observer"):
        until(lambda role=role: session in four_letters(by_role[role].port, "dump"))
        assert "Global Sessions(" in complete(by_role[role].port, "dump")
        assert "broadcast\n" in complete(by_role[role].port, "mntr")
    # All voters have one address here, so it may take the follower for any of them.
    assert numbers(by_role["observer"])["observer_master_id"] in {1, 2, 3}


def test_an_observer_master_tells_its_observers(ensemble: Ensemble) -> None:
    """One of the followers is it: the port is the same on all of them."""
    client = ensemble.client(ensemble.leader())
    client.create("/o")
    followers = [ensemble.servers[sid] for sid in (1, 2, 3) if sid != ensemble.leader()]

    def masters() -> list[dict[str, float]]:
        return [told for told in map(numbers, followers) if told.get("synced_observers")]

    [told] = until(masters)
    assert value("om_proposal_process_time_ms", told) > 0
    assert value("om_commit_process_time_ms", told) > 0


def test_a_client_that_comes_from_another_server(ensemble: Ensemble) -> None:
    by_role = roles(ensemble)
    client = Client(by_role["leader"].port)
    had = {"session": client.session.session, "password": client.session.password}
    client.drop()

    def come() -> None:
        Client(by_role["follower"].port, **had).drop()

    leader = numbers(by_role["leader"])
    moves(by_role["follower"], ["connection_revalidate_count"], come)
    assert numbers(by_role["leader"])["revalidate_count"] > leader["revalidate_count"]


def test_a_follower_that_stands_still_is_left(ensemble: Ensemble) -> None:
    """And without the other one the leader serves nobody."""
    leader = ensemble.leader()
    server = ensemble.servers[leader]

    def left() -> int:
        return server.log.read_text().count("role=looking")

    with still(ensemble.servers[leader % 3 + 1]):
        until(lambda: numbers(server)["cnt_socket_closing_time"])
        before, left_before, waiting = numbers(server), left(), Client(server.port)
        with still(ensemble.servers[(leader + 1) % 3 + 1]):
            until(lambda: left() > left_before)
            assert mode(server.port) == ""
            waiting.wait_closed()
    waiting.drop()

    def after() -> dict[str, float] | None:
        told = numbers(server)
        return told if told.get("looking_count", 0) > before["looking_count"] else None

    name = "cnxn_closed_without_zk_server_running"
    assert until(after)[name] > before[name]


def test_snapshots_local_sessions_and_the_last_packets() -> None:
    settings = {"messageTracker.Enabled": "true", "messageTracker.BufferSize": "5"}
    with Ensemble(3, forceSnapshotSync="true", localSessionsEnabled="true", **settings) as ensemble:
        leader = ensemble.servers[ensemble.leader()]
        counted = numbers(leader)
        assert all(value(name, counted) > 0 for name in BY_SNAPSHOTS.split()), counted
        client = Client(leader.port)
        assert numbers(leader)["local_sessions"] == 1
        client.drop()
        ensemble.kill(ensemble.leader() % 3 + 1)
        packets = r"(\d\d:\d\d:\d\d\.\d+Z:\w+,?){1,5}"
        told = rf"quorum\.last_packets .* sent={packets} received={packets}"
        until(lambda: re.search(told, leader.log.read_text()))
