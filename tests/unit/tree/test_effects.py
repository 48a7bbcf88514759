"""What a large transaction hands to the other processes."""

from __future__ import annotations

import pytest
from tree_support import Server, create_op

from tests.harness.trees import encode_multi
from zkd.base.jute.protocol import Op
from zkd.tree import effects as fx


@pytest.mark.parametrize(("number", "stats_left"), [(2, 2), (100, 1)])
def test_a_parent_has_one_stat_for_all_that_came_and_went(number: int, stats_left: int) -> None:
    server = Server()
    server.create("/a")
    ops = [create_op(f"/a/{n}", 1) for n in range(number)]
    effects = server.ask(Op.MULTI, encode_multi(ops))[2]
    stats = [effect for effect in effects if effect[0] == fx.STAT]
    assert len(effects) - len(stats) == number
    assert len(stats) == stats_left
    parent = server.state.get("/a")
    assert parent is not None
    assert stats[-1] == (fx.STAT, "/a", parent.stat)
    effects = server.ask(Op.CLOSE_SESSION, b"")[2]
    assert [effect[0] for effect in effects].count(fx.STAT) == stats_left
    assert [effect[0] for effect in effects].count(fx.DELETED) == number


def test_a_stat_stays_before_the_end_of_its_znode_and_behind_its_beginning() -> None:
    rest = [(fx.CHANGED, f"/{n}", b"", b"") for n in range(fx.MANY)]
    effects = [
        (fx.CREATED, "/a", b"0", None, None),
        (fx.STAT, "/a", b"1"),
        (fx.STAT, "/b", b"1"),
        (fx.STAT, "/a", b"2"),
        (fx.DELETED, "/b", 0),
    ]
    assert fx.settled(effects + rest) == effects[:1] + effects[2:] + rest
