"""A file system that gets full under a running server (a small tmpfs; needs the right to mount).

Writes are refused by closing the writer's connection; reads go on, pings are answered, no session
expires; it ends by itself when there is room; nothing acknowledged is lost.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kazoo.exceptions import (
    ConnectionLoss,
    NodeExistsError,
    OperationTimeoutError,
    SystemZookeeperError,
)
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.retry import KazooRetry

from tests.harness import wire
from tests.harness.disks import fill, mounted
from tests.harness.errors import codes_in
from tests.harness.servers import later_states
from tests.harness.waiting import until
from zkd import cli, testing
from zkd.telemetry.status.reasons import DISK_FULL

pytestmark = pytest.mark.needs("root")

SIZE_MIB = 24
SETTINGS = {"tickTime": "500", "minSessionTimeout": "4000", "flush.interval": "200"}
SESSION_S = 4.0
LONGER_S = 5.0
"""By then a session has expired of which nothing was heard."""
GIVEN_UP = (ConnectionLoss, OperationTimeoutError, KazooTimeoutError)
DATA = bytes(range(256)) * 8
LARGE = DATA * 200


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "disk"
    folder.mkdir()
    with mounted(folder, SIZE_MIB):
        yield folder


class Writer:
    """Writes one node after the other; what was acknowledged is in `done`."""

    def __init__(self, server: Any) -> None:
        self.client = server.client(timeout=SESSION_S)
        self.client.create("/large", LARGE)
        self.server = server
        self.number = 0
        self.done: dict[str, bytes] = {}

    def write(self) -> bool | None:
        """Whether it was acknowledged; None if the server has refused only the growth."""
        path = f"/n{self.number:05d}"
        self.number += 1
        data = path.encode() + DATA
        try:
            self.client.create(path, data)
        except SystemZookeeperError:
            return None
        except GIVEN_UP:
            return False
        self.done[path] = data
        return True

    def until(self, acknowledged: bool, limit_s: float = 30.0) -> float:
        """Write until a write is (not) acknowledged; how long that took."""
        began = time.monotonic()
        until(lambda: self.write() is acknowledged, limit_s)
        return time.monotonic() - began

    def exhaust(self, disk: Path) -> Path:
        """Take all space, also what the server gives up, until the log fails; the ballast."""

        def fails() -> bool:
            fill(disk)
            try:
                self.client.set("/large", LARGE)
            except GIVEN_UP:
                return True
            return self.write() is False

        until(fails)
        return fill(disk)


def new_session(server: Any) -> bytes:
    """What comes back when a client asks for a session, until the server closes or is silent."""
    with socket.create_connection((server.host, server.port), 5) as connection:
        connection.sendall(wire.frame(wire.connect_request(timeout_ms=1000)))
        return connection.recv(100)


def check_all(server: Any, done: dict[str, bytes]) -> None:
    client = server.client()
    results = [(path, client.get_async(path)) for path in done]
    for path, result in results:
        assert result.get(20)[0] == done[path], path


def test_writes_are_refused_while_the_disk_is_full_and_nothing_else(disk: Path) -> None:
    with testing.server({**SETTINGS, "dataDir": str(disk / "data")}) as server:
        witness = server.client(timeout=10.0)
        states = later_states(witness)
        mine = witness.create("/witness-", ephemeral=True, sequence=True)
        idle = server.client(timeout=SESSION_S)
        asleep = idle.create("/idle-", ephemeral=True, sequence=True)
        writer = Writer(server)
        first = writer.client.client_id[0]
        writer.until(acknowledged=True)
        for _ in range(2):
            ballast = writer.exhaust(disk)
            end = time.monotonic() + LONGER_S
            while time.monotonic() < end:
                assert witness.get(mine)[1].owner_session_id == witness.client_id[0]
                assert witness.exists(asleep) is not None
                time.sleep(0.02)
            fill(disk)
            with pytest.raises(GIVEN_UP):
                writer.client.create("/refused", DATA)
            assert new_session(server) == b"", "a session is a write, too"
            ballast.unlink()
            assert writer.until(acknowledged=True) < 15, "it goes on by itself"
            assert states == [], "the witness has not noticed anything"
            check_all(server, writer.done)
        assert until(lambda: idle.client_id)[0] == idle.get(asleep)[1].owner_session_id
        assert until(lambda: writer.client.client_id)[0] == first
        assert "session.expired" not in server.log.read_text()
        server.restart()
        check_all(server, writer.done)
        server.stop()
        assert cli.main(["check", "--data", str(disk / "data")]) == 0


def test_status_shell_and_log_say_that_the_disk_is_full(
    disk: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with testing.server({**SETTINGS, "dataDir": str(disk / "data")}) as server:
        writer = Writer(server)
        ballast = writer.exhaust(disk)
        assert cli.main(["status", server.hosts]) == 1
        assert DISK_FULL.text in capsys.readouterr().out
        assert cli.main(["status", server.hosts, "--json"]) == 1
        (one,) = json.loads(capsys.readouterr().out)["servers"]
        assert (one["serving"], one["writable"]) == (True, False)
        assert cli.main(["shell", "-s", server.hosts, "-t", "1", "create", "/x"]) == 1
        assert capsys.readouterr().err.endswith(f" 1 s: {DISK_FULL.text}\n")
        ballast.unlink()
        assert cli.main(["status", server.hosts, "--wait", "20"]) == 0
        log = [line for line in server.log.read_text().splitlines() if "log.full" in line]
        assert log
        assert all(codes_in(line) == ["disk_full"] for line in log)


def test_a_server_that_starts_on_a_full_disk_keeps_sessions_and_can_be_read(disk: Path) -> None:
    with testing.server({**SETTINGS, "dataDir": str(disk / "data")}) as server:
        client = server.client(timeout=SESSION_S)
        mine = client.create("/mine", b"x", ephemeral=True)
        session = client.client_id[0]
        ballast = fill(disk)
        server.kill("supervisor")
        (disk / "data" / "reserve").unlink(missing_ok=True)
        fill(disk)
        server.start()
        retry = KazooRetry(max_tries=-1, max_delay=0.2)
        until(lambda: client.connected)
        assert retry(client.get, mine)[1].owner_session_id == session
        with pytest.raises(GIVEN_UP):
            client.create("/refused", DATA)
        server.restart()  # stops and starts in order, too
        until(lambda: client.connected)
        assert retry(client.get, mine)[1].owner_session_id == session
        for name in ("peer", "frontend 1"):
            replaced(server, name)
            assert retry(client.get, mine)[1].owner_session_id == session
        ballast.unlink()
        until(lambda: created(client, "/after"))
        assert retry(client.get, mine)[1].owner_session_id == session
        assert "session.expired" not in server.log.read_text()


def replaced(server: Any, name: str) -> None:
    """Kill a process and wait for the next one."""
    pid = server.kill(name)
    until(lambda: server.pids().get(name, pid) != pid)


def created(client: Any, path: str) -> bool:
    try:
        client.create(path, b"y")
    except NodeExistsError:
        return True
    except (*GIVEN_UP, SystemZookeeperError):
        return False
    return True
