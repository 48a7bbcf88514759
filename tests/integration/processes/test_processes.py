"""The processes of one server: titles, single restarts, stopping, no orphans, readiness."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.admin import ON, ask, port_of
from tests.harness.process_tree import title
from tests.harness.trees import zxid_on_disk
from tests.harness.waiting import quickest, until
from zkd import COMPILED, testing
from zkd.config import load
from zkd.storage.repair.check import check

pytestmark = pytest.mark.unforked

START_LIMIT_S = 20.0


@contextmanager
def connected(server: testing.Server) -> Iterator[Any]:
    client = server.client()
    try:
        yield client
    finally:
        client.stop()
        client.close()


@pytest.fixture(name="server")
def _server() -> Iterator[testing.Server]:
    with testing.server(frontends="2") as server:
        yield server


def test_each_process_says_which_it_is(server: testing.Server) -> None:
    titles = sorted(title(pid).split(" [")[0] for pid in server.pids().values())
    assert titles == [
        "zkd: admin",
        "zkd: frontend 1",
        "zkd: frontend 2",
        "zkd: peer",
        "zkd: storage",
        "zkd: supervisor",
    ]


def test_the_supervisor_has_one_thread(server: testing.Server) -> None:
    """It has loaded the libraries of its children, and can fork again at any time."""
    assert len(list(Path(f"/proc/{server.pids()['supervisor']}/task").iterdir())) == 1


@pytest.mark.parametrize("name", ["frontend 1", "frontend 2", "peer", "storage", "admin"])
def test_a_process_that_dies_is_restarted_alone(server: testing.Server, name: str) -> None:
    with connected(server) as client:
        client.create("/before", b"1", ephemeral=True)
        session = client.client_id[0]
        before = server.pids()
        os.kill(before[name], signal.SIGKILL)
        until(lambda: server.pids().get(name, before[name]) != before[name])
        after = server.pids()
        assert {k: v for k, v in after.items() if k != name} == {
            k: v for k, v in before.items() if k != name
        }
        client.retry(client.ensure_path, "/after")
        assert client.retry(client.get, "/before")[0] == b"1"
        assert until(lambda: client.client_id)[0] == session


def test_sigterm_stops_everything_within_two_seconds(server: testing.Server) -> None:
    with connected(server) as client:
        client.create("/kept", b"x")
    assert quickest(lambda: stopped_s(server), 2.0) <= 2.0
    server.restart()
    with connected(server) as client:
        assert client.get("/kept")[0] == b"x"


@pytest.mark.parametrize("obstacle", ["a frozen front-end", "a reader of the files"])
def test_a_stop_leaves_all_data_in_the_main_files(server: testing.Server, obstacle: str) -> None:
    """Storage may be killed on a machine that stands still, so one of three stops must do."""
    for _ in range(3):
        server.start()
        with connected(server) as client:
            zxid = client.create("/n", sequence=True, include_data=True)[1].czxid
        files = [server.data_dir / name for name in ("transactions.db", "tree-1.db")]
        with ExitStack() as held:
            if obstacle == "a frozen front-end":
                os.kill(server.pids()["frontend 1"], signal.SIGSTOP)
            else:
                for file in files:
                    reader = apsw.Connection(str(file), flags=apsw.SQLITE_OPEN_READONLY)
                    held.enter_context(closing(reader)).execute("SELECT * FROM meta").fetchall()
            server.stop()
        if not any(wal.stat().st_size for wal in server.data_dir.glob("*.db-wal")):
            assert zxid_on_disk(server.data_dir) >= zxid
            return
    pytest.fail(f"each stop left a WAL:\n{server.log.read_text()}")


def stopped_s(server: testing.Server) -> float:
    """How long SIGTERM takes to end all processes; they are started first, if need be."""
    server.start()
    pids = server.pids()
    began = time.monotonic()
    os.kill(pids["supervisor"], signal.SIGTERM)
    until(lambda: not any(Path(f"/proc/{pid}/cwd").exists() for pid in pids.values()))
    return time.monotonic() - began


@pytest.mark.unforked
def test_a_small_server_takes_less_than_100_mib() -> None:
    """The proportional share of all its processes, which share what the supervisor loaded.
    With the admin server, as it comes. Mapped files do not count: their share depends on which
    other servers are running, and the kernel can reclaim them."""
    with testing.server(ON, frontends="1") as server, connected(server) as client:
        port = port_of(server)
        until(lambda: ask(port, "/readyz").status == 200)
        for i in range(200):
            client.create(f"/n{i}", b"x" * 100)
        maps = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in server.pids().values()]
        shares_kib = re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", "".join(maps))
        bytecode_mib = 0 if COMPILED else 4  # the compiled modules are a mapped file
        assert 0 < sum(map(int, shares_kib)) < (100 + bytecode_mib) << 10


def test_no_process_outlives_the_supervisor(server: testing.Server) -> None:
    pids = server.pids()
    os.kill(pids["supervisor"], signal.SIGKILL)
    until(lambda: not any(Path(f"/proc/{pid}/cwd").exists() for pid in pids.values()))


def test_a_taken_port_is_refused_and_its_holder_named(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        done = subprocess.run(
            [sys.executable, "-m", "zkd", "serve"]
            + ["--set", f"clientPort={port}", "--set", f"dataDir={tmp_path / 'data'}"],
            capture_output=True,
            text=True,
            timeout=START_LIMIT_S,
            check=False,
        )
    assert done.returncode == 2
    assert f"127.0.0.1:{port}" in done.stderr
    assert f"pid {os.getpid()}" in done.stderr
    runtime_dir = load(None, {"dataDir": str(tmp_path / "data"), "clientPort": "0"}).runtime_dir
    assert not runtime_dir.exists()


def test_a_second_server_on_the_same_data_is_refused(server: testing.Server) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "zkd", "serve", "--set", "clientPort=0"]
        + ["--set", f"dataDir={server.data_dir}", "--set", "clientPortAddress=127.0.0.1"]
        + ["--set", f"runtime.dir={server.data_dir}/other"],
        capture_output=True,
        text=True,
        timeout=START_LIMIT_S,
        check=False,
    )
    assert done.returncode == 2, done.stderr
    assert "pid" in done.stderr


def test_digests_stay_right_when_the_peer_dies_behind_a_close_without_its_list() -> None:
    """closeSessionTxn.enabled=false: no closeSession carries a list or a digest, and the tree is
    flushed right behind one; what the new peer goes on from must still be the tree's digest."""
    settings = {"closeSessionTxn.enabled": "false", "flush.interval": "10ms", "frontends": "1"}
    with testing.server(settings) as server, connected(server) as watcher:
        with connected(server) as client:
            client.create("/held", b"x", ephemeral=True)
        until(lambda: watcher.exists("/held") is None)
        end = watcher.last_zxid
        until(lambda: zxid_on_disk(server.data_dir) == end)
        server.kill("peer")
        watcher.retry(watcher.ensure_path, "/after")
        end = watcher.last_zxid
        until(lambda: zxid_on_disk(server.data_dir) == end)
        assert check(server.data_dir, server.data_dir) == []
