"""A member comes back by DIFF, by TRUNC, by SNAP, in both directions, under load.

Which way it was is read from the logs, so that a test cannot pass by another one. Ways are chosen
as Apache ZooKeeper's LearnerHandler does: a long committed log makes it a DIFF; a short one without
the transactions on disk a SNAP; transactions that only the old leader has logged a TRUNC. The same
keys say so to leaders of both kinds.
"""

from __future__ import annotations

import dataclasses

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.trees import furnish
from tests.integration.ensembles.load import SHAPE, clients
from tests.integration.ensembles.scenes import (
    BEHIND,
    DIFF,
    LONG,
    SHORT,
    SNAP,
    TRUNC,
    Rejoin,
    cases,
    go_ahead,
    log_alone,
    same_trees,
)

STAYING = dataclasses.replace(SHAPE, timeout_ms=30_000)
"""Clients whose sessions live on while nobody may connect: the end of one is a transaction."""


@cases("AAA", "ZAA", "AAZ", "ZAZ", "ZZZ")
async def test_a_member_that_was_killed_comes_back_by_diff(kinds: str) -> None:
    async with AsyncEnsemble(kinds, settings=LONG) as members:
        await members.start_led_by(3)
        furnish(members.address(1), "/furnished")
        async with clients(members) as load:
            load.note("kill 1")
            members.kill(1)
            await go_ahead(members, 3, 50)
            rejoin = Rejoin(members, 1)
            await members.start(1)
            assert rejoin.first == DIFF
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAA", "ZAA", "AAZ", "ZAZ", "ZZZ")
async def test_a_member_that_is_too_far_behind_comes_back_by_snap(kinds: str) -> None:
    async with AsyncEnsemble(kinds, settings=SHORT) as members:
        await members.start_led_by(3)
        furnish(members.address(1), "/furnished")
        async with clients(members) as load:
            load.note("kill 1")
            members.kill(1)
            await go_ahead(members, 3, BEHIND)
            rejoin = Rejoin(members, 1)
            await members.start(1)
            assert rejoin.first == SNAP
            await load.served()
            load.note("kill 1 again, lose its disk")
            members.kill(1)
            await load.served()
            rejoin = Rejoin(members, 1)
            await members.replace(1, kinds[0])
            assert rejoin.first == SNAP
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAA", "AAZ", "ZZA", "AZZ", "ZZZ")
async def test_an_old_leader_drops_by_trunc_what_it_alone_has_logged(kinds: str) -> None:
    """Its followers die, and what clients still sent it is in its log, acknowledged to nobody.

    The others elect one of them, and it must lose that. They may have no transaction of the new
    epoch by then (with one, Apache ZooKeeper sends a SNAP: a TRUNC never crosses an epoch).
    """
    settings = LONG | {"maxSessionTimeout": "30000"}
    async with AsyncEnsemble(kinds, settings=settings) as members:
        await members.start_led_by(3)
        furnish(members.address(1), "/furnished")
        async with clients(members, shape=STAYING) as load:
            await load.served()
            load.note("freeze 1 and 2, kill them, then 3")
            load.stay_away()
            await log_alone(members, 3)
            await members.mode_is(3, "")
            members.kill(3)
            await members.start(1, 2)
            rejoin = Rejoin(members, 3)
            await members.start(3)
            assert rejoin.first == TRUNC
            load.come_back()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZZ", "ZZA")
async def test_an_old_leader_of_zkd_needs_no_snapshot_after_writes_of_a_later_epoch(
    kinds: str,
) -> None:
    """One of Apache ZooKeeper gets a snapshot, as it would from a leader of its own kind."""
    async with AsyncEnsemble(kinds, settings=LONG) as members:
        await members.start_led_by(3)
        furnish(members.address(1), "/furnished")
        await log_alone(members, 3)
        members.kill(3)
        await members.start(1, 2)
        await go_ahead(members, await members.leader(1, 2), 20)
        rejoin = Rejoin(members, 3)
        await members.start(3)
        assert rejoin.first == (TRUNC if kinds == "ZZZ" else SNAP)
        await same_trees(members)
