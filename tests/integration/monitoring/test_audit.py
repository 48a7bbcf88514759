"""The audit log of a real server, beside that of Apache ZooKeeper.

Both servers get the same requests, good and refused ones; their lines are the same, apart from
session ids, and from the secrets in ACLs, which zkd leaves out.
"""

from __future__ import annotations

import json
import re
import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.security import make_acl, make_digest_acl

from tests.harness import apache, wire, words
from tests.harness.admin import ON, ask, port_of
from tests.harness.monitoring import AUDIT, audit_lines, normalized_audit
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

ENDED = "ephemeralZNodeDeletionOnSessionCloseOrExpire"
LOGGER = "org.apache.zookeeper.audit"


def refused(request: Callable[..., Any], *arguments: Any) -> None:
    with pytest.raises(KazooException):
        request(*arguments)


def busy_client(hosts: str) -> None:
    """Requests of each audited kind, successful and refused."""
    client = KazooClient(hosts)
    client.start()
    client.create("/a", b"x")
    client.create("/a/e", b"1", ephemeral=True)
    client.create("/a/s-", b"", sequence=True)
    client.create("/a/es-", b"", sequence=True, ephemeral=True)
    client.set("/a", b"yy")
    client.get("/a")
    refused(client.create, "/a")
    refused(client.create, "/no/parent")
    refused(client.set, "/none", b"")
    refused(client.delete, "/a")
    refused(client.set, "/a", b"", 17)
    owner = make_digest_acl("u", "p", all=True)
    client.set_acls("/a", [owner, make_acl("ip", "127.0.0.1", all=True)])
    client.add_auth("digest", "u:p")
    client.set("/a", b"2")
    good = client.transaction()
    good.create("/t", b"")
    good.set_data("/t", b"2")
    good.check("/t", 1)
    good.delete("/t")
    assert not any(isinstance(result, Exception) for result in good.commit())
    bad = client.transaction()
    bad.create("/t", b"")
    bad.create("/t", b"")
    bad.commit()
    client.create("/private", acl=[make_digest_acl("x", "y", all=True)])
    refused(client.set, "/private", b"")
    refused(client.create, "/private/x")
    refused(client.set_acls, "/private", [owner])
    client.delete("/a/e")
    client.create("/a/e2", ephemeral=True)
    client.stop()
    client.close()


@pytest.mark.needs("apache")
def test_the_lines_are_those_of_apache(tmp_path: Path) -> None:
    flags = (
        "-Dzookeeper.audit.enable=true",
        f"-Dorg.slf4j.simpleLogger.log.{LOGGER}=info",
        "-Dorg.slf4j.simpleLogger.showThreadName=false",
    )
    with apache.start(tmp_path, jvm_flags=flags) as theirs:
        busy_client(theirs.hosts)
    with zkd_server(AUDIT) as ours:
        busy_client(ours.hosts)
        ours.stop()
        assert audit_lines(ours) == normalized_audit((tmp_path / "log").read_text())


def test_each_write_is_told_once_by_several_front_ends() -> None:
    """Also the ephemerals of sessions that clients close, and that expire."""
    settings = {"tickTime": "500", "minSessionTimeout": "2000", "maxSessionTimeout": "30000"}
    with zkd_server(AUDIT | settings, frontends=2) as server:
        clients = [server.client(timeout=30.0) for _ in range(4)]
        for number, client in enumerate(clients):
            client.create(f"/n{number}", ephemeral=True)
        silent = wire.Client(server.port, timeout_ms=2000)
        silent.begin(wire.CREATE, wire.create("/quiet", b"", wire.OPEN, wire.EPHEMERAL))
        for client in clients[:2]:
            client.stop()
        until(lambda: len(paths(server, ENDED)) == 3)
        silent.drop()
        assert paths(server, ENDED) == ["/n0", "/n1", "/quiet"]
        until(lambda: len(paths(server, "create")) >= 5)
        assert paths(server, "create") == ["/n0", "/n1", "/n2", "/n3", "/quiet"]


def test_a_client_that_has_gone_before_the_answer_is_told_of() -> None:
    """Storage is stopped meanwhile, so that no answer can overtake the client's end."""
    with zkd_server(AUDIT) as server:
        hasty = wire.Client(server.port, timeout_ms=5000)
        with still(server, "storage"):
            for n in range(5):
                hasty.begin(wire.CREATE, wire.create(f"/hasty{n}", b"", wire.OPEN, 0))
            until(lambda: "Outstanding: 5\n" in words.four_letters(server.port, "srvr"))
            hasty.drop()
            until(lambda: "Connections: 1\n" in words.four_letters(server.port, "srvr"))
        until(lambda: paths(server, "create") == [f"/hasty{n}" for n in range(5)])


def test_the_start_is_told_once_and_not_at_a_restart_of_the_front_end() -> None:
    with zkd_server(AUDIT) as server:
        until(lambda: any("serverStart" in line for line in audit_lines(server)))  # written by then
        server.kill("frontend 1")
        client = server.client()
        client.create("/after")
        server.stop()
        operations = re.findall(r"operation=(\w+)", " ".join(audit_lines(server)))
        assert operations == ["serverStart", "create", "serverStop"]


@pytest.mark.zookeeper
def test_without_audit_nothing_is_written(zookeeper: Server) -> None:
    zookeeper.client().create("/a")
    zookeeper.stop()
    assert audit_lines(zookeeper) == []


def audited(server: Server) -> list[tuple[str, str, int]]:
    """(operation, znode or user, error) of each line of the JSON log but the server's own."""
    path = server.data_dir / "zookeeper_audit.json"
    told = map(json.loads, path.read_text().splitlines() if path.exists() else ())
    return [
        (line["operation"], line.get("znode") or line["user"], line.get("error", 0))
        for line in told
        if not line["operation"].startswith("server")
    ]


