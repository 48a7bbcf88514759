"""A member answers what a quorum has logged, without waiting for its own disk.

A stopped storage process is the slowest disk. The clients cannot reconnect unnoticed.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.errors import raises
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd.config import load
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.acknowledged import acknowledged_tree, current_tree
from zkd.ops.snapshots.taking import DEFAULT_FORMAT, take
from zkd.storage.txnlog import waiting
from zkd.storage.txnlog.log import MAX_ZXID

PATIENT = {"syncLimit": 1000, "election.wait": "25s", "watchdog.timeout": "1h"}
RECURSIVE = wire.int_(1)
CREATED = 1
PATHS = [f"/n{number}" for number in range(6)]


def connect(server):
    return until(lambda: wire.Client(server.port, 30.0, timeout_ms=30_000))


def create(client, *paths):
    """Return the zxid of the last create."""
    for path in paths:
        body = client.ask(wire.CREATE2, wire.create(path, b"", wire.OPEN, 0))
        assert body.string() == path
    return body.stat().czxid


def listed(client):
    client.ask(wire.SYNC, wire.text("/"))
    names = client.ask(wire.GET_CHILDREN, wire.watched("/")).strings()
    return sorted(f"/{name}" for name in names if name != "zookeeper")


def config_of(server):
    return load(None, {"dataDir": str(server.data_dir), "runtime.dir": str(server.folder / "run")})


def server_of(ensemble, role):
    return next(server for sid, server in ensemble.servers.items() if ensemble.role(sid) == role)


@pytest.mark.parametrize("role", ["leader", "follower", "observer"])
def test_clients_wait_for_no_disk_and_outlast_its_loss(role):
    with Ensemble(3, int(role == "observer"), **PATIENT) as ensemble:
        server = server_of(ensemble, role)
        with connect(server) as client:  # an empty log would get a snapshot, which ends watches
            zxid = create(client, PATHS[0])
        until(lambda: waiting.wait_for_log(server.data_dir, zxid))
        with still(server, "storage"), connect(server) as client:
            client.ask(wire.ADD_WATCH, wire.text("/") + RECURSIVE)
            create(client, *PATHS[1:3])
            assert listed(client) == PATHS[:3]
            server.kill("storage")
            create(client, *PATHS[3:])
            assert listed(client) == PATHS
            assert client.events == [(CREATED, path) for path in PATHS[1:]]
        assert until(lambda: server.log.read_text().count("process.died")) == 1


def test_a_front_end_that_starts_gets_what_the_log_lacks():
    with Ensemble(3, **PATIENT) as ensemble:
        server = server_of(ensemble, "follower")
        with still(server, "storage"):
            with connect(server) as client:
                create(client, *PATHS)
            server.kill("frontend 1")
            with connect(server) as client:
                assert listed(client) == PATHS


def test_readers_of_the_files_wait_for_what_clients_have_seen(monkeypatch):
    with Ensemble(3, **PATIENT) as ensemble, ThreadPoolExecutor() as threads:
        server = server_of(ensemble, "follower")
        config = config_of(server)

        def of_tree(zxid):
            with closing(current_tree(config, zxid)) as tree:
                return tree.zxid

        def of_snapshot(zxid):
            return take(config, DEFAULT_FORMAT, None, committed=zxid).zxid

        def of_history(zxid):
            with closing(ServerTimeline(config.data_dir, config.data_log_dir, zxid)) as history:
                return history.committed

        with still(server, "storage"), connect(server) as client:
            zxid, warnings = create(client, "/a"), []
            monkeypatch.setattr(waiting, "LAG_S", 0.0)
            for read in (of_tree, of_snapshot):
                with raises("log_behind"):
                    read(zxid)
            acknowledged_tree(config, warnings.append).close()
            assert len(warnings) == 1
            monkeypatch.setattr(waiting, "LAG_S", 60.0)
            reads = [threads.submit(read, zxid) for read in (of_tree, of_snapshot, of_history)]
            assert not wait(reads, timeout=0.3).done
        assert [read.result() for read in reads] == [zxid] * 3


def test_a_member_that_stops_has_what_its_clients_have_seen():
    with Ensemble(3, **PATIENT) as ensemble, ThreadPoolExecutor() as threads:
        server = server_of(ensemble, "follower")
        with still(server, "storage"), connect(server) as client:
            zxid = create(client, *PATHS)
            stopped = threads.submit(server.stop)
            until(lambda: "peer" not in server.pids())
        stopped.result()
        with closing(current_tree(config_of(server), MAX_ZXID)) as tree:
            assert tree.zxid >= zxid
