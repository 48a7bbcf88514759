"""Members answer each other, and `zkd doctor` shows what they report."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.harness import admin
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.secured import zkd
from tests.harness.waiting import WITHIN_S, until
from zkd import testing
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.local.members import Replies, ask
from zkd.local.processes import folder_of_server
from zkd.testing.throwaway import Server

ALL = {1: 1, 2: 2, 3: 3}
SHORT_S = 0.3


def asked(server: Server, topic: str = "id", arguments: Any = None, **options: Any) -> Replies:
    sockets = folder_of_server(load(None, {"dataDir": str(server.data_dir)}))
    return ask(sockets, topic, arguments, **{"timeout_s": WITHIN_S} | options)


def reasons(replies: Replies) -> dict[int, str]:
    return {sid: one.reason for sid, one in replies.silent.items()}


def all_answer(server: Server, answers: dict[int, int] = ALL) -> None:
    """Wait for these answers. A question to a process that has just died is lost."""

    def look() -> Replies | None:
        try:
            return asked(server, timeout_s=2)
        except OperatorError:
            return None

    until(lambda: (found := look()) and found.answers == answers, why=look)


@pytest.fixture(scope="module")
def three() -> Iterator[Ensemble]:
    """Two voters and an observer. Only `srvr` is allowed, so `mntr` shows no problem."""
    settings = {"tenant.shop.paths": "/shop", "tenant.shop.bytes": 1000}
    with Ensemble(2, 1, **admin.ON, **settings, **{"4lw.commands.whitelist": "srvr"}) as ensemble:
        yield ensemble


@pytest.fixture
def servers(three: Ensemble) -> dict[int, Server]:
    for server in three.servers.values():
        all_answer(server)
    return three.servers


def test_every_member_gets_all_answers(servers: dict[int, Server]) -> None:
    with ThreadPoolExecutor(6) as threads:
        found = list(threads.map(asked, [*servers.values()] * 2))
    assert found == [Replies(sid, ALL) for sid in servers] * 2
    assert asked(servers[1], only=[2, 9]) == Replies(1, {2: 2})
    assert asked(servers[1], only=[1]) == Replies(1, {1: 1})
    assert reasons(asked(servers[1], "of a later release")) == dict.fromkeys(ALL, "older")
    with pytest.raises(OperatorError, match="limit"):
        asked(servers[1], "id", "a" * (1 << 20))
    for server in servers.values():
        assert "election.refused" not in server.log.read_text()
        assert "election.duplicate_id" not in server.log.read_text()


def test_facts_lead_to_each_console(servers: dict[int, Server]) -> None:
    for sid, facts in asked(servers[3], "facts").answers.items():
        assert facts["console_url"] == f"http://127.0.0.1:{admin.port_of(servers[sid])}/console/"
        assert 0 < facts["disk_free_bytes"] <= facts["disk_total_bytes"]


def test_the_doctor_shows_all_members(three: Ensemble, servers: dict[int, Server]) -> None:
    three.all_serve()
    three.client(1).create("/shop", bytes(950))

    def members() -> list[dict[str, Any]]:
        said = zkd("doctor", "--data", servers[1].data_dir, "--json")
        found = json.JSONDecoder().raw_decode(said)[0]
        assert [one["server"] for one in found["servers"]] == [servers[1].hosts]
        return [one for one in found["members"] if "tenant_near_limit" in str(one["problems"])]

    until(lambda: len(members()) == 3)
    named = f"{servers[1].hosts},{servers[2].hosts}"
    said = zkd("doctor", named)
    assert said.count("warning: The tenant shop uses 950") == 3
    assert "server 3: serving, observer" in said
    assert "server 2:" not in said


@pytest.mark.parametrize("frozen", ["peer", "admin"])
def test_a_frozen_member_is_waited_for_once(servers: dict[int, Server], frozen: str) -> None:
    with still(servers[3], frozen):
        assert reasons(asked(servers[1], timeout_s=SHORT_S, only=[3])) == {3: "timeout"}
        replies = asked(servers[1])
        assert replies.answers == {1: 1, 2: 2}
        assert replies.warnings() == ["warning: server 3 did not answer: it has stopped responding"]
    all_answer(servers[1])


def test_answers_continue_after_crashes_and_without_a_quorum(
    three: Ensemble, servers: dict[int, Server]
) -> None:
    for name in ("admin", "peer"):
        servers[3].kill(name)
        all_answer(servers[1])
        all_answer(servers[3])
    three.kill(2)
    until(lambda: three.modes().get(1) not in ("leader", "follower"))
    replies = asked(servers[3])
    assert (replies.answers, reasons(replies)) == ({1: 1, 3: 3}, {2: "unreachable"})
    assert replies.silent_json() == [{"id": 2, **replies.silent[2]._asdict()}]
    said = zkd("doctor", "--data", servers[3].data_dir, status=1)
    assert "server 1: not serving, looking" in said
    assert "warning: server 2 did not answer: it cannot be reached" in said
    servers[2]._settings["quorum.answers"] = "false"
    three.start(2)
    until(lambda: "quorum.answers=false" in str(asked(servers[3]).silent))
    all_answer(servers[2])


def test_a_standalone_server_is_its_only_member() -> None:
    with testing.server() as server:
        assert asked(server) == Replies(0, {0: 0})
