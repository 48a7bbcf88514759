"""Whether open files still have their names, and times that jobs for old files leave alone."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from zkd.storage.repair.presence import Presence, touch_live_files

DAY_S = 86_400


def replace(path: Path) -> None:
    path.with_name("other").touch()
    path.with_name("other").rename(path)


def move(path: Path) -> None:
    path.parent.rename(path.parent.with_name("elsewhere"))


@pytest.mark.parametrize(("act", "now"), [(Path.unlink, ""), (replace, ""), (move, "elsewhere/a")])
def test_a_lost_name_is_noticed(tmp_path: Path, act: Callable[[Path], None], now: str) -> None:
    path = tmp_path / "folder" / "a"
    path.parent.mkdir()
    with path.open("w"):
        presence = Presence([path])
        assert presence.lost() == []
        act(path)
        assert presence.lost() == [path]
        assert presence.moved_to(path) == (str(tmp_path / now) if now else "")


def test_another_inode_of_the_same_open_file_is_no_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some network file systems number a file anew when they have forgotten it."""
    path = tmp_path / "a"
    with path.open("w"):
        presence = Presence([path])
        monkeypatch.setattr("zkd.storage.repair.presence.identity", lambda path: (1, 2))
        assert presence.lost() == []


def test_old_files_that_are_used_get_the_present_time(tmp_path: Path) -> None:
    now = time.time()
    ages = {
        "transactions.db": (3 * DAY_S, 0),
        "session.key": (30 * DAY_S, 0),
        "tree-7.db-wal": (600, 600),
        "snapshots/snapshot.5.zkd": (9 * DAY_S, 9 * DAY_S),
        "notes": (9 * DAY_S, 9 * DAY_S),
    }
    (tmp_path / "snapshots").mkdir()
    for name, (age_s, _) in ages.items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (now - age_s, now - age_s))
    touch_live_files([tmp_path])
    for name, (_, after_s) in ages.items():
        assert now - (tmp_path / name).stat().st_mtime == pytest.approx(after_s, abs=60)