def test_what_is_denied_is_told() -> None:
    """Reads that an ACL forbids and logins that fail, besides the writes."""
    with zkd_server({**AUDIT, "audit.sinks": "log,json"}) as server:
        client = server.client()
        client.create("/a", acl=[make_digest_acl("x", "y", all=True)])
        for read in (client.get, client.exists, client.get_children, client.get_acls):
            refused(read, "/a")
        refused(client.get, "/none")
        refused(client.set, "/a", b"")
        stranger = wire.Client(server.port)
        assert stranger.call(wire.AUTH, wire.auth("nosuch", b"me"))[0] == -115
        stranger.drop()
        server.stop()
        operations = ("getData", "exists", "getChildren", "getAcl", "setData")
        denied = [(operation, "/a", -102) for operation in operations]
        told = audited(server)
        assert told == [("create", "/a", 0), *denied, ("authenticate", "nosuch", -115)]
        assert len(audit_lines(server)) == len(told) + 2


def test_what_was_done_by_http_names_who_did_it() -> None:
    """The log and the audit log say it of each command that changes something or gives data."""
    more = {
        "audit.sinks": "json",
        "admin.rateLimiterIntervalInMS": 0,
        "plugin.observer.change_stream.enabled": "true",
    }
    ann = {"authorization": "digest ann:secret"}
    with zkd_server({**AUDIT, **ON, **more}) as server:
        port = port_of(server)
        taken = ask(port, "/commands/snapshot", **ann)
        assert ask(port, "/commands/restore", method="POST", body=b"", **ann).status == 400
        assert ask(port, "/commands/rest", method="POST", body=taken.body, **ann).status == 200
        assert ask(port, "/commands/shed", method="POST", body=b"{}").status == 401
        ask(port, "/commands/srst")
        ask(port, "/commands/stmk?traceMask=7")
        ask(port, "/commands/stats")
        with socket.create_connection(("127.0.0.1", port), 10) as reader:
            reader.sendall(b"GET /changes HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert b" 200 " in reader.recv(100)
        until(lambda: "command=changes" in server.log.read_text())
        path = server.data_dir / "zookeeper_audit.json"
        until(lambda: '"changes"' in path.read_text())  # a stop waits only 0.2 s for this sink
        server.stop()
        told = [line for line in map(json.loads, path.read_text().splitlines())
                if not line["operation"].startswith("server")]  # fmt: skip
        said = [line for line in server.log.read_text().splitlines() if " web.command " in line]
    named = ("ann", [{"scheme": "digest", "id": "ann:x"}])
    assert [(line["operation"], line["result"]) for line in told] == [
        ("snapshot", "success"),
        ("restore", "failure"),
        ("restore", "success"),
        ("shed_connections", "failure"),
        ("stat_reset", "success"),
        ("set_trace_mask", "success"),
        ("changes", "success"),
    ]
    assert {line["ip"] for line in told} == {"127.0.0.1"}
    assert [(line["user"], line["identities"]) for line in told[:3]] == [named] * 3
    assert told[3]["denied"]
    for line, event in zip(said, told, strict=True):
        assert "client=127.0.0.1" in line
        assert f"command={event['operation']}" in line
        assert f"user={event.get('user', '-')}" in line


def test_every_read_is_told_on_demand() -> None:
    """Also of the same bytes again, which are answered from a prepared reply otherwise."""
    with zkd_server({**AUDIT, "audit.sinks": "json", "audit.reads": "true"}) as server:
        client = server.client()
        for _ in range(3):
            client.get("/")
        client.get_children("/")
        refused(client.get, "/none")
        server.stop()
        assert audited(server) == [
            *[("getData", "/", 0)] * 3,
            ("getChildren", "/", 0),
            ("getData", "/none", -101),
        ]
        assert audit_lines(server) == []


def test_a_sink_that_blocks_and_one_that_raises_hold_up_nobody(plugins: PluginFolder) -> None:
    plugins.add(
        "audit.bad",
        """
        import threading
        from zkd.plugins.api import AuditSink, hookimpl

        class Blocks(AuditSink):
            name = "blocks"
            def write(self, event):
                threading.Event().wait()

        class Raises(AuditSink):
            name = "raises"
            def write(self, event):
                raise RuntimeError("the disk of the auditors is full")

        @hookimpl
        def zkd_audit_sinks(config):
            return [Blocks(), Raises()]
        """,
    )
    with zkd_server({**AUDIT, "audit.impl.class": "plugin:bad"}) as server:
        client = server.client()
        for number in range(20):
            client.create(f"/n{number}")
        until(lambda: re.search(r"audit\.bad .*\bwrite\b", server.log.read_text()))
        began = time.monotonic()
        server.stop()
        assert time.monotonic() - began < 10
        told = server.log.read_text()
        assert re.search(r"audit\.bad \(acme-audit-bad 1\.0\) .*\bwrite\b", told)
        assert "the disk of the auditors is full" in told
        assert re.search(r"sink blocks\b.*stop", told)


def test_a_sink_that_is_missing_is_said_and_clients_are_served() -> None:
    with zkd_server({**AUDIT, "audit.impl.class": "plugin:nowhere"}) as server:
        server.client().create("/a")
        until(lambda: "audit.off" in server.log.read_text())
        until(lambda: "audit.nowhere" in server.log.read_text())
        assert words.metric(server.port, "none_zkd_audit_stalled") >= 1


def paths(server: Server, operation: str) -> list[str]:
    """The znodes of the lines of one operation, sorted."""
    pattern = rf"operation={operation}\tznode=(\S+)"
    return sorted(re.findall(pattern, "\n".join(audit_lines(server))))
