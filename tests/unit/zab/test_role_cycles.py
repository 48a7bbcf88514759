"""A role that has ended is freed by reference counts, because the peer's collector is off."""

from __future__ import annotations

import gc
from collections import Counter

import pytest

from tests.faults.zab.group import Group
from zkd.zab import inputs as i
from zkd.zab.settings import ZabSettings


@pytest.mark.parametrize("observer_master", [False, True])
def test_a_change_of_the_leader_leaves_no_garbage(observer_master):
    group = Group(3, 0, 1, ZabSettings(side_connections=True, observer_master=observer_master))
    group.start()
    assert group.run(10_000, group.all_serve)
    epoch = max(group.leaders)
    gc.freeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        for _ in range(3):
            group.run(1000)
            group.leader().feed(i.HandOver(group.leader().sid % 3 + 1, True))
            group.run(5000)
        gc.collect()
        kinds = Counter(type(one) for one in gc.garbage)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.unfreeze()
    assert max(group.leaders) >= epoch + 3
    assert not [kind for kind in kinds if kind.__module__.startswith("zkd.")]
