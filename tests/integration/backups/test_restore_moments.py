"""`zkd restore` to moments of a server's history, compared with a model of the clients' writes."""

from __future__ import annotations

import json
import os
import random
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from compression import zstd
from pathlib import Path

import pytest
from kazoo.security import make_digest_acl

import zkd.testing
from tests.harness import disks
from tests.harness.errors import assert_fails
from tests.harness.moments import OTHER, Load, content, served
from tests.harness.waiting import until
from zkd.ops.archive.history import time_text
from zkd.ops.archive.names import SegmentFile, SnapshotFile, parse
from zkd.ops.restore.stopped import WHILE_RUNNING
from zkd.testing import Server

OFTEN = {"log.retain": 300, "flush.interval": 100}
"""The log is short, so that restores read segments and the log."""


KEEP = "--keep-sessions"
"""The model has the ephemeral znodes of each moment."""


def files(server: Server, kind: type) -> list[Path]:
    found = sorted((server.data_dir / "history").glob("*"))
    return [path for path in found if isinstance(parse(path.name), kind)]


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture(scope="module", name="written")
def _written() -> Iterator[tuple[Server, Load]]:
    """A server whose history has a gap, then a tree, then segments; and what was written to it."""
    with zkd.testing.server(OFTEN) as server:
        with Load([server.port] * 3, seed=1) as load:
            load.more(1500)
            until(lambda: len(files(server, SegmentFile)) >= 2)
        yield server, load


def restored_equals_model(server: Server, load: Load, zxid: int, folder: Path, run_zkd) -> None:
    status, printed = run_zkd("restore", server.data_dir, "--data", folder, "--at", hex(zxid), KEEP)
    assert status == 0, printed
    assert len(re.findall(rf"{zxid:#x}\b", printed)) == 2, "the restored zxid and the last one"
    with zkd.testing.server(dataDir=folder) as again:
        assert served(again.port) == load.at(zxid), hex(zxid)


@pytest.mark.parametrize("rounds", [3, pytest.param(60, marks=pytest.mark.suite("faults"))])
def test_random_zxids_under_load_equal_the_model(rounds: int, tmp_path: Path, run_zkd) -> None:
    dice = random.Random(rounds)
    retain = "7d" if rounds == 3 else "70s"  # which takes a tree every 10 s
    with (
        zkd.testing.server({**OFTEN, "history.retain": retain}) as server,
        Load([server.port] * 3, seed=rounds) as load,
    ):
        seen: list[tuple[float, int]] = []
        for number in range(rounds):
            load.more(400)
            seen.append((time.monotonic(), max(list(load.done))))
            load.more(400)  # all clients have their answers up to there
            old = [zxid for at, zxid in seen if at < time.monotonic() - 40]
            known = [one for one in list(load.done) if max(old, default=0) < one <= seen[-1][1]]
            restored_equals_model(server, load, dice.choice(known), tmp_path / f"{number}", run_zkd)
        until(lambda: files(server, SegmentFile))
        assert rounds == 3 or files(server, SnapshotFile)


@pytest.mark.parametrize("rounds", [4, pytest.param(100, marks=pytest.mark.suite("faults"))])
def test_subtrees_of_random_zxids_come_back_while_clients_work(rounds: int, run_zkd) -> None:
    dice = random.Random(rounds)
    with zkd.testing.server(OFTEN) as server:
        with Load([server.port] * 3, seed=2) as first:
            first.more(1500)
        with Load([server.port], seed=3, tops=(OTHER,)) as others:
            while rounds:
                zxid, top = (
                    dice.choice(list(first.done)),
                    dice.choice(["/shop", "/shop/a", "/b/é/c"]),
                )
                wanted, before = content(first.at(zxid), top), served(server.port)
                if top not in wanted:
                    continue
                rounds -= 1
                arguments = "restore", "--data", server.data_dir, "--at", zxid, "--path", top
                status, printed = run_zkd(*arguments)
                assert status == 0, printed
                after = served(server.port)
                assert content(after, top) == wanted, (hex(zxid), top)
                assert content(after, "/shopping") == content(before, "/shopping")
                assert run_zkd(*arguments, "--plan")[1].endswith("0 changed, 0 deleted\n")
            others.more(20)


