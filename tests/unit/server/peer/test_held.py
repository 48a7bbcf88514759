"""The transactions that a peer keeps as encoded messages."""

import pytest

from zkd.base.bus.txns import for_storage
from zkd.server.peer.storage_link import HeldTxns
from zkd.tree.effects import CHANGED

ZXIDS = [1 << 32 | 6, 1 << 32 | 7, 2 << 32 | 5, 2 << 32 | 6, 2 << 32 | 7, 4 << 32 | 1]


@pytest.mark.parametrize("size", [10, 10_000])
@pytest.mark.parametrize("cut", range(1, len(ZXIDS)))
def test_what_is_above_the_dropped_zxid_comes_back_whole(size, cut):
    data = b"x" * size
    body = bytes(32) + b"\0\0\0\2/a" + size.to_bytes(4, "big") + data
    txns = [(zxid, 1, 2, 3, 0, body, [(CHANGED, "/a", bytes(68), data)], None) for zxid in ZXIDS]
    held = HeldTxns()
    for batch in (txns[:cut], txns[cut:]):
        held.add(batch, for_storage(1, 1, batch))
    for dropped, zxid in enumerate([0, *ZXIDS]):
        held.drop(zxid)
        assert held.txns() == txns[dropped:]
        assert len(held) == len(txns) - dropped
    assert held.last(-1) == -1
