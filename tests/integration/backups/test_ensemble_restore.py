"""A snapshot takes the place of an ensemble's tree by one POST to any member, and clients go on."""

from __future__ import annotations

import re
import struct
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient

from tests.harness import alarms, wire
from tests.harness.admin import OPERATED, Answer, Logging, ask_all, port_of
from tests.harness.ensemble import APACHE, ZKD, Ensemble, configured
from tests.harness.errors import codes_in
from tests.harness.trees import CONFIG, Tree, differences, furnish, read_tree
from tests.harness.waiting import until
from tests.harness.words import monitor
from zkd import testing
from zkd.base.jute.protocol import Err, Op
from zkd.cli import main
from zkd.ops.local.rewriting import AGAIN, BATCH_PARTS
from zkd.plugins.formats import ZkdFormat
from zkd.testing.throwaway import Server

TOP = "/furnished"
SETTINGS = OPERATED | {
    "extendedTypesEnabled": "true",
    "admin.rateLimiterIntervalInMS": 0,
    "metrics.exporters": "none",
    "znode.container.checkIntervalMs": 3_600_000,  # an emptied container stays
    "DigestAuthenticationProvider.superDigest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
}
SUPER = ("digest", "super:test")
VERSION, CVERSION, AVERSION, OWNER = 4, 5, 6, 7
WRITTEN = {
    "/": (CVERSION,),
    TOP: (CVERSION,),
    f"{TOP}/empty": (VERSION,),
    f"{TOP}/locked": (AVERSION,),
    f"{TOP}/container": (CVERSION,),
    f"{TOP}/ttl": (VERSION, AVERSION),
    "/zookeeper/quota": (CVERSION,),
}
"""The znodes that exist when the restore writes them, and the numbers that it must raise."""


@pytest.fixture(scope="module", name="ensemble")
def _ensemble() -> Iterator[Ensemble]:
    with Ensemble(3, **SETTINGS) as ensemble:
        yield ensemble


def snapshot(server: Logging, login: str = "ip") -> bytes:
    """The tree in Apache ZooKeeper's format, by HTTP."""
    return ask_all(port_of(server), "/commands/snapshot", authorization=login).body


def restore(server: Logging, body: bytes, query: str = "", login: str = "ip") -> Answer:
    path = f"/commands/restore{query}"
    return ask_all(port_of(server), path, method="POST", authorization=login, body=body)


def outcome(server: Server) -> dict[str, str]:
    """What the server's log says of the last restore."""
    told = re.findall(r"restore\.(?:begins|done) (.*)", server.log.read_text())[-2:]
    return dict(re.findall(r"(\w+)=(\S+)", " ".join(told)))


def address(server: Server) -> tuple[str, int]:
    return server.host, server.port


def what_stays(tree: Tree) -> dict[str, Any]:
    """Of each node all but zxids and times, without ephemerals. Where clients have written in the
    meantime, counters and versions have grown."""
    return {
        path: (
            node.data,
            node.stat[OWNER if path in WRITTEN else VERSION : 10],
            node.acl,
            node.children,
        )
        for path, node in tree.items()
        if path not in (CONFIG, "/") and not node.stat[OWNER]
    }


