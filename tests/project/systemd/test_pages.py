"""Pages of the documentation, typed as they stand there, on a machine of their own."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.project.systemd.machine import Machine, machine, missing
from tests.project.systemd.pages import follow

pytestmark = pytest.mark.skipif(missing() is not None, reason=str(missing()))


@pytest.fixture(name="booted")
def _booted(tmp_path: Path) -> Iterator[Machine]:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        yield booted


def newcomer(booted: Machine) -> dict[str, str]:
    """A home and a checkout; pip takes what zkd needs from the packages of these tests."""
    booted.run(
        "mkdir /home/newcomer; cd /opt/zkd/sources;"
        "tar c --exclude='*.so' --exclude=__pycache__ pyproject.toml hatch_build.py README.md"
        " LICENSE zkd plugins conf systemd docs"
        " | tar x --one-top-level=/home/newcomer/zkd"
    )
    return {
        "HOME": "/home/newcomer/zkd",
        "PATH": "/opt/zkd/python/bin:/usr/bin:/usr/sbin",
        "LD_LIBRARY_PATH": "/opt/zkd/python/lib",
        "PYTHONPATH": "/opt/zkd/packages",
        "PIP_NO_DEPS": "1",
        "PIP_NO_INDEX": "1",
        "PIP_IGNORE_INSTALLED": "1",  # the one that the tests run stays
        "PIP_NO_BUILD_ISOLATION": "0",  # that is: without isolation
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "ZKD_COMPILE": "0",
        "COLUMNS": "160",
    }


def test_getting_started(booted: Machine) -> None:
    follow("getting-started.md", booted, newcomer(booted))
