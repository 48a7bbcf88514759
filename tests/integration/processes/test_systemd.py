"""What systemd sees: the units, READY and STATUS, the watchdog.

No systemd runs here (tests/project/systemd has one): its own checker reads the units, a socket of
the test's takes what it would be told."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.harness.process_tree import hold
from tests.harness.servers import free_port

UNITS = Path(__file__).resolve().parents[3] / "systemd"
WITHIN_S = 30.0

needs_systemd = pytest.mark.needs("systemd")


@needs_systemd
def test_the_units_are_without_fault(tmp_path: Path) -> None:
    program = tmp_path / "zkd"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    for unit in UNITS.iterdir():
        if unit.suffix in (".service", ".timer"):
            text = unit.read_text().replace("/usr/bin/zkd", str(program))
            (tmp_path / unit.name).write_text(text)
    names = [tmp_path / "zkd.service", tmp_path / "zkd@one.service"]
    names += [tmp_path / "zkd-snapshot@one.service", tmp_path / "zkd-snapshot@one.timer"]
    names += [tmp_path / unit.name.replace("@", "@one") for unit in UNITS.glob("zkd-backup*")]
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *map(str, names)],
        capture_output=True,
        text=True,
        check=False,
    )
    ours = [line for line in done.stderr.splitlines() if "zkd" in line]
    assert (done.returncode, ours) == (0, [])


@needs_systemd
@pytest.mark.parametrize("unit", sorted(unit.name for unit in UNITS.glob("*.service")))
def test_the_units_are_closed(unit: str) -> None:
    done = subprocess.run(
        ["systemd-analyze", "security", "--offline=yes", "--no-pager", str(UNITS / unit)],
        capture_output=True,
        text=True,
        check=False,
    )
    found = re.search(r"Overall exposure level for \S+: ([0-9.]+)", done.stdout)
    assert found is not None, done.stdout + done.stderr
    assert float(found[1]) <= 2.0


class Told:
    """The end of the notify socket that systemd would have."""

    def __init__(self, path: Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(path))
        self.lines: list[str] = []

    def until(self, wanted: str, within_s: float = WITHIN_S) -> str:
        """The next line that matches."""
        end = time.monotonic() + within_s
        while (left_s := end - time.monotonic()) > 0:
            self.socket.settimeout(left_s)
            with suppress(TimeoutError):
                lines = self.socket.recv(4096).decode().splitlines()
                self.lines += lines
                for line in lines:
                    if re.fullmatch(wanted, line):
                        return line
        pytest.fail(f"not told {wanted} within {within_s} s, but {self.lines}")

    def silent(self, unwanted: str, for_s: float) -> bool:
        """Whether no such line comes for so long, what has been sent before left aside."""
        self.socket.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                self.socket.recv(4096)
        end = time.monotonic() + for_s
        while (left_s := end - time.monotonic()) > 0:
            self.socket.settimeout(left_s)
            with suppress(TimeoutError):
                if re.search(unwanted, self.socket.recv(4096).decode()):
                    return False
        return True


@contextmanager
def served(tmp_path: Path, **environment: str) -> Iterator[tuple[subprocess.Popen[bytes], Told]]:
    told = Told(tmp_path / "notify")
    settings = {
        "clientPort": str(free_port()),
        "clientPortAddress": "127.0.0.1",
        "dataDir": str(tmp_path / "data"),
        "frontends": "1",
        "admin.enableServer": "false",
    }
    pairs = [part for key, value in settings.items() for part in ("--set", f"{key}={value}")]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "zkd", "serve", *pairs],
            env={**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify"), **environment},
            stdout=log,
            stderr=log,
        )
        try:
            yield process, told
        finally:
            with suppress(ProcessLookupError):
                process.send_signal(signal.SIGCONT)
            process.terminate()
            process.wait(WITHIN_S)
            told.socket.close()


def test_it_is_ready_says_its_role_and_stops(tmp_path: Path) -> None:
    with served(tmp_path) as (process, told):
        told.until("READY=1")
        told.until(r"STATUS=Serving on port \d+, standalone at zxid 0x\w+")
        process.terminate()
        told.until("STOPPING=1")
        assert process.wait(WITHIN_S) == 0
    assert any(re.fullmatch(r"EXTEND_TIMEOUT_USEC=\d+", line) for line in told.lines)


def test_the_watchdog_is_fed_until_the_supervisor_stands_still(tmp_path: Path) -> None:
    with served(tmp_path, WATCHDOG_USEC="1500000") as (process, told):
        told.until("READY=1")
        for _ in range(3):
            told.until("WATCHDOG=1")
        hold(process.pid)
        assert told.silent("WATCHDOG=1", for_s=1.5)
        process.send_signal(signal.SIGCONT)
        told.until("WATCHDOG=1")


def test_another_processs_watchdog_is_not_ours(tmp_path: Path) -> None:
    with served(tmp_path, WATCHDOG_USEC="300000", WATCHDOG_PID="1") as (_, told):
        told.until("READY=1")
        assert told.silent("WATCHDOG=1", for_s=1.5)


def test_who_reads_no_more_does_not_hold_the_server(tmp_path: Path) -> None:
    """A socket's queue takes some ten datagrams: here they are not the server's."""
    with served(tmp_path) as (process, told):
        told.until("READY=1")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
            other.setblocking(False)
            other.connect(str(tmp_path / "notify"))
            with suppress(BlockingIOError):
                while True:
                    other.send(b"")
        process.terminate()
        assert process.wait(WITHIN_S) == 0
