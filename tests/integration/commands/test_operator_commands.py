"""What an operator sees and does on the server's machine: sessions, shedding, early warnings."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.harness import wire
from tests.harness.data_files import preset
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_fails
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.base.bus.queries import Statistics
from zkd.config import load
from zkd.ops.local.processes import ask
from zkd.server.storage.warnings import EarlyWarnings, low_water
from zkd.testing.throwaway import Server


def server_of_two(folder: Path) -> Server:
    """With the folder of sockets where the command line finds it: beside the data's default."""
    return Server({"frontends": "2", "runtime.dir": str(folder)})


def configuration(server: Server, folder: Path) -> Path:
    path = folder / "zoo.cfg"
    path.write_text(
        f"dataDir={server.data_dir}\nclientPort={server.port}\nruntime.dir={folder / 'run'}\n"
    )
    return path


def test_the_sessions_of_all_front_ends_with_their_ephemerals(
    tmp_path: Path, run_zkd: RunZkd
) -> None:
    with server_of_two(tmp_path / "run") as server:
        clients = [wire.Client(server.port, timeout_s=10) for _ in range(6)]
        for i, client in enumerate(clients[:2]):
            for j in range(i + 1):
                body = wire.create(f"/e{i}{j}", b"", wire.OPEN, 1)
                assert client.call(wire.CREATE, body)[0] == 0
        config = configuration(server, tmp_path)
        status, text = run_zkd("sessions", config, "--json")
        assert status == 0
        found = {int(one["session"], 16): one for one in json.loads(text)["sessions"]}
        assert set(found) == {client.session.session & (1 << 64) - 1 for client in clients}
        assert found[clients[1].session.session]["ephemerals"] == ["/e10", "/e11"]
        assert all(one["client"].startswith("127.0.0.1:") for one in found.values())
        assert all(0 < one["expires_in_ms"] <= 40_000 for one in found.values())
        status, text = run_zkd("sessions", config, "--session", hex(clients[1].session.session))
        assert status == 0
        assert text.splitlines()[-2:] == ["/e10", "/e11"]
        clients[1].drop()  # away, and its session is not over
        until(lambda: not session(run_zkd, config, clients[1])["client"])
        assert session(run_zkd, config, clients[1])["ephemerals"] == ["/e10", "/e11"]
        assert run_zkd("sessions", config, "--session", "0x77")[0] == 2
        for client in clients:
            client.drop()


def test_every_member_lists_the_sessions_of_its_clients(run_zkd: RunZkd) -> None:
    """Only the leader tracks global sessions, and only its own member knows a local session."""
    with Ensemble(localSessionsEnabled="true", localSessionsUpgradingEnabled="true") as ensemble:
        leader, servers = ensemble.leader(), ensemble.servers

        def sessions(sid: int, *options: str) -> str:
            status, text = run_zkd("sessions", "--data", servers[sid].data_dir, *options)
            assert status == 0, text
            return text

        owners = {}
        for sid, server in servers.items():
            owner, reader = (wire.Client(server.port, timeout_ms=40_000) for _ in range(2))
            assert owner.call(wire.CREATE, wire.create(f"/e{sid}", b"", wire.OPEN, 1))[0] == 0
            owners[sid] = hex(owner.session.session)
            rows = json.loads(sessions(sid, "--json"))["sessions"]
            assert {one["session"]: one["ephemerals"] for one in rows if one["client"]} == {
                owners[sid]: [f"/e{sid}"],
                hex(reader.session.session): [],
            }
            assert all(0 < one["expires_in_ms"] <= 40_000 for one in rows)
            if sid != leader:
                assert len(rows) == 2
            reader.close()
            owner.drop()
        first, *others = servers
        for sid in others:
            text = sessions(sid, "--session", owners[first], "--members", "this")
            assert "not connected here" in text
            assert text.splitlines()[-1] == f"/e{first}"


