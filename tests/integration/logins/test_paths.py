"""Rules by path on real servers: matches_path, default ACLs and the shell's `why`."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import InvalidACLError, NoAuthError
from kazoo.security import ACL, OPEN_ACL_UNSAFE, Id, make_acl, make_digest_acl

from tests.harness import wire
from tests.harness.admin import ON, Api, Listener, began, port_of
from tests.harness.ensemble import Ensemble
from tests.harness.plugins import PluginFolder
from tests.harness.servers import write_config
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd import testing
from zkd.base.jute.protocol import Err, Op

PLUGIN = """
    from zkd.plugins.api import AuthProvider, hookimpl

    class Home(AuthProvider):
        "The entry home:owner matches a user in the paths that contain the user's name."
        scheme = "home"

        def authenticate(self, data, origin):
            return [("home", name) for name in data.decode().split()]

        def is_valid(self, acl_id):
            return True

        def is_group(self, identity_id):
            return identity_id.startswith("@")

        def redact(self, acl_id):
            return acl_id.partition("=")[0]

        def matches_path(self, identity_id, acl_id, path, permission):
            if acl_id != "owner":
                return identity_id == acl_id
            return identity_id in path.split("/") and permission != 16

    @hookimpl
    def zkd_auth_providers(config):
        return [Home()]
