"""The commands in messages about permissions work as root types them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from zkd.base.system import rights

NAMELESS = 54321
"""A user and group without entries, as containers have them."""

as_root = pytest.mark.needs("root")


@as_root
@pytest.mark.parametrize("user", [NAMELESS, 65534])
def test_a_folder_is_given_to_a_user_with_or_without_a_name(tmp_path: Path, user: int) -> None:
    (tmp_path / "a b").mkdir()
    (tmp_path / "a b" / "file").touch()
    command = rights.how_to_give(tmp_path / "a b", user, NAMELESS)
    subprocess.run(command, shell=True, check=True)
    assert (tmp_path / "a b" / "file").stat().st_uid == user
