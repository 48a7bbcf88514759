"""The configurations in conf/ are started as they are shipped, but for hosts, ports and folders."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from zkd.config import Level, examine
from zkd.ops.client.server_status import inquire
from zkd.testing.ports import HOST, stable_ports

CONF = Path(__file__).resolve().parents[3] / "conf"
WITHIN_S = 60.0


def settings_here(sample: Path, folder: Path) -> list[dict[str, str]]:
    """For each server of a sample what it needs to run on this machine beside the others."""
    told = re.findall(r"^server\.(\d+)=\S+?:\d+:\d+(\S*)", sample.read_text(), re.MULTILINE)
    ports = iter(stable_ports(3 * len(told) + 1))
    lines = {f"server.{n}": f"{HOST}:{next(ports)}:{next(ports)}{role}" for n, role in told}
    found = []
    for number, _ in told or [("0", "")]:
        data = folder / number
        data.mkdir()
        if told:
            (data / "myid").write_text(number)
        found.append({"dataDir": str(data), "clientPort": str(next(ports)), **lines})
    return found


@contextmanager
def served(sample: Path, servers: list[dict[str, str]], log: Path) -> Iterator[None]:
    """All servers of a sample, serving."""
    processes = []
    with log.open("wb") as out:
        try:
            for settings in servers:
                told = [part for pair in settings.items() for part in ("--set", "=".join(pair))]
                command = [sys.executable, "-m", "zkd", "serve", str(sample), *told]
                processes.append(subprocess.Popen(command, stdout=out, stderr=out))
            end = time.monotonic() + WITHIN_S
            for settings in servers:
                while not inquire(f"{HOST}:{settings['clientPort']}", WITHIN_S).serving:
                    assert time.monotonic() < end, log.read_text()[-4000:]
                    time.sleep(0.05)  # between two looks, not instead of one
            yield
        finally:
            for process in processes:
                process.terminate()
            for process in processes:
                process.wait(WITHIN_S)


@pytest.mark.parametrize("name", ["standalone", "three-voters", "regions", "wan"])
def test_a_sample_passes_the_check(name: str, tmp_path: Path) -> None:
    sample = CONF / f"{name}.cfg"
    for settings in settings_here(sample, tmp_path):
        examined = examine(sample, settings, strict=True)
        assert [one for one in examined.findings if one.level is not Level.NOTE] == []


@pytest.mark.parametrize("name", ["standalone", "three-voters", "regions", "wan"])
def test_a_sample_is_a_service(name: str, tmp_path: Path) -> None:
    sample = CONF / f"{name}.cfg"
    servers = settings_here(sample, tmp_path)
    with served(sample, servers, tmp_path / "log"):
        first, last = (
            KazooClient(f"{HOST}:{settings['clientPort']}", timeout=20)
            for settings in (servers[0], servers[-1])
        )
        try:
            first.start(WITHIN_S)
            last.start(WITHIN_S)
            first.create("/sample", name.encode())
            last.sync("/sample")
            assert last.get("/sample")[0] == name.encode()
            last.create("/mine", ephemeral=True)
        finally:
            for client in (first, last):
                client.stop()
                client.close()