"""
ROOT = make_digest_acl("root", "pw", all=True)
ROOT_ENTRY = (31, "digest", ROOT.id.id)
HOMES = [ACL(31, Id("home", "owner")), ROOT]
APP = [ROOT, ACL(1, Id("world", "anyone"))]
DEFAULTS = {
    "acl.default.app.path": "/app",
    "acl.default.app.acl": f"digest:{ROOT.id.id}:cdrwa,world:anyone:r",
    "acl.default.own.path": "/own",
    "acl.default.own.acl": "auth::cdrwa",
    "acl.default.free.path": "/app/free",
    "acl.default.free.acl": "world:anyone:cdrwa",
}
SETTINGS = DEFAULTS | {"authProvider.1": "plugin:home", "extendedTypesEnabled": "true"}
WEB = ON | {"console.write": "true", "plugin.observer.change_stream.enabled": "true"}
AS_ROOT = [("digest", "root:pw")]


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    folder = tmp_path_factory.mktemp("site")
    PluginFolder(folder).add("auth.home", PLUGIN)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder))
        patch.syspath_prepend(folder)
        yield


@pytest.fixture(scope="module")
def server(installed: None) -> Iterator[testing.Server]:
    with testing.server(SETTINGS | WEB | {"flush.interval": 10}) as started:
        began(started)
        yield started


@pytest.fixture(scope="module", params=["standalone", "follower", "eager follower"])
def member(request: pytest.FixtureRequest, installed: None) -> Iterator[testing.Server]:
    if request.param == "standalone":
        yield request.getfixturevalue("server")
        return
    eager = {"enableEagerACLCheck": request.param != "follower"}
    with testing.ensemble(2, settings=SETTINGS | eager) as ensemble:
        leader = ensemble.leader()
        yield next(one for one in ensemble.members.values() if one is not leader)


def homes(server: testing.Server, top: str) -> KazooClient:
    root = server.client(auth_data=AS_ROOT)
    for path in (top, f"{top}/ann", f"{top}/bob"):
        root.create(path, b"12345", acl=HOMES)
    return root


def test_requests_are_decided_by_their_path(member: testing.Server) -> None:
    homes(member, "/requests")
    own, other = "/requests/ann", "/requests/bob"
    with wire.Client(member.port) as ann:
        ann.ask(wire.AUTH, wire.auth("home", b"ann"))
        for path, code in [(own, 0), (other, Err.NO_AUTH)] * 2:
            for op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN, Op.GET_CHILDREN2):
                assert ann.call(op, wire.watched(path))[0] == code
            for op in (Op.GET_ACL, Op.GET_ALL_CHILDREN_NUMBER):
                assert ann.call(op, wire.text(path))[0] == code
            assert ann.call(Op.SET_DATA, wire.set_data(path, b"", -1))[0] == code
            assert ann.call(Op.DELETE, wire.versioned(path, -1))[0] == code
            again = wire.create(path, b"secret", [(31, "home", "owner"), ROOT_ENTRY], 0)
            assert ann.call(Op.CREATE, again)[0] == code
            read = wire.multi([(Op.GET_DATA, wire.watched(path))])
            assert (b"secret" in ann.call(Op.MULTI_READ, read)[1]) is (code == 0)
        assert b"root:x" in ann.call(Op.GET_ACL, wire.text(own))[1]
        assert ann.call(Op.SET_ACL, wire.set_acl(own, wire.OPEN, -1))[0] == Err.NO_AUTH
    multi = member.client(auth_data=[("home", "ann")]).transaction()
    multi.set_data(own, b"")
    multi.check(other, 0)
    assert isinstance(multi.commit()[1], NoAuthError)


def test_events_are_decided_by_their_path(server: testing.Server) -> None:
    root, paths = homes(server, "/events"), ["/events/bob", "/events/ann"]
    with wire.Client(server.port) as ann:
        ann.ask(wire.AUTH, wire.auth("home", b"ann"))
        ann.ask(Op.ADD_WATCH, wire.text("/events") + wire.int_(1))
        for path in paths:
            root.set(path, b"")
        ann.ask(Op.SYNC, wire.text("/"))
        ann.ask(Op.SET_WATCHES, wire.set_watches(0, [paths, [], []]))
        assert ann.events == [(3, "/events/ann")] * 2


def test_http_is_decided_by_the_path(server: testing.Server) -> None:
    api = Api(port_of(server)).user("home ann")
    root = homes(server, "/web")
    root.set_acls("/web", [*HOMES, ACL(1, Id("world", "anyone"))])
    first = root.set("/web/bob", b"123").mzxid
    zxid = root.set("/web/ann", b"1").mzxid
    root.set("/web/ann", b"12")
    until(lambda: api.get("/subtree", path="/web")["bytes"] == 5 + 2)
    stream = Listener(api.port, f"/changes?path=/web&after={first - 1}", Authorization="home ann")
    assert set(stream.paths("/web/ann")) == {"/web/ann"}
    assert api.get("/znode", path="/web/ann")["allowed"] == "cdrw"
    assert api.get("/history", path="/web/ann")["changes"]
    for path, code in (("/web/ann", "ok"), ("/web/bob", "no_auth")):
        assert api.code("GET", "/history/znode", path=path, zxid=hex(zxid)) == code
        assert api.code("GET", "/children", path=path) == code
        assert api.code("DELETE", "/znode", path=path, version=2) == code
        assert api.code("POST", "/znode", {"data": ""}, path=path) == code


def check_defaults(root: KazooClient, anonymous: KazooClient, port: int) -> None:
    root.create("/app/free/a", makepath=True)
    multi = root.transaction()
    multi.create("/app/multi", acl=OPEN_ACL_UNSAFE * 2)
    made = ["/app", *multi.commit(), root.create("/app/", ephemeral=True, sequence=True)]
    with wire.Client(port) as client:
        client.ask(wire.AUTH, wire.auth("digest", b"root:pw"))
        client.ask(Op.CREATE_TTL, wire.create("/app/t", b"", wire.OPEN, 5) + wire.long(600_000))
        client.ask(Op.CREATE_CONTAINER, wire.create("/app/c", b"", wire.OPEN, 4))
    root.create("/app/reset", acl=[ROOT], include_data=True)
    assert root.get_acls("/app/reset")[0] == [ROOT]
    root.set_acls("/app/reset", OPEN_ACL_UNSAFE)
    for path in (*made, "/app/t", "/app/c", "/app/reset"):
        assert root.get_acls(path)[0] == APP, path
    assert root.get_acls("/app/free/a")[0] == OPEN_ACL_UNSAFE
    with pytest.raises(InvalidACLError):
        anonymous.create("/own")
    assert root.get_acls(root.create("/own"))[0] == [ROOT]


def test_default_acls_replace_the_open_acl(member: testing.Server) -> None:
    check_defaults(member.client(auth_data=AS_ROOT), member.client(), member.port)


def test_a_request_that_outgrows_the_limit_is_refused(server: testing.Server) -> None:
    creates = [(Op.CREATE, wire.create(f"/app/{n}", b"", wire.OPEN, 0)) for n in range(15_000)]
    with wire.Client(server.port) as client:
        client.begin(Op.MULTI, wire.multi(creates))
        assert client.receive() is None
    until(lambda: "acl.default.length" in server.log.read_text())


def test_a_reload_changes_defaults_and_a_restore_ignores_them(run_zkd: RunZkd) -> None:
    with Ensemble("ZZ") as ensemble:
        first = ensemble.servers[1]
        with connected(ensemble.servers[1].port) as client:
            zxid = client.create("/own", include_data=True)[1].czxid
            client.delete("/own")
            config = first.config
            first.configure(DEFAULTS)
            os.kill(first.pid, signal.SIGHUP)

            def is_in_force() -> bool:
                multi = client.transaction()
                multi.create("/own")
                multi.check("/missing", 0)
                return isinstance(multi.commit()[0], InvalidACLError)

            until(is_in_force)
            assert ROOT.id.id not in first.log.read_text()
            restored = run_zkd("restore", config, "--path", "/own", "--at", hex(zxid))
            assert restored[0] == 0, restored[1]
            assert client.get_acls("/own")[0] == OPEN_ACL_UNSAFE


@contextmanager
def connected(port: int, *logins: tuple[str, str]) -> Iterator[KazooClient]:
    client = KazooClient(f"127.0.0.1:{port}", auth_data=list(logins))
    client.start()
    try:
        yield client
    finally:
        client.stop()
        client.close()


def why(run_zkd: RunZkd, server: object, login: str, *words: str) -> dict:
    """The answer to a shell that has one login."""
    status, text = run_zkd("shell", "-s", server, "-a", login, "--json", "why", *words)
    assert status == 0, text
    assert ROOT.id.id not in text
    return json.loads(next(line for line in text.splitlines() if line.startswith("{")))


def really(port: int, login: str, operation: str, path: str) -> str:
    """The server's verdict on a request that changes no znode of the test."""
    op, body = {
        "get": (Op.GET_DATA, wire.watched(path)),
        "getAcl": (Op.GET_ACL, wire.text(path)),
        "set": (Op.SET_DATA, wire.set_data(path, b"", 99)),
        "setAcl": (Op.SET_ACL, wire.set_acl(path, wire.OPEN, 99)),
        "create": (Op.CREATE, wire.create(path, b"", wire.OPEN, 0)),
        "delete": (Op.DELETE, wire.versioned(path, 99)),
    }[operation]
    scheme, _, credential = login.partition(":")
    with wire.Client(port) as client:
        client.ask(wire.AUTH, wire.auth(scheme, credential.encode()))
        return "refused" if client.call(op, body)[0] == Err.NO_AUTH else "allowed"


