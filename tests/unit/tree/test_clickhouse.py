"""The leader finds a subtree's znodes in memory and on disk, whenever the tree file is written."""

import random

import pytest
from tree_support import MemoryBase, Server, base_of

from tests.harness import wire
from zkd.base.jute.protocol import Op
from zkd.tree.clickhouse.requests import extended
from zkd.tree.settings import TreeSettings

SETTINGS = TreeSettings(clickhouse_extensions=True)


@pytest.mark.parametrize("seed", range(5))
def test_a_removal_deletes_the_whole_subtree_across_flushes(seed):
    dice, server, states = random.Random(seed), Server(SETTINGS, cache_bytes=2000), []
    paths = {"/t"}
    server.create("/t")
    for _ in range(400):
        path = dice.choice(sorted(paths))
        if path != "/t" and dice.random() < 0.1:
            server.ask(Op.MULTI, extended(Op.REMOVE_RECURSIVE, wire.versioned(path, -1)))
            paths = {kept for kept in paths if not f"{kept}/".startswith(f"{path}/")}
        else:
            paths.add(child := f"{path}/{dice.randrange(5)}")
            server.create(child)
        states.append(base_of(server))
        assert set(states[-1].nodes) - set(MemoryBase().nodes) == paths
        if dice.random() < 0.1:  # a flush ends some transactions after it has begun
            states = states[dice.randrange(len(states)) :]
            server.state.nodes.rebase(states[0])


def test_undone_creates_are_forgotten():
    server = Server(SETTINGS)
    server.create("/t")
    create = (wire.CREATE, wire.create("/t/a", b"", wire.OPEN, 0))
    server.ask(Op.MULTI, wire.multi([create, create]))
    assert server.state.nodes.possible_children("/t", 10) == set()
