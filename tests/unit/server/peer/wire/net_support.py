"""What the tests of the ports between servers share: event loops, waiting, links."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import psutil
import uvloop

from tests.harness.servers import free_port
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, encode
from zkd.config import Config
from zkd.server.peer.wire import snapshots
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect
from zkd.server.peer.wire.snapshots import MODULE
from zkd.storage.engine import Engine
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import open_tree
from zkd.storage.txnlog.replay import replayer
from zkd.tree.settings import TreeSettings

LOOPS: dict[str, Callable[[], asyncio.AbstractEventLoop]] = {
    "asyncio": asyncio.new_event_loop,
    "uvloop": uvloop.new_event_loop,
}
WITHIN_S = 10.0


LOCAL = "127.0.0.1"
FIRST = encode(Kind.FOLLOWER_INFO, 0, LearnerInfo(1).encode())
OnLoop = Callable[[Coroutine[Any, Any, Any]], Any]

REQUIRED = {"quorum.auth.learnerRequireSasl": "true", "quorum.auth.serverRequireSasl": "true"}
MakeConfig = Callable[..., Config]


def run[T](kind: str, work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a loop of its own; errors that nobody awaited fail the test too."""
    failures: list[dict[str, Any]] = []

    async def watched() -> T:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: failures.append(context))
        result = await work
        await _exits_reported()
        return result

    with asyncio.Runner(loop_factory=LOOPS[kind]) as runner:
        found = runner.run(watched())
    assert not failures, failures
    return found


async def _exits_reported() -> None:
    """Wait until the loop has learned that its child processes have exited.

    A task of snapshots.py waits for each exit, which a thread of asyncio reports. If the loop
    closes first, the child's transport warns when it is collected, and so fails a later test.
    """
    await until(lambda: snapshots.__file__ not in repr(asyncio.all_tasks()))
    await until(lambda: not any("waitpid-" in thread.name for thread in threading.enumerate()))
    for _ in range(3):  # the report passes through this many callbacks
        await asyncio.sleep(0)


async def until(condition: Callable[[], object], within_s: float = WITHIN_S) -> None:
    """Wait for a condition, looking again and again."""
    end = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < end, "it did not happen in time"
        await asyncio.sleep(0.002)


def has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


class Events:
    def __init__(self) -> None:
        self.learners: list[Link] = []
        self.packets: list[Packet] = []
        self.batches = 0
        self.closed: list[str] = []

    def on_learner(self, link: Link) -> None:
        self.learners.append(link)

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.packets += packets
        self.batches += 1

    def on_closed(self, link: Link, reason: str) -> None:
        self.closed.append(reason)


class Pair:
    """A listener and a learner that is connected to it."""

    def __init__(self, server: LinkSettings | None = None, client: LinkSettings | None = None):
        self.server, self.client = server or LinkSettings(), client or LinkSettings()
        self.at_leader, self.at_learner = Events(), Events()

    async def __aenter__(self) -> Pair:
        loop = asyncio.get_running_loop()
        self.listener = LearnerListener(loop, self.server, self.at_leader)
        await self.listener.start([(LOCAL, free_port())])
        addresses = self.listener.listening
        self.learner = await connect(loop, addresses, self.client, self.at_learner, within_s=5)
        self.learner.send(FIRST)
        await until(lambda: self.at_leader.packets)
        (self.leader,) = self.at_leader.learners
        return self

    async def __aexit__(self, *_: object) -> None:
        self.learner.abort("the test is over")
        await self.listener.close("the test is over")
        await until(lambda: self.at_learner.closed)


TREE = TreeSettings(extended_types_enabled=True)
SETTINGS = StorageSettings(tree=TREE, reserve_bytes=0, log_wal_bytes=65536)
ZXID = 3 << 32 | 9
AFTER = encode(Kind.NEW_LEADER, 4 << 32, b"version=0")


def engine_of(folder: Path) -> Engine:
    return Engine(folder, folder, SETTINGS, effects_of=replayer(SETTINGS))


def contents(folder: Path) -> tuple[Any, ...]:
    reader = open_tree(folder, folder, cache_bytes=1 << 20)
    try:
        return reader.zxid, reader.digest, list(reader.nodes()), reader.sessions()
    finally:
        reader.close()


def children() -> list[str]:
    """Snapshot children of this process that run still (servers of other tests are not meant)."""
    found = []
    for child in psutil.Process().children():
        with contextlib.suppress(psutil.Error, OSError):
            if MODULE in (command := " ".join(child.cmdline())):
                found.append(command)
    return found
