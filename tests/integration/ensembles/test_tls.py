"""Servers that speak TLS to each other, of both kinds, and the way there without a pause."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.certificates import Authority
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees

FIRST = b"\xff\xff\xff\xff\xff\xff\x00\x00"
"""What the election protocol begins with; a server that takes it waits for more."""
BOTH, TLS = {"portUnification": "true"}, {"sslQuorum": "true"}


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def stores(ca: Authority) -> dict[str, str]:
    """One certificate for all: they are all on this host."""
    return {
        "ssl.quorum.keyStore.location": str(ca.issue("server")),
        "ssl.quorum.trustStore.location": str(ca.trusted),
    }


async def refuses_plain(members: AsyncEnsemble, sid: int) -> None:
    """The election port ends a connection that begins without TLS."""
    place = members.places[sid]
    async with asyncio.timeout(30):
        reader, writer = await asyncio.open_connection(place.host, place.election_port)
        writer.write(FIRST)
        with contextlib.suppress(ConnectionError):
            while await reader.read(100):
                pass  # an alert
        writer.transport.abort()


async def change(members: AsyncEnsemble, order: Iterable[int], settings: dict[str, str]) -> None:
    """Restart one after the other with these lines in zoo.cfg."""
    members.settings = settings
    for sid in order:
        await members.stop(sid)
        await members.start(sid)
        await members.caught_up()


@cases("ZZZ", "AAZ", "AZZ")
async def test_an_ensemble_under_tls(kinds: str, stores: dict[str, str]) -> None:
    """With zkd and Apache ZooKeeper leading; a snapshot goes over TLS, too."""
    async with AsyncEnsemble(kinds, settings=stores | TLS) as members:
        await members.start_led_by(3)
        await refuses_plain(members, 3)
        async with clients(members) as load:
            await load.served()
            members.kill(3)
            await load.served()
            await members.replace(3, kinds[2])  # without any data
            await members.caught_up()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZZ", "AZZ", "AAA")
async def test_from_plain_to_tls_one_server_at_a_time(kinds: str, stores: dict[str, str]) -> None:
    """Plain, both accepted, TLS used, TLS alone: clients notice nothing but reconnects."""
    async with AsyncEnsemble(kinds) as members:
        plain = members.settings
        await members.start_led_by(3)
        async with clients(members) as load:
            await load.served()
            for step in (stores | BOTH, stores | BOTH | TLS, stores | TLS):
                load.note(f"{sorted(step)}")
                await change(members, (1, 2, 3), plain | step)
                await load.served()
            await refuses_plain(members, 1)
            await refuses_plain(members, 3)
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZZ")
def test_a_server_with_anothers_certificate_stays_outside(
    kinds: str, stores: dict[str, str], ca: Authority
) -> None:
    """Of the right authority, but for another host: the log says so on the side that refuses."""

    async def work() -> None:
        async with AsyncEnsemble(kinds, settings=stores | TLS) as members:
            await members.start(1, 2)
            elsewhere = ca.issue("elsewhere", ["zk3.elsewhere.example"])
            strange = {"ssl.quorum.keyStore.location": str(elsewhere)}
            members.settings = members.settings | strange
            members.spawn(3)
            for sid in (1, 2):
                while not re.search(
                    r"election\.(refused|unreachable).*ertificate", members.log_from(sid)
                ):
                    await asyncio.sleep(0.05)
            assert await members.mode(3) == ""

    asyncio.run(asyncio.wait_for(work(), 120))
