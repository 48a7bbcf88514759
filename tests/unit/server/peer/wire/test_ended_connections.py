"""Work that is under way when its connection ends. An exception would end the peer process."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace

import pytest
from election_ports import Group
from net_support import until
from test_learner_net import LOCAL, Events, OnLoop, Pair, on_loop, tls  # noqa: F401  (fixtures)

from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.link import LinkWriter
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings


@pytest.fixture(name="security", params=["plain", pytest.param("tls", marks=pytest.mark.heavy)])
def _security(request: pytest.FixtureRequest) -> sockets.Security:
    return request.getfixturevalue("tls") if request.param == "tls" else sockets.PLAIN


def test_a_learner_leaves_before_it_has_read_the_end_of_its_history(
    on_loop: OnLoop,  # noqa: F811
    security: sockets.Security,
) -> None:
    async def work() -> None:
        settings, tasks = LinkSettings(security=security), []
        async with Pair(settings, settings) as pair:

            async def produce(sink: LinkWriter) -> None:
                while not pair.leader.writer.queued_bytes:
                    await sink.write(bytes(32 << 10))
                    await asyncio.sleep(0.001)
                tasks.append(asyncio.current_task())
                await sink.drained()

            pair.learner.pause_reading()
            pair.leader.produce(produce)
            await until(lambda: tasks)
            pair.learner.reset("it has died")
            (outcome,) = await asyncio.gather(*tasks, return_exceptions=True)
            assert not isinstance(outcome, Exception)

    on_loop(work())


def test_a_producer_runs_between_the_end_of_a_transport_and_its_report(
    on_loop: OnLoop,  # noqa: F811
    security: sockets.Security,
) -> None:
    """With TLS, the link learns of the end one iteration of the loop later."""

    async def work() -> None:
        settings, tasks, failures = LinkSettings(security=security), [], []
        asyncio.get_running_loop().set_exception_handler(lambda _, what: failures.append(what))
        async with Pair(settings, settings) as pair:

            async def produce(sink: LinkWriter) -> None:
                tasks.append(asyncio.current_task())
                while True:
                    await sink.drained()
                    await asyncio.sleep(0)

            pair.leader.produce(produce)
            await until(lambda: tasks)
            pair.learner.reset("it has died")
            (outcome,) = await asyncio.gather(*tasks, return_exceptions=True)
            assert not isinstance(outcome, Exception)
        assert not failures

    on_loop(work())


def test_a_connection_that_ends_during_the_search_for_a_duplicate_does_not_work(
    on_loop: OnLoop,  # noqa: F811
    security: sockets.Security,
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            one = await group.start(1, security=security)
            two = await group.start(2, security=security)
            two.send(1, b"a vote")
            await until(one.connected)
            (old,) = one.connections
            await group.stop(2)
            await until(lambda: not one.connections)
            assert not await old.works()
            old.say(b"a warning")
            old.say_last(b"a warning", "it has been warned")

    on_loop(work())


@pytest.mark.heavy
@pytest.mark.parametrize("either", [False, True])
def test_a_port_closes_during_a_tls_handshake(
    on_loop: OnLoop,  # noqa: F811
    tls: sockets.Security,  # noqa: F811
    either: bool,
) -> None:
    async def work() -> None:
        settings = LinkSettings(security=replace(tls, either=either))
        listener = LearnerListener(asyncio.get_running_loop(), settings, Events())
        await listener.start([(LOCAL, 0)])
        with socket.create_connection(listener.listening[0]):
            await until(lambda: listener._entering)
            await asyncio.wait_for(listener.close("the server is shutting down"), 5)

    on_loop(work())
