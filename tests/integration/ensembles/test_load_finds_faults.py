"""The load and the comparison of trees find out servers that are no ensemble."""

from __future__ import annotations

import asyncio

import pytest

from tests.faults.chaos.load import Shape
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.trees import differences, furnish, tree_of
from tests.integration.ensembles.load import clients


class Strangers(AsyncEnsemble):
    """Servers that know nothing of each other."""

    def membership(self) -> dict[str, str]:
        return {}


def test_servers_that_know_nothing_of_each_other_are_found_out() -> None:
    async def work() -> None:
        async with Strangers("ZZ") as servers:
            await servers.start()
            furnish(servers.address(1), "/only")
            one, other = [await tree_of(servers.address(sid)) for sid in (1, 2)]
            assert any(line.startswith("/only") for line in differences(one, other))
            async with clients(servers, shape=Shape(clients=2, timeout_ms=4000)) as load:
                for client in load.clients:
                    client.drop()
                await load.served()

    with pytest.raises(AssertionError, match="violations") as found:
        asyncio.run(work())
    assert "sessions" in str(found.value)
