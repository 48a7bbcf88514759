"""`zkd status` alone names the cause for which a server does not serve, and the others agree."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.harness import servers
from tests.harness.ensemble import FOUNDING, Ensemble, member
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import four_letters
from tests.integration.conftest import RunZkd
from zkd.testing import Server

QUORUM_PORT, ELECTION_PORT = 1, 2
"""The positions in a server line."""


def shown(run_zkd: RunZkd, server: Server, code: str, *facts: str) -> None:
    """Wait until `zkd status` gives a reason or a problem with this code and these facts."""
    seen: dict[str, Any] = {}

    def is_shown() -> bool:
        nonlocal seen
        (seen,) = json.loads(run_zkd("status", server.hosts, "--json")[1])["servers"]
        texts = dict(zip(seen.get("problems_codes", ()), seen.get("problems", ()), strict=True))
        texts[seen.get("code")] = seen["error"]
        return code in texts and all(fact in texts[code] for fact in facts)

    until(is_shown, why=lambda: seen)


def occupied(ensemble: Ensemble, sid: int, position: int) -> socket.socket:
    """Listen on a port of a member, and never answer."""
    return socket.create_server(("127.0.0.1", int(ensemble.lines[sid].split(":")[position])))


def with_console(ensemble: Ensemble, sid: int) -> int:
    port = free_port()
    ensemble.put(sid, **{"admin.enableServer": True, "admin.serverPort": port})
    return port


def overview(port: int) -> dict[str, Any]:
    with urlopen(f"http://127.0.0.1:{port}/api/v1/overview", timeout=30) as answer:
        return json.load(answer)


def test_a_member_that_can_never_join_says_why_everywhere(run_zkd: RunZkd) -> None:
    with Ensemble(3, started=False, **FOUNDING, **{"jute.maxbuffer": 8 << 20}) as ensemble:
        small, console = ensemble.put(1, **{"jute.maxbuffer": 1 << 20}), with_console(ensemble, 3)
        ensemble.start(3)
        shown(run_zkd, ensemble.servers[3], "no_leader", "server 1", "server 2", "refused")
        ensemble.start(2)
        ensemble.all_serve()
        client = ensemble.client(3)
        client.create("/hidden", b"x" * 2_200_000)
        ensemble.start(1)
        shown(run_zkd, small, "snapshot_failed", "jute.maxbuffer")
        assert "hidden" not in four_letters(small.port, "srvr")
        hosts = ",".join(server.hosts for server in ensemble.servers.values())
        until(lambda: "snapshot_failed" in run_zkd("ensemble", "status", hosts, "--json")[1])
        until(lambda: "jute.maxbuffer" in run_zkd("doctor", small.hosts)[1])

        def in_console() -> list[tuple[int, str]]:
            problems = [one for one in overview(console)["problems"] if "maxbuffer" in one["text"]]
            return [(one["member"], one["reason_code"] or one["code"]) for one in problems]

        # The console's report can be from the first attempts, when the value came as a proposal.
        until(
            lambda: in_console() == [(1, "snapshot_failed"), (1, "settings_differ")], why=in_console
        )


def test_a_quorum_port_that_is_taken_or_wrong_is_named(run_zkd: RunZkd) -> None:
    with Ensemble(3, started=False, **FOUNDING) as ensemble:
        with occupied(ensemble, 3, QUORUM_PORT):
            ensemble.start(2, 3)
            shown(run_zkd, ensemble.servers[3], "quorum_port_failed", "in use")
            shown(run_zkd, ensemble.servers[2], "connecting", "server 3")
        ensemble.all_serve()
        leader, wrong = ensemble.leader(), str(free_port())
        parts = ensemble.lines[leader].split(":")
        parts[QUORUM_PORT] = wrong
        astray = ensemble.put(1, **{f"server.{leader}": ":".join(parts)})
        ensemble.start(1)
        shown(run_zkd, astray, "join_failed", wrong, "refused")


def test_a_process_that_hangs_or_cannot_start_is_named(run_zkd: RunZkd) -> None:
    with Ensemble(3, started=False) as ensemble:
        server = ensemble.put(1, electionPortBindRetry=0)
        with occupied(ensemble, 1, ELECTION_PORT) as listener, server.beginning():
            shown(run_zkd, server, "process_failing", "peer", "election port", "in use")
            listener.close()
        shown(run_zkd, server, "no_leader")
        with still(server, "peer"):
            shown(run_zkd, server, "process_silent", "peer")
        log = server.data_dir / "transactions.db"
        log.rename(server.data_dir / "away")
        log.mkdir()
        server.kill("storage")
        shown(run_zkd, server, "process_failing", "storage")


def test_read_only_mode_and_a_join_on_a_hung_disk_name_their_causes(run_zkd: RunZkd) -> None:
    with Ensemble(3, **{"readonlymode.enabled": True}) as ensemble:
        server = ensemble.servers[1]
        ensemble.kill(2, 3)
        shown(run_zkd, server, "read_only", "server 2", "server 3", "refused")
        with still(server, "storage"):
            ensemble.start(2, 3)
            shown(run_zkd, server, "awaiting_disk")
        ensemble.all_serve()


def test_a_stalled_disk_is_named_before_the_sync_limit(run_zkd: RunZkd) -> None:
    with Ensemble(3, syncLimit=1000, initLimit=1000) as ensemble:
        leader = ensemble.leader()
        client, follower = ensemble.client(leader), ensemble.servers[leader % 3 + 1]

        def fails_and_names_it() -> bool:
            status, text = run_zkd("status", follower.hosts, "--json")
            return status == 1 and "member_disk_slow" in text

        with still(follower, "storage"):
            client.create("/waits")
            until(fails_and_names_it, why=lambda: run_zkd("status", follower.hosts))
        assert run_zkd("status", follower.hosts, "--wait", "30")[0] == 0


def test_a_voter_that_hangs_after_it_has_voted_is_named(run_zkd: RunZkd) -> None:
    with Ensemble(2) as ensemble, still(ensemble.servers[2]):
        shown(run_zkd, ensemble.servers[1], "no_leader", "server 2")


def test_a_second_server_with_the_same_id_is_named(run_zkd: RunZkd) -> None:
    with Ensemble(3, started=False) as ensemble:
        ensemble.servers[2].close()
        swapped = ensemble.lines | {1: ensemble.lines[2], 2: ensemble.lines[1]}
        ensemble.servers[2] = member(1, swapped, {})
        ensemble.start(1, 2)
        shown(run_zkd, ensemble.servers[2], "duplicate_id", "myid")


def test_a_leader_without_clients_is_no_failure(run_zkd: RunZkd) -> None:
    with Ensemble(3, started=False, leaderServes="no", **FOUNDING) as ensemble:
        console = with_console(ensemble, 3)
        ensemble.start(2, 3)
        leader = ensemble.servers[3]
        shown(run_zkd, leader, "leader_only", "leaderServes")
        ensemble.start(1)
        ensemble.serving(1, 2)
        hosts = ",".join(server.hosts for server in ensemble.servers.values())
        assert run_zkd("status", leader.hosts)[0] == 1, "clients cannot use it"
        assert run_zkd("status", hosts, "--wait", "30")[0] == run_zkd("ensemble", hosts)[0] == 0
        until(lambda: run_zkd("doctor", hosts)[0] == 0, why=lambda: run_zkd("doctor", hosts))
        until(lambda: json.loads(run_zkd("ensemble", "status", hosts, "--json")[1])["may_be_lost"])
        outages = {"not_serving", "member_not_serving", "quorum_at_risk"}
        until(lambda: outages.isdisjoint(one["code"] for one in overview(console)["problems"]))


def test_failing_background_tasks_show_their_errors(
    run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.nice", lambda _: 0)
    port, store = free_port(), tmp_path / "store"
    store.write_text("echo Service Unavailable >&2; exit 1")
    settings = {"admin.enableServer": True, "admin.serverPort": port}
    settings |= {f"backup.{verb}": f"sh {store} {{name}}" for verb in ("put", "get")}
    settings |= {"backup.list": f"sh {store}"}
    with socket.create_server(("127.0.0.1", port)) as listener, servers.Server(settings) as server:
        assert [run_zkd("backup", server.config)[0] for _ in range(3)] == [2, 2, 2]
        shown(run_zkd, server, "backup_failed", "attempts: 3", "Service Unavailable")
        shown(run_zkd, server, "task_failing", "in use")
        assert "failing" not in four_letters(server.port, "mntr")
        listener.close()
        until(lambda: "task_failing" not in run_zkd("status", server.hosts, "--json")[1])
