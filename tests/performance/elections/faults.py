"""The kinds of election. Each function causes one, and then restores the ensemble of three."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from tests.compatibility.applications.stage import Members
from tests.harness import wire
from tests.harness.network import Network
from tests.harness.waiting import until, until_async
from tests.integration.ensembles.scenes import moved
from tests.performance.elections.crowd import Crowd

SETTINGS = {
    "reconfigEnabled": "true",
    "DigestAuthenticationProvider.superDigest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
}


@dataclass(frozen=True)
class Scene:
    members: Members
    crowd: Crowd
    chance: random.Random
    target: int
    """The member to which the fault is done."""

    @property
    def others(self) -> list[int]:
        return [sid for sid in self.members.voters if sid != self.target]

    async def replaced(self) -> None:
        """Wait until the other members have a leader and serve their clients."""
        await self.members.leader(*self.others)
        self.crowd.tell("served", *(self.members.servers[sid].hosts for sid in self.others))

    def reconfig(self, joining: str | None, leaving: str | None) -> bool:
        """Whether a reconfiguration was accepted. Its reply may be lost with the leader."""
        host, port = self.members.address(self.chance.choice(self.others))
        client = wire.Client(port, 30.0, host)
        try:
            client.send(wire.request(wire.AUTH_XID, wire.AUTH, wire.auth("digest", b"super:test")))
            client.receive()
            body = wire.text(joining) + wire.text(leaving) + wire.text(None) + wire.long(-1)
            client.send(wire.request(1, wire.RECONFIG, body))
            reply = client.receive()
            return reply is None or wire.reply(reply).err == 0
        finally:
            client.drop()


async def handover(scene: Scene) -> None:
    done = await moved(scene.members, scene.chance.choice(scene.others), asked=scene.target)
    assert done.exit_code == 0, f"{done.output}{done.exception}"


async def stop(scene: Scene) -> None:
    await scene.members.stop(scene.target)
    await scene.replaced()
    scene.members.servers[scene.target].spawn()  # with the zoo.cfg that a reconfiguration has left


async def kill(scene: Scene) -> None:
    scene.members.kill(scene.target)
    await scene.replaced()
    scene.members.servers[scene.target].spawn()


async def freeze(scene: Scene) -> None:
    scene.members.freeze(scene.target)
    await scene.replaced()
    scene.members.thaw(scene.target)
    await scene.members.mode_is(scene.target, "follower")


async def cut(scene: Scene) -> None:
    network = scene.members.hosts
    assert isinstance(network, Network)
    network.part([scene.target])
    await scene.replaced()
    network.part()
    await scene.members.mode_is(scene.target, "follower")


async def remove(scene: Scene) -> None:
    until(partial(scene.reconfig, None, str(scene.target)), why="the leader is not removed")
    await scene.replaced()
    await scene.members.mode_is(scene.target, "follower")
    key = f"server.{scene.target}"
    line = f"{key}={scene.members.membership()[key]}"
    until(partial(scene.reconfig, line, None), why="the former leader is not added")


async def kill_process(name: str, scene: Scene) -> None:
    server = scene.members.servers[scene.target]
    pid = server.pids()[name]
    os.kill(pid, signal.SIGKILL)
    await until_async(lambda: server.pids().get(name, pid) != pid, why=server.tail)
    await server.ready()


@dataclass(frozen=True)
class Kind:
    title: str
    play: Callable[[Scene], Awaitable[None]]
    target_survives: bool = False
    """Whether the target's clients must notice nothing either. Such a target has to be zkd."""
    of_leader: bool = True
    waits_sync_limit: bool = False
    """Whether Apache ZooKeeper needs syncLimit to notice the fault."""


KINDS = {
    "handover": Kind("planned handover", handover, target_survives=True),
    "stop": Kind("leader stopped by SIGTERM", stop),
    "kill": Kind("leader killed", kill),
    "freeze": Kind("leader frozen", freeze, waits_sync_limit=True),
    "cut": Kind("leader cut off", cut, waits_sync_limit=True),
    "remove": Kind("leader removed by `reconfig`", remove),
} | {
    f"{role}-{name}": Kind(
        f"{role}'s {name} process killed",
        partial(kill_process, name),
        target_survives=True,
        of_leader=role == "leader",
    )
    for role in ("leader", "follower")
    for name in ("peer", "storage")
}
