"""`zkd ensemble recover`: the last server of three goes on with all that it has."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.errors import assert_fails
from tests.harness.servers import Server, connected, free_port, write_config
from tests.harness.waiting import until
from tests.harness.words import four_letters, role
from tests.integration.commands.members import Members, members
from tests.integration.conftest import RunZkd
from zkd import config as configuration
from zkd.ops.client.access import Access
from zkd.ops.ensemble import recovery

LOOPBACK = ("127.0.0.1", 0)


def test_a_survivor_begins_a_new_ensemble(tmp_path: Path, run_zkd: RunZkd) -> None:
    with members(Server, tmp_path) as found:
        found.start(1, 2, 3)
        last, config = found.servers[1], found.servers[1].config
        with connected(last.hosts) as client:
            client.create("/kept", b"x")
        recover = ("ensemble", "recover", config)
        found.servers.pop(2).kill()
        assert_fails(run_zkd(*recover, "--plan"), "quorum_exists", "1, 3", status=1)
        found.servers.pop(3).kill()
        until(lambda: "Last transaction: 0x10000000" in four_letters(last.port, "srvr"))
        status, text = run_zkd("ensemble", config)
        assert (status, "waiting" in text, "0 of 3" in text) == (1, True, True), text
        assert_fails(run_zkd(*recover, "--yes"), "directory_in_use")
        last.stop()
        before = config.read_text()
        other = tmp_path / "2" / "data"
        status, text = run_zkd(*recover, "--also", other, "--plan", "--json")
        plan = json.loads(text)
        assert (status, plan["refused"], plan["running"]) == (0, [], []), text
        assert plan["held"][0]["time"] > 1.7e9
        assert_fails(run_zkd(*recover), "confirmation_required", "--yes")
        assert config.read_text() == before
        status, text = run_zkd(*recover, "--yes")
        assert (status, ".before-recovery" in text) == (0, True), text
        assert config.with_name("zoo.cfg.before-recovery").read_text() == before
        last.start()
        assert role(last.port) == "leader"
        with connected(last.hosts) as client:
            assert client.get("/kept")[0] == b"x"
            client.create("/new", b"y")
        assert run_zkd("ensemble", last.hosts)[0] == 0
        add_fourth(found, run_zkd)
        status, text = run_zkd("ensemble", last.hosts)
        assert (status, "2 of 2" in text) == (0, True), text


@pytest.fixture
def dead_ports() -> Iterator[list[socket.socket]]:
    """Ports that drop all packets, as a dead host does: their queues of connections are full."""
    with ExitStack() as stack:
        ports = [stack.enter_context(socket.create_server(LOOPBACK, backlog=0)) for _ in range(9)]
        for port in ports:
            stack.enter_context(socket.create_connection(port.getsockname()))
        yield ports


def observer_of(voters: list[socket.socket], folder: Path) -> Path:
    """Return the configuration of a stopped observer. These are its voters' election ports."""
    lines = {
        f"server.{sid}": f"127.0.0.1:{free_port()}:{port.getsockname()[1]}"
        for sid, port in enumerate(voters, 1)
    }
    lines["server.99"] = f"127.0.0.1:{free_port()}:{free_port()}:observer"
    with Server(folder=folder) as server:
        server.stop()
    (server.data_dir / "myid").write_text("99\n")
    limits = {"initLimit": 10, "syncLimit": 5, "clientPort": free_port()}
    return write_config(folder / "observer.cfg", {"dataDir": server.data_dir, **limits, **lines})


def test_all_dead_voters_together_cost_one_timeout(
    dead_ports: list[socket.socket], tmp_path: Path, run_zkd: RunZkd
) -> None:
    config = observer_of(dead_ports, tmp_path)
    began = time.monotonic()
    status, text = run_zkd("ensemble", "recover", config, "--plan", "--json", "-t", "1s")
    assert 1 <= time.monotonic() - began < len(dead_ports)
    assert (status, json.loads(text)["running"]) == (0, [])


def test_voters_that_return_before_the_confirmation_prevent_the_recovery(
    dead_ports: list[socket.socket], tmp_path: Path
) -> None:
    config = observer_of(dead_ports[:3], tmp_path)
    before = config.read_text()

    def agree(losses: recovery.Losses) -> None:
        assert not losses.refused
        for port in dead_ports[:2]:
            port.accept()[0].close()

    server, access = configuration.load(config), Access(timeout_s=1)
    losses, backup = recovery.recover(
        server, [], access, agree, only_plan=False, keep_sessions=False
    )
    assert [reason.code for reason in losses.refused] == ["quorum_exists"]
    assert (losses.running, backup, config.read_text()) == ([1, 2], None, before)


def add_fourth(found: Members, run_zkd: RunZkd) -> None:
    """A new server with the configuration that is written for it."""
    config, port = found.servers[1].config, found.ports[4][2]
    new = Server(folder=found.folder / "4", address=("127.0.0.1", port))
    (new.data_dir / "myid").write_text("4\n")
    new.config.unlink()
    add = ("ensemble", "add", f"4={found.line(4)}", "-s", config)
    status, text = run_zkd(*add, "--write", new.config)
    assert status == 0, text
    homes = f"{found.folder}/1/", f"{found.folder}/4/"  # on one machine: of data and of sockets
    new.config.write_text(new.config.read_text().replace(*homes))
    found.servers[4] = new
    new.start()
    status, text = run_zkd(*add)
    assert (status, "done: " in text) == (0, True), text
