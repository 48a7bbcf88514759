"""The admin server of running servers: commands as Apache ZooKeeper has them, health, who may."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.security import make_acl, make_digest_acl

from tests.harness import admin, apache, words
from tests.harness.admin import (
    COMMANDS,
    MONITORED,
    ON,
    RECORDED,
    alike,
    all_answers,
    ask_all,
    port_of,
)
from tests.harness.certificates import Authority
from tests.harness.process_tree import still
from tests.harness.servers import free_port, write_config
from tests.harness.waiting import until
from tests.harness.words import complete
from zkd.server.admin.web.commands import BY_NAME
from zkd.server.admin.web.server import OF_ONE_ADDRESS_MAX
from zkd.testing import ensemble, server
from zkd.testing.throwaway import Server

Recorded = dict[str, dict[str, Any]]
SAME = """voting_view watch_summary zabstate leader nonsense ruok is_read_only observers
    get_trace_mask set_trace_mask?traceMask=x""".split()  # noqa: SIM905
"""What they answer standalone does not hang on the machine."""


@pytest.fixture(scope="module")
def alone() -> Iterator[tuple[Server, int]]:
    with server(MONITORED, frontends=2) as one:
        yield one, port_of(one)


@pytest.fixture(scope="module")
def recorded() -> Recorded:
    found: Recorded = json.loads(RECORDED.read_text())
    return found


def without(answer: Any, *names: str) -> Any:
    return {name: value for name, value in answer.items() if name not in names}


def test_alone_it_answers_as_apache_zookeeper(
    alone: tuple[Server, int], recorded: Recorded
) -> None:
    """Names and types of all fields; values where they do not hang on the machine."""
    found = all_answers(alone[1], alone[0].port)
    expected = recorded["standalone"]
    for name in COMMANDS:
        mine, its = found[name], expected[name]
        if name == "initial_configuration":  # a throwaway server has no file
            mine, its = without(mine, name), without(its, name)
        assert alike(mine, its), name
    for name in SAME:
        assert found[name] == expected[name], name


def test_in_an_ensemble_it_answers_as_apache_zookeeper(recorded: Recorded) -> None:
    with ensemble(2, observers=1, settings=MONITORED) as three:
        for member in three.members.values():
            role = until(member.mode)
            found, expected = all_answers(port_of(member), member.port), recorded[role]
            for name in COMMANDS:
                if name == "initial_configuration":
                    continue
                assert alike(found[name], expected[name]), (role, name)
            assert found["leader"]["is_leader"] == (role == "leader")
            assert found["voting_view"]["current_config"].keys() == {"1", "2"}
            assert found["zabstate"]["voting"] == (role != "observer")
            assert found["zabstate"]["zabstate"] == "broadcast"
        ports = [port_of(one) for one in three.members.values()]
        until(lambda: all(ask_all(port, "/readyz").status == 200 for port in ports))
        one, two, _ = three.members.values()
        two.stop()
        looking = "its state is looking"
        until(lambda: looking in ask_all(port_of(one), "/readyz").json["checks"]["quorum"])
        assert ask_all(port_of(one), "/readyz").status == 503
        assert ask_all(port_of(one), "/livez").status == 200
        assert "not currently serving" in ask_all(port_of(one), "/commands/ruok").json["error"]
        assert ask_all(port_of(one), "/commands/zabstate").json["zabstate"] == "election"
        assert ask_all(port_of(one), "/commands/monitor").json["server_state"] == "looking"


@pytest.mark.suite("compatibility")
@pytest.mark.needs("apache")
def test_the_commands_of_debians_apache_zookeeper_are_all_here(
    alone: tuple[Server, int], tmp_path: Path
) -> None:
    """3.8.0 lists its commands itself; what it answers has the fields that zkd answers."""
    port = free_port()
    settings = {"admin.enableServer": "true", "admin.serverPort": str(port)}
    flags = ("-Dzookeeper.admin.enableServer=true", f"-Dzookeeper.admin.serverPort={port}")
    with apache.start(tmp_path, settings=settings, jvm_flags=flags) as other:
        index = ask_all(port, "/commands").body.decode()
        mine = ask_all(alone[1], "/commands").body.decode()
        assert set(index.split()) <= set(mine.split())
        found, expected = all_answers(alone[1], alone[0].port), all_answers(port, other.port)
    for name in ("connections", "stats", "dump", "watches", "watches_by_path", "voting_view"):
        assert alike(found[name], expected[name]), name


def test_aliases_answer_with_the_first_name(alone: tuple[Server, int]) -> None:
    for name, command in BY_NAME.items():
        if not command.special and command.names[0] != "set_trace_mask":
            answer = ask_all(alone[1], f"/commands/{name}").json
            assert (answer["command"], answer["error"]) in (
                (command.names[0], None),
                ("leader", "server is not initialized"),
            )


def test_monitor_has_the_numbers_of_mntr(alone: tuple[Server, int]) -> None:
    lines = complete(alone[0].port, "mntr").splitlines()
    names = {line.partition("\t")[0].removeprefix("zk_") for line in lines}
    assert names <= ask_all(alone[1], "/commands/monitor").json.keys()


def test_resets_reach_all_front_ends(alone: tuple[Server, int]) -> None:
    clients = [alone[0].client() for _ in range(4)]
    for client in clients:
        client.get("/")
    ask_all(alone[1], "/commands/stat_reset")
    ask_all(alone[1], "/commands/connection_stat_reset")
    answer = ask_all(alone[1], "/commands/connections").json
    assert len(answer["connections"]) >= 4
    assert max(one["packets_received"] for one in answer["connections"]) < 3


def test_no_secret_is_told(tmp_path: Path) -> None:
    config = tmp_path / "zoo.cfg"
    digest = "super:c2VjcmV0"
    settings = {**MONITORED, "ssl.keyStore.password": "s3cret",
                "DigestAuthenticationProvider.superDigest": digest}  # fmt: skip
    write_config(config, settings)
    with server(settings) as one:
        port = port_of(one)
        properties = ask_all(port, "/commands/system_properties").json
        assert properties["zookeeper.ssl.keyStore.password"] == "***"
        for name in COMMANDS:
            text = ask_all(port, f"/commands/{name}").body.decode()
            assert "s3cret" not in text
            assert digest not in text


def test_shedding_needs_all_permissions_on_the_root(alone: tuple[Server, int]) -> None:
    one, port = alone
    path, body = "/commands/shed_connections", b'{"percentage": 100}'
    root = "digest root:secret"

    def shed(authorization: str | None, body: bytes | None = body, **more: Any) -> Any:
        return ask_all(port, path, method="POST", authorization=authorization, body=body, **more)

    client = one.client()
    client.add_auth("digest", "root:secret")
    try:
        assert shed(None).status == 401
        assert shed("unknown root:secret").status == 401
        client.set_acls("/", [make_digest_acl("root", "secret", all=True)])
        assert shed("digest root:wrong").status == 403
        assert shed("digest root:secret and more").status == 403
        assert shed("ip").json == {"command": "shed_connections", "error": "Not authorized"}
        client.set_acls(
            "/",
            [
                make_digest_acl("root", "secret", all=True),
                make_acl("ip", "127.0.0.1", read=True, write=True, create=True, delete=True),
            ],
        )
        assert shed("ip").status == 403, "ADMIN is missing"
        assert shed(root, b"").status == 400
        assert shed(root, b'{"percentage": 101}').status == 400
        assert shed(root, b"{").status == 400
        assert shed(root, b"[" * 50_000).status == 400
        assert ask_all(port, path).status == 405
        until(lambda: client.connected)
        answer = shed(root)
        assert answer.status == 200
        assert answer.json["percentage_requested"] == 100
        assert answer.json["connections_shed"] >= 1
    finally:
        client.retry(client.set_acls, "/", [make_acl("world", "anyone", all=True)])


REBOUND = {"Host": "other.example:8080"}
IMAGE = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "image"}


def test_a_page_whose_name_means_this_server_learns_states_alone(alone: tuple[Server, int]) -> None:
    """DNS rebinding: to the browser both are one site, so the page may send and read anything."""
    port, root = alone[1], "digest root:secret"
    for path in ("stats", "dump", "configuration", "snapshot", "stat_reset", "nothing"):
        answer = ask_all(port, f"/commands/{path}", authorization=root, headers=REBOUND)
        assert answer.status == 421, path
        assert "admin.hosts" in answer.json["error"]
    assert ask_all(port, "/changes", headers=REBOUND).status == 421
    with socket.create_connection(("127.0.0.1", port), 10) as restore:
        restore.sendall(
            b"POST /commands/restore HTTP/1.1\r\nHost: other.example\r\n"
            b"Content-Length: 99999999\r\nExpect: 100-continue\r\n\r\n"
        )
        assert b" 421 " in restore.recv(65536), "at once, as long as the body may be"
    for path in ("/livez", "/readyz", "/commands", "/commands/ruok", "/commands/monitor"):
        assert ask_all(port, path, headers=REBOUND).status == 200, path


def test_pages_of_other_sites_change_nothing(alone: tuple[Server, int]) -> None:
    """A GET by a program does: Apache ZooKeeper's commands are asked so. So does a POST."""
    port = alone[1]

    def mask() -> int:
        found: int = ask_all(port, "/commands/get_trace_mask").json["tracemask"]
        return found

    before = mask()
    for path in ("set_trace_mask?traceMask=7", "stmk?traceMask=7", "set%5Ftrace_mask?traceMask=7"):
        for method in ("GET", "HEAD", "POST"):
            answer = ask_all(port, f"/commands/{path}", method=method, headers=IMAGE)
            assert answer.status == 403, (method, path)
    assert mask() == before
    for number, method in enumerate(("GET", "POST"), start=8):
        ask_all(port, f"/commands/stmk?traceMask={number}", method=method)
        assert mask() == number
    ask_all(port, f"/commands/stmk?traceMask={before}")


