"""The frames of a compressed link, and the delay of its small writes."""

from __future__ import annotations

import asyncio
import random
import struct
import zlib
from itertools import islice

import pytest
from net_support import OnLoop, Pair, until

from tests.performance.regions.values import json_values
from zkd.base.jute.codec import Malformed, string
from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.compression import (
    ENOUGH_BYTES,
    FRAME_BYTES,
    Deflater,
    Inflater,
    Linger,
    stored,
)
from zkd.server.peer.wire.link_writer import WRITE_BYTES
from zkd.server.peer.wire.quorum_port import LinkSettings
from zkd.server.peer.wire.reachability import round_trip_s

SECRET = "ann:R/EI5JD2TeXnofBcRJxpsYqt+FU="
IDENTITY = string("digest") + string(SECRET)


def inflated(frames: bytes, step: int = 1 << 30) -> bytes:
    inflater, parts = Inflater(), []
    for at in range(0, len(frames), step):
        inflater.feed(frames[at : at + step])
        parts.append(inflater.take(1 << 30))
    return b"".join(parts)


def frame(deflated: bytes, literal: bytes = b"", content: bytes = b"") -> bytes:
    head = struct.pack(">HHI", len(deflated), len(literal), zlib.crc32(content))
    return head + deflated + literal


def deflate(content: bytes, mode: int = zlib.Z_SYNC_FLUSH) -> bytes:
    stream = zlib.compressobj(9, zlib.DEFLATED, -15)
    return (stream.compress(content) + stream.flush(mode)).removesuffix(b"\0\0\xff\xff")


@pytest.mark.parametrize("step", [7, 1000, 1 << 30])
def test_any_bytes_arrive_unchanged(step: int) -> None:
    rng, deflater = random.Random(step), Deflater()
    atoms = [IDENTITY, string("digest"), b"\xff" * 4, b"\0" * 3, bytes(9000), rng.randbytes(11000)]
    atoms += [string("auth"), string("auth") + string("ann:password")]
    writes = [b"".join(rng.choices(atoms, k=rng.randrange(12))) for _ in range(30)]
    writes += [rng.randbytes(FRAME_BYTES), string("digest") * 8000, IDENTITY * 2000]
    frames = [rng.choice((deflater.frames, deflater.frames, stored))(data) for data in writes]
    assert inflated(b"".join(frames), step) == b"".join(writes)


def test_small_values_gain_from_the_shared_window() -> None:
    values, deflater = list(islice(json_values(), 300)), Deflater()
    shared = sum(len(deflater.frames(value)) for value in values)
    assert shared < sum(map(len, values)) / 4
    assert shared < 0.7 * sum(len(Deflater().frames(value)) for value in values)


@pytest.mark.parametrize(
    "before",
    [b"", bytes(FRAME_BYTES - 30), string("digest"), string("digest") + b"\0\0\0\x10"],
    ids=["alone", "across two frames", "after an imitation", "within an imitation"],
)
@pytest.mark.parametrize("masked", ["digest", "auth"])
def test_a_guessed_password_is_no_shorter_than_a_wrong_one(before: bytes, masked: str) -> None:
    def size_of_guess(secret: str, scheme: str) -> int:
        deflater = Deflater()
        deflater.frames(before + string(scheme) + string(secret))
        return len(deflater.frames(SECRET.encode()))

    other = "bob:9f2kQw7LmZp0aVx3HcTy5uNbGd8="
    assert size_of_guess(SECRET, masked) == size_of_guess(other, masked)
    if not before:
        assert size_of_guess(SECRET, "public") < size_of_guess(other, "public")


