"""`zkd snapshot` beside running and stopped servers, and `zkd plugins`."""

from __future__ import annotations

import errno
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_error, raises
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from zkd import config as configuration
from zkd.cli import main, snapshot
from zkd.config import Config
from zkd.ops.snapshots import taking
from zkd.ops.snapshots.taking import Taken
from zkd.plugins.api import SnapshotNode, SnapshotSource
from zkd.plugins.formats import ZkdFormat
from zkd.storage.snapshots.snapshot import list_snapshots
from zkd.storage.unfinished import claimed
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

KEEPS = [f"snapshot.keep.{period}" for period in ("hourly", "daily", "weekly", "manual")]
NO_PURGE = {"autopurge.purgeInterval": "0"}
SYSTEM = {"/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"}


def config_of(server: Server, **more: str) -> Config:
    return configuration.load(None, {"dataDir": str(server.data_dir), **more})


def take(server: Server, output: Path | None = None) -> Taken:
    return snapshot.take(config_of(server), "zkd", output)


def contents(path: Path) -> dict[str, SnapshotNode]:
    source = ZkdFormat().read(path)
    try:
        return {node.path: node for node in source.nodes()}
    finally:
        source.close()


def fill(client: Any) -> None:
    """Every kind of change, on nodes that are flushed already and on new ones."""
    client.create("/flushed", b"old")
    client.create("/flushed/gone", b"")
    client.create("/flushed/kept", b"kept")
    client.create("/flushed/e", b"", ephemeral=True)


def change(client: Any) -> None:
    client.set("/flushed", b"new")
    client.delete("/flushed/gone")
    client.set_acls("/flushed/kept", [private_acl()])
    client.create("/later", b"1")
    client.create("/later/child", b"2")
    client.create("/later/child/deep", b"3", ephemeral=True)
    client.create("/later/gone", b"")
    client.delete("/later/gone")
    client.create("/later/again", b"first")
    client.delete("/later/again")
    client.create("/later/again", b"second")


def private_acl() -> Any:
    from kazoo.security import make_digest_acl

    return make_digest_acl("u", "p", all=True)


@pytest.fixture(scope="module", params=["the tree lags behind", "the tree is flushed soon"])
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    lags = request.param == "the tree lags behind"
    settings = {"flush.interval": "1h"} if lags else {"flush.interval": "10ms", "snapCount": "2"}
    with zkd_server(settings) as running:
        yield running


