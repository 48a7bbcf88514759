"""The life of a login on the client port: end, renewal, recheck, groups and a hanging back end."""

from __future__ import annotations

import json
import struct
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, InvalidACLError, NoAuthError
from kazoo.security import ACL, Id

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.plugins import PluginFolder
from tests.harness.waiting import until
from zkd import testing
from zkd.base.jute.protocol import Err

PLUGIN = """
    import asyncio, json, pathlib, time
    from zkd.plugins.api import AuthFailed, AuthProvider, Expired, Login, hookimpl

    class Ticket(AuthProvider):
        "A ticket names a file, which is the directory's entry of the user."
        scheme = "ticket"

        def authenticate(self, data, origin):
            ticket = json.loads(data)
            while self.hangs(ticket):
                time.sleep(0.02)
            return self.look_up(ticket, "r" if origin.is_retry else ".")

        async def recheck(self, login):
            while self.hangs(login.state):
                await asyncio.sleep(0.02)
            return self.look_up(login.state)

        def hangs(self, ticket):
            return pathlib.Path(ticket["file"]).read_text() == "hang"

        def look_up(self, ticket, mark="."):
            names = ticket["names"] or pathlib.Path(ticket["file"]).read_text()
            if not names:
                raise AuthFailed("no such user")
            if names == "locked":
                with open(ticket["file"] + ".asked", "a") as asked:
                    asked.write(mark)
                raise Expired("the account is locked", retry_s=0.05)
            identities = [("ticket", name) for name in names.split()]
            return Login(identities, ticket["ends"], ticket["recheck_s"], ticket)

        def is_valid(self, acl_id):
            return True

        def is_group(self, identity_id):
            return identity_id.startswith("@")

    @hookimpl
    def zkd_auth_providers(config):
        return [Ticket()]
"""
SETTINGS = {"frontends": 1, "auth.timeout": "30s", "authProvider.1": "plugin:ticket"}
SHORT_S = 3
"""The life of a ticket that must be valid when it arrives, also on a machine that stalls."""
OPS = ((31, "ticket", "@ops"),)
KAZOO_OPS = [ACL(31, Id("ticket", "@ops"))]


class User:
    """An entry of the directory, and the tickets that refer to it."""

    def __init__(self, folder: Path) -> None:
        self.file = folder / "entry"
        self.set("ann @ops")

    def set(self, text: str) -> None:
        new = self.file.with_suffix(".new")
        new.write_text(text)
        new.replace(self.file)

    def ticket(
        self, lasts_s: float | None = None, recheck_s: float | None = None, names: str = ""
    ) -> str:
        ends = None if lasts_s is None else time.time() + lasts_s
        fields = {"file": str(self.file), "ends": ends, "recheck_s": recheck_s, "names": names}
        return json.dumps(fields)


@pytest.fixture
def ann(tmp_path: Path) -> User:
    return User(tmp_path)


@pytest.fixture
def path() -> str:
    return f"/{uuid.uuid4().hex}"


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    folder = tmp_path_factory.mktemp("site")
    PluginFolder(folder).add("auth.ticket", PLUGIN)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder))
        yield


@pytest.fixture(scope="module")
def server(installed: None) -> Iterator[testing.Server]:
    tenant = {"tenant.slow.identities": "ticket:@slow", "tenant.slow.requests": 1}
    with testing.server(SETTINGS | tenant) as started:
        yield started


@pytest.fixture(scope="module")
def impatient(installed: None) -> Iterator[testing.Server]:
    """The server for a back end that hangs."""
    with testing.server(SETTINGS | {"auth.timeout": "2s"}) as started:
        yield started


@pytest.fixture(scope="module")
def strict(installed: None) -> Iterator[testing.Server]:
    enforce = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "ticket"}
    with testing.server(SETTINGS | enforce | {"audit.enable": "true"}) as started:
        yield started


def auth(ticket: str) -> bytes:
    return wire.auth("ticket", ticket.encode())


def logged_in(server: testing.Server, *tickets: str) -> wire.Client:
    client = wire.Client(server.port)
    for ticket in tickets:
        client.ask(wire.AUTH, auth(ticket))
    return client


def read(client: wire.Client, path: str) -> int:
    return client.call(wire.GET_DATA, wire.watched(path))[0]


def logged(server: testing.Server, event: str, client: wire.Client) -> bool:
    lines = server.log.read_text().splitlines()
    return any(event in line and hex(client.session.session) in line for line in lines)


def may_read(client: KazooClient, path: str) -> bool | None:
    """Whether the client may read the znode; None if the connection was lost."""
    try:
        client.get(path)
    except NoAuthError:
        return False
    except ConnectionLoss:
        return None
    return True


def test_the_end_closes_the_connection_and_keeps_the_session(
    server: testing.Server, ann: User, path: str
) -> None:
    client = server.client()
    client.create(path, acl=KAZOO_OPS, ephemeral=True)
    session = client.client_id
    client.add_auth("ticket", ann.ticket(SHORT_S))
    until(lambda: may_read(client, path) is False)
    client.add_auth("ticket", ann.ticket(3600))
    assert may_read(client, path)
    assert client.client_id == session
    until(lambda: "login.ended" in server.log.read_text())


