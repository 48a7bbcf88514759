"""The cache of a front-end, and its packed replies."""

from __future__ import annotations

import random
import struct

import pytest

from zkd.server.frontend.connections.replies import data_reply
from zkd.server.frontend.reading.cache import EXISTS, GET_DATA, REPLY_COST, Cache, path_record
from zkd.server.frontend.reading.packed import PATH_MAX, REPLY_MAX, PackedReplies
from zkd.tree import stat as stats


def request(path: str) -> bytes:
    return GET_DATA + path_record(path)


def created(number: int, data: bytes = b"value") -> bytes:
    return data_reply(data, stats.of_new(number, 1_700_000_000_000 + number, 0, len(data)))


def changed(number: int, data: bytes = b"value") -> bytes:
    old = stats.of_new(number, 1_700_000_000_000, 0, 3)
    return data_reply(data, stats.with_data(old, number + 5, 1_700_000_000_009, 1, len(data)))


@pytest.mark.parametrize(
    "reply",
    [
        created(1),
        created(1 << 62),
        created(1, b""),
        created(1, bytes(REPLY_MAX - 72)),
        changed(1),
        changed(7 << 32, bytes(range(256))),
        data_reply(None, stats.of_new(3, 4, 0, 0)),
        data_reply(b"x", stats.of_new(3, 4, 0x1234, 1)),
        data_reply(b"x", stats.with_children(stats.of_new(3, 4, 0, 1), 2, 1, 9)),
        data_reply(b"x", struct.pack(">qqqqiiiqiiq", -1, -1, -2, -2, 0, 0, 0, 0, 1, 0, -1)),
    ],
)
def test_a_reply_comes_back_byte_by_byte(reply: bytes) -> None:
    packed = PackedReplies(10_000)
    assert packed.add(request("/a"), reply)
    assert packed.get(request("/a")) == reply
    assert packed.drop(request("/a")) == reply
    assert packed.get(request("/a")) is None


def test_other_requests_and_long_replies_are_not_taken() -> None:
    packed = PackedReplies(10_000)
    assert not packed.add(request("/a"), created(1, bytes(REPLY_MAX)))
    assert not packed.add(EXISTS + path_record("/a"), created(1)[-68:])
    assert not packed.add(request("/" + "a" * PATH_MAX), created(1))
    assert packed.add(request("/a"), created(1))
    watching = request("/a")[:-1] + b"\1"
    wrong_length = GET_DATA + b"\0\0\0\1/a\0"
    for other in (watching, wrong_length, EXISTS + path_record("/a"), b"", request("/a") + b"\0"):
        assert packed.get(other) is None
        assert packed.drop(other) is None


def test_it_answers_as_a_table_does() -> None:
    chance = random.Random(3)
    packed = PackedReplies(20_000)  # a few buckets for many replies
    table: dict[bytes, bytes] = {}
    for step in range(20_000):
        key = request(f"/node-{chance.randrange(500)}")
        if key in table:
            assert packed.drop(key) == table.pop(key)
        else:
            data = chance.randbytes(chance.randrange(300))
            table[key] = chance.choice((created, changed))(step, data)
            assert packed.add(key, table[key])
        other = request(f"/node-{chance.randrange(500)}")
        assert packed.get(other) == table.get(other)


def test_the_oldest_of_each_bucket_go_until_nothing_is_left() -> None:
    packed = PackedReplies(20_000)
    empty = PackedReplies(20_000)
    empty.add(request("/a"), created(1))
    empty.drop(request("/a"))
    for number in range(200):
        packed.add(request(f"/{number}"), created(number))
    for _ in range(100):
        assert packed.shrink()
    left = [number for number in range(200) if packed.get(request(f"/{number}"))]
    assert len(left) == 100
    assert sum(number >= 100 for number in left) > 75
    while packed.shrink():
        pass
    assert packed.bytes == empty.bytes
    assert packed.get(request("/199")) is None


def test_a_cache_holds_twice_as_many_short_values_packed() -> None:
    entry = REPLY_COST + len(request("/00000")) + len(created(1, bytes(100)))
    cache = Cache(1000 * entry)
    for number in range(5000):
        cache.keep(request(f"/{number:05}"), created(number, bytes(100)))
        assert cache.bytes <= cache.limit
    left = [n for n in range(5000) if cache.get(request(f"/{n:05}")) is not None]
    assert len(left) > 1800
    for number in range(5000):
        reply = cache.drop(request(f"/{number:05}"))
        assert reply is None or reply == created(number, bytes(100))
        assert cache.get(request(f"/{number:05}")) is None
    assert cache.table_bytes == 0


def test_what_is_read_often_is_not_packed_for_long() -> None:
    cache = Cache(100_000)
    for number in range(2000):
        cache.keep(request(f"/{number}"), created(number))
    often = next(key for n in range(1999, 0, -1) if (key := request(f"/{n}")) not in cache.young)
    for _ in range(20):
        assert cache.get(often) is not None
    assert often in cache.young


ENTRY = REPLY_COST + 4 + 100


def numbered_request(number: int) -> bytes:
    return number.to_bytes(4, "big")


def test_all_entries_stay_while_there_is_room() -> None:
    cache = Cache(1000 * ENTRY)
    for _ in range(3):
        for number in range(1000):
            if cache.get(numbered_request(number)) is None:
                cache.keep(numbered_request(number), bytes(100))
    assert cache.bytes == 1000 * ENTRY
    assert len(cache.young) + len(cache.old) == 1000


def test_what_is_used_often_outlives_what_is_read_once() -> None:
    cache = Cache(100 * ENTRY)
    missed = 0
    for number in range(1000, 3000):
        cache.keep(numbered_request(number), bytes(100))
        for often in range(30):
            if cache.get(numbered_request(often)) is None:
                missed += 1
                cache.keep(numbered_request(often), bytes(100))
    assert missed < 100  # of 60,000


def test_every_entry_is_counted_until_it_goes() -> None:
    cache = Cache(10 * ENTRY)
    for number in range(15):
        cache.keep(numbered_request(number), bytes(100))
        cache.keep(numbered_request(number), bytes(50))
    left = [number for number in range(15) if cache.get(numbered_request(number))]
    assert cache.bytes == len(left) * (ENTRY - 50) > 8 * ENTRY
    for number in left:
        cache.drop(numbered_request(number))
    assert cache.bytes == 0


def test_an_entry_that_would_push_out_half_of_the_others_is_not_kept() -> None:
    cache = Cache(100 * ENTRY)
    for number in range(90):
        cache.keep(numbered_request(number), bytes(100))
    cache.keep(numbered_request(5), bytes(60 * ENTRY))
    assert cache.get(numbered_request(5)) is None
    assert len(cache.young) + len(cache.old) == 89
