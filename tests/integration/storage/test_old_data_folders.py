"""The migration of a data directory of the first release. test_records.py checks its content."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.harness import wire
from tests.harness.errors import codes_in
from tests.harness.releases import tree_of, unpack_data
from tests.harness.waiting import until
from tests.harness.wire import Client
from zkd import cli
from zkd.ops.client.server_status import inquire
from zkd.testing.members import Ensemble, Member
from zkd.testing.throwaway import Server

OLD = {"log.db", "log.db-wal", "log.db-shm", "log.mark"}


def create(server: Server, path: str) -> dict[str, Any]:
    """Create a znode; its path, or nothing while the server does not serve."""
    client = Client(server.port, 30.0, server.host)
    err, _ = client.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
    client.close()
    assert err == 0
    return {path: None}


def test_a_long_migration_tells_how_far_it_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It lasts some seconds here, so that there is somebody to ask."""
    data = tmp_path / "zkd"
    tree = unpack_data("stopped", data)
    monkeypatch.setenv("ZKD_FAILPOINTS", "migration.written=sleep:2;migration.proven=sleep:2")
    server = Server({"dataDir": data})
    try:
        with server.beginning():
            told = "Migrating the data to storage format 2: "
            until(lambda: told in (inquire(server.hosts, 3.0).error or ""))
        assert tree_of(server) == tree
        assert "storage.migrated old=1 new=2" in server.log.read_text()
    finally:
        server.close()
    assert not {path.name for path in data.iterdir()} & OLD


class Refilled(Ensemble):
    """Three servers, each with a copy of the same member's folder."""

    tree: dict[str, Any]

    def _made(self, ports: list[int]) -> dict[int, Member]:
        made = super()._made(ports)
        for sid, member in made.items():
            (member.data_dir / "myid").unlink()
            member.data_dir.rmdir()
            self.tree = unpack_data("member-1", member.data_dir)
            (member.data_dir / "myid").write_text(f"{sid}\n")
        return made


def test_members_of_both_formats_serve_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """One has no room for its tree in the present format; the others have."""
    monkeypatch.setenv("ZKD_FAILPOINTS", "migration.written=enospc")
    with Refilled(3) as ensemble:
        monkeypatch.delenv("ZKD_FAILPOINTS")
        old, *others = ensemble.members.values()
        for member in others:
            member.restart()
            until(lambda member=member: "storage.migrated" in member.log.read_text())
        assert "storage.migrated" not in old.log.read_text()
        expected_tree = ensemble.tree
        for number, member in enumerate(ensemble.members.values()):
            written = until(lambda member=member, number=number: create(member, f"/later{number}"))
            expected_tree |= written
        trees = [tree_of(member) for member in ensemble.members.values()]
        assert trees[0] == trees[1] == trees[2]
        assert trees[0].keys() == expected_tree.keys()


@pytest.fixture(name="killed")
def _killed(tmp_path: Path) -> Path:
    data = tmp_path / "zkd"
    unpack_data("killed", data)
    return data


def test_commands_that_read_leave_the_old_names(killed: Path, tmp_path: Path) -> None:
    before = {path.name for path in killed.iterdir()}
    assert cli.main(["check", "--data", str(killed)]) == 0
    snapshot = tmp_path / "kept.zkd"
    assert cli.main(["snapshot", "--data", str(killed), "--output", str(snapshot)]) == 0
    after = {path.name for path in killed.iterdir()}
    assert {name.removesuffix("-shm") for name in after} == before
    copy = tmp_path / "copy"
    assert cli.main(["restore", str(snapshot), "--data", str(copy)]) == 0
    assert cli.main(["check", "--data", str(copy)]) == 0


def test_a_tree_is_mended_out_of_a_log_with_its_old_name(killed: Path, tmp_path: Path) -> None:
    snapshot = tmp_path / "kept.zkd"
    assert cli.main(["snapshot", "--data", str(killed), "--output", str(snapshot)]) == 0
    assert cli.main(["restore", str(snapshot), "--data", str(killed), "--keep-log"]) == 0
    assert cli.main(["check", "--data", str(killed)]) == 0
    assert not {path.name for path in killed.iterdir()} & OLD


def test_no_folder_is_made_over_old_data(killed: Path, tmp_path: Path, capsys: Any) -> None:
    config = tmp_path / "zoo.cfg"
    config.write_text(f"dataDir={killed}\nclientPort=2181\n")
    assert cli.main(["init", str(config)]) == 2
    assert codes_in(capsys.readouterr().err) == ["data_exists"]
