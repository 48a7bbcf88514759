"""`zkd container run` and `health` with real servers. The image:
tests/project/installs/test_image.py."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.process_tree import die_with_parent
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd


@pytest.fixture(name="port")
def _port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Sets the variables of a server on loopback; its client port."""
    port = free_port()
    for name in ("CONF", "DATA", "DATA_LOG"):
        monkeypatch.setenv(f"ZOO_{name}_DIR", str(tmp_path / name))
    monkeypatch.setenv("ZOO_CFG_EXTRA", f"clientPort={port} clientPortAddress=127.0.0.1")
    monkeypatch.setenv("ZOO_ADMIN_SERVER_PORT_NUMBER", str(free_port()))
    return port


@contextlib.contextmanager
def running() -> Iterator[None]:
    command = [sys.executable, "-m", "zkd", "container", "run"]
    with subprocess.Popen(command, preexec_fn=die_with_parent) as server:
        try:
            yield
        finally:
            server.terminate()
    assert server.returncode == 0


@pytest.mark.parametrize("admin_server", ["true", "false"])
def test_a_server_is_healthy_while_it_serves(
    port: int, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch, admin_server: str
) -> None:
    monkeypatch.setenv("ZOO_ADMINSERVER_ENABLED", admin_server)
    status, printed = run_zkd("container", "health", "--json")
    assert (status, json.loads(printed)["healthy"]) == (1, False)
    with running():
        until(lambda: run_zkd("container", "health") == (0, "ready\n"))
        with wire.Client(port) as client:
            assert client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))[0] == 0
    assert run_zkd("container", "health", "--liveness")[0] == 1


@pytest.mark.parametrize("admin_server", ["true", "false"])
def test_a_member_without_a_quorum_is_alive_and_not_ready(
    port: int, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch, admin_server: str
) -> None:
    monkeypatch.setenv("ZOO_ADMINSERVER_ENABLED", admin_server)
    monkeypatch.setenv(
        "ZOO_SERVERS", ",".join(f"127.0.0.1:{free_port()}:{free_port()}" for _ in "abc")
    )
    with running():
        until(lambda: run_zkd("container", "health", "--liveness") == (0, "alive\n"))
        assert run_zkd("container", "health")[0] == 1
