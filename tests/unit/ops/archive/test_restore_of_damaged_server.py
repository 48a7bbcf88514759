"""The guards of a restore hold when the server's own files cannot be read."""

from __future__ import annotations

from pathlib import Path

import pytest
from machines import EMPTY, Clock, Machine, named

from zkd import cli


def test_a_damaged_server_refuses_the_backup_of_another_ensemble(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    clock = Clock(monkeypatch)
    own, other = (
        Machine(tmp_path / f"data-{n}", tmp_path / f"backup-{n}").install(EMPTY, named(n))
        for n in (1, 2)
    )
    for machine in (own, other):
        machine.write(clock)
        machine.backup()
    (own.data / "tree-1.db").write_bytes(b"damaged" * 1000)
    target = ["--data", str(own.data), "--replace"]
    assert cli.main(["restore", str(other.to), *target]) == 2
    assert "--other-ensemble" in capsys.readouterr().err
    assert cli.main(["restore", str(own.to), *target]) == 0
