"""The console's routes for ACLs, orders, values and subtrees, on a running server."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from tests.harness.admin import MONITORED, Answer, Api, interrupted, port_of
from tests.harness.commands import zkd_process
from tests.harness.errors import assert_facts
from tests.harness.monitoring import audited
from tests.harness.passes import Passes
from tests.harness.waiting import until
from zkd.ops.client.subtree.writing import BATCH
from zkd.testing import server
from zkd.testing.throwaway import Server

BYTES_MAX = 16_000_000
SETTINGS = MONITORED | {
    "console.write": "true",
    "flush.interval": "100ms",
    "audit.enable": "true",
    "audit.sinks": "json",
    "acl.limit.entries": 20,
    "acl.default.team.path": "/defaulted",
    "acl.default.team.acl": "pass:@staff:cdrwa",
    "tenant.small.paths": "/small",
    "tenant.small.znodes": 3,
    "history.omit": "/app/keys",
}
ALICE = make_digest_acl("alice", "a", all=True)
BOB = make_digest_acl("bob", "b", all=True)
READABLE = make_acl("world", "anyone", read=True)


@pytest.fixture(scope="module")
def one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    site = tmp_path_factory.mktemp("site")
    Passes(site, groups={"carol": ["@staff"]}, passwords={"carol": "c"})
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(site))
        with server(SETTINGS, frontends=1) as started:
            patch.undo()
            yield started


@pytest.fixture(scope="module")
def api(one: Server) -> Api:
    return Api(port_of(one)).user("digest alice:a")


@pytest.fixture(scope="module")
def alice(one: Server) -> KazooClient:
    return one.client(auth_data=[("digest", "alice:a")], timeout=60)


def create_all(client: KazooClient, top: str, names: Iterable[object]) -> None:
    client.ensure_path(top)
    with client.transaction() as multi:
        for name in names:
            multi.create(f"{top}/{name}", b"x" * (len(str(name)) % 3))


def entry(scheme: str, id_: str, perms: str = "cdrwa", **more: str) -> dict[str, str]:
    return {"scheme": scheme, "id": id_, "perms": perms, **more}


def put(api: Api, path: str, *acl: object, aversion: int = 0, **more: object) -> str:
    return api.code("PUT", "/acl", {"acl": acl, "aversion": aversion, **more}, path=path)


# -- ACLs ----------------------------------------------------------------------------------------


def test_an_acl_that_was_read_masked_keeps_its_hashes(
    api: Api, one: Server, alice: KazooClient
) -> None:
    alice.create("/masked", acl=[READABLE, ALICE, BOB])
    masked = Api(api.port).get("/acl", path="/masked")
    assert [shown["id"] for shown in masked["acl"]] == ["anyone", "alice:x", "bob:x"]
    assert (masked["may_administer"], "pass" in masked["schemes"]) == (False, True)
    acl = [*masked["acl"], entry("digest", "dave", "r", password="d")]
    assert put(Api(api.port), "/masked", *acl) == "login_required"
    assert put(api.user("digest eve:e"), "/masked", *acl) == "no_auth"
    assert put(api, "/masked", *acl) == "ok"
    dave = make_digest_acl("dave", "d", read=True)
    assert alice.get_acls("/masked")[0] == [READABLE, ALICE, BOB, dave]
    assert put(api, "/masked", *acl) == "bad_version"
    event, *_ = until(lambda: audited(one, operation="setAcl", znode="/masked"))
    assert "alice" in event["user"]
    assert BOB.id.id not in str(audited(one))


def test_a_lockout_needs_force_and_groups_count(api: Api, alice: KazooClient) -> None:
    alice.create("/team")
    carol, staff = api.user("pass carol:c"), entry("pass", "@staff")
    assert put(api, "/team", staff) == "lockout"
    assert put(carol, "/team", staff) == "ok"
    assert put(carol, "/team", entry("auth", "", "a"), aversion=1) == "lockout"
    assert put(carol, "/team", entry("auth", "", "a"), aversion=1, force=True) == "ok"
    assert carol.code("GET", "/znode", path="/team") == "no_auth"
    assert carol.get("/acl", path="/team")["acl"] == [entry("pass", "carol", "a")]
    assert api.code("GET", "/acl", path="/team") == "no_auth"


def test_the_default_that_replaces_an_open_acl_can_lock_out(api: Api, alice: KazooClient) -> None:
    alice.create("/defaulted", acl=[ALICE])
    assert put(api, "/defaulted", entry("world", "anyone")) == "lockout"


@pytest.mark.parametrize(
    ("acl", "code"),
    [
        ([], "bad_request"),
        (["world:anyone:r"], "bad_request"),
        ([entry("world", "someone")], "bad_request"),
        ([entry("unknown", "a")], "bad_request"),
        ([entry("ip", "10.0.0.0/99")], "bad_request"),
        ([entry("digest", "alice:x")], "bad_request"),
        ([entry("ip", f"10.0.0.{number}") for number in range(21)], "too_large"),
    ],
)
def test_a_wrong_acl_is_refused(api: Api, acl: list[object], code: str) -> None:
    assert put(api, "/", *acl, force=True) == code


# -- orders and values ---------------------------------------------------------------------------


@pytest.mark.parametrize("count", [12, 1200], ids=["from the front-end", "from the file"])
def test_children_are_sorted(api: Api, alice: KazooClient, count: int) -> None:
    top, numbers = f"/sorted{count}", [str(number) for number in range(count)]
    create_all(alice, top, numbers)
    alice.create(f"{top}/hidden", b"x" * 50, [BOB])
    alice.create(f"{top}/owned", b"x" * 9, ephemeral=True)

    def names(sort: str, **query: object) -> list[str]:
        rows = api.pages("/children", "children", path=top, sort=sort, limit=count // 2, **query)
        return [row["name"] for row in rows]

    until(lambda: names("number") == [*numbers, "hidden", "owned"])
    assert names("-name") == sorted([*numbers, "hidden", "owned"], reverse=True)
    assert names("-time") == ["owned", *reversed(numbers), "hidden"]
    assert names("size")[-2:] == ["owned", "hidden"]
    assert names("-number", prefix="1") == [one for one in numbers[::-1] if one[0] == "1"]
    (row,) = api.get("/children", path=top, sort="-size", limit=1)["children"]
    assert row["mtime"] == alice.exists(f"{top}/owned").mtime
    assert row["ephemeral_owner"] == hex(alice.client_id[0])
    assert api.code("GET", "/children", path=top, sort="owner") == "bad_request"
    assert api.code("GET", "/children", path=top, sort="time", cursor="x") == "bad_request"


def test_values_are_found_only_where_the_caller_can_list_and_read(
    api: Api, alice: KazooClient
) -> None:
    alice.create("/values/open", b"host=Needle", makepath=True)
    alice.create("/values/shut", b"needle", [ALICE])
    alice.create("/values/shut/open", b"needle", OPEN_ACL_UNSAFE)
    alice.create("/values/needle", b"other")
    query = {"q": "NEEDLE", "path": "/values", "limit": 1}
    until(lambda: len(api.pages("/search/values", "matches", **query)) == 3)
    (match,) = Api(api.port).pages("/search/values", "matches", **query)
    assert match["path"] == "/values/open"
    assert match["excerpt"] == {"text": "host=Needle", "start": 5, "end": 11}
    assert api.code("GET", "/search/values", q="x" * 1001) == "bad_request"


def test_a_search_has_the_latest_writes() -> None:
    with server(MONITORED | {"flush.interval": "1h"}, frontends=1) as own:
        api, client = Api(port_of(own)), own.client(timeout=60)
        client.create("/fresh", b"max=5")
        assert [match["path"] for match in api.pages("/search", "matches", q="fre")] == ["/fresh"]
        client.set("/fresh", b"max=9")
        assert api.pages("/search/values", "matches", q="max=5") == []


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("copy", "begin with a slash"),
        ("/copy/", "end with a slash"),
        ("/a//b", "two slashes"),
        ("/a/.", '"."'),
        ("/a.b/\U0001f600", "U+1F600"),
    ],
)
def test_an_invalid_path_is_refused_with_the_reason(api: Api, path: str, reason: str) -> None:
    for answer in [
        api.send("POST", "/znode", {"data": ""}, path=path),
        api.send("POST", "/subtree/copy", {"to": path}, path="/app"),
    ]:
        assert answer.json["code"] == "bad_request"
        assert_facts(answer.json["error"], reason)


# -- subtrees ------------------------------------------------------------------------------------


def test_an_export_is_the_file_of_the_command(api: Api, one: Server, alice: KazooClient) -> None:
    alice.create("/exported/a/binary", b"\xff\0", makepath=True)
    alice.create("/exported/a-b", None)
    alice.create("/exported/text", "ü\n".encode(), [READABLE])
    alice.create("/exported/shut/below", makepath=True)
    alice.set_acls("/exported/shut", [BOB])
    found = api.get("/subtree/export", path="/exported")
    assert found["left_out"] == {"count": 1, "paths": ["/exported/shut"]}
    printed = zkd_process("subtree", "export", "/exported", "-s", one.hosts, status=None).stdout
    assert found["file"].splitlines()[1:] == printed.splitlines()[1:]
    assert '"zookeeper' not in api.get("/subtree/export", path="/")["file"]
    alice.create("/exported/masked", b"", [READABLE, BOB])
    assert api.code("GET", "/subtree/export", path="/exported") == "no_auth"
    assert BOB.id.id in api.user("digest bob:b").get("/subtree/export", path="/exported")["file"]


def test_a_subtree_is_deleted_as_planned(api: Api, one: Server, alice: KazooClient) -> None:
    create_all(alice, "/doomed/many", range(600))
    alice.create("/doomed/lock", b"123", ephemeral=True)
    alice.create("/doomed-not")
    plan = api.get("/subtree/deletion", path="/doomed")
    assert (plan["znodes"], plan["sessions"], plan["forbidden"]["count"]) == (603, 1, 0)
    assert plan["ephemerals"] == {"count": 1, "paths": ["/doomed/lock"]}
    alice.create("/doomed/late")
    assert api.code("DELETE", "/subtree", path="/doomed", zxid=plan["zxid"]) == "bad_version"
    assert alice.exists("/doomed/many").numChildren == 600
    alice.delete("/doomed/late")
    answer = api.send("DELETE", "/subtree", path="/doomed", zxid=plan["zxid"]).json
    deleted = answer["deleted"]
    while not answer["complete"]:
        answer = api.send("DELETE", "/subtree", path="/doomed", zxid=plan["zxid"]).json
        deleted += answer["deleted"]
    assert (deleted, alice.exists("/doomed")) == (603, None)
    assert alice.exists("/doomed-not")
    event, *_ = until(lambda: audited(one, operation="delete", znode="/doomed/many/7"))
    assert "alice" in event["user"]
    until(lambda: audited(one, operation="console_delete_subtree", result="success", user="alice"))
    until(lambda: api.get("/history", path="/doomed")["changes"][0]["user"] == "digest:alice")


def delete_all(api: Api, path: str, zxid: str) -> Answer:
    """The last answer to a deletion, which takes several requests on a slow machine."""
    while True:
        answer = api.send("DELETE", "/subtree", path=path, zxid=zxid)
        if answer.json.get("complete", True):
            return answer


def test_a_value_that_is_newer_than_the_plan_is_not_deleted(api: Api, alice: KazooClient) -> None:
    create_all(alice, "/written", "ab")
    plan = api.get("/subtree/deletion", path="/written")
    alice.set("/written/a", b"new")
    answer = api.send("DELETE", "/subtree", path="/written", zxid=plan["zxid"]).json
    assert (answer["code"], "/written/a" in answer["error"]) == ("bad_version", True)
    assert sorted(alice.get_children("/written")) == ["a", "b"]


def test_a_deletion_stops_at_a_value_that_is_written_meanwhile(
    api: Api, one: Server, alice: KazooClient
) -> None:
    create_all(alice, "/busy", range(BATCH))
    zxid = api.get("/subtree/deletion", path="/busy")["zxid"]
    with interrupted(one, lambda: delete_all(api, "/busy", zxid)) as run:
        alice.set_async("/busy", b"new")
        run.until_waiting(2)
    assert (run.answer().get("code"), alice.get("/busy")[0]) == ("bad_version", b"new")


def test_a_copy_and_a_deletion_end_with_their_login(
    api: Api, one: Server, alice: KazooClient
) -> None:
    def signed_out_during(request: Callable[[Api, str], Answer]) -> Any:
        browser = Api(api.port).signed_in("alice", "a")
        zxid = api.get("/subtree/deletion", path="/ending")["zxid"]
        with interrupted(one, lambda: request(browser, zxid)) as run:
            assert browser.code("POST", "/logout", {}) == "ok"
        return run.answer()

    create_all(alice, "/ending", range(BATCH))
    answer = signed_out_during(
        lambda browser, _: browser.send("POST", "/subtree/copy", {"to": "/ended"}, path="/ending")
    )
    assert (answer.get("code"), alice.exists("/ended").numChildren) == ("login_required", BATCH - 1)
    assert_facts(answer["error"], BATCH, BATCH + 1)
    answer = signed_out_during(lambda browser, zxid: delete_all(browser, "/ending", zxid))
    assert answer.get("code") == "login_required"
    assert alice.exists("/ending")


def test_a_successor_with_the_same_version_is_not_written(api: Api, alice: KazooClient) -> None:
    def codes(czxid: int) -> set[str]:
        query = {"path": "/successor", "czxid": hex(czxid)}
        return {
            api.code("PUT", "/znode", {"data": None, "version": 0}, **query),
            api.code("PUT", "/acl", {"acl": [entry("auth", "")], "aversion": 0}, **query),
            api.code("DELETE", "/znode", version=alice.exists("/successor").version, **query),
        }

    former = alice.create("/successor", include_data=True)[1]
    alice.delete("/successor")
    present = alice.create("/successor", include_data=True)[1]
    assert codes(former.czxid) == {"bad_version"}
    assert codes(present.czxid) == {"ok"}


def test_a_copy_brings_no_omitted_value_into_the_history(api: Api, alice: KazooClient) -> None:
    alice.create("/app/keys/db", b"password", makepath=True)
    for source in ("/app", "/app/keys/db"):
        answer = api.send("POST", "/subtree/copy", {"to": "/app-copy"}, path=source).json
        assert (answer.get("code"), alice.exists("/app-copy")) == ("refused", None)
        assert "history.omit" in answer["error"]
    assert api.code("POST", "/subtree/copy", {"to": "/app/keys/b"}, path="/app/keys/db") == "ok"


def test_nothing_is_deleted_unless_all_may_be(api: Api, alice: KazooClient) -> None:
    for path in ("/kept/free", "/kept/fixed/child", "/kept/shut/secret"):
        alice.ensure_path(path)
    alice.set_acls("/kept/fixed", [READABLE])
    alice.set_acls("/kept/shut", [BOB])
    plan = api.get("/subtree/deletion", path="/kept")
    assert plan["forbidden"]["paths"] == ["/kept/fixed/child", "/kept/shut"]
    assert api.code("DELETE", "/subtree", path="/kept", zxid=plan["zxid"]) == "no_auth"
    assert alice.exists("/kept/free")
    for path in ("/", "/zookeeper", "/zookeeper/quota"):
        assert api.code("GET", "/subtree/deletion", path=path) == "refused"
        assert api.code("DELETE", "/subtree", path=path, zxid=plan["zxid"]) == "refused"


def test_a_copy_has_data_and_acls_and_obeys_the_tenant(api: Api, alice: KazooClient) -> None:
    def copy(to: object, source: str = "/source") -> str:
        return api.code("POST", "/subtree/copy", {"to": to}, path=source)

    alice.create("/source/a/b", b"data", makepath=True)
    alice.set_acls("/source/a", [ALICE, BOB])
    alice.create("/source/lock", ephemeral=True)
    answer = api.send("POST", "/subtree/copy", {"to": "/copy"}, path="/source")
    assert answer.json == {"path": "/copy", "created": 3, "ephemerals_skipped": 1}
    assert (alice.get("/copy/a/b")[0], alice.get_acls("/copy/a")[0]) == (b"data", [ALICE, BOB])
    assert [copy(to) for to in ("/copy", "/source/a/c", "/zookeeper/c", "/no/c", "c", 1)] == [
        *("node_exists", "refused", "refused", "no_node", "bad_request", "bad_request")
    ]
    alice.create("/small")
    assert (copy("/small/c"), alice.get_children("/small")) == ("refused", [])
    alice.set_acls("/source/a/b", [READABLE, BOB])
    assert (copy("/second"), alice.exists("/second")) == ("no_auth", None)


def test_too_much_data_is_refused_by_name(api: Api, alice: KazooClient) -> None:
    for number in range(BYTES_MAX // 10**6):
        alice.create(f"/zz/large/{number}", bytes(10**6), makepath=True)
    until(lambda: api.get("/subtree", path="/zz")["bytes"] == BYTES_MAX)
    answer = api.send("GET", "/subtree/export", path="/zz")
    assert (answer.status, "16 MB" in answer.json["error"]) == (413, True)
    plan = api.get("/subtree/deletion", path="/zz")
    assert api.code("DELETE", "/subtree", path="/zz", zxid=plan["zxid"]) == "ok"
