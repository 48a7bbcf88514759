"""What a server records of writes and their senders, as `zkd history`, `show` and `diff` print."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkd.testing
from tests.harness import wire
from tests.harness.errors import assert_fails
from tests.harness.monitoring import Scraped, exporting
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.testing import Server


def listed(run_zkd, server: Server, path: str, *more: object) -> list[dict]:
    status, printed = run_zkd("history", path, server.data_dir, "--json", *more)
    assert status == 0, printed
    return [json.loads(line) for line in printed.splitlines() if line.startswith("{")]


def with_callers(run_zkd, server: Server, path: str, count: int, *more: object) -> list[dict]:
    """The changes, once there are so many and the admin process has heard of all their callers."""

    def look() -> list[dict] | None:
        found = listed(run_zkd, server, path, *more)
        return found if len(found) == count and all(one["address"] for one in found) else None

    return until(look, why=lambda: listed(run_zkd, server, path, *more))


def create(path: str, data: bytes = b"", flags: int = 0) -> tuple[int, bytes]:
    return wire.CREATE, wire.create(path, data, wire.OPEN, flags)


def names(server: Server, pattern: str) -> list[Path]:
    return sorted((server.data_dir / "history").glob(pattern))


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    sessions = {"tickTime": 100, "minSessionTimeout": 2000, "maxSessionTimeout": 30_000}
    with zkd.testing.server(sessions | {"znode.container.checkIntervalMs": 100}) as server:
        yield server


def test_each_change_has_its_client_and_the_identity_that_it_had_then(server, run_zkd) -> None:
    with wire.Client(server.port, source="127.0.0.7") as client:
        client.begin(*create("/who", b"1"))
        client.send(wire.request(wire.AUTH_XID, wire.AUTH, wire.auth("digest", b"ops:secret")))
        client.begin(wire.SET_DATA, wire.set_data("/who", b"22", -1))
        client.begin(wire.SET_DATA, wire.set_data("/who", b"refused", 7))
        client.begin(wire.SET_ACL, wire.set_acl("/who", wire.OPEN, -1))
        client.begin(*create("/whose"))
        client.begin(wire.MULTI, wire.multi([create("/who/a"), create("/missing/a")]))
        client.begin(wire.MULTI, wire.multi([create("/who/b"), create("/other")]))
        replies = [client.next() for _ in range(8)]
        found = with_callers(run_zkd, server, "/who", 4, "-R")
    assert [
        (o["operation"], o["path"], o["version"], o["data_bytes"], o["identity"], o["cause"])
        for o in found
    ] == [
        ("create", "/who", 0, 1, "", None),
        ("setData", "/who", 1, 2, "digest:ops", None),
        ("setAcl", "/who", 1, None, "digest:ops", None),
        ("create", "/who/b", 0, 0, "digest:ops", "multi"),
    ]
    assert {one["session"] for one in found} == {hex(client.session.session)}
    assert {one["address"].partition(":")[0] for one in found} == {"127.0.0.7"}
    assert found[0]["zxid"] == hex(replies[0].zxid)
    assert listed(run_zkd, server, "/who") == found[:3]
    assert listed(run_zkd, server, "/who", "--since", found[1]["zxid"], "--last", 1) == found[2:3]
    assert (
        listed(run_zkd, server, "/who", "--until", found[1]["zxid"], "--since", "1h") == found[:2]
    )
    assert listed(run_zkd, server, "/who", "-R", "--op", "CREATE") == [found[0], found[3]]
    for spelling in ("setdata", "SETD", "set_data"):
        assert listed(run_zkd, server, "/who", "--op", spelling) == found[1:2]
    assert b"secret" not in b"".join(path.read_bytes() for path in names(server, "*"))


def test_a_client_is_known_before_the_admin_process_has_stored_it(
    server, run_zkd, tmp_path: Path
) -> None:
    assert run_zkd("backup", "--to", tmp_path, "--data", server.data_dir)[0] == 0, "the snapshot"
    with wire.Client(server.port, source="127.0.0.9") as client, still(server, "admin"):
        client.ask(*create("/early"))
        client.call(wire.AUTH, wire.auth("digest", b"ops:secret"))
        client.ask(wire.SET_DATA, wire.set_data("/early", b"", -1))
        found = listed(run_zkd, server, "/early")
        query = "SELECT identity FROM sessions WHERE address LIKE '127.0.0.9:%'"
        assert "digest:ops" in run_zkd("sql", server.data_dir, query)[1]
        assert run_zkd("backup", "--to", tmp_path, "--data", server.data_dir)[0] == 0
    assert [(one["address"][:10], one["identity"]) for one in found] == [
        ("127.0.0.9:", ""),
        ("127.0.0.9:", "digest:ops"),
    ]
    assert run_zkd("history", "/early", tmp_path)[1].count("127.0.0.9:") == 2


def test_a_client_that_leaves_before_the_answer_is_known(server, run_zkd) -> None:
    client = wire.Client(server.port, source="127.0.0.8")
    with still(server, "storage"):
        client.begin(*create("/left"))
        client.begin(*create("/left/a"))
        client.socket.shutdown(1)
        client.wait_closed()
    client.drop()
    assert all(
        one["address"].startswith("127.0.0.8:")
        for one in with_callers(run_zkd, server, "/left", 2, "-R")
    )


def test_what_the_server_deletes_has_its_cause(server, run_zkd) -> None:
    client = wire.Client(server.port, timeout_ms=2000)
    client.ask(wire.CREATE_CONTAINER, wire.create("/box", b"", wire.OPEN, 4))
    client.ask(*create("/box/lock", flags=1))
    client.drop()
    until(lambda: len(listed(run_zkd, server, "/box", "-R", "--op", "delete")) == 2)
    lines = run_zkd("history", "/box", server.data_dir, "-R", "--op", "delete")[1].splitlines()
    assert [" ".join(line.split()[4:]) for line in lines[1:]] == [
        "the server - /box/lock (session expired)",
        "the server - /box (container or TTL)",
    ]


def test_what_clients_choose_stays_text(server, run_zkd) -> None:
    path = "/text\u202e"
    with wire.Client(server.port) as client:
        client.call(wire.AUTH, wire.auth("digest", b"a\x1b[2J\nb:secret"))
        client.ask(*create(path, b"one\n\x1b[31m"))
        client.ask(wire.SET_DATA, wire.set_data(path, b"one\n\x07two", -1))
        first = with_callers(run_zkd, server, path, 2)[0]["zxid"]
    for arguments in (
        ("history", path, server.data_dir, "--with-data"),
        ("show", path, server.data_dir, "--at", first),
        ("diff", first, "now", path, server.data_dir, "--with-data"),
    ):
        printed = run_zkd(*arguments)[1]
        assert "/text\\u202e" in printed
        assert printed.replace("\n", "").isprintable()
    assert printed.splitlines()[1:3] == ["    - \\x1b[31m", "    + \\x07two"]


def test_show_and_diff(server, run_zkd) -> None:
    client = server.client()
    client.create("/app/old", b"x", makepath=True)
    first = client.last_zxid
    client.set("/app", b"v2")
    client.delete("/app/old")
    deleted = client.last_zxid
    client.create("/app/new")
    assert run_zkd("show", "/app/old", server.data_dir, "--before", deleted, "--raw") == (0, "x")
    assert_fails(run_zkd("show", "/app/old", server.data_dir), "no_node", "/app/old")
    status, printed = run_zkd("diff", first, "now", "/app", server.data_dir, "--json")
    assert status == 1
    assert [(one["path"], one["only_in"]) for one in json.loads(printed)["differences"]] == [
        ("/app", None),
        ("/app/new", "b"),
        ("/app/old", "a"),
    ]
    assert run_zkd("diff", first, first, "/", server.data_dir)[0] == 0


@pytest.mark.parametrize(
    ("arguments", "code", "fact"),
    [
        (["history", "app"], "usage", "'app'"),
        (["history", "/a", "--op", "GETD"], "usage", "'GETD'"),
        (["history", "/a", "--since", "soon"], "usage", "'soon'"),
        (["history", "/a", "/no/such/folder"], "not_found", "/no/such/folder"),
        (["history", "/a", "/proc/sys/vm"], "no_data", "/proc/sys/vm"),
        (["restore", "--at", "1h", "--before", "1"], "usage", "--before"),
    ],
)
def test_mistakes_are_named(arguments: list[str], code: str, fact: str, run_zkd) -> None:
    assert_fails(run_zkd(*arguments), code, fact)


@pytest.mark.zookeeper({"log.retain": 10, "flush.interval": 10})
def test_nothing_is_lost_with_the_admin_process_or_the_server(zookeeper: Server, run_zkd) -> None:
    with wire.Client(zookeeper.port) as client:
        client.ask(*create("/a"))
        with still(zookeeper, "admin"):
            client.call(wire.AUTH, wire.auth("digest", b"ops:secret"))
            for _ in range(600):
                client.ask(wire.SET_DATA, wire.set_data("/a", b"", -1))
            assert len(listed(run_zkd, zookeeper, "/a")) == 601
            os.kill(zookeeper.pids()["admin"], 9)
        until(
            lambda: (
                "transactions  601" not in (stats := run_zkd("log", "stats", zookeeper.data_dir)[1])
                and " 0x1 at" not in stats
            )
        )
        client.ask(*create("/a/b"))
        found = with_callers(run_zkd, zookeeper, "/a", 602, "-R")
        zookeeper.kill("supervisor")
        client.drop()
    assert listed(run_zkd, zookeeper, "/a", "-R") == found
    assert [one["identity"] for one in found] == ["", *["digest:ops"] * 601]


def test_a_killed_servers_copy_of_the_tree_is_removed_although_the_history_is_off() -> None:
    with zkd.testing.server({"history.retain": "off"}) as server:
        server.stop()
        copy = server.data_dir / "history" / ".tree.4711.part"
        copy.parent.mkdir(exist_ok=True)
        copy.touch()
        server.start()
        until(lambda: not copy.exists())


def test_a_history_that_begins_later_has_a_tree_and_stays_within_its_size(run_zkd) -> None:
    settings = {"log.retain": 10, "flush.interval": 10}
    with zkd.testing.server({**settings, "history.retain": "off"}) as first:
        client = first.client()
        client.create("/old", b"for years")
        for _ in range(50):
            client.set("/", b"")
        until(lambda: " 0x1 at" not in run_zkd("log", "stats", first.data_dir)[1])
        first.stop()
        assert names(first, "*") == []
        port = free_port()
        more = exporting(port, **{"history.retain": "300KB", "dataDir": first.data_dir})
        with zkd.testing.server(settings | more) as server:
            oldest = until(lambda: names(first, "*-tree-*.zst"))[0]
            client = server.client()
            until(Scraped(server, port).up)
            assert Scraped(server, port).samples()["zkd_history_shortfall_seconds"] == 0
            client.delete("/old")
            deleted = client.last_zxid
            assert (
                run_zkd("show", "/old", first.data_dir, "--before", deleted, "--raw")[1]
                == "for years"
            )

            def more_is_written() -> bool:
                for _ in range(10):
                    client.set("/", os.urandom(4000))
                return not oldest.exists()

            until(more_is_written, 60)
            samples = Scraped(server, port).samples
            until(lambda: 0 < samples()["zkd_history_bytes"] <= 300 << 10)
            assert samples()["zkd_history_reach_seconds"] > 0
            until(lambda: samples()["zkd_history_shortfall_seconds"] > 6 * 86400)
            until(lambda: "history.short" in server.log.read_text())
            assert_fails(
                run_zkd("show", "/old", first.data_dir, "--before", deleted), "moment_unavailable"
            )
            until(lambda: run_zkd("show", "/", first.data_dir)[0] == 0)


@pytest.mark.zookeeper({"log.retain": 2})
def test_the_folder_may_be_removed_under_a_running_server(zookeeper: Server, run_zkd) -> None:
    client = zookeeper.client()
    client.create("/a")
    until(lambda: names(zookeeper, "*-txns-*.zst"))
    (zookeeper.data_dir / "history").rename(zookeeper.folder / "removed")
    for _ in range(3):
        client.set("/a", b"")
    with_callers(run_zkd, zookeeper, "/a", 1, "--last", 1)
    until(lambda: run_zkd("show", "/a", zookeeper.data_dir)[0] == 0)
