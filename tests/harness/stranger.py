"""A stranger at every port on which the test's own servers listen.

The ports are read from the processes, and every port is asked in every protocol that a server
speaks, with and without TLS. So a new port is probed without being named here.
"""

from __future__ import annotations

import itertools
import socket
import ssl
import struct
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness import plants, wire
from tests.harness.plants import Login, Session
from tests.harness.process_tree import descendants
from zkd.telemetry.status.four_letter_words import WORDS
from zkd.testing.ports import HOST

LISTEN = "0A"
SILENT_S = 2.0
"""A port that says nothing for this long does not speak the protocol."""
QUIET_S = 0.5
"""An answer that has no end, such as a stream, is read until it pauses this long."""
HEADERS = ("", "Authorization: ip\r\n", "Authorization: digest made:up\r\n")
OBSERVERINFO, ACKEPOCH = 16, 18
READING_WORDS = sorted(WORDS - {"crst", "srst", "stmk"})
"""The others would erase plants, and their answers are fixed."""
_hosts = itertools.count(2)


def listening_ports(roots: Iterable[int]) -> list[int]:
    """The TCP ports on which these processes and their descendants listen."""
    sockets = set()
    for pid in (pid for root in roots for pid in (root, *descendants(root))):
        for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
            with suppress(OSError):
                sockets.add(str(descriptor.readlink()))
    tables = [table for name in ("tcp", "tcp6") if (table := Path("/proc/net", name)).exists()]
    rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    ours = [row for row in rows if row[3] == LISTEN and f"socket:[{row[9]}]" in sockets]
    return sorted({int(row[1].rpartition(":")[2], 16) for row in ours})


def new_address() -> str:
    """A loopback address that no earlier connection had, so that no limit hides an answer."""
    return socket.inet_ntoa(struct.pack(">I", (127 << 24) + (1 << 16) + next(_hosts)))


@contextmanager
def _connected(
    port: int, tls: ssl.SSLContext | None, wait_s: float, source: str = ""
) -> Iterator[socket.socket]:
    with (
        socket.create_connection((HOST, port), wait_s, (source or new_address(), 0)) as plain,
        tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as connection,
    ):
        yield connection


def exchange(
    port: int, tls: ssl.SSLContext | None, sent: bytes, wait_s: float = 60, source: str = ""
) -> bytes:
    """Everything that a port answers to these bytes, sent from `source` or from a new address."""
    answer = b""
    with suppress(OSError), _connected(port, tls, wait_s, source) as connection:
        connection.sendall(sent)
        while part := connection.recv(1 << 16):
            answer += part
            if b"text/event-stream" in answer[:1000]:
                connection.settimeout(QUIET_S)
    return answer


def words(port: int, tls: ssl.SSLContext | None, which: Iterable[str]) -> bytes:
    """The answers to four-letter words."""
    return b"\n".join(exchange(port, tls, word.encode() + bytes(8)) for word in which)


def _as_observer(port: int, tls: ssl.SSLContext | None) -> bytes:
    """What an observer without data is sent, up to the first plant: a leader sends its tree."""

    def packet(kind: int, data: bytes) -> bytes:
        return wire.int_(kind) + wire.long(0) + wire.buffer(data) + wire.int_(-1)

    answer = b""
    with suppress(OSError), _connected(port, tls, 2 * QUIET_S) as connection:
        connection.sendall(packet(OBSERVERINFO, struct.pack(">qiq", 99, 0x10000, 0)))
        answer = connection.recv(1 << 16)
        connection.settimeout(20)
        connection.sendall(packet(ACKEPOCH, wire.int_(0)))
        while not plants.PLANT.search(answer) and (part := connection.recv(1 << 16)):
            answer += part
    return answer


def _as_candidate() -> bytes:
    """The first message at an election port, and a vote."""
    first = wire.long(-65536) + wire.long(99) + wire.text(f"{HOST}:1")
    return first + wire.frame(struct.pack(">iqqqqi", 0, 99, 0, 1, 0, 2) + wire.buffer(b""))


def _as_client(port: int, tls: ssl.SSLContext | None) -> Iterator[bytes]:
    for login in (Login(tls=tls), Login("digest", "made", "up", tls)):
        with suppress(OSError), Session(port, login) as session:
            session.read_all()
            yield bytes(session.received)


def _by_http(port: int, tls: ssl.SSLContext | None, urls: list[str]) -> set[str]:
    def get(url: str, header: str = "") -> bytes:
        request = f"GET {url} HTTP/1.0\r\nHost: {HOST}\r\n{header}\r\n"
        return exchange(port, tls, request.encode())

    def found(url: str, header: str) -> set[str]:
        return plants.found_in(get(url, header)) - plants.found_in(url.encode())

    if b"zkd_compiled" in get("/any/path"):  # the port for metrics has one answer for all paths
        urls = []
    asked = itertools.product(["/metrics", "/", *urls], HEADERS)
    with ThreadPoolExecutor(8) as threads:
        return set().union(*threads.map(lambda pair: found(*pair), asked))


def _ask(port: int, tls: ssl.SSLContext | None, urls: list[str]) -> dict[str, set[str]]:
    """The plants that one port gives away, by protocol."""
    greeting = exchange(port, tls, b"srvr / HTTP/1.0\r\n\r\n", SILENT_S)
    if greeting.startswith(b"HTTP/"):
        return {"http": _by_http(port, tls, urls)}
    if greeting:
        answers = {
            "client": b"\n".join(_as_client(port, tls)),
            "words": words(port, tls, READING_WORDS),
        }
    else:
        answers = {
            "quorum": _as_observer(port, tls),
            "election": exchange(port, tls, _as_candidate(), QUIET_S),
        }
    return {protocol: plants.found_in(answer) for protocol, answer in answers.items()}


def probe(ports: list[int], tls: ssl.SSLContext, urls: list[str]) -> dict[str, set[str]]:
    """The plants that a stranger gets, by "PORT PROTOCOL". `tls` has no certificate."""
    doors = [(port, context) for port in ports for context in (None, tls)]
    with ThreadPoolExecutor(len(doors)) as threads:
        found = list(threads.map(lambda door: _ask(*door, urls), doors))
    return {
        f"{port} {protocol}{' by TLS' if context else ''}": leaked
        for (port, context), by_protocol in zip(doors, found, strict=True)
        for protocol, leaked in by_protocol.items()
        if leaked
    }