def check_why(
    run_zkd: RunZkd, server: object, port: int, case: tuple, *, decides: bool = True
) -> None:
    """`decides`: whether the server has dry runs. It has none for the identities of a plugin."""
    acl, path, login, *ids = case
    with connected(port, *AS_ROOT) as root:
        root.create(path.rpartition("/")[0], acl=[*acl, ROOT])
        root.create(path, acl=[*acl, ROOT])
    for operation in ("get", "getAcl", "set", "setAcl", "delete", "create"):
        verdict = really(port, login, operation, path)
        is_write = operation not in ("get", "getAcl")
        unchecked = "unknown" if is_write and verdict == "allowed" else verdict
        if operation == "create":
            with connected(port, *AS_ROOT) as root:
                root.delete(path)
        others = why(run_zkd, server, "digest:root:pw", operation, path, "--as", *ids)
        assert others["verdict"] == (verdict if decides and case in BUILT_IN else unchecked), others
        own = why(run_zkd, server, login, operation, path)
        is_hidden = "may not read the ACL" in own["reason"]
        assert own["verdict"] == (verdict if decides else "unknown" if is_hidden else unchecked), (
            own
        )


ANN = make_digest_acl("ann", "pw", read=True, write=True)
RANGES = [ACL(5, Id("ip", "127.0.0.0/8")), ACL(31, Id("ip", "10.0.0.0/8"))]
BUILT_IN = [
    ([ANN], "/why-digest/a", "digest:ann:pw", "digest:ann"),
    ([ANN], "/why-wrong/a", "digest:ann:no", f"digest:{make_digest_acl('ann', 'no').id.id}"),
    (RANGES, "/why-ip/a", "digest:bob:pw", "digest:bob", "ip:127.0.0.1"),
]
OF_PLUGIN = [
    (HOMES[:1], "/why-home/ann", "home:ann", "home:ann"),
    (HOMES[:1], "/why-other/bob", "home:ann", "home:ann"),
    ([ACL(11, Id("home", "@ops"))], "/why-group/a", "home:ann @ops", "home:ann", "home:@ops"),
]


