"""One server on which clients must log in: every door of the admin port has the same rule."""

from __future__ import annotations

import http.client
from contextlib import closing

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from tests.harness.admin import ON, Api, ask, ask_all, port_of
from tests.harness.monitoring import audited
from tests.harness.waiting import until
from zkd.base.sasl import users
from zkd.server.admin.web.guesses import GUESSES_MAX
from zkd.testing import server

PASSWORDS = {"ann": "a b", "bob": "b", "cid": "c", "dee": "d"}
ANN, BOB = "sasl ann:a b", "sasl bob:b"
ANN_ONLY = [make_acl("sasl", "ann", all=True)]
DOORS = ("/commands/dump", "/api/v1/znode?path=/", "/changes")


def write_users(path, passwords):
    users.write(path, {"clients": {name: {"password": one} for name, one in passwords.items()}})


@pytest.fixture(scope="module")
def users_file(tmp_path_factory):
    path = tmp_path_factory.mktemp("gate") / "users.yaml"
    write_users(path, PASSWORDS)
    return path


@pytest.fixture(scope="module")
def running(users_file):
    settings = ON | {
        "sasl.users": str(users_file),
        "sessionRequireClientSASLAuth": "true",
        "plugin.observer.change_stream.enabled": "true",
        "trusted.proxies": "127.0.0.1",
        "audit.enable": "true",
        "audit.sinks": "json",
        "flush.interval": "50ms",
        "slow.request.ms": 0,
    }
    with server(settings, frontends=1) as one:
        yield one


@pytest.fixture(scope="module")
def port(running):
    return port_of(running)


@pytest.fixture(scope="module")
def ann(running):
    return running.client(
        sasl_options={"mechanism": "DIGEST-MD5", "username": "ann", "password": "a b"}
    )