def test_a_renewal_keeps_watches_and_replaces_groups(
    server: testing.Server, ann: User, path: str
) -> None:
    with logged_in(server, ann.ticket(SHORT_S), ann.ticket(3600, names="ann @dev")) as client:
        client.ask(wire.CREATE, wire.create(path, b"", OPS, 0))
        assert read(client, path) == Err.NO_AUTH
        assert client.call(wire.SET_DATA, wire.set_data(path, b"", -1))[0] == Err.NO_AUTH
        client.call(wire.EXISTS, wire.watched(f"{path}-new", 1))
        client.ask(wire.AUTH, auth(ann.ticket(7200, names="ann")))
        with logged_in(server, ann.ticket(SHORT_S)) as witness:
            assert witness.receive() is None
        client.ask(wire.CREATE, wire.create(f"{path}-new", b"", wire.OPEN, 0))
        assert client.events == [(1, f"{path}-new")]


def test_a_recheck_changes_groups_and_revokes(server: testing.Server, ann: User, path: str) -> None:
    with logged_in(server, ann.ticket(recheck_s=0.1)) as client:
        client.ask(wire.CREATE, wire.create(path, b"", OPS, 0))
        assert [read(client, path) for _ in range(5)] == [0] * 5
        client.ask(wire.GET_DATA, wire.watched(path, 1))
        ann.set("ann")
        until(lambda: read(client, path) == Err.NO_AUTH)
        assert client.call(wire.SET_DATA, wire.set_data(path, b"", -1))[0] == Err.NO_AUTH
        with logged_in(server, ann.ticket(names="bob @ops")) as bob:
            bob.ask(wire.SET_DATA, wire.set_data(path, b"x", -1))
        ann.set("ann @ops")
        until(lambda: read(client, path) == 0)
        assert client.events == []
        ann.set("")
        assert client.receive() is None
        until(lambda: logged(server, "login.revoked", client))


def test_a_recheck_cannot_change_the_user(server: testing.Server, ann: User) -> None:
    with logged_in(server, ann.ticket(recheck_s=0.1)) as client:
        ann.set("bob @ops")
        assert client.receive() is None


def test_a_hanging_recheck_keeps_the_login_until_its_end(
    impatient: testing.Server, ann: User, path: str
) -> None:
    began = time.monotonic()
    with logged_in(impatient, ann.ticket(5, recheck_s=0.1)) as client:
        ann.set("hang")
        client.ask(wire.CREATE, wire.create(path, b"", OPS, 0))
        until(lambda: "auth.unavailable" in impatient.log.read_text())
        assert client.receive() is None
        assert time.monotonic() - began > 4.99
        until(lambda: logged(impatient, "login.ended", client))


def test_a_hanging_back_end_is_not_a_wrong_password(impatient: testing.Server, ann: User) -> None:
    failures = impatient.log.read_text().count("auth.failed")
    ann.set("hang")
    clients = [wire.Client(impatient.port) for _ in range(40)]
    for client in clients:
        client.begin(wire.AUTH, auth(ann.ticket()))
    assert clients[-1].call(wire.PING)[0] == 0
    for client in clients:
        with client:
            assert client.receive() is None
    ann.set("ann")
    logged_in(impatient, ann.ticket()).close()
    assert impatient.log.read_text().count("auth.failed") == failures


def test_requests_that_wait_for_a_group_s_rate_end_with_the_login(
    server: testing.Server, ann: User, path: str
) -> None:
    with logged_in(server, ann.ticket(SHORT_S, names="ann @slow")) as client:
        for n in range(100):
            client.begin(wire.CREATE, wire.create(f"{path}-{n}", b"", wire.OPEN, 0))
        client.wait_closed()
    created = [name for name in server.client().get_children("/") if path[1:] in name]
    assert 0 < len(created) < 10


def test_auth_in_an_acl_copies_no_group(server: testing.Server, ann: User, path: str) -> None:
    creator = [ACL(31, Id("auth", ""))]
    client = server.client()
    client.add_auth("ticket", ann.ticket(names="@all"))
    with pytest.raises(InvalidACLError):
        client.create(path, acl=creator)
    client.add_auth("ticket", ann.ticket())
    client.create(path, acl=creator)
    assert client.get_acls(path)[0] == [ACL(31, Id("ticket", "ann"))]


def test_the_logins_of_a_connection_are_limited(server: testing.Server, ann: User) -> None:
    renewals = [ann.ticket(3600 + n, names="u0") for n in range(40)]
    others = [ann.ticket(names=f"u{n}") for n in range(1, 32)]
    with logged_in(server, *renewals, *others) as client:
        client.begin(wire.AUTH, auth(ann.ticket()))
        assert client.receive() is None
        until(lambda: logged(server, "auth.too_many", client))


