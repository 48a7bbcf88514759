"""Curator on an observer with `observer.maxStaleness`, through a cut of six session timeouts."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from itertools import pairwise
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.network import Network
from tests.integration.ensembles.curators import Curators, curators, install

pytestmark = pytest.mark.alone

LEADER, OBSERVER = 3, 4
SETTINGS = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5", "observer.maxStaleness": "5m"}
CUT_S, TIMEOUT_S = 60, 10
READ_PAUSE_MS, STEP_PAUSE_MS = 100, 5000
PAUSE_S_MAX = 20
"""Each attempt of a write or a sync closes the connection, and the Java client connects again after
up to 2 s. A read can fail several times in a row that way."""
CLIENTS = {
    "reader": (),
    "syncer": ("sync_and_read",),
    "writer": ("write",),
    "both": ("sync_and_read", "write"),
    "stubborn": ("sync_and_read", "write"),
    "pipeliner": ("pipeline",),
}
"""The steps that each client repeats. All clients also read, in another thread."""
RETRIES = dict.fromkeys(CLIENTS, 3) | {"stubborn": 1000}


def at_home(members: AsyncEnsemble, op: int, body: bytes) -> None:
    host, port = members.address(LEADER)
    with wire.Client(port, 30.0, host) as client:
        client.ask(op, body)
        client.close()


def values(clients: Curators, kind: str, name: str, since_s: float) -> Counter[str]:
    return Counter(one.value for one in clients.events(kind, name, since_s))


def wait_for(clients: Curators, value: str) -> None:
    """Wait until each client has read this value, and until each writer has written."""
    since_s = clients.now()

    def is_served(name: str) -> bool:
        has_written = "write" not in CLIENTS[name] or "0" in values(
            clients, "written", name, since_s
        )
        return has_written and value in values(clients, "read", name, since_s)

    clients.until(lambda: all(map(is_served, CLIENTS)), f"the clients read {value} and write", 90)


def longest_pause_s(clients: Curators, name: str, since_s: float) -> float:
    """The longest time in which no read of a client has succeeded."""
    reads = clients.events("read", name, since_s)
    times = [since_s, *(one.time_s for one in reads if one.value in ("old", "new")), clients.now()]
    return max(later - earlier for earlier, later in pairwise(times))


def through_a_cut(clients: Curators, members: AsyncEnsemble, network: Network) -> None:
    for path in ("/owner", "/written"):
        at_home(members, wire.CREATE, wire.create(path, b"old", wire.OPEN, 0))
    for name, steps in CLIENTS.items():
        clients.connect(name, members.address(OBSERVER), TIMEOUT_S, RETRIES[name])
        clients.ask("repeat", name, "read", "/owner", 0, READ_PAUSE_MS)
        for step in steps:
            path = "/written" if step == "write" else "/owner"
            clients.ask("repeat", name, step, path, 0, STEP_PAUSE_MS)
    wait_for(clients, "old")
    sessions = {name: clients.ask("session", name) for name in CLIENTS}

    network.part([OBSERVER])
    at_home(members, wire.SET_DATA, wire.set_data("/owner", b"new", -1))
    began_s = clients.now()
    time.sleep(CUT_S)
    for name in CLIENTS:
        print(f"{name}: longest pause {longest_pause_s(clients, name, began_s):.1f} s")
        for kind in ("state", "read", "sync_and_read", "written", "behind_failed_sync"):
            if found := values(clients, kind, name, began_s):
                print(f"    {kind}: {dict(found)}")
    assert not [one for one in clients.events("state") if one.value == "LOST"]
    assert set(values(clients, "behind_failed_sync", "pipeliner", began_s)) == {"-4"}
    assert not clients.events("state", "reader", began_s)

    network.heal()
    wait_for(clients, "new")
    time.sleep(TIMEOUT_S)  # Curator gives up a suspended session only after this time
    wait_for(clients, "new")
    assert not [one for one in clients.events("state") if one.value == "LOST"]
    assert {name: clients.ask("session", name) for name in CLIENTS} == sessions
    pauses = {name: longest_pause_s(clients, name, began_s) for name in CLIENTS}
    assert max(pauses.values()) < PAUSE_S_MAX, pauses


@pytest.mark.needs("java", "namespaces")
def test_curator_reads_through_a_cut_and_keeps_its_session(tmp_path: Path) -> None:
    async def whole(network: Network) -> None:
        async with AsyncEnsemble(
            "ZZZZ", observers=[OBSERVER], settings=SETTINGS, hosts=network
        ) as members:
            await members.start_led_by(LEADER)
            with curators(tmp_path) as clients:
                through_a_cut(clients, members, network)

    install()
    with Network(4) as network, network.inside():
        asyncio.run(whole(network))
