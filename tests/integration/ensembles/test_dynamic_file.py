"""Server lines in a file of their own (dynamicConfigFile): members begin with it and show it."""

from __future__ import annotations

import pytest

from tests.harness import wire
from tests.integration.ensembles.changing import VERSION, Dynamic
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees


@cases("AAAa", "ZAZz", "ZZZz")
async def test_every_member_shows_the_file_and_its_version(kinds: str) -> None:
    async with Dynamic(kinds.upper(), observers=[4]) as members:
        await members.start_led_by(3)
        wanted = [*members.lines(), f"version={VERSION:x}"]
        for sid in members.places:
            assert members.shown(sid) == (wanted, VERSION), sid
        async with clients(members) as load:
            await load.served()
            members.kill(3)
            await members.leader(1, 2)
            await members.start(3)
            await load.served()
            await load.come_to_rest()
            await same_trees(members)
        for sid in members.places:
            assert members.shown(sid) == (wanted, VERSION), sid


@cases("ZZZ", "ZAZ")
async def test_the_first_leader_gives_the_configuration_its_version(kinds: str) -> None:
    """With reconfigEnabled, and a file that names none. Later leaders leave it as it is."""
    async with Dynamic(kinds) as members:
        members.version = None
        members.more = {"reconfigEnabled": "true"}
        await members.start_led_by(3)
        wanted = ([*members.lines(), f"version={VERSION:x}"], VERSION)
        assert [members.shown(sid) for sid in members.places] == [wanted] * 3
        members.kill(3)
        await members.leader(1, 2)
        await members.start(3)
        async with clients(members) as load:
            await load.served()
        assert [members.shown(sid) for sid in members.places] == [wanted] * 3


@cases("A", "Z")
async def test_a_single_server_leads_an_ensemble_of_one(kinds: str) -> None:
    """standaloneEnabled=false: it writes by the rules of an ensemble, and others may join later."""
    async with Dynamic(kinds) as members:
        members.version = None
        for _ in range(2):
            await members.start(1)
            await members.mode_is(1, "leader")
            assert members.shown(1) == ([*members.lines(), "version=0"], 0)
            host, port = members.address(1)
            client = wire.Client(port, 10.0, host)
            err, _ = client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 2))
            assert err == 0
            client.close()
            await members.stop(1)


@pytest.mark.parametrize("version", [VERSION + 1])
async def test_the_next_file_is_read_at_the_next_start(version: int) -> None:
    """With one more server in it, which joins."""
    async with Dynamic("ZZZ") as members:
        await members.start()
        await members.stop(1, 2, 3)
        members.version = version
        await members.start()
        for sid in members.places:
            wanted = [*members.lines(), f"version={version:x}"]
            assert members.shown(sid) == (wanted, version), sid
