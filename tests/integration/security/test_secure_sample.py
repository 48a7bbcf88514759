"""conf/secure.cfg as it stands, with certificates of our own: who gets in, and what is written."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from tests.harness.admin import ask_all
from tests.harness.certificates import Authority
from tests.harness.secured import TlsServer, is_cut_off
from tests.harness.servers import write_config
from tests.harness.waiting import until
from zkd import testing
from zkd.config.properties import parse
from zkd.testing.ports import stable_ports

SECURE = Path(__file__).parents[3] / "conf" / "secure.cfg"


def test_only_clients_with_a_certificate_get_in(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    [port] = stable_ports(1)
    told = {entry.key: entry.value for entry in parse(SECURE.read_text())[0]}
    del told["dataDir"]
    told |= {
        "secureClientPort": str(port),
        "ssl.keyStore.location": str(authority.issue("server")),
        "ssl.trustStore.location": str(authority.trusted),
    }
    with testing.server(told) as server:
        secured = TlsServer(server, authority, port)
        with secured.client(authority.issue("app")) as client:
            client.create("/a", b"")
        with secured.connect(None) as stranger:
            assert is_cut_off(stranger)
        server.stop()
        audit = (server.data_dir / "zookeeper_audit.json").read_text().splitlines()
        lines = [line for line in map(json.loads, audit) if line["operation"] == "create"]
        assert [(line["znode"], line["user"]) for line in lines] == [
            ("/a", "127.0.0.1,CN=app,O=zkd")
        ]


def test_no_user_of_the_machine_gets_the_tree_by_http(tmp_path: Path) -> None:
    """`/` is open to the world, which here means the clients with a certificate: so nobody does
    even if an operator switches snapshots and restores on again."""
    authority = Authority(tmp_path)
    port, admin = stable_ports(2)
    told = {entry.key: entry.value for entry in parse(SECURE.read_text())[0]} | {
        "dataDir": str(tmp_path / "data"),
        "secureClientPort": str(port),
        "admin.serverPort": str(admin),
        "admin.snapshot.enabled": "true",
        "admin.restore.enabled": "true",
        "ssl.keyStore.location": str(authority.issue("server")),
        "ssl.trustStore.location": str(authority.trusted),
    }
    path = tmp_path / "secure.cfg"
    write_config(path, told)
    with open(tmp_path / "log", "wb") as log:
        server = subprocess.Popen([sys.executable, "-m", "zkd", "serve", path], stderr=log)
    try:
        until(lambda: ask_all(admin, "/readyz").status == 200)
        for header, status in ((None, 401), ("ip", 403), ("digest ann:secret", 403)):
            for name in ("snapshot", "dump", "stat_reset"):
                answer = ask_all(admin, f"/commands/{name}", authorization=header)
                assert answer.status == status, (name, header)
            for name in ("restore", "shed_connections"):
                answer = ask_all(admin, f"/commands/{name}", authorization=header, method="POST")
                assert answer.status == status, (name, header)
    finally:
        server.terminate()
        server.wait(30)
