"""The console's API for a team whose subtree is below closed znodes, and names from the past."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, make_acl, make_digest_acl, make_digest_acl_credential

from tests.harness.admin import MONITORED, ON, Api, port_of
from tests.harness.errors import assert_facts
from tests.harness.waiting import until
from zkd.server.admin.console import visibility
from zkd.storage.treefile.reader import open_tree
from zkd.testing import Server, server

SETTINGS = ON | {
    "console.write": "true",
    "console.restore.znodes": 20,
    "flush.interval": "50ms",
    "history.omit": "/teams/a/keys",
    "role.monitor": f"digest:{make_digest_acl_credential('ops', 'secret')}",
    "enforceQuota": "true",
    "tenant.shop.paths": "/teams/shop",
    "tenant.shop.identities": f"digest:{make_digest_acl_credential('sam', 'secret')}",
    "tenant.shop.znodes": 100,
}
USERS = ("ops", "ann", "bob", "sam")


def acl(user: str, letters: str = "cdrw") -> list[ACL]:
    """Some permissions for a user, and all for the operator."""
    names = ("create", "delete", "read", "write", "admin")
    own = make_digest_acl(user, "secret", **{name: name[0] in letters for name in names})
    return [own, make_digest_acl("ops", "secret", all=True)]


CLOSED = acl("ops")[1:]


@pytest.fixture(scope="module", name="running")
def _running() -> Iterator[Server]:
    with server(SETTINGS, frontends=1) as one:
        yield one


@pytest.fixture(scope="module", name="ops")
def _ops(running: Server) -> KazooClient:
    ops = running.client(auth_data=[("digest", "ops:secret")], timeout=60)
    ops.set_acls("/", CLOSED)
    ops.create("/teams", acl=CLOSED)
    ops.create("/teams/shop")
    ops.create("/teams/public", b"needle")
    for path, user in (("a", "ann"), ("b", "bob"), ("b/lent", "ann")):
        ops.create(f"/teams/{path}", b"needle", acl(user))
        ops.create(f"/teams/{path}/needle", acl=acl(user))
    ops.create("/teams/a/needle/other-acl", acl=acl("ann", "r"))
    return ops


@pytest.fixture(name="api")
def _api(running: Server, ops: KazooClient) -> dict[str, Api]:
    return {user: Api(port_of(running)).user(f"digest {user}:secret") for user in USERS}


def paths(rows: list[Any]) -> list[str]:
    return [row["path"] for row in rows]


def test_homes_are_the_subtrees_that_name_the_caller(api: dict[str, Api]) -> None:
    until(lambda: paths(api["ann"].get("/homes")["homes"]) == ["/teams/a", "/teams/b/lent"])
    assert paths(api["bob"].get("/homes")["homes"]) == ["/teams/b"]
    assert paths(api["sam"].get("/homes")["homes"]) == ["/teams/shop"]
    for nobody in (api["ops"], api["ann"].user("digest ann:wrong"), Api(api["ann"].port)):
        assert nobody.get("/homes") == {"homes": [], "complete": True}
    rights = ("may_read_root", "may_read_status", "may_read_sessions")
    assert [api["ann"].get("/me")[name] for name in rights] == [False, True, False]
    assert all(api["ops"].get("/me")[name] for name in rights)


def test_a_large_directory_does_not_hide_the_homes_beside_it(
    running: Server, api: dict[str, Api], ops: KazooClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    ops.create("/queue", acl=CLOSED)
    batch = ops.transaction()
    for number in range(100):
        batch.create(f"/queue/{number}", acl=acl(f"user{number}"))
    batch.commit()
    until(lambda: api["ops"].get("/search", q="/queue/99")["matches"])
    monkeypatch.setattr(visibility, "CHILDREN_STEP", 5)
    monkeypatch.setattr(visibility, "BORDERS_MAX", 40)
    with closing(open_tree(running.data_dir, running.data_dir, cache_bytes=1 << 20)) as reader:
        borders = visibility.find_borders(reader)
    assert not borders.is_complete
    assert "/teams/b/lent" in {path for own in borders.paths.values() for path in own}


def test_a_search_covers_the_homes(api: dict[str, Api]) -> None:
    def found(route: str, **query: object) -> list[str]:
        return paths(api["ann"].pages(route, "matches", q="needle", limit=1, **query))

    until(lambda: found("/search") == ["/teams/a/needle", "/teams/b/lent/needle"])
    assert found("/search/values") == ["/teams/a", "/teams/b/lent"]
    assert found("/search", path="/teams/a") == ["/teams/a/needle"]
    assert api["ann"].code("GET", "/search", q="needle", path="/") == "no_auth"


def test_locks_are_listed_without_their_clients(api: dict[str, Api], ops: KazooClient) -> None:
    for top, user in (("a", "ann"), ("b", "bob"), ("public", "ann")):
        own = acl(user) if top != "public" else None
        ops.create(f"/teams/{top}/job", acl=own)
        ops.create(f"/teams/{top}/job/lock-", acl=own, ephemeral=True, sequence=True)
    until(lambda: "/teams/b/job" in paths(api["bob"].get("/locks")["locks"]))
    (lock,) = api["ann"].get("/locks")["locks"]
    holder = lock["holders"][0]
    assert (lock["path"], holder["user"], holder["address"]) == ("/teams/a/job", None, None)
    change = api["ann"].get("/history", path="/teams/a/job")["changes"][0]
    assert [change[name] for name in ("session", "user", "address", "server")] == [None] * 4


def test_whoever_may_delete_undoes_it_and_gains_nothing(
    api: dict[str, Api], ops: KazooClient
) -> None:
    ann, top = api["ann"], "/teams/a/app"
    ops.create(top, b"top", acl("ann"))
    ops.create(f"{top}/item-", b"item", acl("ann", "r"), sequence=True)
    ops.create(f"{top}/secret", b"password", CLOSED)
    ops.create(f"{top}/secret/below", acl=acl("ann"))
    ops.create(f"{top}/late", b"password", acl("ann"))
    zxid = hex(ops.exists(f"{top}/late").czxid)
    ops.set_acls(f"{top}/late", CLOSED)
    ops.delete(top, recursive=True)

    assert ann.get("/history/subtree", path="/teams/a")["changes"][0]["paths"] == [top]
    assert ann.get("/history/znode", path=top, zxid=zxid)["data"] == "dG9w"
    for name in ("secret", "late"):
        for at in (zxid, hex(ops.exists("/teams/a").pzxid)):
            assert ann.code("GET", "/history/znode", path=f"{top}/{name}", zxid=at) == "no_auth"
        assert ann.code("GET", "/history", path=f"{top}/{name}", cursor="0x7fffffff") == "no_auth"
    for route in ("/history", "/history/subtree", "/history/znode", "/restore"):
        assert api["bob"].code("GET", route, path=top, zxid=zxid) == "no_auth"
    query = {"path": top, "zxid": zxid, "scope": "missing"}
    plan = ann.get("/restore", **query)
    assert "below" not in str(plan)
    assert ann.code("POST", "/restore", {"plan": plan["plan"]}, **query) == "ok"
    (item,) = ops.get_children(top)
    assert (ops.get_acls(top)[0], ops.get_acls(f"{top}/{item}")[0]) == (acl("ann"), acl("ann", "r"))
    assert [one["op"] for one in ann.get("/history", path=top)["changes"]][:2] == [
        "create",
        "delete",
    ]


def test_a_reader_sees_no_deleted_znode(api: dict[str, Api], ops: KazooClient) -> None:
    ops.create("/teams/a/fixed", acl=acl("ann", "r"))
    ops.create("/teams/a/fixed/row", acl=acl("ann", "r"))
    ops.create("/teams/a/fixed/row/gone", acl=acl("ann"))
    ops.delete("/teams/a/fixed/row/gone")
    page = api["ann"].get("/history/subtree", path="/teams/a/fixed/row")
    assert (page["shows_deleted"], "gone" in str(page)) == (False, False)
    assert api["ann"].code("GET", "/history", path="/teams/a/fixed/row/gone") == "no_auth"


def test_a_new_parent_does_not_open_the_past(api: dict[str, Api], ops: KazooClient) -> None:
    ops.create("/teams/b/shared", acl=acl("ann", "cr"))
    top, path = "/teams/b/shared/closed", "/teams/b/shared/closed/config"
    ops.create(top, acl=CLOSED)
    zxid = hex(ops.create(path, b"password", include_data=True)[1].czxid)
    ops.delete(top, recursive=True)
    ops.create(top, acl=acl("ann"))
    assert api["ann"].get("/history", path=path)["changes"] == []
    for route in ("/history/znode", "/history/acl", "/restore"):
        assert api["ann"].code("GET", route, path=path, zxid=zxid) == "no_auth"
    ops.delete("/teams/b/shared", recursive=True)


def test_a_deletion_says_why_it_cannot_be_undone(api: dict[str, Api], ops: KazooClient) -> None:
    def obstacles(name: str, user: str = "ann") -> str:
        plan = api[user].get("/subtree/deletion", path=f"/teams/a/{name}")
        return " ".join(plan["undo_obstacles"])

    for name in ("plain", "large", "keys", "limited", "sealed", "sealed/child"):
        ops.create(f"/teams/a/{name}", b"value", acl("ann"))
    assert obstacles("plain") == obstacles("sealed") == ""
    ops.set_acls("/teams/a/sealed", acl("ann", "dr"))
    assert_facts(obstacles("sealed"), "create", "/teams/a/sealed")
    assert_facts(obstacles("sealed/child"), "create", "/teams/a/sealed")
    assert "history.omit" in obstacles("keys")
    for number in range(19):
        ops.create(f"/teams/a/large/{number}", acl=acl("ann"))
    assert obstacles("large") == ""
    ops.create("/teams/a/large/one-more", acl=acl("ann"))
    assert "console.restore.znodes" in obstacles("large")
    ops.create("/teams/public/foreign")
    plan = api["sam"].get("/subtree/deletion", path="/teams/public/foreign")
    unnamed, outside = plan["undo_obstacles"]
    assert ("role" in unnamed, "tenant" in outside) == (True, True)

    quota = "/zookeeper/quota/teams/a/limited"
    ops.create(f"{quota}/zookeeper_limits", b"byteHardLimit=2", makepath=True)
    ops.create(f"{quota}/zookeeper_stats", b"count=1,bytes=5")
    ops.set_acls(f"{quota}/zookeeper_limits", CLOSED)
    assert "limit" in obstacles("limited")
    znode = api["ann"].get("/znode", path="/teams/a/limited")
    assert (znode["quota"], znode["quota_hidden"]) == (None, True)


@pytest.mark.parametrize("opened_by", ["reuse", "acl"])
def test_a_former_child_of_a_closed_znode_is_not_named(opened_by: str) -> None:
    with server(MONITORED | {"slow.request.ms": 0, "flush.interval": "50ms"}, frontends=1) as one:
        ops = one.client(auth_data=[("digest", "ops:secret")], timeout=60)
        owner, other = (Api(port_of(one)).user(f"digest {user}:secret") for user in USERS[:2])
        routes = ["/top", "/slow", f"/sessions/{ops.client_id[0]:#x}"]
        ops.create("/app", bytes(777), CLOSED)
        ops.create("/app/hidden", acl=CLOSED)
        ops.create("/open/awaited", makepath=True)
        ops.delete("/open/awaited")

        def names(api: Api, name: str) -> list[str]:
            return [route for route in routes if name in str(api.get(route))]

        def sizes(api: Api) -> list[int]:
            return [row["bytes"] for row in api.get("/top")["subtrees"]]

        for path in ("/open/awaited", "/app/hidden"):
            ops.exists(path, lambda _: None)
        until(lambda: names(other, "awaited") == names(owner, "hidden") == routes)
        until(lambda: 777 in sizes(owner))
        ops.delete("/app/hidden")
        if opened_by == "reuse":
            ops.delete("/app")
            ops.create("/app")
            assert 777 not in sizes(other)
        else:
            ops.set_acls("/app", [make_acl("world", "anyone", read=True)])
        ops.exists("/app/hidden", lambda _: None)
        assert names(other, "hidden") == []
