"""Clients that log in by SASL: who gets in, as whom, and in what order with everything else."""

from __future__ import annotations

import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import (
    AuthFailedError,
    ConnectionClosedError,
    ConnectionLoss,
    NoAuthError,
)
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import make_acl

from tests.harness import apache, kerberos, wire
from tests.harness.kerberos import Realm, environment
from tests.harness.waiting import until
from tests.harness.words import complete
from zkd import testing
from zkd.base.jute.protocol import Err, Op
from zkd.base.sasl import users
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys
from zkd.ops.client import connection
from zkd.ops.client import session as zkclient
from zkd.testing.throwaway import Server, ServerFailed

PASSWORDS = {"ann": "secret of ann", "root": "secret of root", "jörg": "größer"}
DENIED = (AuthFailedError, ConnectionClosedError, ConnectionLoss, KazooTimeoutError)
"""What kazoo makes of a login that is refused."""
Wired = Callable[[Server], wire.Client]


@pytest.fixture(scope="module")
def users_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("sasl") / "users.yaml"
    hashes = {name: users.hashed(name, "clients", text) for name, text in PASSWORDS.items()}
    users.write(path, {"clients": hashes})
    return path


@pytest.fixture(scope="module")
def server(users_file: Path) -> Iterator[Server]:
    with testing.server({"sasl.users": users_file, "superUser": "root"}) as running:
        yield running


@pytest.fixture
def wired() -> Iterator[Wired]:
    """Makes sessions for requests by hand."""
    made: list[wire.Client] = []

    def make(server: Server) -> wire.Client:
        made.append(wire.Client(server.port))
        return made[-1]

    yield make
    for client in made:
        client.drop()


def by_digest(name: str, password: str = "") -> dict[str, str]:
    told = password or PASSWORDS[name]
    return {"mechanism": "DIGEST-MD5", "username": name, "password": told}


def refused(server: Server, **options: Any) -> None:
    """A client that does not get in."""
    client = KazooClient(server.hosts, timeout=5.0, connection_retry={"max_tries": 0}, **options)

    def ask() -> None:
        client.start(timeout=10.0)  # it may return before the login is over
        client.exists("/")

    try:
        with pytest.raises(DENIED):
            ask()
    finally:
        client.stop()
        client.close()


def test_acls_of_those_who_have_logged_in(server: Server) -> None:
    ann = server.client(sasl_options=by_digest("ann"))
    ann.create("/ann", b"", acl=[make_acl("sasl", "ann", all=True)])
    ann.create("/auth", b"", acl=[make_acl("auth", "", all=True)])
    assert ann.get_acls("/auth")[0] == [make_acl("sasl", "ann", all=True)]
    ann.set("/ann", b"mine")
    for other in (server.client(), server.client(sasl_options=by_digest("jörg"))):
        with pytest.raises(NoAuthError):
            other.get("/ann")
        with pytest.raises(NoAuthError):
            other.set("/ann", b"not mine")
    root = server.client(sasl_options=by_digest("root"))
    assert root.get("/ann")[0] == b"mine"


def test_fips_mode_refuses_logins_by_password(users_file: Path) -> None:
    """If it is written down: by default they are possible."""
    with testing.server({"sasl.users": users_file, "fips-mode": "true"}) as strict:
        refused(strict, sasl_options=by_digest("ann"))
        assert strict.client().exists("/") is not None


@pytest.mark.needs("kerberos")
def test_a_wrong_password_and_an_unknown_user_look_the_same(server: Server, wired: Wired) -> None:
    def answers(name: str, password: str) -> list[bytes | None]:
        client = wired(server)
        challenge = client.call(Op.SASL, wire.buffer(b""))[1]
        token = DigestClient(CLIENTS, name, keys(name, CLIENTS.realm, password)).step(challenge[4:])
        client.send(wire.request(9, Op.SASL, wire.buffer(token)))
        return [client.receive(), client.receive()]

    refusal = struct.pack(">iqii", 9, 0, Err.AUTH_FAILED, -1)
    assert answers("ann", "guess") == answers("eve", "guess") == [refusal, None]


