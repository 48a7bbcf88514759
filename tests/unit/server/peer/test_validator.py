"""The memory of the peer: tree changes that are not on disk yet, and held transactions."""

from __future__ import annotations

import pytest

from zkd.base.bus.messages import ACCEPT, HOLD, HOLD_MULTIS
from zkd.base.bus.txns import frames_of
from zkd.server.peer.storage_link import HeldTxns
from zkd.server.peer.validator import HOLD_SHARE, RELEASE_MAX_S, RELEASE_S, release_s, writes_at
from zkd.tree.effects import CHANGED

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


ZXIDS = [1 << 32 | 6, 1 << 32 | 7, 2 << 32 | 5, 2 << 32 | 6, 2 << 32 | 7, 4 << 32 | 1]


@pytest.mark.parametrize("size", [10, 10_000])
@pytest.mark.parametrize("cut", range(1, len(ZXIDS)))
def test_what_is_above_the_dropped_zxid_comes_back_whole(size, cut):
    data = b"x" * size
    body = bytes(32) + b"\0\0\0\2/a" + size.to_bytes(4, "big") + data
    txns = [(zxid, 1, 2, 3, 0, body, [(CHANGED, "/a", bytes(68), data)], None) for zxid in ZXIDS]
    held = HeldTxns()
    for batch in (txns[:cut], txns[cut:]):
        held.add(batch, frames_of(1, 1, batch)[1])
    for dropped, zxid in enumerate([0, *ZXIDS]):
        held.drop(zxid)
        assert held.txns() == txns[dropped:]
        assert len(held) == len(txns) - dropped
    assert held.last(-1) == -1