def opened(port, path, **headers):
    """The answer to a GET, of which only the head has been read."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("GET", path, headers={"Connection": "close"} | headers)
    return closing(connection.getresponse())


def statuses(port, **headers):
    found = []
    for door in DOORS:
        with opened(port, door, **headers) as answer:
            found.append(answer.status)
    return found


def cookie_of(port, user):
    form = {"scheme": "sasl", "user": user, "password": PASSWORDS[user]}
    return Api(port).send("POST", "/login", form).headers["set-cookie"].partition(";")[0]


def test_every_door_needs_the_login_of_clients_and_takes_header_and_cookie(port):
    assert statuses(port) == [401] * 3
    assert statuses(port, Authorization="digest made:up") == [403] * 3
    assert statuses(port, Authorization="ip") == [403] * 3
    assert statuses(port, Authorization=ANN) == [200] * 3
    assert statuses(port, Cookie=cookie_of(port, "bob")) == [200] * 3


def test_numbers_stay_open_without_the_names_in_them(port, ann):
    ann.create("/Namespace", b"x")
    until(lambda: b"Namespace" in ask_all(port, "/commands/mntr", authorization=BOB).body)
    for header in (None, "ip", "Basic YTpi"):
        answer = ask_all(port, "/commands/mntr", authorization=header)
        assert answer.json["znode_count"] > 0
        assert b"Namespace" not in answer.body
        assert ask_all(port, "/commands/ruok", authorization=header).json["error"] is None


def test_a_user_sees_no_name_size_or_owner_that_acls_hide(port, ann):
    ann.create("/vault", acl=ANN_ONLY)
    ann.create("/vault/Hidden", b"12345", acl=OPEN_ACL_UNSAFE, ephemeral=True)
    ann.get("/vault/Hidden", watch=lambda event: None)
    ann.create("/lock", b"1")
    ann.create("/lock/closed", b"123", acl=ANN_ONLY)
    ann.create("/lock/closed/open", b"1234567", acl=OPEN_ACL_UNSAFE)
    held = ann.create("/lock/x__lock__", b"host", acl=ANN_ONLY, ephemeral=True, sequence=True)
    ann.create("/shown", ephemeral=True)
    ann.get("/shown", watch=lambda event: None)
    session = f"/api/v1/sessions/{hex(ann.client_id[0])}"
    for path in ("/commands/dump", "/commands/watches", "/commands/watches_by_path", session):
        assert b"/vault/Hidden" in ask_all(port, path, authorization=ANN).body, path
        text = ask_all(port, path, authorization=BOB).body.decode()
        assert ("/shown" in text, "Hidden" in text, held in text) == (True, False, False), path
    owner, other = Api(port).user(ANN), Api(port).user(BOB)
    until(lambda: owner.get("/subtree", path="/lock")["znodes"] == 4)
    for api, size in ((owner, 15), (other, 1)):
        wanted = {"path": "/lock", "znodes": 4, "bytes": size, "complete": True}
        assert api.get("/subtree", path="/lock") == wanted
        until(lambda api=api, wanted=wanted: wanted in api.get("/top")["subtrees"])
    (holder,) = until(lambda: owner.get("/locks", path="/lock")["locks"])[0]["holders"]
    assert (holder["user"], holder["session"]) == ("ann", hex(ann.client_id[0]))
    unknown = dict.fromkeys(("session", "address", "user", "server", "identity", "since_ms"))
    assert other.get("/locks", path="/lock")["locks"][0]["holders"] == [holder | unknown]
    assert "Hidden" in str(owner.get("/slow"))
    ann.delete("/vault", recursive=True)
    for route in ("/slow", "/top", "/timeline"):
        assert "Hidden" not in str(other.get(route)), route


def test_guesses_are_audited_by_name_and_limited_on_all_doors_together(running, port):
    there = {"X-Forwarded-For": "127.0.0.7"}
    assert statuses(port, Authorization="sasl ann:wrong", **there) == [401] * 3
    assert statuses(port, Authorization="digest eve:wrong", **there) == [403] * 3
    form = {"scheme": "sasl", "user": "bob", "password": "wrong"}
    assert Api(port, there).code("POST", "/login", form) == "login_failed"
    until(lambda: len(audited(running, ip="127.0.0.7", result="failure")) == 7)
    assert [(one["operation"], one["user"]) for one in audited(running, ip="127.0.0.7")] == [
        ("dump", "ann"), ("console_login", "ann"), ("changes", "ann"),
        ("dump", "eve"), ("console_znode", "eve"), ("changes", "eve"), ("console_login", "bob"),
    ]  # fmt: skip
    assert "wrong" not in str(audited(running))
    guesses = (
        ask(port, "/commands/dump", authorization=f"digest eve:{number}", headers=there)
        for number in range(10 * GUESSES_MAX)
    )
    assert next(one for one in guesses if one.status == 429).headers["retry-after"] == "3"
    assert 429 in statuses(port, Authorization="sasl ann:more", **there)[1:]


def test_a_removed_user_and_a_changed_password_end_sign_ins_and_streams(port, ann, users_file):
    removed, changed, kept = (cookie_of(port, name) for name in ("cid", "dee", "bob"))
    with (
        opened(port, "/changes", Cookie=removed) as by_cookie,
        opened(port, "/changes", Authorization="sasl dee:d") as by_header,
        opened(port, "/changes", Cookie=kept) as going_on,
    ):
        ann.create("/before")
        for stream in (by_cookie, by_header):
            assert any(b"/before" in line for line in stream)
        write_users(users_file, {"ann": "a b", "bob": "b", "dee": "new"})
        ann.create("/after")
        assert any(b"/after" in line for line in going_on)
        assert b"/after" not in by_cookie.read() + by_header.read()
    assert statuses(port, Cookie=removed) == statuses(port, Cookie=changed) == [401] * 3
    write_users(users_file, PASSWORDS)
    assert statuses(port, Cookie=removed) == [401] * 3


def test_deep_json_is_a_bad_request(port):
    for path in ("/commands/shed", "/api/v1/login", "/api/v1/logout"):
        answer = ask(
            port, path, method="POST", authorization=ANN, body=b"[" * 15_000,
            headers={"Content-Type": "application/json"},
        )  # fmt: skip
        assert answer.status == 400, path
