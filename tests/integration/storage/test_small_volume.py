"""Servers with default settings on small volumes (a tmpfs; needs the right to mount).

OVERWRITE_MB sets how much the ensemble's test writes.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import apsw
import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness import wire
from tests.harness.disks import fill, mounted
from tests.harness.ensemble import Ensemble, Writer
from tests.harness.process_tree import still
from tests.harness.releases import unpack_sources
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd import cli
from zkd.storage.database import keep_wal
from zkd.storage.treefile.reader import open_tree

pytestmark = pytest.mark.needs("root")

MB = 1 << 20
VOLUME_MB = 200
IN_FLIGHT = 16


@pytest.fixture
def data(tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "disk").mkdir()
    with mounted(tmp_path / "disk", VOLUME_MB):
        yield tmp_path / "disk" / "data"


@pytest.fixture
def ensemble() -> Iterator[Ensemble]:
    ensemble = Ensemble("ZZZ", tickTime=2000, syncLimit=5, initLimit=10)
    with ExitStack() as disks:
        for sid, server in ensemble.servers.items():
            disks.callback(shutil.rmtree, server.folder, ignore_errors=True)
            disks.enter_context(mounted(server.data_dir, VOLUME_MB))
            (server.data_dir / "myid").write_text(f"{sid}\n")
        with ensemble:
            with wire.Client(ensemble.servers[1].port) as client:  # `alike` needs this znode
                client.ask(wire.CREATE, wire.create("/w", b"", wire.OPEN, 0))
            yield ensemble


def create(port: int, count: int, size: int) -> None:
    with wire.Client(port) as client:
        for number in range(count):
            client.ask(wire.CREATE, wire.create(f"/n{number}", os.urandom(size), wire.OPEN, 0))


def delete(port: int, count: int) -> None:
    with wire.Client(port) as client:
        for number in range(count):
            client.ask(wire.DELETE, wire.versioned(f"/n{number}", -1))


def overwrite(port: int, count: int, total: int, size: int = 0) -> None:
    """Write `total` incompressible bytes to `count` znodes, by default 1 kB to 1 MB at a time."""
    rng, waiting = random.Random(total), 0
    with wire.Client(port, 30.0, timeout_ms=30_000) as client:
        while total > 0 or waiting:
            while total > 0 and waiting < IN_FLIGHT:
                value = os.urandom(size or int(1000 * 1000 ** rng.random()))
                client.begin(wire.SET_DATA, wire.set_data(f"/n{rng.randrange(count)}", value, -1))
                total, waiting = total - len(value), waiting + 1
            assert client.next().err == 0
            waiting -= 1


def tree_bytes(data: Path) -> int:
    return sum(path.stat().st_size for path in data.glob("tree-*"))


@pytest.mark.suite("scale")
def test_three_members_take_overwrites_without_end(ensemble: Ensemble) -> None:
    port = ensemble.servers[ensemble.leader()].port
    create(port, 300, 0)
    overwrite(port, 300, int(os.environ.get("OVERWRITE_MB", "1000")) * MB)
    ensemble.alike(set())
    for server in ensemble.servers.values():
        log = server.log.read_text()
        for event in ("log.full", "disk.low", "disk.gave_up", "history.failed"):
            assert f" {event} " not in log
        assert 1 <= log.count("disk.reclaimed") <= 4


@pytest.mark.suite("scale")
@pytest.mark.parametrize("crowded", [1, 3])
def test_a_program_that_keeps_taking_all_space_costs_no_history_and_no_write(
    ensemble: Ensemble, run_zkd: RunZkd, crowded: int
) -> None:
    leader, client = ensemble.leader(), ensemble.client()
    servers = sorted(ensemble.servers.values(), key=lambda one: one is not ensemble.servers[leader])
    deleted = client.create("/precious", b"keep me", include_data=True)[1].czxid + 1
    client.delete("/precious")
    create(servers[0].port, 10, 0)
    for _ in range(5):
        overwrite(servers[0].port, 10, 2 * MB, 100_000)
        for server in servers:
            assert run_zkd("snapshot", "--data", server.data_dir)[0] == 0
    until(lambda: all(len(list(one.data_dir.glob("history/*-txns-*"))) > 1 for one in servers))
    patterns = "history/*.zst", "snapshots/snapshot.*"
    archives = [path for one in servers for own in patterns for path in one.data_dir.glob(own)]

    overwrite(servers[0].port, 10, 3 * MB // 2, 10_000)  # which only the log has
    writer, end = Writer(client), time.monotonic() + 60
    writer.more()
    while time.monotonic() < end:
        ballasts = [fill(server.data_dir) for server in servers[:crowded]]
        time.sleep(0.01)  # the neighbor's pace
    assert not any(" process.died " in server.log.read_text() for server in servers)
    for ballast in ballasts:
        ballast.unlink()
    writer.more()
    ensemble.all_serve()
    ensemble.alike(writer.stop())
    assert [path for path in archives if not path.exists()] == []
    for server in servers:
        assert " history.gap " not in server.log.read_text()
        undo = "undo", "/precious", server.data_dir, "--action", hex(deleted), "--plan"
        assert "create /precious" in run_zkd(*undo)[1]


@pytest.mark.suite("scale")
def test_a_volume_that_is_filled_once_costs_no_history(data: Path, run_zkd: RunZkd) -> None:
    with closing(Server({"dataDir": data})) as server:
        server.start()
        create(server.port, 11, 0)
        overwrite(server.port, 10, 15 * MB, 100_000)
        until(lambda: sum(path.stat().st_size for path in data.glob("history/*.zst")) > 12 * MB)
        overwrite(server.port, 10, MB, 100_000)  # which only the log has
        with wire.Client(server.port) as client:
            client.ask(wire.DELETE, wire.versioned("/n10", -1))
        with still(server, "storage"):  # a slower program would get the log's space too
            ballast = fill(data)
        end, accepted = time.monotonic() + 20, 0
        while time.monotonic() < end:
            with suppress(OSError, AssertionError):  # the disk is full at first
                overwrite(server.port, 10, 1000, 1000)
                accepted += 1
            time.sleep(0.1)  # the application's pace
        ballast.unlink()
        assert accepted > 20
        assert "create /n10" in run_zkd("undo", "/n10", data, "--plan")[1]
        assert " disk.gave_up " not in server.log.read_text()


@pytest.mark.suite("scale")
def test_a_member_joins_although_the_log_holds_only_seconds_of_writes(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    late, port = leader % 3 + 1, ensemble.servers[leader].port
    ensemble.kill(late)
    create(port, 900, 100_000)
    has_joined = threading.Event()

    def write() -> None:
        while not has_joined.is_set():
            overwrite(port, 900, 20 * MB, 100_000)

    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback(has_joined.set)
        writing = pool.submit(write)
        ensemble.start(late)
        ensemble.serving(late)
    writing.result()
    assert ensemble.servers[late].log.read_text().count("by=SNAP") <= 2


@pytest.mark.suite("scale")
def test_a_burst_of_overwrites_fits_beside_a_large_tree(ensemble: Ensemble) -> None:
    """The followers' disks stall, so that the leader can commit and purge nothing."""
    leader = ensemble.servers[ensemble.leader()]
    create(leader.port, 115, 1_000_000)
    ports = [server.port for server in ensemble.servers.values()] * 30
    with ExitStack() as stack, ThreadPoolExecutor(len(ports)) as pool:
        clients = [stack.enter_context(wire.Client(port, 60, timeout_ms=30_000)) for port in ports]
        with ExitStack() as stalls:
            for server in ensemble.servers.values():
                if server is not leader:
                    stalls.enter_context(still(server, "storage"))
            writes = [
                pool.submit(
                    client.ask, wire.SET_DATA, wire.set_data(f"/n{n}", b"x" * 1_000_000, -1)
                )
                for n, client in enumerate(clients)
            ]
            time.sleep(3)
        for write in writes:
            write.result()
    for server in ensemble.servers.values():
        assert "log.full" not in server.log.read_text()


