"""Fixtures of the tests with disks."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import disks
from tests.harness.servers import folder_for


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory with a short name, in which disks can be made."""
    with folder_for("disk") as made:
        yield made


@pytest.fixture
def disk(folder: Path) -> Iterator[disks.Disk]:
    with disks.Disk(folder / "disk", mib=128) as made:
        yield made