@pytest.fixture(name="by_pages")
def _by_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Forbid the copy by rows, which would hide a wrong copy by pages."""
    monkeypatch.setattr(ZkdFormat, "write", None)


@pytest.mark.usefixtures("by_pages")
def test_what_was_acknowledged_is_in_it(server: Server, tmp_path: Path) -> None:
    client = server.client()
    fill(client)
    take(server, tmp_path / "before")
    change(client)
    taken = take(server, tmp_path / "now")
    found = contents(taken.path)
    assert {path: node.data for path, node in found.items() if path not in SYSTEM} == {
        "/flushed": b"new",
        "/flushed/kept": b"kept",
        "/flushed/e": b"",
        "/later": b"1",
        "/later/child": b"2",
        "/later/child/deep": b"3",
        "/later/again": b"second",
    }
    assert found["/flushed/kept"].acl is not None
    assert found["/later"].acl is None
    stat = client.exists("/later")
    assert int.from_bytes(found["/later"].stat[:8], "big") == stat.czxid
    assert taken.zxid == stat.pzxid
    source = ZkdFormat().read(taken.path)
    assert set(source.sessions()) == {client.client_id[0]}
    assert source.digest is not None
    source.close()


@pytest.mark.usefixtures("by_pages")
def test_snapshots_are_sound_while_the_server_writes(server: Server, tmp_path: Path) -> None:
    """Each is checked by its own digest and counts, and holds one prefix of the history."""
    client = server.client()
    over = threading.Event()

    def write() -> None:
        number = 0
        while not over.is_set():
            client.create(f"/w{number}", b"", ephemeral=number % 3 == 0)
            if number >= 5:
                client.delete(f"/w{number - 5}")
            number += 1

    thread = threading.Thread(target=write)
    thread.start()
    try:
        for number in range(5):
            names = contents(take(server, tmp_path / f"s{number}").path)
            written = sorted(int(name[2:]) for name in names if name.startswith("/w"))
            assert not written or written[-1] - written[0] == len(written) - 1
    finally:
        over.set()
        thread.join()


def test_a_killed_server_leaves_everything_in_its_log() -> None:
    with zkd_server() as killed:
        client = killed.client()
        for number in range(20):
            client.create(f"/n{number}")
        client.stop()
        killed.kill("supervisor")
        taken = take(killed)
        assert {f"/n{number}" for number in range(20)} <= contents(taken.path).keys()
        assert [one.path for one in list_snapshots(killed.data_dir / "snapshots")] == [taken.path]


def names(running: Server) -> list[str]:
    """Of the snapshots, the oldest first."""
    found = (running.data_dir / "snapshots").glob("snapshot.*")
    return [path.name for path in sorted(found, key=lambda path: int(path.suffixes[0][1:], 16))]


def test_old_ones_go_by_the_schedule_alone_and_the_same_is_not_written_twice() -> None:
    """The first snapshot is taken by hand, ten days ago; each later one a day after it."""
    with zkd_server(**NO_PURGE) as running:
        client = running.client()
        keep = dict(zip(KEEPS, ("1", "4", "0", "7d"), strict=True))
        config = config_of(running, **keep)
        paths = []
        for day in range(10):
            client.create(f"/n{day}")
            taken = snapshot.take(config, "zkd", None, by_hand=day in (0, 5))
            assert (taken.fresh, taken.removed) == (True, ())
            at = time.time() - (10 - day) * 86400
            os.utime(taken.path, (at, at))
            paths.append(taken.path)
        before = paths[-1].stat()
        again = snapshot.take(config, "zkd", None, scheduled=True)
        assert (again.path, again.fresh) == (paths[-1], False)
        after = paths[-1].stat()
        assert (after.st_ino, after.st_mtime > before.st_mtime + 80_000) == (before.st_ino, True)
        assert names(running) == [path.name for path in paths[5:]]
        assert set(again.removed) == set(paths[:5])
        assert [path.name for path in paths[5].parent.glob(".*")] == [f".{paths[5].name}.by-hand"]
        client.create("/later")
        config = config_of(running, **NO_PURGE)
        assert snapshot.take(config, "zkd", None, scheduled=True).removed == ()


def test_what_is_no_whole_snapshot_is_not_counted() -> None:
    """Interrupted, empty, of another format: the newest three stay beside them."""
    with zkd_server() as running:
        config = config_of(running, **dict.fromkeys(KEEPS, "0"))
        folder = running.data_dir / "snapshots"
        folder.mkdir()
        left = ["snapshot.ff.zkd", "snapshot.fe", "snapshot.fd.zkd-1.tmp", "snapshot.fd.zkd.copy"]
        (folder / left[0]).touch()
        for name in left[1:]:
            (folder / name).write_text("half")
        with claimed(folder / left[2]):
            for number in range(5):
                running.client().create(f"/n{number}")
                taken = snapshot.take(config, "zkd", None, scheduled=True)
        assert taken.path.exists()
        assert len([name for name in names(running) if name not in left]) == 3
        assert set(left) <= set(names(running))


def test_a_second_snapshot_leaves_the_file_of_an_invisible_process_alone(
    zookeeper: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hourly unit cannot see root's processes."""
    config = config_of(zookeeper)
    monkeypatch.setattr(os, "getpid", lambda: 999_999_999)
    link = os.link

    def after_another_snapshot(source: Path, target: Path) -> None:
        monkeypatch.undo()
        zookeeper.client().create("/later")
        snapshot.take(config, "zkd", None, scheduled=True)
        link(source, target)

    monkeypatch.setattr(os, "link", after_another_snapshot)
    assert snapshot.take(config, "zkd", None).path.exists()
    assert len(names(zookeeper)) == 2


