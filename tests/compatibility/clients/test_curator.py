"""Curator's recipes, and reconfigurations by Curator: the programs in curator/."""

from __future__ import annotations

import asyncio
import re
import subprocess

import pytest

from tests.compatibility.clients import builds
from tests.harness.servers import Server
from tests.integration.ensembles.changing import Changing, Growing

pytestmark = pytest.mark.needs("java")

NAMES = re.findall(r'parts\.put\("(\w+)"', (builds.HERE / "curator" / "Recipes.java").read_text())


@pytest.fixture(scope="module")
def outcomes(server: Server) -> dict[str, str]:
    """The outcome of each recipe. One JVM runs them all."""
    return dict(line.split(" ", 1) for line in run("Recipes", server.hosts).splitlines())


@pytest.mark.parametrize("name", NAMES)
def test_recipe(outcomes: dict[str, str], name: str) -> None:
    assert outcomes[name] == "ok", outcomes[name].replace("\t", "\n\t")


@pytest.mark.suite("compatibility")
def test_a_server_leaves_and_comes_back() -> None:
    """The client follows: it uses the addresses of the members that are left."""
    with Changing(3) as ensemble:
        hosts = ",".join(server.hosts for server in ensemble.servers.values())
        assert "ok" in run("Reconfig", hosts, *map(ensemble.line, (1, 2, 3)))


@pytest.mark.needs("apache")
@pytest.mark.suite("compatibility")
@pytest.mark.parametrize("kinds", ["ZAZ", "AZA", "AAA"])
def test_a_server_of_a_mixed_ensemble_leaves_and_comes_back(kinds: str) -> None:
    """Server 3 is the leader, of either kind."""

    async def work() -> None:
        async with Growing(kinds) as members:
            await members.start_led_by(3)
            hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
            done = await asyncio.to_thread(run, "Reconfig", hosts, *members.lines())
            assert "ok" in done
            await members.serving()
            for sid in members.places:
                found = {line for line in members.shown(sid)[0] if line.startswith("server.")}
                assert found == set(members.lines()), sid

    asyncio.run(work())


def run(program: str, *arguments: str) -> str:
    """What a program prints; it must succeed."""
    done = subprocess.run(
        [*builds.JVM, "-cp", builds.curator(), program, *arguments],
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout
