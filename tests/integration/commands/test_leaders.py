"""`zkd locks` and the console name the leaders of applications, as far as ACLs allow."""

from __future__ import annotations

import json

import pytest
from kazoo.security import make_digest_acl

from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.leaders import LEADERS, plant, recorded
from tests.harness.waiting import until
from zkd import testing
from zkd.ops.client.session import Client
from zkd.server.admin.console.lock_routes import LOCKS_MAX

EXPECTED = {
    f"/{name}{path}": leader for name, some in LEADERS.items() for path, leader in some.items()
}
ALICE_ONLY = [make_digest_acl("alice", "a", all=True)]


@pytest.fixture(scope="module")
def server():
    with testing.server(MONITORED | {"flush.interval": "50ms"}, frontends=1) as running:
        yield running


@pytest.fixture(scope="module")
def owner(server):
    client = server.client(auth_data=[("digest", "alice:a")])
    for name in LEADERS:
        plant(client, name, f"/{name}")
    return client


def named(locks):
    return {
        one["path"]: (
            one["role"],
            one["holders"][0]["member"],
            [w["member"] for w in one["waiters"]],
        )
        for one in locks
        if not one.get("part_of")
    }


def paths(locks, top=""):
    return [one["path"] for one in locks if one["path"].startswith(top)]


def until_listed(api, wanted):
    """The first list of all locks that is wanted. The console reads the tree file, which is a
    moment behind, and cuts a search that takes longer than a second."""

    def look():
        answer = api.get("/locks")
        return wanted(answer["locks"]) and answer

    return until(look, why=lambda: api.get("/locks"))


def test_the_command_and_the_console_show_each_leader_once(server, owner, run_zkd):
    def command(*arguments):
        return json.loads(run_zkd("locks", "--json", *arguments)[1])["locks"]

    api = Api(port_of(server))
    until_listed(api, lambda locks: named(locks) == EXPECTED)
    locks = command("-R", "/", server.hosts)
    assert named(locks) == EXPECTED
    for lock in (one for one in locks if not one["part_of"]):
        assert command(lock["path"], server.hosts) == [lock]
        (shown,) = api.get("/locks", path=lock["path"])["locks"]
        assert named([shown]) == named([lock])
        ours, theirs = lock["holders"][0], shown["holders"][0]
        assert ours["session"] == theirs["session"] == hex(owner.client_id[0])
        assert ours["client"] == theirs["address"] is not None
    assert named(command("/master", f"{server.hosts}/hbase/hbase")) == {
        "/master": EXPECTED["/hbase/hbase/master"]
    }
    shards = named(command("-R", "/solr/collections/documents/leaders", server.hosts))
    assert len(shards) == 3
    assert shards.items() <= EXPECTED.items()


def test_programs_still_find_the_queue_of_a_solr_election(server, owner, run_zkd):
    queue, leader = "/solr/overseer_elect/election", "/solr/overseer_elect/leader"
    api = Api(port_of(server))
    shown = until_listed(api, lambda locks: named(locks) == EXPECTED and queue in paths(locks))
    printed = json.loads(run_zkd("locks", "--json", "-R", "/solr", server.hosts)[1])
    for answer in (printed, shown):
        (lock,) = (one for one in answer["locks"] if one["path"] == queue)
        assert (lock["recipe"], lock["part_of"]) == ("lock or election", leader)
        assert (len(lock["holders"]), len(lock["waiters"])) == (1, 2)
    text = run_zkd("locks", "-R", "/solr", server.hosts)[1]
    assert (f"{leader}: " in text, f"{queue}: " in text) == (True, False)


