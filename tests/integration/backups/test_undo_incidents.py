"""`zkd undo` takes back one client's action while an application keeps writing."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl

import zkd.testing
from tests.harness import wire
from tests.harness.errors import assert_facts, assert_fails
from tests.integration.backups.undoing import answering_on_terminal, report_of
from tests.integration.conftest import RunZkd
from zkd.ops.restore.reverting import LiveUndo
from zkd.testing import Server

Undo = Callable[..., tuple[int, str]]
LOGIN = [("digest", "app:a")]
CLOSED = [make_digest_acl("app", "a", all=True)]
CONTAINER = 4


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server(frontends=1) as server:
        yield server


@pytest.fixture(scope="module", name="app")
def _app(server: Server) -> KazooClient:
    return server.client(auth_data=LOGIN)


@pytest.fixture(name="operator")
def _operator(server: Server) -> KazooClient:
    return server.client(auth_data=LOGIN)


@pytest.fixture(name="undo")
def _undo(server: Server, run_zkd: RunZkd) -> Undo:
    return lambda path, *more: run_zkd("undo", path, server.data_dir, *more)


def fill(client: KazooClient, top: str, count: int = 3) -> None:
    client.create(top, b"settings", CLOSED)
    for _ in range(count):
        client.create(f"{top}/job-", b"old", CLOSED, sequence=True)


def advised(result: tuple[int, str]) -> list[str]:
    """The arguments of the command that a refusal advises."""
    return shlex.split(re.findall(r"`zkd (undo .*?)`", " ".join(result[1].split()))[-1])


def test_a_parent_that_was_created_again_empty_gets_its_data_acl_and_counter(
    app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/blank")
    operator.delete("/blank", recursive=True)
    app.create("/blank/member", ephemeral=True, makepath=True)
    refusal = undo("/blank", "--yes")
    assert_fails(refusal, "node_exists", "deleted 4 znodes", hex(operator.client_id[0]))
    report = report_of(run_zkd(*advised(refusal), "--yes", "--json"))
    assert (report["created"], report["conflicts"], report["exact"]) == (3, [], True)
    assert (app.get("/blank")[0], app.get_acls("/blank")[0]) == (b"settings", CLOSED)
    assert app.exists("/blank/member")
    assert app.create("/blank/job-", sequence=True) > "/blank/job-0000000002"

    assert run_zkd(*shlex.split(report["undo"])[1:])[0] == 0
    assert app.get("/blank")[0] == b""
    assert len(app.get_children("/blank")) == 2


def test_defaults_that_the_application_wrote_are_a_conflict(
    app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/defaults")
    operator.delete("/defaults", recursive=True)
    app.set(app.create("/defaults"), b"built-in\x1b")
    refusal = undo("/defaults", "--yes")
    assert_fails(refusal, "action_required", "--before")
    assert app.get_children("/defaults") == []

    status, text = run_zkd(*advised(refusal), "--yes")
    assert (status, len(app.get_children("/defaults"))) == (0, 3), text
    assert_facts(text, "built-in\\x1b", "settings", "digest:app:x:cdrwa", "kept /defaults")
    assert_facts(text, "/defaults is more open than before: world:anyone gains cdrwa")
    assert "as it was" not in text

    (command,) = re.findall(r"instead: zkd (.*)", text)
    report = report_of(run_zkd(*shlex.split(command), "--yes", "--json"))
    (conflict,) = report["conflicts"]
    assert (conflict["newer"]["data"], conflict["older"]["data"]) == ("built-in\x1b", "settings")
    assert (conflict["chosen"], report["exact"]) == ("older", True)
    assert (app.get("/defaults")[0], app.get_acls("/defaults")[0]) == (b"settings", CLOSED)


def test_a_repeated_deleteall_is_one_action(
    server: Server, app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/repeated")
    for name in operator.get_children("/repeated"):
        operator.delete(f"/repeated/{name}")
    assert advised(undo("/repeated", "--yes"))[-1].startswith("0x"), "an interrupted one is advised"
    app.create("/repeated/late", b"late")
    server.client(auth_data=LOGIN).delete("/repeated", recursive=True)
    refusal = undo("/repeated", "--yes")
    assert_fails(refusal, "action_required", "deleted 5 znodes", "deleted 2 znodes")
    assert run_zkd(*advised(refusal), "--yes")[0] == 0
    assert len(app.get_children("/repeated")) == 4


def test_an_interrupted_deleteall_is_not_hidden_by_an_earlier_change_or_a_busy_application(
    app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/busy")
    app.set("/busy", b"wanted")
    for name in operator.get_children("/busy"):
        operator.delete(f"/busy/{name}")
    for _ in range(30):
        app.set(path := app.create("/busy/task-", sequence=True), b"taken")
        app.delete(path)
    refusal = undo("/busy", "--yes")
    assert_fails(refusal, "action_required", "deleted 3 znodes")
    assert run_zkd(*advised(refusal), "--yes")[0] == 0
    assert (app.get("/busy")[0], len(app.get_children("/busy"))) == (b"wanted", 3)


@pytest.mark.parametrize("children", [1, 3])
def test_the_loss_of_all_children_is_not_hidden_by_an_earlier_change(
    app: KazooClient, operator: KazooClient, undo: Undo, children: int
) -> None:
    fill(app, top := f"/emptied-{children}", children)
    app.set(top, b"wanted")
    operator.set(f"{top}/job-0000000000", b"looked at")
    for name in operator.get_children(top):
        operator.delete(f"{top}/{name}")
    assert_fails(undo(top, "--yes"), "action_required", f"deleted {children} znode")


def test_a_heartbeat_after_a_failed_deleteall_is_not_taken_for_the_mistake(
    app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/beating")
    for name in operator.get_children("/beating")[:2]:
        operator.delete(f"/beating/{name}")
    app.set("/beating", b"heartbeat")
    refusal = undo("/beating", "--yes")
    assert_fails(refusal, "action_required", "deleted 2 znodes")
    assert run_zkd(*advised(refusal), "--yes")[0] == 0
    assert (app.get("/beating")[0], len(app.get_children("/beating"))) == (b"heartbeat", 3)


def test_the_undo_of_an_applications_write_warns_of_the_overwrite_before_it(
    app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    zxid = operator.set(app.create("/derived", b"good"), b"bad").mzxid
    app.set("/derived", b"bad, and derived from it")
    assert re.search(rf"warning: .*--action {zxid:#x}\b", undo("/derived", "--plan")[1])


def test_a_default_in_a_deleted_leaf_is_not_taken_for_the_mistake(
    server: Server, app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    operator.delete(app.create("/leaf", b"precious"))
    server.client().set(app.create("/leaf"), b"default")
    assert_fails(undo("/leaf", "--yes"), "action_required", "deleted 1 znode")
    app.set("/leaf", b"the next value")
    assert_fails(undo("/leaf", "--yes"), "action_required", "deleted 1 znode")


@pytest.mark.parametrize("beside", ["later writes", "a redeployment", "a released lock"])
def test_a_wrong_value_is_undone_without_a_choice(
    server: Server, app: KazooClient, operator: KazooClient, undo: Undo, beside: str
) -> None:
    top, other = "/plain-" + beside.split()[-1], server.client(auth_data=LOGIN)
    fill(app, top)
    if beside == "a redeployment":
        other.delete(top, recursive=True)
        fill(operator, top)
    if beside == "a released lock":
        multi = operator.transaction()
        multi.set_data(top, b"wrong")
        multi.delete(operator.create(f"{top}-lock", ephemeral=True))
        multi.commit()
    else:
        operator.set(top, b"wrong")
    for name in app.get_children(top) if beside == "later writes" else ():
        other.set(f"{top}/{name}", b"updated")
    status, text = undo(top, "--yes")
    assert (status, app.get(top)[0]) == (0, b"settings"), text


def test_a_multi_is_undone_whole(
    app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    for name in ("host", "secret", "gone"):
        app.create(f"/db/{name}", b"old", makepath=True)
    multi = operator.transaction()
    multi.set_data("/db/host", b"new")
    multi.set_data("/db/secret", b"new")
    multi.delete("/db/gone")
    multi.create("/db/added")
    multi.commit()
    refusal = undo("/db/host", "--yes")
    assert_fails(refusal, "part_of_multi", "zkd undo /db ")
    assert app.get("/db/host")[0] == b"new"
    assert run_zkd(*advised(refusal), "--yes")[0] == 0
    values = {name: app.get(f"/db/{name}")[0] for name in app.get_children("/db")}
    assert values == dict.fromkeys(("host", "secret", "gone"), b"old")


def test_a_recursive_setacl_is_undone_beside_newer_data(
    server: Server, app: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    fill(app, "/opened")
    shell = "shell", "-s", server.hosts, "--auth", "digest:app:a"
    assert run_zkd(*shell, "setAcl", "-R", "/opened", "world:anyone:cdrwa")[0] == 0
    app.set("/opened/job-0000000001", b"newer")
    refusal = undo("/opened", "--yes")
    assert_fails(refusal, "action_required", "set the ACL of 4 znodes")
    assert report_of(run_zkd(*advised(refusal), "--yes", "--json"))["exact"]
    assert app.get_acls("/opened/job-0000000001")[0] == CLOSED
    assert app.get("/opened/job-0000000001")[0] == b"newer"


def test_an_import_is_one_action(
    server: Server, app: KazooClient, undo: Undo, run_zkd: RunZkd, tmp_path, monkeypatch
) -> None:
    # A busy machine can pause for more than the usual time between two batches.
    monkeypatch.setattr("zkd.ops.restore.actions.PAUSE_MS", 30_000)
    for name in ("both", "new/child"):
        app.create(f"/source/{name}", b"imported", makepath=True)
    for name in ("both", "surplus"):
        app.create(f"/imported/{name}", b"old", makepath=True)
    app.set_acls("/imported/both", CLOSED)
    remote, file = ("-s", server.hosts, "--auth", "digest:app:a"), tmp_path / "export"
    assert run_zkd("subtree", "export", "/source", *remote, "--output", file)[0] == 0
    options = "--into", "/imported", "--overwrite", "--delete-others", "--yes"
    assert run_zkd("subtree", "import", file, *remote, *options)[0] == 0
    app.create("/imported/new/own")
    action = report_of(undo("/imported", "--json"))["actions"][0]
    assert action["znodes"] == {"create": 2, "delete": 1, "setData": 1, "setAcl": 1}
    report = report_of(undo("/imported", "--action", action["action"], "--yes", "--json"))
    assert report["kept"] == [{"path": "/imported/new", "reason": "not_empty"}]
    assert sorted(app.get_children("/imported")) == ["both", "new", "surplus"]
    assert app.get_children("/imported/new") == ["own"]
    assert (app.get("/imported/both")[0], app.get_acls("/imported/both")[0]) == (b"old", CLOSED)


def test_a_wrong_value_that_was_set_twice_is_not_reported_as_undone(
    app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    app.create("/set-twice", b"good")
    first = operator.set("/set-twice", b"bad").mzxid
    operator.set("/set-twice", b"bad")
    name = f"{first:#x}..{first + 1:#x}"
    assert_fails(undo("/set-twice", "--yes"), "action_required", name)
    assert undo("/set-twice", "--action", name, "--yes")[0] == 0
    assert app.get("/set-twice")[0] == b"good"


def test_lost_ephemerals_are_named_with_their_open_sessions(
    server: Server, app: KazooClient, operator: KazooClient, undo: Undo, run_zkd: RunZkd
) -> None:
    ended = server.client()
    for client, name in ((app, "lost"), (app, "again"), (app, "released"), (ended, "ended")):
        client.create(f"/ids/all/{name}", ephemeral=True, makepath=True)
    before = app.exists("/ids/all/ended").czxid
    app.delete("/ids/all/released")
    operator.delete("/ids", recursive=True)
    ended.stop()
    text = undo("/ids", "--yes")[1]
    address = f"127.0.0.1:{app._connection._socket.getsockname()[1]}"
    assert_facts(text, "/ids/all/lost", "/ids/all/again", hex(app.client_id[0]), address)
    assert not re.search("released|ended", text), text

    app.create("/ids/all/again", ephemeral=True)
    lost = [{"path": "/ids/all/lost", "session": hex(app.client_id[0]), "address": address}]
    restore = "restore", "--data", server.data_dir, "--path", "/ids", "--at", before
    report = report_of(run_zkd(*restore, "--json"))
    assert (report["lost_ephemerals"], report["exact"]) == (lost, False)
    assert "as it was" not in run_zkd(*restore)[1]
    app.create("/ids/all/lost", ephemeral=True)
    assert "as it was" in run_zkd(*restore)[1]


def test_only_missing_names_the_znodes_that_differ(
    app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    fill(app, "/missing")
    before = app.last_zxid
    operator.delete("/missing", recursive=True)
    app.create("/missing")
    report = report_of(undo("/missing", "--at", before, "--only-missing", "--yes", "--json"))
    assert report["kept"] == [{"path": "/missing", "reason": "exists"}]
    assert [one["path"] for one in report["more_open"]] == ["/missing"]


def test_a_parent_of_another_type_and_an_ephemeral_in_the_way_are_named(
    server: Server, app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    for path in ("/typed/box/child", "/typed/lock/child"):
        app.create(path, b"old", makepath=True)
    first = app.last_zxid + 1
    operator.delete("/typed", recursive=True)
    app.create("/typed/lock", ephemeral=True, makepath=True)
    with wire.Client(server.port) as raw:
        raw.ask(wire.CREATE_CONTAINER, wire.create("/typed/box", b"", wire.OPEN, CONTAINER))
    report = report_of(undo("/typed", "--action", f"{first:#x}..", "--yes", "--json"))
    assert {one["path"]: one["reason"] for one in report["kept"]} == {
        "/typed/box": "type",
        "/typed/lock": "ephemeral",
        "/typed/lock/child": "ephemeral",
    }
    assert app.get("/typed/box/child")[0] == b"old"


def test_writes_between_the_plan_and_the_undo_are_decided_or_named(
    app: KazooClient, operator: KazooClient, undo: Undo, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(app, "/racing", 0)
    for name in ("set", "parent", "parent/child", "leaf"):
        app.create(f"/racing/{name}", b"old", CLOSED)
    first = operator.set("/racing/set", b"bad").mzxid
    operator.delete("/racing/parent", recursive=True)
    operator.delete("/racing/leaf")

    def race() -> None:
        app.set("/racing/set", b"raced")
        app.create("/racing/parent")
        app.create("/racing/leaf", b"raced")

    carry_out = LiveUndo.carry_out
    monkeypatch.setattr(LiveUndo, "carry_out", lambda *given: (race(), carry_out(*given))[1])
    report = report_of(undo("/racing", "--action", f"{first:#x}..", "--yes", "--json"))
    assert report["kept"] == [{"path": "/racing/leaf", "reason": "newer"}]
    assert report["overwritten"] == ["/racing/set"]
    assert (report["created"], report["changed"]) == (1, 2)
    assert (app.get("/racing/parent")[0], app.get_acls("/racing/parent")[0]) == (b"old", CLOSED)


def test_a_terminal_asks_for_the_action_and_for_each_conflict(
    server: Server, app: KazooClient, operator: KazooClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "abc":
        app.create(f"/asking/{name}", b"old", makepath=True)
    operator.delete("/asking", recursive=True)
    for name in "ab":
        app.create(f"/asking/{name}", b"new", makepath=True)
    status, text = answering_on_terminal(monkeypatch, server, "9,1,each,O,,y", "/asking")
    assert status == 0, text
    assert [app.get(f"/asking/{name}")[0] for name in "abc"] == [b"old", b"new", b"old"]

    operator.set("/asking/c", b"bad")
    app.set("/asking", b"good")
    status, text = answering_on_terminal(monkeypatch, server, "2,y", "/asking")
    assert (app.get("/asking")[0], app.get("/asking/c")[0]) == (b"good", b"old"), text


def test_the_older_state_overrides_only_a_write_that_was_shown(
    server: Server, app: KazooClient, operator: KazooClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    zxid = operator.set(app.create("/unseen", b"old"), b"bad").mzxid
    arguments = "/unseen", "--action", hex(zxid), "--conflicts", "older"
    write = partial(app.set, "/unseen", b"new")
    result = answering_on_terminal(monkeypatch, server, "y", *arguments, meanwhile=write)
    assert_fails(result, "concurrent_writes")
    assert app.get("/unseen")[0] == b"new"


def test_a_script_decides_single_conflicts(
    app: KazooClient, operator: KazooClient, undo: Undo
) -> None:
    for name in "ab":
        app.create(f"/single/{name}", b"old", makepath=True)
    action = "--action", f"{app.last_zxid + 1:#x}.."
    for writer, value in ((operator, b"bad"), (app, b"new")):
        for name in "ab":
            writer.set(f"/single/{name}", value)
    assert_fails(undo("/single", *action, "--take-older", "/single/x", "-y"), "no_conflict")
    assert undo("/single", *action, "--take-older", "/single/b", "-y")[0] == 0
    assert [app.get(f"/single/{name}")[0] for name in "ab"] == [b"new", b"old"]
    assert app.get_acls("/single/b")[0] == OPEN_ACL_UNSAFE


def test_a_deletion_at_the_beginning_of_the_history_is_not_called_exact(run_zkd: RunZkd) -> None:
    with zkd.testing.server(frontends=1) as server:
        client = server.client()
        for name in "ab":
            client.create(f"/cut/{name}", makepath=True)
        client.delete("/cut/a")
        zxid = client.last_zxid
        server.stop()
        assert run_zkd("restore", "--data", server.data_dir, "--at", zxid, "--replace")[0] == 0
        server.start()
        server.client().delete("/cut", recursive=True)
        undo = partial(run_zkd, "undo", "/cut", server.data_dir, "--json")
        plan = report_of(undo("--plan"))
        report = report_of(undo("--action", plan["action"], "--yes"))
        assert (report["created"], report["exact"]) == (2, False)
        assert plan["history_gap"] == report["history_gap"] is not None
