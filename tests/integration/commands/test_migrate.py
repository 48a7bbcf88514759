"""`zkd migrate` of a standalone server without systemd. The suite `packages` has whole sites."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack

import pytest

from tests.harness import apache, wire
from tests.harness.commands import zkd_process
from tests.harness.errors import assert_error
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.ops.migration import old_server
from zkd.ops.migration.record import read_record
from zkd.zab.sessions.tracker import password_of

pytestmark = [
    pytest.mark.needs("apache"),
    pytest.mark.needs("apache"),
]


def test_the_plan_finds_the_damaged_log_of_a_stopped_server(tmp_path) -> None:
    with apache.start(tmp_path / "old") as old:
        client = old.client()
        client.create("/a")
        client.stop()
        old.stop()
        [log] = old.folder.rglob("log.*")
        log.write_bytes(bytes(4096))
        places = ["--output", tmp_path / "new/zoo.cfg", "--data", tmp_path / "data"]
        words = ["migrate", old.config, *places, "--server", old.hosts, "--switch"]
        assert "--accept-log-end" in zkd_process(*words, status=1).stdout
        assert list(tmp_path.iterdir()) == [old.folder]
        try:
            zkd_process(*words, "--accept-log-end")
            assert "zkd" in four_letters(old.port, "srvr")
        finally:
            (record := read_record(tmp_path / "new/zoo.cfg")) and record.new.stop()


def test_a_server_goes_to_zkd_and_back_with_its_session(tmp_path) -> None:
    settings = {"jute.maxbuffer": "4000000", "minSessionTimeout": "120000"}
    settings |= {"maxSessionTimeout": "120000"}
    config = tmp_path / "new/zoo.cfg"
    with apache.start(tmp_path / "old", settings=settings) as old, ExitStack() as cleanup:
        cleanup.callback(old_server.find(old.config).service.stop)
        cleanup.callback(lambda: (record := read_record(config)) and record.new.stop())

        def migrate(*words, status=0):
            places = ["--output", config, "--data", tmp_path / "data"]
            return zkd_process("migrate", old.folder, *places, *words, status=status)

        def write(data):
            until(lambda: client.connected, 120)
            assert client.set("/held", data).ephemeralOwner == session

        client = old.client()
        session = client.client_id[0]
        client.create("/held", bytes(3_000_000), ephemeral=True)
        blocked = migrate("--switch", "--set", "jute.maxbuffer=", status=1)
        assert_error(blocked.stdout, "too_large", "/held", 3_000_000)
        assert list(tmp_path.iterdir()) == [old.folder]

        assert json.loads(migrate("--switch", "--json").stdout)["state"] == "migrated"
        assert "zkd" in four_letters(old.port, "srvr")
        write(b"z" * 3_000_000)
        with wire.Client(old.port) as later:
            secret = later.session.session
            assert later.session.password != password_of(secret)
        refused = migrate("--switch-back", status=2).stderr
        assert_error(refused, "confirmation_required", hex(secret))
        assert hex(session) not in refused
        read_record(config).new.stop()
        assert subprocess.run(old.command(), capture_output=True, timeout=60).returncode != 0

        assert hex(secret) in migrate("--switch-back", "--yes").stdout
        assert "zkd" not in four_letters(old.port, "srvr")
        until(lambda: client.connected, 120)
        assert client.get("/held")[0] == b"z" * 3_000_000
        write(b"")
        client.stop()