def test_many_leaders_cost_no_round_trips_and_hide_no_lock(server, owner, run_zkd, monkeypatch):
    plain = [f"/many/plain{number}/leader" for number in range(20)]
    for path in plain:
        owner.create(path, b"worker", ephemeral=True, makepath=True)
    listed, children = [], Client.children
    monkeypatch.setattr(
        Client, "children", lambda self, path: listed.append(path) or children(self, path)
    )
    printed = json.loads(run_zkd("locks", "--json", "-R", "/many", server.hosts)[1])
    assert [one["path"] for one in printed["locks"]] == sorted(plain)
    assert listed == []

    (data,) = recorded("hadoop").values()
    creation = owner.transaction()
    for number in range(LOCKS_MAX):
        creation.create(f"/many/ha{number}")
        creation.create(f"/many/ha{number}/ActiveStandbyElectorLock", data, ephemeral=True)
    creation.commit()
    owner.create("/many/far/below/the/leaders/lock-", ephemeral=True, sequence=True, makepath=True)
    api = Api(port_of(server))
    assert until_listed(api, lambda locks: "/many/far/below/the/leaders" in paths(locks))[
        "truncated"
    ]
    owner.delete("/many", recursive=True)


def test_the_command_and_the_console_list_the_same_locks(server, owner, run_zkd):
    table = "/same/clickhouse/tables/01/hits"
    listed = ["/same/controller", "/same/db/leader", "/same/job", "/same/master"]
    for path in (*listed[:2], listed[3], f"{table}/replicas/a/is_active", "/same/workers/a"):
        owner.create(path, b"host-1", ephemeral=True, makepath=True)
    for path in ("/same/job/lock-", f"{table}/block_numbers/202612/block-") * 2:
        owner.create(path, b"host-1", ephemeral=True, sequence=True, makepath=True)
    for name in ("8814500120931742201", "8814500129870004412"):  # hashes, as in S3Queue's registry
        owner.create(f"/same/registry/{name}", ephemeral=True, makepath=True)
    owner.create(f"/same/barrier/{'0f' * 16}", ephemeral=True, makepath=True)
    owner.create("/same/job/owner", ephemeral=True)
    api = Api(port_of(server))
    until(lambda: api.get("/search", path="/same/job", q="owner")["matches"])  # the last write
    answer = until_listed(api, lambda locks: paths(locks, "/same") == listed)
    shown = [one for one in answer["locks"] if one["path"].startswith("/same")]
    printed = json.loads(run_zkd("locks", "--json", "-R", "/same", server.hosts)[1])["locks"]
    for locks in (shown, printed):
        assert [one["path"] for one in locks] == listed
        assert {one["holders"][0]["identity"] for one in locks} == {"host-1"}
    owner.delete("/same", recursive=True)


def test_the_name_of_a_leader_stays_text(server, owner, run_zkd):
    owner.create("/odd/overseer_elect/leader", ephemeral=True, makepath=True)
    owner.set("/odd/overseer_elect/leader", rb'{"id": "1-\u001b[2J\ud800-n_0000000000"}')
    status, text = run_zkd("locks", "/odd/overseer_elect/leader", server.hosts)
    assert status == 0
    assert text.startswith("/odd/overseer_elect/leader: Solr overseer: \\x1b[2J?, 0 waiting\n")
    assert "\x1b" not in text
    api = Api(port_of(server))
    until_listed(api, lambda locks: ("Solr overseer", "\x1b[2J?", []) in named(locks).values())
    owner.delete("/odd", recursive=True)


def test_acls_hide_members(server, owner, run_zkd):
    api, master = Api(port_of(server)), "/closed/hbase/master"
    plant(owner, "hbase", "/closed")
    whole = LEADERS["hbase"]["/hbase/master"]
    until_listed(api, lambda locks: named(locks).get(master) == whole)

    owner.set_acls("/closed/hbase/backup-masters", ALICE_ONLY)
    assert named(api.get("/locks", path=master)["locks"]) == {master: (*whole[:2], [])}
    status, text = run_zkd("locks", master, server.hosts)
    assert (status, whole[1] in text, whole[2][0] in text) == (0, True, False)
    assert all(term in text for term in ("--auth", "/closed/hbase/backup-masters"))

    owner.set_acls(master, ALICE_ONLY)
    assert master not in named(api.get("/locks")["locks"])
    assert api.code("GET", "/locks", path=master) != "ok"
    until_listed(api.user("digest alice:a"), lambda locks: named(locks).get(master) == whole)
    status, text = run_zkd("locks", "-R", "/closed", server.hosts)
    assert (status, whole[1] in text) == (2, False)
    owner.delete("/closed", recursive=True)
