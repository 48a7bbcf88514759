"""How long a quiet client waits beside one that floods.

The quiet client sends a getData or a setData every few milliseconds and waits for each reply. The
flooding client, a process of its own, sends without waiting: reads, writes, or multis of 500
writes. It floods a subtree without limits, then the subtree of a tenant with a rate. Both clients
use the same front-end unless --frontends says otherwise. Prints a markdown table.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import random
import threading
import time
from collections.abc import Iterator
from multiprocessing.sharedctypes import Synchronized

from tests.harness import wire
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.runner import CannotRun, CommandLine, markdown, run_program

DATA = bytes(100)
MULTI_OPERATIONS = 500
PAUSE_S = 0.002
"""The quiet client's mean pause between a reply and its next request."""
WARMUP_S = 1.5
"""Longer than the burst that a tenant has saved up."""
FLOODS = ("reads", "writes", "multis")


def _request(kind: str, path: str) -> tuple[int, bytes, int]:
    """Opcode and body of a flood's request, and how many operations it has."""
    write = wire.set_data(path, DATA, -1)
    if kind == "reads":
        return wire.GET_DATA, wire.watched(path), 1
    if kind == "writes":
        return wire.SET_DATA, write, 1
    return wire.MULTI, wire.multi([(wire.SET_DATA, write)] * MULTI_OPERATIONS), MULTI_OPERATIONS


def _flood(port: int, kind: str, path: str, done: Synchronized[float]) -> None:
    """Send one request again and again until the process is ended; `done` counts operations."""
    op, body, operations = _request(kind, path)
    client = wire.Client(port, timeout_s=600)
    reply_bytes = 20 + len(client.ask(op, body).data)
    frame = wire.frame(wire.request(1, op, body))
    many = frame * max(1, (64 << 10) // len(frame))

    def send() -> None:
        while True:
            client.socket.sendall(many)

    threading.Thread(target=send, daemon=True).start()
    room = bytearray(1 << 20)
    while size := client.socket.recv_into(room):
        done.value += size / reply_bytes * operations


@contextlib.contextmanager
def flooding(port: int, kind: str, path: str) -> Iterator[Synchronized[float]]:
    """A flood in full swing; yields the number of its operations that have been answered."""
    done = multiprocessing.Value("d", 0.0, lock=False)
    process = multiprocessing.Process(target=_flood, args=(port, kind, path, done))
    process.start()
    try:
        until(lambda: done.value)
        time.sleep(WARMUP_S)
        yield done
        if not process.is_alive():
            raise CannotRun(f"the server has closed the flood of {kind}")
    finally:
        process.kill()
        process.join()


def latencies(client: wire.Client, seconds: float) -> list[str]:
    """Median and p99 in ms of the quiet client's reads, then of its writes."""
    chance = random.Random(1)
    requests = [_request(kind, "/quiet")[:2] for kind in ("reads", "writes")]
    taken: list[list[float]] = [[], []]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for (op, body), times in zip(requests, taken, strict=True):
            time.sleep(chance.uniform(0, 2 * PAUSE_S))
            began = time.perf_counter()
            client.ask(op, body)
            times.append((time.perf_counter() - began) * 1000)
    return [f"{sorted(ms)[int(len(ms) * part)]:.2f}" for ms in taken for part in (0.5, 0.99)]


def measure(port: int, seconds: float, rate: int) -> Iterator[list[str]]:
    """The rows of the table."""
    with wire.Client(port) as quiet:
        for path in ("/quiet", "/free", "/limited"):
            quiet.ask(wire.CREATE, wire.create(path, DATA, wire.OPEN, 0))
        yield ["none", "", *latencies(quiet, seconds)]
        for path, limit in (("/limited", f"tenant with {rate:,} a second"), ("/free", "no limit")):
            for kind in FLOODS:
                with flooding(port, kind, path) as done:
                    before, began = done.value, time.monotonic()
                    figures = latencies(quiet, seconds)
                    achieved = (done.value - before) / (time.monotonic() - began)
                yield [f"{kind}, {limit}", f"{achieved:,.0f}", *figures]


def main(command: CommandLine) -> bool:
    command.option("--seconds", 10.0, "for each row")
    command.option("--rate", 1000, "the tenant's requests a second")
    command.option("--frontends", 1, "zkd's front-ends")
    options = command.parse_args()
    settings = {
        "frontends": str(options.frontends),
        "tenant.limited.paths": "/limited",
        "tenant.limited.requests": str(options.rate),
    }
    head = ["flood", "its operations/s", "read p50 ms", "read p99", "write p50", "write p99"]
    with Server(settings) as server:
        print(markdown(head, measure(server.port, options.seconds, options.rate)))
    return True


if __name__ == "__main__":
    run_program(main)
