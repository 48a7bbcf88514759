"""zkd.server.supervisor.systemd: when a process counts as alive, and what is told how often."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from zkd.server.supervisor.process import Supervisor
from zkd.server.supervisor.systemd import QUICK_DEATHS_MAX, STATUS_EVERY_S, Systemd, alive
from zkd.server.supervisor.workers import Worker
from zkd.telemetry import logs

PATIENCE_S = {"peer": 20.0, "storage": 60.0}


@pytest.fixture(name="manager")
def _manager(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as s:
        s.bind(str(tmp_path / "notify"))
        yield s


def told(manager: socket.socket) -> list[str]:
    lines = []
    try:
        while True:
            lines.append(manager.recv(4096).decode())
    except BlockingIOError:
        return lines


def systemd(manager: socket.socket, **more: str) -> Systemd:
    return Systemd({"NOTIFY_SOCKET": manager.getsockname(), **more})


def worker(kind: str = "peer", *, pid: int = 7, heard: float = 100.0, deaths: int = 0) -> Worker:
    return Worker(kind, pid=pid, heard=heard, quick_deaths=deaths)


@pytest.mark.parametrize(
    ("one", "lives"),
    [
        (worker(), True),
        (worker(pid=0), False),
        (worker(heard=79.0), False),
        (worker("storage", heard=79.0), True),
        (worker(deaths=QUICK_DEATHS_MAX - 1), True),
        (worker(deaths=QUICK_DEATHS_MAX), False),
    ],
)
def test_who_is_alive(one: Worker, lives: bool) -> None:
    assert alive(one, 100.0, PATIENCE_S) is lives


def test_one_that_does_not_live_leaves_the_watchdog_hungry(manager: socket.socket) -> None:
    ours = systemd(manager, WATCHDOG_USEC="30000000")
    ours.feed_watchdog(100.0, [worker(), worker("storage")], PATIENCE_S)
    ours.feed_watchdog(105.0, [worker(), worker("storage")], PATIENCE_S)  # not due
    assert told(manager) == ["WATCHDOG=1"]
    ours.feed_watchdog(111.0, [worker(), worker("storage", pid=0)], PATIENCE_S)
    assert told(manager) == []
    ours.feed_watchdog(111.5, [worker(), worker("storage")], PATIENCE_S)
    assert told(manager) == ["WATCHDOG=1"]


def test_one_that_no_kill_ends_leaves_the_watchdog_hungry(
    manager: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As a process that waits for a disk that is gone. A kill once counted as a sign of life."""
    kills: list[int] = []
    monkeypatch.setattr("zkd.server.supervisor.process.os.kill", lambda pid, _: kills.append(pid))
    now = time.monotonic()
    hung = worker(heard=now - 30.0)
    supervisor = Supervisor.__new__(Supervisor)
    supervisor.log = logs.get("supervisor")
    supervisor.workers = [hung, worker("storage", heard=now)]
    supervisor.announced = False
    supervisor._stacks = SimpleNamespace(log_silent=lambda worker: None)  # type: ignore[assignment]
    supervisor.systemd = systemd(manager, WATCHDOG_USEC="30000000")
    supervisor._patience_s = lambda: PATIENCE_S  # type: ignore[method-assign]
    for _ in range(3):
        supervisor._kill_silent()
        supervisor._report()
    assert (kills, told(manager)) == ([7], [])
    hung.heard = now
    supervisor._report()
    assert told(manager) == ["WATCHDOG=1"]


def test_a_start_gets_more_time_only_while_none_dies(manager: socket.socket) -> None:
    systemd(manager).starting([worker(), worker("storage", deaths=1)])
    assert told(manager) == []
    systemd(manager).starting([worker(), worker("storage")])
    assert told(manager) == ["EXTEND_TIMEOUT_USEC=60000000"]


def test_a_status_is_told_once(manager: socket.socket) -> None:
    ours = systemd(manager)
    ours.serving(100.0, "leader at zxid 0x1")
    ours.serving(100.1, "leader at zxid 0x2")
    ours.serving(100.0 + STATUS_EVERY_S, "leader at zxid 0x1")
    ours.serving(101.0 + 2 * STATUS_EVERY_S, "follower at zxid 0x3")
    assert told(manager) == ["STATUS=leader at zxid 0x1", "STATUS=follower at zxid 0x3"]


def test_without_systemd_nothing_is_told() -> None:
    ours = Systemd({})
    ours.starting([worker()])
    ours.feed_watchdog(100.0, [worker()], PATIENCE_S)
    ours.serving(100.0, "standalone")
