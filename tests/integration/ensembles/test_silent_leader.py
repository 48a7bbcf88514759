"""A leader that falls silent is replaced well before syncLimit, and only if a majority agrees."""

from __future__ import annotations

import asyncio

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.network import Network
from tests.harness.waiting import until_async
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees
from zkd.zab.failure_detection import CUT_OFF

PATIENT = {"tickTime": "2000", "syncLimit": "300", "initLimit": "300"}
"""No wait of these tests lasts until syncLimit."""


async def logs(members: AsyncEnsemble, sid: int, text: str, position: int = 0) -> None:
    await until_async(lambda: text in members.log_from(sid, position), why=members.tails)


async def beating(members: AsyncEnsemble, *sids: int) -> None:
    """These learners have had a heartbeat of their leader."""

    async def all_have() -> bool:
        found = [await members.monitor(sid) for sid in sids]
        return all(float(one.get("zk_zkd_leader_timeout_seconds", 600)) < 600 for one in found)

    await until_async(all_have, why=members.tails)


@cases("ZZZz", "AZZZZ")
async def test_a_frozen_leader_is_replaced(kinds: str) -> None:
    """An Apache ZooKeeper follower is not asked, and joins when the old leader lets it go."""
    observers = [4] if "z" in kinds else []
    leader = len(kinds) - len(observers)
    others = [sid for sid, kind in enumerate(kinds, 1) if kind != "A" and sid != leader]
    async with AsyncEnsemble(kinds.upper(), observers=observers, settings=PATIENT) as members:
        await members.start_led_by(leader)
        await beating(members, *others)
        async with clients(members, at=others) as load:
            await load.served()
            ends = {sid: members.log_end(sid) for sid in others}
            load.note("freeze the leader")
            members.freeze(leader)
            for sid in others:
                await logs(members, sid, "member.serving", ends[sid])
            await load.served()
            members.thaw(leader)
            await members.mode_is(leader, "follower")
            await members.serving()
            await load.come_to_rest()
            await same_trees(members)
        for sid, kind in enumerate(kinds, 1):
            assert kind != "A" or "short response" not in members.log_from(sid)


@pytest.mark.needs("namespaces")
async def test_a_leader_that_is_cut_off_is_replaced_and_steps_down(network: Network) -> None:
    with network.inside():
        async with AsyncEnsemble("ZZZ", settings=PATIENT, hosts=network) as members:
            await members.start_led_by(3)
            await beating(members, 1, 2)
            async with clients(members, at=[1, 2]) as load:
                await load.served()
                load.note("unplug the leader")
                network.unplug(3)
                await members.leader(1, 2)
                await load.served()
                await logs(members, 3, CUT_OFF)
                network.heal()
                await members.mode_is(3, "follower")
                await load.come_to_rest()
                await same_trees(members)


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("other", ["runs", "is down"])
async def test_one_bad_link_costs_nobody_a_role(network: Network, other: str) -> None:
    with network.inside():
        async with AsyncEnsemble("ZZZ", settings=PATIENT, hosts=network) as members:
            await members.start_led_by(3)
            await beating(members, 1, 2)
            if other == "is down":
                members.kill(2)
            ends = {sid: members.log_end(sid) for sid in (1, 2, 3)}
            network.sever(1, 3)
            await logs(members, 1, "leader.silent", ends[1])
            await asyncio.sleep(4)  # how long the link is down: twice what a leader would wait
            network.reconnect(1, 3)
            async with clients(members, at=[1]) as load:
                await load.served()
            for sid, end in ends.items():
                assert "member.role" not in members.log_from(sid, end)


@cases("ZZA")
async def test_sync_limit_holds_under_a_leader_without_heartbeats(kinds: str) -> None:
    async with AsyncEnsemble(kinds, settings=PATIENT) as members:
        await members.start_led_by(3)
        ends = {sid: members.log_end(sid) for sid in (1, 2)}
        members.freeze(3)
        await asyncio.sleep(4)  # how long it stands still
        members.thaw(3)
        async with clients(members) as load:
            await load.served()
        for sid, end in ends.items():
            assert "member.role" not in members.log_from(sid, end)
            assert float((await members.monitor(sid))["zk_zkd_leader_timeout_seconds"]) == 600
