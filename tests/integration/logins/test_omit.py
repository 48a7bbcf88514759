"""history.omit on real servers: the files, all readers of the history, restores and backups."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from tests.harness import wire
from tests.harness.admin import MONITORED, Listener, ask, began, port_of
from tests.harness.errors import assert_fails, codes_in
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from tests.integration.console.browser import Tab, chromium
from zkd import testing
from zkd.ops.archive.packing import unpacked
from zkd.storage.files import find_log
from zkd.storage.txnlog.log import LogReader

SECRET = b"hunter2-" * 3
SHORT_LOG = {"log.retain": 10, "flush.interval": 10}
OMIT = {"history.omit": "/app/secrets, /token"}
STREAM = MONITORED | {"plugin.observer.change_stream.enabled": "true"}


def contents(*directories: Path) -> bytes:
    """All files in directories, decompressed."""
    found = []
    for path in (path for one in directories for path in one.rglob("*") if path.is_file()):
        with suppress(FileNotFoundError), path.open("rb") as file:  # a draft gets its name
            found += unpacked(file, path.name) if path.suffix == ".zst" else [file.read()]
    return b"".join(found)


def purge_log(data: Path, client: KazooClient) -> None:
    """Write until all earlier transactions are only in the history's segments."""
    last = client.last_zxid

    def is_purged() -> bool:
        for _ in range(10):
            client.set("/", b"")
        log = LogReader(find_log(data))
        try:
            return log.meta().purged_to >= last
        finally:
            log.close()

    until(is_purged)


def renew_history(server: testing.Server, client: KazooClient) -> None:
    """Make the history begin with a snapshot."""
    purge_log(server.data_dir, client)
    history = server.data_dir / "history"
    history.rename(server.folder / "earlier-history")
    until(lambda: client.set("/", b"") and list(history.glob("*-tree-*.zst")))


def decompressed_tree(server: testing.Server, directory: Path) -> Path:
    tree = next((server.data_dir / "history").glob("*-tree-*.zst"))
    with tree.open("rb") as file:
        (directory / "tree.zkd").write_bytes(b"".join(unpacked(file, tree.name)))
    return directory / "tree.zkd"


def objects(result: tuple[int, str]) -> list[dict]:
    return [json.loads(line) for line in result[1].splitlines() if line.startswith("{")]


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    """A server whose history has a snapshot with a secret, and every kind of write after it."""
    with testing.server(SHORT_LOG | OMIT | MONITORED | {"extendedTypesEnabled": "true"}) as server:
        client = server.client()
        client.create("/app/secrets/db", SECRET, makepath=True)
        client.create("/app/secrets-not", b"public")
        renew_history(server, client)
        client.create("/token", SECRET, include_data=True)
        client.set("/token", SECRET * 2)
        client.set_acls("/token", OPEN_ACL_UNSAFE)
        client.create("/app/secrets/e-", SECRET, ephemeral=True, sequence=True)
        for last in ("/app/secrets/failed/child", "/app/plain"):
            multi = client.transaction()
            multi.create("/app/secrets/multi", SECRET)
            multi.set_data("/app/secrets/multi", SECRET + b"!")
            multi.create(last, b"public")
            multi.commit()
        with wire.Client(server.port) as raw:
            raw.ask(19, wire.create("/app/secrets/container", SECRET, wire.OPEN, 4))
            ttl = (10**9).to_bytes(8, "big")
            raw.ask(21, wire.create("/app/secrets/ttl", SECRET, wire.OPEN, 5) + ttl)
        purge_log(server.data_dir, client)
        yield server


def test_no_file_of_the_history_has_a_value(server: testing.Server) -> None:
    for stored in map(contents, (server.data_dir / "history", server.folder / "earlier-history")):
        assert (b"hunter2" in stored, b"public" in stored) == (False, True)


@pytest.mark.zookeeper(OMIT | STREAM)
def test_the_change_stream_neither_sends_nor_stores_a_value(zookeeper: testing.Server) -> None:
    port, client = began(zookeeper), zookeeper.client()
    after = client.set("/", b"").mzxid
    multi = client.transaction()
    multi.create("/token", SECRET, ephemeral=True)
    multi.set_data("/token", SECRET)
    multi.create("/tokens", b"public")
    multi.commit()
    assert next(Listener(port, f"/changes?after={after}").events())[1]["changes"] == [
        {"kind": "create", "path": "/token", "ephemeral": True, "omitted": True},
        {"kind": "set_data", "path": "/token", "version": 1, "omitted": True},
        {"kind": "create", "path": "/tokens", "data": "public"},
    ]
    stored = contents(zookeeper.data_dir / "observers")
    assert (b"hunter2" in stored, b"public" in stored) == (False, True)