def test_show_gives_the_stats_of_the_model(written: tuple[Server, Load], run_zkd) -> None:
    server, load = written
    for zxid in random.Random(4).sample(sorted(load.done)[200:], 8):
        wanted = {p: n for p, n in load.at(zxid).items() if f"{p}/".startswith("/shop/a/")}
        status, printed = run_zkd("show", "/shop/a", server.data_dir, "-R", "--at", zxid, "--json")
        if not wanted:
            assert_fails((status, printed), "no_node")
            continue
        shown = {one["path"]: one["stat"] for one in map(json.loads, printed.splitlines())}
        assert shown.keys() == wanted.keys()
        for path, node in wanted.items():
            for name in ("czxid", "mzxid", "pzxid", "version", "cversion", "aversion"):
                assert shown[path][name] in (getattr(node, name), hex(getattr(node, name))), path


def test_history_lists_every_change_of_the_model(written: tuple[Server, Load], run_zkd) -> None:
    server, load = written
    names = {"create": "create", "delete": "delete", "set": "setData", "acl": "setAcl"}
    _, printed = run_zkd("history", "/shop", server.data_dir, "-R", "--json")
    listed = [json.loads(line) for line in printed.splitlines()]
    assert [
        (int(one["zxid"], 16), one["operation"], one["path"])
        for one in listed
        if "session" not in (one["cause"] or "")
    ] == [
        (zxid, names[what], path)
        for zxid in sorted(load.done)
        for what, path, *_ in load.done[zxid]
        if what != "close" and f"{path}/".startswith("/shop/")
    ]
    assert all(one["address"].startswith("127.0.0.1:") for one in listed)
    assert any(one["cause"] == "session closed" for one in listed)


def test_a_killed_restore_leaves_the_old_data_or_the_new(
    written: tuple[Server, Load], tmp_path: Path, run_zkd
) -> None:
    server, load = written
    old, new = sorted(load.done)[100], sorted(load.done)[-1]
    target = tmp_path / "data"
    assert run_zkd("restore", server.data_dir, "--data", target, "--at", old, KEEP)[0] == 0
    arguments = ["restore", server.data_dir, "--data", target, "--at", new, "--replace"]
    arguments.append(KEEP)
    for sign in ("tmp/zkd-*/snapshot.*", "data/restore-transactions.db", "data/tree-[2-9].db"):
        (tmp_path / "tmp").mkdir(exist_ok=True)
        command = [
            "env",
            f"TMPDIR={tmp_path}/tmp",
            sys.executable,
            "-m",
            "zkd",
            *map(str, arguments),
        ]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            while process.poll() is None and not any(tmp_path.glob(sign)):
                pass
            process.kill()
        assert process.returncode in (0, -signal.SIGKILL)
        with zkd.testing.server(dataDir=target) as again:
            assert served(again.port) in (load.at(old), load.at(new))
    assert run_zkd(*arguments)[0] == 0
    with zkd.testing.server(dataDir=target) as again:
        assert served(again.port) == load.at(new)


def test_a_killed_restore_of_a_subtree_is_finished_by_the_next(zookeeper: Server, run_zkd) -> None:
    client = zookeeper.client()
    client.create("/shop")
    names = [f"/shop/{number}" for number in range(6000)]
    for step in ("create", "delete"):
        zxid = client.last_zxid
        for at in range(0, len(names), 1000):
            multi = client.transaction()
            for name in names[at : at + 1000]:
                getattr(multi, step)(name)
            multi.commit()
    arguments = ["restore", "--data", zookeeper.data_dir, "--at", zxid, "--path", "/shop"]
    command = ["env", f"TMPDIR={zookeeper.folder}", sys.executable, "-m", "zkd"]
    with subprocess.Popen([*command, *map(str, arguments)], stdout=subprocess.DEVNULL) as process:
        while process.poll() is None and not client.exists("/shop").numChildren:
            pass
        process.kill()
    assert run_zkd(*arguments)[0] == 0
    assert client.exists("/shop").numChildren == len(names)