@pytest.mark.needs("kerberos")
def test_what_follows_a_login_waits_for_it(server: Server, wired: Wired) -> None:
    """One client sends its answer, a create with the scheme auth and whoAmI in one packet."""
    client = wired(server)
    challenge = client.call(Op.SASL, wire.buffer(b""))[1]
    login = DigestClient(CLIENTS, "ann", keys("ann", CLIENTS.realm, PASSWORDS["ann"]))
    token = login.step(challenge[4:])
    client.send(
        wire.request(7, Op.SASL, wire.buffer(token)),
        wire.request(8, Op.CREATE, wire.create(b"/at-once", b"", [(31, b"auth", b"")], 0)),
        wire.request(9, Op.WHO_AM_I),
    )
    replies = [client.receive() or b"" for _ in range(3)]
    assert [struct.unpack_from(">iqi", reply)[::2] for reply in replies] == [(7, 0), (8, 0), (9, 0)]
    assert login.step(replies[0][20:]) is None  # the server knows the password, too
    assert b"sasl" in replies[2]


def test_a_new_user_gets_in_without_a_restart(server: Server, users_file: Path) -> None:
    refused(server, sasl_options=by_digest("new", "pass"))
    data = users.document(users_file)
    data["clients"]["new"] = users.hashed("new", "clients", "pass")
    users.write(users_file, data)
    assert server.client(sasl_options=by_digest("new", "pass")).exists("/") is not None


@pytest.mark.parametrize(
    "enforced",
    [
        {"sessionRequireClientSASLAuth": True},
        {"enforce.auth.enabled": True, "enforce.auth.schemes": "sasl,digest"},
    ],
    ids=["sasl alone", "a list"],
)
def test_a_server_for_known_clients_only(
    users_file: Path, enforced: dict[str, object], wired: Wired
) -> None:
    """-124 to whatever comes without a login, and to a login that fails."""
    settings = {"sasl.users": users_file, "allowSaslFailedClients": True, **enforced}
    with testing.server(settings) as server:
        for op in (Op.GET_DATA, Op.PING, Op.CREATE):
            stranger = wired(server)
            stranger.send(wire.request(5, op, wire.watched(b"/")), wire.request(6, Op.PING))
            refusal = struct.pack(">iqi", 5, 0, Err.SESSION_CLOSED_REQUIRE_SASL_AUTH)
            assert [stranger.receive(), stranger.receive()] == [refusal, None]
        ann = server.client(sasl_options=by_digest("ann"))
        ann.create("/ann", b"here")
        liar = wired(server)
        liar.call(Op.SASL, wire.buffer(b""))
        assert liar.call(Op.SASL, wire.buffer(b"x=y"))[0] == Err.SESSION_CLOSED_REQUIRE_SASL_AUTH
        digest = wired(server)
        digest.send(
            wire.request(-4, Op.AUTH, wire.auth(b"digest", b"u:p")),
            wire.request(1, Op.GET_DATA, wire.watched(b"/ann")),
        )
        assert digest.receive() == struct.pack(">iqi", -4, 0, 0)
        (err,) = struct.unpack_from(">i", digest.receive() or b"", 12)
        assert err == (0 if "enforce.auth.schemes" in enforced else -124)


def test_clients_that_fail_may_be_kept(users_file: Path, wired: Wired) -> None:
    settings = {"sasl.users": users_file, "allowSaslFailedClients": True}
    with testing.server(settings) as server:
        client = wired(server)
        client.call(Op.SASL, wire.buffer(b""))
        assert client.call(Op.SASL, wire.buffer(b"x=y")) == (0, wire.int_(-1))
        err, body = client.call(Op.WHO_AM_I)
        assert err == 0
        assert b"sasl" not in body


def test_a_client_of_another_ensemble_finds_its_own(wired: Wired) -> None:
    with testing.server({"ensembleAuthName": "blue"}) as blue:
        client = wired(blue)
        assert client.call(Op.AUTH, wire.auth(b"ensemble", b"blue"))[0] == 0
        lost = wired(blue)
        lost.send(wire.request(-4, Op.AUTH, wire.auth(b"ensemble", b"red")))
        assert lost.receive() is None
        told = complete(blue.port, "mntr")
        for what, count in (("success", 1), ("fail", 1), ("skip", 0)):
            assert f"zk_ensemble_auth_{what}\t{count}\n" in told


# -- Kerberos ----------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def realm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Realm]:
    with kerberos.realm(tmp_path_factory.mktemp("realm")) as running, environment(running.environ):
        yield running