@pytest.mark.suite("scale")
def test_the_tree_files_return_the_space_of_deleted_znodes(ensemble: Ensemble) -> None:
    port = ensemble.servers[1].port
    create(port, 1100, 100_000)
    delete(port, 1000)
    folders = [server.data_dir for server in ensemble.servers.values()]
    until(lambda: max(map(tree_bytes, folders)) < 10 * MB + 10 * MB, 90)
    assert "/n1099" in ensemble.alike(set())


@pytest.mark.suite("scale")
def test_a_member_without_room_for_a_snapshot_says_what_to_do(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    port, member = ensemble.servers[leader].port, ensemble.servers[leader % 3 + 1]
    create(port, 1100, 100_000)
    ensemble.alike(set())
    member.stop()
    overwrite(port, 1100, 60 * MB, 100_000)
    member.spawn()
    until(lambda: "tree-*" in member.log.read_text(), 60, why=member.tail)
    member.stop()
    for path in [*member.data_dir.glob("tree-*"), *member.data_dir.glob("transactions.*")]:
        path.unlink()
    member.start()
    assert "/n1099" in ensemble.alike(set())


@pytest.mark.suite("scale")
def test_writes_wait_while_a_reader_pins_the_wal_of_a_large_tree(data: Path) -> None:
    with closing(Server({"dataDir": data})) as server:
        server.start()
        create(server.port, 110, 1_000_000)
        assert cli.main(["snapshot", "--data", str(data)]) != 0, "it would fill the volume"
        release = threading.Timer(10, open_tree(data, data, cache_bytes=0).close)
        release.start()
        overwrite(server.port, 110, 300 * MB, 1_000_000)
        release.join()
        assert "log.full" not in server.log.read_text()


@pytest.mark.suite("scale")
@pytest.mark.needs("git")
@pytest.mark.parametrize(("count", "size"), [(10, 100_000), (10, 3000), (20_000, 20_000)])
def test_a_volume_that_release_1_1_has_filled_serves_again(
    data: Path, tmp_path: Path, count: int, size: int
) -> None:
    sources = unpack_sources(RELEASES["1.1.0"], tmp_path / "old")
    old = {"PYTHONPATH": f"{sources}:{sources}/plugins"}
    with closing(Server({"dataDir": data, "history.retain": "off"})) as server:
        server.spawn(old)
        asyncio.run(server.ready())
        for _ in range(2):  # it may resume once
            with suppress(OSError, AssertionError):
                create(server.port, count, size)
            with suppress(OSError, AssertionError):
                overwrite(server.port, 10, 2 * VOLUME_MB * MB, size)
        until(lambda: "disk is full" in server.log.read_text())  # the words of that release
        server.kill()

        server.start()
        assert cli.main(["status", f"127.0.0.1:{server.port}", "--wait", "20"]) == 0
        overwrite(server.port, 10, 10 * MB, size)
        delete(server.port, 10)
        server.stop()
        assert cli.main(["check", "--data", str(data)]) == 0


def leave_wal(path: Path, growth_mb: int) -> None:
    """Leave a WAL of about 40 MB, whose checkpoint adds `growth_mb` of free pages to the file."""
    with closing(apsw.Connection(str(path))) as db:
        keep_wal(db)
        db.pragma("wal_autocheckpoint", 0)
        for _ in range(40 // growth_mb):
            db.execute("CREATE TABLE padding AS SELECT randomblob(?)", (growth_mb * MB,))
            db.execute("DROP TABLE padding")


@pytest.mark.parametrize(("tree_mb", "log_mb"), [(10, 2), (2, 10)])
def test_the_last_free_space_goes_to_the_checkpoint_that_fits(
    data: Path, tree_mb: int, log_mb: int
) -> None:
    with closing(Server({"dataDir": data, "history.retain": "off"})) as server:
        server.start()
        create(server.port, 10, 1000)
        server.stop()
        leave_wal(data / "tree-1.db", tree_mb)
        leave_wal(data / "transactions.db", log_mb)
        (data / "reserve").unlink()
        with (data.parent / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(data).free - 5 * MB)

        server.start()
        assert cli.main(["status", f"127.0.0.1:{server.port}", "--wait", "20"]) == 0
        delete(server.port, 10)


@pytest.mark.parametrize("is_running", [True, False])
def test_purge_shrinks_the_tree_file_and_says_so(
    is_running: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    def purge(*options: str) -> int:
        assert cli.main(["purge", "--data", str(server.data_dir), "--json", *options]) == 0
        return int(json.loads(capsys.readouterr().out)["given_up"]["free_pages"])

    with closing(Server({})) as server:
        server.start()
        create(server.port, 50, 100_000)
        assert purge() == 0
        delete(server.port, 49)
        if not is_running:
            server.stop()
            assert purge("--plan") > 4 * MB
        assert tree_bytes(server.data_dir) > 4 * MB
        assert purge() > 4 * MB
        assert tree_bytes(server.data_dir) < MB
        assert cli.main(["check", "--data", str(server.data_dir)]) == 0
