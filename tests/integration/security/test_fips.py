"""zkd on an imitation of a Python in FIPS mode."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path

from kazoo.security import make_digest_acl

from tests.harness.servers import ROOT, Server

SITE = """
import functools, hashlib

def new(name, data=b"", *, usedforsecurity=True, real=hashlib.new):
    if usedforsecurity and not name.startswith("sha"):
        raise ValueError("disabled for FIPS")
    return real(name, data)

hashlib.new = new
for name in ("blake2b", "blake2s", "md5", "scrypt"):
    setattr(hashlib, name, functools.partial(new, name))
"""


def test_a_server_serves_and_its_data_is_exported_and_imported(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(SITE)
    with closing(
        Server({"frontends": 1}, prefix=("env", f"PYTHONPATH={tmp_path}:{ROOT}"))
    ) as server:
        del server.settings["runtime.dir"]
        server.configure({})
        server.start()
        client = server.client(auth_data=[("digest", "ann:secret")])
        client.create("/a", b"x", [make_digest_acl("ann", "secret", all=True)])
        assert client.get("/a")[0] == b"x"
        server.stop()
        for words in (
            ("export", tmp_path / "apache", "--server", server.config),
            ("import", tmp_path / "apache", "--data", tmp_path / "copy", "--accept-log-end"),
        ):
            subprocess.run([*server.prefix, sys.executable, "-m", "zkd", *words], check=True)