def test_it_is_restored_by_any_member_while_clients_go_on(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    follower = next(sid for sid in ensemble.servers if sid != leader)
    one = ensemble.servers[follower]
    furnish(address(one), TOP)
    client = ensemble.client(leader, timeout_s=30.0)
    client.add_auth("digest", "reader:secret")
    states: list[str] = []
    client.add_listener(states.append)
    client.create("/locks")
    for name, data in (("", b""), ("/zookeeper_limits", b"count=999"), ("/zookeeper_stats", b"")):
        client.create(f"/zookeeper/quota{TOP}{name}", data)
    for _ in range(3):
        client.delete(client.create("/locks/lock-", sequence=True))
    before = read_tree(address(one))
    taken = snapshot(one)

    def spoil() -> None:
        """Change something of every kind."""
        client.delete(f"{TOP}/many", recursive=True)
        client.delete(f"{TOP}/container/child")
        client.delete(f"{TOP}/ttl")
        client.create(f"{TOP}/ttl", b"no ttl")
        client.set(f"{TOP}/empty", b"changed")
        client.set_acls(f"{TOP}/locked", client.get_acls(f"{TOP}/locked/below")[0])
        client.delete("/locks", recursive=True)
        client.delete(f"/zookeeper/quota{TOP}", recursive=True)
        client.create("/later/and/below", b"", makepath=True)
        client.create("/later/mine", b"", ephemeral=True)

    for sid in (follower, leader):
        spoil()
        client.create(f"/mine-{sid}", b"alive", ephemeral=True)
        seen = threading.Event()
        client.get(f"{TOP}/empty", watch=lambda event, seen=seen: seen.set())
        spoiled = read_tree(address(one))
        assert restore(ensemble.servers[sid], taken).status == 200
        client.sync("/")
        assert client.get_children("/later") == ["mine"]
        done = restore(ensemble.servers[sid], taken, "?delete_ephemerals=true")
        assert (done.status, done.json["error"]) == (200, None)
        assert seen.wait(10)
        for server in ensemble.servers.values():
            tree = read_tree(address(server))
            assert tree[f"/mine-{sid}"].data == b"alive"
            assert what_stays(tree) == what_stays(before)
            for path, grown in WRITTEN.items():
                for field in (VERSION, CVERSION, AVERSION):
                    now, then, live = (it[path].stat[field] for it in (tree, before, spoiled))
                    assert now >= max(then, live + (field in grown)), (path, field)
        assert Path(outcome(ensemble.servers[sid])["before"]).is_file()
        assert client.create("/locks/lock-", sequence=True) == "/locks/lock-0000000003"
        assert client.create(f"{TOP}/many/n-", sequence=True) == f"{TOP}/many/n-0000000060"
    assert restore(one, taken).status == 200
    tree = read_tree(address(one))
    assert restore(one, taken).status == 200
    assert outcome(one)["nodes"] == "0"
    assert differences(tree, read_tree(address(one))) == []
    assert states == []
    for server in ensemble.servers.values():
        assert not list(server.data_dir.glob("restore-*"))


def test_the_way_back_has_what_another_member_acknowledged_last(
    ensemble: Ensemble, tmp_path: Path
) -> None:
    """A follower is asked at once after a write at the leader; so is `zkd snapshot` on it."""
    leader = ensemble.leader()
    sid, server = next(item for item in ensemble.servers.items() if item[0] != leader)
    client = ensemble.client(leader)
    taken = snapshot(server)
    client.create("/acknowledged")
    done = restore(server, taken)
    client.sync("/")
    assert client.exists("/acknowledged") is None
    assert "/acknowledged" in paths(Path(done.json["before"]))

    output = tmp_path / "taken.zkd"
    ensemble.client(sid).create("/acknowledged")
    assert main(["snapshot", str(configured(ensemble, sid)), "--output", str(output)]) == 0
    assert "/acknowledged" in paths(output)


def test_a_restore_and_quotas_leave_no_refused_write(ensemble: Ensemble) -> None:
    one, client = ensemble.servers[1], ensemble.client(1)
    before = client.exists(client.create("/unrefused")).czxid
    assert restore(one, snapshot(one)).status == 200
    limited = [client.create(f"/unrefused/{name}") for name in "ab"]
    for command in (["setquota", "-n", "9"], ["delquota"]):
        for path in limited:
            assert main(["shell", "-s", one.hosts, *command, path]) == 0
    transaction = client.transaction()
    transaction.delete("/absent")
    transaction.commit()
    until(lambda: alarms.refused_writes(one.data_dir, before))
    assert alarms.refused_writes(one.data_dir, before, [client.client_id[0]]) == []


def paths(taken: Path) -> set[str]:
    """Of the znodes in a snapshot."""
    source = ZkdFormat().read(taken)
    found = {node.path for node in source.nodes()}
    source.close()
    return found


def test_nothing_is_written_if_a_znode_exceeds_the_request_size(ensemble: Ensemble) -> None:
    with testing.server(SETTINGS | {"jute.maxbuffer": 4 << 20}) as other:
        client = other.client()
        for number in range(2 * BATCH_PARTS):
            client.create(f"/a-{number}")
        client.create("/z", bytes(2 << 20))
        taken = snapshot(other)
    one = ensemble.servers[1]
    assert restore(one, taken, "?other_ensemble=true").status == 500
    until(lambda: "too_large" in codes_in(one.log.read_text()))
    assert ensemble.client(1).exists("/a-0") is None


def test_nobody_but_the_server_itself_may_rewrite(ensemble: Ensemble) -> None:
    """Also who may do everything is told that there is no such operation, and is sent away."""
    for server in ensemble.servers.values():
        client = wire.Client(server.port)
        assert client.call(wire.AUTH, wire.auth(SUPER[0], SUPER[1].encode()))[0] == 0
        client.send(wire.request(1, Op.REWRITE, b""))
        answer = client.receive()
        assert answer is not None
        assert struct.unpack_from(">iqi", answer)[2] == Err.UNIMPLEMENTED
        assert client.receive() is None
        client.drop()


def not_done(answer: Answer) -> Answer | None:
    """None if the tree was a snapshot's for a moment: a client that stands still lets that be."""
    return None if answer.status == 200 else answer


@contextmanager
def creating(client: KazooClient, path: str) -> Iterator[None]:
    """Meanwhile there is no moment at which the tree is a snapshot's."""
    over = threading.Event()

    def create() -> None:
        while not over.is_set():
            client.create(f"{path}/n-", sequence=True)

    thread = threading.Thread(target=create)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@pytest.mark.suite("ensembles")
def test_clients_that_go_on_creating_are_told_of(ensemble: Ensemble) -> None:
    one = ensemble.servers[1]
    client = ensemble.client(2)
    client.create("/busy")
    ensemble.client(1).sync("/")  # a snapshot has what its member has applied
    taken = snapshot(one)
    with creating(client, "/busy"):
        answer = until(lambda: not_done(restore(one, taken)))
    assert answer.status == 500
    until(lambda: "concurrent_writes" in codes_in(one.log.read_text()))
    assert restore(one, taken).status == 200
    client.sync("/")
    assert client.get_children("/busy") == []


@pytest.mark.suite("ensembles")
def test_what_was_interrupted_is_finished_by_doing_it_again(ensemble: Ensemble) -> None:
    one = ensemble.servers[1]
    client = ensemble.client(2)
    client.create("/torn")
    client.create("/torn/first")
    before = read_tree(address(one))
    taken = snapshot(one)

    def interrupted() -> Answer | None:
        until(lambda: ask_all(port_of(one), "/readyz").status == 200)
        client.delete("/torn/first")
        with creating(client, "/torn"), ThreadPoolExecutor(1) as thread:
            asked = thread.submit(restore, one, taken)
            until(lambda: client.exists("/torn/first"))
            one.kill("frontend 1")
            return not_done(asked.result())

    answer = until(interrupted)
    assert answer.status == 500
    assert AGAIN in answer.json["error"]
    until(lambda: ask_all(port_of(one), "/readyz").status == 200)
    assert restore(one, taken).status == 200
    client.sync("/")
    assert client.get_children("/torn") == ["first"]
    after = read_tree(address(one))
    assert after["/torn"].stat[CVERSION] > before["/torn"].stat[CVERSION]
    assert after.keys() == before.keys()


@pytest.mark.suite("ensembles")
def test_it_needs_no_login_and_no_place_among_the_clients() -> None:
    without_roles = {key: value for key, value in SETTINGS.items() if not key.startswith("role.")}
    settings = without_roles | {
        "standaloneEnabled": "false",
        "enforce.auth.enabled": "true",
        "enforce.auth.schemes": "digest",
        "maxCnxns": 1,
    }
    with Ensemble(1, **settings) as alone:
        client = alone.client(auth_data=[("digest", "me:secret")])
        client.create("/a", b"1")
        login = "digest me:secret"  # the caller needs what a client needs
        taken = snapshot(alone.servers[1], login)
        client.set("/a", b"2")
        assert restore(alone.servers[1], taken).status == 403
        done = restore(alone.servers[1], taken, login=login)
        assert done.json["error"] is None
        assert client.get("/a")[0] == b"1"
        assert done.json["before"] == outcome(alone.servers[1])["before"]
        way_back = Path(done.json["before"]).read_bytes()
        assert restore(alone.servers[1], way_back, login=login).status == 200
        assert client.get("/a")[0] == b"2"


@pytest.mark.suite("ensembles")
@pytest.mark.needs("apache")
@pytest.mark.parametrize("leads", [ZKD, APACHE])
def test_a_member_of_apache_zookeeper(leads: str) -> None:
    """It follows as in any other write; as leader it has to let a zkd lead."""
    other = APACHE if leads == ZKD else ZKD
    with Ensemble(other + leads, **SETTINGS) as mixed:
        assert mixed.role(2) == "leader"
        zkd = mixed.servers[2 if leads == ZKD else 1]
        client = mixed.client(1, 2)
        furnish(zkd.address, TOP)
        before = read_tree(zkd.address)
        taken = snapshot(zkd)
        client.delete(f"{TOP}/many", recursive=True)
        client.set(f"{TOP}/empty", b"changed")
        answer = restore(zkd, taken)
        if leads == APACHE:
            assert answer.status == 500
            assert "zkd migrate" in answer.json["error"]
            assert client.get(f"{TOP}/empty")[0] == b"changed"
            return
        assert answer.status == 200
        for sid in (1, 2):
            tree = read_tree(("127.0.0.1", mixed.servers[sid].port))
            assert what_stays(tree) == what_stays(before)
        assert differences(tree, read_tree(("127.0.0.1", mixed.servers[1].port))) == []
        assert monitor(mixed.servers[2].port).get("zk_digest_mismatches_count", "0") == "0"


@pytest.mark.suite("ensembles")
def test_all_members_are_restored_while_they_are_stopped_and_that_is_undone() -> None:
    """They were killed right after a write, and have elected a leader on the wrong state since."""
    with Ensemble(3) as ensemble:
        early = ensemble.servers[1].folder / "early.zkd"
        client = ensemble.client(1)
        assert main(["snapshot", str(configured(ensemble, 1)), "--output", str(early)]) == 0
        client.create("/last", b"acknowledged")
        client.stop()
        for options, found in ((["--replace", str(early)], False), (["--undo"], True)):
            for server in ensemble.servers.values():
                server.kill("supervisor")
                server.stop()
            for sid in ensemble.servers:
                assert main(["restore", *options, str(configured(ensemble, sid))]) == 0
            ensemble.start()
            ensemble.all_serve()
            for sid in ensemble.servers:
                client = ensemble.client(sid)
                client.sync("/")
                assert (client.exists("/last") is not None) == found
                client.create(f"/written-{found}-{sid}")
                client.stop()
        assert {path for path in read_tree(address(server)) if "written" in path} == {
            f"/written-True-{sid}" for sid in ensemble.servers
        }