def config_of(server: testing.Server, folder: Path, **more: str) -> Path:
    lines = SETTINGS | more | {"clientPort": server.port, "dataDir": server.data_dir}
    write_config(folder / "zoo.cfg", lines)
    return folder / "zoo.cfg"


@pytest.mark.parametrize("case", BUILT_IN + OF_PLUGIN, ids=lambda case: case[1])
def test_why_agrees_with_the_server(
    server: testing.Server, run_zkd: RunZkd, tmp_path: Path, case: tuple
) -> None:
    named = config_of(server, tmp_path) if case in OF_PLUGIN else server.hosts
    check_why(run_zkd, named, server.port, case)


def test_why_says_what_it_cannot_know(
    server: testing.Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    root, login = homes(server, "/doubt"), "digest:root:pw"
    root.create("/masked", acl=APP)
    found = why(run_zkd, server.hosts, login, "set", "/doubt/ann", "--as", "home:ann")
    assert (found["verdict"], "scheme home" in found["reason"]) == ("unknown", True)
    found = why(run_zkd, server.hosts, "home:bob", "set", "/masked", "--as", f"digest:{ROOT.id.id}")
    assert (found["verdict"], "ADMIN" in found["reason"]) == ("unknown", True)
    assert "owner" not in str(why(run_zkd, server.hosts, "home:bob", "set", "/doubt/ann"))
    found = why(run_zkd, f"{server.hosts}/doubt/ann", login, "delete", "/")
    assert (found["acl_of"], found["entry"]) == ("/doubt", "digest:root:cdrwa")
    config = config_of(server, tmp_path, superUser="boss")
    words = ("set", "/doubt", "--as", "sasl:boss", "--as", "ip:10.0.0.1")
    assert "superuser" in why(run_zkd, config, login, *words)["reason"]
    found = why(run_zkd, config, login, "create", "/own", "--as", "ip:10.0.0.1")
    assert (found["verdict"], "needs a login" in found["reason"]) == ("refused", True)
    assert "auth::cdrwa" in found["notes"][-1]
    status, text = run_zkd("shell", "-s", config, "why", "get", "/", "--as", "digest:ann:hunter2")
    assert (status, "hunter2" in text) == (1, False)
    root.create("/keyed", acl=[ACL(31, Id("home", "cy=hunter2")), ROOT])
    found = why(run_zkd, config, login, "set", "/keyed", "--as", "home:cy=hunter2")
    assert (found["entry"], "hunter2" in str(found)) == ("home:cy:cdrwa", False)


@pytest.mark.suite("compatibility")
def test_defaults_and_why_with_apache_zookeeper(run_zkd: RunZkd) -> None:
    with Ensemble("ZA", started=False) as ensemble:
        ensemble.servers[1].configure(DEFAULTS)
        ensemble.start(2, 1)
        until(lambda: ensemble.modes() == {1: "follower", 2: "leader"})
        follower, leader = ensemble.servers[1].port, ensemble.servers[2].port
        with connected(follower, *AS_ROOT) as root, connected(follower) as anonymous:
            check_defaults(root, anonymous, follower)
        for case in BUILT_IN:
            check_why(run_zkd, f"127.0.0.1:{leader}", leader, case, decides=False)


@pytest.mark.zookeeper(ON)
def test_readers_of_an_acl_do_not_see_a_credential_without_a_colon(
    zookeeper: testing.Server,
) -> None:
    owner = zookeeper.client(auth_data=[("digest", "hunter2")])
    acl = [make_acl("auth", "", write=True), make_acl("world", "anyone", read=True)]
    owner.create("/owned", acl=acl)
    assert [entry.id.id for entry in zookeeper.client().get_acls("/owned")[0]] == [
        "***:x",
        "anyone",
    ]
    api = Api(port_of(zookeeper))
    assert "hunter2" not in json.dumps(api.get("/acl", path="/owned"))
    owner.create("/closed", acl=[make_acl("auth", "", read=True)])
    explained = api.user("digest hunter2").get("/why", path="/closed", operation="get")
    assert (explained["verdict"], explained["entry"]) == ("allowed", "digest:***:r")
