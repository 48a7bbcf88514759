"""zkd.base.system.files: a file is replaced whole or not at all."""

from __future__ import annotations

import os
import stat

import pytest

from zkd.base.system.files import replace_bytes, replacing


@pytest.mark.parametrize(
    ("sync", "expected"),
    [
        ("nothing", []),
        ("content", [("file", b"old")]),
        ("content and name", [("file", b"old"), ("directory", b"new!")]),
    ],
)
def test_the_content_is_synced_before_the_name(tmp_path, monkeypatch, sync, expected):
    path, synced = tmp_path / "file", []
    path.write_bytes(b"old")

    def fsync(descriptor):
        found = os.fstat(descriptor)
        assert stat.S_ISDIR(found.st_mode) or found.st_size == 4
        synced.append(("directory" if stat.S_ISDIR(found.st_mode) else "file", path.read_bytes()))

    monkeypatch.setattr(os, "fsync", fsync)
    replace_bytes(path, b"new!", sync=sync)
    assert synced == expected
    assert {one.name: one.read_bytes() for one in tmp_path.iterdir()} == {"file": b"new!"}


def test_an_interruption_leaves_only_the_old_file(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt), replacing(path, sync="content"):
        raise KeyboardInterrupt
    assert {one.name: one.read_bytes() for one in tmp_path.iterdir()} == {"file": b"old"}


def test_a_link_with_the_name_of_the_draft_is_not_followed(tmp_path):
    path, other = tmp_path / "file", tmp_path / "other"
    other.write_bytes(b"other")
    (tmp_path / ".file.new").symlink_to(other)
    with replacing(path, sync="nothing", mode=0o600) as file:
        file.write(b"secret")
    assert (path.read_bytes(), other.read_bytes()) == (b"secret", b"other")
    assert stat.filemode(path.lstat().st_mode) == "-rw-------"
