"""`zkd config check --text-only` judges a file on a host that has nothing else of its server."""

from __future__ import annotations

import json
import socket
import subprocess

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness.releases import ROOT
from zkd import cli

BASE = "dataDir=/nowhere/data\ninitLimit=5\nsyncLimit=2\n"
MEMBERS = "".join(f"server.{n}=zk{n}.invalid:2888:3888;218{n}\n" for n in (1, 2, 3))
DYNAMIC = "standaloneEnabled=false\ndynamicConfigFile=/nowhere/zoo.cfg.dynamic\n"


@pytest.fixture
def errors(tmp_path, capsys, monkeypatch):
    monkeypatch.delattr(socket, "getaddrinfo")

    def errors(text):
        (file := tmp_path / "zoo.cfg").write_text(text)
        status = cli.main(["config", "check", "--text-only", "--strict", "--json", str(file)])
        report = json.loads(capsys.readouterr().out)
        assert status == (not report["ok"])
        return [one["code"] for one in report["findings"] if one["level"] == "error"]

    return errors


@pytest.mark.parametrize(
    ("lines", "codes"),
    [
        (MEMBERS, []),
        (MEMBERS + "clientPort=2182", []),
        (MEMBERS + "authProvider.1=plugin:absent\nplugin.auth.absent.url=x", []),
        (MEMBERS + "java.security.auth.login.config=/nowhere/jaas\njaas.property.pw=x", []),
        (DYNAMIC, []),
        (MEMBERS + "clientPort=2184", ["conflicting_keys"]),
        (MEMBERS + "tickTime=soon", ["invalid_value"]),
        (MEMBERS + "tikTime=5", ["unknown_key"]),
        (MEMBERS + "server.4=zk4", ["invalid_value"]),
        (MEMBERS + "secureClientPort=2281\nssl.keyStore.location=/a.pem", ["missing_key"]),
        ("server.1=a:1:2\nserver.2=b:1:2", ["missing_key"]),
    ],
)
def test_only_the_text_decides(errors, lines, codes):
    assert errors(BASE + lines) == codes


def test_a_dynamic_file_beside_the_configuration_is_checked(errors, tmp_path):
    (tmp_path / "zoo.cfg.dynamic").write_text(MEMBERS + "server.4=zk4")
    assert errors(BASE + DYNAMIC) == ["invalid_value"]


def test_the_data_directory_is_not_read(errors, tmp_path):
    for name in ("myid", "members.json"):
        (tmp_path / name).write_text("damaged")
    assert errors(f"{BASE}{MEMBERS}dataDir={tmp_path}") == []


def test_the_examples_pass(errors):
    assert {tuple(errors(file.read_text())) for file in ROOT.glob("conf/*.cfg")} == {()}


@pytest.mark.needs("git")
@pytest.mark.parametrize("release", RELEASES)
def test_the_secure_example_of_every_release_passes(errors, release):
    command = ["git", "-C", ROOT, "show", f"{RELEASES[release]}:conf/secure.cfg"]
    assert errors(subprocess.check_output(command, text=True)) == []


@pytest.mark.parametrize("option", ["--measure", "--connect"])
def test_options_that_need_the_network_are_refused(option):
    assert cli.main(["config", "check", "--text-only", option, str(ROOT / "conf/secure.cfg")]) == 2
