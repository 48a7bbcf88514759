"""What tests of ensembles share: cases by kinds of members, equal trees, how a member came back.

A case is a string of kinds ("AAZ": Apache ZooKeeper as 1 and 2, zkd as 3). Cases without zkd show
that a test asks what Apache ZooKeeper itself does.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

import pytest
from click.testing import CliRunner, Result

from tests.harness import apache, wire
from tests.harness.async_ensemble import SERVES_WITHIN_S, AsyncEnsemble
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.trees import Tree, differences, tree_of
from tests.harness.waiting import until_async
from tests.harness.wire import ServerSilent
from zkd.cli.leader import leader

DIFF, TRUNC, SNAP = "DIFF", "TRUNC", "SNAP"
WITHIN_S = 30.0
# What a learner logs.
_OF_APACHE = re.compile(r"(Getting a diff|Truncating log|Getting a snapshot)\b")
_OF_ZKD = re.compile(r"member\.synchronising by=(DIFF|TRUNC|SNAP)\b")
_WAYS = {"Getting a diff": DIFF, "Truncating log": TRUNC, "Getting a snapshot": SNAP}


def cases(*kinds: str) -> pytest.MarkDecorator:
    """Parametrize a test by `kinds`. Cases without zkd run only with BESIDE_APACHE=1."""
    parameters = [
        pytest.param(case, marks=[pytest.mark.needs("apache")] * (APACHE in case.upper()), id=case)
        for case in kinds
        if ZKD in case.upper() or apache.IS_CONTROL_WANTED
    ]
    return pytest.mark.parametrize("kinds", parameters)


async def same_trees(members: AsyncEnsemble, *sids: int) -> Tree:
    """All these members (default: all) have the same tree, node by node, Stat by Stat; that tree.

    The load must have come to rest, its sessions still alive. Trees that are not alike are read
    again: a session that nobody could close may have ended between two of them, or a member lost
    its leader. (One of zkd that is healed of a difference meanwhile logs an error.)
    """
    end = time.monotonic() + WITHIN_S
    while True:
        try:
            leader = await members.leader()
            return await _read_alike(members, *_comparable(members.kinds, leader, sids))
        except AssertionError, ConnectionError, ServerSilent, ValueError:
            if time.monotonic() > end:
                raise


def _comparable(kinds: Mapping[int, str], leader: int, sids: Sequence[int]) -> list[int]:
    """Whose trees say something of zkd. What an Apache learner has of an Apache leader does not:
    3.8.0 on its own lost transactions in one of 44 restarts under load (ZOOKEEPER-4394 and 4785).
    """
    chosen = list(sids or kinds)
    of_zkd = [sid for sid in chosen if kinds[sid] == ZKD]
    if kinds[leader] == APACHE and of_zkd:
        return [leader, *of_zkd]
    return chosen


async def _read_alike(members: AsyncEnsemble, *sids: int) -> Tree:
    read = await asyncio.gather(*(tree_of(members.address(sid)) for sid in sids))
    for sid, tree in zip(sids, read, strict=True):
        found = differences(read[0], tree)
        assert not found, f"member {sid} differs:\n" + "\n".join(found)
    return read[0]


async def quickest(
    measure: Callable[[], Awaitable[float]], enough: float, attempts: int = 3
) -> float:
    """The least of a few measurements, or the first that is less than enough: what else runs on the
    machine can only make a thing take longer."""
    least = await measure()
    while least >= enough and (attempts := attempts - 1):
        least = min(least, await measure())
    return least


async def move(members: AsyncEnsemble, to: int, *, asked: int) -> Result:
    """`zkd leader move`, beside the server `asked`."""
    config = str(members.member_folder(asked) / "zoo.cfg")
    told = ["move", str(to), config, "--json"]
    return await asyncio.to_thread(CliRunner().invoke, leader, told)


async def moved(members: AsyncEnsemble, to: int, *, asked: int) -> Result:
    """As `move`; a server that is too slow to answer the leader at once is asked again."""
    end = time.monotonic() + WITHIN_S
    while True:
        done = await move(members, to, asked=asked)
        what = getattr(done.exception, "what", "")  # no other refusal names the server and zkd
        if not (str(to) in what and "zkd" in what) or time.monotonic() > end:
            return done


def below(tree: Tree, top: str) -> Tree:
    """The part of a tree at and below a path."""
    return {p: node for p, node in tree.items() if p == top or p.startswith(top + "/")}


class Rejoin:
    """How a learner that starts now will be synchronised, as it logs.

    Made before the learner starts; it looks at what is logged from then on.
    """

    def __init__(self, members: AsyncEnsemble, learner: int) -> None:
        self.members = members
        self.learner = learner
        self._from = members.log_end(learner)

    @property
    def first(self) -> str | None:
        """The way of its first try. (Apache ZooKeeper 3.8.0 may need a second one under load: its
        learner can fail over a COMMIT that comes between NEWLEADER and UPTODATE.)"""
        text = self.members.log_from(self.learner, self._from)
        apache = self.members.kinds[self.learner] == APACHE
        found = (_OF_APACHE if apache else _OF_ZKD).search(text)
        return _WAYS.get(found.group(1), found.group(1)) if found else None


LONG = {"commitLogCount": "1000000"}
SHORT = {"commitLogCount": "500", "snapshotSizeFactor": "-1"}
BEHIND = 700
"""Transactions; more than the least of commitLogCount."""


async def go_ahead(members: AsyncEnsemble, sid: int, count: int) -> None:
    """Make so many transactions at a member, beside those of the load, which takes its time."""

    def write() -> None:
        host, port = members.address(sid)
        client = wire.Client(port, SERVES_WITHIN_S, host)
        body = wire.set_data("/furnished", b"", -1)
        client.send(*[wire.request(xid, wire.SET_DATA, body) for xid in range(1, count + 1)])
        for _ in range(count):
            assert client.receive()
        client.close()

    await asyncio.to_thread(write)


async def log_alone(members: AsyncEnsemble, sid: int) -> None:
    """Let this leader log a transaction that no other member ever reads; all others are killed."""
    name = "logged-by-one-alone"
    host, port = members.address(sid)
    client = await asyncio.to_thread(wire.Client, port, SERVES_WITHIN_S, host)
    others = [other for other in members.places if other != sid]
    for other in others:
        members.freeze(other)
    client.send(wire.request(1, wire.CREATE, wire.create(f"/{name}", b"", wire.OPEN, 0)))
    await until_async(lambda: members.servers[sid].has_logged(name.encode()), why=members.tails)
    members.kill(*others)
    client.drop()
