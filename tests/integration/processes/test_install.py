"""An installation as users make it, outside the checkout, with the newest versions of all that zkd
needs: what constraints.txt holds back for the other tests is met here first.

tests/project/installs does this on fresh Debians, and compiles there; here the compiled modules of
the checkout are taken.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.project.installs import serving

ROOT = Path(__file__).parents[3]


def run(*command: str | Path, **settings: str) -> str:
    """Standard output of a command that finds no constraints."""
    environment = {name: text for name, text in os.environ.items() if name != "PIP_CONSTRAINT"}
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=600, env=environment | settings
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


@pytest.mark.suite("packages")
def test_the_sdist_installs_with_the_newest_dependencies_and_serves(tmp_path: Path) -> None:
    run(sys.executable, "-m", "hatchling", "build", "--target", "sdist", "--directory", tmp_path)
    (packed,) = tmp_path.glob("zkd_server-*.tar.gz")
    shutil.unpack_archive(packed, tmp_path)
    sources = tmp_path / packed.name.removesuffix(".tar.gz")
    libraries = [*ROOT.glob("zkd__mypyc.*.so"), *(ROOT / "zkd").rglob("*.so")]
    for library in libraries:
        shutil.copy2(library, sources / library.relative_to(ROOT))
    home = tmp_path / "venv"
    venv.create(home, with_pip=False, symlinks=True)
    python = home / "bin" / "python"
    compiling = {} if libraries else {"ZKD_COMPILE": "0"}
    pip = (sys.executable, "-m", "pip", "--python", python)
    run(*pip, "install", f"zkd-server[otlp] @ {sources.as_uri()}", **compiling)
    licences = list(home.glob("lib/python*/site-packages/zkd_server-*/licenses/LICENSE"))
    assert [file.read_text() for file in licences] == [(ROOT / "LICENSE").read_text()]
    found = json.loads(run(python, "-P", serving.__file__).splitlines()[-1])
    assert found["compiled"] is bool(libraries), found
