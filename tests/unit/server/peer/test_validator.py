"""What the peer keeps of changes that are on disk, and for how long it forgets them at a time."""

from __future__ import annotations

import pytest

from zkd.base.bus.messages import ACCEPT, HOLD, HOLD_MULTIS
from zkd.server.peer.validator import (
    HOLD_SHARE,
    RELEASE_MAX_S,
    RELEASE_S,
    release_s,
    writes_at,
)

CACHE = 256 << 20


def test_the_more_memory_changes_take_the_longer_they_are_forgotten_at_a_time() -> None:
    held = CACHE // HOLD_SHARE
    times = [release_s(held * part // 10, CACHE) for part in range(11)]
    assert times[0] == RELEASE_S
    assert times == sorted(times)
    assert times[5] == pytest.approx(RELEASE_MAX_S / 2)
    assert times[10] == release_s(10 * held, CACHE) == RELEASE_MAX_S


def test_no_other_client_waits_for_long() -> None:
    assert RELEASE_MAX_S <= 0.005


@pytest.mark.parametrize(
    ("share", "writes"),
    [(0.9, ACCEPT), (1.0, HOLD_MULTIS), (1.4, HOLD_MULTIS), (1.5, HOLD), (9.0, HOLD)],
)
def test_the_more_memory_changes_take_the_fewer_writes_are_taken(share: float, writes: int) -> None:
    assert writes_at(int(share * (CACHE // HOLD_SHARE)), CACHE) == writes
