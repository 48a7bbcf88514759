"""A fault that would show only at the next election is reported before it, and is survived."""

from __future__ import annotations

import asyncio
import json
import socket
import time

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import FOUNDING, Ensemble
from tests.harness.errors import assert_facts
from tests.harness.network import Network
from tests.harness.secured import between_members
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters

CODE = "port_unreachable"
DEFAULTS = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5"}


def test_a_followers_quorum_port_that_another_program_has_is_reported(run_zkd, tmp_path) -> None:
    """The probes pass ports with TLS and SASL, and leave nothing in the logs."""

    def named(sid: int) -> list[str]:
        output = run_zkd("status", members.servers[sid].hosts, "--json")[1]
        (seen,) = json.loads(output)["servers"]
        problems = zip(seen.get("problems_codes", ()), seen.get("problems", ()), strict=True)
        return [text.lower() for code, text in problems if code == CODE]

    def complains(sid: int) -> bool:
        return CODE in four_letters(members.servers[sid].port, "srvr")

    with Ensemble(3, started=False, **between_members(tmp_path)) as members:
        port = int(members.lines[1].split(":")[1])
        with socket.create_server(("127.0.0.1", port)):
            members.start()
            members.all_serve()
            until(lambda: complains(2) and complains(3))
            assert not complains(1)
            ends = {sid: len(server.log.read_text()) for sid, server in members.servers.items()}
            assert_facts(until(lambda: named(2))[0], "server 1", "quorum port", port)
            listed = json.loads(run_zkd("status", members.servers[2].hosts, "--json")[1])
            assert {one["member"] for one in listed["problems"] if one["code"] == CODE} == {1}
        until(lambda: not any(map(complains, members.servers)))
        for sid, end in ends.items():
            assert ".refused" not in members.servers[sid].log.read_text()[end:]


def test_members_that_share_a_quorum_port_lead_in_turn() -> None:
    with Ensemble(3, started=False, **FOUNDING) as members:
        host, shared, *_ = members.lines[1].split(":")
        for sid, line in members.lines.items():
            members.lines[sid] = ":".join([host, shared, *line.split(":")[2:]])
        for sid in members.lines:
            members.put(sid)
        members.start(1)
        members.start(2)
        assert members.leader() == 2, "server 1 has left the port to it"
        members.start(3)
        members.all_serve()
        members.kill(2)
        members.all_serve()


@pytest.mark.alone
@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("blocked", [1, 2])
async def test_two_voters_elect_a_leader_although_one_election_port_is_blocked(
    network: Network, blocked: int
) -> None:
    with network.inside():
        async with AsyncEnsemble("ZZZ", settings=DEFAULTS, hosts=network) as members:
            await members.start_led_by(3)
            network.block(blocked, members.places[blocked].election_port)
            began = time.monotonic()
            members.servers[3].kill()
            await members.leader(1, 2)
            took_s = time.monotonic() - began
    print(f"the election has taken {took_s:.2f} s")
    assert took_s < 4.0, "the periodic check would replace the dead connection only later"


@pytest.mark.needs("namespaces")
async def test_a_voter_whose_ports_drop_all_packets_is_reported(network: Network) -> None:
    async def problems(sid: int) -> list[str]:
        lines = (await members.answer(sid, "srvr")).splitlines()
        return [line for line in lines if line.startswith("Problem: ")]

    async def all_have(count: int) -> bool:
        return all(len(found) == count for found in await asyncio.gather(problems(2), problems(3)))

    with network.inside():
        async with AsyncEnsemble("ZZZ", settings=DEFAULTS, hosts=network) as members:
            await members.start_led_by(3)
            ports = members.places[1].quorum_port, members.places[1].election_port
            for port in ports:
                network.block(1, port)
            began = time.monotonic()
            await until_async(lambda: all_have(2), 60.0, members.tails)
            print(f"reported after {time.monotonic() - began:.1f} s")
            assert_facts(" ".join(await problems(3)), "server 1", *ports)
            assert await problems(1) == []
            for port in ports:
                network.unblock(1, port)
            began = time.monotonic()
            await until_async(lambda: all_have(0), 60.0, members.tails)
            print(f"ended after {time.monotonic() - began:.1f} s")
