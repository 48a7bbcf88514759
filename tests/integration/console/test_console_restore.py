"""The console lists the changes of a subtree, and restores with the rights of its caller."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl, make_digest_acl_credential

from tests.harness import wire
from tests.harness.admin import MONITORED, Answer, Api, interrupted, port_of
from tests.harness.errors import assert_facts
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.ops.client.target import Target
from zkd.ops.local import rewriting
from zkd.testing import Server, server
from zkd.tree import rewrite

SETTINGS = {
    **MONITORED,
    "console.write": "true",
    "console.restore.znodes": 300,
    "audit.enable": "true",
    "audit.sinks": "json",
    "history.omit": "/omit/secret",
    "enforceQuota": "true",
    "extendedTypesEnabled": "true",
    "acl.default.app.path": "/defaulted",
    "acl.default.app.acl": "world:anyone:r",
    "tenant.shop.paths": "/shop",
    "tenant.shop.znodes": 10,
    "tenant.shop.identities": f"digest:{make_digest_acl_credential('shop', 's')}",
}
ALICE_ONLY = [make_digest_acl("alice", "a", all=True)]
READABLE = [make_acl("world", "anyone", read=True), *ALICE_ONLY]
CONTAINER, TTL = 4, 5


@pytest.fixture(scope="module", name="running")
def _running() -> Iterator[Server]:
    with server(SETTINGS, frontends=1) as one:
        yield one


@pytest.fixture(scope="module", name="client")
def _client(running: Server) -> KazooClient:
    return running.client(auth_data=[("digest", "alice:a")], timeout=60)


@pytest.fixture(name="alice")
def _alice(running: Server) -> Api:
    return Api(port_of(running)).user("digest alice:a")


@pytest.fixture(name="bob")
def _bob(alice: Api) -> Api:
    return alice.user("digest bob:b")


def now(client: KazooClient) -> str:
    """The zxid of a write that concerns no test."""
    return hex(client.set("/", b"").mzxid)


def fill(client: KazooClient, parent: str, count: int) -> None:
    children = client.transaction()
    for _ in range(count):
        children.create(f"{parent}/item-", b"x", sequence=True)
    children.commit()


def planned(api: Api, path: str, zxid: str, scope: str = "subtree") -> dict[str, str]:
    steps = api.get("/restore", path=path, zxid=zxid, scope=scope)["steps"]
    return {one["path"]: f"{one['op']} {one['detail'] or ''}".strip() for one in steps}


def carry_out(api: Api, plan: Any) -> Answer:
    query = {name: plan[name] for name in ("path", "zxid", "scope", "op") if plan.get(name)}
    return api.send("POST", "/restore", {"plan": plan["plan"]}, **query)


def restore(api: Api, path: str, zxid: str, scope: str = "subtree") -> Any:
    return carry_out(api, api.get("/restore", path=path, zxid=zxid, scope=scope)).json


def listed(api: Api, path: str, **more: object) -> list[tuple[str, list[str], int]]:
    changes = api.pages("/history/subtree", "changes", path=path, **more)
    return [(one["op"], one["paths"], one["znodes"]) for one in changes]


def test_a_deleted_subtree_returns_with_its_types_and_counters(
    running: Server, client: KazooClient, alice: Api
) -> None:
    client.create("/app/part/queue", makepath=True)
    fill(client, "/app/part/queue", 3)
    client.delete("/app/part/queue/item-0000000000")
    client.create("/app/part/null", None, READABLE)
    with wire.Client(running.port) as raw:
        raw.ask(wire.CREATE_CONTAINER, wire.create("/app/part/box", b"", wire.OPEN, CONTAINER))
        raw.ask(wire.CREATE_TTL, wire.create_ttl("/app/part/ttl", b"", wire.OPEN, TTL, 3_600_000))
    client.create("/app/part/box/in")
    client.create("/app/part/lock", ephemeral=True)
    client.delete("/app", recursive=True)

    deletion = alice.get("/history/subtree", path="/app")["changes"][0]
    assert (deletion["op"], deletion["path"], deletion["tops"]) == ("delete", "/app", 1)
    before = hex(int(deletion["first_zxid"], 16) - 1)
    assert planned(alice, "/app/part", before)["/app/part/lock"] == "skip ephemeral"
    assert client.exists("/app") is None
    assert restore(alice, "/app/part", before)["created"] == 9
    assert (client.get("/app/part/null")[0], client.get_acls("/app/part/null")[0]) == (
        None,
        READABLE,
    )
    assert alice.get("/znode", path="/app/part/box")["kind"] == "container"
    assert alice.get("/znode", path="/app/part/ttl")["ttl_ms"] == 3_600_000
    assert planned(alice, "/app", before) == {"/app/part/lock": "skip ephemeral"}
    assert listed(alice, "/app")[0] == ("create", ["/app"], 9)
    until(lambda: alice.get("/history", path="/app")["changes"][0]["user"] == "digest:alice")
    assert client.create("/app/part/queue/item-", sequence=True).endswith("3")

    def audited() -> set[tuple[str, str]]:
        lines = (running.data_dir / "zookeeper_audit.json").read_text().split("\n")[:-1]
        events = [one for one in map(json.loads, lines) if one.get("znode") == "/app/part"]
        return {(one["operation"], one["user"]) for one in events}

    until(lambda: ("console_restore", "alice") in audited())


def test_the_scope_selects_what_is_restored(client: KazooClient, alice: Api) -> None:
    for path in ("/scope", "/scope/gone", "/scope/closed"):
        client.create(path, b"old")
    zxid = now(client)
    client.set("/scope", b"new")
    client.set("/scope/closed", b"secret")
    client.set_acls("/scope/closed", ALICE_ONLY)
    client.delete("/scope/gone")
    client.create("/scope/new/below", makepath=True)
    client.create("/scope/held/lock", ephemeral=True, makepath=True)
    assert planned(alice, "/scope", zxid, "znode") == {"/scope": "change data"}
    assert planned(alice, "/scope", zxid, "missing") == {"/scope/gone": "create"}
    assert planned(alice, "/scope", zxid) == {
        "/scope": "change data",
        "/scope/closed": "change both",
        "/scope/gone": "create",
        "/scope/new": "delete",
        "/scope/new/below": "delete",
        "/scope/held/lock": "skip ephemeral",
    }
    restore(alice, "/scope", zxid)
    assert sorted(client.get_children("/scope")) == ["closed", "gone", "held"]
    assert client.get("/scope/closed")[0] == client.get("/scope")[0] == b"old"
    assert client.get_acls("/scope/closed")[0] == OPEN_ACL_UNSAFE


def test_an_undo_changes_only_what_its_operation_changed(client: KazooClient, alice: Api) -> None:
    shared = [*ALICE_ONLY, make_digest_acl("eve", "e", read=True, write=True)]
    client.create("/label/key", b"old", shared, makepath=True)
    client.create("/label/gone")
    zxid = now(client)
    client.set("/label/key", b"typo")
    client.set_acls("/label/key", ALICE_ONLY)
    client.delete("/label/gone")
    client.create("/label/new")
    eve = [{"scheme": "digest", "id": "eve:x", "perms": "rw"}]
    whole = alice.get("/restore", path="/label", zxid=zxid)
    assert (whole["widened_acls"], whole["gains"]) == ([{"path": "/label/key", "gains": eve}], eve)

    for op, step, gains, acl in (
        ("setData", ("change", "/label/key", "data"), [], ALICE_ONLY),
        ("create", ("delete", "/label/new", None), [], ALICE_ONLY),
        ("setAcl", ("change", "/label/key", "acl"), eve, shared),
    ):
        plan = alice.get("/restore", path="/label", zxid=zxid, op=op)
        assert [tuple(one.values()) for one in plan["steps"]] == [step]
        assert plan["gains"] == carry_out(alice, plan).json["gains"] == gains
        assert (client.get("/label/key")[0], client.get_acls("/label/key")[0]) == (b"old", acl)
    assert client.get_children("/label") == ["key"]
    assert alice.code("GET", "/restore", path="/label", zxid=zxid, op="x") == "bad_request"
    assert (
        alice.code("GET", "/restore", path="/label", zxid=zxid, op="create", until=zxid)
        == "bad_request"
    )


def undo_action(api: Api, path: str, **decisions: str) -> Any:
    """Undo the action of the newest deletion at or below a path."""
    entry = api.get("/history/subtree", path=path, op="delete")["changes"][0]
    query = {"path": entry["action_path"], "action": entry["action"], **decisions}
    plan = api.get("/restore", **query)
    return api.send("POST", "/restore", {"plan": plan["plan"]}, **query).json


def test_an_action_is_undone_with_its_conflicts_in_the_open(
    running: Server, client: KazooClient, alice: Api
) -> None:
    client.create("/incident", b"settings", ALICE_ONLY)
    for name in "abc":
        client.create(f"/incident/{name}", b"old", ALICE_ONLY)
    client.create("/incident/member", ephemeral=True)
    login = {"auth_data": [("digest", "alice:a")]}
    first_attempt = running.client(**login)
    for name in "cb":
        first_attempt.delete(f"/incident/{name}")
    running.client(**login).delete("/incident", recursive=True)
    for name in "ab":
        client.create(f"/incident/{name}", b"new", makepath=True)

    done = undo_action(alice, "/incident", older="/incident/b")
    assert [client.get(f"/incident/{name}")[0] for name in "abc"] == [b"new", b"old", b"old"]
    assert (client.get("/incident")[0], client.get_acls("/incident")[0]) == (
        b"settings",
        ALICE_ONLY,
    )
    conflict = done["conflicts"][0]
    assert [conflict[side]["data"] for side in ("newer", "older")] == ["bmV3", "b2xk"]
    kept = {"path": "/incident/a", "reason": "newer", "author": "digest:alice", "routine": True}
    assert done["kept"] == [kept]
    assert [one["path"] for one in done["more_open"]] == ["/incident/a"]
    (lost,) = done["lost_ephemerals"]
    assert (lost["session"], done["exact"]) == (hex(client.client_id[0]), False)
    assert lost["address"].startswith("127.0.0.1:")
    assert undo_action(alice, "/incident", conflicts="older")["changed"] == 1
    assert client.get("/incident/a")[0] == b"old"
    for query in ({"action": "now"}, {"action": "0x1", "zxid": "0x1"}, {}):
        assert alice.code("GET", "/restore", path="/incident", **query) == "bad_request"


def test_an_action_neither_shows_nor_writes_a_state_that_the_caller_may_not_read(
    running: Server, client: KazooClient, bob: Api
) -> None:
    for name in ("open", "was-closed", "is-closed", "closed", "closed/hidden"):
        acl = ALICE_ONLY if name in ("was-closed", "closed") else OPEN_ACL_UNSAFE
        client.create(f"/private/{name}", b"secret", acl, makepath=name == "open")
    client.create("/private/closed/hidden-lock", ephemeral=True)
    running.client(auth_data=[("digest", "alice:a")]).delete("/private", recursive=True)
    client.create("/private/was-closed", b"new", makepath=True)
    client.create("/private/is-closed", b"secret, too", ALICE_ONLY)
    done = undo_action(bob, "/private", conflicts="older")
    assert (done["created"], done["changed"], done["exact"]) == (1, 0, False)
    assert done["conflicts"] == done["lost_ephemerals"] == []
    assert "hidden" not in str(done)
    assert client.get("/private/was-closed")[0] == b"new"


def test_an_action_below_a_closed_znode_is_not_found(client: KazooClient, bob: Api) -> None:
    client.create("/walled/closed", acl=ALICE_ONLY, makepath=True)
    client.set_acls("/walled", OPEN_ACL_UNSAFE)
    for acl in (OPEN_ACL_UNSAFE, ALICE_ONLY):
        path = client.create("/walled/closed/hidden-", b"old", acl, sequence=True)
        action = hex(client.set(path, b"new").mzxid)
        answer = bob.send("GET", "/restore", path="/walled", action=action).json
        assert (answer.get("code"), "hidden" in str(answer)) == ("no_history", False)


def test_the_end_of_a_page_does_not_cut_an_action(
    running: Server, client: KazooClient, alice: Api
) -> None:
    other = running.client()
    for number in range(6):
        client.create(f"/paged/{number}", makepath=True)
    for number in range(6):
        client.set_acls(f"/paged/{number}", READABLE)
        other.delete(other.create("/paged/passing"))
    changes = alice.get("/history/subtree", path="/paged", limit=4)["changes"]
    assert [(one["znodes"], one["complete"]) for one in changes if one["op"] == "setAcl"] == [
        (6, True)
    ]


def test_the_console_undoes_no_part_of_a_multi(client: KazooClient, alice: Api) -> None:
    multi = client.transaction()
    for name in "ab":
        multi.set_data(client.create(f"/paired/{name}", makepath=True), b"new")
    multi.commit()
    action = alice.get("/history/subtree", path="/paired/a")["changes"][0]["action"]
    answer = alice.send("GET", "/restore", path="/paired/a", action=action).json
    assert (answer["code"], "/paired." in answer["error"]) == ("refused", True)


def test_the_undo_of_a_value_names_its_new_readers(client: KazooClient, alice: Api) -> None:
    client.create("/published", b"secret", ALICE_ONLY)
    zxid = now(client)
    client.set("/published", b"public")
    client.set_acls("/published", OPEN_ACL_UNSAFE)
    plan = alice.get("/restore", path="/published", zxid=zxid, op="setData")
    assert plan["gains"] == [{"scheme": "world", "id": "anyone", "perms": "r"}]


def test_the_gains_are_those_of_the_default_acl(
    running: Server, client: KazooClient, alice: Api
) -> None:
    """The znode is older than its default, which will replace the restored open ACL."""
    with closing(rewriting.RestoreSession(Target(data=running.data_dir).sockets)) as session:
        rewriting.write(session, [rewrite.create("/defaulted", b"", None)], 1 << 20)
    zxid = now(client)
    client.set_acls("/defaulted", ALICE_ONLY)
    plan = alice.get("/restore", path="/defaulted", zxid=zxid)
    assert plan["gains"] == [{"scheme": "world", "id": "anyone", "perms": "r"}]


def test_a_znode_of_another_type_keeps_it_and_gets_its_children(
    running: Server, client: KazooClient, alice: Api
) -> None:
    client.create("/typed/child", makepath=True)
    zxid = now(client)
    client.delete("/typed", recursive=True)
    with wire.Client(running.port) as raw:
        raw.ask(wire.CREATE_CONTAINER, wire.create("/typed", b"", wire.OPEN, CONTAINER))
    assert planned(alice, "/typed", zxid) == {"/typed": "skip type", "/typed/child": "create"}
    assert restore(alice, "/typed", zxid)["created"] == 1


def test_a_plan_is_refused_after_the_tree_has_changed(client: KazooClient, alice: Api) -> None:
    client.create("/stale", b"0")
    zxid = now(client)
    client.set("/stale", b"1")
    for change in (lambda: client.set("/stale", b"2"), lambda: client.create("/stale/new")):
        plan = alice.get("/restore", path="/stale", zxid=zxid)
        change()
        assert carry_out(alice, plan).json["code"] == "bad_version"
    assert (client.get("/stale")[0], client.get_children("/stale")) == (b"2", ["new"])
    plan = alice.get("/restore", path="/stale", zxid=zxid)
    client.create("/stale/lock", ephemeral=True)
    assert carry_out(alice, plan).status == 200


def test_closed_znodes_are_neither_named_nor_restored(
    client: KazooClient, alice: Api, bob: Api
) -> None:
    client.create("/mixed/open", b"old", makepath=True)
    client.create("/mixed/fixed", b"old", READABLE)
    client.create("/mixed/closed", acl=ALICE_ONLY)
    client.create("/mixed/closed/hidden")
    client.create("/mixed/late/hidden", makepath=True)
    zxid = now(client)
    client.set_acls("/mixed/late", ALICE_ONLY)
    client.set("/mixed/fixed", b"new")
    for name in ("open", "closed", "late"):
        client.delete(f"/mixed/{name}", recursive=True)
    client.create("/mixed/new")
    client.create("/mixed/new/closed", acl=ALICE_ONLY)

    assert listed(alice, "/mixed", op="delete") == [
        ("delete", ["/mixed/late", "/mixed/closed", "/mixed/open"], 5)
    ]
    assert listed(bob, "/mixed", op="delete") == [("delete", ["/mixed/open"], 5)]
    assert [one[0] for one in listed(bob, "/mixed")] == ["create", "delete", "setData", "create"]
    assert listed(Api(bob.port), "/mixed", op="delete") == []
    assert listed(bob, "/mixed/closed") == listed(bob, "/mixed/late") == []
    assert planned(bob, "/mixed", zxid) == {
        "/mixed/open": "create",
        "/mixed/fixed": "skip unwritable",
        "/mixed/closed": "skip unreadable",
        "/mixed/late": "skip unreadable",
        "/mixed/new": "skip not_empty",
        "/mixed/new/closed": "skip unreadable",
    }
    for path in ("/mixed/closed", "/mixed/late", "/mixed/late/hidden"):
        assert bob.code("GET", "/restore", path=path, zxid=zxid) == "no_auth"
    restore(bob, "/mixed", zxid)
    assert sorted(client.get_children("/mixed")) == ["fixed", "new", "open"]
    assert client.get("/mixed/fixed")[0] == b"new"


def test_deleted_znodes_require_delete_or_admin_on_the_root(client: KazooClient, bob: Api) -> None:
    client.create("/plain/gone", makepath=True)
    zxid = now(client)
    client.set("/plain", b"new")
    client.delete("/plain/gone")
    client.set_acls("/plain", [make_acl("world", "anyone", read=True, write=True), *ALICE_ONLY])
    client.set_acls("/", READABLE)
    try:
        assert planned(bob, "/plain", zxid) == {"/plain": "skip unwritable"}
        assert "gone" not in str(listed(bob, "/plain"))
        assert bob.code("GET", "/restore", path="/plain/gone", zxid=zxid) == "no_auth"
    finally:
        client.set_acls("/", OPEN_ACL_UNSAFE)
    assert "gone" in str(listed(bob, "/plain"))


def test_the_old_and_the_new_acl_are_shown_without_hashes(
    client: KazooClient, alice: Api, bob: Api
) -> None:
    client.create("/acl", acl=ALICE_ONLY)
    closed = now(client)
    client.set_acls("/acl", READABLE)
    own = {"scheme": "digest", "id": "alice:x", "perms": "cdrwa"}
    assert alice.get("/history/acl", path="/acl", zxid=closed)["acl"] == [own]
    assert bob.get("/history/acl", path="/acl", zxid=now(client))["acl"][1:] == [own]
    assert bob.code("GET", "/history/acl", path="/acl", zxid=closed) == "no_auth"


def test_an_omitted_value_is_never_restored(
    running: Server, client: KazooClient, alice: Api, run_zkd: RunZkd
) -> None:
    client.create("/omit/secret/below", makepath=True)
    client.set("/omit/secret", b"password")
    assert run_zkd("snapshot", "--data", running.data_dir)[0] == 0, "a snapshot has the value"
    zxid = now(client)
    client.set("/omit/secret", b"another")
    assert restore(alice, "/omit/secret", zxid, "znode")["skipped"] == 1
    assert client.get("/omit/secret")[0] == b"another"
    client.delete("/omit", recursive=True)
    assert planned(alice, "/omit", zxid) == {"/omit": "create", "/omit/secret": "skip omitted"}
    assert alice.code("GET", "/restore", path="/omit/secret/below", zxid=zxid) == "refused"
    restore(alice, "/omit", zxid)
    assert client.get_children("/omit") == []


def test_tenants_and_quotas_apply(client: KazooClient, alice: Api) -> None:
    client.create("/limited")
    fill(client, "/limited", 150)
    zxid = now(client)
    client.delete("/limited", recursive=True)
    (refusal,) = alice.user("digest shop:s").get("/restore", path="/limited", zxid=zxid)["refusals"]
    assert all(term in refusal for term in ("tenant", " /limited"))
    assert restore(alice.user("digest shop:s"), "/limited", zxid)["code"] == "no_auth"
    assert client.exists("/limited") is None
    quota = "/zookeeper/quota/limited"
    client.create(f"{quota}/zookeeper_limits", b"countHardLimit=120", makepath=True)
    client.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")
    client.set_acls(f"{quota}/zookeeper_limits", ALICE_ONLY)
    limit = {"kind": "hard_quota", "name": "/limited", "unit": "znodes", "limit": 120, "usage": 151}
    hidden = dict.fromkeys(("name", "limit", "usage"))
    for api, shown in ((alice, limit), (alice.user("digest bob:b"), limit | hidden)):
        plan = api.get("/restore", path="/limited", zxid=zxid)
        assert (plan["exceeded_limits"], len(plan["refusals"])) == ([shown], 1)
    text = restore(alice, "/limited", zxid)["error"]
    assert_facts(text, 100, 151, "quota")
    client.delete(quota, recursive=True)
    assert restore(alice, "/limited", zxid)["created"] == 51


def test_a_plan_names_a_limit_that_it_exceeds_on_its_way(client: KazooClient, alice: Api) -> None:
    """Creates precede deletions. A soft quota refuses nothing."""
    client.create("/shop")
    fill(client, "/shop", 5)
    zxid = now(client)
    for name in client.get_children("/shop"):
        client.delete(f"/shop/{name}")
    client.create("/zookeeper/quota/shop/zookeeper_limits", b"count=2", makepath=True)
    client.create("/zookeeper/quota/shop/zookeeper_stats", b"count=0,bytes=0")
    plan = alice.get("/restore", path="/shop", zxid=zxid)
    assert ([one["kind"] for one in plan["exceeded_limits"]], plan["refusals"]) == (
        ["soft_quota"],
        [],
    )
    client.delete("/zookeeper/quota/shop", recursive=True)
    fill(client, "/shop", 5)
    plan = alice.get("/restore", path="/shop", zxid=zxid)
    limit = {"kind": "tenant", "name": "shop", "unit": "znodes", "limit": 10, "usage": 11}
    assert (plan["exceeded_limits"], len(plan["refusals"])) == ([limit], 1)
    assert "quota" in carry_out(alice, plan).json["error"]


def test_the_numbers_of_a_tenant_need_the_permission_to_list_tenants() -> None:
    settings = SETTINGS | {
        "admin.reading.auth": "true",
        "role.monitor": "",
        "tenant.shop.bytes": 100,
    }
    with server(settings, frontends=1) as closed:
        client = closed.client(auth_data=[("digest", "alice:a")])
        client.create("/shop", bytes(60), ALICE_ONLY)
        zxid = now(client)
        client.set("/shop", b"")
        client.create("/shop/new", bytes(60))
        alice = Api(port_of(closed)).user("digest alice:a")
        assert alice.code("GET", "/tenants") == "no_auth"
        (limit,) = alice.get("/restore", path="/shop", zxid=zxid, scope="znode")["exceeded_limits"]
    assert limit == {"kind": "tenant", "unit": "bytes"} | dict.fromkeys(("name", "limit", "usage"))


def test_a_restore_ends_with_its_login(running: Server, client: KazooClient, alice: Api) -> None:
    client.create("/ending")
    fill(client, "/ending", 150)
    zxid = now(client)
    client.delete("/ending", recursive=True)
    browser = Api(alice.port).signed_in("alice", "a")
    plan = browser.get("/restore", path="/ending", zxid=zxid)
    with interrupted(running, lambda: carry_out(browser, plan)) as run:
        assert browser.code("POST", "/logout", {}) == "ok"
    assert run.answer()["code"] == "login_required"
    assert len(client.get_children("/ending")) == 99


@pytest.mark.parametrize("step", ["change", "delete"])
def test_a_znode_that_is_created_again_during_a_restore_stays(
    running: Server, client: KazooClient, alice: Api, step: str
) -> None:
    """The restore of the top's ACL is a batch of its own, which comes first."""
    top = client.create(f"/again-{step}")
    if step == "change":
        client.create(f"{top}/leader", b"old")
    zxid = now(client)
    client.set_acls(top, READABLE)
    client.delete(f"{top}/leader", recursive=True)
    client.create(f"{top}/leader", b"planned")
    plan = alice.get("/restore", path=top, zxid=zxid)
    assert [one["path"] for one in plan["steps"] if one["op"] == step][-1] == f"{top}/leader"
    with interrupted(running, lambda: carry_out(alice, plan)) as run:
        client.delete_async(f"{top}/leader")
        client.create_async(f"{top}/leader", b"successor")
        run.until_waiting(3)
    assert run.answer()["code"] == "bad_version"
    assert f"{top}/leader" in run.answer()["error"]
    assert client.get(f"{top}/leader")[0] == b"successor"


def test_refusals(client: KazooClient, alice: Api) -> None:
    before = now(client)
    client.create("/large")
    fill(client, "/large", 300)
    zxid = now(client)
    text = alice.send("GET", "/restore", path="/large", zxid=zxid).json["error"]
    assert "console.restore.znodes (300)" in text
    assert f"zkd undo /large --at {zxid} --plan" in text
    assert planned(alice, "/large", zxid, "znode") == {}
    for query, code in [
        ({"zxid": before}, "no_node"),
        ({"zxid": "0x7fffffff"}, "no_history"),
        ({"zxid": "now"}, "bad_request"),
        ({"zxid": zxid, "scope": "all"}, "bad_request"),
    ]:
        assert alice.code("GET", "/restore", path="/large", **query) == code
    assert alice.code("POST", "/restore", {"plan": 1}, path="/large", zxid=zxid) == "bad_request"
    assert alice.code("GET", "/history/subtree", path="/", op="x") == "bad_request"
    assert Api(alice.port).code("GET", "/restore", path="/", zxid=zxid) == "login_required"
    foreign = alice.with_headers(Origin="http://other.example")
    assert foreign.send("POST", "/restore", {"plan": ""}, path="/", zxid=zxid).status == 403
