"""Whatever gives up later data ends the sessions, and never gives out a zxid again."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import apsw
import pytest

import zkd.testing
from tests.harness import apache, wire
from tests.harness.admin import ON, ask_all, port_of
from tests.harness.ensemble import Ensemble, configured
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.storage import identity
from zkd.storage.files import LOG_NAME
from zkd.testing import Server


@dataclass(frozen=True)
class Holder:
    """A client that has created an ephemeral znode; `token` is its czxid."""

    session: wire.Connected
    token: int

    def is_taken_back(self, port: int) -> bool:
        """Whether its session continues. Waits for an answer: a refusal is none."""

        def answered() -> wire.Client | None:
            own = {"session": self.session.session, "password": self.session.password}
            try:
                return wire.Client(port, zxid=self.token, **own)
            except ConnectionError:
                return None

        with until(answered) as client:
            return bool(client.session.session)


def hold(port: int, path: str) -> Holder:
    with wire.Client(port) as client:
        client.begin(wire.CREATE, wire.create(path, b"", wire.OPEN, wire.EPHEMERAL))
        reply = client.next()
        assert reply.err == 0
        return Holder(client.session, reply.zxid)


def succeeds(run_zkd: RunZkd, *arguments: object) -> str:
    status, printed = run_zkd(*arguments)
    assert status == 0, printed
    return printed


def test_a_restore_and_its_undo_fence_the_earlier_holders(
    zookeeper: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    data, port = ("--data", zookeeper.data_dir), zookeeper.port
    early = hold(port, "/early")
    succeeds(run_zkd, "snapshot", *data, "--output", tmp_path / "early.zkd")
    first = hold(port, "/lock")
    ids = [identity.read(zookeeper.data_dir).known]

    zookeeper.stop()
    printed = succeeds(run_zkd, "restore", *data, "--replace", "--at", early.token, "--json")
    zookeeper.start()
    assert not early.is_taken_back(port)
    assert not first.is_taken_back(port)
    second = hold(port, "/lock")
    hold(port, "/early")
    assert second.token > int(json.loads(printed)["new_zxids_above"], 16) > first.token
    ids.append(identity.read(zookeeper.data_dir).known)
    shown = succeeds(run_zkd, "history", "/lock", zookeeper.data_dir, "--json").splitlines()
    created = [int(json.loads(line)["zxid"], 16) for line in shown if line.startswith("{")]
    assert created == [first.token, second.token]

    zookeeper.stop()
    renewed = identity.read(zookeeper.data_dir)
    succeeds(run_zkd, "restore", tmp_path / "early.zkd", *data, "--keep-log")
    assert identity.read(zookeeper.data_dir) == renewed
    succeeds(run_zkd, "restore", *data, "--undo")
    zookeeper.start()
    assert not first.is_taken_back(port)
    assert not second.is_taken_back(port)
    assert hold(port, "/lock").token > second.token
    last = identity.read(zookeeper.data_dir)
    assert (last.former, last.known in ids) == (tuple(ids), False)


def test_the_operator_keeps_the_sessions_and_names_a_zxid(
    zookeeper: Server, run_zkd: RunZkd
) -> None:
    holder = hold(zookeeper.port, "/lock")
    zookeeper.stop()
    options = "--replace", "--at", holder.token, "--keep-sessions", "--above-zxid", 5000 << 32
    succeeds(run_zkd, "restore", "--data", zookeeper.data_dir, *options)
    zookeeper.start()
    assert holder.is_taken_back(zookeeper.port)
    assert zookeeper.client().exists("/lock").czxid == holder.token
    assert hold(zookeeper.port, "/other").token >> 32 > 5000


def test_a_restore_by_http_fences_and_asks_about_another_ensemble(
    run_zkd: RunZkd, tmp_path: Path
) -> None:
    def send(server: Server, body: bytes, query: str = "") -> dict[str, object]:
        path = f"/commands/restore{query}"
        return ask_all(port_of(server), path, method="POST", authorization="ip", body=body).json

    with zkd.testing.server(ON | {"admin.rateLimiterIntervalInMS": 0}) as server:
        early = hold(server.port, "/early")
        taken = tmp_path / "taken.zkd"
        succeeds(run_zkd, "snapshot", "--data", server.data_dir, "--output", taken)
        first = hold(server.port, "/lock")
        identity.write(
            server.data_dir, identity.read(server.data_dir).named("e" * 16, settled=True)
        )
        assert "?other_ensemble=true" in str(send(server, taken.read_bytes())["error"])
        assert first.is_taken_back(server.port)
        assert send(server, taken.read_bytes(), "?other_ensemble=true")["error"] is None
        assert not early.is_taken_back(server.port)
        assert hold(server.port, "/lock").token > first.token


@pytest.mark.zookeeper(**{"flush.interval": 60_000})
def test_a_log_that_lacks_its_end_is_continued_above_that_end(
    zookeeper: Server, run_zkd: RunZkd
) -> None:
    early, first = hold(zookeeper.port, "/early"), hold(zookeeper.port, "/lock")
    zookeeper.kill("supervisor")
    zookeeper.stop()
    with closing(apsw.Connection(str(zookeeper.data_dir / LOG_NAME))) as log:
        log.execute("DELETE FROM txn WHERE zxid = ?", (first.token,))
    printed = succeeds(run_zkd, "check", "--data", zookeeper.data_dir, "--accept-log-end")
    assert all(term in printed for term in ("all sessions", "closed"))
    zookeeper.start()
    assert not early.is_taken_back(zookeeper.port)
    assert hold(zookeeper.port, "/lock").token > first.token


@pytest.mark.suite("ensembles")
@pytest.mark.needs("apache")
def test_an_export_after_a_restore_fences_at_apache_zookeeper(
    zookeeper: Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    early, first = hold(zookeeper.port, "/early"), hold(zookeeper.port, "/lock")
    copy = "--data", tmp_path / "copy"
    succeeds(run_zkd, "restore", zookeeper.data_dir, *copy, "--at", early.token)
    (tmp_path / "apache").mkdir()
    succeeds(run_zkd, "export", tmp_path / "apache" / "data", *copy)
    with apache.start(tmp_path / "apache") as server:
        assert hold(server.port, "/early").token > first.token + (1 << 32)


@pytest.mark.suite("ensembles")
def test_restored_members_fence_the_earlier_holders(run_zkd: RunZkd, tmp_path: Path) -> None:
    """One of them has lost its disk, and knows nothing but the snapshot."""
    with Ensemble(3) as ensemble:
        servers, taken = ensemble.servers, tmp_path / "early.zkd"

        def again(arguments: Callable[[int], tuple[object, ...]], *fenced: Holder) -> Holder:
            for server in servers.values():
                server.stop()
            for sid in servers:
                succeeds(run_zkd, "restore", *arguments(sid), configured(ensemble, sid))
            ensemble.start()
            ensemble.all_serve()
            for server in servers.values():
                assert not any(holder.is_taken_back(server.port) for holder in fenced)
            hold(servers[2].port, "/early")
            holder = hold(servers[3].port, "/lock")
            assert holder.token >> 32 > max(one.token >> 32 for one in fenced) + 1000
            return holder

        def replace(sid: int) -> tuple[object, ...]:
            if sid == 3:
                succeeds(run_zkd, "init", configured(ensemble, sid), "--empty")
            return taken, "--replace"

        early = hold(servers[1].port, "/early")
        succeeds(run_zkd, "snapshot", configured(ensemble, 1), "--output", taken)
        first = hold(servers[1].port, "/lock")
        second = again(replace, early, first)
        again(lambda _: ("--undo",), early, first, second)


@pytest.mark.suite("ensembles")
def test_members_restored_to_a_moment_without_sessions_answer_earlier_clients(
    run_zkd: RunZkd, tmp_path: Path
) -> None:
    """No session is closed and no new client writes, yet the earlier client is not ahead."""
    with Ensemble(3) as ensemble:
        servers, taken = ensemble.servers, tmp_path / "empty.zkd"
        succeeds(run_zkd, "snapshot", configured(ensemble, 1), "--output", taken)
        holder = hold(servers[1].port, "/lock")
        for server in servers.values():
            server.stop()
        for sid in servers:
            succeeds(run_zkd, "restore", taken, "--replace", configured(ensemble, sid))
        ensemble.start()
        ensemble.all_serve()
        for server in servers.values():
            assert not holder.is_taken_back(server.port)
