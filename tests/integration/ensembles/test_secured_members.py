"""Members of an ensemble with TLS and SASL are added, replaced, restarted and removed."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys

import pytest

from tests.harness.errors import assert_error
from tests.harness.secured import secured, zkd
from tests.harness.servers import ROOT
from tests.harness.waiting import until
from zkd.config import load
from zkd.server.peer.wire.login import REJECTED


@pytest.fixture
def ensemble(tmp_path):
    with secured(tmp_path) as running:
        running.run("shell", "create", "/app/kept", "value", user="app")
        yield running


def kept_at(ensemble, address):
    return ensemble.run("shell", "-s", address, "get", "/app/kept", user="app")


def test_a_member_is_added_demoted_and_removed(ensemble):
    said = zkd("ensemble", "create", ensemble.directory, "127.0.0.4")
    assert f"zkd ensemble add {ensemble.line(4)} " in said
    assert re.search("server 4 is serving.*`zkd ensemble add`", ensemble.install(4))
    with_plain_port = f"{ensemble.line(4)};2181"
    assert "--allow-plain-port" in ensemble.run("ensemble", "add", with_plain_port, status=2)
    assert "done: " in ensemble.run("ensemble", "add", ensemble.line(4))
    assert ensemble.members()[4]["mode"] in ("follower", "leader")
    assert kept_at(ensemble, ensemble.address(4)) == "value\n"
    ensemble.run("ensemble", "demote", 4)
    assert ensemble.members()[4]["mode"] == "observer"
    ensemble.run("ensemble", "promote", 4)
    ensemble.stop(4)
    ensemble.install(4)
    members = ensemble.members()
    assert members[4]["votes"]
    assert {member["client_port"] for member in members.values()} == {-1}
    ensemble.run("ensemble", "remove", 4)
    assert set(ensemble.members()) == {1, 2, 3}


def test_the_written_configuration_has_only_the_tls_port(ensemble, tmp_path):
    new = tmp_path / "new.cfg"
    write = ("-s", ensemble.config(1), "--write", new)
    said = zkd("ensemble", "add", f"{ensemble.line(4)};2181", *write, status=2)
    assert_error(said, "plain_port", 2181)
    assert not new.exists()
    assert "certificate for 127.0.0.4" in zkd("ensemble", "add", ensemble.line(4), *write)
    (tmp_path / "myid").write_text("4\n")
    config = load(new, {"dataDir": str(tmp_path)})
    assert (config.listen_port, config.secure_listen_address, config.secure_listen_port) == (
        -1,
        "127.0.0.4",
        ensemble.ports["client"],
    )
    new.unlink()
    zkd("ensemble", "add", f"{ensemble.line(4)};2181", *write, "--allow-plain-port")
    assert load(new, {"dataDir": str(tmp_path)}).listen_port == 2181


def test_lost_machines_are_replaced(ensemble):
    ensemble.stop(3)
    zkd("ensemble", "create", ensemble.directory, "127.0.0.4")
    ensemble.install(4)
    ensemble.run("ensemble", "replace", 3, ensemble.line(4))
    assert set(ensemble.members()) == {1, 2, 4}

    template = ensemble.directory / "template.cfg"
    lines = template.read_text().splitlines(keepends=True)
    template.write_text("".join(line for line in lines if not line.startswith("server.3=")))
    for number, is_written_again in ((2, False), (4, True)):
        ensemble.stop(number)
        shutil.rmtree(ensemble.data(number).parent)
        if is_written_again:
            shutil.rmtree(ensemble.directory / f"127.0.0.{number}")
            zkd("ensemble", "create", ensemble.directory, f"127.0.0.{number}")
        assert re.search(f"server {number} is serving .*follower", ensemble.install(number))
        assert kept_at(ensemble, ensemble.address(number)) == "value\n"
    assert set(ensemble.members()) == {1, 2, 4}


def test_all_members_are_restarted_and_the_leader_is_moved(ensemble):
    before = [ensemble.pid(number) for number in (1, 2, 3)]
    restart = [sys.executable, "-m", "tests.harness.secured", str(ensemble.directory)]
    command = f"cd {shlex.quote(str(ROOT))} && {shlex.join(restart)} {{id}}"
    assert "3 of 3" in ensemble.run("ensemble", "restart", "--run", command)
    assert not {ensemble.pid(number) for number in (1, 2, 3)} & set(before)
    follower = next(number for number, one in ensemble.members().items() if one["mode"] != "leader")
    zkd("leader", "move", follower, ensemble.config(1))
    ensemble.run("status", "--wait", 60)
    assert ensemble.members()[follower]["mode"] == "leader"


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("host", "192.0.2.4"),
        ("ca", "ssl.quorum.trustStore"),
        ("login", REJECTED),
    ],
)
def test_a_refused_server_says_why(ensemble, tmp_path, fault, reason):
    zkd("ensemble", "create", ensemble.directory, "127.0.0.4")
    source = ensemble.directory / "127.0.0.4"
    if fault == "login":
        users = source / "users.yaml"
        users.write_text(users.read_text().partition("servers:")[0])
        with users.open("a") as file:
            file.write("servers:\n  member: {password: another}\n")
    else:
        ca = ensemble.directory if fault == "host" else tmp_path / "other"
        zkd("tls", "init", ca, "--member", "wrong=192.0.2.4")
        with (source / "zoo.cfg").open("a") as file:
            file.write(f"ssl.quorum.keyStore.location={ca / 'wrong.pem'}\n")
            file.write("ensemble.join=true\n")  # its reason must not hide the cause
    with pytest.raises(AssertionError, match="code: not_serving"):
        ensemble.install(4, "--wait", "0")

    def error():
        said = ensemble.run("status", ensemble.address(4), "--json", status=1)
        return json.loads(said)["servers"][0]

    until(
        lambda: (seen := error()).get("code") == "member_rejected" and reason in seen["error"],
        60,
        error,
    )
    log = (ensemble.data(4) / "zkd.log").read_text().splitlines()
    assert any("election.rejected" in line and reason in line for line in log)
