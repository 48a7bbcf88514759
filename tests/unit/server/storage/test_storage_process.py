"""The storage process: a snapshot that is refused on a full disk, and a pending restore."""

from __future__ import annotations

import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.data_files import new_generation, take
from tests.unit.server.peer.peer_support import LAUNCH, Child, configured
from zkd import config as configuration
from zkd.base.bus import messages as bus
from zkd.server.storage import maintenance
from zkd.server.storage.process import StorageProcess
from zkd.storage.engine import Engine
from zkd.storage.files import LOG_NAME, MARK_NAME, pending_restore
from zkd.storage.repair import aside
from zkd.storage.repair.check import check
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile import stored_settings
from zkd.storage.txnlog.replay import replayer
from zkd.telemetry import logs

ZXID = 1 << 32
MEMBERS = {f"server.{sid}": f"127.0.0.1:{2880 + sid}:{3880 + sid}" for sid in (1, 2, 3)}


def no_room(*_: Any) -> None:
    raise apsw.FullError("a full disk, by the test")


@pytest.mark.parametrize("full", ["log", "tree", "before"])
def test_its_file_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, full: str) -> None:
    child: Any = Child(configured(tmp_path, initLimit="10", syncLimit="5", **MEMBERS))
    child.served, child.alive = False, lambda: None
    storage = StorageProcess(child)

    def answer(kind: type, *fields: Any) -> type | None:
        storage._handle(kind(*fields))
        kinds, reports = map(type, child.bus.take("peer")), (bus.DurableMessage, bus.RoomMessage)
        return next((kind for kind in kinds if kind not in reports), None)

    def receive() -> Path:
        writer = new_generation(engine)
        writer.finish(ZXID)
        return writer.path

    with closing(storage.engine) as engine:
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        received = receive()
        if full == "log":
            engine.log.db.pragma("max_page_count", 1)
        elif full == "tree":
            monkeypatch.setattr(stored_settings, "store", no_room)
        else:
            storage._refuse("the disk is full")
        rows = [(ZXID + 1, bytes(100_000))]
        assert (
            answer(bus.InstallMessage, engine.incarnation, ZXID, rows, 0, 1, 1) == bus.FailedMessage
        )
        monkeypatch.undo()
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        assert not list(received.parent.glob(f"{received.name}*"))

        receive()
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        assert received.exists(), "the peer's own file: its transfer may be resumed"
        assert (
            answer(bus.InstallMessage, engine.incarnation, ZXID, [], 0, 1, 1)
            == bus.InstalledMessage
        )
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
    assert check(engine.data_dir, engine.log_dir) == []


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
