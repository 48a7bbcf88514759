"""Commands read the files of a member that they cannot ask, or whose files change meanwhile."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.unit.ops.archive.machines import EMPTY, Machine, named
from zkd import cli
from zkd.ops.archive.history import ArchiveHistory, Point
from zkd.ops.snapshots.taking import take
from zkd.storage.files import LOG_NAME, tree_path


@pytest.fixture(name="machine")
def _machine(tmp_path: Path) -> Machine:
    """A member with one transaction in its tree file, and two more in its log."""
    machine = Machine(tmp_path / "data", tmp_path / "to", member=True)
    machine.install(EMPTY.next(1, epoch=1), named(1))
    machine.reach(machine.version.next(2).next(3))
    return machine


def test_a_scheduled_snapshot_has_only_known_commits(machine: Machine) -> None:
    assert take(machine.config, "zkd", None, scheduled=True).zxid == machine.flushed.zxid
    assert take(machine.config, "zkd", None, by_hand=True).zxid == machine.version.zxid


def test_the_tree_file_can_be_read_beside_a_damaged_log(
    machine: Machine, capsys: pytest.CaptureFixture[str]
) -> None:
    with closing(apsw.Connection(str(machine.data / LOG_NAME))) as db:
        db.execute("UPDATE txn SET crc = crc + 1 WHERE zxid = ?", (machine.version.zxid,))
    (name,) = machine.flushed.names()
    for command in (["subtree", "export", "/"], ["snapshot", "dump"]):
        assert cli.main([*command, str(machine.data)]) != 0
        assert "zkd check" in capsys.readouterr().err
        assert cli.main([*command, str(tree_path(machine.data, 1))]) == 0
        assert name in capsys.readouterr().out


def test_a_flush_does_not_fail_a_show_that_begins_at_the_tree_file(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def find_and_flush(*arguments: Any) -> Point:
        monkeypatch.undo()
        point = ArchiveHistory.find(*arguments)
        machine.flush()
        return point

    monkeypatch.setattr(ArchiveHistory, "find", find_and_flush)
    assert cli.main(["show", "/", str(machine.data), "-R"]) == 0
    printed = capsys.readouterr().out
    assert all(name in printed for name in machine.version.names())
