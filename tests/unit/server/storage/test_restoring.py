"""A restore that storage finds when it starts."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.harness.data_files import take
from zkd import config as configuration
from zkd.server.storage import maintenance
from zkd.storage.engine import Engine
from zkd.storage.files import LOG_NAME, MARK_NAME, pending_restore
from zkd.storage.repair import aside
from zkd.storage.settings import StorageSettings
from zkd.storage.txnlog.replay import replayer
from zkd.telemetry import logs


def test_it_is_done_once_whatever_happens_to_the_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its file must not come back with a power loss: what was written since would be replaced."""
    data, settings = tmp_path / "data", StorageSettings(reserve_bytes=4096)
    Engine(data, data, settings, effects_of=replayer(settings)).close()
    snapshot = take(data, data, tmp_path / "kept")
    pending = pending_restore(data, "7")
    snapshot.rename(pending)
    synced: list[bool] = []
    monkeypatch.setattr(maintenance, "sync_folder", lambda _: synced.append(pending.exists()))
    config = configuration.load(None, {"dataDir": str(data)})
    done = maintenance.run_pending_restores(config, settings, logs.get("storage"), lambda: None)
    (before,) = data.glob("replaced-*")
    assert done == {"ident": "7", "zxid": 0, "before": str(before)}
    assert synced == [False]


def test_a_start_takes_back_what_an_interrupted_restore_has_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    data, settings = tmp_path / "data", StorageSettings(reserve_bytes=4096)
    Engine(data, data, settings, effects_of=replayer(settings)).close()
    before = {path.name: path.read_bytes() for path in data.iterdir()}
    folders = aside.Folders(data, data)
    moves = aside.moves_aside([data / LOG_NAME, data / MARK_NAME], folders.new_set(aside.REPLACED))
    with monkeypatch.context() as killed:
        killed.setattr(aside, "_sync", lambda _: sys.exit())
        killed.setattr(aside, "roll_back", lambda _: None)
        with pytest.raises(SystemExit):
            aside.move(folders, moves)
    assert not (data / LOG_NAME).exists()
    config = configuration.load(None, {"dataDir": str(data)})
    assert (
        maintenance.run_pending_restores(config, settings, logs.get("storage"), lambda: None) == {}
    )
    assert "restore.taken_back" in capfd.readouterr().err
    assert {path.name: path.read_bytes() for path in data.iterdir()} == before
