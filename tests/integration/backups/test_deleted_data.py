"""The steps of docs/undo.md, "Remove deleted data", leave them in no file of a server."""

from __future__ import annotations

import random
import shutil
from contextlib import suppress
from pathlib import Path

from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.testing import Server

SECRET = random.Random(6).randbytes(40)


def write_and_delete(server: Server) -> None:
    client = server.client()
    client.create("/gone", SECRET * 500)
    client.create("/kept", SECRET)
    client.delete("/gone")
    client.set("/kept", b"new")
    client.stop()


def holders(server: Server) -> list[Path]:
    files = (path for path in server.data_dir.rglob("*") if path.is_file())
    found = []
    for path in files:
        with suppress(FileNotFoundError):  # a running server has renamed a draft
            found += [path] * (SECRET in path.read_bytes())
    return found


def replace_files(server: Server, snapshot: Path, run_zkd: RunZkd) -> None:
    status, printed = run_zkd("restore", snapshot, "--data", server.data_dir, "--replace")
    assert status == 0, printed
    for pattern in ("replaced-*", "history", "snapshots"):
        for path in server.data_dir.glob(pattern):
            shutil.rmtree(path)


def check_clean(server: Server, run_zkd: RunZkd) -> None:
    client = server.client()
    assert (client.get("/kept")[0], client.exists("/gone")) == (b"new", None)
    client.stop()
    assert "create" not in run_zkd("history", "/gone", server.data_dir)[1]
    server.stop()
    assert holders(server) == []


def test_only_new_files_remove_deleted_data(
    zookeeper: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    write_and_delete(zookeeper)
    zookeeper.stop()
    shutil.rmtree(zookeeper.data_dir / "history", ignore_errors=True)
    assert holders(zookeeper)
    assert "create" in run_zkd("history", "/gone", zookeeper.data_dir)[1]
    assert run_zkd("snapshot", "--data", zookeeper.data_dir, "--output", tmp_path / "now")[0] == 0
    replace_files(zookeeper, tmp_path / "now", run_zkd)
    zookeeper.start()
    check_clean(zookeeper, run_zkd)


def test_one_snapshot_removes_deleted_data_from_all_members(
    run_zkd: RunZkd, tmp_path: Path
) -> None:
    with Ensemble(3) as ensemble:
        leader = ensemble.servers[ensemble.leader()]
        write_and_delete(leader)
        until(lambda: all(map(holders, ensemble.servers.values())))  # a follower can be behind
        assert run_zkd("snapshot", "--data", leader.data_dir, "--output", tmp_path / "now")[0] == 0
        for server in ensemble.servers.values():
            server.stop()
        for server in ensemble.servers.values():
            assert holders(server)
            replace_files(server, tmp_path / "now", run_zkd)
        ensemble.start(*ensemble.servers)
        ensemble.all_serve()
        assert ensemble.client().get("/kept")[0] == b"new"
        for server in ensemble.servers.values():
            server.stop()
        assert [holders(server) for server in ensemble.servers.values()] == [[], [], []]
