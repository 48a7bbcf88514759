"""A member with a damaged row passes it to no other member, and keeps no member waiting."""

from __future__ import annotations

import re
from contextlib import closing

import apsw

from tests.harness import wire
from tests.harness.ensemble import Ensemble, seen, wipe
from tests.harness.waiting import until
from tests.harness.words import last_zxid, metric, mode
from zkd.storage.database import PAGE_BYTES
from zkd.storage.treefile.reader import open_tree

DAMAGE = "UPDATE node SET data = CAST('900' AS BLOB) WHERE name = 'balance'"


def create(ensemble, path):
    port = ensemble.servers[ensemble.leader()].port
    with wire.Client(port) as client:
        client.ask(wire.CREATE, wire.create(path, b"100", wire.OPEN, 0))
        return last_zxid(port)


def change(path, sql):
    with closing(apsw.Connection(str(path))) as db:
        db.set_busy_timeout(10_000)
        db.execute(sql)
        assert db.changes() == 1


def damage_tree(server):
    def flushed():
        with closing(open_tree(server.data_dir, server.data_dir, cache_bytes=0)) as tree:
            return tree.node("/balance") and tree.path

    change(until(flushed), DAMAGE)


def replace(ensemble, sid):
    """Let a stopped member join with an empty directory; the value that it serves then."""
    server = ensemble.servers[sid]
    wipe(server, sid)
    ensemble.start(sid)
    until(lambda: mode(server.port) in ("follower", "observer", "leader"))
    ensemble.all_serve()
    return seen(server.port)["/balance"].data


def test_an_intact_leader_sends_its_pages_once() -> None:
    with Ensemble(3) as ensemble:
        create(ensemble, "/balance")
        other = ensemble.leader() % 3 + 1
        server = ensemble.servers[other]
        server.stop()
        before = len(server.log.read_text())
        assert replace(ensemble, other) == b"100"
        log = server.log.read_text()[before:]
        (size,) = re.findall(r"snapshot.received .* size=(\d+)", log)
        assert (log.count("by=SNAP"), int(size) > PAGE_BYTES) == (1, True)


def test_a_leader_with_a_damaged_tree_hands_over() -> None:
    with Ensemble(3) as ensemble:
        create(ensemble, "/balance")
        leader = ensemble.leader()
        damage_tree(ensemble.servers[leader])
        other = leader % 3 + 1
        ensemble.servers[other].stop()
        assert replace(ensemble, other) == b"100"
        assert ensemble.leader() != leader
        assert "tree.damaged" in ensemble.servers[leader].log.read_text()


def test_a_learner_gets_a_snapshot_instead_of_a_damaged_transaction() -> None:
    with Ensemble(1, 1, standaloneEnabled="false") as ensemble:
        leader, observer = ensemble.servers.values()
        create(ensemble, "/first")
        assert "/first" in seen(observer.port)
        observer.stop()
        zxid = create(ensemble, "/balance")
        sql = f"UPDATE txn SET body = zeroblob(length(body)) WHERE zxid = {zxid}"
        change(leader.data_dir / "transactions.db", sql)
        ensemble.start(2)
        ensemble.all_serve()
        assert seen(observer.port)["/balance"].data == b"100"
        assert "history.not_sent" in leader.log.read_text()


def test_an_observer_passes_over_a_relay_with_a_damaged_tree() -> None:
    with Ensemble(1, 2, standaloneEnabled="false", **{"region.east": "2,3"}) as ensemble:
        ensemble.servers[3].stop()
        ensemble.all_serve()
        create(ensemble, "/balance")
        relay = ensemble.servers[2]
        until(lambda: metric(relay.port, "zkd_fed_by") == 1)
        damage_tree(relay)
        assert replace(ensemble, 3) == b"100"
        assert "tree.damaged" in relay.log.read_text()
