"""Another member leads because its operator says so, or because the leader is stopped."""

from __future__ import annotations

import asyncio
import json
import statistics

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_facts, matches
from tests.harness.waiting import until
from tests.integration.ensembles.load import EnsembleLoad, clients
from tests.integration.ensembles.scenes import cases, move, moved, quickest, same_trees


async def stop_leader(members: AsyncEnsemble, load: EnsembleLoad, sid: int) -> bool:
    """Stop this leader and start it again; whether another one took over without an election. (It
    asks the others first, and gives them half a second.)"""
    load.note(f"stop the leader, {sid}")
    before = members.log_end(sid)
    await members.stop(sid)
    await load.served()
    took_over = "takes over" in members.log_from(sid, before)
    await members.start(sid)
    return took_over


@pytest.mark.alone
@cases("ZZZ")
async def test_the_leader_moves_within_a_second_for_writers_and_nothing_is_lost(kinds: str) -> None:
    """Whichever member is asked. A planned stop goes the same way."""
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        async with clients(members) as load:

            async def six_moves() -> float:
                gaps = []
                for to, asked in ((1, 3), (2, 3), (3, 3), (1, 1), (2, 1), (3, 2)):
                    await load.served()
                    load.note(f"{to} shall lead")
                    moving = asyncio.create_task(moved(members, to, asked=asked))
                    gaps.append(await load.served_during(moving))
                    done = await moving
                    told = f"{done.output}{done.exception}"
                    assert done.exit_code == 0, f"{told}\n{members.tails()}"
                    assert json.loads(done.output)["leader"] == to
                    assert await members.leader() == to
                print("writers waited (s):", [round(gap, 2) for gap in gaps])
                return statistics.median(gaps)

            assert await quickest(six_moves, 1.0) < 1.0
            for _ in range(3):
                if await stop_leader(members, load, await members.leader()):
                    break
            else:
                pytest.fail(f"nobody took over\n{members.tails()}")
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZA")
async def test_apaches_follower_finds_the_next_leader_and_is_none(kinds: str) -> None:
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(2)
        async with clients(members) as load:
            await load.served()
            done = await move(members, 3, asked=2)
            assert matches(done.exception, "move_refused", "server.3")
            assert_facts(done.exception.what, 3, "zkd")
            assert await members.leader() == 2
            load.note("1 shall lead")
            assert (await moved(members, 1, asked=2)).exit_code == 0
            await members.serving()
            await load.served()
            assert await members.leader() == 1
            await load.come_to_rest()
            await same_trees(members)


def test_the_leadership_returns_to_the_server_that_the_operator_prefers() -> None:
    preferred = {"leader.preferred": "2,1", "leader.preferred.after": "1s"}
    with Ensemble(**preferred) as members:
        until(lambda: members.leader() == 2)
        members.kill(2)
        until(lambda: members.leader() == 1)
        members.servers[2].start()
        until(lambda: members.leader() == 2)
