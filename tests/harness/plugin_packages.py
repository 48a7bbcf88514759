"""The packages in plugins/ that are not part of zkd's wheel, installed as an operator does it."""

from __future__ import annotations

import atexit
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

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
