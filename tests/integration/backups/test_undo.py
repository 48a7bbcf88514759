"""`zkd undo PATH` after a mistake that stands alone."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE

import zkd.testing
from tests.harness.errors import assert_facts, assert_fails
from tests.harness.servers import free_port
from tests.integration.backups.undoing import answering_on_terminal
from tests.integration.conftest import RunZkd
from zkd.testing import Server

Restore = Callable[..., tuple[int, str]]


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server(frontends=1) as server:
        yield server


@pytest.fixture(name="restore")
def _restore(server: Server, run_zkd: RunZkd) -> Restore:
    return lambda path, *more: run_zkd("undo", path, server.data_dir, "--yes", *more)


def test_a_change_is_undone_without_the_later_changes_below(
    server: Server, restore: Restore
) -> None:
    client = server.client()
    client.create("/set/child", b"old", makepath=True)
    client.set("/set", b"good")
    zxid = client.set("/set", b"bad").mzxid
    client.set("/set/child", b"new")
    client.create("/set/newer")
    status, text = restore("/set", "--plan")
    assert status == 0, text
    assert re.search(rf"would undo .*setData .*/set .*{zxid:#x}\b", text)
    assert_facts(text, "warning: ", f"--action {zxid - 1:#x}..{zxid + 1:#x}")
    assert client.get("/set")[0] == b"bad"

    status, text = restore("/set")
    assert status == 0, text
    assert "0 created, 1 changed, 0 deleted" in text
    assert (client.get("/set")[0], client.get("/set/child")[0]) == (b"good", b"new")
    assert client.exists("/set/newer")
    assert re.search(r"(?m)^to undo: zkd undo /set .* --yes$", text), text
    assert_facts(restore("/set")[1], "already undone")
    assert client.get("/set")[0] == b"good"

    client.set_acls("/set", READ_ACL_UNSAFE)
    assert restore("/set")[0] == 0
    assert (client.get("/set")[0], client.get_acls("/set")[0]) == (b"good", OPEN_ACL_UNSAFE)


def test_a_change_between_the_deletions_is_kept(server: Server, restore: Restore) -> None:
    builder, deleter = server.client(), server.client()
    for path in ("/mixed/early", "/mixed/late"):
        builder.create(path, makepath=True)
    deleter.delete("/mixed/early")
    builder.set("/mixed/late", b"newer")
    deleter.delete("/mixed", recursive=True)
    assert restore("/mixed")[0] == 0
    assert builder.exists("/mixed/early")
    assert builder.get("/mixed/late")[0] == b"newer"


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
    status, text = run_zkd("undo", "/all", server.data_dir, "--yes", "--json")
    assert status == 0, text
    report, message, warning = text.splitlines()
    assert_facts(warning, "does not undo another action, which deleted 1 znode")
    assert json.loads(report)["created"] == 12
    assert re.match(r"undoing .*deletion .*/all .*0x\w+ to 0x\w+\b", message)
    assert [client.get(path)[0].decode() for path in paths[1:]] == paths[1:]
    assert client.get("/all")[0] == b"top"
    assert not client.exists("/all/a/0")


def test_an_earlier_deletion_by_another_client_is_named_and_stays(
    server: Server, restore: Restore, run_zkd: RunZkd
) -> None:
    client = server.client()
    client.create("/two/child", makepath=True)
    server.client(auth_data=[("digest", "other:x")]).delete("/two/child")
    client.delete("/two")
    status, text = restore("/two")
    assert (status, client.get_children("/two")) == (0, []), text
    (command,) = re.findall(r"warning: .*`zkd (.*)`", text)
    assert run_zkd(*shlex.split(command), "--yes")[0] == 0
    assert client.get_children("/two") == ["child"]


def test_what_cannot_be_undone_is_refused(server: Server, restore: Restore) -> None:
    client, owner = server.client(), server.client()
    client.create("/created")
    for path in ("/released", "/closed"):
        owner.create(path, ephemeral=True)
    owner.delete("/released")
    client.create("/taken", ephemeral=True)
    owner.delete("/taken")
    owner.stop()
    for path, code in [
        ("/never", "no_change_recorded"),
        ("/created", "nothing_to_undo"),
        ("/taken", "ephemeral_znode"),
        ("/released", "ephemeral_znode"),
        ("/closed", "ephemeral_znode"),
    ]:
        assert_fails(restore(path), code, path)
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
        assert_fails(run_zkd("undo", "/a", server.data_dir, "--yes"), "no_change_recorded")
        client = server.client()
        client.set("/a", b"bad")
        assert run_zkd("undo", "/a", server.data_dir, "--yes")[0] == 0
        assert client.get("/a")[0] == b"kept"


# -- zkd undo --------------------------------------------------------------------------------------


@pytest.fixture(name="undo")
def _undo(server: Server, run_zkd: RunZkd) -> Restore:
    return lambda path, *more: run_zkd("undo", path, server.data_dir, *more)


@pytest.fixture(name="answering")
def _answering(server: Server, monkeypatch: pytest.MonkeyPatch) -> Restore:
    return partial(answering_on_terminal, monkeypatch, server)


def test_undo_shows_the_change_and_its_author_and_asks(
    server: Server, undo: Restore, answering: Restore, run_zkd: RunZkd
) -> None:
    client = server.client()
    client.add_auth("digest", "ops:secret")
    zxid = client.set(client.create("/asked", b"good"), b"bad\x1b").mzxid
    facts = hex(zxid), "digest:ops", hex(client.client_id[0]), "- bad\\x1b", "+ good"
    assert_fails(undo("/asked"), "confirmation_required", "--yes", *facts)
    for wanted, (status, text) in enumerate(
        [undo("/asked", "--plan", "-y"), answering("", "/asked")]
    ):
        assert status == wanted, text
        assert_facts(text, *facts)
    assert client.exists("/asked").mzxid == zxid

    status, text = answering("y", "/asked", meanwhile=lambda: client.create("/asked/child"))
    assert (status, client.get("/asked")[0]) == (0, b"good"), text
    (way_back,) = re.findall(r"to undo: zkd (.*)", text)
    assert run_zkd(*shlex.split(way_back))[0] == 0
    assert (client.get("/asked")[0], client.get_children("/asked")) == (b"bad\x1b", ["child"])


def test_undo_does_only_what_was_confirmed(server: Server, answering: Restore) -> None:
    client = server.client()
    zxid = client.set(client.create("/raced", b"1"), b"2").mzxid
    result = answering("y", "/raced", meanwhile=lambda: client.set("/raced", b"3"))
    assert_fails(result, "concurrent_writes", "/raced")
    result = answering("y", "/raced", "--at", zxid, meanwhile=lambda: client.create("/raced/new"))
    assert_fails(result, "concurrent_writes", "/raced")
    write = "/raced/new", b"unseen"  # to a znode that the plan deletes
    result = answering("y", "/raced", "--at", zxid, meanwhile=lambda: client.set(*write))
    assert_fails(result, "concurrent_writes", "/raced")
    assert (client.get("/raced")[0], client.get_children("/raced")) == (b"3", ["new"])


def test_undo_to_a_point_in_time_names_only_whom_it_affects(
    server: Server, undo: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    deleter, writer, holder = server.client(), server.client(), server.client()
    for number in range(25):
        writer.create(f"/timed/old/{number}", makepath=True)
    at = "--at", writer.last_zxid
    deleter.delete("/timed/old", recursive=True)
    writer.create("/timed/new")
    holder.create("/timed/lock", ephemeral=True)

    def authors(*more: object) -> tuple[list[tuple[int, int]], int]:
        report = json.loads(undo("/timed", *at, "--json", *more)[1].splitlines()[0])
        named = [(int(author["session"], 16), author["changes"]) for author in report["authors"]]
        return named, report["other_changes"]

    deletions, creation = (deleter.client_id[0], 26), (writer.client_id[0], 1)
    assert authors("--plan") == ([deletions, creation], 0)
    monkeypatch.setattr("zkd.ops.restore.undoing.SESSIONS_COUNTED", 1)
    assert authors("--plan") == ([deletions], 1)
    assert undo("/timed", *at)[1].count("create /timed/old") <= 20
    assert undo("/timed", *at, "--plan")[1].count("create /timed/old") == 26
    assert authors("--only-missing", "--yes") == ([deletions], 0)
    assert sorted(writer.get_children("/timed")) == ["lock", "new", "old"]
    assert undo("/timed", *at, "--yes")[0] == 0
    assert sorted(writer.get_children("/timed")) == ["lock", "old"]
    assert undo("/timed", "--at", "now")[0] == 0, "an empty plan needs no confirmation"


def test_undo_to_a_point_in_time_shows_the_value_of_a_single_znode(
    server: Server, undo: Restore
) -> None:
    client = server.client()
    zxid = client.set(client.create("/valued"), b"workers=4").mzxid
    client.set("/valued", b"workers=8")
    text = undo("/valued", "--at", zxid, "--plan")[1]
    assert re.findall(r"workers=(\d)", text) == ["8", "4"]


def test_a_misplaced_argument_gets_a_hint(server: Server, run_zkd: RunZkd, tmp_path) -> None:
    data, znode = server.data_dir, "/misplaced/znode"
    for arguments in [
        (znode, "--at", "10m", "--data", data),
        (znode, data, "--before", "0x5"),
        (znode, data, "--live"),
        (data, znode, "--at", "10m"),
        ("--undo", znode),
        ("--undo", znode, data),
        ("--undo", znode, "--plan"),
    ]:
        status, text = run_zkd("restore", *arguments)
        assert status == 2, text
        assert_facts(text, f"zkd undo {znode}", f"--path {znode}")
    assert_fails(run_zkd("restore", data, "--path", znode, "--undo"), "usage", "zkd undo")
    assert "zkd undo" not in run_zkd("restore", tmp_path / "mistyped.zkd", data, "--live")[1]
    assert_fails(run_zkd("undo", znode, "10m"), "usage", "--at 10m")
    assert_fails(run_zkd("undo", data, znode), "usage", "SERVER", "PATH")
    assert_fails(run_zkd("undo", znode, data, "--only-missing"), "usage", "--at")
    assert_fails(run_zkd("undo", znode, data, "--at", 1, "--before", 2), "usage", "--before")
    assert_fails(run_zkd("undo", znode, data, "--at", 1, "--action", "0x1"), "usage", "--action")
    for name in ("7", "0x5..0x4", "0x5,", "0x0"):
        assert_fails(run_zkd("undo", znode, data, "--action", name), "usage", "0x1a..0x2f")
    assert_fails(run_zkd("undo", znode, data, "--action", "0xffffff"), "moment_unavailable")


def test_a_connect_string_may_have_a_chroot_and_several_servers(
    server: Server, run_zkd: RunZkd
) -> None:
    client = server.client()
    client.create("/kafka/topics/a", b"a", makepath=True)
    server.client().delete("/kafka/topics", recursive=True)
    closed = f"127.0.0.1:{free_port()}"
    assert_fails(run_zkd("undo", "/topics", f"{closed}/kafka"), "not_running", closed)
    given = f"{closed},{server.hosts}/kafka"
    assert_fails(run_zkd("history", "/topics", given), "invalid_address", "/kafka", "HOST:PORT")
    assert run_zkd("undo", "/topics", given, "--yes")[0] == 0
    assert client.get("/kafka/topics/a")[0] == b"a"
