"""A volume refuses writes although `df` shows free space: under a quota, or without inodes."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

from tests.harness.commands import zkd_process
from tests.harness.disks import fill, mounted
from tests.harness.preloads import quota_prefix
from tests.harness.servers import Server, later_states
from tests.harness.waiting import until
from zkd.storage.files import LIMIT_NAME

pytestmark = pytest.mark.needs("root")

QUOTA_MIB = 64
VALUE_BYTES = 400_000
WITHIN_S = 60.0


@pytest.fixture(name="disk")
def _disk(tmp_path: Path) -> Iterator[Path]:
    (folder := tmp_path / "disk").mkdir()
    with mounted(folder, QUOTA_MIB):
        yield folder


@pytest.fixture(name="server")
def _server(disk: Path, tmp_path: Path) -> Iterator[Server]:
    with Server({"dataDir": disk / "data", "frontends": 1}, prefix=quota_prefix(tmp_path)) as one:
        yield one


def remount(disk: Path, option: str) -> None:
    subprocess.run(["mount", "-o", f"remount,{option}", disk], check=True)


def writes(client: KazooClient, size: int = VALUE_BYTES) -> bool:
    """Whether the server acknowledges a new value. The history cannot compress it."""
    try:
        client.set_async("/one", os.urandom(size)).get(timeout=WITHIN_S)
    except KazooException, KazooTimeoutError:
        return False
    return True


def write_more_than_the_quota(client: KazooClient) -> None:
    for _ in range((QUOTA_MIB << 20) * 5 // 4 // VALUE_BYTES):
        until(lambda: writes(client), WITHIN_S)


def doctor(server: Server) -> str:
    return zkd_process("doctor", server.config, "--json", status=None).stdout


def test_a_server_makes_room_under_a_quota_remembers_it_and_notices_a_larger_one(
    server: Server, disk: Path
) -> None:
    client = server.client(timeout=40.0)
    client.create("/one")
    write_more_than_the_quota(client)
    until(lambda: "disk_limited" in doctor(server), WITHIN_S)

    server.stop()
    server.start()
    until(lambda: "disk_limited" in doctor(server), WITHIN_S)

    server.stop()
    remount(disk, "size=2g")
    server.start()
    until(lambda: not (disk / "data" / LIMIT_NAME).exists(), WITHIN_S)
    assert "disk_limited" not in doctor(server)


def test_another_program_that_exhausts_the_quota_crashes_no_process(
    server: Server, disk: Path
) -> None:
    """The values are so small that SQLite writes them, and meets the quota."""
    client, pids = server.client(timeout=40.0), server.pids()
    client.create("/one")

    def is_refused() -> bool:
        fill(disk)
        return not all(writes(client, 20_000) for _ in range(20))

    until(is_refused, WITHIN_S)
    until(lambda: "log.full" in server.log.read_text())
    (disk / "ballast").unlink()
    until(lambda: writes(client), WITHIN_S)
    assert server.pids() == pids


def test_a_server_starts_under_an_exhausted_quota(server: Server, disk: Path) -> None:
    server.client().create("/one", b"kept")
    server.kill()
    ballast = fill(disk)
    server.start()
    until(lambda: "disk_limited" in doctor(server), WITHIN_S)
    ballast.unlink()
    client = server.client(timeout=40.0)
    assert client.get("/one")[0] == b"kept"
    until(lambda: writes(client), WITHIN_S)


def test_large_writes_need_no_free_inode(disk: Path) -> None:
    remount(disk, "nr_inodes=100")
    with Server({"dataDir": disk / "data", "frontends": 1}) as server:
        client = server.client()
        client.create("/one")
        states, names = later_states(client), count()

        def is_named() -> bool:
            with suppress(OSError):
                while True:
                    (disk / str(next(names))).touch()
            assert writes(client)
            return "inodes_exhausted" in doctor(server)

        until(is_named, WITHIN_S)
        assert states == []
