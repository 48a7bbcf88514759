"""The table of callers of real servers: `zkd sessions --callers`, SQL, and disconnected clients."""

from __future__ import annotations

import json
import stat
from typing import Any

import psutil
import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble, configured
from tests.harness.servers import Server
from tests.harness.waiting import until
from zkd import cli
from zkd.base import budget
from zkd.server.admin.known_callers import FILE_NAME
from zkd.server.frontend.reporting.sightings import LOGINS_MAX

HOSTILE = "\x1b[2Jeve"


class Zkd:
    """Runs commands for one server."""

    def __init__(self, capsys: pytest.CaptureFixture[str], config: object) -> None:
        self._capsys, self._config = capsys, config

    def __call__(self, *words: str) -> tuple[str, str]:
        self._capsys.readouterr()
        assert cli.main([*words, "-s", str(self._config)]) == 0, self._capsys.readouterr()
        return self._capsys.readouterr()

    def callers(self, *words: str) -> dict[str, Any]:
        """The JSON, with the rows by their address and user."""
        report = json.loads(self("sessions", "--callers", "--json", *words)[0])
        return report | {(row["address"], row["user"]): row for row in report["callers"]}


def logged_in(server: Server, user: str, source: str) -> wire.Client:
    client = wire.Client(server.port, source=source, timeout_ms=60_000)
    client.ask(wire.AUTH, wire.auth("digest", f"{user}:secret".encode()))
    return client


def test_callers_are_listed_and_survive_a_stop_a_kill_and_a_damaged_file(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Server() as server:
        zkd, file = Zkd(capsys, server.config), server.data_dir / FILE_NAME
        for user in ("cron", "cron", "cron", HOSTILE):
            logged_in(server, user, "127.0.0.2").close()
        with wire.Client(server.port, source="127.0.0.3") as reader:
            reader.ask(wire.EXISTS, wire.watched("/"))
            until(lambda: [row["connected"] for row in zkd.callers()["callers"]] == [1, 0, 0])
            listed = zkd.callers()
            assert listed["complete"]
            assert listed["127.0.0.2", "cron"]["connections"] == 3
            assert listed["127.0.0.3", ""]["session"] == hex(reader.session.session)
            assert [row["user"] for row in zkd.callers("--since", "now")["callers"]] == [""]
            refused = zkd.callers("--refused")
            assert (refused["callers"], refused["complete"]) == ([], False)
            assert "no trial is running" in zkd("sessions", "--callers", "--refused")[1]
            table = zkd("sessions", "--callers")[0]
            assert "digest:cron" in table
            assert "\x1b" not in table
            query = "SELECT user, connections FROM callers WHERE user = 'cron' AND refusal IS NULL"
            assert zkd("sql", "--csv", query)[0].split() == ["user,connections", "cron,3"]
            with logged_in(server, "last", "127.0.0.2"):
                server.stop()
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        server.start()
        assert zkd.callers()["127.0.0.2", "last"]["connected"] == 0
        with logged_in(server, "holder", "127.0.0.2"):
            until(lambda: b"holder" in file.read_bytes())
            server.kill()
        server.start()
        listed = zkd.callers()
        assert listed["complete"]
        assert listed["127.0.0.2", "cron"]["connections"] == 3
        assert listed["127.0.0.2", "holder"]["connected"] == 0
        server.stop()
        file.write_bytes(file.read_bytes()[:-20])
        server.start()
        assert not zkd.callers()["complete"]
        assert "may lack callers" in zkd("sessions", "--callers")[1]
        assert zkd.callers("--since", "now")["complete"]


def test_an_ensemble_names_a_crashed_lock_holder_and_a_silent_member(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Ensemble(3, frontends=1, maxSessionTimeout=60_000) as ensemble:
        zkd, servers = Zkd(capsys, configured(ensemble, 1)), ensemble.servers
        for sid in (1, 2):
            logged_in(servers[sid], "cron", "127.0.0.2").close()
        with logged_in(servers[2], "billing", "127.0.0.3") as holder:
            holder.ask(wire.CREATE, wire.create("/job", b"", wire.OPEN, 0))
            holder.ask(wire.CREATE, wire.create("/job/lock-", b"", wire.OPEN, 3))
            address = "{}:{}".format(*holder.socket.getsockname())
            until(lambda: "billing" in zkd("sessions")[0])
        logged_in(servers[2], "billing", "127.0.0.3").close()  # the row's last session
        until(lambda: f"{address} (disconnected)  billing" in zkd("sessions")[0])
        assert f"{address} (disconnected)  billing" in zkd("locks", "/job")[0]
        (lock,) = json.loads(zkd("locks", "/job", "--json")[0])["locks"]
        facts = {"client": None, "last_client": address, "user": "billing"}
        assert facts.items() <= lock["holders"][0].items()
        assert zkd.callers()["127.0.0.2", "cron"]["connections"] == 2
        assert zkd.callers("--members", "this")["127.0.0.2", "cron"]["connections"] == 1
        ensemble.kill(3)
        listed = zkd.callers()
        assert not listed["complete"]
        assert [member["id"] for member in listed["silent_members"]] == [3]
        assert "server 3 did not answer" in zkd("sql", "--json", "SELECT * FROM callers")[1]


@pytest.mark.suite("scale")
def test_a_million_callers_stay_within_the_bound(capsys: pytest.CaptureFixture[str]) -> None:
    def flood(numbers: range) -> int:
        """Connect with made-up names from many addresses; the admin process's memory afterward."""
        for number in numbers:
            with wire.Client(server.port, source=f"127.1.{number >> 8}.{number & 255}") as client:
                for login in range(LOGINS_MAX):
                    client.begin(wire.AUTH, wire.auth("digest", f"{number}-{login}:x".encode()))
                for _ in range(LOGINS_MAX):
                    assert client.next().err == 0
                client.close()
            present.call(wire.PING)
        return int(admin.memory_info().rss)

    with (
        Server({"forceSync": "no"}) as server,
        logged_in(server, "present", "127.0.0.2") as present,
    ):
        zkd, admin = Zkd(capsys, server.config), psutil.Process(server.pids()["admin"])
        for _ in range(2):
            logged_in(server, "cron", "127.0.0.2").close()
        before = flood(range(1, 2))
        full, last = flood(range(2, 6250)), flood(range(6250, 62_502))
        listed, size = zkd.callers(), (server.data_dir / FILE_NAME).stat().st_size
        with capsys.disabled():
            print(f"admin: {before}, {full} and {last} bytes; file: {size} bytes")
        assert size <= budget.CALLERS.most
        assert last - full <= budget.CALLERS.most
        assert not listed["complete"]
        assert listed["127.0.0.2", "cron"]["connections"] == 2
        assert listed["127.0.0.2", "present"]["connected"] == 1
