"""The projects of `zkd plugins new`, which are the manual's examples, install and pass their tests.

Each of those tests is a contract test, which also runs the plugin on a real server.
"""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from kazoo.security import make_acl

from tests.harness.waiting import until
from tests.project.generate import EXAMPLES
from zkd.cli import main
from zkd.testing import server


@pytest.fixture(scope="module")
def projects(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with each project under its plugin's name, and all of them installed in site."""
    base = tmp_path_factory.mktemp("projects")
    for plugin in EXAMPLES:
        assert main(["plugins", "new", plugin, str(base / plugin)]) == 0
    options = ["--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir"]
    python(base, "pip", "install", *options, "--target", "site", *(f"./{one}" for one in EXAMPLES))
    return base


def python(base: Path, *arguments: str) -> str:
    """Run a module in `base`, with the installed plugins, and return its output."""
    environment = {**os.environ, "PYTHONPATH": str(base / "site")}
    command = [sys.executable, "-m", *arguments]
    done = subprocess.run(command, cwd=base, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_each_project_passes_its_own_test(projects: Path) -> None:
    """With this import mode, the tests find only the installed modules."""
    options = ["-v", "-W", "error", "--import-mode", "importlib", "--basetemp", "tmp"]
    output = python(projects, "pytest", *options, *EXAMPLES)
    for plugin in EXAMPLES:
        assert f"test_{plugin.partition('.')[2]}.py::" in output
    assert "skipped" not in output


def test_the_projects_have_the_style_of_zkd(projects: Path) -> None:
    python(projects, "ruff", "format", "--isolated", "--line-length", "100", "--check", *EXAMPLES)
    python(projects, "ruff", "check", "--isolated", "--select", "E4,E7,F,B,UP", *EXAMPLES)


def test_the_mirror_gets_the_znodes_from_before_its_installation(
    projects: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "mirror.db"

    def rows() -> dict[str, tuple[bytes, list[str], int]]:
        with closing(sqlite3.connect(f"file:{file}?mode=ro", uri=True)) as db:
            found = db.execute("SELECT * FROM znode WHERE path <> '/'").fetchall()
        return {
            path: (data, [one["scheme"] for one in json.loads(acl)], owner)
            for path, data, acl, owner in found
        }

    def mirrored() -> object:
        try:
            return rows()
        except sqlite3.OperationalError as error:  # the file or the table does not exist yet
            return error

    local = [make_acl("ip", "127.0.0.1", all=True)]
    with server({"plugin.observer.mirror.database": file}) as running:
        client = running.client(timeout=40)
        client.create("/old", b"1", acl=local)
        client.create("/mine", b"2", ephemeral=True)
        monkeypatch.setenv("PYTHONPATH", str(projects / "site"))
        running.restart()
        other, session = running.client(), client.retry(client.exists, "/mine").ephemeralOwner
        wanted = {"/old": (b"1", ["ip"], 0), "/mine": (b"2", ["world"], session)}
        until(lambda: other.set("/old", b"1") and mirrored() == wanted)
        other.set_acls("/mine", local)
        other.create("/new", b"3", acl=local)
        wanted |= {"/mine": (b"2", ["ip"], session), "/new": (b"3", ["ip"], 0)}
        until(lambda: mirrored() == wanted)
    assert file.stat().st_mode & 0o077 == 0
