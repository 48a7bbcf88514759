"""Every way to name a server gives the same answer, for each way in which a command reaches it."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_error, assert_facts, assert_fails, raises
from tests.harness.servers import free_port
from zkd.cli import doctor
from zkd.config import holder
from zkd.ops.client.profile import read_profile
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.file_modes import local_files
from zkd.testing.throwaway import Server


@pytest.fixture(scope="module")
def directory(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("server")


@pytest.fixture(scope="module")
def server(directory) -> Iterator[Server]:
    with Server({"dataLogDir": directory / "log"}) as running:
        running.client().create("/here", b"value", ephemeral=True)
        yield running


@pytest.fixture(scope="module")
def config(server, directory) -> Path:
    path = directory / "zoo.cfg"
    path.write_text(
        f"dataDir={server.data_dir}\ndataLogDir={directory}/log\nclientPort={server.port}\n"
    )
    return path


def names(server: Server, config: Path) -> Iterator[list[object]]:
    for name in (server.hosts, config, server.data_dir):
        yield from ([name], ["-s", name])
    yield ["--data", server.data_dir]
    for line in (f"servers={server.hosts}", f"config={config}"):
        profile = config.with_name("operator")
        profile.write_text(line)
        profile.chmod(0o600)
        yield ["--profile", profile]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (["locks", "/here"], '"path": "/here"'),
        (["sessions"], '"ephemerals": ["/here"]'),
        (["show", "/here"], '"value"'),
        (["sql", "select path from znodes where path = '/here'"], "/here"),
    ],
    ids=["port", "sockets", "history", "tree"],
)
def test_every_name_of_a_server_gives_one_answer(
    server, config, run_zkd, command, expected
) -> None:
    for name in names(server, config):
        words = ["sql", *name, command[1]] if command[0] == "sql" else [*command, *name]
        status, text = run_zkd(*words, "--json")
        assert (status, expected in text) == (0, True), (name, text)


def test_the_server_in_the_current_directory_is_the_default(
    server, run_zkd, tmp_path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("zkd.ops.client.target._is_default_port_taken", lambda: False)
    (tmp_path / "zkd-data").symlink_to(server.data_dir)
    assert Target().hosts.endswith(f":{server.port}")
    assert json.loads(run_zkd("sessions", "--json")[1])["sessions"]


def test_files_are_not_removed_by_an_address(server, config, run_zkd) -> None:
    profile = config.with_name("operator")
    profile.write_text(f"servers={server.hosts}")
    for name in ([server.hosts], ["--profile", profile]):
        assert_fails(run_zkd("purge", *name), "config_required", "CONFIG")


def test_a_copy_of_the_data_does_not_lead_to_the_original(server, run_zkd, tmp_path) -> None:
    drafts = shutil.ignore_patterns(".*.new")  # they vanish at any moment
    copy = shutil.copytree(server.data_dir, tmp_path / "copy", ignore=drafts)
    for command in ("status", "sessions"):
        assert_fails(run_zkd(command, copy), "not_running")


def test_a_data_directory_names_the_missing_port(server, run_zkd, tmp_path) -> None:
    assert_fails(run_zkd("status", server.data_dir, "--ca", tmp_path / "ca.pem"), "no_client_port")


def test_a_server_without_a_statement_needs_its_config(server, run_zkd, monkeypatch) -> None:
    monkeypatch.setattr("zkd.config.holder.WHEREABOUTS", "missing")
    for words in (["status", server.data_dir], ["show", "/here", server.hosts]):
        status, text = run_zkd(*words)
        assert status == 2, text
        assert_facts(text, "CONFIG")


def test_the_released_statuses_for_a_missing_znode(server, run_zkd) -> None:
    statuses = {"history": 0, "locks": 1, "du": 2, "show": 2, "subtree export": 2}
    assert {one: run_zkd(*one.split(), "/none", server.hosts)[0] for one in statuses} == statuses


def test_the_leader_is_moved_by_any_name_of_a_member(run_zkd, server) -> None:
    assert_error(run_zkd("leader", "move", 1, server.hosts)[1], "not_a_member")
    with Ensemble() as ensemble:
        leader = ensemble.leader()
        member = ensemble.servers[leader]
        assert_error(run_zkd("leader", "move", 9, member.hosts)[1], "no_such_member", "1, 2, 3")
        assert doctor._ALONE in run_zkd("doctor", member.hosts)[1]
        to = leader % 3 + 1
        status, text = run_zkd("leader", "move", to, "--data", member.data_dir, "--json", "-w", 30)
        assert (status, json.loads(text)["leader"]) == (0, to)
        assert ensemble.leader() == to


def test_old_files_are_not_removed_with_the_default_retention(server, run_zkd, tmp_path) -> None:
    """An address does not tell which snapshots and backups the server's CONFIG keeps."""
    for words in (["snapshot", "--scheduled"], ["backup", "--to", tmp_path / "backup"]):
        assert_fails(run_zkd(*words, server.hosts), "config_required", "CONFIG")