@pytest.mark.parametrize(
    ("frames", "complaint"),
    [
        (frame(b"\xff\xff\xff"), "invalid block type"),
        (frame(deflate(b"abc"), content=b"abd"), "checksum"),
        (frame(b"", b"abc", b"abd"), "checksum"),
        (frame(b""), "checksum"),
        (frame(deflate(bytes(50_000_000))), str(FRAME_BYTES)),
        (frame(b"", bytes(FRAME_BYTES + 1), bytes(FRAME_BYTES + 1)), str(FRAME_BYTES)),
        (frame(deflate(b"abc", zlib.Z_FINISH), content=b"abc"), "(?=.*frame).*stream"),
        (frame(deflate(b"abc"), b"\0\0"), "patch"),
        (frame(deflate(b"abc"), b"\0\2\0\2xy"), "patch.*frame"),
        (frame(deflate(b"abc"), b"\0\0\0\2x"), "patch.*frame"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_damaged_frame_is_refused(frames: bytes, complaint: str) -> None:
    with pytest.raises(Malformed, match=complaint):
        inflated(frames)


def test_no_flipped_bit_changes_the_content() -> None:
    deflater, writes = Deflater(), [value + IDENTITY for value in islice(json_values(), 3)]
    frames, refused = b"".join(map(deflater.frames, writes)), 0
    for at in range(len(frames)):
        damaged = frames[:at] + bytes([frames[at] ^ 1 << at % 8]) + frames[at + 1 :]
        try:
            assert b"".join(writes).startswith(inflated(damaged))
        except Malformed:
            refused += 1
    assert refused > 0.9 * len(frames)


@pytest.mark.parametrize("secure", [False, True])
def test_a_compressed_link_inflates_a_slice_at_a_time(
    on_loop: OnLoop,
    secure: bool,
    tls: sockets.Security,
) -> None:
    """One read of the socket contains 20 MB here."""
    settings = LinkSettings(security=tls if secure else sockets.PLAIN)
    counts: list[tuple[int, int]] = []

    async def work() -> None:
        async with Pair(settings, settings) as pair:
            pair.leader.compress(lambda *sizes: counts.append(sizes))
            pair.learner.compress(lambda *_: None)
            pair.learner.pause_reading()
            for zxid in range(200):
                pair.leader.send(encode(Kind.PROPOSAL, zxid, bytes(100_000)))
            await until(lambda: pair.leader.writer.queued_items == 0)
            assert not pair.at_learner.packets
            pair.learner.resume_reading()
            await until(lambda: len(pair.at_learner.packets) == 200)
            assert [packet[1] for packet in pair.at_learner.packets] == list(range(200))
            assert pair.at_learner.batches >= 20_000_000 / (WRITE_BYTES + FRAME_BYTES)
            pair.learner.send(encode(Kind.REQUEST, -1, b"value", (("digest", SECRET),)))
            await until(lambda: len(pair.at_leader.packets) == 2)
            assert pair.at_leader.packets[1] == (Kind.REQUEST, -1, b"value", (("digest", SECRET),))

    on_loop(work())
    assert sum(before for before, _ in counts) == 200 * 100_020
    assert sum(after for _, after in counts) < 200_000


def test_damaged_input_ends_the_link(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            pair.leader.compress(lambda *_: None)
            pair.learner.send(frame(deflate(encode(Kind.ACK, 1))))
            await until(lambda: pair.at_leader.closed)
            assert "checksum" in pair.at_leader.closed[0]
            assert len(pair.at_leader.packets) == 1

    on_loop(work())


@pytest.mark.parametrize("way", ["flush", "producer"])
def test_a_large_batch_is_compressed_over_many_rounds(on_loop: OnLoop, way: str) -> None:
    batch = b"".join(encode(Kind.PROPOSAL, zxid, bytes(100_000)) for zxid in range(40))
    rounds = [0]

    def counted(before: int, _: int) -> None:
        rounds[-1] += before

    async def work() -> None:
        async with Pair() as pair, asyncio.timeout(30):
            pair.leader.compress(counted)
            pair.learner.compress(lambda *_: None)
            if way == "producer":
                pair.leader.produce(lambda sink: sink.write(batch))
            else:
                pair.leader.put(batch)
            for zxid in range(40, 60):
                pair.leader.put(encode(Kind.COMMIT, zxid))
                pair.leader.flush()
            assert pair.leader.writer.queued_bytes + rounds[0] == 400 + len(batch) * (
                way == "flush"
            )
            while len(pair.at_learner.packets) < 60:
                rounds.append(0)
                await asyncio.sleep(0)
            assert [packet[1] for packet in pair.at_learner.packets] == list(range(60))
            assert (pair.leader.writer.queued_bytes, pair.leader.writer.queued_items) == (0, 0)

    on_loop(work())
    assert sum(rounds) == len(batch) + 400
    assert max(rounds) <= 320 << 10


def test_an_id_between_two_rounds_is_masked(on_loop: OnLoop) -> None:
    def size_of_guess(secret: str) -> int:
        sizes: list[int] = []
        value = bytes((128 << 10) - 16 - 12) + string("digest") + string(secret)

        async def work() -> None:
            async with Pair() as pair:
                pair.leader.compress(lambda _, after: sizes.append(after))
                pair.learner.compress(lambda *_: None)
                for count, data in enumerate((value, SECRET.encode()), 1):
                    pair.leader.send(encode(Kind.PROPOSAL, count, data))
                    await until(lambda count=count: len(pair.at_learner.packets) == count)
                assert pair.at_learner.packets[0][2] == value

        on_loop(work())
        return sizes[-1]

    assert size_of_guess(SECRET) == size_of_guess("bob:9f2kQw7LmZp0aVx3HcTy5uNbGd8=")


def test_the_last_packets_leave_although_the_round_is_used_up(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            pair.leader.compress(lambda *_: None)
            pair.learner.compress(lambda *_: None)
            pair.leader.put(encode(Kind.PROPOSAL, 1, bytes(300_000)))
            pair.leader.flush()
            pair.leader.put(encode(Kind.COMMIT, 2))
            pair.leader.close("enough")
            await until(lambda: pair.at_learner.closed)
            assert [packet[1] for packet in pair.at_learner.packets] == [1, 2]

    on_loop(work())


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
def test_a_link_delivers_what_has_waited(on_loop: OnLoop, monkeypatch, end):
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
