"""Commands that need a server's CONFIG take it as SERVER."""

from __future__ import annotations

import json

import pytest

from tests.harness.errors import assert_error
from zkd import cli

CHECKS = ["config check", "tls check", "plugins"]
RENEWALS = ["ensemble recover", "ensemble fork"]


@pytest.fixture
def service(tmp_path, monkeypatch):
    file = tmp_path / "zoo.cfg"
    file.write_text(f"dataDir={tmp_path}/data\nclientPort=2181\n")
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", file)
    monkeypatch.chdir(tmp_path)
    return file


def test_config_check_defaults_to_the_service(service, capsys):
    for words in ([], [str(service)], ["-s", str(service)]):
        assert cli.main(["config", "check", "--json", *words]) == 0
        assert json.loads(capsys.readouterr().out)["file"] == str(service)


@pytest.mark.parametrize("command", RENEWALS)
def test_an_ensemble_is_not_renewed_by_default(service, capsys, command):
    assert cli.main(command.split()) == 2
    assert_error(capsys.readouterr().err, "usage", "CONFIG")


@pytest.mark.parametrize("server", [".", "127.0.0.1:1"])
@pytest.mark.parametrize("command", CHECKS + RENEWALS)
def test_a_directory_or_an_address_is_no_config(service, capsys, command, server):
    assert cli.main([*command.split(), server]) == 2
    assert_error(capsys.readouterr().err, "config_required")


def test_the_plugins_fit_80_columns(monkeypatch, capsys):
    monkeypatch.setattr("zkd.cli.terminal.columns", lambda stream=None: 80)
    assert cli.main(["plugins"]) == 0
    assert 0 < max(map(len, capsys.readouterr().out.splitlines())) <= 80
