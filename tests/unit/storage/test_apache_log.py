"""What belongs to a snapshot of Apache ZooKeeper: its log above it, without a gap."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from zkd.base.errors import OperatorError
from zkd.storage.apache.log_file import newest_snapshot, rows_above
from zkd.storage.apache.snapshot_file import SNAPSHOT_MAGIC

VECTORS = Path(__file__).parents[2] / "vectors"


def folder_of(tmp_path: Path, **logs: str) -> Path:
    """A version-2 with a snapshot; `logs`: files of the vectors by the name they get."""
    folder = tmp_path / "version-2"
    folder.mkdir()
    (folder / "snapshot.0").write_bytes(SNAPSHOT_MAGIC)
    for name, source in logs.items():
        shutil.copy(VECTORS / source, folder / name.replace("_", "."))
    return folder


def test_the_rows_above_the_snapshot(tmp_path: Path) -> None:
    folder = folder_of(tmp_path, log_1="standalone-log.1", log_100000001="ensemble-log.100000001")
    zxids = [zxid for zxid, _ in rows_above(folder / "snapshot.0", 0x10)]
    assert zxids[:4] == [0x11, 0x12, 0x13, 0x100000001]
    assert zxids[-1] == 0x300000010


def test_a_log_in_another_folder_is_asked_for(tmp_path: Path) -> None:
    """dataLogDir: without this the server would begin with an old tree and say nothing."""
    with pytest.raises(OperatorError, match="are not in the same directory"):
        list(rows_above(folder_of(tmp_path) / "snapshot.0", 0))


def test_a_snapshot_elsewhere_stands_for_itself(tmp_path: Path) -> None:
    """One that came by HTTP lies beside zkd's own transactions.db for a moment."""
    alone = Path(shutil.copy(folder_of(tmp_path) / "snapshot.0", tmp_path))
    (tmp_path / "transactions.db").touch()
    assert list(rows_above(alone, 0)) == []


def test_a_gap_is_refused(tmp_path: Path) -> None:
    folder = folder_of(tmp_path, log_100000001="ensemble-log.100000001")
    log = folder / "log.100000001"
    content = log.read_bytes()
    first_ends = 16 + 12 + int.from_bytes(content[24:28], "big") + 1
    log.write_bytes(content[:16] + content[first_ends:])
    with pytest.raises(OperatorError, match="between 0x100000000 and 0x100000002 are missing"):
        list(rows_above(folder / "snapshot.0", 0x100000000))


def test_the_newest_snapshot_is_that_of_the_greatest_zxid(tmp_path: Path) -> None:
    folder = folder_of(tmp_path)
    for name in ("snapshot.9", "snapshot.10", "snapshot.f", "snapshot.tmp"):
        (folder / name).touch()
    assert newest_snapshot(tmp_path) == folder / "snapshot.10"
    assert newest_snapshot(tmp_path / "none") is None
