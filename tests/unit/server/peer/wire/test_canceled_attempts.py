"""An attempt to connect that is canceled just after uvloop has taken its socket. uvloop then closes
the socket without a call of `connection_lost`."""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import ssl
from pathlib import Path

import pytest
import uvloop
from election_ports import Password
from test_learner_net import Events

from tests.harness.certificates import Authority
from zkd.server.peer.wire.quorum_port import LinkSettings, connect_once
from zkd.server.peer.wire.sockets import Security, is_from_canceled_handshake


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
