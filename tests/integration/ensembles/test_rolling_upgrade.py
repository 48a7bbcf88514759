"""An ensemble of the previous release gets this one under load, and goes back."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.compatibility.contract.record import RELEASES
from tests.faults.chaos.load import Shape
from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.commands import by, operator
from tests.harness.releases import unpack_sources
from tests.harness.waiting import until_async
from tests.integration.ensembles.load import EnsembleLoad, clients
from tests.integration.ensembles.scenes import same_trees
from zkd.cli.ensemble.command import ensemble as command
from zkd.storage.files import value_files

pytestmark = [
    pytest.mark.needs("git"),
]


async def rolling(
    members: AsyncEnsemble,
    load: EnsembleLoad,
    folder: Path,
    change: Callable[[int], Coroutine[Any, Any, None]],
    *words: str,
) -> None:
    """Have `zkd ensemble` restart each member once, and `change` do it."""
    folder.mkdir()
    loop = asyncio.get_running_loop()

    def restart(sid: int, _: str) -> None:
        asyncio.run_coroutine_threadsafe(change(sid), loop).result()

    hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
    with operator(folder, restart) as order:
        arguments = [words[0], hosts, "--run", by(folder), *words[1:]]
        task = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, command, arguments))
        await load.served_during(task)
    done = await task
    assert done.exit_code == 0, f"{done.output}{done.exception}"
    assert sorted(order) == sorted(members.places)


async def test_members_are_upgraded_and_rolled_back_with_their_data(tmp_path: Path) -> None:
    """The steps follow docs/operations.md. A large value gives each log a value file."""
    old = unpack_sources([*RELEASES.values()][-1], tmp_path / "old")
    value = os.urandom(200_000)
    async with AsyncEnsemble("ZZZ") as members:
        members.sources = dict.fromkeys(members.places, old)
        await members.start()

        def have_value_files() -> list[bool]:
            return [bool(value_files(members.member_folder(s) / "data")) for s in members.places]

        async def upgrade(sid: int) -> None:
            await members.stop(sid)
            members.sources.pop(sid, None)
            await members.start(sid)

        async def go_back(sid: int) -> None:
            await members.stop(sid)
            members.sources[sid] = old
            await members.start(sid)

        async with clients(members, shape=Shape(clients=16, pace_s=0.08, crowd=100)) as load:
            await rolling(
                members, load, tmp_path / "there", upgrade, "upgrade", "--install", "echo {id}"
            )
            host, port = members.address(1)
            with wire.Client(port, 30.0, host) as client:
                client.ask(wire.CREATE, wire.create("/large", value, wire.OPEN, 0))
            await until_async(lambda: all(have_value_files()))

            await rolling(members, load, tmp_path / "back", go_back, "restart")

            await load.come_to_rest()
            assert (await same_trees(members))["/large"].data == value
