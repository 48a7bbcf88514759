"""A tree that fills its volumes: the servers refuse growth, and serve everything else."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SystemZookeeperError

from tests.harness import wire
from tests.harness.apache import JARS
from tests.harness.disks import mounted
from tests.harness.ensemble import FOUNDING, Ensemble, seen
from tests.harness.errors import assert_facts
from tests.harness.process_tree import still
from tests.harness.servers import later_states
from tests.harness.waiting import until
from tests.harness.words import four_letters, metric
from tests.integration.conftest import RunZkd
from tests.integration.storage.leaks import SMALL_MIB, fill_tree, leak, on_volumes, resize
from zkd import testing
from zkd.base.errors import NO_SPACE_MEND
from zkd.testing import Server

DEFAULTS = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5}


def grows(client: KazooClient) -> bool:
    try:
        client.create("/grown-", sequence=True)
    except SystemZookeeperError, ConnectionLoss:
        return False
    return True


def assert_serves_while_full(server: Server) -> None:
    until(lambda: metric(server.port, "zkd_tree_full"))
    assert metric(server.port, "zkd_accepting_writes")
    client = server.client()
    with pytest.raises(SystemZookeeperError):
        client.create("/more")
    client.set("/mine", client.get("/mine")[0])
    client.stop()


def assert_unharmed(servers: Iterable[Server]) -> None:
    for server in servers:
        log = server.log.read_text()
        assert not [one for one in ("log.full", "session.expired", "process.died") if one in log]


def tree_bytes(server: Server) -> int:
    return sum(file.stat().st_blocks * 512 for file in server.data_dir.glob("tree-*"))


@pytest.mark.needs("root")
def test_a_full_server_says_so_and_resumes_after_deleteall(tmp_path: Path, run_zkd: RunZkd) -> None:
    with mounted(tmp_path, SMALL_MIB), testing.server(dataDir=tmp_path / "data") as server:
        client = server.client(timeout=30)
        client.create("/mine", b"1", ephemeral=True)
        fill_tree(server.port, 500_000)
        assert metric(server.port, "zkd_growth_refused_total")
        assert "tree.full" in server.log.read_text()
        server.restart()
        assert_serves_while_full(server)
        status, printed = run_zkd("shell", "-s", server.hosts, "create", "/more")
        assert (status, NO_SPACE_MEND in printed) == (1, True)
        status, printed = run_zkd("status", server.hosts, "--json")
        assert status == 1
        problem = json.loads(printed)["servers"][0]["problems"][0]
        assert_facts(problem, "tree", "this server")
        assert "Code: tree_full" in four_letters(server.port, "srvr")
        assert run_zkd("shell", "-s", server.hosts, "deleteall", "/leak")[0] == 0
        assert run_zkd("status", server.hosts, "--wait", "10")[0] == 0
        assert grows(client)
        assert client.exists("/mine")
        assert_unharmed([server])


@pytest.mark.zookeeper(**{"multiRead.maxResponseBytes": 100_000})
def test_deleteall_copes_with_the_limits_of_requests(zookeeper: Server, run_zkd: RunZkd) -> None:
    client = zookeeper.client()
    client.ensure_path("/app/leak")
    for done in [client.create_async(f"/app/leak/{n:06000}") for n in range(250)]:
        done.get()
    assert run_zkd("shell", "-s", zookeeper.hosts, "deleteall", "/app")[0] == 0
    assert not client.exists("/app")


@pytest.mark.parametrize("observers", [0, 1])
@pytest.mark.suite("ensembles")
def test_the_member_with_the_least_room_stops_growth(observers: int, run_zkd: RunZkd) -> None:
    sizes = [SMALL_MIB + 12] * (3 + observers)
    with on_volumes(Ensemble(3, observers), *sizes) as ensemble:
        leader, servers = ensemble.leader(), ensemble.servers
        least = 4 if observers else leader % 3 + 1
        resize(servers[least].data_dir, SMALL_MIB)
        client = ensemble.client(leader, timeout_s=30)
        client.create("/mine", b"1", ephemeral=True)
        states = later_states(client)
        fill_tree(servers[leader].port, 500_000)
        times_full = servers[leader].log.read_text().count("tree.full")
        for server in servers.values():
            assert_serves_while_full(server)
            assert f"server {least}" in run_zkd("status", server.hosts, "--json")[1]
        assert run_zkd("shell", "-s", servers[least].hosts, "deleteall", "/leak")[0] == 0
        until(lambda: grows(client), 10)
        until(lambda: not metric(servers[least].port, "zkd_tree_full"))
        assert states == []
        assert servers[leader].log.read_text().count("tree.full") == times_full
        assert_unharmed(servers.values())


@pytest.mark.needs("root")
def test_writes_in_flight_count_against_the_room(tmp_path: Path) -> None:
    with mounted(tmp_path, SMALL_MIB), testing.server(dataDir=tmp_path / "data") as server:
        create = wire.create("/n", bytes(50_000), wire.OPEN, 2)
        with wire.Client(server.port, timeout_ms=30_000) as client:
            room = partial(metric, server.port, "zkd_tree_room_bytes")
            (tmp_path / "ballast").write_bytes(bytes(int(room()) - 400_000))
            until(lambda: room() < 450_000)
            with still(server, "storage"):
                for _ in range(10):
                    client.begin(wire.CREATE, create)
                until(lambda: "tree.full" in server.log.read_text())
            assert 1 <= [client.next().err for _ in range(10)].count(0) < 10


@pytest.mark.needs("root")
def test_growth_since_the_last_flush_counts_against_the_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZKD_FAILPOINTS", "tree.before-commit=sleep:3600")
    with mounted(tmp_path, SMALL_MIB), testing.server(dataDir=tmp_path / "data") as server:
        client, room = (
            server.client(timeout=30),
            partial(metric, server.port, "zkd_tree_room_bytes"),
        )
        (tmp_path / "ballast").write_bytes(bytes(int(room()) - 700_000))
        until(lambda: room() < 750_000)
        try:
            client.create("/first", bytes(400_000))
            (tmp_path / "more").write_bytes(bytes(100_000))
            until(lambda: room() < 650_000)
            with pytest.raises(SystemZookeeperError):
                client.create("/second", bytes(400_000))
        finally:
            server.kill("supervisor")


@pytest.mark.suite("ensembles")
def test_a_leader_that_alone_lacks_room_hands_over() -> None:
    with on_volumes(Ensemble(3), 400, 400, 400) as ensemble:
        leader = ensemble.leader()
        client = ensemble.client(leader % 3 + 1)
        resize(ensemble.servers[leader].data_dir, SMALL_MIB)
        port = ensemble.servers[leader].port
        until(lambda: metric(port, "zkd_tree_room_bytes") < SMALL_MIB << 20)
        leak(ensemble.servers[leader % 3 + 1].port, 100_000)
        until(lambda: ensemble.leader() != leader and grows(client))
        ensemble.all_serve()


@pytest.mark.suite("ensembles")
@pytest.mark.needs("apache")
def test_apache_zookeeper_and_a_follower_pass_the_error_on() -> None:
    ensemble = Ensemble("ZAZ", started=False, **FOUNDING)
    servers = ensemble.servers
    servers[2].classpath = JARS.classpath
    with on_volumes(ensemble, 1000, 1000, SMALL_MIB):
        ensemble.start(3, 1)
        assert ensemble.leader() == 3
        ensemble.start(2)
        ensemble.all_serve()
        fill_tree(servers[3].port, 500_000)
        for sid in (1, 2):
            leak(servers[sid].port, 100_000)
            assert not grows(ensemble.client(sid))
        client = ensemble.client(2)
        client.delete("/leak", recursive=True)
        until(lambda: grows(client), 10)
        assert seen(servers[1].port) == seen(servers[2].port) == seen(servers[3].port)
        assert servers[1].log.read_text().count("member.serving") == 1


@pytest.mark.suite("ensembles")
@pytest.mark.needs("apache")
def test_disks_that_fill_under_a_leader_of_apache_zookeeper_are_enlarged(run_zkd: RunZkd) -> None:
    """The steps of docs/runbooks/disk-full.md for a mixed ensemble."""
    ensemble = Ensemble("ZZA", started=False, **FOUNDING)
    servers = ensemble.servers
    with on_volumes(ensemble, SMALL_MIB, SMALL_MIB, 1000):
        ensemble.start(3, 1)
        assert ensemble.leader() == 3
        ensemble.start(2)
        ensemble.all_serve()
        client, acknowledged = ensemble.client(3), set()
        client.create("/leak")
        with suppress(ConnectionLoss):
            for number in range(10 * SMALL_MIB):
                client.create(f"/leak/{number}", random.Random(number).randbytes(500_000))
                acknowledged.add(str(number))
        client.stop()
        until(lambda: all("log.full" in servers[sid].log.read_text() for sid in (1, 2)))
        for sid in (1, 2):
            resize(servers[sid].data_dir, 1000)
        ensemble.all_serve()
        client = ensemble.client(1)
        assert acknowledged <= set(client.get_children("/leak"))
        assert run_zkd("shell", "-s", servers[1].hosts, "--yes", "deleteall", "/leak")[0] == 0
        assert grows(client)


@pytest.mark.suite("scale")
@pytest.mark.parametrize(
    ("size", "restarts"),
    [(1_000_000, False), (2100, True), (50, False), (50, True)],
    ids=["1000000-running", "2100-restarted", "50-running", "50-restarted"],
)
def test_deleteall_ends_a_leak_that_has_filled_all_volumes(
    size: int, restarts: bool, run_zkd: RunZkd
) -> None:
    with on_volumes(Ensemble(3, **DEFAULTS), 200, 200, 200) as ensemble:
        servers = list(ensemble.servers.values())
        client = ensemble.client(timeout_s=30)
        client.create("/mine", b"1", ephemeral=True)
        states = later_states(client)
        fill_tree(servers[0].port, size, random_names=restarts)
        flips = servers[0].log.read_text().count("tree.has_room")
        if restarts:
            ensemble.kill(*ensemble.servers)
            ensemble.start()
            ensemble.all_serve()
            ensemble.servers[ensemble.leader()].restart()
            ensemble.all_serve()
            # A new leader hands out the last megabytes, for which its predecessor did not resume.
            fill_tree(servers[0].port, size, random_names=True)
        for server in servers:
            assert_serves_while_full(server)
        count = until(lambda: client.connected and client.exists("/leak")).numChildren
        leaked, began = min(map(tree_bytes, servers)), time.monotonic()
        assert leaked > 100 << 20
        hosts = ",".join(server.hosts for server in servers)
        assert run_zkd("shell", "-s", hosts, "deleteall", "/leak")[0] == 0
        deleted = time.monotonic()
        until(lambda: grows(client), 10)
        print(f"\n{count} znodes in {leaked >> 20} MiB, {flips} early resumptions")
        print(f"deleted in {deleted - began:.1f} s, grew {time.monotonic() - deleted:.1f} s later")
        assert_unharmed(servers)
        assert not client.exists("/leak")
        until(lambda: max(map(tree_bytes, servers)) < leaked / 5, 300)
        print(f"80% returned {time.monotonic() - deleted:.1f} s after the deletion")
        assert client.exists("/mine")
        assert "LOST" not in states if restarts else states == []
        assert_unharmed(servers)
