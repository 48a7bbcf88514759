"""Members answer each other, and `zkd doctor` shows what they report."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from kazoo.exceptions import InvalidACLError
from kazoo.security import make_acl

from tests.harness import admin
from tests.harness.admin import Api
from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble
from tests.harness.errors import codes_in, raises
from tests.harness.process_tree import still
from tests.harness.waiting import WITHIN_S, until
from zkd import testing
from zkd.base.errors import OperatorError
from zkd.base.jute.member_questions import QUESTION_BYTES_MAX
from zkd.config import load
from zkd.ops.local.members import Replies, ask
from zkd.ops.local.processes import folder_of_server
from zkd.testing.throwaway import Server

ALL = {1: 1, 2: 2, 3: 3}
SHORT_S = 0.3


def asked(server: Server, topic: str = "id", arguments: Any = None, **options: Any) -> Replies:
    sockets = folder_of_server(load(None, {"dataDir": str(server.data_dir)}))
    return ask(sockets, topic, arguments, **{"timeout_s": WITHIN_S} | options)


def reasons(replies: Replies) -> dict[int, str]:
    return {sid: one.reason for sid, one in replies.silent.items()}


def briefly(server: Server, timeout_s: float = 2, **options: Any) -> Replies:
    """Ask with a timeout that a busy or restarting server may miss altogether."""
    try:
        return asked(server, timeout_s=timeout_s, **options)
    except OperatorError:
        return Replies()


def all_answer(server: Server, answers: dict[int, int] = ALL) -> None:
    until(lambda: briefly(server).answers == answers, why=lambda: briefly(server))


@pytest.fixture(scope="module")
def three() -> Iterator[Ensemble]:
    """Two voters and an observer. Only `srvr` is allowed, so `mntr` shows no problem."""
    settings = {"tenant.shop.paths": "/shop", "tenant.shop.bytes": 1000}
    with Ensemble(
        2, 1, **admin.MONITORED, **settings, **{"4lw.commands.whitelist": "srvr"}
    ) as ensemble:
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
    with raises(OperatorError, QUESTION_BYTES_MAX):
        asked(servers[1], "id", "a" * (1 << 20))
    for server in servers.values():
        assert "election.refused" not in server.log.read_text()
        assert "election.duplicate_id" not in server.log.read_text()


def test_the_leader_logs_a_scheme_that_it_lacks_once(three: Ensemble) -> None:
    client, log = three.client(3), three.servers[three.leader()].log
    for _ in range(2):
        with pytest.raises(InvalidACLError):
            client.create("/ldap", acl=[make_acl("ldap", "ann", all=True)])
    with pytest.raises(InvalidACLError):
        client.create("/other", acl=[make_acl("other", "ann", all=True)])
    until(lambda: "auth.unknown_scheme scheme=other" in log.read_text(), why=log.read_text)
    assert log.read_text().count("auth.unknown_scheme scheme=ldap") == 1


def test_facts_lead_to_each_console(servers: dict[int, Server]) -> None:
    for sid, facts in asked(servers[3], "facts").answers.items():
        assert facts["console_url"] == f"http://127.0.0.1:{admin.port_of(servers[sid])}/console/"
        assert 0 < facts["disk_free_bytes"] <= facts["disk_total_bytes"]


def test_one_address_leads_to_all_members_of_its_host(
    servers: dict[int, Server], run_zkd: Callable[..., tuple[int, str]]
) -> None:
    status, text = run_zkd("ensemble", "remove", 3, "-s", servers[1].hosts, "--plan")
    assert status == 0, text

    def roles() -> dict[str, str]:
        """A member that answers late has no role."""
        text = run_zkd("top", "--once", "-i", "0.2", "--json", servers[1].hosts)[1]
        return {one["server"]: one["role"] for one in json.loads(text)["members"]}

    def are_shown() -> bool:
        found = roles()
        has_all = list(found) == [one.hosts for one in servers.values()]
        return has_all and set(found.values()) == {"follower", "leader", "observer"}

    until(are_shown, why=roles)


def test_the_overview_has_the_load_of_members_without_client_ports(three: Ensemble) -> None:
    api = Api(admin.port_of(three.servers[3]))
    names = ("zxid", "lag", "latency_ms", "connections", "uptime_ms", "data_age_seconds")

    def unknown() -> list[tuple[int, str]]:
        members = api.get("/overview")["members"]
        return [(one["id"], name) for one in members for name in names if one[name] is None]

    three.client(3).create("/written")
    until(lambda: not unknown(), why=unknown)


def test_a_client_has_the_same_user_at_every_member(three: Ensemble) -> None:
    client = three.client(2, auth_data=[("digest", "ann:secret"), ("digest", "bob:secret")])
    client.create("/lock/lock-", ephemeral=True, sequence=True, makepath=True)

    def user(sid: int) -> str | None:
        command = [sys.executable, "-m", "zkd", "locks", "/lock", "--json", "--data"]
        done = subprocess.run(
            [*command, three.servers[sid].data_dir], capture_output=True, check=False
        )
        locks = json.loads(done.stdout)["locks"] if done.stdout else []
        return locks[0]["holders"][0]["user"] if locks else None

    assert until(lambda: user(1)) == until(lambda: user(2))


def doctor_says(wanted: Callable[[str], object], *words: object, status: int = 0) -> str:
    """Repeat `zkd doctor` until its output is the wanted one: a busy machine makes members late."""
    said: list[str] = []

    def look() -> object:
        done = zkd_process("doctor", *words, status=None)
        said.append(done.stdout + done.stderr)
        return done.returncode == status and wanted(said[-1])

    until(look, why=lambda: said[-1])
    return said[-1]


def test_the_doctor_shows_all_members(
    three: Ensemble, servers: dict[int, Server], tmp_path: Path
) -> None:
    three.all_serve()
    three.client(1).create("/shop", bytes(950))
    own = servers[1]
    said = doctor_says(
        lambda said: codes_in(said) == ["tenant_near_limit"] * 4, own.data_dir, "--json"
    )
    found = json.JSONDecoder().raw_decode(said)[0]
    assert [one["server"] for one in found["servers"]] == [own.hosts]
    assert ([one["id"] for one in found["members"]], found["silent_members"]) == ([1, 2, 3], [])

    def once_each(said: str) -> bool:
        warnings = re.findall("warning: (?!.*HOST:PORT).*", said)
        named = re.findall(r"(?m)^127\S*: serving", said)
        return len(warnings) == len(named) and all("shop" in w and "950" in w for w in warnings)

    said = doctor_says(once_each, f"{own.hosts},{servers[2].hosts}")
    assert ("server 2:" in said, "server 3: serving, observer" in said) == (False, True)

    without_ports = tmp_path / "zoo.cfg"
    lines = [f"server.{sid}={line}" for sid, line in three.lines.items()]
    lines += [f"dataDir={own.data_dir}", f"clientPort={own.port}", "initLimit=5", "syncLimit=5"]
    without_ports.write_text("\n".join([*lines, "clientPortAddress=127.0.0.1"]))
    said = doctor_says(once_each, without_ports)
    assert ("server 1:" in said, "HOST:PORT" in said) == (False, True)


@pytest.mark.parametrize("frozen", ["peer", "admin"])
def test_a_frozen_member_is_waited_for_once(servers: dict[int, Server], frozen: str) -> None:
    with still(servers[3], frozen):
        until(lambda: "stopped" in str(briefly(servers[1], SHORT_S, only=[3]).silent))
        replies = asked(servers[1])
        assert replies.answers == {1: 1, 2: 2}
        (warning,) = replies.warnings()
        assert all(term in warning for term in ("server 3 ", replies.silent[3].text))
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
    all_answer(servers[3], {1: 1, 3: 3})
    replies = until(lambda: (found := asked(servers[3])).silent[2].reason != "timeout" and found)
    assert (replies.answers, reasons(replies)) == ({1: 1, 3: 3}, {2: "unreachable"})
    assert replies.silent_json() == [{"id": 2, **replies.silent[2]._asdict()}]
    lines = "server 1: not serving, looking", "warning: Server 2 "
    doctor_says(lambda said: all(one in said for one in lines), servers[3].data_dir, status=1)
    servers[2]._settings["quorum.answers"] = "false"
    three.start(2)
    until(lambda: "quorum.answers=false" in str(asked(servers[3]).silent))
    all_answer(servers[2])


def test_a_standalone_server_is_its_only_member() -> None:
    with testing.server() as server:
        assert asked(server) == Replies(0, {0: 0})
