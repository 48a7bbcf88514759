"""The Debian package and the image of this checkout. ZKD_DEB names a package that is built."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.network import Network
from tests.project.installs import containers
from tests.project.installs.hosts import build
from tests.project.systemd.machine import ROOT


@pytest.fixture(name="newer", scope="session")
def _newer(tmp_path_factory: pytest.TempPathFactory) -> Path:
    given = os.environ.get("ZKD_DEB")
    return Path(given).absolute() if given else build(ROOT, tmp_path_factory.mktemp("newer"))


@pytest.fixture(name="debian", scope="session")
def _debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The place of the images' base."""
    folder = tmp_path_factory.mktemp("base")
    yield Path(os.environ.get("ZKD_DEBIAN") or folder / "debian")
    shutil.rmtree(folder)


@pytest.fixture(name="image", scope="session")
def _image(tmp_path_factory: pytest.TempPathFactory, debian: Path) -> Iterator[containers.Image]:
    folder = tmp_path_factory.mktemp("image")
    yield containers.build(folder, debian)
    shutil.rmtree(folder)


@pytest.fixture(name="network")
def _network() -> Iterator[Network]:
    with Network(3) as network:
        yield network