def test_a_deleted_subtree_is_planned_restored_and_taken_back(run_zkd) -> None:
    with zkd.testing.server(extendedTypesEnabled=True) as server:
        data = "--data", server.data_dir
        client = server.client(auth_data=[("digest", "ops:secret")])
        acl = [make_digest_acl("ops", "secret", all=True)]
        client.create("/eu/shop/queue/job-", b"1", sequence=True, makepath=True)
        client.create("/eu/shop/key", b"k", acl=acl)
        client.create("/eu/shop/lock", ephemeral=True)
        client.set("/eu/shop", b"open")
        first_delete = client.last_zxid + 1
        client.delete("/eu", recursive=True)
        restore = "restore", *data, "--before", hex(first_delete), "--path", "/eu/shop/"
        paths = [
            "/eu",
            "/eu/shop",
            "/eu/shop/key",
            "/eu/shop/queue",
            "/eu/shop/queue/job-0000000000",
        ]
        plan = json.loads(run_zkd(*restore, "--plan", "--json")[1])
        assert plan["plan"] == [{"op": "create", "path": path} for path in paths]
        assert client.exists("/eu") is None

        events = []
        client.exists("/eu/shop/key", events.append)
        assert run_zkd(*restore)[1].endswith(": 5 created, 0 changed, 0 deleted\n")
        until(lambda: events)
        assert client.get_acls("/eu/shop/key")[0] == acl
        assert client.get("/eu/shop")[0] == b"open"
        assert client.create("/eu/shop/queue/job-", sequence=True) > paths[-1]
        assert "zkd restore" in run_zkd("history", "/eu/shop/key", server.data_dir, "--last", 1)[1]

        client.set("/eu/shop", b"closed")
        client.delete("/eu/shop/key")
        done, _, kept = run_zkd(*restore, "--only-missing")[1].splitlines()
        assert done.endswith(": 1 created, 0 changed, 0 deleted")
        assert "kept /eu/shop:" in kept
        assert client.get("/eu/shop")[0] == b"closed"
        way_back, done = run_zkd(*restore)[1].splitlines()
        assert done.endswith(": 0 created, 1 changed, 1 deleted")
        assert client.get("/eu/shop")[0] == b"open"
        assert run_zkd(*shlex.split(way_back.removeprefix("to undo: zkd ")))[0] == 0
        assert client.get("/eu/shop")[0] == b"closed"
        assert len(client.get_children("/eu/shop/queue")) == 2


def test_a_znode_of_another_kind_is_replaced(zookeeper: Server, run_zkd) -> None:
    client = zookeeper.client()
    client.create("/a/b/c", b"x", makepath=True)
    zxid = client.last_zxid
    client.delete("/a/b", recursive=True)
    client.create("/a/b", ephemeral=True)
    restore = "restore", "--data", zookeeper.data_dir, "--at", zxid, "--live"
    assert run_zkd(*restore, "--delete-ephemerals")[0] == 0
    assert client.get("/a/b/c")[0] == b"x"


def test_a_stopped_server_goes_back_in_time_and_then_to_a_later_moment(
    zookeeper: Server, run_zkd
) -> None:
    client = zookeeper.client()
    client.create("/a")
    times = {}
    for value in (b"1", b"2", b"3"):
        until(lambda: time.time() * 1000 > max(times.values(), default=0) + 2)
        times[value] = client.set("/a", value).mtime
    last = client.last_zxid
    restore = "restore", "--data", zookeeper.data_dir

    assert_fails(
        run_zkd(*restore, "--at", time_text(times[b"1"]), "--replace"),
        "server_running",
        WHILE_RUNNING,
    )
    zookeeper.stop()
    before = contents(zookeeper.data_dir)
    status, printed = run_zkd(*restore, "--at", time_text(times[b"1"]))
    assert (status, "--replace" in printed) == (2, True)
    for moment in (("--at", "2020-01-01"), ("--at", "2099-01-01"), ("--at", "0x99")):
        assert_fails(run_zkd(*restore, *moment, "--replace"), "moment_unavailable")
    assert "change /a\n" in run_zkd(*restore, "--at", time_text(times[b"1"]), "--plan")[1]
    lock = zookeeper.data_dir / "zkd.lock"
    assert contents(zookeeper.data_dir) | {lock: b""} == before | {lock: b""}

    for value in (b"1", b"2"):
        zookeeper.stop()
        status, printed = run_zkd(*restore, "--at", time_text(times[value]), "--replace")
        assert status == 0, printed
        assert run_zkd("show", "/a", zookeeper.data_dir, "--raw") == (0, value.decode())
        zookeeper.start()
        client = zookeeper.client()
        assert client.get("/a")[0] == value
        client.set("/a", b"after " + value)
    listed = run_zkd("history", "/a", zookeeper.data_dir, "--json", "--with-data")[1].splitlines()
    values = [json.loads(line)["data"] for line in listed if line.startswith("{")]
    assert values == ["", "1", "2", "3", "after 1", "after 2"]
    assert run_zkd("show", "/a", zookeeper.data_dir, "--at", last, "--raw") == (0, "3")


