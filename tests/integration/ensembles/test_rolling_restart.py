"""`zkd ensemble restart` under load: no client notices more than a reconnect."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.faults.chaos.load import Shape
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.commands import by, operator
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees
from zkd.cli.ensemble.command import ensemble as command

CLIENTS = {"ZAZ": 4, "ZZZZZ": 64}


@pytest.mark.alone
@cases("ZAZ", "ZZZZZ")
async def test_writers_go_on_while_all_members_restart(kinds: str, tmp_path: Path) -> None:
    """All that was acknowledged is there, and no session ends; how long a writer waits is
    printed."""
    loop = asyncio.get_running_loop()

    async def again(sid: int) -> None:
        await members.stop(sid)
        await members.start(sid)

    def restart(sid: int, _: str) -> None:
        asyncio.run_coroutine_threadsafe(again(sid), loop).result()

    async with AsyncEnsemble(kinds) as members:
        await members.start()
        shape = Shape(clients=CLIENTS[kinds], pace_s=0.02 * CLIENTS[kinds] / 4, crowd=100)
        async with clients(members, shape=shape) as load:
            hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
            words = ["restart", hosts, "--run", by(tmp_path)]
            with operator(tmp_path, restart) as order:
                rolling = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, command, words))
                waited = await load.served_during(rolling)
            done = await rolling
            assert done.exit_code == 0, f"{done.output}{done.exception}"
            assert sorted(order) == sorted(members.places)
            print(f"{done.output}longest wait of a writer: {waited:.2f} s")
            await load.come_to_rest()
            await same_trees(members)
