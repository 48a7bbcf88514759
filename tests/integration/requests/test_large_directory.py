"""One directory with very many children: filled, listed, paged, counted and emptied, while others
are answered and all processes together stay within the memory that is set.

50,000 children in the suite, where only the order of answers tells that nobody waits for a listing;
a million by the suite `scale`, where a witness measures how long it waits.
"""

from __future__ import annotations

import select
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pytest

from tests.harness import wire
from tests.harness.process_tree import still
from tests.integration.directories import (
    Memory,
    Witness,
    create_all,
    delete_all,
    names,
    page,
)
from zkd import testing
from zkd.testing.throwaway import Server

MIB = 1 << 20
CACHE = 64 * MIB
BESIDES = 48 * MIB
"""Page caches of SQLite, batches on their way, what Python's allocator keeps: for all processes."""
NAME_BYTES = 17
"""Of one name in a listing; a listing is in memory three times: names, reply, the socket's."""
PAGE = 10_000
COUNT = wire.GET_ALL_CHILDREN_NUMBER
ATTEMPTS = 20
NO_LISTINGS = {"maxGetChildrenResponseCacheSize": "0"}
"""Makes every attempt build the listing."""
DIRECTORY = "/directory"


@dataclass
class Run:
    """A server with a directory, a client, and the times at which things were done."""

    server: Server
    client: wire.Client
    memory: Memory
    spans: dict[str, tuple[float, float]] = field(default_factory=dict)

    def timed[T](self, name: str, what: Callable[[], T]) -> T:
        began = time.monotonic()
        found = what()
        self.spans[name] = (began, time.monotonic())
        return found


@pytest.fixture
def run(request: pytest.FixtureRequest) -> Iterator[Run]:
    settings = {"cache.bytes": str(CACHE), "tickTime": "5000", **getattr(request, "param", {})}
    with testing.server(settings) as server:
        memory = Memory(server.pids())
        with memory.watched(), wire.Client(server.port, 60) as client:
            client.ask(wire.CREATE, wire.create(DIRECTORY, b"", wire.OPEN, 0))
            yield Run(server, client, memory)


def listing(client: wire.Client) -> list[str]:
    return client.ask(wire.GET_CHILDREN, wire.text(DIRECTORY) + b"\0").strings()


def pages(client: wire.Client) -> list[str]:
    found: list[str] = []
    more = True
    while more:
        some, more = page(client, DIRECTORY, found[-1] if found else "", PAGE)
        assert len(some) == PAGE or not more
        found += some
    return found


def ask_behind_a_listing(client: wire.Client, count: int) -> None:
    """Requests sent before the listing's reply is there are answered after it, in order."""
    path = wire.text(DIRECTORY) + b"\0"
    first = client.xid + 1
    client.begin(wire.GET_CHILDREN, path)
    client.begin(wire.SET_DATA, wire.set_data(DIRECTORY, b"changed", -1))
    client.begin(wire.GET_DATA, path)
    client.begin(wire.GET_CHILDREN, path)
    client.begin(wire.SET_DATA, wire.set_data(DIRECTORY, b"changed again", -1))
    replies = [client.next() for _ in range(5)]
    assert [(reply.xid, reply.err) for reply in replies] == [(first + i, 0) for i in range(5)]
    for listed in (replies[0], replies[3]):
        assert wire.Body(listed.body).int_() == count
    assert wire.Body(replies[2].body).string() == "changed"


def fill_read_and_empty(run: Run, count: int) -> None:
    client, memory = run.client, run.memory
    base = memory.sample()
    children = names(count)
    run.timed("create", lambda: create_all(client, DIRECTORY, children))
    one_more = wire.create(f"{DIRECTORY}/one-more", b"", wire.OPEN, 0)
    run.timed("one more", lambda: client.ask(wire.CREATE, one_more))
    children.append("one-more")
    wanted = sorted(children)
    for _ in range(3):
        found = run.timed("list", lambda: listing(client))
        assert sorted(found) == wanted
    run.timed("pipelined", lambda: ask_behind_a_listing(client, len(wanted)))
    assert run.timed("page", lambda: pages(client)) == wanted
    counted = run.timed("count", lambda: client.ask(COUNT, wire.text(DIRECTORY)).int_())
    assert counted == len(wanted)
    run.timed("delete", lambda: delete_all(client, DIRECTORY, children))
    assert listing(client) == []
    memory.sample()
    limit = base + CACHE + BESIDES + 3 * NAME_BYTES * count
    assert memory.peak < limit, {name: size // MIB for name, size in memory.peaks.items()}


def is_overtaken(run: Run, op: int, body: bytes) -> bool:
    """Is a get answered before this request, which was sent before it?

    Both are there when the front-end looks. An answer that both have by the time this process looks
    tells nothing, so there are several attempts; if the get had to wait, none would do.
    """
    with wire.Client(run.server.port, 60) as other:
        for _ in range(ATTEMPTS):
            with still(run.server, "frontend 1"):
                run.client.begin(op, body)
                other.begin(wire.GET_DATA, wire.watched("/"))
            assert other.next().err == 0
            answered, _, _ = select.select([run.client.socket], [], [], 0)
            assert run.client.next().err == 0
            if not answered:
                return True
    return False


def test_fifty_thousand_children(run: Run) -> None:
    fill_read_and_empty(run, 50_000)


@pytest.mark.parametrize(
    ("op", "rest"),
    [(wire.GET_CHILDREN, b"\0"), (COUNT, b"")],
    ids=["listing", "count"],
)
@pytest.mark.parametrize("run", [NO_LISTINGS], indirect=True, ids=["uncached"])
def test_others_are_answered_during_a_long_read(run: Run, op: int, rest: bytes) -> None:
    create_all(run.client, DIRECTORY, names(50_000))
    assert is_overtaken(run, op, wire.text(DIRECTORY) + rest)


@pytest.mark.suite("scale")
def test_a_million_children(run: Run) -> None:
    witness = Witness(run.server.port, "/witness")
    try:
        run.timed("quiet", lambda: time.sleep(1.0))  # what the witness sees when nothing happens
        fill_read_and_empty(run, 1_000_000)
        witness.stop()
    finally:
        witness.close()
    took = {name: end - began for name, (began, end) in run.spans.items()}
    for name, seconds in took.items():
        print(
            f"{name}: {seconds:.2f} s, witness p99 {witness.worst(run.spans[name], 0.99):.4f} s"
            if name != "one more"
            else f"one more: {seconds * 1000:.1f} ms"
        )
    assert took["one more"] < 1.0
    assert took["count"] < 5.0
    quiet_s = witness.worst(run.spans["quiet"], 0.99)
    for name in ("list", "pipelined", "page", "count"):
        assert witness.worst(run.spans[name], 0.99) - quiet_s < 0.05, name
