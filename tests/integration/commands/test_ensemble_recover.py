"""`zkd ensemble recover`: the last server of three goes on with all that it has."""

from __future__ import annotations

import json
from pathlib import Path

from tests.harness.errors import assert_fails
from tests.harness.servers import Server, connected
from tests.harness.waiting import until
from tests.harness.words import four_letters, role
from tests.integration.commands.members import Members, members
from tests.integration.conftest import RunZkd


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
