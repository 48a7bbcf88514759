"""The tutorial works with the lowest version of each dependency that pyproject.toml allows."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import Step, follow_here, steps

TUTORIAL = "getting-started.md"


def lowest_versions() -> dict[str, Version]:
    """The lower bound of each dependency that this Python needs. Every dependency must have one."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lowest = {}
    for needed in map(Requirement, project["dependencies"]):
        (bound,) = (one.version for one in needed.specifier if one.operator == ">=")
        if needed.marker is None or needed.marker.evaluate():
            lowest[canonicalize_name(needed.name)] = Version(bound)
    return lowest


def pip(home: Path, *arguments: str) -> str:
    """Run pip for an environment, without the project's constraints."""
    environment = os.environ | {"ZKD_COMPILE": "0", "PIP_CONSTRAINT": ""}
    command = [sys.executable, "-m", "pip", "--python", home / "bin" / "python", *arguments]
    return subprocess.check_output(command, text=True, env=environment)


@pytest.mark.system
@pytest.mark.needs("index", "namespaces", "curl")
def test_the_tutorial_works_with_the_lowest_versions(tmp_path: Path) -> None:
    home, lowest = tmp_path / "lowest", lowest_versions()
    venv.create(home, symlinks=True)
    pinned = [f"{name}=={version}" for name, version in lowest.items()]
    pip(home, "install", "--quiet", "--only-binary", ",".join(lowest), str(ROOT), *pinned)
    listed = json.loads(pip(home, "list", "--format=json"))
    installed = {canonicalize_name(one["name"]): Version(one["version"]) for one in listed}
    assert {name: installed[name] for name in lowest} == lowest

    where = "python3 -c 'import zkd; print(zkd.__file__)'; command -v zkd"
    chosen = [
        Step(0, f"unset PYTHONPATH; export PATH={home}/bin:$PATH"),
        Step(0, where, [f"{home}/lib/...", f"{home}/bin/zkd"]),
        *(one for one in steps(ROOT / "docs" / TUTORIAL) if one.section != "Install"),
    ]
    (tmp_path / "shell").mkdir()
    follow_here(TUTORIAL, tmp_path / "shell", chosen=chosen)
