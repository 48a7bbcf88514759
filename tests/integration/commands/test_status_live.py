"""`zkd status` of running servers: zkd's, Apache ZooKeeper's, and one that is not there."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

import pytest

from tests.harness.apache import Apache
from tests.harness.apache import apache_zookeeper as apache_zookeeper
from tests.harness.errors import assert_error, assert_facts
from tests.harness.secured import tls_server
from tests.harness.servers import free_port
from tests.harness.waiting import WITHIN_S
from tests.harness.words import again
from tests.integration.conftest import RunZkd
from zkd import cli
from zkd.ops.client import server_status
from zkd.testing import server as zkd_server


def test_a_zkd_server_shows_its_processes(run_zkd: RunZkd) -> None:
    with zkd_server() as server:
        server.client().create("/a", b"12345")
        status, text = again(lambda: run_zkd("status", "-s", server.hosts, "--json"))
        assert status == 0
        (told,) = json.loads(text)["servers"]
        status, table = again(lambda: run_zkd("status", "-s", server.hosts))
        assert status == 0
    assert (told["server"], told["serving"], told["error"]) == (server.hosts, True, None)
    assert told["mode"] == "standalone"
    assert told["version"].startswith("3.9.")
    assert told["sessions"] == 1
    assert told["node_count"] == 6
    assert told["data_dir"] == str(server.data_dir)
    assert {"frontend 1", "peer", "storage"} <= set(told["processes"])
    assert all(values["resident_bytes"] > 0 for values in told["processes"].values())
    assert "standalone" in table
    assert "frontend 1" in table


@pytest.mark.needs("apache")
def test_apaches_server_and_one_that_is_not_there(
    apache_zookeeper: Apache, capsys: pytest.CaptureFixture[str]
) -> None:
    servers = f"{apache_zookeeper.hosts},127.0.0.1:{free_port()}"
    assert cli.main(["status", "-s", servers, "--json"]) == 1
    up, down = json.loads(capsys.readouterr().out)["servers"]
    assert (up["serving"], up["mode"]) == (True, "standalone")
    assert (down["serving"], down["error"]) == (False, "Connection refused")


def test_what_is_not_allowed_is_left_out(capsys: pytest.CaptureFixture[str]) -> None:
    with zkd_server({"4lw.commands.whitelist": "srvr"}) as server:
        assert cli.main(["status", "-s", server.hosts, "--json"]) == 0
        (told,) = json.loads(capsys.readouterr().out)["servers"]
    assert told["mode"] == "standalone"
    assert "sessions" not in told
    assert told["processes"] == {}


def test_a_server_that_speaks_tls_alone_is_asked_by_tls(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """conf/secure.cfg has no other port: it looked as if it served nobody."""
    patient = partial(server_status.spoken_at, within_s=WITHIN_S)  # a busy server answers late
    monkeypatch.setattr(server_status, "spoken_at", patient)
    with tls_server(tmp_path) as one:
        files = ["--ca", str(one.ca.trusted), "--cert", str(one.client_file)]
        assert cli.main(["status", "-s", one.hosts, "--json", *files]) == 0
        assert json.loads(capsys.readouterr().out)["servers"][0]["mode"] == "standalone"
        assert cli.main(["status", "-s", one.hosts, "-t", "0.5"]) == 1
        assert_facts(capsys.readouterr().out, "TLS", "--profile", "--ca")
        assert cli.main(["status", "-s", one.hosts, "--ca", str(tmp_path / "none")]) == 2
        assert_error(capsys.readouterr().err, "invalid_store")
