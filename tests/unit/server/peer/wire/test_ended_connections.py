"""Connections that end early: closed under a producer, canceled, or on a network that has
failed."""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import ssl
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
import uvloop
from election_ports import Group, Password
from net_support import LOCAL, LOOPS, Events, OnLoop, Pair, run, until

from tests.harness.certificates import Authority
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect_once
from zkd.server.peer.wire.reachability import ReachabilityCheck, acknowledges, unanswered_ms
from zkd.server.peer.wire.sockets import Security, is_from_canceled_handshake


@pytest.fixture(name="security", params=["plain", pytest.param("tls", marks=pytest.mark.system)])
def _security(request: pytest.FixtureRequest) -> sockets.Security:
    return request.getfixturevalue("tls") if request.param == "tls" else sockets.PLAIN


def test_a_learner_leaves_before_it_has_read_the_end_of_its_history(
    on_loop: OnLoop,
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
    on_loop: OnLoop,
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
    on_loop: OnLoop,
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


@pytest.mark.system
@pytest.mark.parametrize("either", [False, True])
def test_a_port_closes_during_a_tls_handshake(
    on_loop: OnLoop,
    tls: sockets.Security,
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


def test_who_has_left_before_being_looked_at_is_no_error() -> None:
    with socket.socket() as never_connected:
        assert sockets.other_side(never_connected) == "gone"


TIMEOUT_MS = 100


class _Connection:
    def __init__(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self.reason = ""

    def unanswered_ms(self) -> int:
        return unanswered_ms(self.transport)

    def abort(self, reason: str) -> None:
        self.reason = reason


def test_a_peer_that_reads_nothing_for_long_is_reached_all_the_same() -> None:
    """Its kernel answers that it has no room: a slow disk is no broken network."""

    async def work(where: tuple[str, int]) -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_connection(asyncio.Protocol, *where)
        connection = _Connection(transport)
        transport.write(bytes(32 << 20))
        watch = ReachabilityCheck(loop, TIMEOUT_MS, lambda: [connection])
        await asyncio.sleep(12 * TIMEOUT_MS / 1000)  # what is tested: so long nobody reads
        watch.stop()
        assert transport.get_write_buffer_size() > 0
        assert not connection.reason
        transport.abort()

    with socket.create_server(("127.0.0.1", 0)) as nobody_accepts:
        asyncio.run(work(nobody_accepts.getsockname()))


class Defective(asyncio.Protocol):
    def data_received(self, data: bytes) -> None:
        raise RuntimeError("a defect")


async def first_error(folder: Path, *, cancel: bool) -> BaseException:
    """The attempt is canceled while the server's part of the handshake waits, or not at all."""
    authority = Authority(folder)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(authority.issue("server", ["127.0.0.1"]))
    client = ssl.create_default_context(cafile=authority.trusted)
    loop = asyncio.get_running_loop()
    errors: asyncio.Queue[BaseException] = asyncio.Queue()
    loop.set_exception_handler(lambda _, context: errors.put_nowait(context["exception"]))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname(), 30)
        far, _ = listener.accept()

    def serve() -> None:
        with contextlib.suppress(OSError), server.wrap_socket(far, server_side=True) as secure:
            secure.sendall(b"hello")
            secure.recv(1)

    served = loop.run_in_executor(None, serve)
    attempt = loop.create_task(
        loop.create_connection(Defective, sock=near, ssl=client, server_hostname="127.0.0.1")
    )
    if cancel:
        await asyncio.sleep(0)  # uvloop takes the socket
        await asyncio.sleep(0)  # it begins the handshake
        attempt.cancel()
        select.select([near], [], [], 30)
    error = await asyncio.wait_for(errors.get(), 10)
    await served
    return error


@pytest.mark.parametrize("cancel", [True, False])
def test_only_the_error_of_a_canceled_handshake_is_harmless(tmp_path: Path, cancel: bool) -> None:
    error = uvloop.run(first_error(tmp_path, cancel=cancel))
    assert isinstance(error, RuntimeError)
    assert is_from_canceled_handshake(error) == cancel
    assert (
        is_from_canceled_handshake(ConnectionResetError().with_traceback(error.__traceback__))
        == cancel
    )


def test_a_login_that_continues_after_the_cancellation_writes_nothing() -> None:
    async def work() -> None:
        class Late(Password):
            def begin(self) -> bytes:
                attempt.cancel()
                return b""

            def feed(self, data: bytes) -> bytes:
                fed.append(data)
                return b"the next step"

        login, loop = Late(b"word", client=True), asyncio.get_running_loop()
        settings = LinkSettings(security=Security(client_exchange=lambda _: login))
        with socket.create_server(("127.0.0.1", 0)) as listener:
            addresses = [listener.getsockname()]
            attempt = loop.create_task(connect_once(loop, addresses, settings, Events(), 30))
            with pytest.raises(asyncio.CancelledError):
                await attempt
            login.woken()

    fed: list[bytes] = []
    uvloop.run(work())
    assert not fed


def test_an_emulator_without_tcp_figures_reports_neither_silence_nor_an_answer() -> None:
    """QEMU returns four bytes of TCP_INFO, however many are requested."""
    sock = mock.Mock(getsockopt=lambda _level, _key, size=0: b"\1\0\0\0" if size else 0)
    transport = mock.Mock(is_closing=lambda: False, get_extra_info=lambda _: sock)
    assert unanswered_ms(transport) == 0
    assert not uvloop.run(acknowledges(transport, 30))


@pytest.mark.parametrize("kind", list(LOOPS))
@pytest.mark.parametrize("host", [None, "127.0.0.1"])
@pytest.mark.parametrize("iterations", range(1, 7))
def test_a_protocol_learns_of_the_end_of_a_canceled_connection(kind, host, iterations) -> None:
    """A port that is closing waits for that. The cancellation comes at each step in turn."""
    calls, transports = [], []

    class Recording(asyncio.Protocol):
        def connection_made(self, transport) -> None:
            calls.append("made")
            transports.append(transport)

        def connection_lost(self, _error) -> None:
            calls.append("lost")

    async def work() -> None:
        loop = asyncio.get_running_loop()
        with socket.create_server(("127.0.0.1", 0)) as listener:
            sock = socket.create_connection(listener.getsockname())
            sock.setblocking(False)
            task = loop.create_task(sockets.adopt(loop, Recording(), sock, sockets.PLAIN, host))
            for _ in range(iterations):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            if not task.cancelled():
                transports[0].abort()
            await until(lambda: calls == ["made", "lost"])

    run(kind, work())
