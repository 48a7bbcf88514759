"""zkd and Apache ZooKeeper in one ensemble: each leads the other, is killed, and comes back."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.interfaces import IAsyncResult
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl

from tests.harness import wire
from tests.harness.ensemble import APACHE, FOUNDING, ZKD, Ensemble, Writer, seen, wipe
from tests.harness.process_tree import freeze_tree
from tests.harness.waiting import until
from tests.harness.words import monitor
from tests.integration.conftest import RunZkd
from zkd.base.jute.protocol import Err

pytestmark = pytest.mark.needs("apache")


@pytest.fixture(name="mixed")
def _mixed() -> Iterator[Ensemble]:
    with Ensemble("ZZZ", started=False, **FOUNDING) as mixed:
        yield mixed


def led_by(mixed: Ensemble, kinds: dict[int, str], first: tuple[int, int]) -> int:
    """Start the members; the later of the first two leads, since its number is greater."""
    for sid, kind in kinds.items():
        mixed.put(sid, kind)
    mixed.start(*first)
    mixed.serving(*first)
    for sid in set(kinds) - set(first):
        mixed.start(sid)
        mixed.serving(sid)
    leader = max(first)
    assert mixed.role(leader) == "leader"
    return leader


def assert_equal_everywhere(mixed: Ensemble, written: set[str]) -> None:
    trees = {}
    for sid in mixed.servers:
        mixed.serving(sid)
        trees[sid] = seen(mixed.servers[sid].port)
        if mixed.servers[sid].kind == "zkd":
            assert monitor(mixed.servers[sid].port).get("zk_digest_mismatches_count", "0") == "0"
    one = trees.pop(1)
    assert written <= set(one["/w"].children)
    for tree in trees.values():
        assert tree == one


ZKD_FOLLOWS = {1: APACHE, 2: APACHE, 3: ZKD}, (1, 2)
ZKD_LEADS = {1: APACHE, 2: APACHE, 3: ZKD}, (1, 3)
ZKD_HAS_TWO = {1: ZKD, 2: ZKD, 3: APACHE}, (1, 3)


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("who", [ZKD_FOLLOWS, ZKD_LEADS, ZKD_HAS_TWO])
def test_any_member_is_killed_under_load_and_comes_back(
    mixed: Ensemble, who: tuple[dict[int, str], tuple[int, int]]
) -> None:
    """By DIFF, in both directions."""
    kinds, first = who
    led_by(mixed, kinds, first)
    writer = Writer(mixed.client())
    for sid in (3, 1, 2):
        writer.more()
        mixed.kill(sid)
        writer.more()
        mixed.start(sid)
        mixed.serving(sid)
    assert_equal_everywhere(mixed, writer.stop())


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("who", [ZKD_FOLLOWS, ZKD_LEADS])
def test_a_member_without_data_gets_a_snapshot(
    mixed: Ensemble, who: tuple[dict[int, str], tuple[int, int]]
) -> None:
    """zkd of Apache ZooKeeper's, or Apache ZooKeeper of zkd's."""
    kinds, first = who
    led_by(mixed, kinds, first)
    client = mixed.client()
    for name in ("eph", "big"):
        client.create(f"/{name}")
    client.create("/eph/mine", b"", ephemeral=True)
    client.create("/big/node", b"x" * 500_000)
    writer = Writer(client)
    writer.more(200)
    sid = 3 if who is ZKD_FOLLOWS else 1
    mixed.kill(sid)
    wipe(mixed.servers[sid], sid)
    mixed.start(sid)
    mixed.serving(sid)
    writer.more()
    assert_equal_everywhere(mixed, writer.stop())


def create_twice(client: KazooClient, path: str) -> IAsyncResult:
    """Create a znode, delete it, and create it again with a child whose ACL no other znode has."""
    multi = client.transaction()
    multi.create(path)
    multi.delete(path)
    multi.create(path)
    multi.create(f"{path}/child", acl=[*OPEN_ACL_UNSAFE, make_digest_acl(path, "x", read=True)])
    return multi.commit_async()


@pytest.mark.suite("ensembles")
def test_a_snapshot_of_a_tree_that_goes_on(mixed: Ensemble) -> None:
    """Apache ZooKeeper writes the tree as it changes: the snapshot holds more than it says."""
    mixed.settings["maxSessionTimeout"] = "30000"  # who reads such a tree sends no pings meanwhile
    led_by(mixed, ZKD_FOLLOWS[0], ZKD_FOLLOWS[1])
    client = mixed.client(2)
    mixed.kill(3)
    client.create("/w")
    for top in range(200):
        client.create(f"/w/{top}", b"x" * 100_000)
    wipe(mixed.servers[3], 3)
    mixed.start(3)
    rounds = 0
    while not mixed.modes().get(3):
        for answer in [create_twice(client, f"/w/{top}/{rounds}") for top in range(200)]:
            assert not any(isinstance(result, Exception) for result in answer.get())
        rounds += 1
    assert_equal_everywhere(mixed, {str(top) for top in range(200)})


@pytest.mark.parametrize("leads", [ZKD, APACHE])
def test_what_nobody_else_has_is_truncated(mixed: Ensemble, leads: str) -> None:
    """A leader logs what no other hears of, and comes back to those who have gone on."""
    others = APACHE if leads == ZKD else ZKD
    kinds = {1: others, 2: others, 3: leads}
    led_by(mixed, kinds, (1, 3))
    client = mixed.client(3)
    client.create("/before")
    for sid in (1, 2):
        freeze_tree(mixed.servers[sid].pid)
    lost = [client.create_async(f"/lost-{i}") for i in range(5)]
    until(lambda: mixed.servers[3].has_logged(b"/lost-4"))
    mixed.kill(3, 1, 2)
    mixed.start(1, 2)
    mixed.serving(1, 2)
    mixed.client(1, 2).create("/after")
    mixed.start(3)
    mixed.serving(3)
    assert not any(each.ready() and each.exception is None for each in lost)
    back = mixed.client(3)
    assert sorted(back.get_children("/")) == ["after", "before", "zookeeper"]
    back.create("/w")
    assert_equal_everywhere(mixed, set())


def test_a_request_that_the_leader_cannot_read_is_answered_in_its_turn(
    mixed: Ensemble,
) -> None:
    """Apache ZooKeeper proposes nothing for it, and says nothing."""
    led_by(mixed, *ZKD_FOLLOWS)
    client = wire.Client(mixed.servers[3].port)
    good = wire.create("/good", b"", wire.OPEN, 0)
    client.send(
        wire.request(50, wire.CREATE, b"\x7f\xff\xff\xff"),
        wire.request(51, 9, wire.text("/")),
        wire.request(52, wire.CREATE, b"\x7f\xff\xff\xff"),
        wire.request(53, wire.CREATE, good),
    )
    answers = []
    for _ in range(4):
        reply = client.receive()
        assert reply is not None
        answers.append((int.from_bytes(reply[:4]), int.from_bytes(reply[12:16], signed=True)))
    bad = Err.MARSHALLING_ERROR
    assert answers == [(50, bad), (51, 0), (52, bad), (53, 0)]
    client.close()


@pytest.mark.parametrize("leads", [APACHE, ZKD])
def test_the_plan_of_a_restore_says_whether_the_leader_would_refuse_it(
    mixed: Ensemble, leads: str, run_zkd: RunZkd, tmp_path: Path
) -> None:
    mixed.put(2, leads)
    mixed.start(2, 1)
    config = mixed.servers[1].config
    mixed.serving(1, 2)
    assert mixed.role(2) == "leader"
    client = mixed.client(1)
    client.create("/app")
    assert run_zkd("snapshot", config, "--output", tmp_path / "tree.zkd")[0] == 0
    client.delete("/app")
    plan = "restore", tmp_path / "tree.zkd", config, "--path", "/app", "--plan"
    status, text = run_zkd(*plan)
    assert (status, "create /app\n" in text) == (0, True), text
    assert ("`zkd migrate" in text) == (leads == APACHE), text
    answer = json.loads(run_zkd(*plan, "--json")[1])
    assert (answer["refusal"] is None) == (leads == ZKD)
    assert answer["refusal_code"] == (None if leads == ZKD else "unsupported")
    assert client.exists("/app") is None


def test_apache_takes_the_counters_of_a_copy(mixed: Ensemble, run_zkd: RunZkd) -> None:
    mixed.put(2, APACHE)
    mixed.start(2, 1)
    mixed.serving(1, 2)
    assert mixed.role(2) == "leader"
    client = mixed.client(2)
    multi = client.transaction()
    multi.create("/log")
    for number in range(300):
        multi.create("/log/n-", sequence=True)
        multi.delete(f"/log/n-{number:010}")
    multi.commit()
    status, text = run_zkd("cp", "/log", "/copy", mixed.servers[2].hosts)
    assert status == 0, text
    assert client.create("/copy/", sequence=True) == "/copy/0000000300"


def test_an_apache_follower_gets_the_versions_of_a_restore(
    mixed: Ensemble, run_zkd: RunZkd, tmp_path: Path
) -> None:
    mixed.put(1, APACHE)
    mixed.start(2, 1)
    config = mixed.servers[2].config
    mixed.serving(1, 2)
    assert mixed.role(2) == "leader"
    client = mixed.client(1)
    for name in ("gone", "typed"):
        client.create(f"/app/{name}", makepath=True)
    assert run_zkd("snapshot", config, "--output", tmp_path / "tree.zkd")[0] == 0
    for name in ("gone", "typed"):
        client.delete(f"/app/{name}")
    client.create("/app/typed", ephemeral=True)
    before = client.exists("/app").cversion
    restore = "restore", tmp_path / "tree.zkd", config, "--path", "/app", "--delete-ephemerals"
    assert run_zkd(*restore)[0] == 0
    client.sync("/")
    assert client.exists("/app").cversion > before
    assert (client.exists("/app/typed").version, client.exists("/app/typed").aversion) == (1, 1)
    assert seen(mixed.servers[1].port) == seen(mixed.servers[2].port)
