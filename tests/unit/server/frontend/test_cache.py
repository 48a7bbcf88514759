"""The cache of a front-end, and its packed replies."""

from __future__ import annotations

import random
import struct

import pytest

from tests.harness import wire
from zkd.server.frontend.connections.replies import data_reply
from zkd.server.frontend.replica.cache import (
    ABSENT,
    ABSENT_COST,
    EXISTS,
    GET_DATA,
    NODE_COST,
    REPLY_COST,
    Bucket,
    Cache,
    Node,
    may_be_prepared,
    path_record,
)
from zkd.server.frontend.replica.packed import PATH_MAX, REPLY_MAX, PackedReplies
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


def entries(cache: Cache) -> dict:
    return cache.last | cache.old | cache.young


def filled(count: int, limit: int = 100 * ENTRY) -> Cache:
    cache = Cache(limit)
    for number in range(count):
        cache.add(numbered_request(number), bytes(100))
    return cache


@pytest.mark.parametrize("limit", [3000, 12_000])
def test_a_cache_has_the_last_entry_or_none_and_counts_its_bytes(limit: int) -> None:
    chance, cache, model = random.Random(limit), Cache(limit), {}
    paths = ["/", *(f"/znode-{number:03}" for number in range(12))]
    reads = [op.to_bytes(4, "big") for op in (3, 4, 4, 4, 8, 12)]
    assert cache.bytes == cache.table_bytes == 0
    for step in range(1500):
        path, action = chance.choice(paths), chance.random()
        alias = "" if path == "/" and chance.random() < 0.5 else path
        key = path if chance.random() < 0.3 else chance.choice(reads) + wire.watched(alias)
        if action < 0.5:
            data, acl = chance.choice((None, bytes(step % 50))), chance.choice((None, b"acl"))
            nodes = (ABSENT, Node(b"stat", data, acl, 0))
            model[key] = chance.choice(nodes) if key is path else created(step, data or b"")
            (cache.keep if key is path or action < 0.4 else cache.keep_rarely)(key, model[key])
            assert cache.bytes <= limit
        elif action < 0.85:
            is_kept = key in entries(cache)
            found = cache.get(key)
            assert found == model.get(key) or (found is None and not is_kept)
            assert key in cache.young or not is_kept
        elif action < 0.92:
            assert cache.drop(key) in (None, model.pop(key, None))
        elif action < 0.998:
            ops = chance.sample((3, 4, 8, 12), chance.randrange(5))
            gone = {wire.int_(op) + wire.watched(path) for op in ops}
            gone |= {op + wire.watched("") for op in reads if path == "/"}
            cache_data = cache.get(request(path)) if 4 in ops else None
            kept = entries(cache).keys() - gone
            assert cache.drop_replies(path, sum(1 << op for op in ops)) == cache_data
            assert entries(cache).keys() == kept
            model = {other: entry for other, entry in model.items() if other not in gone}
        else:
            cache.clear()
            model.clear()
        sizes = [size_of(*item) for item in entries(cache).items()]
        assert len(sizes) == len(cache.young) + len(cache.old) + len(cache.last)
        assert cache.table_bytes == sum(sizes) == cache.bytes - cache._packed.bytes


def size_of(key, entry) -> int:
    if isinstance(entry, Node):
        held = NODE_COST + len(entry.data or b"") + len(entry.acl or b"")
        return len(key) + (ABSENT_COST if entry is ABSENT else held)
    return REPLY_COST + len(key) + len(entry)


def test_new_nodes_and_buckets_hold_nothing() -> None:
    node, bucket = Node(b"stat", b"data", b"acl", 7), Bucket()
    assert (node.stat, node.data, node.acl, node.zxid) == (b"stat", b"data", b"acl", 7)
    assert (node.bucket, node.cost, node.prepared) == (None, 0, 0)
    assert (bucket.last, bucket.names, bucket.bytes) == (0, {}, 0)


