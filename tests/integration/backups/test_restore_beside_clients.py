"""What a restore and an import leave to the clients that are connected meanwhile."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.exceptions import BadVersionError
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl

import zkd.testing
from tests.harness import wire
from tests.harness.errors import assert_fails
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.ops.restore.live import LiveRestore
from zkd.testing import Server

MAXBUFFER = 20_000
CREATE_CONTAINER = 19


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server({"jute.maxbuffer": MAXBUFFER}) as server:
        yield server


def restore(server: Server, path: str, zxid: int) -> tuple[object, ...]:
    config = server.folder / "restore.cfg"
    config.write_text(
        f"dataDir={server.data_dir}\nruntime.dir={server.folder}/run\n"
        f"clientPort={server.port}\njute.maxbuffer={MAXBUFFER}\n"
    )
    return "restore", config, "--path", path, "--at", zxid


def test_a_held_lock_stays_and_a_stale_version_fails(server: Server, run_zkd: RunZkd) -> None:
    client = server.client()
    client.create("/app", b"old")
    arguments = restore(server, "/app", client.last_zxid)
    held = client.create("/app/lock/n-", ephemeral=True, sequence=True, makepath=True)
    stale = [0, client.set("/app", b"new").version]
    session = hex(client.client_id[0])

    assert re.search(f"(?m)^keep {held} .*{session}", run_zkd(*arguments, "--plan")[1])
    done = json.loads(run_zkd(*arguments, "--json")[1])
    assert (done["deleted"], done["ephemerals_kept"]) == (0, [{"path": held, "session": session}])
    assert client.get("/app")[0] == b"old"
    assert client.exists(held)
    for version in stale:
        with pytest.raises(BadVersionError):
            client.set("/app", b"lost update", version)
    status, printed = run_zkd(*arguments, "--delete-ephemerals")
    assert (status, f"warning: session {session}" in printed) == (0, True)
    assert client.get_children("/app") == []


def test_a_full_znode_comes_back(server: Server, run_zkd: RunZkd, tmp_path: Path) -> None:
    client, file = server.client(), tmp_path / "export"
    full = b"x" * (MAXBUFFER - 20 - len("/big/full"))
    for name in ("a", "b", "full"):
        client.create(f"/big/{name}", b"y" * (MAXBUFFER // 2), makepath=True)
    arguments = restore(server, "/big", client.set("/big/full", full).mzxid)
    assert run_zkd("subtree", "export", "/big", server.hosts, "--output", file)[0] == 0
    client.set("/big/full", b"")
    importing = "subtree", "import", file, server.hosts, "--max-request", MAXBUFFER
    for command, version in ((arguments, 3), (arguments, 1), (importing, 1)):
        status, printed = run_zkd(*command)
        assert status == 0, printed
        data, stat = client.get("/big/full")
        assert (data == full, stat.version, len(client.get_children("/big"))) == (True, version, 3)
        client.delete("/big", recursive=True)


def test_an_import_closes_a_znode_before_it_writes_the_secret(
    server: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    client, file = server.client(auth_data=[("digest", "ops:pw")]), tmp_path / "export"
    closed = [make_digest_acl("ops", "pw", all=True)]
    client.create("/key", b"secret", acl=closed)
    assert run_zkd("subtree", "export", "/key", server.data_dir, "--output", file)[0] == 0
    client.set("/key", b"public")
    client.set_acls("/key", OPEN_ACL_UNSAFE)
    status, printed = run_zkd("subtree", "import", file, server.hosts, "--overwrite")
    assert status == 0, printed
    assert client.get_acls("/key")[0] == closed
    at = client.exists("/key").mzxid
    shown = json.loads(run_zkd("show", "/key", server.data_dir, "--at", at, "--json")[1])
    assert shown["data"] == "secret"
    assert [one["scheme"] for one in shown["acl"] if "r" in one["permissions"]] == ["digest"]


def test_sigterm_leaves_no_temporary_tree(server: Server, tmp_path: Path) -> None:
    """The command waits for a reader of its output, which is longer than a pipe holds."""
    client = server.client()
    client.create("/many")
    zxid = client.last_zxid
    for number in range(10):
        client.create(f"/many/{number}" + "x" * 15_000)
    command = [sys.executable, "-m", "zkd", *map(str, restore(server, "/many", zxid)), "--plan"]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
        assert process.stdout is not None
        assert process.stdout.read(6) == b"delete"
        assert list(tmp_path.glob("zkd-*/snapshot.*"))
        process.terminate()
        until(lambda: process.poll() is not None)
    assert (process.returncode, list(tmp_path.iterdir())) == (-signal.SIGTERM, [])


def create_containers(server: Server, *paths: str) -> None:
    with wire.Client(server.port) as client:
        for path in paths:
            client.ask(CREATE_CONTAINER, wire.create(path, b"", wire.OPEN, 4))


def after_the_plan(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    carry_out = LiveRestore.carry_out
    monkeypatch.setattr(LiveRestore, "carry_out", lambda *given: (action(), carry_out(*given))[1])


def test_a_parent_that_a_client_creates_as_a_container_keeps_the_restored_children(
    server: Server, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Curator creates missing parents as containers."""
    client = server.client()
    client.create("/raced", b"top")
    client.create("/raced/child", b"value")
    client.delete(used := client.create("/raced/item-", sequence=True))
    arguments = restore(server, "/raced", client.last_zxid)
    client.delete("/raced", recursive=True)
    after_the_plan(monkeypatch, lambda: create_containers(server, "/raced"))
    assert run_zkd(*arguments)[0] == 0
    assert [client.get(path)[0] for path in ("/raced", "/raced/child")] == [b"top", b"value"]
    assert client.create("/raced/item-", sequence=True) > used


