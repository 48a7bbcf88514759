"""A file that cannot be examined is never taken for a missing one."""

from __future__ import annotations

import errno
import os
import re
from pathlib import Path

import pytest

import zkd
from zkd.base import on_disk

QUESTIONS = [on_disk.exists, on_disk.is_dir, on_disk.is_file, on_disk.is_socket, on_disk.is_symlink]


@pytest.mark.parametrize("ask", QUESTIONS)
def test_the_answers_are_those_of_pathlib(ask, tmp_path):
    (tmp_path / "file").touch()
    for name, target in {"link": "file", "dangling": "missing", "loop": "loop"}.items():
        (tmp_path / name).symlink_to(target)
    for name in (".", "file", "file/below", "link", "dangling", "loop", "missing", "a\0b"):
        assert ask(tmp_path / name) is getattr(tmp_path / name, ask.__name__)(), name


@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES, errno.ESTALE])
@pytest.mark.parametrize("ask", QUESTIONS)
def test_an_error_is_raised(ask, number, tmp_path, monkeypatch):
    def fail(*_, **__):
        raise OSError(number, os.strerror(number))

    with monkeypatch.context() as patch, pytest.raises(OSError, match=os.strerror(number)):  # noqa: PT012
        patch.setattr(os, "stat", fail)
        ask(tmp_path)


def test_no_module_asks_pathlib():
    names = "|".join(ask.__name__ for ask in QUESTIONS)
    asks = re.compile(rf"\.({names})\(\)|\bPath\.({names})\b")
    sources = list(Path(zkd.__file__).parent.rglob("*.py"))
    assert len(sources) > 100
    assert [path for path in sources if asks.search(path.read_text())] == []