def forwarded(one: Server, port: int) -> int:
    """The status for somebody who says by a header that he has the address of the root's ACL."""
    client = one.client()
    acls = [make_acl("ip", "10.1.2.3", all=True), make_acl("world", "anyone", admin=True)]
    client.set_acls("/", acls)
    path, told = "/commands/shed_connections", {"X-Forwarded-For": "10.1.2.3"}
    answer = ask_all(
        port, path, method="POST", authorization="ip", body=b'{"percentage": 0}', headers=told
    )
    client.set_acls("/", [make_acl("world", "anyone", all=True)])
    return answer.status


def test_an_address_from_a_header_counts_only_behind_a_trusted_proxy(
    alone: tuple[Server, int],
) -> None:
    """A stranger cannot write himself into an ip ACL."""
    assert forwarded(*alone) == 403
    with server(ON | {"trusted.proxies": "127.0.0.1/32", "admin.reading.auth": "true"}) as one:
        port = port_of(one)
        assert forwarded(one, port) == 200
        reading_needs_a_name_too(one, port)


def reading_needs_a_name_too(one: Server, port: int) -> None:
    """With admin.reading.auth."""
    assert ask_all(port, "/commands/stats").status == 401
    assert ask_all(port, "/commands/stats", authorization="digest a:b").status == 403
    client = one.client()
    client.add_auth("digest", "a:b")
    client.set_acls("/", [make_digest_acl("a", "b", all=True)])
    assert ask_all(port, "/commands/stats", authorization="digest a:b").status == 200
    assert ask_all(port, "/commands/stats", authorization="digest a:c").status == 403
    assert ask_all(port, "/readyz").status == 200


