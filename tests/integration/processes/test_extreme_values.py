"""Every numeric key at once at an extreme value: the servers serve, and log no error.

The keys come from the table, so a new key whose value reaches a system call is found here.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import closing

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.harness.words import complete, role
from zkd.base.errors import OperatorError
from zkd.config import keys, load

INT_MAX, LONG_MAX = 2**31 - 1, 2**63 - 1
NUMERIC = ("number", "real number", "duration (", "size (")
NOT_LARGE = {
    "flushDelay",  # a write waits for it
    "fastleader.minNotificationInterval",  # an election may wait for it
    "reserve.bytes",  # it is taken from the disk
    "tickTime",  # it has a test of its own
}
NOT_SMALL = {"minSessionTimeout"}  # it also limits how long the peer may be silent
ANY_TIMEOUT = {"minSessionTimeout": "0", "maxSessionTimeout": str(INT_MAX)}
ERRNO = re.compile(r"Errno 22|Invalid argument|OverflowError|timeout is too large|Traceback")


def extreme(number: int) -> dict[str, str]:
    """The keys that accept the number, with the number."""
    found = {}
    for key in (key for key in keys.TABLE if key.attribute):
        is_refused = key.minimum is not None and number < key.minimum and key.below is None
        is_numeric = key.kind.name.startswith(NUMERIC) and not key.is_pattern
        if is_numeric and not is_refused and not key.name.endswith("Port"):
            try:
                load(None, ANY_TIMEOUT | {key.name: str(number)})
            except OperatorError:
                continue
            found[key.name] = str(number)
    left_out = NOT_LARGE if number > 0 else NOT_SMALL
    return {name: text for name, text in found.items() if name not in left_out}


def use(server: Server, path: str) -> None:
    with wire.Client(server.port, 30.0, timeout_ms=INT_MAX) as client:
        assert client.call(wire.CREATE, wire.create(path, b"x", wire.OPEN, wire.EPHEMERAL))[0] == 0
        assert client.call(wire.GET_DATA, wire.watched(path, 1))[0] == 0
        for word in ("mntr", "conf", "cons", "dump"):
            assert complete(server.port, word)


def faults(server: Server) -> list[str]:
    return server.complaints() + list(filter(ERRNO.search, server.log.read_text().splitlines()))


@pytest.mark.parametrize("number", [10**30, -INT_MAX - 1, INT_MAX, 0])
def test_a_standalone_server_serves(number: int) -> None:
    settings = extreme(number)
    assert len(settings) > 40
    with Server(settings | {"frontends": "1"}) as server:
        use(server, "/a")
        server.stop()
        assert faults(server) == []


@pytest.mark.parametrize(
    "number",
    [
        INT_MAX,
        10**30,
        -INT_MAX - 1,
        0,
    ],
)
async def test_three_members_serve(number: int) -> None:
    async with AsyncEnsemble("ZZZ", settings=extreme(number) | {"frontends": "1"}) as members:
        await members.start(1, 2)
        await asyncio.to_thread(use, members.servers[1], "/a")
        await members.start(3)
        await asyncio.to_thread(use, members.servers[3], "/b")
        assert [faults(server) for server in members.servers.values()] == [[], [], []]


def test_a_huge_tick_and_flush_delay_leave_the_server_serving() -> None:
    settings = {"tickTime": str(INT_MAX), "flushDelay": str(LONG_MAX), "maxBatchSize": "1"}
    with Server(settings | {"frontends": "1"}) as server:
        use(server, "/a")
        assert faults(server) == []


def test_port_0_is_one_free_port_for_all_front_ends() -> None:
    with closing(Server({"clientPort": "0", "frontends": "2"})) as server:
        server.spawn()
        ready = until(lambda: re.search(r"server\.ready .*\bport=(\d+)", server.tail(10**6)))
        assert role(int(ready[1])) == "standalone"
