"""A snapshot, a restore and the closing of clients need a role or the right on every znode."""

from __future__ import annotations

import http.client
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.security import make_acl, make_digest_acl

from tests.harness.admin import ON, Api, ask, link_header, port_of
from tests.harness.waiting import until
from zkd import testing
from zkd.config import load
from zkd.plugins.api import Origin
from zkd.server.admin import whole_tree
from zkd.server.admin.gate import Denied
from zkd.server.admin.web.schemes import Schemes

OWNER, INVENTED, BACKUP = "digest app:secret", "digest nobody:invented", "digest backup:b"
CLOSED = [make_digest_acl("app", "secret", all=True)]


@pytest.fixture
def server() -> Iterator[testing.Server]:
    role = make_digest_acl("backup", "b").id.id
    settings = {"admin.rateLimiterIntervalInMS": 0, "console.write": True}
    with testing.server(ON | settings | {"role.backup": f"digest:{role}"}, frontends=1) as one:
        yield one


def snapshot(server: testing.Server, login: str) -> tuple[int, bytes]:
    answer = ask(port_of(server), "/commands/snapshot", authorization=login)
    return answer.status, answer.body


def post(server: testing.Server, command: str, login: str, body: bytes) -> int:
    url = f"/commands/{command}"
    return ask(port_of(server), url, method="POST", authorization=login, body=body).status


def test_one_protected_znode_closes_the_whole_tree(server: testing.Server) -> None:
    status, empty = snapshot(server, INVENTED)
    assert status == 200
    owner = server.client(auth_data=[("digest", "app:secret")])
    owner.create("/open/vault", b"secret", makepath=True)
    owner.set_acls("/open/vault", CLOSED)
    logins = (INVENTED, "ip", OWNER, BACKUP, link_header(server.data_dir))
    assert [snapshot(server, login)[0] for login in logins] == [403, 403, 200, 200, 200]
    assert b"vault" not in snapshot(server, INVENTED)[1]
    for login in (INVENTED, BACKUP):
        assert post(server, "restore", login, empty) == 403
        assert post(server, "shed_connections", login, b'{"percentage": 0}') == 403
        session = f"/sessions/{owner.client_id[0]:#x}"
        assert Api(port_of(server)).user(login).code("DELETE", session) == "no_auth"

    owner.set_acls("/open/vault", [make_acl("world", "anyone", read=True), *CLOSED])
    assert snapshot(server, INVENTED)[0] == 403, "the ACL has the hash of a password"
    owner.set_acls("/open/vault", [make_acl("world", "anyone", read=True)])
    assert snapshot(server, INVENTED)[0] == 200
    assert post(server, "restore", INVENTED, empty) == 403
    owner.delete("/open/vault")
    assert post(server, "restore", INVENTED, empty) == 200


def test_a_disabled_command_is_refused_before_the_acls_are_read() -> None:
    disabled = {"admin.snapshot.enabled": False, "admin.restore.enabled": False}
    with testing.server(ON | disabled, frontends=1) as server:
        server.client().create("/vault", b"secret", CLOSED)
        assert snapshot(server, INVENTED)[0] == 503
        assert post(server, "restore", INVENTED, b"x") == 503


def test_the_limiter_precedes_the_acls_and_counts_no_refused_caller() -> None:
    with testing.server(ON | {"admin.rateLimiterIntervalInMS": 600_000_000}, frontends=1) as server:
        server.client().create("/vault", b"secret", CLOSED)
        assert [snapshot(server, INVENTED)[0] for _ in range(2)] == [403, 403]
        status, saved = snapshot(server, OWNER)
        assert status == 200
        assert snapshot(server, INVENTED)[0] == 429
        logins = (INVENTED, INVENTED, OWNER, INVENTED)
        assert [post(server, "restore", login, saved) for login in logins] == [403, 403, 200, 429]


def test_a_znode_that_is_protected_during_the_upload_stops_the_restore(
    server: testing.Server,
) -> None:
    _, empty = snapshot(server, INVENTED)
    connection = http.client.HTTPConnection("127.0.0.1", port_of(server), timeout=60)
    try:
        headers = {"Authorization": INVENTED, "Content-Length": str(len(empty))}
        connection.request("POST", "/commands/restore", empty[:-1], headers)
        until(lambda: list(server.data_dir.glob("restore-*.tmp")))
        owner = server.client(auth_data=[("digest", "app:secret")])
        owner.create("/vault", b"secret", CLOSED)
        connection.send(empty[-1:])
        assert connection.getresponse().status == 403
    finally:
        connection.close()
    assert owner.get("/vault")[0] == b"secret"


def test_the_file_of_a_snapshot_is_checked_too(server: testing.Server, tmp_path: Path) -> None:
    """A znode can be created between the check of the tree and the snapshot."""
    origin = Origin("127.0.0.1", 0, False, None)
    caller = Schemes(load(None)).caller(origin, (("digest", "nobody:x"),), lambda: None)
    file = tmp_path / "snapshot"
    file.write_bytes(snapshot(server, BACKUP)[1])
    whole_tree.demand_snapshot(file, caller)
    server.client().create("/vault", b"secret", CLOSED)
    file.write_bytes(snapshot(server, BACKUP)[1])
    with pytest.raises(Denied):
        whole_tree.demand_snapshot(file, caller)
