"""Four-letter words: asking a server on loopback, and what it does by its own account."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.harness.process_tree import held_ports
from tests.harness.waiting import until

TIMES = 3
LATE = re.compile(
    r"(?m)did not answer|\bmissing_processes|zk_missing_processes|^zkd_missing_processes [1-9]"
    r"|^null$|not currently serving|Internal Server Error"
)
"""How words, commands and scrapes say that a process of the server has not answered within a
second. On a busy machine that can happen to any."""


def four_letters(port: int, word: str, timeout_s: float = 5.0) -> str:
    """The whole answer to one question. OSError if nobody listens."""
    with socket.create_connection(("127.0.0.1", port), timeout_s) as connection:
        connection.sendall(word.encode())
        return b"".join(iter(lambda: connection.recv(65536), b"")).decode("utf-8", "replace")


async def four_letters_async(address: tuple[str, int], word: str, within_s: float = 2.0) -> str:
    """The same in an event loop, of a server anywhere; "" if it does not answer."""
    try:
        async with asyncio.timeout(within_s):
            reader, writer = await asyncio.open_connection(*address)
            try:
                writer.write(word.encode())
                return (await reader.read()).decode("utf-8", "replace")
            finally:
                writer.transport.abort()
    except OSError, TimeoutError:
        return ""


def served(port: int, word: str) -> str:
    """The answer of a server that serves: one that is busy may have nothing to say for a moment."""

    def ask() -> str:
        answer = four_letters(port, word)
        return "" if "not currently serving" in answer else answer

    answer: str = until(ask, why=f"no answer to {word}")
    return answer


def complete(port: int, word: str) -> str:
    """The answer of a server that serves, with what all its processes say."""
    return again(lambda: served(port, word), port)


def again[Answer](ask: Callable[[], Answer], client_port: int = 0) -> Answer:
    """The first answer in which no process is missing. One that is missing three times is not just
    late, and the third answer says so. A server of which the test has stopped a process is asked
    once."""
    for _ in range(0 if client_port in held_ports else TIMES - 1):
        with contextlib.suppress(OSError):
            answer = ask()
            if not LATE.search(str(answer)):
                return answer
    return ask()


def mode(port: int) -> str:
    """ "leader", "follower", "observer", "standalone", ...; "" if the server serves nobody."""
    found = re.search(r"^Mode: (.*)$", four_letters(port, "srvr", 2.0), re.MULTILINE)
    return found.group(1) if found else ""


def role(port: int) -> str:
    """The mode of a server that must serve. `mode` is also empty if the peer answers late."""
    found: str = until(lambda: mode(port), why="the server serves nobody")
    return found


def monitor(port: int) -> dict[str, str]:
    """All that `mntr` shows, by name."""
    return dict(line.split("\t", 1) for line in complete(port, "mntr").splitlines())


def metric(port: int, name: str) -> float:
    """A number that `mntr` shows, named without `zk_`."""
    return float(monitor(port)[f"zk_{name}"])


def last_zxid(port: int) -> int:
    """The last zxid that the peer has given, whoever does not answer."""
    return int(served(port, "srvr").partition("Zxid: ")[2].split()[0], 16)


SRVR = """Zookeeper version: 3.9.5-zkd-1.3.0, built on 2026-11-22 18:12 UTC
Latency min/avg/max: 0/0.8714/7
Received: 83
Sent: 86
Connections: 1
Outstanding: 0
Zxid: 0x19
Mode: standalone
Node count: 6
"""


@contextmanager
def answering(answers: dict[str, str]) -> Iterator[str]:
    """A port that answers these words and closes the connection for others; its address."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            word = self.request.recv(4).decode("latin-1")
            self.request.sendall(answers.get(word, "").encode())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


NOT_ALLOWED = {word: f"{word} is not executed because it is not in the whitelist.\n"
               for word in ("srvr", "mntr", "conf", "isro")}  # fmt: skip