def test_the_commands_say_omitted(server: testing.Server, run_zkd: RunZkd) -> None:
    client, data = server.client(), server.data_dir
    before = client.exists("/token").mzxid
    client.set("/token", SECRET * 3)  # this write is still in the log
    found = objects(run_zkd("history", "/token", data, "--json", "--with-data"))
    assert [
        (one["operation"], one["data_bytes"], one.get("omitted"), "data" in one) for one in found
    ] == [
        ("create", 24, True, False),
        ("setData", 48, True, False),
        ("setAcl", None, None, False),
        ("setData", 72, True, False),
    ]
    assert found[0]["address"].startswith("127.0.0.1:")
    assert run_zkd("history", "/token", data, "--with-data")[1].count("data omitted") == 3
    shown = {one["path"]: one for one in objects(run_zkd("show", "/", data, "-R", "--json"))}
    sizes = {path: one["stat"]["dataLength"] for path, one in shown.items() if "omitted" in one}
    names = ("db", "e-0000000001", "container", "ttl")
    assert sizes == {f"/app/secrets/{name}": 24 for name in names} | {
        "/app/secrets/multi": 25,
        "/token": 72,
    }
    assert (shown["/app/secrets-not"]["data"], shown["/app/secrets"]["data"]) == ("public", "")
    assert_fails(run_zkd("show", "/token", data, "--raw"), "values_omitted", "--from-backup")
    printed = run_zkd("diff", before, "now", "/token", data, "--with-data")[1]
    assert "data 48 bytes (omitted) -> 72 bytes (omitted)" in printed
    assert "    + data omitted" in printed
    query = "select size, omitted, data, text from history where path = '/token' limit 1"
    assert objects(run_zkd("sql", data, query, "--json")) == [
        {"size": 24, "omitted": 1, "data": None, "text": None}
    ]


def test_the_api_says_omitted(server: testing.Server) -> None:
    port = port_of(server)
    changes = ask(port, "/api/v1/history?path=/token").json["changes"]
    assert len(changes) >= 3
    for change in (one for one in changes if one["op"] != "setAcl"):
        state = ask(port, f"/api/v1/history/znode?path=/token&zxid={change['zxid']}").json
        assert (change["omitted"], state["omitted"], state["data"]) == (True, True, None)
        assert state["data_length"] == change["size"] >= len(SECRET)


@pytest.mark.suite("console")
def test_the_console_says_omitted(server: testing.Server) -> None:
    with chromium() as browser:
        tab = Tab(browser, port_of(server))
        tab.open("tree", path="/token", tab="history")
        tab.shows("48 B · omitted")
        tab.press(tab.page.locator(".change", has_text="Created"))
        tab.shows("the history omits a value")
        assert tab.errors == []


def test_a_live_restore_skips_what_it_lacks(server: testing.Server, run_zkd: RunZkd) -> None:
    client, data = server.client(), server.data_dir
    top = "/app/secrets/live"
    for name in ("same", "changed", "gone", "gone/child"):
        client.create(f"{top}/{name}", SECRET, makepath=True)
    client.create(f"{top}/empty")
    client.create("/app/setting", b"old")
    then, closed = client.last_zxid, [make_acl("world", "anyone", read=True, admin=True)]
    client.set(f"{top}/changed", SECRET[::-1])
    client.set("/app/setting", b"new")
    for name in ("same", "changed"):
        client.set_acls(f"{top}/{name}", closed)
    for name in ("gone", "empty"):
        client.delete(f"{top}/{name}", recursive=True)
    status, printed = run_zkd("restore", "--data", data, "--at", then, "--live", "--plan")
    assert status == 0, printed
    assert re.search(rf"skip {top}/gone: .*history\.omit", printed), printed
    status, printed = run_zkd("restore", "--data", data, "--at", then, "--live", "--json")
    (report,), skipped = objects((status, printed)), ("changed", "gone", "gone/child")
    assert (status, report["omitted"]) == (1, [f"{top}/{one}" for one in skipped])
    assert "snapshot." in report["undo"]
    assert client.get("/app/setting")[0] == b"old"
    assert {
        name: (client.get(f"{top}/{name}")[0], client.get_acls(f"{top}/{name}")[0])
        for name in client.get_children(top)
    } == {
        "same": (SECRET, OPEN_ACL_UNSAFE),
        "changed": (SECRET[::-1], closed),
        "empty": (b"", OPEN_ACL_UNSAFE),
    }
    status, printed = run_zkd(
        "restore", "--data", data, "--at", then, "--path", f"{top}/gone/child"
    )
    assert_fails((status, printed), "values_omitted", f"where: {top}/gone\n")

    client.delete(top, recursive=True)
    with wire.Client(server.port) as raw:
        raw.ask(19, wire.create(top, b"", wire.OPEN, 4))
    client.create(f"{top}/same", SECRET)
    status, printed = run_zkd("restore", "--data", data, "--at", then, "--path", top)
    assert (status, codes_in(printed)) == (2, ["values_omitted"])
    assert client.get(f"{top}/same")[0] == SECRET
    client.delete(top, recursive=True)


