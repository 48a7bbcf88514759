"""The console's JSON API on running servers: what it shows, and to whom."""

from __future__ import annotations

import base64
import gzip
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.protocol.states import KazooState
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl
from openapi_spec_validator import validate

from tests.harness.admin import MONITORED, Api, ask, port_of
from tests.harness.monitoring import audited
from tests.harness.servers import later_states
from tests.harness.waiting import until
from zkd.config.servers import parse_membership
from zkd.server.admin.console.members import MemberProbes
from zkd.server.admin.console.routes import PREFIX, ROUTES
from zkd.server.admin.gate import CONSOLE_WRITES, Need
from zkd.server.admin.web.guesses import GUESSES_MAX
from zkd.testing import ensemble, server
from zkd.testing.throwaway import Server

QUICK = MONITORED | {"flush.interval": "50ms", "audit.enable": "true", "audit.sinks": "json"}
ROOT, ALICE, BOB = "digest root:r", "digest alice:a", "digest bob:b"
ALICE_ONLY = [make_digest_acl("alice", "a", all=True)]
READABLE = make_acl("world", "anyone", read=True)


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@pytest.fixture(scope="module")
def writable() -> Iterator[Server]:
    """Everybody may read the root and create below it; only the user root has all permissions."""
    admin = {"role.admin": f"digest:{make_digest_acl('root', 'r').id.id}"}
    with server(
        QUICK | admin | {"console.write": "true", "slow.request.ms": 0}, frontends=2
    ) as one:
        everybody = make_acl("world", "anyone", read=True, create=True, delete=True)
        one.client().set_acls("/", [everybody, make_digest_acl("root", "r", all=True)])
        yield one


@pytest.fixture(scope="module")
def api(writable: Server) -> Api:
    return Api(port_of(writable))


