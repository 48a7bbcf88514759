"""The Debian package of this checkout. ZKD_DEB names one that is already built."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.project.installs.hosts import build
from tests.project.systemd.machine import ROOT


@pytest.fixture(name="newer", scope="session")
def _newer(tmp_path_factory: pytest.TempPathFactory) -> Path:
    given = os.environ.get("ZKD_DEB")
    return Path(given).absolute() if given else build(ROOT, tmp_path_factory.mktemp("newer"))
