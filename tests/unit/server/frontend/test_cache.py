"""What a front-end keeps, and what it lets go."""

from __future__ import annotations

from zkd.server.frontend.reading.cache import REPLY_COST, Cache

ENTRY = REPLY_COST + 4 + 100


def request(number: int) -> bytes:
    return number.to_bytes(4, "big")


def test_all_entries_stay_while_there_is_room() -> None:
    cache = Cache(1000 * ENTRY)
    for _ in range(3):
        for number in range(1000):
            if cache.get(request(number)) is None:
                cache.keep(request(number), bytes(100))
    assert cache.bytes == 1000 * ENTRY
    assert len(cache.young) + len(cache.old) == 1000


def test_what_is_used_often_outlives_what_is_read_once() -> None:
    cache = Cache(100 * ENTRY)
    missed = 0
    for number in range(1000, 3000):
        cache.keep(request(number), bytes(100))
        for often in range(30):
            if cache.get(request(often)) is None:
                missed += 1
                cache.keep(request(often), bytes(100))
    assert missed < 100  # of 60,000


def test_every_entry_is_counted_until_it_goes() -> None:
    cache = Cache(10 * ENTRY)
    for number in range(15):
        cache.keep(request(number), bytes(100))
        cache.keep(request(number), bytes(50))
    left = [number for number in range(15) if cache.get(request(number))]
    assert cache.bytes == len(left) * (ENTRY - 50) > 8 * ENTRY
    for number in left:
        cache.drop(request(number))
    assert cache.bytes == 0


def test_an_entry_that_would_push_out_half_of_the_others_is_not_kept() -> None:
    cache = Cache(100 * ENTRY)
    for number in range(90):
        cache.keep(request(number), bytes(100))
    cache.keep(request(5), bytes(60 * ENTRY))
    assert cache.get(request(5)) is None
    assert len(cache.young) + len(cache.old) == 89
