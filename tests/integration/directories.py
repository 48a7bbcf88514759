"""Filling, reading and emptying one very large directory, and what that does to others.

Requests are raw frames, many in one multi and several multis outstanding.
The witness is a process of its own, so that what the test computes does not delay it: it gets and
sets a small znode in turn and prints when and how long each took. Run as a module it is the
witness: `python -m tests.integration.directories PORT PATH`, until its standard input ends.
"""

from __future__ import annotations

import json
import select
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Self

from tests.harness import wire
from tests.harness.process_tree import pss_bytes
from tests.harness.wire import Client

GET_PAGE = 0x7A6B0001
IN_FLIGHT = 4
BATCH = 500
SAMPLE_S = 0.1
PAUSE_S = 0.002
"""Between two requests of the witness."""


def ask_all(client: Client, bodies: Iterable[bytes]) -> None:
    """Multis, IN_FLIGHT at a time; none may fail."""
    waiting: deque[int] = deque()

    def expect() -> None:
        answer = client.next()
        assert (answer.xid, answer.err) == (waiting.popleft(), 0)

    for body in bodies:
        waiting.append(client.begin(wire.MULTI, body))
        if len(waiting) >= IN_FLIGHT:
            expect()
    while waiting:
        expect()


def names(count: int) -> list[str]:
    """Names in an order that is not that of their bytes."""
    return [f"{(i * 7919) % count:07d}-child" for i in range(count)]


def _multis(op: int, requests: Iterable[bytes]) -> Iterator[bytes]:
    rest = iter(requests)
    while batch := list(islice(rest, BATCH)):
        yield wire.multi((op, request) for request in batch)


def create_all(client: Client, parent: str, children: Iterable[str]) -> None:
    paths = (wire.create(f"{parent}/{name}", b"", wire.OPEN, 0) for name in children)
    ask_all(client, _multis(wire.CREATE, paths))


def delete_all(client: Client, parent: str, children: Iterable[str]) -> None:
    paths = (wire.versioned(f"{parent}/{name}", -1) for name in children)
    ask_all(client, _multis(wire.DELETE, paths))


def change_all(client: Client, changes: Iterable[bytes]) -> None:
    """Bodies of setData."""
    ask_all(client, _multis(wire.SET_DATA, changes))


def page(client: Client, path: str, after: str, limit: int) -> tuple[list[str], bool]:
    body = client.ask(GET_PAGE, wire.text(path) + wire.text(after) + struct.pack(">i", limit))
    found = body.strings()
    more = body.data[body.at] != 0
    return found, more


# -- the witness -------------------------------------------------------------------------------


def _witness(port: int, path: str) -> None:
    with Client(port, 60) as client:
        client.ask(wire.CREATE, wire.create(path, b"x" * 100, wire.OPEN, 0))
        read, write = wire.watched(path), wire.set_data(path, b"y" * 100, -1)
        poller = select.poll()
        poller.register(sys.stdin, select.POLLIN | select.POLLHUP)
        print("ready", flush=True)
        found = []
        while not poller.poll(0):
            for op, body in ((wire.GET_DATA, read), (wire.SET_DATA, write)):
                began = time.monotonic()
                client.ask(op, body)
                found.append((began, time.monotonic() - began))
            time.sleep(PAUSE_S)
        print(json.dumps(found))


class Witness:
    """What the witness process has seen, once `stop` has been called."""

    def __init__(self, port: int, path: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.integration.directories", str(port), path],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=Path(__file__).resolve().parents[2],
        )
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"
        self.found: list[tuple[float, float]] = []

    def stop(self) -> None:
        out, _ = self._process.communicate("stop\n", timeout=60)
        assert self._process.returncode == 0
        self.found = [(began, took) for began, took in json.loads(out)]

    def close(self) -> None:
        """End the process, however it is."""
        self._process.kill()
        self._process.communicate()

    def worst(self, span: tuple[float, float], share: float) -> float:
        """The latency, in seconds, that this share of the requests which were under way in the span
        stay below; 0 if the span lies between two of them."""
        took = sorted(t for began, t in self.found if began <= span[1] and began + t >= span[0])
        return took[min(len(took) - 1, int(len(took) * share))] if took else 0.0


# -- memory ------------------------------------------------------------------------------------


class Memory:
    """The peak of the PSS of some processes while the context lasts."""

    def __init__(self, pids: dict[str, int]) -> None:
        self.pids = pids
        self.peaks: dict[str, int] = {}
        self.peak = 0
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def _watch(self) -> None:
        while not self._over.wait(SAMPLE_S):
            self.sample()

    def sample(self) -> int:
        """The sum at this moment."""
        now = {name: pss_bytes([pid]) for name, pid in self.pids.items()}
        for name, size in now.items():
            self.peaks[name] = max(size, self.peaks.get(name, 0))
        total = sum(now.values())
        self.peak = max(self.peak, total)
        return total

    @contextmanager
    def watched(self) -> Iterator[Self]:
        self._thread.start()
        try:
            yield self
        finally:
            self._over.set()
            self._thread.join()


if __name__ == "__main__":
    _witness(int(sys.argv[1]), sys.argv[2])