def test_lists_are_whole_in_a_terminal_of_any_width(
    tmp_path: Path, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is cut off can neither be found with grep nor be given to --session."""
    monkeypatch.setenv("COLUMNS", "40")
    path = "/a-long-name/[bold]/" + "x" * 100
    with server_of_two(tmp_path / "run") as server:
        client = wire.Client(server.port)
        client.call(wire.EXISTS, wire.watched(path))
        config = configuration(server, tmp_path)
        assert path in run_zkd("requests", config)[1]
        assert hex(client.session.session) in run_zkd("sessions", config)[1].split()
        client.drop()


def session(run_zkd: RunZkd, config: Path, client: wire.Client) -> dict[str, Any]:
    _, text = run_zkd("sessions", config, "--json", "--session", hex(client.session.session))
    [one] = json.loads(text)["sessions"]
    return dict(one)


def test_shed_clients_keep_their_sessions_and_come_back(tmp_path: Path, run_zkd: RunZkd) -> None:
    with server_of_two(tmp_path / "run") as server:
        clients = [wire.Client(server.port) for _ in range(40)]
        config = configuration(server, tmp_path)
        status, text = run_zkd("shed", "--percent", 50, config, "--json")
        assert status == 0
        told = json.loads(text)
        assert told["closed"] + told["left"] == 40
        assert 19 <= told["closed"] <= 21, "of each front-end the half"
        closed = [client for client in clients if _is_closed(client)]
        assert len(closed) == told["closed"]
        for client in closed:
            again = client.session
            back = wire.Client(server.port, session=again.session, password=again.password)
            assert back.session.session == again.session
            back.drop()
        for client in clients:
            client.drop()
        until(lambda: "clients.shed" in server.log.read_text())


def _is_closed(client: wire.Client) -> bool:
    try:
        client.call(wire.PING)
    except ConnectionError:
        return True
    return False


def test_without_a_running_server_it_is_said(tmp_path: Path, run_zkd: RunZkd) -> None:
    for command in (("sessions",), ("shed", "--percent", "10")):
        assert_fails(run_zkd(*command, "--data", tmp_path / "none"), "not_running")


def test_a_counter_near_its_end_is_told_with_its_path_and_then_wraps(tmp_path: Path) -> None:
    """The counter is preset, as three years of creating would."""
    with server_of_two(tmp_path / "run") as server:
        client = server.client()
        client.create("/queue")
        server.stop()
        preset(server.data_dir / "tree-1.db", "/queue", 0x7FFF_FFFF - 2)
        server.start()
        until(lambda: "sequence.ceiling" in server.log.read_text())
        line = next(x for x in server.log.read_text().splitlines() if "sequence.ceiling" in x)
        assert "path=/queue" in line
        assert "left=2" in line
        metrics = ask(load(configuration(server, tmp_path)), ("storage",), Statistics(["metrics"]))
        assert "/queue" in repr(metrics["storage"]["metrics"])
        made = [client.retry(client.create, "/queue/n-", sequence=True) for _ in range(4)]
        assert [path.removeprefix("/queue/n-") for path in made] == [
            "2147483645",
            "2147483646",
            "2147483647",
            "-2147483648",
        ]


class Heard:
    """A log that remembers."""

    def __init__(self) -> None:
        self.events: list[str] = []

    def warning(self, event: str, **fields: object) -> None:
        self.events.append(event)

    info = warning


def test_a_disk_is_told_when_it_becomes_low_and_when_it_no_longer_is(tmp_path: Path) -> None:
    log = Heard()
    early = EarlyWarnings(log, [tmp_path])  # type: ignore[arg-type]
    total = 100 << 30
    mark = low_water(total)
    assert mark == 1 << 30
    assert low_water(1 << 30) == (1 << 30) // 20
    for free in (mark, mark - 1, mark - 2, mark + 1, mark * 2, mark - 1):
        early.check_disk(tmp_path, free, total)
    assert log.events == ["disk.low", "disk.enough", "disk.low"]


def test_the_last_requests_of_a_running_server(tmp_path: Path, run_zkd: RunZkd) -> None:
    with server_of_two(tmp_path / "run") as server:
        clients = [wire.Client(server.port, timeout_s=10) for _ in range(4)]
        for i, client in enumerate(clients):
            client.call(wire.CREATE, wire.create(f"/r{i}", b"x", wire.OPEN, 0))
            client.call(wire.GET_DATA, wire.watched(f"/r{i}"))
        config = configuration(server, tmp_path)
        found = json.loads(run_zkd("requests", config, "--json")[1])["requests"]
        told = [(one["op"], one["path"]) for one in found]
        assert told == [(op, f"/r{i}") for i in range(4) for op in ("CREA", "GETD")]
        mine = hex(clients[2].session.session & (1 << 64) - 1)
        for chosen in (("--session", mine), ("--path", "/r2")):
            rows = json.loads(run_zkd("requests", config, "--json", *chosen)[1])["requests"]
            assert [one["path"] for one in rows] == ["/r2", "/r2"]
        assert len(json.loads(run_zkd("requests", config, "--json", "-n", "3")[1])["requests"]) == 3
        assert "/r3" in run_zkd("requests", config)[1]
        for client in clients:
            client.close()


def test_who_deleted_a_znode_is_found(tmp_path: Path, run_zkd: RunZkd) -> None:
    """By a multi, by the end of a session, and after the request itself is forgotten."""
    with server_of_two(tmp_path / "run") as server:
        config = configuration(server, tmp_path)

        def rows(path: str) -> list[dict[str, Any]]:
            text = run_zkd("requests", config, "--json", "--path", path)[1]
            return [one for one in json.loads(text)["requests"] if one["zxid"]]

        for path in ("/shop", "/shop/a"):
            assert run_zkd("shell", "-s", server.hosts, "create", path)[0] == 0
        assert run_zkd("shell", "-s", server.hosts, "create", "-e", "/shop/lock")[0] == 0
        assert run_zkd("shell", "-s", server.hosts, "create", "/shop/a")[0] == 1
        assert run_zkd("shell", "-s", server.hosts, "deleteall", "/shop")[0] == 0
        created, refused, deleted = rows("/shop/a")
        assert (created["op"], created["result"]) == ("CREA", "ok")
        assert (created["operation"], deleted["operation"]) == ("create", "multi")
        assert (refused["op"], refused["result"]) == ("CREA", "NodeExists")
        assert (deleted["op"], deleted["path"], deleted["result"]) == ("MULT", "/shop/a", "ok")
        assert {"op": "DELE", "operation": "delete", "path": "/shop"} in deleted["operations"]
        assert [one["op"] for one in rows("/shop/lock")] == ["CREA", "CLOS"]
        assert int(created["zxid"], 16) < int(refused["zxid"], 16) < int(deleted["zxid"], 16)

        reader = wire.Client(server.port)
        for _ in range(500):  # more than two front-ends remember
            reader.call(wire.EXISTS, wire.watched("/shop"))
        reader.drop()
        again = rows("/shop/a")[-1]
        assert again["zxid"] == deleted["zxid"]
        assert again["client"] == deleted["client"]
        assert "multi: delete" in run_zkd("requests", config, "--path", "/shop")[1]
        server.restart()
        assert [one["zxid"] for one in rows("/shop/a")][-1] == deleted["zxid"]


def test_requests_with_the_same_xid_are_told_apart(tmp_path: Path, run_zkd: RunZkd) -> None:
    """Some clients count from the beginning again when they reconnect."""
    with server_of_two(tmp_path / "run") as server:
        first = wire.Client(server.port, timeout_s=10)
        first.call(wire.CREATE, wire.create("/same", b"", wire.OPEN, 0))
        first.drop()
        known = first.session
        again = wire.Client(server.port, session=known.session, password=known.password)
        again.call(wire.GET_DATA, wire.watched("/same"))
        text = run_zkd("requests", configuration(server, tmp_path), "--json", "--path", "/same")[1]
        created, read = json.loads(text)["requests"]
        assert (created["op"], created["result"]) == ("CREA", "ok")
        assert (read["op"], read["result"], read["zxid"]) == ("GETD", "", "")
        again.drop()


def test_a_server_is_found_by_its_address_or_its_configuration(
    tmp_path: Path, run_zkd: RunZkd
) -> None:
    with server_of_two(tmp_path / "run") as server:
        config = configuration(server, tmp_path)
        for target in (config, server.hosts, f"localhost:{server.port}"):
            assert run_zkd("sessions", target, "--json") == (0, '{"sessions": []}\n')
            assert run_zkd("requests", target, "--json")[0] == 0
            assert run_zkd("shed", "--percent", 1, target)[0] == 0
            assert run_zkd("status", target)[0] == 0
            assert run_zkd("status", "-s", target)[0] == 0
            assert run_zkd("shell", "-s", target, "ls", "/") == (0, "[zookeeper]\n")
    assert_fails(run_zkd("sessions", server.hosts), "not_running")
    for command in ("sessions", "status"):
        assert_fails(run_zkd(command, tmp_path / "none.cfg"), "not_found")
