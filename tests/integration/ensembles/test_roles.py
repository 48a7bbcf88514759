"""zkd in every role beside Apache ZooKeeper: under load each member is restarted and killed.

The greatest id leads at the start; so "AAZ" is zkd leading two Apache followers. A letter in lower
case is an observer.
"""

from __future__ import annotations

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.trees import CONFIG, furnish, tree_of
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees

MIXED = ("AAAz", "ZAA", "AAZ", "ZZA", "AZZ", "ZZZ", "ZZZa")


@cases("AAA", "AAAa", *MIXED)
async def test_restarts_and_kills_of_every_member_lose_nothing(kinds: str) -> None:
    observers = [sid for sid, kind in enumerate(kinds, 1) if kind.islower()]
    leader = max(sid for sid, kind in enumerate(kinds, 1) if kind.isupper())
    async with AsyncEnsemble(kinds.upper(), observers=observers) as members:
        await members.start_led_by(leader)
        for sid in observers:
            await members.mode_is(sid, "observer")
        furnish(members.address(1), "/furnished")
        async with clients(members) as load:
            for sid in members.places:
                load.note(f"restart {sid}")
                await members.stop(sid)
                await load.served()
                await members.start(sid)
                await members.caught_up()
                await load.served()
                load.note(f"kill {sid}")
                members.kill(sid)
                await load.served()
                await members.start(sid)
                await members.caught_up()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAA", "AAZ", "ZZA", "ZZZ")
async def test_a_stopped_leader_that_goes_on_has_lost_its_place_and_catches_up(kinds: str) -> None:
    """SIGSTOP until it is given up: the others elect another, which it must then follow."""
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        async with clients(members) as load:
            await load.served()
            load.note("stop the leader")
            members.freeze(3)
            assert await members.leader(1, 2) in (1, 2)
            await load.served()
            load.note("continue")
            members.thaw(3)
            await members.mode_is(3, "follower")
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAA", "ZAA", "AAZ", "ZZZ")
async def test_the_longer_history_leads_whatever_the_ids_are(kinds: str) -> None:
    """Member 3 was away; when only it and 1 are there, 1 leads, and 3 gets what it missed."""
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        async with clients(members) as load:
            load.note("kill 3, then all")
            members.kill(3)
            await load.served()
            load.stay_away()
            members.kill(1, 2)
            await members.start(1, 3)
            assert await members.leader() == 1
            load.come_back()
            await load.served()
            await members.start(2)
            await members.caught_up()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAAa", "AAAz", "AAZa", "ZZZa", "ZZZz")
async def test_an_observer_is_in_no_quorum(kinds: str) -> None:
    """One voter of three and the observer serve nobody; with a second voter they do again."""
    async with AsyncEnsemble(kinds.upper(), observers=[4]) as members:
        await members.start_led_by(3)
        async with clients(members) as load:
            await load.served()
            load.note("kill 1 and 2")
            members.kill(1, 2)
            await members.mode_is(3, "")
            await members.mode_is(4, "")
            await members.start(1)
            await members.mode_is(4, "observer")
            await load.served()
            await members.start(2)
            await members.caught_up()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)


@cases("AAA", "AAZ", "ZAA", "ZZZ")
async def test_every_member_shows_the_configuration_and_how_far_it_is(kinds: str) -> None:
    """/zookeeper/config and the zxid of `srvr`, which tools and operators look at."""
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        furnish(members.address(1), "/furnished")
        await members.caught_up()
        trees = [await tree_of(members.address(sid)) for sid in members.places]
        shown = [tree[CONFIG].data or b"" for tree in trees]
        lines = [f"server.{sid}={place.line}" for sid, place in members.places.items()]
        assert [text.decode().split("\n") for text in shown] == [[*lines, "version=0"]] * 3
        assert await members.at_rest() > 1 << 32
