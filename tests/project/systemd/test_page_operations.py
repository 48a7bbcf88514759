"""docs/operations.md, typed on a new machine, and from the upgrade on in an ensemble."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT, Machine, machine, missing
from tests.project.systemd.pages import follow, follow_steps, steps
from tests.project.systemd.site import build
from tests.project.systemd.test_pages import newcomer

pytestmark = [
    pytest.mark.slow("runbooks"),
    pytest.mark.skipif(missing() is not None, reason=str(missing())),
]

ENVIRONMENT = "PYTHONPATH=/opt/zkd/packages LD_LIBRARY_PATH=/opt/zkd/python/lib"
"""Services, too, take what zkd needs from the packages of these tests."""


def ensemble(booted: Machine) -> None:
    """Three servers in the place of the one that the page has installed. They run the zkd of these
    tests, which finds its packages in every environment."""
    booted.run("systemctl disable --now zkd zkd-snapshot@zoo.timer; rm -r /var/lib/zkd/*")
    booted.run("ln -sf /usr/bin/zkd /usr/local/bin/zkd")
    build(booted)


def test_operations(tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        environment = newcomer(booted)
        environment["PATH"] = f"/usr/local/bin:{environment['PATH']}"
        booted.run(f"systemctl set-environment {ENVIRONMENT}")
        pip = [one for one in steps(ROOT / "docs" / "install.md") if one.section == "pip"]
        assert pip
        follow_steps("install.md", pip, booted, environment)
        states = {
            "": 'ln -s "$PWD" /srv/zkd',
            "Upgrade": lambda: ensemble(booted),
        }
        follow("operations.md", booted, environment, states)
