"""An auth plugin as the documentation of 4caec1a shows it is installed and logs clients in.

`plugin` has its two files unchanged; test_third_party_plugin.py does the same with today's text.
"""

from __future__ import annotations

import importlib.util
import subprocess
import sys
from pathlib import Path

import pytest
from kazoo.exceptions import AuthFailedError, NoAuthError
from kazoo.security import make_acl

from zkd.testing import server

PLUGIN = Path(__file__).with_name("plugin")
KEY = "test key"


@pytest.mark.system
def test_an_old_auth_plugin_is_installed_and_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, installed = tmp_path / "source", tmp_path / "installed"
    source.mkdir()
    for path in PLUGIN.iterdir():
        if path.is_file():
            (source / path.name).write_bytes(path.read_bytes())
    isolation = ["--no-build-isolation"] if importlib.util.find_spec("hatchling") else []
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install"]
    subprocess.run([*pip, "--no-deps", *isolation, "--target", installed, source], check=True)
    monkeypatch.setenv("PYTHONPATH", str(installed))
    monkeypatch.syspath_prepend(installed)
    token = importlib.import_module("acme_zkd_token").sign("ann", KEY)
    settings = {"authProvider.1": "plugin:token", "plugin.auth.token.key": KEY}
    with server(settings) as running:
        ann, bob = running.client(), running.client()
        ann.add_auth("token", f"ann:{token}")
        ann.create("/private", b"secret", acl=[make_acl("token", "ann", all=True)])
        assert ann.get("/private")[0] == b"secret"
        with pytest.raises(NoAuthError):
            bob.get("/private")
        with pytest.raises(AuthFailedError):
            bob.add_auth("token", "ann:wrong")
