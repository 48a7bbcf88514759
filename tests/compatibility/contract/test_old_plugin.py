"""The auth plugin of the last release's manual is installed and logs clients in.

The record has its files; test_third_party_plugin.py does the same with today's text.
"""

from __future__ import annotations

import importlib.util
import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from kazoo.exceptions import AuthFailedError, NoAuthError
from kazoo.security import make_acl

from tests.compatibility.contract.record import RECORD
from zkd.testing import server

KEY = "test key"


@pytest.mark.system
def test_an_old_auth_plugin_is_installed_and_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, installed = tmp_path / "source", tmp_path / "installed"
    source.mkdir()
    for name, text in json.loads(RECORD.read_text())["plugin"].items():
        (source / name).write_text(text)
    isolation = ["--no-build-isolation"] if importlib.util.find_spec("hatchling") else []
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install"]
    subprocess.run([*pip, "--no-deps", *isolation, "--target", installed, source], check=True)
    monkeypatch.setenv("PYTHONPATH", str(installed))
    monkeypatch.syspath_prepend(installed)
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    module = project["entry-points"]["zkd.plugins"]["auth.token"]
    token = importlib.import_module(module).sign(b"ann:9000000000", KEY)
    settings = {"authProvider.1": "plugin:token", "plugin.auth.token.key": KEY}
    with server(settings) as running:
        ann, bob = running.client(), running.client()
        ann.add_auth("token", token.decode())
        ann.create("/private", b"secret", acl=[make_acl("token", "ann", all=True)])
        assert ann.get("/private")[0] == b"secret"
        with pytest.raises(NoAuthError):
            bob.get("/private")
        with pytest.raises(AuthFailedError):
            bob.add_auth("token", "ann:wrong")