def test_a_profile_may_list_the_server_in_the_current_directory(
    server, run_zkd, tmp_path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "zkd-data").symlink_to(server.data_dir)
    (tmp_path / "operator").write_text(f"servers={server.hosts}")
    (tmp_path / "operator").chmod(0o600)
    monkeypatch.setattr("zkd.config.holder.WHEREABOUTS", "missing")
    assert Target(named=read_profile(tmp_path / "operator")).files_to_alter.source is None


def test_a_command_for_named_files_does_not_read_the_profile(
    server, config, run_zkd, tmp_path, monkeypatch
) -> None:
    """`runuser -u zkd` passes on the variable, but the profile is closed to that user."""
    monkeypatch.setenv("ZKD_PROFILE", str(tmp_path / "missing"))
    for name in ([config], ["--data", server.data_dir]):
        assert run_zkd("sessions", *name)[0] == 0
    assert run_zkd("sessions", server.hosts)[0] == 2


def test_a_directory_does_not_hide_the_host_of_its_name(server, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "localhost").symlink_to(server.data_dir)
    assert Target(given="localhost").server == "localhost"
    assert local_files(Target(given="localhost")) is None
    assert Target(given="./localhost").hosts.endswith(f":{server.port}")


def test_a_data_directory_does_not_lead_to_the_port_of_another_server(server, monkeypatch) -> None:
    """A server in a container states the port that it has there."""
    with Server() as other:
        stated = holder.whereabouts(Target(data=other.data_dir).sockets)
        monkeypatch.setattr(holder, "whereabouts", lambda sockets: stated)
        with raises("other_server"):
            _ = Target(data=server.data_dir).hosts


def test_status_waits_for_the_server_of_a_data_directory(
    server, run_zkd, tmp_path, monkeypatch
) -> None:
    data = tmp_path / "data"
    monkeypatch.setattr(
        "zkd.ops.diagnosis.checkup.time",
        SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: data.symlink_to(server.data_dir)),
    )
    assert run_zkd("status", "--data", data)[0] == 2
    assert run_zkd("status", "--data", data, "--wait", "1m")[0] == 0


def test_a_backup_is_read_beside_a_server_without_a_statement(
    server, config, run_zkd, tmp_path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run_zkd("backup", config, "--to", "backup")[0] == 0
    (tmp_path / "operator").write_text(f"servers={server.hosts}")
    monkeypatch.setenv("ZKD_PROFILE", "operator")
    monkeypatch.setattr("zkd.config.holder.WHEREABOUTS", "missing")
    for command in ("list", "verify"):
        status, text = run_zkd("backup", command, "--to", "backup")
        assert status == 0, text
    status, text = run_zkd("history", "/here")
    assert status == 2, text
    assert_facts(text, "CONFIG")


@pytest.fixture
def beside_a_trial(tmp_path, monkeypatch) -> None:
    """The current directory has the data that `make run` leaves."""
    monkeypatch.chdir(tmp_path)
    with Server({"dataDir": tmp_path / "zkd-data"}):
        pass


@pytest.mark.usefixtures("beside_a_trial")
def test_a_profile_of_another_host_does_not_mean_the_data_here(run_zkd, tmp_path) -> None:
    (tmp_path / "operator").write_text("servers=192.0.2.1:2181")
    assert_fails(run_zkd("history", "/", "--profile", "operator"), "config_required")
    (tmp_path / "operator").write_text(f"servers=localhost:{free_port()}")
    assert run_zkd("history", "/", "--profile", "operator")[0] == 0


@pytest.mark.usefixtures("beside_a_trial")
def test_a_profile_with_several_local_servers_needs_a_choice(server, run_zkd, tmp_path) -> None:
    with Server() as other:
        (tmp_path / "operator").write_text(f"servers={server.hosts},{other.hosts}")
        for words in (["sessions"], ["history", "/here"]):
            assert_fails(run_zkd(*words, "--profile", tmp_path / "operator"), "server_ambiguous")


def test_doctor_takes_a_name_without_punctuation(server, run_zkd, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "zkd-data").symlink_to(server.data_dir)
    (tmp_path / "operator").write_text(f"servers=localhost:{server.port}")
    for name in ("zkd-data", "localhost"):
        status, text = run_zkd("doctor", name, "--profile", "operator")
        assert f":{server.port}: serving, standalone" in text, (status, text)


def test_doctor_says_that_one_tree_is_no_comparison(server, run_zkd) -> None:
    assert doctor._ALONE in run_zkd("doctor", "digest", server.hosts)[1]
    assert doctor._ALONE not in run_zkd("doctor", server.hosts)[1]


def test_a_restore_without_a_source_takes_an_address(server, run_zkd) -> None:
    status, text = run_zkd("restore", server.hosts, "--at", "now", "--path", "/here", "--plan")
    assert (status, "0 created" in text) == (0, True), text


def test_a_server_in_the_place_of_the_path_is_explained(server, run_zkd) -> None:
    for words in (["du"], ["diff", "1m", "now"], ["history"]):
        assert_fails(run_zkd(*words, server.hosts), "usage", "SERVER", "PATH", "-s")
