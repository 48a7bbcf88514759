"""The shell's `why` and the console's Access route, compared with what the real request gets."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import asdict
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from tests.harness import wire
from tests.harness.admin import ON, Api, port_of
from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.harness.words import metric
from tests.integration.conftest import RunZkd
from zkd import testing
from zkd.base.jute.codec import buffer, int_, string
from zkd.base.jute.protocol import WHY, Err, Op, Perm
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.why import explain

USERS = ("alice", "bob", "eve")
HASH = {user: make_digest_acl(user, "pw").id.id for user in (*USERS, "root")}
AS_ROOT = [("digest", "root:pw")]
SUPERUSER = {"DigestAuthenticationProvider.superDigest": HASH["root"]}
LIMITS = {
    "enforceQuota": "true",
    "acl.limit.entries": 3,
    "tenant.shop.paths": "/teams/shop",
    "tenant.shop.identities": f"digest:{HASH['alice']}",
    "tenant.shop.znodes": 2,
    "tenant.logs.paths": "/logs",
    "tenant.logs.identities": f"digest:{HASH['bob']}",
    "tenant.logs.bytes": 2,
    "tenant.tiny.paths": "/tiny",
    "tenant.tiny.metadata": 9,
}
READS = make_acl("world", "anyone", read=True)
ACLS = {
    "/app": OPEN_ACL_UNSAFE,
    "/teams": OPEN_ACL_UNSAFE,
    "/teams/shop": OPEN_ACL_UNSAFE,
    "/logs": OPEN_ACL_UNSAFE,
    "/tiny": OPEN_ACL_UNSAFE,
    "/counted": OPEN_ACL_UNSAFE,
    "/sized": OPEN_ACL_UNSAFE,
    "/closed": [make_digest_acl("eve", "pw", write=True, create=True, delete=True)],
    "/shared": [*(make_digest_acl(user, "pw", all=True) for user in USERS[1:]), READS],
}
"""Each of these znodes has one byte of data, and a child `a` like itself."""
QUOTAS = {"/counted": b"countHardLimit=2", "/sized": b"byteHardLimit=2"}
OPERATIONS = ("get", "getAcl", "set", "setAcl", "delete")
REQUESTS = [
    *((operation, f"{top}/a") for top in ACLS for operation in OPERATIONS),
    *(("create", f"{top}/a-new") for top in ACLS),
    ("create", "/app/a"),
    ("delete", "/app"),
    ("delete", "/app/none"),
    ("delete", "/zookeeper"),
]


def plant(root: KazooClient) -> None:
    for top, acl in ACLS.items():
        root.create(top, b"x", OPEN_ACL_UNSAFE if top == "/tiny" else acl)
        root.create(f"{top}/a", b"x", acl)
    for top, limits in QUOTAS.items():
        root.create(f"/zookeeper/quota{top}/zookeeper_limits", limits, makepath=True)
        root.create(f"/zookeeper/quota{top}/zookeeper_stats", b"count=0,bytes=0")


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server(ON | SUPERUSER | LIMITS | {"console.write": "true"}) as started:
        until(lambda: "tenant.counted" in started.log.read_text())
        plant(started.client(auth_data=AS_ROOT))
        yield started


def really(user: wire.Client, root: KazooClient, operation: str, path: str) -> int:
    """Send the request, undo it, and return its error code."""
    acl = ACLS.get(path.rpartition("/")[0], [])
    longer = [*((one.perms, one.id.scheme, one.id.id) for one in acl), (1, "ip", "10.0.0.1")]
    op, body, undo = {
        "get": (Op.GET_DATA, wire.watched(path), None),
        "getAcl": (Op.GET_ACL, wire.text(path), None),
        "set": (Op.SET_DATA, wire.set_data(path, b"xy", -1), lambda: root.set(path, b"x")),
        "setAcl": (Op.SET_ACL, wire.set_acl(path, longer, -1), lambda: root.set_acls(path, acl)),
        "create": (Op.CREATE, wire.create(path, b"x", wire.OPEN, 0), lambda: root.delete(path)),
        "delete": (Op.DELETE, wire.versioned(path, -1), lambda: root.create(path, b"x", acl)),
    }[operation]
    code = user.call(op, body)[0]
    if undo and not code:
        undo()
    return code


def session(port: int, user: str) -> closing[Client]:
    client = Client(f"127.0.0.1:{port}", auth=[("digest", f"{user}:pw")])
    client.start()
    return closing(client)


def differences(port: int, root: KazooClient, user: str, api: Api | None = None) -> list[Any]:
    """The explanations whose verdict is not the outcome of the request."""
    found, codes = [], set()
    with ExitStack() as stack:
        own, boss = (stack.enter_context(session(port, name)) for name in (user, "root"))
        real = stack.enter_context(wire.Client(port))
        real.ask(wire.AUTH, wire.auth("digest", f"{user}:pw".encode()))
        for operation, path in REQUESTS:
            answers = [
                asdict(explain(own, operation, path, [], None)),
                asdict(explain(boss, operation, path, [("digest", user)], None)),
            ]
            if api is not None:
                answers.append(api.get("/why", path=path, operation=operation))
            codes.add(code := really(real, root, operation, path))
            found += [
                one for one in answers if one["verdict"] != ("refused" if code else "allowed")
            ]
    assert codes >= {Err.OK, Err.NO_AUTH, Err.QUOTA_EXCEEDED, Err.NODE_EXISTS, Err.NOT_EMPTY}
    return found


@pytest.mark.parametrize("user", USERS)
def test_the_verdict_is_what_the_request_gets(server: testing.Server, user: str) -> None:
    api = Api(port_of(server)).user(f"digest {user}:pw")
    assert differences(server.port, server.client(auth_data=AS_ROOT), user, api) == []


def test_every_member_gives_the_decision_of_the_leader() -> None:
    """The members have different limits, and only the leader's count."""
    with Ensemble("ZZ", started=False) as ensemble:
        ensemble.servers[1].configure(SUPERUSER | {"tenant.a.paths": "/app", "tenant.a.znodes": 1})
        ensemble.servers[2].configure(SUPERUSER | LIMITS)
        ensemble.start(2, 1)
        until(lambda: ensemble.modes() == {1: "follower", 2: "leader"})
        follower, leader = ensemble.servers[1], ensemble.servers[2]
        until(lambda: "tenant.counted" in leader.log.read_text())
        root = follower.client(auth_data=AS_ROOT)
        plant(root)
        assert differences(follower.port, root, "alice") == []
        with session(leader.port, "alice") as alice:
            assert "tenant.shop.paths" in explain(alice, "create", "/app/new", [], None).reason


