"""The plan of a restore names its refusals, the limits that it exceeds and the ACLs it widens."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import apsw
import pytest
from kazoo.security import make_acl, make_digest_acl

import zkd.testing
from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.commands import on_terminal
from tests.harness.errors import assert_fails
from tests.harness.servers import write_config
from tests.harness.waiting import until
from tests.integration.backups.undoing import answering_on_terminal
from tests.integration.conftest import RunZkd
from zkd.cli.restore_live import EFFECTS
from zkd.ops.restore.consequences import Gain, WidenedAcl
from zkd.ops.restore.stopped import WHILE_RUNNING
from zkd.storage.database import PAGE_BYTES
from zkd.testing import Server

SETTINGS = {
    "enforceQuota": "true",
    "history.omit": "/secrets",
    "tenant.shop.paths": "/shop",
    "tenant.shop.znodes": 5,
}


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server(SETTINGS) as server:
        yield server


@pytest.fixture(scope="module", name="stopped")
def _stopped() -> Iterator[Path]:
    """The data of another server."""
    with zkd.testing.server(frontends=1) as other:
        other.client().create("/own")
        other.stop()
        yield other.data_dir


def config_of(server: Server) -> Path:
    file = server.folder / "restore.cfg"
    places = {"dataDir": server.data_dir, "runtime.dir": server.folder / "run"}
    settings = SETTINGS | places | {"clientPort": server.port}
    return write_config(file, settings)


def report(run_zkd: RunZkd, *arguments: object) -> Any:
    status, text = run_zkd(*arguments, "--json")
    assert status == 0, text
    return json.loads(text)


def test_exceeded_limits_are_named(server: Server, run_zkd: RunZkd) -> None:
    client = server.client()
    client.create("/shop")
    for option, limit in (("-N", 4), ("-b", 10)):
        assert run_zkd("shell", "-s", server.hosts, "setquota", option, limit, "/shop")[0] == 0
    old = [client.create(f"/shop/old{number}", b"123") for number in range(3)]
    options = "--path", "/shop", "--at", client.last_zxid
    for path in old:
        client.delete(path)
    for number in range(2):
        client.create(f"/shop/new{number}", b"1")
    restore = "restore", config_of(server), *options
    assert report(run_zkd, *restore, "--plan")["exceeded_limits"] == []
    assert not report(run_zkd, "restore", "--data", server.data_dir, *options, "--plan")[
        "tenants_checked"
    ]

    limits = report(run_zkd, *restore, "--only-missing", "--plan")["exceeded_limits"]
    assert [tuple(one.values()) for one in limits] == [
        ("hard_quota", "/shop", "znodes", 4, 6),
        ("soft_quota", "/shop", "bytes", 10, 11),
        ("tenant", "shop", "znodes", 5, 6),
    ]
    for more in (["--plan"], []):
        text = run_zkd(*restore, "--only-missing", *more)[1]
        assert re.search(r"warning: .*hard quota\D*/shop\D+6\D+4\b", text)
        assert re.search(r"warning: .*tenant\.shop\.znodes\D+6\D+5\b", text)
    assert re.search(r"restored .*missing znodes .*/shop ", text)
    until(lambda: re.search(r"/shop\D+150%", run_zkd("doctor", server.data_dir)[1]))


def test_a_restored_quota_is_compared_with_the_present_usage(
    server: Server, run_zkd: RunZkd
) -> None:
    client, shell = server.client(), ("shell", "-s", server.hosts)
    client.create("/grown")
    assert run_zkd(*shell, "setquota", "-N", 1, "/grown")[0] == 0
    zxid = client.set("/grown", b"").mzxid
    client.delete("/zookeeper/quota/grown", recursive=True)
    client.create("/grown/child")
    restore = "restore", config_of(server), "--path", "/zookeeper/quota/grown", "--at", zxid
    assert re.search(r"warning: .*hard quota\D*/grown\D+2\D+1\b", run_zkd(*restore, "--plan")[1])


def test_damage_elsewhere_stops_neither_a_restore_nor_a_new_quota(run_zkd: RunZkd) -> None:
    """Both count the znodes of a subtree, and so read a page that no request names."""
    settings = SETTINGS | MONITORED | {"console.write": "true", "tenant.shop.znodes": 1000}
    with zkd.testing.server(settings, frontends=1) as server:
        client = server.client()
        client.create("/shop/cart", makepath=True)
        client.create("/shop/stock")
        multi = client.transaction()
        for number in range(900):
            multi.create(f"/shop/stock/item{number:03}", b"value of %03d " % number * 10)
        multi.commit()
        config, zxid = config_of(server), hex(client.last_zxid)
        restore = "restore", config, "--path", "/shop/cart", "--at", zxid
        client.delete("/shop/cart")
        assert run_zkd("snapshot", config)[0] == 0
        port_of(server)
        server.stop()
        (tree,) = server.data_dir.glob("tree-*.db")
        with tree.open("r+b") as file:
            file.seek(tree.read_bytes().index(b"value of 600 ") // PAGE_BYTES * PAGE_BYTES)
            file.write(bytes(8))
        server.start()
        until(lambda: server.log.read_text().count("web.listening") == 2)
        pids = server.pids()

        api = Api(port_of(server)).user("digest ops:secret")
        assert api.get("/restore", path="/shop/cart", zxid=zxid)["created"] == 1
        assert not report(run_zkd, *restore, "--plan")["tenants_checked"]
        status, text = run_zkd(*restore)
        assert status == 0, text
        assert re.search("warning: .*`zkd check`", text), text
        assert server.client().exists("/shop/cart")
        status, _ = run_zkd("shell", "-s", server.hosts, "setquota", "-n", 2000, "/shop")
        assert (status, server.pids()) == (0, pids), server.log.read_text()


def test_widened_acls_are_named(server: Server, run_zkd: RunZkd) -> None:
    client = server.client(auth_data=[("digest", "ann:a")])
    ann, readers = make_digest_acl("ann", "a", all=True), make_acl("world", "anyone", read=True)
    client.create("/acls/narrowed", acl=[ann], makepath=True)
    client.create("/acls/key", acl=[ann, make_digest_acl("eve", "e", read=True, write=True)])
    restore = "restore", config_of(server), "--path", "/acls", "--at", client.last_zxid
    for name in ("narrowed", "key"):
        client.set_acls(f"/acls/{name}", [ann, readers])
    line = f"warning: {WidenedAcl('/acls/key', (Gain('digest', 'eve:x', 'w'),))}\n"
    assert line in run_zkd(*restore, "--plan")[1]
    widened = [{"path": "/acls/key", "gains": [{"scheme": "digest", "id": "eve:x", "perms": "w"}]}]
    assert report(run_zkd, *restore, "--only-missing", "--plan")["widened_acls"] == []
    assert report(run_zkd, *restore, "--plan")["widened_acls"] == widened
    assert report(run_zkd, *restore)["widened_acls"] == widened


def test_the_acl_of_a_replaced_znode_is_compared(server: Server, run_zkd: RunZkd) -> None:
    client = server.client()
    client.create("/typed")
    restore = "restore", config_of(server), "--path", "/typed", "--at", client.last_zxid
    client.delete("/typed")
    client.create("/typed", acl=[make_acl("world", "anyone", read=True)], ephemeral=True)
    text = run_zkd(*restore, "--delete-ephemerals", "--plan")[1]
    assert re.search(r"warning: .*/typed .*world:anyone .*\bcdwa\b", text)
    client.delete("/typed")


def test_the_plan_for_a_stopped_server_makes_the_checks_of_the_restore(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    client, config, snapshot = server.client(), config_of(server), tmp_path / "tree.zkd"
    client.create("/secrets", b"password")
    zxid = client.last_zxid
    assert run_zkd("snapshot", config, "--output", snapshot)[0] == 0
    client.create("/later/lock", ephemeral=True, makepath=True)
    plan = "restore", snapshot, config, "--plan"
    assert report(run_zkd, *plan)["refusal"] is None
    assert WHILE_RUNNING in report(run_zkd, *plan, "--replace")["refusal"]
    server.stop()
    try:
        assert report(run_zkd, *plan, "--live")["refusal"] is not None
        text = run_zkd(*plan, "--replace")[1]
        assert f"delete /later/lock\ndelete /later\nwarning: {EFFECTS['sessions_expire']}" in text
        assert EFFECTS["rejected_by_members"] not in text
        assert not report(run_zkd, *plan, "--replace", "--keep-sessions")["sessions_expire"]
        kept = report(run_zkd, *plan, "--keep-log")
        assert (kept["plan"], kept["sessions_expire"], kept["refusal"]) == ([], False, None)

        omitting = "restore", config, "--at", zxid, "--replace"
        refused = run_zkd(*omitting, "--plan")
        assert (refused[0], "history.omit" in refused[1]) == (2, True)
        assert run_zkd(*omitting) == refused

        member = tmp_path / "member.cfg"
        lines = (f"server.{n}=127.0.0.1:{2887 + n}:{3887 + n}\n" for n in (1, 2, 3))
        member.write_text(f"{config.read_text()}initLimit=10\nsyncLimit=5\n{''.join(lines)}")
        (server.data_dir / "myid").write_text("1")
        text = run_zkd("restore", snapshot, member, "--replace", "--plan")[1]
        assert f"warning: {EFFECTS['rejected_by_members']}" in text
    finally:
        (server.data_dir / "myid").unlink(missing_ok=True)
        server.start()


def test_the_plan_refuses_a_log_that_does_not_continue_the_snapshot(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    snapshots = tmp_path / "earlier.zkd", tmp_path / "later.zkd"
    for snapshot in snapshots:
        server.client().set("/", b"")
        assert run_zkd("snapshot", config_of(server), "--output", snapshot)[0] == 0
    assert run_zkd("restore", snapshots[0], "--data", tmp_path / "copy")[0] == 0
    restore = "restore", snapshots[1], "--data", tmp_path / "copy", "--keep-log"
    refused = run_zkd(*restore, "--plan")
    assert_fails(refused, "log_gap")
    assert run_zkd(*restore) == refused


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        ("foreign snapshot", "other_ensemble"),
        ("foreign history", "other_ensemble"),
        ("damage", "snapshot_damaged"),
        ("Apache's files", "apache_data"),
    ],
)
def test_the_plan_refuses_what_a_replacement_refuses(
    server: Server, run_zkd: RunZkd, stopped: Path, tmp_path: Path, fault: str, code: str
) -> None:
    data, snapshot = tmp_path / "data", tmp_path / "tree.zkd"
    shutil.copytree(stopped, data)
    origin = config_of(server) if fault == "foreign snapshot" else data
    assert run_zkd("snapshot", origin, "--output", snapshot)[0] == 0
    source: tuple[object, ...] = (snapshot,)
    if fault == "foreign history":
        source = (tmp_path / "backup",)
        assert run_zkd("backup", config_of(server), "--to", *source)[0] == 0
    elif fault == "damage":  # in a table that the comparison of the trees does not read
        snapshot.chmod(0o600)
        with closing(apsw.Connection(str(snapshot))) as db:
            db.execute("INSERT INTO ephemeral (owner, path) VALUES (7, '/nowhere')")
    elif fault == "Apache's files":
        (data / "version-2").mkdir()
        (data / "version-2" / "log.1").touch()
    restore = "restore", *source, "--data", data, "--replace"
    for result in (run_zkd(*restore, "--plan"), run_zkd(*restore)):
        assert_fails(result, code)


def test_a_terminal_is_asked_before_the_whole_tree_is_reverted(
    zookeeper: Server, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = zookeeper.client()
    client.create("/early")
    options = "--live", "--at", client.last_zxid
    restore = partial(answering_on_terminal, monkeypatch, zookeeper, command="restore")
    client.create("/late")
    status, text = restore("n", *options)
    assert (status != 0, "delete /late" in text, bool(client.exists("/late"))) == (True,) * 3
    assert restore("y", *options)[0] == 0
    until(lambda: not client.exists("/late"))
    for run, more in ((on_terminal, ["--yes"]), (run_zkd, [])):  # a script is not asked
        client.create("/late")
        assert run("restore", "--data", zookeeper.data_dir, *options, *more)[0] == 0
        until(lambda: not client.exists("/late"))
