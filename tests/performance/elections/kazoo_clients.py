"""The kazoo clients, as a program. crowd.py describes the commands and the report."""

from __future__ import annotations

import itertools
import json
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from kazoo.client import KazooClient, KazooState

from tests.harness.waiting import until

MOST_IN_FLIGHT = 100
WITHIN_S = 60.0
RETRY = {"max_tries": -1, "delay": 0.2, "backoff": 1}
writing = threading.Event()


class Client:
    def __init__(self, line: str, timeout_s: float) -> None:
        _, self.path, self.server, burst, self.watched, *_ = line.split()
        self.burst = int(burst)
        self.lock = threading.RLock()
        self.writes: list[tuple[int, float, float, int | str | None]] = []
        self.connected = False
        self.number = self.in_flight = self.connections_lost = 0
        self.seen = -1
        self.due = self.served = 0.0
        self.zk = KazooClient(self.server, timeout_s, connection_retry=RETRY)
        self.zk.add_listener(self.state_changed)
        self.zk.start(WITHIN_S)

    def state_changed(self, state: str) -> None:
        was, self.connected = self.connected, state == KazooState.CONNECTED
        self.connections_lost += was and not self.connected
        if self.connected:  # kazoo forgets its watches with the connection
            self.zk.handler.completion_queue.put(self.arm)
            self.zk.handler.completion_queue.put(self.write)

    def changed(self, event) -> None:
        if event.type == "CHANGED":
            self.arm()

    def arm(self) -> None:
        self.zk.exists_async(self.watched, self.changed).rawlink(self.read)

    def read(self, result) -> None:
        if result.successful():
            self.seen = result.value.version

    def write(self) -> None:
        with self.lock:
            if not writing.is_set() or self.in_flight >= (MOST_IN_FLIGHT if self.burst > 1 else 1):
                return
            self.due = self.due or time.monotonic()
            if not self.connected:
                return
            began, self.due = self.due, 0.0
            for number in range(self.number, self.number + self.burst):
                self.in_flight += 1
                if number % 2:
                    sent = self.zk.create_async(f"{self.path}/{number}-", bytes(100), sequence=True)
                else:
                    sent = self.zk.set_async(self.path, bytes(100))
                sent.rawlink(partial(self.answered, number, began))
            self.number += self.burst

    def answered(self, number: int, began: float, result) -> None:
        with self.lock:
            value = getattr(result.value, "version", result.value) if result.successful() else None
            self.writes.append((number, began, time.monotonic(), value))
            self.served = self.served if value is None else began
            self.in_flight -= 1

    def report(self) -> dict[str, object]:
        report = {
            "writes": self.writes,
            "connections_lost": self.connections_lost,
            "seen": self.seen,
        }
        self.writes, self.connections_lost, self.due = [], 0, 0.0
        return report


def pace(clients: list[Client], pause_s: float) -> None:
    for client in itertools.cycle(clients):
        client.write()
        time.sleep(pause_s / len(clients))


def wait_for(clients: list[Client], condition: Callable[[Client], bool]) -> None:
    def late() -> list[str]:
        return [f"{one.path} at {one.server}" for one in clients if not condition(one)]

    until(lambda: not late(), WITHIN_S, lambda: f"not served: {late()}")


def catch_up(clients: list[Client]) -> None:
    """Wait until the callbacks for everything committed have run, in both threads."""
    for sync in [one.zk.sync_async("/") for one in clients]:
        sync.get(timeout=WITHIN_S)
    for one in clients:
        for callbacks in (one.zk.handler.callback_queue, one.zk.handler.completion_queue):
            reached = threading.Event()
            callbacks.put(reached.set)
            assert reached.wait(WITHIN_S)


def obey(clients: list[Client], command: str, *servers: str) -> None:
    asked = time.monotonic()
    if command == "write":
        writing.set()
    elif command == "served":
        wait_for(clients, lambda one: one.served > asked or one.server not in servers)
    elif command == "rest":
        writing.clear()
        wait_for(clients, lambda one: not one.in_flight and one.connected and one.seen >= 0)
    else:
        catch_up(clients)  # the events
        catch_up(clients)  # the reads that they cause
        Path("report.json").write_text(json.dumps({one.path: one.report() for one in clients}))


def main() -> None:
    timeout_s, pause_s = map(float, sys.argv[1:])
    clients = [Client(line, timeout_s) for line in Path("clients.txt").read_text().splitlines()]
    threading.Thread(target=pace, args=(clients, pause_s), daemon=True).start()
    for line in sys.stdin:
        obey(clients, *line.split())
        print("ok", flush=True)


if __name__ == "__main__":
    main()