def test_the_data_of_another_ensemble_are_refused(
    written: tuple[Server, Load], zookeeper: Server, run_zkd
) -> None:
    other, load = written
    zookeeper.client().create("/mine")
    restore = "restore", other.data_dir, "--data", zookeeper.data_dir, "--at", max(load.done)
    assert_fails(run_zkd(*restore, "--live"), "other_ensemble")
    assert served(zookeeper.port) == {}
    assert run_zkd(*restore, "--path", "/b", "--other-ensemble")[0] == 0
    assert content(served(zookeeper.port), "/b") == content(load.at(max(load.done)), "/b")


def test_missing_and_cut_files_are_named(
    written: tuple[Server, Load], tmp_path: Path, run_zkd
) -> None:
    server, _ = written
    segments = files(server, SegmentFile)[:2]
    archive, target = tmp_path / "archive", tmp_path / "data"
    archive.mkdir()
    restore = "restore", archive, "--data", target, "--at", parse(segments[1].name).last
    (archive / segments[1].name).write_bytes(segments[1].read_bytes())
    assert_fails(run_zkd(*restore), "moment_unavailable")
    whole = segments[0].read_bytes()
    whole = whole[: zstd.get_frame_size(whole)]  # a restore does not need the index that may follow
    at = min(200, len(whole) - 10)  # on a busy machine, the segment has only one transaction
    flipped = whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]
    for damaged, said in ((whole[:-5], "incomplete"), (b"", "incomplete"), (flipped, "damaged")):
        (archive / segments[0].name).write_bytes(damaged)
        status, printed = run_zkd(*restore)
        assert (status, said in printed, segments[0].name in printed) == (2, True, True)
    assert not target.exists()
    (archive / segments[0].name).write_bytes(whole)
    assert run_zkd(*restore)[0] == 0


@pytest.mark.needs("root")
def test_no_space_for_the_temporary_tree(
    written: tuple[Server, Load], tmp_path: Path, run_zkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, load = written
    small = tmp_path / "small"
    small.mkdir()
    with disks.mounted(small, 1):
        ballast = disks.fill(small)
        os.truncate(ballast, ballast.stat().st_size - (16 << 10))
        monkeypatch.setattr("tempfile.tempdir", str(small))
        target = "--data", tmp_path / "data", "--at", max(load.done)
        assert_fails(run_zkd("restore", server.data_dir, *target), "disk_full", "TMPDIR")
        assert list(small.iterdir()) == [ballast]


@pytest.mark.zookeeper(**OFTEN)
def test_the_history_of_a_directory_that_another_ensemble_had_is_refused(
    zookeeper: Server, run_zkd
) -> None:
    """`zkd init --empty` keeps the history, with the timelines of the earlier ensemble."""
    data = "--data", zookeeper.data_dir
    client = zookeeper.client()
    client.create("/foreign")
    moment = max(client.set("/foreign", b"x").mzxid for _ in range(20))
    for _ in range(400):
        client.set("/foreign", b"later")
    until(lambda: files(zookeeper, SegmentFile))
    zookeeper.stop()
    config = zookeeper.data_dir.parent / "emptied.cfg"
    config.write_text(f"dataDir={zookeeper.data_dir}\nclientPort={zookeeper.port}\n")
    assert run_zkd("init", config, "--empty")[0] == 0
    zookeeper.start()
    client = zookeeper.client()
    client.create("/mine")
    restore = "restore", *data, "--at", moment, "--live"
    assert_fails(run_zkd(*restore), "other_ensemble")
    assert client.exists("/mine")
    assert run_zkd(*restore, "--other-ensemble")[0] == 0
    assert client.get("/foreign")[0] == b"x"
