"""An open ensemble is closed by reloads, after trials that name exactly whom the rules refuse."""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import pytest
from kazoo.protocol.states import KazooState

from tests.harness import admin, wire
from tests.harness.ensemble import Ensemble
from tests.harness.errors import codes_in
from tests.harness.servers import Server, free_port, later_states
from tests.harness.waiting import until
from tests.harness.words import complete
from zkd.base.jute.protocol import Err
from zkd.base.sasl import users
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys
from zkd.testing.throwaway import ServerFailed

RunZkd = Callable[..., tuple[int, str]]
PASSWORD = "the password of all"
REFUSED = Err.SESSION_CLOSED_REQUIRE_SASL_AUTH
READ = wire.GET_DATA, wire.watched("/")
OPEN = {"enforce.auth.trial": "", "acl.trial": "", "enforce.auth.enabled": "false"}


@pytest.fixture(scope="module")
def users_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("trials") / "users.yaml"
    names = ("shop", "billing", "root")
    users.write(path, {"clients": {one: users.hashed(one, "clients", PASSWORD) for one in names}})
    return path


@pytest.fixture(scope="module")
def ensemble(users_file: Path) -> Iterator[Ensemble]:
    settings = {"sasl.users": users_file, "superUser": "root", "maxSessionTimeout": 600_000}
    with Ensemble("ZZZ", **settings) as running:
        yield running


@pytest.fixture
def connect(ensemble: Ensemble) -> Iterator[Callable[..., wire.Client]]:
    """Connects from 127.0.0.N, to a member that depends on N, and logs in as `user`."""
    with ExitStack() as stack:

        def make(number: int, user: str = "") -> wire.Client:
            port = ensemble.servers[1 + number % 3].port
            client = wire.Client(port, 60, source=f"127.0.0.{number}", timeout_ms=600_000)
            stack.enter_context(client)
            if user:
                log_in(client, user)
            return client

        yield make


def log_in(client: wire.Client, user: str) -> None:
    challenge = client.call(wire.SASL, wire.buffer(b""))[1]
    login = DigestClient(CLIENTS, user, keys(user, CLIENTS.realm, PASSWORD))
    client.ask(wire.SASL, wire.buffer(login.step(challenge[4:])))


def events(server: Server, name: str) -> list[str]:
    return [line for line in server.log.read_text().splitlines() if f" {name} " in line]


def reload(server: Server, settings: dict[str, object], outcome: str = "reload.done") -> str:
    """Change settings, and return the logged outcome once all processes have the new ones."""
    before = len(events(server, outcome))
    server.configure(settings)
    os.kill(server.pid, signal.SIGHUP)
    (line,) = until(lambda: events(server, outcome)[before:])
    for _ in range(2):  # a process reads the supervisor's message at most one turn later
        complete(server.port, "mntr")
    return line


def reload_all(ensemble: Ensemble, settings: dict[str, object]) -> None:
    for server in ensemble.servers.values():
        reload(server, OPEN | settings)


@pytest.fixture
def named(ensemble: Ensemble, run_zkd: RunZkd) -> Callable[[int], dict[int, str]]:
    """Waits for a number of refused callers. Returns the refusals by the end of their addresses."""
    command = ("sessions", "--callers", "--refused", "--json", "-s", ensemble.servers[1].config)

    def listed(count: int) -> list[dict[str, str]]:
        output = run_zkd(*command)[1]
        known = json.JSONDecoder().raw_decode(output)[0]  # warnings may follow
        return known["callers"] if known["complete"] and len(known["callers"]) == count else []

    def wait(count: int) -> dict[int, str]:
        rows = until(lambda: listed(count), why=lambda: run_zkd(*command)[1])
        return {int(row["address"].rpartition(".")[2]): row["refusal"] for row in rows}

    return wait


def test_the_trial_of_logins_names_those_whom_enforcement_refuses(
    ensemble: Ensemble, connect: Callable[..., wire.Client], named: Callable, run_zkd: RunZkd
) -> None:
    options = {"mechanism": "DIGEST-MD5", "username": "shop", "password": PASSWORD}
    application = ensemble.client(timeout_s=60, sasl_options=options)
    lock = application.Lock("/locks/shop")
    assert lock.acquire()
    session, states = application.client_id, later_states(application)
    idle, proper = connect(2), connect(3, "billing")
    idle.ask(wire.CREATE, wire.create("/held", b"", wire.OPEN, wire.EPHEMERAL))

    def early() -> int:
        client = connect(4)
        if not (err := client.call(*READ)[0]):
            log_in(client, "billing")
        return err

    def digest() -> int:
        client = connect(5)
        client.ask(wire.AUTH, wire.auth("digest", b"reader:secret"))
        return client.call(*READ)[0]

    def cron(number: int, user: str = "") -> int:
        client = connect(number, user)
        err = client.call(*READ)[0]
        client.drop()
        return err

    def work() -> dict[int, int]:
        codes = {2: idle.call(wire.PING)[0], 3: proper.call(*READ)[0], 4: early(), 5: digest()}
        codes |= {6: cron(6), 7: cron(7, "billing")}
        assert application.exists("/")
        return {number: err for number, err in codes.items() if err}

    reload_all(ensemble, {"enforce.auth.trial": "sasl"})
    assert work() == {}
    tried = named(4)
    reload_all(ensemble, {"enforce.auth.enabled": True, "enforce.auth.schemes": "sasl"})
    assert work() == dict.fromkeys(tried, REFUSED)
    assert tried == dict.fromkeys((2, 4, 5, 6), "login")

    waiting = connect(8)
    reload_all(ensemble, {})
    since = ["--since", datetime.now(UTC).isoformat(), "-s", ensemble.servers[1].config]
    assert (waiting.call(*READ)[0], cron(6), digest()) == (0, 0, 0)
    lately = run_zkd("sessions", "--callers", "--refused", "--json", *since)[1]
    known = json.JSONDecoder().raw_decode(lately)[0]  # warnings follow
    assert known["callers"] == []  # they were seen since, but refused only before
    assert (application.client_id, states, application.state) == (session, [], KazooState.CONNECTED)
    assert application.exists(f"/locks/shop/{lock.node}")
    for server in ensemble.servers.values():
        for event in ("trial.began", "trial.ended"):
            assert sum("key=enforce.auth.trial" in line for line in events(server, event)) == 1


