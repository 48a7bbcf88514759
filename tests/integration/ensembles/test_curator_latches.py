"""Curator's LeaderLatch while the member of its leader is cut off or frozen.

Each latch has a holder on that member and a rival on another member. The holders know no other
server, so each latch changes hands. The holder must resign before the rival leads. With
BESIDE_APACHE=1, Apache ZooKeeper plays the same scenes; `pytest -rP` shows the figures.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness import apache, wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.network import Network
from tests.integration.ensembles.curators import Curators, curators, install

pytestmark = [pytest.mark.alone, pytest.mark.needs("apache")]

FOLLOWER, RIVALS, LEADER = 1, 2, 3
DEFAULT_TICKS = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5"}
SHORT_TICKS = {"tickTime": "250", "initLimit": "80", "syncLimit": "40"}
"""The same limits. A session expires closer to its timeout."""
TIMEOUTS_S = (4, 6, 10)
NEVER_MS = 3_600_000
READ_PAUSES_MS = (100, 300, 700, 1100, NEVER_MS, NEVER_MS, NEVER_MS, NEVER_MS)
"""Each reply restarts a client's timer. A holder that reads only once then sends pings."""
PHASE_MS = 400
"""The time between the first reads of two holders with the same timeout."""
LATCHES = {
    f"/latches/{timeout_s}-{number}": (timeout_s, number)
    for timeout_s in TIMEOUTS_S
    for number in range(len(READ_PAUSES_MS))
}


def cut_off(network: Network, _: AsyncEnsemble, sid: int) -> None:
    network.part([sid])


def reject(network: Network, _: AsyncEnsemble, sid: int) -> None:
    for other in set(network.sids) - {sid}:
        network.sever(sid, other)


def cut_off_then_hide(network: Network, _: AsyncEnsemble, sid: int) -> None:
    network.part([sid])
    time.sleep(3.5)
    network.hide(sid)


def reset_then_freeze(network: Network, members: AsyncEnsemble, sid: int) -> None:
    network.part([sid])
    network.reset(sid)
    for other in set(network.sids) - {sid}:
        network.members[other].reset(network.peer_host(sid))
    time.sleep(3.2)
    members.freeze(sid)


@dataclass(frozen=True)
class Scene:
    fault: Callable[[Network, AsyncEnsemble, int], None]
    member: int
    ticks: dict[str, str]


SCENES = {
    "follower-cut-off": Scene(cut_off, FOLLOWER, DEFAULT_TICKS),
    "follower-rejected": Scene(reject, FOLLOWER, DEFAULT_TICKS),
    "leader-cut-off": Scene(cut_off, LEADER, DEFAULT_TICKS),
    "follower-cut-off-then-its-clients": Scene(cut_off_then_hide, FOLLOWER, DEFAULT_TICKS),
    "follower-reset-then-frozen": Scene(reset_then_freeze, FOLLOWER, SHORT_TICKS),
}


@dataclass(frozen=True)
class Change:
    """The seconds from the fault until a latch's holder last resigned, and until its rival led."""

    timeout_s: int
    resigned_s: float
    taken_s: float

    @property
    def margin_s(self) -> float:
        """The time without a leader. It is negative if there were two leaders."""
        return self.taken_s - self.resigned_s


def contend(clients: Curators, members: AsyncEnsemble, sid: int) -> None:
    """Start the holders on a member, and a rival behind each holder."""
    for path, (timeout_s, _) in LATCHES.items():
        clients.connect(path, members.address(sid), timeout_s)
        clients.ask("latch", path, path)
    clients.until(lambda: len(clients.events("leads")) >= len(LATCHES), "the holders lead")
    clients.connect("rival", members.address(RIVALS), 40)
    for path in LATCHES:
        clients.ask("latch", "rival", path)
    host, port = members.address(RIVALS)
    with wire.Client(port, 30.0, host) as client:

        def waiting(path: str) -> bool:
            return client.ask(wire.GET_CHILDREN, wire.watched(path)).int_() == 2

        clients.until(lambda: all(map(waiting, LATCHES)), "the rivals wait")
        client.close()
    for path, (_, number) in LATCHES.items():
        clients.ask("repeat", path, "read", path, number * PHASE_MS, READ_PAUSES_MS[number])
    clients.until(lambda: all(clients.events("read", path) for path in LATCHES), "the holders read")


def changes(clients: Curators, began_s: float) -> list[Change]:
    """Wait until each latch has changed hands."""

    def last(kind: str, path: str) -> float:
        return max((one.time_s for one in clients.events(kind, path)), default=0.0)

    def are_over() -> bool:
        taken = {one.value for one in clients.events("leads", "rival")}
        return taken == set(LATCHES) and all(last("resigns", p) > last("leads", p) for p in LATCHES)

    clients.until(are_over, "all latches change hands", 90)
    taken = {one.value: one.time_s for one in reversed(clients.events("leads", "rival"))}
    assert min(taken.values()) > began_s, "a latch has changed hands before the fault"
    return [
        Change(timeout_s, last("resigns", path) - began_s, taken[path] - began_s)
        for path, (timeout_s, _) in LATCHES.items()
    ]


def play(scene: Scene, kinds: str, directory: Path) -> list[Change]:
    async def whole(network: Network) -> list[Change]:
        settings = scene.ticks | {"maxSessionTimeout": "40000", "maxClientCnxns": "0"}
        async with AsyncEnsemble(kinds, settings=settings, hosts=network) as members:
            members.apache = apache.Reference
            await members.start_led_by(LEADER)
            with curators(directory) as clients:
                contend(clients, members, scene.member)
                began_s = clients.now()
                scene.fault(network, members, scene.member)
                found = changes(clients, began_s)
            members.kill(*members.places)
            return found

    with Network(3) as network, network.inside():
        return asyncio.run(whole(network))


def figures(server: str, found: list[Change]) -> str:
    lines = []
    for timeout_s in TIMEOUTS_S:
        own = [one for one in found if one.timeout_s == timeout_s]
        lines.append(
            f"{server}, {timeout_s} s: two leaders in {sum(one.margin_s < 0 for one in own)} of "
            f"{len(own)} latches, least margin {min(one.margin_s for one in own):+.1f} s, "
            f"last holder resigned after {max(one.resigned_s for one in own):.1f} s"
        )
    return "\n".join(lines)


@pytest.mark.needs("java", "namespaces")
@pytest.mark.parametrize("name", SCENES)
def test_a_latch_never_has_two_leaders(name: str, tmp_path: Path) -> None:
    install()
    apache.JARS.directory()  # a namespace has no route to Maven Central
    of_zkd = play(SCENES[name], "ZZZ", tmp_path)
    print(figures("zkd", of_zkd))
    if apache.IS_CONTROL_WANTED:
        print(figures("Apache ZooKeeper", play(SCENES[name], "AAA", tmp_path)))
    assert not [one for one in of_zkd if one.margin_s < 0]
