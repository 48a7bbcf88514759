"""Java's client with TLS, with stores of both forms."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.harness import apache as debian
from tests.harness.certificates import PASSWORD, Authority, to_jks, trust_as
from tests.harness.secured import tls_server
from zkd.testing.ports import HOST, stable_ports

NETTY = "org.apache.zookeeper.ClientCnxnSocketNetty"
SERVER_NETTY = "org.apache.zookeeper.server.NettyServerCnxnFactory"
SCRIPT = """\
create /tls data
get /tls
whoami
create /tls/mine secret auth::cdrwa
get /tls/mine
getAcl /tls/mine
setAcl /tls/mine x509:CN=other:cdrwa
get /tls/mine
create /tls/bad x x509:client:r
addauth x509 x
whoami
deleteall /tls
quit
"""


def stores(own: Path, trusted: Path, form: str) -> dict[str, str]:
    """The keys of a key store and a trust store, without `zookeeper.` before them."""
    keys = {"ssl.keyStore.location": own, "ssl.trustStore.location": trusted}
    if form == "JKS":
        keys = {
            "ssl.keyStore.location": to_jks(own),
            "ssl.trustStore.location": trust_as(trusted, form),
        }
        secret = {f"ssl.{store}Store.password": PASSWORD for store in ("key", "trust")}
        return {name: str(path) for name, path in keys.items()} | secret
    return {name: str(path) for name, path in keys.items()}


def shell(port: int, settings: Mapping[str, str]) -> list[str]:
    """What zkCli prints for the script, sorted: whoami has the order of a hash set."""
    told = {"client.secure": "true", "clientCnxnSocket": NETTY, **settings}
    flags = [f"-Dzookeeper.{key}={value}" for key, value in told.items()]
    java = ["java", "-XX:TieredStopAtLevel=1", "-Xshare:auto", *flags]
    java += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", debian.classpath()]
    done = subprocess.run(
        [*java, debian.SHELL_CLASS, "-server", f"{HOST}:{port}"],
        input=SCRIPT,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    lines = (done.stdout + done.stderr).splitlines()
    return sorted(line for line in lines if line and not line.startswith(("W", "Connecting")))


@pytest.mark.suite("compatibility")
@pytest.mark.needs("apache")
@pytest.mark.parametrize("form", ["PEM", "JKS"])
def test_zkcli(form: str, tmp_path: Path) -> None:
    """It prints what it prints at Apache ZooKeeper, which has the same certificates."""
    with tls_server(tmp_path) as server:
        client = stores(server.client_file, server.ca.trusted, form)
        got = shell(server.port, client)
    assert "data" in got
    assert "secret" in got
    assert "x509: CN=client,O=zkd" in got
    [port] = stable_ports(1)
    here = stores(server.ca.issue("server"), server.ca.trusted, form)
    settings = {"secureClientPort": str(port), "serverCnxnFactory": SERVER_NETTY, **here}
    (tmp_path / "apache").mkdir()
    with debian.start(tmp_path / "apache", settings=settings):
        assert got == shell(port, client)


@pytest.mark.needs("java")
def test_stores_of_java_serve(tmp_path: Path) -> None:
    """zkd itself with JKS stores, passwords in the configuration."""
    ca = Authority(tmp_path)
    here = stores(ca.issue("server"), ca.trusted, "JKS")
    keys = {name.replace(".", "__"): value for name, value in here.items()}
    (tmp_path / "other").mkdir()
    with tls_server(tmp_path / "other", **keys) as server:
        server.ca = ca
        with server.client() as client:
            assert client.exists("/zookeeper")
