"""Connections between members are freed by reference counts, because the peer's collector is off.

Attempts and refused connections repeat for as long as a member is down or misconfigured.
"""

from __future__ import annotations

import asyncio
import gc
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest
from election_ports import Group, security
from net_support import LOCAL, Events, MakeConfig, Pair, run, until

from tests.harness.servers import free_port
from zkd.base.jute import member_questions
from zkd.server.peer.wire import login
from zkd.server.peer.wire.questions import Askers
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect
from zkd.server.peer.wire.sockets import Security


async def garbage_of(work: Callable[[], Awaitable[None]]) -> Counter[str]:
    """The types of the objects that only the collector would free after this work."""
    await work()  # imports and caches
    gc.freeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        await work()
        await asyncio.sleep(0.01)
        gc.collect()
        return Counter(type(one).__name__ for one in gc.garbage)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.unfreeze()


def test_attempts_to_reach_a_member_that_is_down_leave_nothing() -> None:
    async def attempt() -> None:
        loop, addresses = asyncio.get_running_loop(), [(LOCAL, free_port())]
        with suppress(OSError):
            await connect(loop, addresses, LinkSettings(), Events(), within_s=5, tries=1)

    assert not run("uvloop", garbage_of(attempt))


def test_a_link_that_ends_before_its_login_is_freed() -> None:
    async def work() -> None:
        settings = LinkSettings(security=security(b"password"))
        async with Pair(settings, settings) as pair:

            async def probe() -> None:
                loop, (address,) = asyncio.get_running_loop(), pair.listener.listening
                transport, _ = await loop.create_connection(asyncio.Protocol, *address)
                await until(lambda: pair.listener._entering)
                transport.close()
                await until(lambda: not pair.listener._entering)

            assert not await garbage_of(probe)

    run("uvloop", work())


def test_a_connection_to_the_election_port_is_freed_with_its_login_and_questions() -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            port = await group.start(1, security=security(b"password"))
            askers = Askers(lambda question, then: None)
            port.admit_asker = askers.admit

            async def ask() -> None:
                loop = asyncio.get_running_loop()
                transport, _ = await loop.create_connection(asyncio.Protocol, *port.listening[0])
                transport.write(member_questions.encode_greeting(2) + b"password")
                await until(lambda: askers.connections)
                transport.close()
                await until(lambda: not port.connections)

            assert not await garbage_of(ask)

    run("uvloop", work())


async def refused_attempts(server: Security, client: Security) -> Counter[str]:
    """The garbage of both ends of a connection that the quorum port does not admit."""
    loop = asyncio.get_running_loop()
    listener = LearnerListener(loop, LinkSettings(security=server), Events())
    await listener.start([(LOCAL, 0)])

    async def attempt() -> None:
        with suppress(OSError):
            settings = LinkSettings(security=client)
            await connect(loop, listener.listening, settings, Events(), within_s=5, tries=1)
        await until(lambda: not listener._entering)
        await asyncio.sleep(login.LAST_WORD_S)  # its timer holds the link

    try:
        return await garbage_of(attempt)
    finally:
        await listener.close("the test is over")


def test_a_wrong_password_leaves_nothing(config: MakeConfig) -> None:
    async def work() -> Counter[str]:
        loop = asyncio.get_running_loop()
        server, client = (login.QuorumLogins(config(word), loop) for word in ("one", "other"))
        both = Security(server_exchange=server.server, client_exchange=client.client)
        return await refused_attempts(both, both)

    assert not run("uvloop", work())


@pytest.mark.system
def test_an_untrusted_certificate_leaves_nothing(tls: Security) -> None:
    trusts_none = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    assert not run("uvloop", refused_attempts(tls, Security(client_tls=lambda: trusts_none)))


def test_the_port_of_a_role_is_freed_with_its_links() -> None:
    async def lead() -> None:
        async with Pair() as pair:
            pair.learner.abort("the role has ended")
            await until(lambda: pair.at_leader.closed)
            pair.at_leader.learners.clear()

    assert not run("uvloop", garbage_of(lead))