def why(run_zkd: RunZkd, server: testing.Server, user: str, *words: str) -> dict[str, Any]:
    login = f"digest:{user}:pw"
    status, text = run_zkd("shell", "-s", server.hosts, "-a", login, "--json", "why", *words)
    assert status == 0, text
    assert [one for one in HASH.values() if one in text] == []
    return json.loads(next(line for line in text.splitlines() if line.startswith("{")))


@pytest.mark.parametrize(
    ("user", "operation", "path", "fact"),
    [
        ("alice", "create", "/app/new", "tenant.shop.paths=/teams/shop"),
        ("alice", "set", "/app/a", "tenant.shop.paths=/teams/shop"),
        ("alice", "create", "/teams/shop/new", "tenant.shop.znodes=2"),
        ("bob", "set", "/logs/a", "tenant.logs.bytes=2"),
        ("eve", "create", "/tiny/a-new", "tenant.tiny.metadata=9"),
        ("eve", "create", "/counted/new", "hard quota of 2 znodes on /counted"),
        ("eve", "create", "/sized/new", "hard quota of 2 bytes on /sized"),
    ],
)
def test_the_shell_and_the_consoles_writes_name_the_limit(
    run_zkd: RunZkd, server: testing.Server, user: str, operation: str, path: str, fact: str
) -> None:
    assert fact in why(run_zkd, server, user, operation, path)["reason"]
    api = Api(port_of(server)).user(f"digest {user}:pw")
    if operation == "create":
        answer = api.send("POST", "/znode", {"data": "eA=="}, path=path)
    else:
        version = api.get("/znode", path=path)["stat"]["version"]
        answer = api.send("PUT", "/znode", {"data": "eHk=", "version": version}, path=path)
    assert fact in answer.json["error"]


def test_questions_get_only_a_share_of_the_leaders_time(zookeeper: testing.Server) -> None:
    entries = [make_acl("ip", f"10.0.{n // 250}.{n % 250}", read=True) for n in range(900)]
    zookeeper.client().create("/large", acl=[*OPEN_ACL_UNSAFE, *entries])
    question = string("/large") + buffer(WHY) + int_(Perm.ADMIN) + int_(0)
    with wire.Client(zookeeper.port) as client:
        decided = client.ask(Op.SYNC, question).data
        until(
            lambda: any(len(client.ask(Op.SYNC, question).data) < len(decided) for _ in range(500))
        )
        until(lambda: client.ask(Op.SYNC, question).data == decided)


@pytest.mark.zookeeper(LIMITS)
def test_a_question_changes_nothing_and_counts_as_no_refusal(zookeeper: testing.Server) -> None:
    with session(zookeeper.port, "alice") as alice:
        alice.sync("/")
        before = alice.last_zxid
        assert explain(alice, "create", "/new", [], None).verdict == "refused"
        for _ in range(2):  # the leader's own tree has no /new either
            assert explain(alice, "create", "/new", [("digest", "eve")], None).verdict == "allowed"
        assert (alice.exists("/new"), alice.last_zxid) == (None, before)
        with pytest.raises(ZkError):
            alice.set("/", b"real")
        assert until(lambda: metric(zookeeper.port, "shop_zkd_tenant_writes_refused_total")) == 1


def test_only_an_administrator_of_the_znode_learns_about_others(
    run_zkd: RunZkd, server: testing.Server
) -> None:
    found = why(run_zkd, server, "alice", "set", "/shared/a", "--as", "digest:bob")
    assert (found["verdict"], "not checked" in found["reason"]) == ("unknown", True)
    found = why(run_zkd, server, "eve", "set", "/shared/a", "--as", "digest:bob")
    assert (found["verdict"], "tenant" in found["reason"]) == ("refused", True)
    assert "logs" not in json.dumps(found)
    found = why(run_zkd, server, "root", "set", "/shared/a", "--as", "digest:bob")
    assert "tenant.logs.paths=/logs" in found["reason"]
    found = why(run_zkd, server, "alice", "setAcl", "/closed/a")
    assert (found["verdict"], "eve" in json.dumps(found)) == ("refused", False)


def test_a_hash_in_a_tenant_verifies_a_password(server: testing.Server) -> None:
    api = Api(port_of(server))
    logins = ("digest alice:pw", "digest alice:typo")
    assert [api.user(login).get("/me")["verified"] for login in logins] == [True, False]
