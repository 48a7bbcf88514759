"""Fixtures for the ports between servers: both event loops, TLS, and SASL."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest
from net_support import LOOPS, REQUIRED, MakeConfig, OnLoop, run

from zkd.base.sasl import users
from zkd.config import Config, load
from zkd.server.peer.wire import sockets


@pytest.fixture(params=list(LOOPS))
def on_loop(request: pytest.FixtureRequest) -> OnLoop:
    return lambda work: run(request.param, work)


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> sockets.Security:
    folder = tmp_path_factory.mktemp("tls")
    key, cert = folder / "key.pem", folder / "cert.pem"
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
         "-nodes", "-keyout", str(key), "-out", str(cert), "-days", "2", "-subj", "/CN=zk",
         "-addext", "subjectAltName=IP:127.0.0.1"],
        check=True, capture_output=True,
    )  # fmt: skip
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(cert, key)
    server.load_verify_locations(cert)
    server.verify_mode = ssl.CERT_REQUIRED
    client = ssl.create_default_context(cafile=str(cert))
    client.load_cert_chain(cert, key)
    return sockets.Security(server_tls=lambda: server, client_tls=lambda: client)


@pytest.fixture
def config(tmp_path: Path) -> MakeConfig:
    """A member's configuration; `password`: of the user whom all servers are."""

    def make(password: str = "shared", **more: str) -> Config:
        path = tmp_path / f"{password}.yaml"
        users.write(path, {"servers": {"member": users.hashed("member", "servers", password)}})
        (tmp_path / "myid").write_text("1\n")
        told = {"dataDir": str(tmp_path), "sasl.users": str(path)}
        told |= {"clientPort": "2181", "initLimit": "10", "syncLimit": "5"}
        told |= {f"server.{n}": f"zk{n}.example.com:1:2" for n in (1, 2, 3)}
        return load(None, told | {"quorum.auth.enableSasl": "true"} | REQUIRED | more)

    return make
