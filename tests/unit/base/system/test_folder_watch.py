"""FolderWatch: when the files of a directory have to be read again."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from zkd.base.system import folder_watch
from zkd.base.system.folder_watch import FolderWatch


def test_a_recent_change_could_hide_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_watch, "SETTLED_S", 3600.0)
    watch = FolderWatch()
    assert [watch.has_changed(tmp_path), watch.has_changed(tmp_path)] == [True, True]


def test_a_settled_directory_is_trusted_for_a_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_watch, "SETTLED_S", -1.0)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    watch = FolderWatch()
    assert [watch.has_changed(tmp_path), watch.has_changed(tmp_path)] == [True, False]

    before = tmp_path.stat().st_ctime_ns
    while tmp_path.stat().st_ctime_ns == before:
        (tmp_path / "new").touch()
        (tmp_path / "new").unlink()
    assert [watch.has_changed(tmp_path), watch.has_changed(tmp_path)] == [True, False]

    monkeypatch.setattr(time, "monotonic", lambda: folder_watch.TRUSTED_S)
    assert [watch.has_changed(tmp_path), watch.has_changed(tmp_path)] == [True, False]
    assert watch.has_changed(tmp_path / "absent")
