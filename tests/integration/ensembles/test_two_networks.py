"""Servers with two addresses each (`server.1=a:2888:3888|b:2888:3888`): one network may fail."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.network import TwoNetworks
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees

pytestmark = pytest.mark.needs("namespaces")

SETTINGS = {
    "multiAddress.enabled": "true",
    "multiAddress.reachabilityCheckTimeoutMs": "1000",
    "tickTime": "1000",
    "syncLimit": "20",
}


@pytest.fixture
def network() -> Iterator[TwoNetworks]:
    with TwoNetworks(3) as network:
        yield network


@cases("ZZZ", "AZZ")
async def test_the_loss_of_one_network_is_survived_on_the_other(
    network: TwoNetworks, kinds: str
) -> None:
    """Of the whole of it, first one then the other, and of the leader's cable. Nobody waits for
    syncLimit, which is 20 s here: clients write again before."""
    with network.inside():
        async with AsyncEnsemble(kinds, settings=SETTINGS, hosts=network) as members:
            await members.start_led_by(3)
            took = []
            async with clients(members, at=[2, 3]) as load:
                await load.served()
                for lost in (1, 2):
                    load.note(f"network {lost} fails")
                    network.switch_off(lost)
                    await asyncio.sleep(0.2)  # the fault lies under what is sent from now on
                    took.append(await load.served())
                    network.switch_on(lost)
                    await members.serving()
                leader = await members.leader()
                load.note(f"the leader's cable to network 2 is cut, {leader}")
                network.switch_off(2, leader)
                took.append(await load.served())
                network.switch_on(2)
                await members.serving()
                await load.come_to_rest()
                await same_trees(members)
            print("writers waited (s):", [round(one, 2) for one in took])
            assert max(took) < 20.0


@cases("ZZZ")
async def test_a_server_starts_while_one_of_its_networks_is_missing(
    network: TwoNetworks, kinds: str
) -> None:
    """It is reached there as soon as the network is back."""
    with network.inside():
        async with AsyncEnsemble(kinds, settings=SETTINGS, hosts=network) as members:
            for sid in network.sids:
                network.members[sid].ip(f"addr del 198.18.0.{sid}/24 dev peer0")
            await members.start()
            assert "quorum.address_absent" in members.log_from(1)
            for sid in network.sids:
                network.members[sid].ip(f"addr add 198.18.0.{sid}/24 dev peer0")
            async with clients(members) as load:
                await load.served()
                network.switch_off(2)
                await load.served()
                await load.come_to_rest()
                network.switch_on(2)