def test_a_silent_process_is_told_with_its_name(alone: tuple[Server, int]) -> None:
    one, port = alone

    def told(path: str) -> Any:
        return admin.ask(port, path).json

    with still(one, "storage"):
        ready = admin.ask(port, "/readyz")
        assert ready.status == 503
        assert "storage" in ready.json["checks"]["processes"]
        assert ask_all(port, "/readyz?exclude=processes").status == 200
        until(lambda: told("/livez") == {"alive": True, "silent": ["storage"]})
        until(lambda: told("/commands/dirs").get("missing_processes") == ["storage"])
    until(lambda: ask_all(port, "/readyz").status == 200)


def test_who_waits_for_the_client_port_can_ask_the_admin_server() -> None:
    """At once: it listens before the first client is answered, and while its process restarts."""
    port = free_port()
    one = Server(ON | {"admin.serverPort": port})
    try:
        with one.beginning():
            until(lambda: "Mode: " in words.four_letters(one.port, "srvr"))
            assert admin.ask(port, "/commands/ruok").json["error"] is None
        one.kill("admin")
        assert admin.ask(port, "/commands/ruok").json["error"] is None
    finally:
        one.close()


def test_a_taken_port_is_a_warning_and_taken_up_when_it_is_free() -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        with server(ON | {"admin.serverPort": port}) as one:
            assert one.client().exists("/")
            until(lambda: "web.port_taken" in one.log.read_text())
            other.close()
            assert port_of(one) == port
            assert one.log.read_text().count("web.port_taken") == 1


