"""When a flush of the tree is due."""

from __future__ import annotations

from dataclasses import replace

import pytest

from zkd.storage.settings import MIB, StorageSettings
from zkd.storage.treefile.changes import Changes
from zkd.storage.treefile.schedule import CYCLE_S, delay_s, is_urgent
from zkd.storage.txnlog.replay import replayed_txn
from zkd.tree.effects import CHANGED

DEFAULTS = StorageSettings(flush_slack_bytes=16 * MIB)


def changed(znodes, times=1, size=100):
    changes, value = Changes(), bytes(size)
    txns = [replayed_txn(1, value, [(CHANGED, f"/{n}", bytes(68), value)]) for n in range(znodes)]
    changes.fold(txns * times)
    return changes


def test_the_wait_follows_the_cost_up_to_the_interval():
    assert delay_s(changed(100, times=100), DEFAULTS, 0) == CYCLE_S
    assert 10 <= delay_s(changed(1000), DEFAULTS, 0) < 12
    assert delay_s(changed(20, size=MIB), DEFAULTS, 0) == DEFAULTS.flush_interval_s
    assert delay_s(changed(1000), replace(DEFAULTS, flush_interval_s=0.5), 0) == 0.5
    assert delay_s(changed(1), replace(DEFAULTS, flush_interval_s=3600), 0) == 240


def test_members_flush_in_turns_within_the_interval():
    members = [replace(DEFAULTS, rank=lambda rank=rank: (rank, 4)) for rank in range(4)]
    delays = [delay_s(changed(5000), settings, 1000.25) for settings in members]
    assert sorted(delays) == [28.25, 28.75, 29.25, 29.75]


@pytest.mark.parametrize(
    ("znodes", "times", "size", "is_due"),
    [
        (1000, 50, 100, False),
        (1000, 80, 100, True),  # the replay of many transactions
        (1, 200, MIB, False),
        (1, 300, MIB, True),  # and of large ones
        (40, 1, MIB, True),  # memory
        (40, 2, MIB, False),
        (50, 2, MIB, True),
    ],
)
def test_memory_and_the_replay_end_the_wait(znodes, times, size, is_due):
    assert is_urgent(changed(znodes, times, size), DEFAULTS) == is_due


def test_the_wait_does_not_keep_the_log_above_its_limit():
    assert is_urgent(changed(1, 5, MIB), replace(DEFAULTS, log_retain_bytes=4 * MIB))