def test_only_four_reads_are_looked_up() -> None:
    assert list(filter(may_be_prepared, range(-20, 600))) == [3, 4, 8, 12]


def test_an_excluded_request_is_never_cached() -> None:
    cache = Cache(100_000)
    cache.excluded.add(request("/a"))
    for path in ("/a", "/b"):
        cache.keep(request(path), created(1))
    assert list(entries(cache)) == [request("/b")]


def test_a_full_table_takes_one_reply_in_eight() -> None:
    cache = filled(0, 80 * ENTRY)
    for number in range(35):
        cache.keep_rarely(numbered_request(number), bytes(100))
    assert list(entries(cache)) == [numbered_request(n) for n in (*range(11), 18, 26, 34)]


def test_a_packed_reply_returns_to_the_table_at_its_eighth_read() -> None:
    cache = filled(20)
    cache.add(request("/a"), created(1))
    for count in range(8):
        assert cache.get(request("/none")) is None
        assert request("/a") not in cache.young, count
        assert cache.get(request("/a")) == created(1)
    assert cache.young[request("/a")] == cache.drop(request("/a")) == created(1)
    assert cache.get(request("/a")) is None


def test_an_entry_may_take_half_of_the_cache() -> None:
    for limit, count in ((2 * ENTRY, 1), (2 * ENTRY - 1, 0)):
        assert len(entries(filled(1, limit))) == count


def test_entries_become_old_once_half_of_the_cache_is_used() -> None:
    sizes = [filled(count, 10 * ENTRY) for count in (5, 6, 10, 11, 12)]
    found = [(len(cache.young), len(cache.old), len(cache.last)) for cache in sizes]
    assert found == [(5, 0, 0), (0, 6, 0), (4, 6, 0), (0, 5, 5), (1, 5, 4)]
    assert len(filled(2, 2 * ENTRY).old) == 2
    cache = sizes[-1]
    for key in list(cache.old):
        cache.drop(key)
    cache.add(b"more", bytes(100))
    assert (len(cache.young), len(cache.old), len(cache.last)) == (2, 0, 4)


def test_the_oldest_entries_are_evicted_first_and_only_as_many_as_asked() -> None:
    cache = filled(20)
    cache.limit = 10 * ENTRY
    for most, oldest in ((0, 0), (1, 1), (3, 4), (100, 10)):
        cache.shrink(most)
        assert list(entries(cache)) == [numbered_request(n) for n in range(oldest, 20)]
    cache.limit = -1
    cache.shrink()
    assert (entries(cache), cache.bytes) == ({}, 0)


def test_evicted_replies_are_packed_and_packed_ones_go_while_the_table_is_small() -> None:
    cache, keys = Cache(1 << 20), [request(f"/{number}") for number in range(40)]
    for key in keys:
        cache.add(key, created(1))
    cache.limit = 0
    cache.shrink(40)
    assert entries(cache) == {}
    for most, left in ((0, 40), (1, 39), (3, 36)):
        cache.shrink(most)
        assert sum(cache._packed.get(key) is not None for key in keys) == left
        assert cache.bytes == cache._packed.bytes
    cache.clear()
    assert [cache.get(key) for key in keys] == [None] * 40


def test_peeking_finds_every_entry_and_moves_none() -> None:
    cache = filled(12, 10 * ENTRY)
    assert all(cache.peek(key) is entry for key, entry in entries(cache).items())
    assert (len(cache.young), len(cache.old), len(cache.last)) == (1, 5, 4)
    cache = filled(20)
    cache.add(request("/a"), created(1))
    assert (cache.peek(request("/a")), cache.peek("/not/in/the/cache")) == (created(1), None)


def test_a_full_cache_admits_one_read_in_eight() -> None:
    cache = filled(10, 10 * ENTRY + NODE_COST + 50)
    assert all(cache.admits(50) for _ in range(8))
    assert [count for count in range(16) if cache.admits(51)] == [7, 15]