def test_expired_credentials_give_no_access_where_a_login_is_required(
    strict: testing.Server, ann: User, path: str
) -> None:
    client = strict.client(auth_data=[("ticket", ann.ticket(-1))])
    with pytest.raises(NoAuthError):
        client.create(path)
    assert may_read(client, "/") is False
    client.add_auth("ticket", ann.ticket(3600))
    client.create(path, ephemeral=True)
    with logged_in(strict, ann.ticket(-1)) as expired:
        until(lambda: "auth.expired" in strict.log.read_text())
        audit = strict.data_dir / "zookeeper_audit.log"
        until(lambda: "operation=authenticate" in audit.read_text())
        assert expired.call(wire.PING)[0] == expired.call(wire.CLOSE_SESSION)[0] == 0


@pytest.mark.parametrize("which", ["server", "strict"])
def test_credentials_that_become_valid_give_their_rights(
    request: pytest.FixtureRequest, which: str, ann: User, path: str
) -> None:
    started = request.getfixturevalue(which)
    started.client(auth_data=[("ticket", ann.ticket(names="bob"))]).create(path, acl=KAZOO_OPS)
    ann.set("locked")
    client = started.client(auth_data=[("ticket", ann.ticket())])
    session = client.client_id
    until(lambda: len(ann.file.with_suffix(".asked").read_text()) > 3)
    assert ann.file.with_suffix(".asked").read_text().startswith(".rrr")
    assert may_read(client, path) is False
    ann.set("ann @ops")
    until(lambda: may_read(client, path))
    assert client.client_id == session


def test_retries_end_with_the_connection(server: testing.Server, ann: User, tmp_path: Path) -> None:
    (tmp_path / "bob").mkdir()
    bob = User(tmp_path / "bob")

    def asked(user: User) -> int:
        return len(user.file.with_suffix(".asked").read_text())

    for user in (ann, bob):
        user.set("locked")
    with logged_in(server, bob.ticket()):
        with logged_in(server, ann.ticket()) as leaving:
            leaving.call(wire.CLOSE_SESSION)
        then = asked(ann), asked(bob)
        until(lambda: asked(bob) > then[1] + 10)
    assert asked(ann) <= then[0] + 2


def test_a_client_whose_watches_were_refused_has_to_reconnect(
    strict: testing.Server, ann: User
) -> None:
    with wire.Client(strict.port) as client:
        client.send(
            wire.request(wire.AUTH_XID, wire.AUTH, auth(ann.ticket(-1))),
            wire.request(1, wire.SET_WATCHES, wire.set_watches(0, [["/"], [], []])),
            wire.request(2, wire.EXISTS, wire.watched("/")),
            wire.request(wire.AUTH_XID, wire.AUTH, auth(ann.ticket(3600))),
        )
        errors = [struct.unpack_from(">iqi", one)[2] for one in iter(client.receive, None)]
        assert errors == [0, Err.NO_AUTH, Err.NO_AUTH, 0]


def test_kazoo_outlasts_a_hang(impatient: testing.Server, ann: User, path: str) -> None:
    client = impatient.client()
    client.create(path, acl=KAZOO_OPS, ephemeral=True)
    ann.set("hang")
    with pytest.raises(ConnectionLoss):
        client.add_auth("ticket", ann.ticket())
    timer = threading.Timer(2.5, ann.set, ["ann @ops"])
    timer.start()
    until(lambda: may_read(client, path))
    timer.join()


@pytest.mark.suite("ensembles")
def test_logins_on_a_follower_through_an_election(installed: None, ann: User, path: str) -> None:
    with Ensemble(**SETTINGS, **{"election.wait": "10s"}) as ensemble:
        leader = ensemble.leader()
        follower = ensemble.servers[min(set(ensemble.servers) - {leader})]
        with logged_in(follower, ann.ticket(recheck_s=0.1)) as client:

            def write() -> int:
                return client.call(wire.SET_DATA, wire.set_data(path, b"", -1))[0]

            client.ask(wire.CREATE, wire.create(path, b"", OPS, 0))
            client.ask(wire.CREATE, wire.create(f"{path}/own", b"", ((31, "auth", ""),), 0))
            acl = client.call(wire.GET_ACL, wire.text(f"{path}/own"))[1]
            assert acl.startswith(wire.acls([(31, "ticket", "ann")]))
            assert write() == 0
            ensemble.kill(leader)
            ann.set("ann")
            until(lambda: read(client, path) == Err.NO_AUTH)
            assert write() == Err.NO_AUTH
            ann.set("ann @ops")
            until(lambda: write() == 0)

        # Without a quorum, a write waits in the front-end until its login has ended.
        (other,) = {sid for sid, one in ensemble.servers.items() if one is not follower} - {leader}
        with logged_in(follower, ann.ticket(3)) as client:
            ensemble.kill(other)
            until(lambda: not {"leader", "follower"} & set(ensemble.modes().values()))
            client.begin(wire.CREATE, wire.create(f"{path}-late", b"", wire.OPEN, 0))
            client.wait_closed()
            until(lambda: logged(follower, "login.ended", client))
        ensemble.start(leader, other)
        ensemble.all_serve()
        assert ensemble.client().exists(f"{path}-late") is None