@pytest.fixture(scope="module")
def alice(writable: Server) -> KazooClient:
    return writable.client(auth_data=[("digest", "alice:a")])


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Clients must log in by SASL. The console is read-only, and the tree is open."""
    users = tmp_path_factory.mktemp("console") / "users.yaml"
    users.write_text('clients:\n  carol: {password: "c d"}\n')
    users.chmod(0o600)
    more = {"sasl.users": str(users), "sessionRequireClientSASLAuth": "true"}
    more |= {"console.login.timeout": "1s", "trusted.proxies": "127.0.0.1"}
    with server(QUICK | more | {"role.monitor": ""}, frontends=1) as one:
        yield one


# -- files and guards ----------------------------------------------------------------------------


def test_only_a_browser_is_led_from_the_root_to_the_console(api: Api) -> None:
    assert ask(api.port, "/").status == 404
    answer = ask(api.port, "/", headers={"Accept": "text/html"})
    assert (answer.status, answer.headers["location"]) == (302, "console/")
    for name in ("../files.py", "%2e%2e/files.py", "/etc/passwd", "%00"):
        assert ask(api.port, f"/console/{name}").status == 404
    headers = api.send("GET", "/me").headers
    assert "default-src 'self'" in headers["content-security-policy"]
    assert "unsafe" not in headers["content-security-policy"]
    assert (headers["x-content-type-options"], headers["cache-control"]) == ("nosniff", "no-store")


def test_the_description_has_every_route(api: Api) -> None:
    document = ask(api.port, "/openapi.json").json
    validate(document)
    assert all(one.method.lower() in document["paths"][PREFIX + one.path] for one in ROUTES)


def test_pages_of_other_sites_read_and_change_nothing(api: Api, alice: KazooClient) -> None:
    alice.create("/guarded", b"old")
    user, change = api.user(ALICE), {"data": "", "version": 0}
    assert user.with_headers(Host="evil.example").code("GET", "/znode", path="/guarded") == "421"
    assert user.with_headers(Sec_Fetch_Site="cross-site").code("GET", "/sessions") == "403"
    for page in (
        {"Origin": "http://evil.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Sec_Fetch_Site": "same-site"},
        {"User_Agent": "Mozilla/5.0"},
    ):
        assert user.with_headers(**page).code("PUT", "/znode", change, path="/guarded") == "403"
        assert user.with_headers(**page).code("POST", "/login", {"scheme": "ip"}) == "403"
    form = user.with_headers(Content_Type="text/plain")
    assert form.code("PUT", "/znode", change, path="/guarded") == "not_json"
    assert alice.get("/guarded")[0] == b"old"


@pytest.mark.parametrize(
    ("method", "route", "body", "query", "code"),
    [
        ("GET", "/znode", None, {}, "bad_request"),
        ("GET", "/znode", None, {"path": "/a//b"}, "bad_request"),
        ("GET", "/znode", None, {"path": b"/\xff"}, "bad_request"),
        ("GET", "/znode", None, {"path": "/missing"}, "no_node"),
        ("GET", "/children", None, {"path": "/", "limit": 1001}, "bad_request"),
        ("GET", "/children", None, {"path": "/", "prefix": "\0\ue000"}, "ok"),
        ("GET", "/search", None, {"q": "a", "cursor": "x"}, "bad_request"),
        ("GET", "/sessions", None, {"cursor": "x"}, "bad_request"),
        ("GET", "/sessions/0xffffffffffffffff", None, {}, "no_session"),
        ("GET", "/history/znode", None, {"path": "/", "zxid": "0x7fffffff"}, "no_history"),
        ("GET", "/runbooks/..%2Fadmin", None, {}, "not_found"),
        ("GET", "/login", None, {}, "bad_method"),
        ("POST", "/login", {"scheme": 1}, {}, "bad_request"),
        ("POST", "/login", {"scheme": "x" * 20_000}, {}, "too_large"),
        ("PUT", "/znode", [], {"path": "/"}, "bad_request"),
        ("PUT", "/znode", {"data": "?", "version": 0}, {"path": "/"}, "bad_request"),
        ("PUT", "/znode", {"data": "", "version": -1}, {"path": "/"}, "bad_request"),
        ("DELETE", "/znode", None, {"path": "/zookeeper"}, "bad_request"),
        ("DELETE", "/znode", None, {"path": "/zookeeper", "version": 0}, "refused"),
    ],
)
def test_bad_input(api: Api, method: str, route: str, body: Any, query: Any, code: str) -> None:
    assert api.user(ROOT).code(method, route, body, **query) == code


# -- signing in ----------------------------------------------------------------------------------


def test_a_cookie_signs_in_until_the_sign_out(api: Api) -> None:
    answer = api.send("POST", "/login", {"scheme": "digest", "user": "alice", "password": "a"})
    cookie, *attributes = answer.headers["set-cookie"].split("; ")
    assert {"HttpOnly", "SameSite=Strict", "Max-Age=28800", "Path=/"} == set(attributes)
    browser = api.with_headers(Cookie=cookie)
    me = browser.get("/me")
    assert (me["user"], me["may_write"], me["may_close_sessions"]) == ("alice", True, False)
    assert me["identities"] == [{"scheme": "digest", "id": "alice"}]
    assert browser.code("POST", "/logout", {}) == "ok"
    assert not browser.get("/me")["signed_in"]
    proxied = api.with_headers(Referer=f"http://127.0.0.1:{api.port}/zk/1/console/")
    assert (
        "; Path=/zk/1/;" in proxied.send("POST", "/login", {"scheme": "ip"}).headers["set-cookie"]
    )


def test_where_clients_log_in_strangers_get_nothing(strict: Server) -> None:
    api = Api(port_of(strict))
    query = {"path": "/zookeeper", "q": "o", "zxid": "0x0", "version": 0}
    for route in (one for one in ROUTES if one.need is not Need.NOTHING):
        url = route.path.format(id="0x1", name="disk-full")
        assert api.code(route.method, url, **query) == "login_required", url
        refused = "read_only" if route.need in CONSOLE_WRITES else "no_auth"
        for weak in ("digest any:body", "ip"):
            assert api.user(weak).code(route.method, url, **query) == refused, url
    carol = api.user("sasl carol:c d")
    assert carol.get("/znode", path="/zookeeper")["stat"]["num_children"] == 2
    assert carol.get("/overview")["standalone"]
    assert carol.code("POST", "/znode", {"data": ""}, path="/new") == "read_only"


def test_a_sign_in_expires_and_one_by_address_stays_there(strict: Server) -> None:
    api = Api(port_of(strict))
    answer = api.send("POST", "/login", {"scheme": "ip"})
    assert answer.json["user"] == "127.0.0.1"
    browser = api.with_headers(Cookie=answer.headers["set-cookie"].partition(";")[0])
    assert not browser.with_headers(X_Forwarded_For="127.0.0.9").get("/me")["signed_in"]
    until(lambda: not browser.get("/me")["signed_in"])


def test_guessing_is_audited_and_slowed(strict: Server) -> None:
    api = Api(port_of(strict)).with_headers(X_Forwarded_For="127.0.0.2")
    right = {"scheme": "sasl", "user": "carol", "password": "c d"}
    assert api.code("POST", "/login", right) == "ok"
    assert api.code("POST", "/login", right | {"password": "c"}) == "login_failed"
    until(lambda: audited(strict, operation="console_login", result="failure", ip="127.0.0.2"))
    codes = [api.user(f"digest root:{n}").code("GET", "/me") for n in range(2 * GUESSES_MAX)]
    assert (codes[0], codes[-2:].count("slow_down") > 0) == ("ok", True)
    assert api.code("POST", "/login", right) == "ok"
    assert api.with_headers(X_Forwarded_For="127.0.0.3").user(BOB).code("GET", "/me") == "ok"


# -- the tree ------------------------------------------------------------------------------------


def test_children_come_in_pages_and_by_prefix(api: Api, alice: KazooClient) -> None:
    names = ["a", "ab", "b", "b ", "b-1", "b-2", "b-3", "c", "é<b>"]
    alice.create("/listed")
    for name in names:
        alice.create(f"/listed/{name}", b"12", acl=ALICE_ONLY if name == "c" else None)
    rows = api.pages("/children", "children", path="/listed", limit=2)
    assert [row["name"] for row in rows] == names
    assert [row["data_length"] for row in rows] == [2] * 7 + [None, 2]
    rows = api.pages("/children", "children", path="/listed", prefix="b", limit=2)
    assert [row["name"] for row in rows] == names[2:7]
    assert api.get("/znode", path="/listed/b ")["path"] == "/listed/b "
    size = {"path": "/listed", "znodes": 10, "bytes": 18, "complete": True}
    until(lambda: api.user(ALICE).get("/subtree", path="/listed") == size)
    assert api.get("/subtree", path="/listed") == size | {"bytes": 16}


def test_a_znode_has_data_acl_and_quota(api: Api, alice: KazooClient) -> None:
    alice.create("/shown/a", gzip.compress(b"x" * 100), makepath=True)
    alice.set_acls("/shown/a", [READABLE, *ALICE_ONLY])
    alice.create("/zookeeper/quota/shown/zookeeper_limits", b"count=5,bytes=-1", makepath=True)
    alice.create("/zookeeper/quota/shown/zookeeper_stats", b"count=0,bytes=0")
    found = api.get("/znode", path="/shown/a", limit=10)
    assert found["decompressed"] == {
        "format": "gzip",
        "data": encoded(b"x" * 10),
        "truncated": True,
    }
    assert (found["truncated"], found["allowed"]) == (True, "r")
    assert found["stat"]["mzxid"] == hex(alice.exists("/shown/a").mzxid)
    assert found["acl"][1] == {"scheme": "digest", "id": "alice:x", "perms": "cdrwa"}
    assert api.user(ALICE).get("/znode", path="/shown/a")["acl"][1]["id"] == ALICE_ONLY[0].id.id
    quota = found["quota"]
    assert [quota[key] for key in ("path", "count", "bytes", "used_count")] == [
        "/shown",
        5,
        None,
        2,
    ]


def test_what_an_acl_hides_is_in_no_answer(api: Api, writable: Server, alice: KazooClient) -> None:
    alice.create("/vault", b"", acl=ALICE_ONLY)
    alice.create("/vault/Hidden-1", b"1", acl=OPEN_ACL_UNSAFE)
    alice.create("/vault/Hidden-1/hidden-2", ephemeral=True, sequence=True)
    alice.get("/vault/Hidden-1", watch=lambda event: None)
    owner, session = api.user(ALICE), f"/sessions/{hex(alice.client_id[0])}"
    until(lambda: len(owner.pages("/search", "matches", q="hidden", limit=1)) == 2)
    assert len(owner.pages("/search", "matches", q="vault/hidden-1/", path="/vault")) == 1
    assert "/vault/Hidden-1" in owner.get(session)["watch_paths"]
    until(lambda: "/vault/Hidden-1" in str(owner.get("/slow")))
    until(lambda: "/vault/Hidden-1" in str(owner.get("/top")))
    until(lambda: "/vault/Hidden-1" in str(owner.get("/locks")))
    for other in (api, api.user(BOB)):
        for route in ("/znode", "/children", "/subtree", "/history", "/search", "/locks"):
            assert other.code("GET", route, path="/vault", q="h") == "no_auth"
        assert other.code("GET", "/history/znode", path="/vault", zxid="0x1") == "no_auth"
        assert other.pages("/search", "matches", q="hidden") == []
        for route in ("/top", "/slow", "/locks", "/timeline", session):
            assert "Hidden" not in str(other.get(route)), route
    until(lambda: audited(writable, operation="console_znode", znode="/vault", user="bob"))


def test_recent_requests_show_only_permitted_paths_and_sizes(api: Api, alice: KazooClient) -> None:
    def requests(caller: Api) -> list[tuple[str, str | None, int | None]]:
        rows = caller.get(f"/sessions/{hex(alice.client_id[0])}")["requests"]
        return [(row["operation"], row["path"], row["reply_bytes"]) for row in rows[:2]]

    alice.create("/safe", bytes(100), acl=ALICE_ONLY)
    alice.create("/safe/in", acl=OPEN_ACL_UNSAFE)
    requests(api)  # the next requests are recorded under any load
    alice.get("/safe")
    alice.exists("/safe/in")
    assert requests(api.user(ALICE)) == [("exists", "/safe/in", 68), ("getData", "/safe", 172)]
    for other in (api, api.user(BOB)):
        assert requests(other) == [("exists", None, None), ("getData", "/safe", None)]


def test_changes_are_ordinary_writes_of_the_user(
    api: Api, writable: Server, alice: KazooClient
) -> None:
    alice.create("/edited", acl=[READABLE, *ALICE_ONLY])
    path, large = "/edited/a", b"x" * 500_000
    assert api.code("POST", "/znode", {"data": ""}, path=path) == "login_required"
    assert api.user(BOB).code("POST", "/znode", {"data": ""}, path=path) == "no_auth"
    user = api.user(ALICE)
    assert user.send("POST", "/znode", {"data": None}, path=path).status == 201
    assert user.code("POST", "/znode", {"data": ""}, path=path) == "node_exists"
    assert alice.get_acls(path)[0] == alice.get_acls("/edited")[0]
    change = {"data": encoded(large), "version": 0}
    assert api.user(BOB).code("PUT", "/znode", {"data": "", "version": 0}, path=path) == "no_auth"
    assert user.send("PUT", "/znode", change, path=path).json["stat"]["version"] == 1
    assert user.code("PUT", "/znode", change, path=path) == "bad_version"
    assert user.code("PUT", "/znode", change | {"data": "A" * 1_400_000}, path=path) == "too_large"
    assert alice.get(path)[0] == large
    until(lambda: user.get("/history", path=path)["changes"][0]["user"] == "digest:alice")
    assert user.get("/history", path=path)["changes"][0]["address"].startswith("127.0.0.1:")
    event, *_ = until(lambda: audited(writable, operation="setData", znode=path, result="success"))
    assert ("alice" in event["user"], event["ip"]) == (True, "127.0.0.1")
    assert user.code("DELETE", "/znode", path="/edited", version=0) == "not_empty"
    assert user.code("DELETE", "/znode", path=path, version=0) == "bad_version"
    assert user.code("DELETE", "/znode", path=path, version=1) == "ok"
    assert alice.exists(path) is None


def test_the_history_hides_earlier_znodes_and_acls(api: Api, alice: KazooClient) -> None:
    def data_at(caller: Api, zxid: int) -> bytes | str:
        answer = caller.send("GET", "/history/znode", path="/past", zxid=hex(zxid)).json
        return answer.get("code") or base64.b64decode(answer["data"] or "")

    root = api.user(ROOT)
    first = alice.create("/past", b"secret", acl=ALICE_ONLY, include_data=True)[1].czxid
    alice.delete("/past")
    assert api.user(BOB).code("GET", "/history", path="/past") == "no_auth"
    assert (data_at(api, first), data_at(root, first)) == ("no_auth", "no_auth")
    for zxid in (first - 1, first + 1):
        assert not root.get("/history/znode", path="/past", zxid=hex(zxid))["exists"]
    alice.create("/past", b"0")
    zxids = [alice.set("/past", b"%d" % n).mzxid for n in (1, 2, 3)]
    changes = api.pages("/history", "changes", path="/past", limit=3)
    assert [one["version"] for one in changes] == [3, 2, 1, 0]
    assert len(root.pages("/history", "changes", path="/past", limit=1)) == 4
    assert [data_at(api, zxid) for zxid in (first, *zxids)] == ["no_auth", b"1", b"2", b"3"]
    alice.set_acls("/past", ALICE_ONLY)
    assert (data_at(api, zxids[0]), data_at(api.user(ALICE), zxids[0])) == ("no_auth", b"1")
    closed = alice.set("/past", b"4").mzxid
    alice.set("/past", b"5")
    alice.set_acls("/past", [READABLE, *ALICE_ONLY])
    assert (data_at(api, closed), data_at(api.user(ALICE), closed)) == ("no_auth", b"4")
    assert data_at(api, zxids[0]) == b"1"
    for limit in (1, 3, 50):
        changes = api.pages("/history", "changes", path="/past", limit=limit)
        assert [one["version"] for one in changes if one["op"] == "setData"] == [3, 2, 1]
    assert len(api.user(ALICE).pages("/history", "changes", path="/past")) == 10


# -- sessions, locks, the ensemble ---------------------------------------------------------------


def test_closing_the_holder_of_a_lock_ends_its_session(api: Api, writable: Server) -> None:
    holder, waiter = writable.client(auth_data=[("digest", "dave:d")]), writable.client()
    states = later_states(holder)
    holder.Lock("/lock").acquire()
    waiter.create("/lock/0__lock__", ephemeral=True, sequence=True)
    session = hex(holder.client_id[0])
    (lock,) = until(
        lambda: [one for one in api.get("/locks", path="/lock")["locks"] if one["waiting"]]
    )
    assert (lock["holders"][0]["session"], lock["holders"][0]["user"]) == (session, "dave")
    assert lock["waiters"][0]["session"] == hex(waiter.client_id[0])
    listed = [one["id"] for one in api.pages("/sessions", "sessions", limit=1)]
    assert len(listed) == len(set(listed)) == api.get("/sessions")["total"]
    (row,) = api.pages("/sessions", "sessions", q="DAVE", limit=2)
    assert (row["id"], row["ephemerals"]) == (session, 1)
    assert {"scheme": "digest", "id": "dave"} in row["identities"]
    assert api.code("DELETE", f"/sessions/{session}") == "login_required"
    assert api.user(ALICE).code("DELETE", f"/sessions/{session}") == "no_auth"
    assert api.user(ROOT).code("DELETE", f"/sessions/{session}") == "ok"
    assert len(waiter.get_children("/lock")) == 1
    until(lambda: KazooState.LOST in states)
    until(lambda: audited(writable, operation="console_close_session", user="root"))


def test_overview_charts_and_slow_requests(api: Api, alice: KazooClient) -> None:
    def written() -> list[Any]:
        alice.set("/charted", b"")
        return [one for one in api.get("/series")["samples"] if one["writes_per_s"]]

    alice.create("/charted")
    sample = until(written)[-1]
    assert 0 < sample["write_p50_ms"] <= sample["write_p99_ms"]
    assert sample["memory_bytes"] > 10 << 20
    later = api.get("/series", since_ms=sample["time_ms"])["samples"]
    assert all(one["time_ms"] > sample["time_ms"] for one in later)
    (member,) = api.get("/overview")["members"]
    assert (member["role"], member["serving"], member["self"]) == ("standalone", True, True)
    slow = until(lambda: [one for one in api.get("/slow")["requests"] if one["path"] == "/charted"])
    assert slow[-1]["hops"][-1]["name"] == "apply"
    assert slow[-1]["operation"] in ("create", "setData")
    assert "server.ready" in [one["event"] for one in api.get("/timeline")["events"]]
    assert api.get("/runbooks/disk-full")["markdown"].startswith("# Disk full")


def test_another_member_is_asked_on_its_client_port(writable: Server) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = writable.port, closed.getsockname()[1]
        text = "".join(f"server.{n}=127.0.0.1:{n}1:{n}2;{ports[n - 1]}\n" for n in (1, 2))
        lines = list(parse_membership(text).servers.values())
        facts = until(
            lambda: (found := MemberProbes().facts(lines))[1].get("disk_free_bytes") and found
        )
    assert (facts[1]["role"], facts[2]["role"]) == ("standalone", "down")
    assert "zkd" in facts[1]["version"]


@pytest.mark.parametrize("is_key_set", [False, True])
def test_in_an_ensemble(tmp_path: Path, is_key_set: bool) -> None:
    def codes() -> list[str]:
        return [one["code"] for one in leader.get("/overview")["problems"]]

    settings = QUICK | {"console.write": "true", "frontends": 1}
    if is_key_set:
        (key := tmp_path / "key").touch(0o600)
        key.write_text("the same key on all members\n")
        settings["session.key"] = str(key)
    with ensemble(3, settings=settings) as three:
        leads = three.leader()
        one, other = (member for member in three.members.values() if member is not leads)
        leader, follower = (Api(port_of(member)).user(ROOT) for member in (leads, one))
        roles = ["follower", "follower", "leader"]
        until(lambda: sorted(m["role"] for m in leader.get("/overview")["members"]) == roles)
        client = one.client()
        client.create("/mine", ephemeral=True)
        assert follower.code("POST", "/znode", {"data": "aGk="}, path="/made") == "ok"
        assert client.get("/made")[0] == b"hi"
        session = f"/sessions/{hex(client.client_id[0])}"
        assert not leader.get(session)["connected"]
        assert follower.code("DELETE", session) == "ok"
        until(lambda: leader.code("GET", "/znode", path="/mine") == "no_node")
        client = one.client()
        client.create("/theirs", ephemeral=True)
        session = f"/sessions/{hex(client.client_id[0])}"
        until(lambda: leader.code("DELETE", session) == "ok")
        assert leader.code("GET", "/znode", path="/theirs") == "no_node"
        other.stop()
        until(lambda: {"quorum_at_risk", "member_down"} <= set(codes()))
        one.stop()
        until(lambda: codes()[:1] == ["no_leader"])
        assert leader.code("POST", "/znode", {"data": ""}, path="/late") == "unavailable"


def test_a_disabled_console_is_not_there() -> None:
    with server(MONITORED | {"console.enabled": "false"}, frontends=1) as one:
        port = port_of(one)
        assert [ask(port, path).status for path in ("/console/", "/api/v1/me")] == [404, 404]
        assert "/api/v1/me" not in ask(port, "/openapi.json").json["paths"]
