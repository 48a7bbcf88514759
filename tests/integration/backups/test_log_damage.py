"""A running server and its commands go on after a bit has flipped in a value file."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_error
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.storage.files import HISTORY_NAME, value_files
from zkd.testing import Server

LATE_FLUSH = {"flush.interval": "60s"}
pytestmark = pytest.mark.zookeeper(**LATE_FLUSH)


@pytest.fixture(autouse=True)
def _priority_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "nice", lambda _: 0)


def write_and_damage(server: Server, path: str) -> bytes:
    """Create a znode, flip a bit of its transaction, and return its value."""
    value, client = os.urandom(100_000), server.client()
    client.create(path, value)
    client.stop()
    [file] = until(lambda: [f for f in value_files(server.data_dir) if value in f.read_bytes()])
    with file.open("r+b") as stream:
        stream.seek(stream.read().index(value))
        stream.write(bytes([value[0] ^ 1]))
    return value


def assert_restarts_once(server: Server, kind: str) -> None:
    value = write_and_damage(server, f"/{kind}")
    name = next(name for name in server.pids() if name.startswith(kind))
    old = server.pids()[name]
    server.kill(name)
    new = until(lambda: (pid := server.pids().get(name)) != old and pid)
    client = server.client()
    client.retry(client.ensure_path, f"/{kind}/later")
    assert (client.get(f"/{kind}")[0], server.pids()[name]) == (value, new)


@pytest.mark.parametrize("kind", ["frontend", "peer"])
def test_a_restarted_process_has_storage_flush_past_it(zookeeper: Server, kind: str) -> None:
    assert_restarts_once(zookeeper, kind)


def test_a_members_processes_do_the_same(zookeeper_ensemble: Any) -> None:
    leader = zookeeper_ensemble(3, **LATE_FLUSH).leader()
    for kind in ("frontend", "peer"):
        assert_restarts_once(leader, kind)


def test_commands_and_the_history_go_on(zookeeper: Server, run_zkd: RunZkd, tmp_path: Path) -> None:
    def run(*words: object, status: int = 0) -> str:
        actual, printed = run_zkd(*words, "--data", zookeeper.data_dir)
        assert actual == status, printed
        return printed

    to, history = tmp_path / "backup", zookeeper.data_dir / HISTORY_NAME
    until(lambda: any(history.glob("*.json")))
    run("backup", "--to", to)
    write_and_damage(zookeeper, "/a")
    assert_error(run("check", status=1), "log_corrupt", "--accept-log-end")
    run("snapshot", "--output", tmp_path / "snapshot.zkd")
    write_and_damage(zookeeper, "/b")
    assert json.loads(run("backup", "--to", to, "--json"))["gap"]
    run("backup", "verify", "--to", to)
    write_and_damage(zookeeper, "/c")
    zookeeper.kill("admin")  # its successor records at once
    until(lambda: any(history.glob("*-tree-*.zst")))
    client = zookeeper.client()
    client.create("/deleted", b"new")
    client.delete("/deleted")
    gaps = re.findall(r"(?m)^\D+[\d:.T-]+Z\D+[\d:.T-]+Z\D*$", run("history", "/deleted"))
    assert len(gaps) == 3, "each gap is named by its two times"
    run("undo", "/deleted", "--yes")
    assert client.get("/deleted")[0] == b"new"