def test_the_trial_of_acls_names_those_who_then_get_no_auth(
    ensemble: Ensemble, connect: Callable[..., wire.Client], named: Callable, tmp_path: Path
) -> None:
    root, paths = connect(10, "root"), ("/shop", "/shop/config")
    for path in paths:
        root.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
    read = wire.GET_DATA, wire.watched("/shop/config")
    write = wire.SET_DATA, wire.set_data("/shop/config", b"1", -1)
    create = wire.CREATE, wire.create("/shop/n", b"", wire.OPEN, wire.SEQUENTIAL)
    callers = {
        10: ("root", write),
        11: ("shop", create),
        12: ("billing", read),
        13: ("billing", write),
        14: ("billing", create),
        15: ("", read),
        16: ("", READ),
    }

    def work() -> dict[int, int]:
        codes = {}
        for number, (user, request) in callers.items():
            client = connect(number, user)
            client.ask(wire.SYNC, wire.text("/"))
            codes[number] = client.call(*request)[0]
            client.close()
        return {number: err for number, err in codes.items() if err}

    file = tmp_path / "shop.yaml"
    file.write_text('znodes:\n  /shop: {subtree_acl: "sasl:shop:cdrwa,sasl:billing:r"}\n')
    reload_all(ensemble, {"acl.trial": file})
    assert work() == {}
    tried = named(3)
    for path in paths:
        root.ask(
            wire.SET_ACL, wire.set_acl(path, [(31, "sasl", "shop"), (1, "sasl", "billing")], -1)
        )
    assert work() == dict.fromkeys(tried, Err.NO_AUTH)
    assert tried == {13: "setData /shop/config", 14: "create /shop/n", 15: "getData /shop/config"}

    file.write_text('znodes:\n  /shop: {subtree_acl: "sasl:shop:cdrwa"}\n')
    reload_all(ensemble, {"acl.trial": file})
    assert work().keys() == tried.keys()
    assert named(1) == {12: "getData /shop/config"}
    reload_all(ensemble, {})


def test_a_bad_rule_is_refused_with_its_place(
    ensemble: Ensemble, run_zkd: RunZkd, tmp_path: Path
) -> None:
    server, file = ensemble.servers[1], tmp_path / "bad.yaml"
    file.write_text("znodes:\n  /shop:\n    acls: sasl:shop:r\n")
    line = reload(server, OPEN | {"acl.trial": file}, "reload.refused")
    assert (codes_in(line), f"{file}:3" in line) == (["unknown_key"], True)
    status, output = run_zkd("config", "check", server.config)
    assert (status != 0, f"{file}:3" in output) == (True, True)
    unknown = {"enforce.auth.enabled": True, "enforce.auth.schemes": "ldap"}
    assert "ldap" in reload(server, OPEN | unknown, "reload.refused")
    with wire.Client(server.port) as client:
        assert client.call(*READ)[0] == 0
    reload(server, OPEN)
    with pytest.raises(ServerFailed, match=r"bad\.yaml:3"), Server({"acl.trial": file}):
        pass


def test_the_other_ports_follow_a_reload(users_file: Path) -> None:
    scrape = free_port()
    settings = {
        "sasl.users": users_file,
        "admin.enableServer": True,
        "admin.snapshot.enabled": True,
        "admin.restore.enabled": True,
        "admin.serverPort": free_port(),
        "metrics.exporters": "prometheus",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": scrape,
        "tenant.teamname.paths": "/shop",
    }
    with Server(settings) as server:
        web = admin.port_of(server)

        def shown() -> list[bool] | None:
            try:
                metrics = admin.ask(scrape, "/metrics")
            except OSError:  # the exporter is being replaced
                return None
            if b"znode_count" not in metrics.body:
                return None
            return [
                b"teamname" in metrics.body,
                "teamname" in complete(server.port, "mntr"),
                admin.ask(web, "/commands/environment").status != 401,
            ]

        until(lambda: shown() == [True] * 3, why=lambda: str(shown()))
        with socket.create_connection(("127.0.0.1", web), 60) as slow:
            body = admin.ask(web, "/commands/snapshot", authorization="digest any:body").body
            slow.sendall(
                b"POST /commands/restore HTTP/1.1\r\nHost: 127.0.0.1\r\n"
                b"Authorization: digest any:body\r\n"
                b"Expect: 100-continue\r\nContent-Length: %d\r\n\r\n" % len(body)
            )
            assert b" 100 " in slow.recv(4096)  # the gate has admitted the request
            reload(server, {"sessionRequireClientSASLAuth": True})
            until(lambda: admin.ask(web, "/commands/environment").status == 401)
            slow.sendall(body)
            assert slow.recv(4096).startswith(b"HTTP/1.1 403 ")
        until(lambda: shown() == [False] * 3, why=lambda: str(shown()))
        reload(server, {"sessionRequireClientSASLAuth": False})
        until(lambda: shown() == [True] * 3, why=lambda: str(shown()))
