"""A Python that was built for an old C library serves, also with TLS, and stops cleanly."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.harness.preloads import SITECUSTOMIZE

PROGRAM = """
import os, signal, sys
import zkd.testing
from zkd import cli
from zkd.testing.ports import stable_ports

assert not hasattr(os, "pidfd_open") and not hasattr(os, "memfd_create")
assert cli.main(["tls", "init", "certs"]) == 0
(port,) = stable_ports(1)
stores = {"ssl.keyStore.location": "server.pem", "ssl.trustStore.location": "ca.pem"}
stores = {key: os.path.abspath(f"certs/{name}") for key, name in stores.items()}
with zkd.testing.server(stores, secureClientPort=port) as server:
    tls = ["--ca", "certs/ca.pem", "--cert", "certs/client.pem"]
    assert cli.main(["shell", "-s", f"127.0.0.1:{port}", *tls, "create", "/a"]) == 0
    server.stop()
    print(server.log.read_text())
"""


def test_zkd_needs_no_optional_name(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "server.stopped" in done.stdout
    assert "Traceback" not in done.stdout
