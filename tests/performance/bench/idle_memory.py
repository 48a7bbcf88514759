"""What idle clients cost: `python -m tests.performance.bench.idle_memory [--sessions 10000]`.

Prints the memory of zkd and of Apache ZooKeeper, each with an empty tree, before clients connect
and while all of them have a session and are silent. It is the proportional set size of all
processes of a server: a page that several share counts once. With `--tls`, the clients use TLS.
"""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from typing import Final

from tests.harness import process_tree, wire
from tests.harness.process_tree import pss_bytes
from tests.performance.bench import servers
from tests.performance.bench.compare import Contender
from tests.runner import CommandLine, markdown, raise_open_file_limit, run_program

AT_ONCE: Final = 40
"""Apache ZooKeeper has 50 new connections wait at most; the kernel drops more, for a second."""
QUIET_S: Final = 3.0
"""How long the sessions are silent before the servers are weighed."""
TIMEOUT_MS: Final = 40_000


def server_bytes(root: int) -> int:
    return pss_bytes([root, *process_tree.descendants(root)])


@contextmanager
def idle(address: tuple[str, int], sessions: int, tls: ssl.SSLContext | None) -> Iterator[None]:
    """So many clients with a session, until the context ends."""
    hello = wire.frame(wire.connect_request(timeout_ms=TIMEOUT_MS))
    with ExitStack() as stack:
        for begin in range(0, sessions, AT_ONCE):
            fresh = []
            for _ in range(min(AT_ONCE, sessions - begin)):
                client = stack.enter_context(socket.create_connection(address))
                if tls is not None:
                    client = stack.enter_context(
                        tls.wrap_socket(client, server_hostname=address[0])
                    )
                client.sendall(hello)
                fresh.append(client)
            for client in fresh:
                with client.makefile("rb") as replies:
                    answer = replies.read(int.from_bytes(replies.read(4), "big"))
                assert any(answer[8:16]), "the server has refused a session"
        yield


def weigh(
    contender: Contender, sessions: int, tls: ssl.SSLContext | None = None
) -> tuple[int, int]:
    """Bytes of a server's memory before these clients connect, and with them."""
    host, port = contender.servers.split(":")
    pid = int(contender.pids)
    before = server_bytes(pid)
    with idle((host, int(port)), sessions, tls):
        time.sleep(QUIET_S)
        return before, server_bytes(pid)


def client_context(stores: Mapping[str, str]) -> ssl.SSLContext:
    """The TLS context of clients, which show the server's own certificate."""
    context = ssl.create_default_context(cafile=stores["ssl.trustStore.location"])
    context.load_cert_chain(stores["ssl.keyStore.location"])
    return context


def report(sessions: int, stores: Mapping[str, str] | None = None) -> str:
    """Both servers as a markdown table."""
    lines = []
    commands = {"Apache": servers.apache_command(), "zkd": servers.zkd_command()}
    for name, command in commands.items():
        settings = {"frontends": "1"} if name == "zkd" else {}
        with servers.ensemble(name, [command], settings, tls=stores) as contender:
            before, full = weigh(contender, sessions, client_context(stores) if stores else None)
        each = (full - before) / sessions
        lines.append([name, f"{before / 1e6:.0f}", f"{full / 1e6:.0f}", f"{each:.0f}"])
    return markdown(["server", "MB before", f"MB with {sessions:,}", "bytes a session"], lines)


def main(command: CommandLine) -> bool:
    command.option("--sessions", 10_000, "idle clients")
    command.option("--tls", False, "all clients use TLS, each side with a certificate")
    options = command.parse_args()
    raise_open_file_limit()
    with servers.tls_stores() if options.tls else nullcontext() as stores:
        print(report(options.sessions, stores))
    return True


if __name__ == "__main__":
    run_program(main)
