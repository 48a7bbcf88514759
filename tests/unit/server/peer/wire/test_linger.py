"""Small writes to a remote observer wait for each other, but not when a client waits for them."""

from __future__ import annotations

import asyncio

import pytest
from net_support import until
from test_learner_net import OnLoop, Pair, on_loop  # noqa: F401  (fixture)

from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.wire.compression import ENOUGH_BYTES, Linger
from zkd.server.peer.wire.reachability import round_trip_s


@pytest.mark.parametrize(("trip_s", "wait_s"), [(0, 0), (0.001, 0), (0.04, 0.01), (1, 0.05)])
def test_only_a_write_that_follows_another_waits(trip_s, wait_s):
    linger = Linger(trip_s)
    assert linger.wait_s(100, 7) == 0
    assert linger.wait_s(100, 7) == pytest.approx(wait_s)
    assert linger.wait_s(200, 7 + wait_s / 2) == pytest.approx(wait_s / 2)
    assert linger.wait_s(200, 7 + wait_s) == 0


def test_a_full_segment_does_not_wait():
    linger = Linger(0.2)
    assert [linger.wait_s(ENOUGH_BYTES, 7) for _ in range(3)] == [0, 0, 0]


@pytest.mark.parametrize("kind", [Kind.REQUEST, Kind.REVALIDATE, Kind.PING])
def test_an_answer_does_not_wait(kind):
    linger = Linger(0.2)
    linger.received([(kind, 0, None, None)], 7)
    assert linger.wait_s(100, 7.1) == 0
    assert (linger.wait_s(100, 7.1) > 0) == (kind == Kind.PING)
    assert linger.wait_s(100, 7.3) == 0
    assert linger.wait_s(100, 7.3) > 0


@pytest.mark.parametrize("end", ["timer", "close"])
def test_a_link_delivers_what_has_waited(on_loop: OnLoop, monkeypatch, end):  # noqa: F811
    writes = []

    async def work():
        async with Pair() as pair:
            assert 0 < round_trip_s(pair.leader.socket()) < 10
            pair.leader.compress(lambda before, _: writes.append(before))
            pair.learner.compress(lambda *_: None)
            pair.leader.writer.linger = linger = Linger(0.2)
            now = [asyncio.get_running_loop().time()]
            wait_s = linger.wait_s
            monkeypatch.setattr(linger, "wait_s", lambda size, _: wait_s(size, now[0]))
            for zxid in range(4):
                pair.leader.put(encode(Kind.INFORM, zxid))
                pair.leader.flush()
            if end == "close":
                pair.leader.close("the role has ended")
            now[0] += 1
            await until(lambda: len(pair.at_learner.packets) == 4)
            assert [packet[1] for packet in pair.at_learner.packets] == [0, 1, 2, 3]

    on_loop(work())
    assert writes == [20, 60]
    assert round_trip_s(None) == 0
