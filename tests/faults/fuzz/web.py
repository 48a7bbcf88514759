"""The admin server of a running server, for hostile HTTP: each input is a connection of its own."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable, Iterator
from functools import cache
from typing import TextIO

from tests.harness.admin import ON, port_of
from zkd.testing.throwaway import Server

WITHIN_S = 15.0
"""A connection whose sender has nothing more to say ends sooner."""


@cache
def served() -> tuple[Server, TextIO, int, int]:
    """One server for all inputs, which ends with this process; its log, the port, and whose it
    is."""
    server = Server(ON)
    server.start()
    return server, server.log.open(), port_of(server), server.pids()["admin"]


def stranger(pieces: Iterable[bytes]) -> None:
    """Somebody sends this, and waits for the end. TimeoutError: it does not come."""
    _, log, port, pid = served()
    answer = b""
    with socket.create_connection(("127.0.0.1", port), WITHIN_S) as connection:
        try:
            for piece in pieces:
                connection.sendall(piece)
            connection.shutdown(socket.SHUT_WR)
            while data := connection.recv(65536):
                answer += data
        except TimeoutError:
            raise
        except OSError:  # it has been sent away
            pass
    assert not answer.startswith(b"HTTP/1.1 500"), answer[:200]
    os.kill(pid, 0)  # the process that it was
    said = log.read()
    assert "web.request_failed" not in said, said[-4000:]


def examples() -> Iterator[bytes]:
    """The first byte says in pieces of how many the rest comes."""
    names = ("ruok", "stats", "monitor", "watches?x=1", "set_trace_mask?traceMask=0x2", "a%00b")
    for name in names:
        yield b"\0GET /commands/%b HTTP/1.1\r\nHost: x\r\n\r\n" % name.encode()
    yield b"\x07GET /readyz?exclude=disk HTTP/1.0\r\nX-Forwarded-For: 10.0.0.1, x\r\n\r\n"
    login = b"Authorization: digest super:secret\r\n"
    yield b"\0GET /commands/snapshot?streaming=true HTTP/1.1\r\nHost: x\r\n" + login + b"\r\n"
    body = b"Content-Type: application/octet-stream\r\nContent-Length: 4\r\n\r\nZKSN"
    yield b"\0POST /commands/restore HTTP/1.1\r\nHost: x\r\n" + login + body
    chunked = b"Transfer-Encoding: chunked\r\n\r\n4\r\nZKSN\r\n0\r\n\r\n"
    yield b"\0POST /commands/restore HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n" + chunked
    yield b"\0GET / HTTP/1.1\r\nHost: x\r\n\r\n" + b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n"
