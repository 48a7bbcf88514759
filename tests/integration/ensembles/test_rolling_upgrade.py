"""Ensembles of earlier releases get this one under load, and go back."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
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
from tests.harness.releases import FIRST_RELEASE, lacks_history, unpack_sources
from tests.harness.servers import free_port
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters
from tests.integration.ensembles.load import EnsembleLoad, clients
from tests.integration.ensembles.scenes import same_trees
from zkd import cli
from zkd.cli.ensemble.command import ensemble as command
from zkd.storage import identity
from zkd.storage.files import value_files

PREVIOUS = "b080f3f"
"""The last release without ensemble IDs. It has the present storage format."""

pytestmark = [
    pytest.mark.skipif(lacks_history(), reason="the history lacks the first release"),
]


async def rolling(
    members: AsyncEnsemble,
    load: EnsembleLoad,
    folder: Path,
    change: Callable[[int], Coroutine[Any, Any, None]],
    *words: str,
) -> float:
    """Have `zkd ensemble` restart each member once, and `change` do it; the longest wait of a
    writer in seconds."""
    folder.mkdir()
    loop = asyncio.get_running_loop()

    def restart(sid: int, _: str) -> None:
        asyncio.run_coroutine_threadsafe(change(sid), loop).result()

    hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
    with operator(folder, restart) as order:
        arguments = [words[0], hosts, "--run", by(folder), *words[1:]]
        task = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, command, arguments))
        waited = await load.served_during(task)
    done = await task
    assert done.exit_code == 0, f"{done.output}{done.exception}"
    assert sorted(order) == sorted(members.places)
    return waited


def settled_id(members: AsyncEnsemble) -> str:
    """The ensemble ID that all members have settled; empty if they have not."""
    found = {identity.read(members.member_folder(sid) / "data").known for sid in members.places}
    return found.pop() if len(found) == 1 else ""


@pytest.mark.parametrize("release", [FIRST_RELEASE, PREVIOUS])
async def test_members_get_this_version_one_by_one_and_go_back(
    release: str, tmp_path: Path
) -> None:
    """No session ends and no acknowledged write is lost. The storage format has changed since the
    first release, so a member that goes back to that one gets its data from the others."""
    first = unpack_sources(release, tmp_path / "first")
    async with AsyncEnsemble("ZZZ") as members:
        members.sources = dict.fromkeys(members.places, first)
        await members.start()
        assert not list(members.member_folder(1).glob("data/identity.json"))

        async def upgrade(sid: int) -> None:
            await members.stop(sid)
            del members.sources[sid]
            await members.start(sid)

        async def go_back(sid: int) -> None:
            await members.stop(sid)
            if release == FIRST_RELEASE:
                members.drop_data(sid)
            members.sources[sid] = first
            await members.start(sid)

        async with clients(members, shape=Shape(clients=16, pace_s=0.08, crowd=100)) as load:
            there = await rolling(
                members, load, tmp_path / "there", upgrade, "upgrade", "--install", "echo {id}"
            )
            await until_async(lambda: settled_id(members))
            back = await rolling(members, load, tmp_path / "back", go_back, "restart")
            print(f"longest wait of a writer: {there:.2f} s, on the way back {back:.2f} s")
            await load.come_to_rest()
            await same_trees(members)


@pytest.mark.parametrize(
    "release", ["1.0.0", "1.1.0", "1.2.0", pytest.param([*RELEASES][-1], id="last")]
)
async def test_members_are_upgraded_and_rolled_back_with_their_data(
    release: str, tmp_path: Path
) -> None:
    """The steps follow docs/operations.md. A large value gives each log a value file."""
    old = unpack_sources(RELEASES[release], tmp_path / "old")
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

            if release == "1.0.0":
                members.settings["log.values.threshold"] = "0"
                await rolling(members, load, tmp_path / "prepare", upgrade, "restart")
                assert not any(have_value_files())
                del members.settings["log.values.threshold"]
            await rolling(members, load, tmp_path / "back", go_back, "restart")

            await load.come_to_rest()
            assert (await same_trees(members))["/large"].data == value


def test_commands_tell_a_server_of_the_previous_release_from_its_copy(tmp_path: Path) -> None:
    """The server has its sockets outside dataDir, as under systemd."""
    sources = unpack_sources(PREVIOUS, tmp_path / "previous")
    port = free_port()
    own, copied = tmp_path / "data.cfg", tmp_path / "copy.cfg"
    for file in (own, copied):
        lines = [f"dataDir={file.with_suffix('')}", f"runtime.dir={tmp_path / 'run'}"]
        lines += [f"clientPort={port}", "clientPortAddress=127.0.0.1", "admin.enableServer=false"]
        file.write_text("\n".join([*lines, ""]))
    environment = os.environ | {"PYTHONPATH": f"{sources}:{sources}/plugins"}
    serve = [sys.executable, "-m", "zkd", "serve", str(own)]
    with subprocess.Popen(serve, cwd=sources, env=environment) as server:
        try:
            until(lambda: "Mode: standalone" in four_letters(port, "srvr"))
            until((tmp_path / "data" / "runtime.dir").exists)
            assert not (tmp_path / "run" / "holds").exists(), "it is the previous release"
            transient = shutil.ignore_patterns("*.new")  # the running server renames them
            shutil.copytree(tmp_path / "data", tmp_path / "copy", ignore=transient)
            for name in ("sessions", "status"):
                assert cli.main([name, str(own)]) == 0
                assert cli.main([name, str(copied)]) == 2
        finally:
            server.terminate()
