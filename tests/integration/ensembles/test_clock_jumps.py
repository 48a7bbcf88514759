"""A wall clock that jumps harms nobody; what watchers miss in an election is timed."""

from __future__ import annotations

import asyncio
import struct
import time
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.authors import create, wait_until_stored
from tests.harness.preloads import DAY_S, Clocks
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees

HOUR_MS = 3_600_000
SESSION_MS = 60_000
"""Of clients that send nothing while the test does something else."""
LONG = {"maxSessionTimeout": str(SESSION_MS)}


def mtime_ms(client: wire.Client, path: str) -> int:
    err, body = client.call(wire.EXISTS, wire.watched(path))
    assert err == 0
    return int(struct.unpack_from(">qqqq", body)[3])


@pytest.mark.alone
@cases("ZZZ")
async def test_clocks_that_jump_by_a_day_end_no_session_no_leader_and_no_ttl_node(
    tmp_path: Path, kinds: str
) -> None:
    clocks = Clocks(tmp_path)
    settings = LONG | {"znode.container.checkIntervalMs": "500"}
    async with AsyncEnsemble(kinds, settings=settings, hosts=clocks) as members:
        await members.start_led_by(3)
        host, port = members.address(1)
        client = wire.Client(port, 20.0, host, timeout_ms=SESSION_MS)
        ttl = wire.create_ttl("/ttl", b"", wire.OPEN, 5, HOUR_MS)
        assert client.call(wire.CREATE_TTL, ttl)[0] == 0
        assert client.call(wire.CREATE, wire.create("/e", b"", wire.OPEN, 1))[0] == 0
        assert client.call(wire.CREATE, wire.create("/t", b"", wire.OPEN, 0))[0] == 0
        epoch = await members.zxid(3) >> 32
        async with clients(members) as load:
            for ahead, who in ((1, (3,)), (-1, (3,)), (-1, (1, 2)), (2, (1, 3))):
                load.note(f"the clocks of {who} go to {ahead:+} days")
                for sid in who:
                    clocks.set(sid, ahead * DAY_S)
                end = time.monotonic() + 30
                while True:  # until the leader's clock is seen to have jumped
                    assert client.call(wire.SET_DATA, wire.set_data("/t", b"", -1))[0] == 0
                    off_days = (mtime_ms(client, "/t") / 1000 - time.time()) / DAY_S
                    if 3 not in who or round(off_days) == ahead:
                        break
                    assert time.monotonic() < end, f"the clock is off by {off_days} days"
                    await asyncio.sleep(0.05)  # between two looks, not instead of one
                for _ in range(5):
                    await load.served()
                    assert client.call(wire.PING)[0] == 0
            await load.come_to_rest()
            await same_trees(members)
        for path in ("/e", "/ttl"):
            assert client.call(wire.EXISTS, wire.watched(path))[0] == 0
        client.close()
        assert (await members.leader(), await members.zxid(3) >> 32) == (3, epoch)


@cases("ZZZ")
async def test_the_history_continues_after_a_clock_is_set_back(tmp_path: Path, kinds: str) -> None:
    """Some builds of Python, such as conda-forge's, time a wait for a lock by the wall clock."""
    clocks = Clocks(tmp_path)
    async with AsyncEnsemble(kinds, hosts=clocks) as members:
        await members.start_led_by(3)
        with wire.Client(members.address(1)[1]) as client:
            for path, ahead_s in (("/before", 0), ("/after", -DAY_S)):
                clocks.set(2, ahead_s)
                create(client, path)
                authors = {path: ("127.0.0.1", "", 1)}
                with members.awake():
                    wait_until_stored(members.member_folder(2) / "data", authors)


@cases("ZZZ")
async def test_how_long_watchers_waited_for_an_event_over_an_election_is_counted(
    kinds: str,
) -> None:
    """An interruption that no session can outlive does not count, so these live long. A kept
    connection is no interruption either."""
    async with AsyncEnsemble(kinds, settings=LONG | {"election.wait": "0"}) as members:
        await members.start_led_by(3)
        host, port = members.address(1)
        client = wire.Client(port, 20.0, host)
        assert client.call(wire.CREATE, wire.create("/w", b"", wire.OPEN, 0))[0] == 0
        seen = await members.zxid(1)
        members.kill(3)
        assert client.wait_closed() == b""
        client.drop()
        await members.serving(1)
        client = wire.Client(port, 20.0, host)
        assert client.call(wire.SET_DATA, wire.set_data("/w", b"new", -1))[0] == 0
        watches = wire.set_watches(seen, (["/w"], [], []))
        assert client.call(wire.SET_WATCHES, watches)[0] == 0
        assert client.events == [(3, "/w")]
        client.close()
        told = await members.monitor(1)
        assert int(told["zk_zkd_watch_interruption_seconds_count"]) == 1
        assert 0 < float(told["zk_zkd_watch_interruption_seconds_sum"]) < 60
