"""Temporary files stay while their writer holds its lock, whatever /proc shows of the writer."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from zkd.ops.archive.store import FolderStore
from zkd.ops.snapshots import taking as snapshots
from zkd.storage.unfinished import claimed

HIDDEN = 999_999_999
"""The ID of a process that /proc does not show, as with ProtectProc=invisible or in a container."""


@pytest.mark.parametrize(
    ("name", "clean"),
    [
        ("snapshot.5.zkd-%d.tmp", snapshots.remove_interrupted),
        (".tree.%d.part", lambda folder: FolderStore(folder).remove_partial()),
    ],
)
def test_only_files_without_a_writer_are_removed(
    tmp_path: Path, name: str, clean: Callable[[Path], object]
) -> None:
    live, killed, unlocked = name % HIDDEN, name % os.getpid(), name % 1
    kept = {"notes.tmp", live, f"{live}-journal"}
    with claimed(tmp_path / live):
        for one in (*kept, killed, f"{killed}.lock", f"{killed}-journal", unlocked):
            (tmp_path / one).touch()
        clean(tmp_path)
        assert {path.name for path in tmp_path.iterdir()} == {*kept, f"{live}.lock"}
    clean(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.tmp"]


def test_a_store_claims_the_file_that_it_writes(tmp_path: Path) -> None:
    def chunks() -> Iterator[bytes]:
        yield b"all "
        FolderStore(tmp_path).remove_partial()
        yield b"of it"

    FolderStore(tmp_path).put("file", chunks())
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"file": b"all of it"}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_servers_user_can_test_the_lock_of_root(tmp_path: Path) -> None:
    os.chown(tmp_path, 65534, 65534)
    with claimed(tmp_path / "file"):
        assert (tmp_path / "file.lock").stat().st_uid == 65534
