"""The sources of earlier releases, from the repository's history."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def is_known(release: str) -> bool:
    """Whether the history has this commit."""
    command = ["git", "-C", str(ROOT), "cat-file", "-e", f"{release}^{{commit}}"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def unpacked(release: str, folder: Path) -> Path:
    """The sources of an earlier release."""
    folder.mkdir()
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", release, "zkd", "plugins", "pyproject.toml"],
        capture_output=True,
        check=True,
    )
    subprocess.run(["tar", "x", "-C", folder], input=archive.stdout, check=True)
    _register_plugins(folder)
    return folder


def _register_plugins(sources: Path) -> None:
    """Hide the entry points of the installed release, which has more kinds of plugins."""
    project = tomllib.loads((sources / "pyproject.toml").read_text())["project"]
    installed = sources / "zkd_server-0.dist-info"
    installed.mkdir()
    (installed / "METADATA").write_text("Metadata-Version: 2.1\nName: zkd-server\nVersion: 0\n")
    with (installed / "entry_points.txt").open("w") as file:
        for group, entries in project["entry-points"].items():
            file.write(f"[{group}]\n")
            file.writelines(f"{name} = {module}\n" for name, module in entries.items())
