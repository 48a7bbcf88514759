"""`zkd top` finds a client that sends few requests and causes much load, among 200 busy ones."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from tests.harness import wire
from tests.integration.conftest import RunZkd
from zkd import testing

pytestmark = pytest.mark.suite("scale")

WITHIN_S = 15
Connect = Callable[[], wire.Client]
Step = Callable[[], object]


def create(path: str, flags: int = 0) -> tuple[int, bytes]:
    return wire.CREATE, wire.create(path, b"", wire.OPEN, flags)


def lists_children(client: wire.Client, _: Connect) -> Step:
    for _batch in range(100):
        client.ask(wire.MULTI, wire.multi([create("/costly/n-", wire.SEQUENTIAL)] * 1000))
    return lambda: client.ask(wire.GET_CHILDREN, wire.watched("/costly"))


def writes_in_multis(client: wire.Client, _: Connect) -> Step:
    first = wire.SET_DATA, wire.set_data("/", b"", -1)
    multi = wire.multi([first, *[create("/costly/n-", wire.SEQUENTIAL)] * 1000])
    return lambda: client.ask(wire.MULTI, multi)


def wakes_watches(client: wire.Client, connect: Connect) -> Step:
    """Ten writes wake 500 watches each."""
    paths = [client.ask(*create("/costly/n-", wire.SEQUENTIAL)).string() for _ in range(10)]
    for _ in range(500):
        watcher = connect()
        for path in paths:
            watcher.ask(wire.ADD_WATCH, wire.text(path) + wire.int_(0))
    return lambda: [client.ask(wire.SET_DATA, wire.set_data(path, b"", -1)) for path in paths]


def busy_clients(connect: Connect) -> Step:
    """In one step, each of 200 clients reads its own znode 29 times, and writes it once."""
    clients = {f"/own-{number}": connect() for number in range(200)}
    for path, client in clients.items():
        client.ask(*create(path))

    def step() -> None:
        for path, client in clients.items():
            read = wire.request(1, wire.GET_DATA, wire.watched(path))
            client.send(*[read] * 29, wire.request(1, wire.SET_DATA, wire.set_data(path, b"x", -1)))
        assert not any(client.next().err for client in clients.values() for _ in range(30))

    return step


@contextmanager
def every_second(step: Step) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(1 - time.monotonic() % 1):
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            running.result()


@pytest.mark.parametrize("prepare", [lists_children, writes_in_multis, wakes_watches])
def test_the_first_line_names_the_costly_client(
    run_zkd: RunZkd, prepare: Callable[[wire.Client, Connect], Step]
) -> None:
    settings = {"maxClientCnxns": 0, "minSessionTimeout": 300_000, "maxSessionTimeout": 300_000}
    with testing.server(settings, frontends=2) as server, ExitStack() as stack:

        def connect() -> wire.Client:
            return stack.enter_context(wire.Client(server.port, 60))

        def wait_for(is_wanted: Callable[[str, str], bool], within_s: float) -> float:
            """Wait for a screen with the wanted first session and first path."""
            began = time.monotonic()
            while True:
                screen = run_zkd("top", server.hosts, "--once")[1]
                assert time.monotonic() - began < within_s, screen
                names = [line.partition(" ")[0] for line in screen.splitlines()]
                session = next((name for name in names if name.startswith("0x")), "")
                if is_wanted(session, next((name for name in names if name[:1] == "/"), "")):
                    return time.monotonic() - began

        client = connect()
        client.ask(*create("/costly"))
        costly, step = hex(client.session.session), prepare(client, connect)
        stack.enter_context(every_second(busy_clients(connect)))
        wait_for(lambda session, path: session != costly and path.startswith("/own-"), 60)
        stack.enter_context(every_second(step))
        took_s = wait_for(lambda *first: first == (costly, "/costly"), WITHIN_S)
    print(f"{prepare.__name__}: found after {took_s:.1f} s")
