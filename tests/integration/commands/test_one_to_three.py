"""The steps of docs/ensembles.md from one server to three and back, each in its worst order: the
servers that lack a write start first. tests/project/systemd/test_pages.py types the
section."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.harness.ensemble import lines
from tests.harness.servers import free_port, write_config
from tests.harness.waiting import until
from tests.harness.words import mode
from tests.integration.conftest import RunZkd
from zkd.storage import identity
from zkd.testing import Server

TIMES = {"tickTime": "200", "initLimit": "100", "syncLimit": "25", "maxSessionTimeout": "300s"}
ELECTION_S = 1.0
"""Empty voters that are a quorum form an ensemble after two ticks."""
KEY = {"session.key": "session.key"}
SERVING = {"leader", "follower", "observer", "standalone"}


class Hosts:
    """Three data directories, and the servers that run on them."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder = folder
        self._stack = stack
        self._ports = {sid: free_port() for sid in (1, 2, 3)}
        self.running: dict[int, Server] = {}

    def data(self, sid: int) -> Path:
        return self._folder / str(sid)

    def _settings(self, sid: int, keys: Mapping[str, str]) -> dict[str, object]:
        return {"dataDir": self.data(sid), "clientPort": self._ports[sid], **TIMES, **keys}

    def file(self, sid: int, keys: Mapping[str, str]) -> Path:
        path = self._folder / f"{sid}.cfg"
        return write_config(path, self._settings(sid, keys))

    def start(self, keys: Mapping[str, str], *sids: int) -> None:
        with ExitStack() as beginning:
            for sid in sids:
                server = self.running[sid] = Server(self._settings(sid, keys))
                self._stack.callback(server.close)
                beginning.enter_context(server.beginning())

    def stop(self, *sids: int) -> None:
        for sid in sids:
            self.running.pop(sid).close()

    def serving(self) -> set[int]:
        return {sid for sid, one in self.running.items() if mode(one.port) in SERVING}

    def all_serve(self) -> None:
        until(lambda: self.serving() == self.running.keys())

    def none_serves(self) -> None:
        end = time.monotonic() + ELECTION_S
        while time.monotonic() < end:
            assert not self.serving()
            time.sleep(0.1)

    def client(self, sid: int) -> KazooClient:
        """A client whose session outlasts the restarts of the server."""
        retry = {"max_tries": -1, "max_delay": 0.5}
        client = KazooClient(self.running[sid].hosts, timeout=300, connection_retry=retry)
        client.start()
        self._stack.callback(client.close)
        self._stack.callback(client.stop)
        return client

    def shell(self, run_zkd: RunZkd, sid: int, *words: str) -> str:
        status, said = run_zkd("shell", "-s", self.running[sid].hosts, *words)
        assert status == 0, said
        return said.strip()


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with ExitStack() as stack:
        yield Hosts(tmp_path, stack)


@pytest.mark.suite("ensembles")
def test_no_order_of_starts_loses_a_write(hosts: Hosts, run_zkd: RunZkd) -> None:
    three = {f"server.{sid}": line for sid, line in lines([1, 2, 3]).items()}
    three |= KEY
    one = {key: line.replace("participant", "observer") for key, line in three.items()}
    one |= {"server.1": three["server.1"], "standaloneEnabled": "false"}

    hosts.start({}, 1)
    hosts.shell(run_zkd, 1, "create", "/app")
    client = hosts.client(1)
    session = client.exists(client.create("/lock", ephemeral=True)).ephemeralOwner
    hosts.stop(1)
    before = identity.read(hosts.data(1))
    for sid in (1, 2, 3):
        assert run_zkd("init", hosts.file(sid, one), "--myid", sid)[0] == 0
    for sid in (2, 3):
        shutil.copy(hosts.data(1) / "session.key", hosts.data(sid))
    hosts.start(one, 2, 3)
    hosts.none_serves()
    hosts.start(one, 1)
    hosts.all_serve()
    until(lambda: client.connected)

    hosts.stop(2, 3)
    hosts.shell(run_zkd, 1, "create", "/app/only-on-1")
    hosts.stop(1)
    hosts.start(three, 2, 3)
    hosts.none_serves()
    hosts.start(three, 1)
    hosts.all_serve()

    hosts.stop(1)
    until(lambda: "leader" in {mode(server.port) for server in hosts.running.values()})
    hosts.all_serve()
    hosts.shell(run_zkd, 2, "create", "/app/not-on-1")
    hosts.stop(2, 3)
    hosts.start(one, 1)
    hosts.none_serves()
    hosts.start(one, 2, 3)
    hosts.all_serve()

    hosts.stop(2, 3, 1)
    (hosts.data(1) / "myid").unlink()
    hosts.start(KEY, 1)
    until(lambda: client.connected)
    assert client.client_id[0] == client.exists("/lock").ephemeralOwner == session
    assert hosts.shell(run_zkd, 1, "ls", "/app") == "[not-on-1, only-on-1]"
    assert identity.read(hosts.data(1)).id == before.id
    client.stop()
