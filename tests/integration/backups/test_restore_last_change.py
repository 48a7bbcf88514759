"""`zkd restore --path PATH --undo` finds the last change of a znode in the history."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE

import zkd.testing
from tests.harness.errors import assert_fails
from tests.integration.conftest import RunZkd
from zkd.testing import Server

Restore = Callable[..., tuple[int, str]]


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server(frontends=1) as server:
        yield server


@pytest.fixture(name="restore")
def _restore(server: Server, run_zkd: RunZkd) -> Restore:
    return lambda path, *more: run_zkd("restore", "--data", server.data_dir, "--path", path, *more)


def test_a_change_is_undone_without_the_later_changes_below(
    server: Server, restore: Restore
) -> None:
    client = server.client()
    client.create("/set/child", b"old", makepath=True)
    client.set("/set", b"good")
    zxid = client.set("/set", b"bad").mzxid
    client.set("/set/child", b"new")
    client.create("/set/newer")
    status, text = restore("/set", "--undo", "--plan")
    assert status == 0, text
    assert re.match(rf"would undo .*setData .*/set .*{zxid:#x}\b", text)
    assert client.get("/set")[0] == b"bad"

    status, text = restore("/set", "--undo")
    assert status == 0, text
    assert "0 created, 1 changed, 0 deleted" in text
    assert (client.get("/set")[0], client.get("/set/child")[0]) == (b"good", b"new")
    assert client.exists("/set/newer")
    assert re.search(r"(?m)^to undo: zkd restore .* --path /set --undo$", text), text
    assert restore("/set", "--undo")[0] == 0
    assert client.get("/set")[0] == b"bad"

    client.set_acls("/set", READ_ACL_UNSAFE)
    assert restore("/set", "--undo")[0] == 0
    assert (client.get("/set")[0], client.get_acls("/set")[0]) == (b"bad", OPEN_ACL_UNSAFE)


def test_an_undone_deletion_counts_as_a_creation(server: Server, restore: Restore) -> None:
    client = server.client()
    client.set(client.create("/twice"), b"2")
    client.delete("/twice")
    assert restore("/twice", "--undo")[0] == 0
    assert_fails(restore("/twice", "--undo"), "nothing_to_undo")
    assert client.get("/twice")[0] == b"2"


def test_a_change_between_the_deletions_is_named(server: Server, restore: Restore) -> None:
    deleter, writer = server.client(), server.client()
    for path in ("/mixed/early", "/mixed/late"):
        deleter.create(path, makepath=True)
    deleter.delete("/mixed/early")
    zxid = writer.set("/mixed/late", b"newer").mzxid
    deleter.delete("/mixed", recursive=True)
    assert f"--before 0x{zxid + 1:x}" in restore("/mixed", "--undo", "--plan")[1]


def test_a_deletion_of_many_transactions_is_undone(
    server: Server, restore: Restore, run_zkd: RunZkd
) -> None:
    client = server.client()
    paths = [f"/all/{branch}/{leaf}" for branch in "ab" for leaf in range(5)]
    for path in paths:
        client.create(path, path.encode(), makepath=True)
    client.delete("/all/a/0")
    client.set("/all", b"top")
    assert run_zkd("shell", "-s", server.hosts, "deleteall", "/all", "-b", 2)[0] == 0
    status, text = run_zkd("restore", server.data_dir, "--path", "/all", "--undo", "--json")
    assert status == 0, text
    report, message = text.splitlines()
    assert json.loads(report)["created"] == 12
    assert re.match(r"undoing .*deletion .*/all .*0x\w+ to 0x\w+\b", message)
    assert [client.get(path)[0].decode() for path in paths[1:]] == paths[1:]
    assert client.get("/all")[0] == b"top"
    assert not client.exists("/all/a/0")


def test_the_named_zxid_undoes_what_is_left(server: Server, restore: Restore) -> None:
    client = server.client()
    client.create("/two/child", makepath=True)
    server.client().delete("/two/child")
    client.delete("/two")
    status, text = restore("/two", "--undo")
    assert status == 0, text
    assert client.get_children("/two") == []
    (zxid,) = re.findall(r"warning: .*--before (\w+)", text)
    assert restore("/two", "--before", zxid)[0] == 0
    assert client.get_children("/two") == ["child"]

    client.delete("/two", recursive=True)
    client.create("/two/newer", makepath=True)
    status, text = restore("/two", "--undo")
    assert_fails((status, text), "node_exists", "--before")
    (zxid,) = re.findall(r"--before (\w+)", text)
    assert restore("/two", "--before", zxid, "--only-missing")[0] == 0
    assert sorted(client.get_children("/two")) == ["child", "newer"]


def test_what_cannot_be_undone_is_refused(server: Server, restore: Restore) -> None:
    client, owner = server.client(), server.client()
    client.create("/created")
    for path in ("/released", "/closed"):
        owner.create(path, ephemeral=True)
    owner.delete("/released")
    owner.stop()
    for path, more, code in [
        ("/never", (), "no_change_recorded"),
        ("/created", (), "nothing_to_undo"),
        ("/released", (), "ephemeral_znode"),
        ("/closed", (), "ephemeral_znode"),
        ("/created", ("--at", "1m"), "usage"),
        ("/created", ("--from-backup",), "usage"),
    ]:
        assert_fails(restore(path, "--undo", *more), code, more[0] if more else path)
    assert client.exists("/created")


def test_a_change_that_a_restore_has_discarded_is_not_undone(run_zkd: RunZkd) -> None:
    with zkd.testing.server(frontends=1) as server:
        client, restore = server.client(), ("restore", "--data", server.data_dir)
        client.create("/a")
        zxid = client.set("/a", b"kept").mzxid
        client.set("/a", b"discarded")
        client.set("/a", b"discarded, too")
        client.stop()
        server.stop()
        assert run_zkd(*restore, "--at", zxid, "--replace")[0] == 0
        server.start()
        assert_fails(run_zkd(*restore, "--path", "/a", "--undo"), "no_change_recorded")
        client = server.client()
        client.set("/a", b"bad")
        assert run_zkd(*restore, "--path", "/a", "--undo")[0] == 0
        assert client.get("/a")[0] == b"kept"
