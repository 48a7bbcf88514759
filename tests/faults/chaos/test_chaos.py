"""Faults on real servers, and nothing promised is broken.

ZKD_CHAOS_ROUNDS (default 3) is how often each process is killed; ZKD_CHAOS_SEED the first seed.
`python -m tests.faults.chaos` runs the same scenarios longer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from tests.faults.chaos import points, stalls
from tests.faults.chaos.harness import (
    ANSWERED_MIN,
    ROUNDS,
    SEED,
    Bounds,
    Fault,
    Freeze,
    Kill,
    KillAll,
    KillSupervisor,
    assert_kept,
    scenario,
)
from tests.faults.chaos.load import Shape
from tests.harness import apache
from tests.harness.apache import Apache
from tests.harness.servers import Server


@contextmanager
def zkd(frontends: int = 2) -> Iterator[Server]:
    with closing(Server({"frontends": str(frontends)})) as server:
        yield server


@apache.control
@pytest.mark.needs("apache")
def test_apache_zookeeper_keeps_its_promises_over_kills() -> None:
    """The harness itself, tried on a server that is known to be right."""
    with closing(Apache()) as server:
        # A connection that comes while it starts may hang until the client gives it up.
        outcome = scenario(server, [KillAll()] * 2, bounds=Bounds(reconnect_s=12, answer_s=20))
    assert_kept(outcome, 2)


@pytest.mark.parametrize(
    "name",
    ["frontend 1", "peer", "storage", "admin"],
)
def test_death_of_one_process(name: str) -> None:
    with zkd() as server:
        assert_kept(scenario(server, [Kill(name)] * ROUNDS), ROUNDS)


def test_death_of_all_processes_at_once() -> None:
    with zkd() as server:
        assert_kept(scenario(server, [KillAll()] * ROUNDS), ROUNDS)


def test_death_of_the_supervisor_leaves_no_orphans() -> None:
    with zkd() as server:
        assert_kept(scenario(server, [KillSupervisor()] * ROUNDS), ROUNDS)


def test_death_with_one_front_end() -> None:
    faults: list[Fault] = [Kill("frontend 1"), Kill("peer"), Kill("storage"), KillAll()]
    with zkd(frontends=1) as server:
        assert_kept(scenario(server, faults), len(faults))


@pytest.mark.parametrize("name", ["", "storage", "peer"])
def test_no_session_expires_by_the_server_s_own_stall(name: str) -> None:
    """Stopped for longer than the session timeout: the time is given back. (That timeout is what
    this process itself may be held up for without any fault of the server's.)"""
    with zkd() as server:
        outcome = scenario(
            server,
            [Freeze(name, 8.0)],
            shape=Shape(timeout_ms=6000, pace_s=0.02),
            bounds=Bounds(reconnect_s=10.0),
        )
        assert_kept(outcome, 1)


@pytest.mark.suite("scale")
@pytest.mark.alone
def test_stopped_front_end_holds_up_nobody_else_and_is_not_stale() -> None:
    """Writes over the other one take as long as before. Something else on the machine may hold them
    up, but not three times, just when the front-end stands still."""
    with zkd() as server:

        async def whole(seed: int) -> stalls.FrontEndStall:
            await server.ready()
            return await stalls.front_end_stopped(server, seed=seed, seconds=4, timeout_ms=10_000)

        server.spawn()
        for seed in range(SEED, SEED + 3):
            stall = asyncio.run(whole(seed))
            assert_kept(stall.outcome, 1)
            assert stall.meanwhile.count > ANSWERED_MIN
            limit = max(2 * stall.before.p99, 0.05)  # a shared machine's p99 is not steadier
            if stall.meanwhile.p99 < limit:
                break
        else:
            pytest.fail(f"before {stall.before}, meanwhile {stall.meanwhile}")


@pytest.mark.suite("faults")
@pytest.mark.parametrize("point", points.names())
def test_death_at_a_fail_point(point: str) -> None:
    """Processes die in this window, under load, until the server is started afresh."""
    hit = 1 if point in points.ONCE_IN_A_LIFE else 2
    with closing(Server(points.SETTINGS)) as server:
        found = asyncio.run(points.kill_at(server, point, hit, seed=SEED, first_s=60))
    assert_kept(found.outcome, 1)
    assert found.deaths > 0
