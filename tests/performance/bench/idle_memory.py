"""What idle clients cost: `python -m tests.performance.bench.idle_memory [--sessions 10000]`.

Prints the memory of zkd and of Apache ZooKeeper, each with an empty tree, before clients connect
and while all of them have a session and are silent. It is the proportional set size of all
processes of a server: a page that several share counts once.
"""

from __future__ import annotations

import argparse
import resource
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.harness import process_tree, wire
from tests.performance.bench import servers
from tests.performance.bench.compare import Contender, markdown

AT_ONCE: Final = 40
"""Apache ZooKeeper has 50 new connections wait at most; the kernel drops more, for a second."""
QUIET_S: Final = 3.0
"""How long the sessions are silent before the servers are weighed."""
TIMEOUT_MS: Final = 40_000


def processes(root: int) -> list[int]:
    """A process and its descendants."""
    return [root, *process_tree.descendants(root)]


def pss_bytes(root: int) -> int:
    """Memory of a process and its descendants."""
    total_kb = 0
    for pid in processes(root):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
            total_kb += sum(int(line.split()[1]) for line in lines if line.startswith("Pss:"))
    return total_kb * 1024


@contextmanager
def idle(address: tuple[str, int], sessions: int) -> Iterator[None]:
    """So many clients with a session, until the context ends."""
    hello = wire.frame(wire.connect_request(timeout_ms=TIMEOUT_MS))
    with ExitStack() as stack:
        for begin in range(0, sessions, AT_ONCE):
            fresh = []
            for _ in range(min(AT_ONCE, sessions - begin)):
                client = stack.enter_context(socket.create_connection(address))
                client.sendall(hello)
                fresh.append(client)
            for client in fresh:
                size = int.from_bytes(client.recv(4, socket.MSG_WAITALL), "big")
                answer = client.recv(size, socket.MSG_WAITALL)
                assert answer[8:16] != bytes(8), "the server has refused a session"
        yield


def weigh(contender: Contender, sessions: int) -> tuple[int, int]:
    """Bytes of a server's memory before these clients connect, and with them."""
    host, port = contender.servers.split(":")
    pid = int(contender.pids)
    before = pss_bytes(pid)
    with idle((host, int(port)), sessions):
        time.sleep(QUIET_S)
        return before, pss_bytes(pid)


def report(sessions: int) -> str:
    """Both servers as a markdown table."""
    lines = []
    commands = {"Apache": servers.apache_command(), "zkd": servers.zkd_command()}
    for name, command in commands.items():
        settings = {"frontends": "1"} if name == "zkd" else {}
        with servers.running(name, command, settings) as contender:
            before, full = weigh(contender, sessions)
        each = (full - before) / sessions
        lines.append([name, f"{before / 1e6:.0f}", f"{full / 1e6:.0f}", f"{each:.0f}"])
    return markdown(["server", "MB before", f"MB with {sessions:,}", "bytes a session"], lines)


def main() -> None:
    """Weigh both."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n", 1)[0])
    parser.add_argument("--sessions", type=int, default=10_000)
    sessions = parser.parse_args().sessions
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    print(report(sessions))


if __name__ == "__main__":
    main()
