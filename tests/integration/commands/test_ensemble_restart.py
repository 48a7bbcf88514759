"""`zkd ensemble restart` and `upgrade`, by commands that restart servers of the test."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.commands import COMMAND, by, operator
from tests.harness.ensemble import FOUNDING, Ensemble, Writer, lines, member
from tests.harness.errors import assert_error, assert_fails
from tests.integration.conftest import RunZkd


def restarts(ensemble: Ensemble) -> Callable[[int, str], None]:
    """With an `x` in the text the server does not return."""

    def restart(sid: int, text: str) -> None:
        ensemble.servers[sid].stop()
        if "x" not in text:
            ensemble.servers[sid].start()

    return restart


def hosts_of(ensemble: Ensemble) -> str:
    return ",".join(server.hosts for server in ensemble.servers.values())


@pytest.mark.suite("ensembles")
def test_all_restart_under_load_and_the_leader_is_last(tmp_path: Path, run_zkd: RunZkd) -> None:
    with Ensemble(3, 1) as ensemble, operator(tmp_path, restarts(ensemble)) as order:
        leader, hosts = ensemble.leader(), hosts_of(ensemble)
        writer = Writer(ensemble.client(1, 2, 3))
        writer.more()
        status, text = run_zkd("ensemble", "restart", hosts, "--run", by(tmp_path), "--plan")
        assert (status, order) == (0, []), text
        status, text = run_zkd(
            "ensemble", "upgrade", hosts, "--install", "test {id}", "--run", by(tmp_path), "--json"
        )
        assert status == 0, text
        assert order[0] == 4
        assert order[-1] == leader
        assert sorted(order) == [1, 2, 3, 4]
        found = json.loads(text.splitlines()[0])
        assert [one["id"] for one in found["restarted"]] == order
        assert all(one["version_after"].startswith("zkd ") for one in found["restarted"])
        writer.more()
        ensemble.alike(writer.stop())


@pytest.mark.suite("ensembles")
def test_a_leader_without_clients_restarts_like_any_other(tmp_path: Path, run_zkd: RunZkd) -> None:
    with (
        Ensemble(3, started=False, leaderServes="no", **FOUNDING) as ensemble,
        operator(tmp_path, restarts(ensemble)) as order,
    ):
        ensemble.start(2, 3)
        ensemble.serving(2)
        ensemble.start(1)
        ensemble.serving(1)
        restart = ("ensemble", "restart", hosts_of(ensemble))
        _, text = run_zkd(*restart, "--run", "test {id}", "--done", "1,2", "--wait", "1")
        assert_error(text, "server_running")
        status, text = run_zkd(*restart, "--run", by(tmp_path))
        assert (status, order) == (0, [1, 2, 3]), text


@pytest.mark.suite("ensembles")
def test_it_stops_at_the_first_that_does_not_return(tmp_path: Path, run_zkd: RunZkd) -> None:
    with Ensemble(3) as ensemble, operator(tmp_path, restarts(ensemble)) as order:
        hosts, first = hosts_of(ensemble), min({1, 2, 3} - {ensemble.leader()})
        restart = ("ensemble", "restart", hosts)
        status, text = run_zkd(*restart, "--run", "echo no such unit >&2; test {id} = 0")
        assert (status, "no such unit" in text, order) == (1, True, [])
        status, text = run_zkd(*restart, "--run", by(tmp_path, "echo x"), "--wait", "1")
        assert (status, order) == (1, [first])
        assert f"--done {first}" in text
        status, text = run_zkd(*restart, "--run", by(tmp_path), "--done", first)
        assert (status, order) == (2, [first])
        assert f"server {first}" in text
        assert_error(text, "ensemble_unhealthy", "Connection refused")
        ensemble.start(first)
        ensemble.all_serve()
        status, text = run_zkd(*restart, "--run", by(tmp_path), "--done", first, "--canary")
        assert status == 0, text
        assert len(order) == 2
        assert f"--done {','.join(map(str, sorted(order)))}" in text


@pytest.mark.suite("ensembles")
def test_ctrl_c_names_the_member_that_may_be_down() -> None:
    with Ensemble(3) as ensemble:
        first = min({1, 2, 3} - {ensemble.leader()})
        command = [*COMMAND, "ensemble", "restart", hosts_of(ensemble)]
        command += ["--run", "kill -INT $PPID; exec sleep 600 # {id}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 130, done.stderr
    assert re.search(rf"zkd: .*\n  .*server {first} .*`zkd ensemble`", done.stderr)
    assert "zkd ensemble restart " in done.stderr


@pytest.mark.suite("ensembles")
def test_a_change_with_which_a_server_does_not_return_is_undone(
    tmp_path: Path, run_zkd: RunZkd
) -> None:
    """The file `broken` stands for a configuration with which no server starts."""
    with Ensemble(3) as ensemble, operator(tmp_path, restarts(ensemble)) as order:
        broken = tmp_path / "broken"
        broken.write_text("x")
        status, text = run_zkd(
            *("ensemble", "restart", hosts_of(ensemble), "--wait", "10"),
            *("--run", by(tmp_path, f"cat {broken}")),
            *("--rollback", f"echo {{id}} > {broken}"),
        )
        assert (status, len(order)) == (1, 2), text
        assert order[0] == order[1]
        assert_error(text, "change_reverted")
        assert "--done" not in text


@pytest.mark.suite("ensembles")
def test_a_new_server_of_edited_lists_may_lead_meanwhile(tmp_path: Path, run_zkd: RunZkd) -> None:
    """It is not restarted, and the others keep up with it."""
    with Ensemble(3) as ensemble:
        ensemble.lines |= lines([4])
        ensemble.servers[4] = member(4, ensemble.lines, {})
        ensemble.start(4)
        ensemble.all_serve()

        def restart(sid: int, _: str) -> None:
            added = {"server.4": ensemble.lines[4]}
            ensemble.servers[sid]._settings |= added
            ensemble.servers[sid].restart()

        with operator(tmp_path, restart) as order:
            hosts = hosts_of(ensemble)
            status, text = run_zkd("ensemble", "restart", hosts, "--run", by(tmp_path), "-w", "30")
            assert (status, sorted(order)) == (0, [1, 2, 3]), text
            status, text = run_zkd("ensemble", hosts)
            assert (status, "4 of 4" in text) == (0, True), text


def test_a_command_that_restarts_nothing_is_noticed(run_zkd: RunZkd) -> None:
    with Ensemble(3) as ensemble:
        assert_fails(
            run_zkd(
                "ensemble", "restart", hosts_of(ensemble), "--run", "true {id}", "--wait", "0.5"
            ),
            "server_running",
            "true ",
            status=1,
        )