def test_versions_and_cversion_grow_through_a_restore(server: Server, run_zkd: RunZkd) -> None:
    client = server.client()
    for name in ("a", "b", "typed"):
        client.create(f"/grows/{name}", b"old", makepath=True)
    arguments = restore(server, "/grows", client.last_zxid)
    for name in ("a", "b", "typed"):
        client.delete(f"/grows/{name}")
    create_containers(server, "/grows/typed")
    client.sync("/grows")
    before = client.exists("/grows")
    assert "delete /grows/typed\ncreate /grows/typed\n" in run_zkd(*arguments, "--plan")[1]
    assert run_zkd(*arguments)[1].endswith(": 3 created, 0 changed, 1 deleted\n")
    assert client.exists("/grows").cversion > before.cversion
    with pytest.raises(BadVersionError):
        client.set("/grows/typed", b"stale", 0)
    with pytest.raises(BadVersionError):
        client.set_acls("/grows/typed", OPEN_ACL_UNSAFE, 0)


def test_a_znode_that_a_new_child_saves_from_replacement_gets_its_data(
    server: Server, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = server.client()
    client.create("/saved", b"top")
    arguments = restore(server, "/saved", client.last_zxid)
    client.delete("/saved")
    create_containers(server, "/saved")
    after_the_plan(monkeypatch, lambda: client.create("/saved/new"))
    assert run_zkd(*arguments)[0] == 0
    assert (client.get("/saved")[0], client.get_children("/saved")) == (b"top", ["new"])


@pytest.mark.parametrize("options", [(), ("--only-missing",)])
def test_children_come_back_if_their_empty_container_is_removed_meanwhile(
    server: Server, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]
) -> None:
    client, top = server.client(), f"/emptied-{len(options)}"
    create_containers(server, top, f"{top}/queue")
    item = client.create(f"{top}/queue/item-", b"value", sequence=True)
    arguments = restore(server, top, client.last_zxid)
    client.delete(item)
    after_the_plan(monkeypatch, lambda: client.delete(top, recursive=True))  # as the server does
    assert run_zkd(*arguments, *options)[0] == 0
    assert client.get(item)[0] == b"value"
    assert client.create(f"{top}/queue/item-", sequence=True) > item


def test_znodes_below_a_present_ephemeral_are_not_reported_as_created(
    server: Server, run_zkd: RunZkd
) -> None:
    client = server.client()
    client.create("/held/child", makepath=True)
    zxid = client.last_zxid
    client.delete("/held", recursive=True)
    client.create("/held", ephemeral=True)
    status, printed = run_zkd(*restore(server, "/held/child", zxid))
    assert_fails((status, printed), "ephemeral_znode", "/held")
    done = json.loads(run_zkd(*restore(server, "/held", zxid), "--only-missing", "--json")[1])
    assert (done["created"], len(done["ephemerals_kept"])) == (0, 1)
