"""The bodies and frames of questions between members."""

from __future__ import annotations

import random
import zlib

import pytest

from zkd.base.jute import election
from zkd.base.jute import member_questions as wire
from zkd.base.jute.codec import INT, Malformed
from zkd.base.jute.member_questions import Frame, FrameDecoder, Question, Silence


def test_a_greeting_is_neither_a_server_id_nor_a_version_of_the_election() -> None:
    greeting = wire.encode_greeting(7)
    with pytest.raises(Malformed, match=r"version -\d+"):
        election.read_initial(greeting)
    assert wire.read_greeting(greeting[:-1]) is None
    assert wire.read_greeting(greeting + b"more") == (election.Initial(7), 16)


def test_large_answers_are_compressed_if_that_is_allowed() -> None:
    answer = {"rows": [["/a/\udcff", 1 << 63, None]] * 1000}
    small, large = wire.pack_answer(answer), wire.pack_answer(answer, compress=False)
    assert len(small) * 10 < len(large)
    assert wire.read_answer(small) == wire.read_answer(large) == answer


def test_numbers_that_json_lacks_become_null() -> None:
    assert wire.read_answer(wire.pack_answer([float("inf"), float("nan")])) == [None, None]


def test_a_silence_stays_one_line_of_text() -> None:
    assert wire.read_answer(wire.pack_silence("older", "a\n\x1b")) == Silence("older", r"a\n\x1b")
    assert wire.read_answer(b'\0{"reason":"new","text":"t"}') == Silence("error", "t")


def test_too_large_bodies_are_refused_by_their_limit() -> None:
    with pytest.raises(ValueError, match=str(wire.QUESTION_BYTES_MAX)):
        wire.pack_question("t", random.Random(1).randbytes(wire.QUESTION_BYTES_MAX).hex())
    with pytest.raises(ValueError, match=str(wire.JSON_BYTES_MAX)):
        wire.pack_answer("a" * wire.JSON_BYTES_MAX)
    with pytest.raises(Malformed, match=str(wire.JSON_BYTES_MAX)):
        wire.read_answer(b"\1" + zlib.compress(b" " * wire.JSON_BYTES_MAX + b"{}", 1))


@pytest.mark.parametrize(
    "body",
    [b"", b"\2{}", b"\0", b"\0[]", b"\0{}", b"\0\xff", b"\1{}", b"\1" + zlib.compress(b"{}")[:-1],
     b"\0" + b"[" * 100_000, b'\0{"topic":1,"reason":1}'],
    ids=range(10),
)  # fmt: skip
def test_invalid_bodies_are_malformed(body: bytes) -> None:
    for read in (wire.read_question, wire.read_answer):
        with pytest.raises(Malformed):
            read(body)


def test_frames_are_found_in_pieces_of_any_size() -> None:
    question = Question(2, b"{}", wire.pack_question("facts", None))
    frames = [Frame(wire.WELCOME), Frame(wire.QUESTION, 0xFFFFFFFF, question.encode())]
    data, decoder = b"".join(one.encode() for one in frames), FrameDecoder(100)
    assert [one for byte in data for one in decoder.feed(bytes([byte]))] == frames
    assert Question.read(frames[1].rest) == question


@pytest.mark.parametrize(
    "data",
    [INT.pack(-1), INT.pack(4), INT.pack(1 << 20), Frame(9).encode() * 129],
    ids=["negative", "short", "long", "flood"],
)
def test_bad_streams_are_refused_at_once(data: bytes) -> None:
    with pytest.raises(Malformed):
        FrameDecoder(wire.QUESTION_BYTES_MAX).feed(data)