def test_no_server_is_made_from_a_tree_without_values(
    server: testing.Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    for source in (
        [decompressed_tree(server, tmp_path)],
        [server.data_dir, "--at", "now"],
        [server.folder / "earlier-history", "--at", 5],
    ):
        status, printed = run_zkd("restore", *source, "--data", tmp_path / "new")
        assert (status, "(history.omit)" in printed) == (2, True), printed
        assert not list(tmp_path.glob("new/*.db"))


def backup(*arguments: object) -> dict:
    """`zkd backup` lowers the priority of its process, so it gets its own."""
    command = [sys.executable, "-m", "zkd", "backup", *map(str, arguments), "--json"]
    return json.loads(subprocess.run(command, capture_output=True, check=True).stdout)


def test_a_backup_has_all_values_or_reports_a_gap(run_zkd: RunZkd, tmp_path: Path) -> None:
    store = tmp_path / "backup"
    with testing.server(OMIT | {"log.retain": 40, "flush.interval": 10}) as server:
        client, data = server.client(), server.data_dir
        client.create("/token", b"first")
        backup(data, "--to", store)
        second = client.set("/token", SECRET).mzxid
        for _ in range(22):
            client.set("/", b"")
        until(
            lambda: (
                b'"mark"' in contents(data / "history")
                and contents(data / "history").count(b"/token") > 1
            )
        )
        done = backup(data, "--to", store)
        assert (done["gap"], done["warnings"]) == (False, [])
        assert run_zkd("show", "/token", store, "--at", second, "--raw") == (0, SECRET.decode())

        client.set("/token", b"third")
        purge_log(server.data_dir, client)
        done = backup(data, "--to", store)
        assert done["gap"]
        assert "(history.omit)" in done["warnings"][-1]
        assert b'"mark"' not in contents(store)
    assert run_zkd("restore", store, "--data", tmp_path / "new")[0] == 0
    assert run_zkd("show", "/token", tmp_path / "new", "--raw") == (0, "third")


@pytest.mark.suite("compatibility")
def test_the_marks_outlast_the_setting(run_zkd: RunZkd, tmp_path: Path) -> None:
    data, zxids = tmp_path / "data", []
    for value, setting in ((b"before", {}), (SECRET, OMIT), (b"after", {})):
        with testing.server(SHORT_LOG | setting | {"dataDir": data}) as server:
            client = server.client()
            client.ensure_path("/token")
            zxids.append(client.set("/token", value).mzxid)
            purge_log(data, client)
    shown = [objects(run_zkd("show", "/", data, "-R", "--json", "--at", zxid)) for zxid in zxids]
    values = [one.get("data") for nodes in shown for one in nodes if one["path"] == "/token"]
    assert values == ["before", None, "after"]
    assert run_zkd("restore", "--data", data, "--at", zxids[0], "--replace")[0] == 0


@pytest.mark.zookeeper(OMIT)
def test_a_restore_without_the_configuration_records_no_value(
    zookeeper: testing.Server, run_zkd: RunZkd
) -> None:
    client, data = zookeeper.client(), zookeeper.data_dir
    zxid = client.set("/", b"").mzxid
    client.create("/token", SECRET)
    zookeeper.stop()
    shutil.rmtree(data / "history", ignore_errors=True)
    assert run_zkd("restore", "--data", data, "--at", zxid, "--replace")[0] == 0
    stored = contents(data / "history")
    assert (b"/token" in stored, b"hunter2" in stored) == (True, False)
