"""A command that is given the CONFIG of a running server uses that server's settings."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.process_tree import still
from tests.harness.servers import Server, free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.config import Config, holder
from zkd.ops.client.target import Target

LIMIT, SECRET = 4_000_000, "Zq7Hidden9xWZq7Hidden9xWabc="


class WithOptions(Server):
    def command(self) -> list[str]:
        options = {
            "jute.maxbuffer": LIMIT,
            "skipACL": "yes",
            "audit.enable": "true",
            "dataLogDir": "other-log",
            "ssl.keyStore.password": SECRET,
            "role.admin": f"digest:ops:{SECRET}",
            "backup.put": f"send {SECRET} {{name}}",
            "plugin.mine.anything": SECRET,
        }
        return [*super().command(), *(f"--set={key}={text}" for key, text in options.items())]


@pytest.fixture(scope="module")
def shared() -> Iterator[Server]:
    with WithOptions({"frontends": 1, "role.monitor": f"digest:ann:{SECRET}"}) as server:
        yield server


@pytest.fixture
def server(shared: Server) -> Iterator[Server]:
    yield shared
    shared.configure({})


def edit(server: Server, lines: str) -> None:
    server.config.write_text(f"{server.config.read_text()}\n{lines}\n")


def config_of(server: Server) -> Config:
    return Target(given=str(server.config)).files


def test_a_restore_knows_the_limit_and_the_log(server: Server, run_zkd: RunZkd) -> None:
    client, value = server.client(timeout=60), b"x" * 2_500_000
    zxid = client.exists(client.create("/app", value)).czxid
    client.set("/app", b"")
    status, text = run_zkd("restore", server.config, "--path", "/app", "--at", hex(zxid))
    assert status == 0, text
    assert client.get("/app")[0] == value


def test_an_edit_that_is_not_in_force_misleads_no_command(server: Server, run_zkd: RunZkd) -> None:
    edit(server, f"clientPort={(port := free_port())}")
    assert Target(given=str(server.config), restarts=True).config.listen_port == port
    edit(server, "extendedTypesEnabled=true\ntickTime=soon\nbackup.to=/new")
    assert json.loads(run_zkd("du", "/", server.config, "--json")[1])["jute_maxbuffer"] == LIMIT
    config = Target(given=str(server.config)).files_with({"jute.maxbuffer": "5000"})
    assert (config.extended_types_enabled, config.jute_maxbuffer) == (False, 5000)
    assert config.backup_to == Path("/new")
    assert run_zkd("config", "check", server.config)[0] == 1


def test_the_grade_covers_the_running_server_and_its_next_start(
    server: Server, run_zkd: RunZkd
) -> None:
    def check(*words: object) -> tuple[set[str], bool]:
        report = json.loads(run_zkd("config", "check", "--json", *words)[1])
        keys = {risk["key"] for risk in report["security"]["risks"]}
        is_noted = "running_differs" in [finding["code"] for finding in report["findings"]]
        return keys & {"skipACL", "audit.enable", "allowSaslFailedClients"}, is_noted

    of_text = {"audit.enable"}, False
    assert check(server.config) == ({"skipACL"}, True)
    assert check(server.config, "--text-only") == of_text
    assert check(shutil.copy(server.config, server.folder / "draft.cfg")) == of_text
    edit(server, "allowSaslFailedClients=true")
    assert check(server.config)[0] == {"skipACL", "allowSaslFailedClients"}


def test_settings_that_commands_cannot_use_are_reported(server: Server, run_zkd: RunZkd) -> None:
    def warnings() -> list[str]:
        findings = json.loads(run_zkd("config", "check", "--json", server.config)[1])["findings"]
        return [finding["code"] for finding in findings if finding["level"] == "warning"]

    assert "running_unusable" not in warnings()
    (server.data_dir / "myid").write_text("1")
    port = free_port()
    edit(server, f"clientPort={port}")
    edit(server, f"server.1=127.0.0.1:{free_port()}:{free_port()};127.0.0.1:{port}")
    assert config_of(server).jute_maxbuffer != LIMIT
    assert "running_unusable" in warnings()
    (server.data_dir / "myid").unlink()


def test_a_reload_changes_only_the_reloadable_settings(server: Server) -> None:
    for count, (lines, most) in enumerate(
        [("maxCnxns=77\nextendedTypesEnabled=true", 77), ("", None)], 1
    ):
        server.configure({})
        edit(server, lines)
        assert config_of(server).max_cnxns != most
        os.kill(server.pid, signal.SIGHUP)
        until(lambda count=count: server.log.read_text().count("reload.done") == count)
        config = config_of(server)
        assert (config.max_cnxns, config.extended_types_enabled) == (most, False)


def test_secrets_are_not_stated_and_come_from_the_file(server: Server) -> None:
    statement = server.folder / "run" / holder.SETTINGS
    assert SECRET not in statement.read_text()
    assert not statement.stat().st_mode & 0o077
    assert [key for key, text in config_of(server).raw.items() if SECRET in text] == [
        "role.monitor"
    ]


def test_a_statement_chooses_no_command_or_file_and_may_be_missing(server: Server) -> None:
    statement = server.folder / "run" / holder.SETTINGS
    original = statement.read_text()
    names = ["backup.put", "zookeeper.backup.to", "log.config", "plugin.a.b", "name"]
    stated = json.loads(original)
    stated["texts"] |= dict.fromkeys(names, "/chosen")
    with still(server, "supervisor"):
        statement.write_text(json.dumps(stated))
        assert config_of(server).jute_maxbuffer == LIMIT
        assert "/chosen" not in config_of(server).raw.values()
        for damaged in ("", "[]", json.dumps(stated | {"texts": {"tickTime": []}})):
            statement.write_text(damaged)
            assert config_of(server).jute_maxbuffer == 0xFFFFF
        statement.unlink()
        assert config_of(server).jute_maxbuffer == 0xFFFFF
    until(lambda: config_of(server).jute_maxbuffer == LIMIT)


def test_the_settings_follow_a_reconfiguration_of_the_client_port() -> None:
    line, port = f"127.0.0.1:{free_port()}:{free_port()}", free_port()
    settings = {"frontends": 1, "initLimit": 10, "syncLimit": 5, "server.1": line}
    member = WithOptions(settings | {"standaloneEnabled": "false", "reconfigEnabled": "true"})
    (member.data_dir / "myid").write_text("1")
    with member:
        member.client().reconfig(f"server.1={line};127.0.0.1:{port}", None, None)
        until(lambda: "client_port.changed" in member.log.read_text())
        until(lambda: config_of(member).client_port != member.port)
        config = config_of(member)
        assert (config.listen_port, config.jute_maxbuffer) == (port, LIMIT)
