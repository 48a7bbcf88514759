"""Tests whether a new connection to a zkd member's port reaches that member.

A probe precedes TLS and SASL, whose handshakes would cost an idle member most of its CPU time. The
answer is a random number that the member's process has chosen, so it reveals nothing, and no other
program gives it. See docs/development/quorum-protocol.md 22.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from zkd.base.jute.election import PING, PONG, PONG_BYTES
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.sockets import Address, SocketOptions

STRANGER: Final = "another program answers there"
FIRST_BYTES_S: Final = 1.0
"""How long an accepted connection may be silent before it is handled as no probe."""


async def ask(addresses: Sequence[Address], within_s: float) -> bytes:
    """Return the answer to a probe of a quorum port or an election port. Raises OSError."""
    loop, answer = asyncio.get_running_loop(), b""
    async with asyncio.timeout(within_s):
        sock, _ = await sockets.dial(loop, addresses, 2 * within_s, SocketOptions())
        with sock:
            sock.send(PING)
            while len(answer) < PONG_BYTES and (more := await loop.sock_recv(sock, PONG_BYTES)):
                answer += more
    if len(answer) != PONG_BYTES or not answer.startswith(PONG):
        raise ConnectionError(STRANGER if answer else "the connection was closed")
    return answer


async def answered(loop: asyncio.AbstractEventLoop, sock: socket.socket, pong: bytes) -> bool:
    """If an accepted connection is a probe, send `pong`, close it, and return True. Otherwise leave
    its bytes unread. Raises OSError, and then closes the socket."""
    if await sockets.peek(loop, sock, len(PING), FIRST_BYTES_S) != PING:
        return False
    with sock, suppress(OSError):
        sock.recv(len(PING))  # unread bytes would reset the connection
        sock.send(pong)
    return True