@pytest.mark.needs("kerberos")
def test_kerberos(realm: Realm, users_file: Path, wired: Wired) -> None:
    """By a ticket, and on the same port by a password."""
    settings = {
        "sasl.keytab": realm.keytab("zookeeper/localhost"),
        "sasl.principal": "zookeeper/localhost",
        "sasl.users": users_file,
        "kerberos.removeRealmFromPrincipal": True,
    }
    with testing.server(settings) as server:
        keytab = str(realm.keytab("bob"))
        with environment({"KRB5_CLIENT_KTNAME": keytab}):
            bob = KazooClient(f"localhost:{server.port}", sasl_options={"mechanism": "GSSAPI"})
            bob.start(timeout=30.0)
            bob.exists("/")  # the login is over
        bob.create("/bob", b"", acl=[make_acl("sasl", "bob", all=True)])
        with pytest.raises(NoAuthError):
            server.client(sasl_options=by_digest("ann")).get("/bob")
        bob.stop()
        bob.close()
        rubbish = wired(server)
        assert rubbish.call(Op.SASL, wire.buffer(b"`rubbish"))[0] == Err.AUTH_FAILED


@pytest.mark.needs("kerberos")
def test_the_shell(realm: Realm, users_file: Path) -> None:
    settings = {"sasl.keytab": realm.keytab("zookeeper/localhost"), "sasl.users": users_file}
    with testing.server({**settings, "sessionRequireClientSASLAuth": True}) as server:

        def whoami(login: str) -> str:
            command = [sys.executable, "-m", "zkd", "shell", "-s", f"localhost:{server.port}"]
            done = subprocess.run([*command, "-a", login, "whoami"], capture_output=True, text=True)
            assert (done.returncode == 0) == ("sasl: " in done.stdout)
            return done.stdout + done.stderr

        assert "sasl: ann" in whoami(f"sasl:ann:{PASSWORDS['ann']}")
        assert "AuthFailed" in whoami("sasl:ann:guess")
        eve = {"KRB5_CLIENT_KTNAME": str(realm.keytab("eve"))}
        with environment(eve | {"KRB5CCNAME": f"FILE:{realm.folder}/tickets of eve"}):
            assert f"sasl: eve@{kerberos.REALM}" in whoami("sasl:")


def test_commands_name_a_failed_login_also_after_the_connection_has_ended(users_file: Path) -> None:
    with testing.server({"sasl.users": users_file, "sessionRequireClientSASLAuth": True}) as server:
        client = zkclient.Client(server.hosts, auth=[("sasl", "ann:guess")])
        client.start()
        try:
            until(lambda: client.trouble and client.state == connection.AUTH_FAILED)
            until(lambda: "zkd client" not in [one.name for one in threading.enumerate()])
            assert client.wait_connected(0)
            with pytest.raises(zkclient.ZkError) as raised:
                client.who_am_i()
            assert (raised.value.code, client.state) == (-115, "AUTH_FAILED")
        finally:
            client.close()


@pytest.mark.needs("kerberos", "apache")
@pytest.mark.parametrize("mechanism", ["DIGEST-MD5", "GSSAPI"])
def test_the_java_client(realm: Realm, users_file: Path, tmp_path: Path, mechanism: str) -> None:
    """zkCli, which reads its login from a JAAS file; the server its own from another."""
    if mechanism == "GSSAPI":
        module = (
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
            'useTicketCache=false keyTab="{}" principal="{}";'
        )
        here = module.format(realm.keytab("zookeeper/localhost"), "zookeeper/localhost")
        there = module.format(realm.keytab("ann"), "ann")
        name = f"ann@{kerberos.REALM}"
    else:
        module = "org.apache.zookeeper.server.auth.DigestLoginModule required "
        here, there = f'{module} user_ann="pass";', f'{module} username="ann" password="pass";'
        name = "ann"
    (tmp_path / "server.conf").write_text(f"Server {{ {here} }};")
    (tmp_path / "client.conf").write_text(f"Client {{ {there} }};")
    settings = {"java.security.auth.login.config": tmp_path / "server.conf"}
    with testing.server({**settings, "sessionRequireClientSASLAuth": True}) as server:
        java = ["java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"]
        java += [f"-Djava.security.auth.login.config={tmp_path / 'client.conf'}"]
        java += [f"-Djava.security.krb5.conf={realm.config}", "-cp", apache.classpath()]
        shell = [*java, apache.SHELL_CLASS, "-server", f"localhost:{server.port}"]
        script = f"create /mine x sasl:{name}:cdrwa\nget /mine\nwhoami\nquit\n"
        done = subprocess.run(shell, input=script, capture_output=True, text=True, timeout=60)
        assert f"sasl: {name}" in done.stdout, done.stdout + done.stderr
        assert "Created /mine" in done.stdout + done.stderr


@pytest.mark.needs("kerberos")
def test_a_key_table_that_is_not_there_stops_the_start(realm: Realm) -> None:
    with pytest.raises(ServerFailed, match=r"(?s)/missing.*sasl\.keytab.*code: plugin_unusable"):
        testing.server({"sasl.keytab": realm.folder / "missing"}).__enter__()