def test_strange_requests_harm_nobody(alone: tuple[Server, int]) -> None:
    port = alone[1]
    for data in (b"\x16\x03\x01\x00", b"GET / HTTP/9\r\n\r\n", b"A" * 100_000, b"\r\n" * 50,
                 b"POST /commands/shed HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n",
                 b"GET /commands/%ff%00 HTTP/1.1\r\n\r\n"):  # fmt: skip
        with socket.create_connection(("127.0.0.1", port), 10) as one:
            with contextlib.suppress(OSError):  # the server has reset the connection already
                one.sendall(data)
                one.shutdown(socket.SHUT_WR)
            while True:
                try:
                    if not one.recv(65536):
                        break
                except ConnectionResetError:
                    break
    answer = ask_all(port, "/commands/..%2f..%2fetc%2fpasswd")
    assert answer.json["error"].startswith("Unknown command")
    assert ask_all(port, "/nothing").status == 404
    assert ask_all(port, "/commands/ruok", method="POST").status == 405
    assert ask_all(port, "/readyz", method="HEAD").status == 200
    assert ask_all(port, "/livez").status == 200


def test_only_open_connections_count(alone: tuple[Server, int]) -> None:
    """Who holds many shuts out those who come from the same address, as long as he holds them."""
    port = alone[1]
    for _ in range(OF_ONE_ADDRESS_MAX + 10):
        with socket.create_connection(("127.0.0.1", port), 10) as one:
            one.sendall(b"GET /commands HTTP/1.0\r\n\r\n")
            while one.recv(65536):
                pass
    held = [socket.create_connection(("127.0.0.1", port), 10) for _ in range(OF_ONE_ADDRESS_MAX)]
    try:
        until(lambda: refused(port))
        with socket.create_connection(("127.0.0.1", port), 10, ("127.0.0.2", 0)) as other:
            other.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            assert b" 200 " in other.recv(65536)
    finally:
        for one in held:
            one.close()
    until(lambda: not refused(port))


def refused(port: int) -> bool:
    try:
        return ask_all(port, "/readyz").status != 200
    except ConnectionError, http.client.HTTPException:
        return True


def test_https_alone_or_beside_http(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    stores = {
        "ssl.quorum.keyStore.location": authority.issue("server"),
        "ssl.quorum.trustStore.location": authority.trusted,
    }
    trusting = ssl.create_default_context(cafile=authority.trusted)
    named = ssl.create_default_context(cafile=authority.trusted)
    named.load_cert_chain(authority.issue("client"))
    with server(ON | stores | {"admin.portUnification": "true"}) as one:
        port = port_of(one)
        assert admin.ask(port, "/commands").status == 200  # once, because it is counted
        answer = ask_all(port, "/readyz", tls=trusting)
        assert answer.status == 200
        assert "max-age" in answer.headers["strict-transport-security"]
        assert ask_all(port, "/commands/monitor", tls=trusting).json["insecure_admin_count"] == 1
        assert ask_all(port, "/readyz").status == 200
    more = {
        "admin.forceHttps": "true",
        "admin.needClientAuth": "true",
        "authProvider.1": "plugin:x509",
    }
    with server(ON | stores | more) as one:
        port = port_of(one)
        assert ask_all(port, "/readyz").status == 400
        with pytest.raises((ssl.SSLError, ConnectionError)):
            ask_all(port, "/readyz", tls=trusting)
        for _ in range(OF_ONE_ADDRESS_MAX + 1):  # a failed handshake gives its place back
            with socket.create_connection(("127.0.0.1", port)) as failing:
                failing.sendall(b"\x16 is the first byte of a handshake")
                with contextlib.suppress(ConnectionError):
                    failing.recv(100)
        assert ask_all(port, "/readyz", tls=named).status == 200
        for name, status in (("CN=other,O=zkd", 403), ("CN=client,O=zkd", 200)):
            acls = [make_acl("x509", name, all=True), make_acl("world", "anyone", admin=True)]
            one.client().set_acls("/", acls)
            shed = ask_all(port, "/commands/shed", method="POST", authorization="x509", tls=named,
                       body=b'{"percentage": 0}')  # fmt: skip
            assert shed.status == status
            root = ask_all(port, "/api/v1/znode?path=/", authorization="x509", tls=named)
            assert root.status == status
