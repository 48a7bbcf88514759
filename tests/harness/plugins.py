"""Plugins for a server that a test starts: made on the spot, or installed from plugins/ by pip."""

from __future__ import annotations

import atexit
import shutil
import subprocess
import sys
import tempfile
import textwrap
from functools import cache
from pathlib import Path

import pytest


class PluginFolder:
    """A folder on PYTHONPATH of the servers that this test starts; each plugin in it looks like one
    that pip has installed."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def add(self, entry_point: str, source: str) -> None:
        """Install a module with this source as `KIND.NAME`."""
        module = "acme_" + entry_point.replace(".", "_")
        (self.folder / f"{module}.py").write_text(textwrap.dedent(source))
        info = self.folder / f"{module}-1.0.dist-info"
        info.mkdir()
        name = module.replace("_", "-")
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n")
        (info / "entry_points.txt").write_text(f"[zkd.plugins]\n{entry_point} = {module}\n")


@pytest.fixture
def plugins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PluginFolder:
    """Where to put plugins before the server is started."""
    folder = tmp_path / "site"
    folder.mkdir()
    monkeypatch.setenv("PYTHONPATH", str(folder))
    return PluginFolder(folder)


PLUGINS = Path(__file__).resolve().parents[2] / "plugins"


@cache
def installed(package: str) -> Path:
    """Install plugins/`package` by pip, once in this process. Return the directory for PYTHONPATH.

    pip uses no network: the package's libraries and its build tool are in the tests' environment.
    """
    target = Path(tempfile.mkdtemp(prefix=f"zkd-test-{package}-"))
    atexit.register(shutil.rmtree, target, ignore_errors=True)
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    command += ["--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir"]
    command += ["--target", str(target), str(PLUGINS / package)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return target
