"""What the admin process does about snapshots beside taking them."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from tests.harness.data_files import take
from tests.harness.waiting import until
from zkd import config as configuration
from zkd.server.admin import snapshot_child
from zkd.server.admin.snapshots import LEFT, Snapshots
from zkd.storage.engine import Engine
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.recognition import NoSnapshot
from zkd.storage.txnlog.replay import replayer
from zkd.telemetry import logs


def test_what_a_killed_restore_has_left_is_removed(tmp_path: Path) -> None:
    (tmp_path / "restore-1.tmp").write_bytes(b"sent")
    (tmp_path / "restore-2.tmp").mkdir()
    (tmp_path / "restore-2.tmp" / "live-1.zkd").write_bytes(b"read")
    (tmp_path / "restore-3.pending").write_bytes(b"for storage")
    config: Any = SimpleNamespace(data_dir=tmp_path)
    nobody: Any = None
    Snapshots(config, nobody, nobody, nobody, lambda: tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["restore-3.pending"]


def test_so_is_what_a_killed_verification_has_unpacked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = StorageSettings(reserve_bytes=4096)
    Engine(tmp_path, tmp_path, settings, effects_of=replayer(settings)).close()
    packed = take(tmp_path, tmp_path, tmp_path / "kept", packed=True)
    unpacked: list[Path] = []

    def look(path: Path, *_: object) -> list[object]:
        unpacked.extend(tmp_path.glob("*.tmp"))
        return []

    monkeypatch.setattr(snapshot_child, "check_tree_file", look)
    config = configuration.load(None, {"dataDir": str(tmp_path)})
    assert snapshot_child.verify(packed, config) == 0
    assert len(unpacked) == 1
    assert unpacked[0].match(LEFT)


@pytest.mark.parametrize("kept", ["from the future", "gone"])
def test_a_snapshot_is_due_whatever_the_clock_and_others_do(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kept: str
) -> None:
    """The clock was put back since the newest was written; one is removed while they are read."""
    path = tmp_path / "snapshots" / "snapshot.5.zkd"
    path.parent.mkdir()
    if kept == "gone":
        path.symlink_to(path.with_name("gone"))
    else:
        path.touch()
        os.utime(path, (time.time() + 1e6,) * 2)
    config = configuration.load(None, {"dataDir": str(tmp_path), "snapshot.interval": "1h"})
    nobody: Any = None
    snapshots = Snapshots(config, nobody, nobody, nobody, lambda: tmp_path)
    taken: list[str] = []

    def take(name: str, *, scheduled: bool) -> dict[str, Any]:
        assert scheduled
        taken.append(name)
        snapshots.stop(0)
        return {"path": str(tmp_path / "new")}

    monkeypatch.setattr(snapshots, "take", take)
    monkeypatch.setattr("zkd.server.admin.snapshots.LOOK_EVERY_S", 0.001)
    thread = threading.Thread(target=snapshots.run, daemon=True)
    thread.start()
    thread.join(5)
    assert taken == ["zkd"]


@pytest.mark.system
def test_the_server_removes_what_others_have_taken(tmp_path: Path) -> None:
    """Also if it takes none itself, and by the values that are in force since a reload."""
    folder = tmp_path / "snapshots"
    folder.mkdir()
    for number in range(8):
        path = folder / f"snapshot.{number}.zkd"
        path.write_bytes(b"whole")
        at = time.time() - (8 - number) * 3600
        os.utime(path, (at, at))
    config = configuration.load(None, {"dataDir": str(tmp_path), "snapshot.keep.daily": "0"})
    config.take({"snapshot_keep_hourly": 5, "snapshot_keep_weekly": 0})
    nobody: Any = None
    snapshots = Snapshots(config, logs.get("admin"), nobody, nobody, tmp_path)
    thread = threading.Thread(target=snapshots.run, daemon=True)
    thread.start()
    until(lambda: len(list(folder.iterdir())) == 5)
    snapshots.stop(0)
    thread.join(10)
    assert sorted(path.name for path in folder.iterdir()) == [
        f"snapshot.{number}.zkd" for number in range(3, 8)
    ]


def test_a_child_whose_server_has_stopped_says_nothing(tmp_path: Path) -> None:
    """A stop in the middle of a scheduled snapshot left a traceback in the log."""
    reader, writer = os.pipe()
    os.close(reader)
    raw = {"dataDir": str(tmp_path), "clientPort": "1"}
    job = json.dumps({"raw": raw, "format": "zkd", "committed": 0})
    command = [sys.executable, "-m", "zkd.server.admin.snapshot_child"]
    done = subprocess.run(
        command, input=job, stdout=writer, stderr=subprocess.PIPE, text=True, check=False
    )
    os.close(writer)
    assert done.stderr == ""


@pytest.mark.parametrize(
    ("failure", "code"),
    [(NoSnapshot("a", "b", "c", code="truncated"), "truncated"), (OSError(), "")],
)
def test_a_server_of_the_previous_release_can_read_the_error_of_a_child(
    failure: Exception,
    code: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    """That server starts the new child between an upgrade and its own restart."""
    job = {"raw": {"dataDir": str(tmp_path), "clientPort": "1"}, "purge": True}
    monkeypatch.setattr(sys, "stdin", io.StringIO(json.dumps(job)))
    monkeypatch.setattr(snapshot_child, "signal", Mock())
    monkeypatch.setattr(snapshot_child, "die_with_parent", Mock())
    monkeypatch.setattr(snapshot_child, "purge", Mock(side_effect=failure))
    assert snapshot_child.main() == 0
    answer = json.loads(capfd.readouterr().out)
    assert answer["error"] == (["a", "b", "c"] if code else ["OSError: ", str(tmp_path), ""])
    assert (answer.get("code", ""), answer.get("no_snapshot", False)) == (code, bool(code))
