"""Rates by address: buckets, and where a stream may be cut."""

from __future__ import annotations

from ipaddress import ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkd.server.frontend.flow.rate_limits import INCOMPLETE, Buckets, _frame_ends, bucket_key

FRAMES = st.lists(st.binary(max_size=9), max_size=8)


def test_a_bucket_gives_its_burst_and_then_its_rate() -> None:
    buckets = Buckets()
    buckets.configure(10.0, 2.0)
    assert buckets.take("a", 50, 100.0) == 20
    assert buckets.take("a", 50, 100.05) == 0
    assert buckets.take("a", 50, 100.5) == 5
    assert buckets.take("b", 1, 100.5) == 1
    assert buckets.take("a", 50, 1000.0) == 20
    assert buckets.take("a", 50, 1001.0, share=0.5) == 5


def test_a_rate_that_is_taken_away_lets_everything_pass() -> None:
    buckets = Buckets()
    buckets.configure(1.0, 1.0)
    assert buckets.take("a", 9, 0.0) == 1
    buckets.configure(0.0, 1.0)
    assert buckets.take("a", 9, 0.0) == 9


def test_quiet_addresses_take_no_memory() -> None:
    buckets = Buckets()
    buckets.configure(1.0, 5.0)
    for number in range(1000):
        buckets.take(str(number), 1, 0.0)
    buckets.take("last", 1, 20.0)
    assert len(buckets._buckets) == 1


@pytest.mark.parametrize(
    ("address", "whose"),
    [
        ("10.1.2.3", "10.1.2.3"),
        ("2001:db8::1", "2001:db8::/64"),
        ("2001:db8::ffff:1", "2001:db8::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("192.168.1.1", ""),
        ("unix", "unix"),
    ],
)
def test_whose_bucket_it_is(address: str, whose: str) -> None:
    assert bucket_key(address, (ip_network("192.168.0.0/16"),)) == whose


@given(FRAMES, st.data())
def test_a_stream_in_pieces_has_the_same_frames(bodies: list[bytes], data: st.DataObject) -> None:
    """Cut anywhere, with the beginning of a frame handed on as soon as its length is there."""
    stream = b"".join(len(body).to_bytes(4, "big") + body for body in bodies)
    ends, held, missing, at = [], b"", 0, 0
    while at < len(stream):
        size = data.draw(st.integers(1, 12))
        held += stream[at : at + size]
        at += size
        begin = min(at, len(stream)) - len(held)
        found, rest = _frame_ends(held, missing)
        ends += [begin + end for end in found]
        if rest == INCOMPLETE:
            missing = 0
            held = held[found[-1] if found else 0 :]
            assert len(held) < 4
        else:
            missing, held = rest, b""
    expected, end = [], 0
    for body in bodies:
        end += 4 + len(body)
        expected.append(end)
    assert ends == expected


def test_what_has_no_length_goes_through() -> None:
    found, rest = _frame_ends(b"ruok", 0)
    assert found == []
    assert rest > 0