def test_a_server_that_goes_back_does_not_take_old_snapshots_for_its_own(tmp_path: Path) -> None:
    with zkd_server(**NO_PURGE) as running:
        client = running.client()
        client.create("/kept")
        kept = take(running, tmp_path / "kept.zkd")
        for number in range(4):
            client.create(f"/given-up-{number}")
            last = take(running)
        client.stop()
        running.stop()
        assert main(["restore", str(kept.path), "--data", str(running.data_dir), "--replace"]) == 0
        running.start()
        client = running.client()
        client.create("/kept/new")
        taken = take(running)
        assert taken.fresh
        assert not any(path.startswith("/given-up") for path in contents(taken.path))
        assert taken.zxid > last.zxid
        assert len(list(running.data_dir.glob("snapshots/replaced-*/snapshot.*"))) == 4


def test_a_wrong_restore_is_undone_with_the_last_acknowledged_write(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The server was killed, so its tree lacks that write; it has run on the wrong state since."""
    with zkd_server({"flush.interval": "1h"}) as running:
        file = tmp_path / "zoo.cfg"
        file.write_text(f"dataDir={running.data_dir}\nclientPort={running.port}\n")
        wrong = take(running, tmp_path / "wrong.zkd")
        client = running.client()
        client.create("/last", b"acknowledged")
        client.stop()
        running.kill("supervisor")
        running.stop()
        assert main(["restore", str(wrong.path), str(file), "--replace"]) == 0
        command = capsys.readouterr().out.splitlines()[-1].partition("to undo: zkd ")[2]
        assert command == f"restore --undo {file}"
        running.start()
        client = running.client()
        assert client.exists("/last") is None
        client.create("/since")
        client.stop()
        running.stop()
        assert main(command.split()) == 0
        assert "replaced-" in capsys.readouterr().out
        running.start()
        client = running.client()
        assert client.get("/last")[0] == b"acknowledged"
        assert client.exists("/since") is None
        client.stop()
        running.stop()
        assert main(["restore", "--undo", str(file)]) == 2
        assert_error(capsys.readouterr().err, "no_restore")


def test_the_one_just_taken_stays_beside_those_of_an_earlier_server() -> None:
    with zkd_server() as running:
        folder = running.data_dir / "snapshots"
        folder.mkdir()
        for number in range(3):
            (folder / f"snapshot.fffff{number}.zkd").touch()
        assert take(running).path.exists()


def test_a_file_is_never_overwritten(server: Server, tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("mine")
    with raises("file_exists", tmp_path / "mine"):
        take(server, tmp_path / "mine")
    with raises("not_found"):
        take(server, tmp_path / "no" / "folder")
    assert (tmp_path / "mine").read_text() == "mine"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["mine"]


def test_a_damaged_snapshot_is_not_taken_for_one(tmp_path: Path) -> None:
    with zkd_server() as running:
        running.client().create("/a", b"a" * 5000)
        path = take(running).path
        whole = path.read_bytes()
        path.write_bytes(whole.replace(b"a" * 100, b"b" * 100, 1))
        with raises("snapshot_damaged"):
            take(running)


def test_no_data(tmp_path: Path) -> None:
    with raises("no_data"):
        snapshot.take(configuration.load(None, {"dataDir": str(tmp_path)}), "zkd", None)


def test_the_command(server: Server, tmp_path: Path) -> None:
    server.client().create("/command")
    file = tmp_path / "zoo.cfg"
    file.write_text(f"dataDir={server.data_dir}\nclientPort={server.port}\n")
    command = [sys.executable, "-m", "zkd", "snapshot", str(file)]
    done = subprocess.run(
        [*command, "--output", str(tmp_path / "out"), "--json"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    told = json.loads(done.stdout)
    assert told["path"] == str(tmp_path / "out")
    assert told["bytes"] == (tmp_path / "out").stat().st_size
    assert told["nodes"] == len(contents(tmp_path / "out")) + 1
    assert int(told["zxid"], 16) > 0
    assert told["fresh"] is True
    again = subprocess.run(
        [*command, "--output", str(tmp_path / "out")],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (again.returncode, again.stdout) == (2, "")
    assert_error(again.stderr, "file_exists", tmp_path / "out")


BAD_FORMATS = """
    from zkd.plugins.api import SnapshotFormat, hookimpl

    class Base(SnapshotFormat):
        suffix = ".bad"
        def write(self, source, path):
            path.write_text("".join(node.path for node in source.nodes()))
        def verify(self, path):
            return 0
        def read(self, path):
            raise ValueError

    class Raises(Base):
        name = "raises"
        def write(self, source, path):
            path.write_text("half")
            raise RuntimeError("no such luck")

    class Doubts(Base):
        name = "doubts"
        def verify(self, path):
            raise ValueError("line 1 is wrong")

    class Lies(Base):
        name = "lies"

    @hookimpl
    def zkd_snapshot_formats(config):
        return [Raises(), Doubts(), Lies()]
    """


@pytest.mark.parametrize(
    ("name", "code", "fact"),
    [
        ("raises", "plugin_failed", "RuntimeError: no such luck"),
        ("doubts", "snapshot_damaged", "line 1 is wrong"),
        ("lies", "snapshot_damaged", "0x0"),
        ("unheard-of", "plugin_missing", "'unheard-of'"),
    ],
)
def test_a_format_that_fails_leaves_nothing(
    server: Server,
    plugins: PluginFolder,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    name: str,
    code: str,
    fact: str,
) -> None:
    server.client().ensure_path("/formats")
    plugins.add("snapshot.bad", BAD_FORMATS)
    monkeypatch.syspath_prepend(str(plugins.folder))
    with raises(code, fact):
        snapshot.take(config_of(server), name, tmp_path / "out")
    assert not list(tmp_path.glob("out*"))


def test_the_sources_of_formats_are_whole(server: Server) -> None:
    """Parents come before their children, and a source can be read twice."""
    from zkd.config.derived import tree_settings
    from zkd.plugins.trees import open_current

    config = config_of(server)
    server.client().ensure_path("/z/y/x")
    source: SnapshotSource = open_current(
        config.data_dir, config.data_log_dir, tree_settings(config)
    )
    first, second = list(source.nodes()), list(source.nodes())
    source.close()  # type: ignore[attr-defined]
    assert first == second
    seen = {""}
    for node in first:
        assert node.path.rpartition("/")[0] in seen
        seen.add(node.path.rstrip("/"))


# -- zkd plugins -----------------------------------------------------------------------------------


def test_plugins_are_listed_with_what_becomes_of_them(
    plugins: PluginFolder,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    plugins.add("observer.unwell", "raise RuntimeError('unwell from the start')")
    monkeypatch.syspath_prepend(str(plugins.folder))
    file = tmp_path / "zoo.cfg"
    file.write_text(
        f"dataDir={tmp_path}\nclientPort=2181\nmetrics.exporters=nowhere\n"
        "authProvider.1=plugin:kerberos\nplugins.disabled=auth.ip\n"
    )
    assert main(["plugins", str(file), "--json"]) == 1
    found = {row["plugin"]: row for row in json.loads(capsys.readouterr().out)}
    assert found["auth.digest"]["state"] == "used"
    assert found["auth.digest"]["offers"] == ["digest"]
    assert found["auth.digest"]["processes"] == ["front-ends", "peer", "admin"]
    assert found["auth.ip"]["state"] == "off"
    assert found["snapshot.zkd"]["offers"] == ["zkd"]
    assert found["observer.unwell"]["state"] == "refused"
    assert "unwell from the start" in found["observer.unwell"]["reason"]
    assert found["observer.unwell"]["distribution"] == "acme-observer-unwell"
    assert found["metrics.nowhere"]["state"] == "refused"
    assert "kerberos" in found["authProvider.1"]["reason"]


def test_plugins_without_a_configuration(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plugins"]) == 0
    printed = capsys.readouterr().out
    assert "snapshot.zkd" in printed
    assert "refused" not in printed


@pytest.mark.usefixtures("by_pages")
@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_leftover_link_is_not_written_through(server: Server, tmp_path: Path, link: Any) -> None:
    older = tmp_path / "older"
    older.write_bytes(b"kept")
    link(older, tmp_path / f"new-{os.getpid()}{taking.TEMPORARY}")
    assert contents(take(server, tmp_path / "new").path)
    assert older.read_bytes() == b"kept"


def test_a_failed_background_sync_leaves_no_snapshot(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    failed = threading.Event()

    def fail(_: Path) -> None:
        failed.set()
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(taking, "sync_file", fail)
    monkeypatch.setattr("zkd.ops.snapshots.by_pages.sync_file", lambda _: failed.wait(30))
    with raises("disk_full"):
        take(server, tmp_path / "new")
    assert list(tmp_path.glob("new*")) == []
