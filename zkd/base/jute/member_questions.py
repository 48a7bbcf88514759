"""The questions that members ask each other on the election port, and their answers.

    first message, from the asker:   long MARK   long sid
    frame: int length   byte kind   int number   rest
    rest of a QUESTION: long sid of the receiver   short length   identity of the ensemble   body
    rest of an ANSWER: body
    body: byte compression (0 none, 1 zlib)   JSON

The peer process passes a body on without decoding it. See docs/development/quorum-protocol.md 21.
"""

from __future__ import annotations

import json
import zlib
from struct import Struct
from typing import Any, Final, Literal, NamedTuple, get_args

from zkd.base.escape import visible
from zkd.base.jute.codec import INT, LONG, Malformed
from zkd.base.jute.election import Initial

QUESTION_BYTES_MAX: Final = 256 << 10
ANSWER_BYTES_MAX: Final = 8 << 20
"""The maximum bytes of a question's and of an answer's body as sent, possibly compressed."""
JSON_BYTES_MAX: Final = 32 << 20
"""The limit in bytes for the uncompressed JSON of a question or an answer."""
TIMEOUT_S_MAX: Final = 60.0
COMPRESS_FROM_BYTES: Final = 4096
TEXT_MAX: Final = 1000
"""The maximum number of characters in the explanation of why a member gave no answer."""
FRAMES_AT_ONCE_MAX: Final = 128
"""The maximum number of frames in one read from the socket; more are refused as malformed."""

MARK: Final = b"\xffzkd-ask"
"""The first bytes of a connection for questions between members. As a long they are negative, so
the election port cannot mistake them for a server ID."""
WELCOME: Final = 1
QUESTION: Final = 2
ANSWER: Final = 3
"""The values of `Frame.kind`. The receiver skips a frame of an unknown kind."""
PING: Final = b""
"""The body of a question that asks only whether the admin process runs."""

_PLAIN: Final = b"\x00"
_ZLIB: Final = b"\x01"
_HEAD: Final = Struct(">BI")
_RECEIVER: Final = Struct(">qH")
_ENVELOPE_BYTES: Final = 4096

Reason = Literal["unreachable", "timeout", "apache", "older", "refused", "error"]


class Silence(NamedTuple):
    """Why a member has given no answer. `text` is a clause such as "it runs Apache ZooKeeper"."""

    reason: Reason
    text: str


# ---- bodies


def pack_question(topic: str, arguments: Any, *, compress: bool = True) -> bytes:
    """The body of a question. Raises ValueError if it is too large."""
    return _pack({"topic": topic, "arguments": arguments}, QUESTION_BYTES_MAX, compress)


def read_question(body: bytes) -> tuple[str, Any]:
    """The topic and the arguments of a question. Raises Malformed."""
    content = _unpack(body)
    if not isinstance(content.get("topic"), str):
        raise Malformed("the question has no topic")
    return content["topic"], content.get("arguments")


def pack_answer(answer: Any, *, compress: bool = True) -> bytes:
    """The body of an answer. Raises ValueError if it is too large."""
    return _pack({"answer": answer}, ANSWER_BYTES_MAX, compress)


def pack_silence(reason: Reason, text: str) -> bytes:
    """Encode the body of an ANSWER that says why a member has given no answer."""
    return _pack({"reason": reason, "text": text[:TEXT_MAX]}, ANSWER_BYTES_MAX, compress=False)


def read_answer(body: bytes) -> Any:
    """Return the answer in an ANSWER's body, or a `Silence` if it has none. Raises Malformed."""
    content = _unpack(body)
    if "answer" in content:
        return content["answer"]
    reason, text = content.get("reason"), content.get("text")
    if not isinstance(reason, str) or not isinstance(text, str):
        raise Malformed("it contains neither an answer nor a reason")
    known: tuple[Reason, ...] = get_args(Reason)
    return Silence(
        next((name for name in known if name == reason), "error"), visible(text[:TEXT_MAX])
    )


def _pack(value: dict[str, Any], limit: int, compress: bool) -> bytes:
    text = json.dumps(value, separators=(",", ":")).encode()
    if len(text) > JSON_BYTES_MAX:
        raise ValueError(f"{len(text)} bytes of JSON exceed the limit of {JSON_BYTES_MAX}")
    large = compress and len(text) >= COMPRESS_FROM_BYTES
    body = _ZLIB + zlib.compress(text, 1) if large else _PLAIN + text
    if len(body) > limit:
        raise ValueError(f"a message of {len(body)} bytes exceeds the limit of {limit}")
    return body


def _unpack(body: bytes) -> dict[str, Any]:
    packing, text = body[:1], body[1:]
    if packing not in (_PLAIN, _ZLIB):
        raise Malformed("its packing is unknown")
    try:
        if packing == _ZLIB:
            stream = zlib.decompressobj()
            text = stream.decompress(text, JSON_BYTES_MAX + 1)
            if not stream.eof or len(text) > JSON_BYTES_MAX:
                raise ValueError(f"it is cut off, or exceeds the limit of {JSON_BYTES_MAX} bytes")
        content = json.loads(text, parse_constant=lambda _: None)
    except (ValueError, RecursionError, zlib.error) as error:
        raise Malformed(f"its JSON cannot be read: {error}") from None
    if not isinstance(content, dict):
        raise Malformed("its JSON is not an object")
    return content


# ---- frames


def encode_greeting(sid: int) -> bytes:
    """The first message of a connection for questions."""
    return MARK + LONG.pack(sid)


def read_greeting(data: bytes) -> tuple[Initial, int] | None:
    """Decode the first message of a connection for questions: (sender, length); None if partial."""
    end = len(MARK) + LONG.size
    return (Initial(*LONG.unpack_from(data, len(MARK))), end) if len(data) >= end else None


class Frame(NamedTuple):
    """One message on a connection for questions. An ANSWER repeats its QUESTION's `number`."""

    kind: int
    number: int = 0
    rest: bytes = b""

    def encode(self) -> bytes:
        """The frame with its length in front."""
        head = INT.pack(_HEAD.size + len(self.rest)) + _HEAD.pack(self.kind, self.number)
        return head + self.rest


class Question(NamedTuple):
    """The payload of a QUESTION frame. `receiver` is the ID of the server that is asked."""

    receiver: int
    identity: bytes
    """The identity of the asker's ensemble, as JSON."""
    body: bytes

    def encode(self) -> bytes:
        """Encode the question as the payload of a frame."""
        return _RECEIVER.pack(self.receiver, len(self.identity)) + self.identity + self.body

    @classmethod
    def read(cls, rest: bytes) -> Question:
        """Decode the payload of a QUESTION frame. Raises Malformed."""
        if len(rest) >= _RECEIVER.size:
            receiver, size = _RECEIVER.unpack_from(rest)
            end = _RECEIVER.size + size
            if size <= _ENVELOPE_BYTES and end <= len(rest):
                return cls(receiver, rest[_RECEIVER.size : end], rest[end:])
        raise Malformed("a question has an invalid header")


class FrameDecoder:
    """Finds frames in a stream that comes in pieces of any size."""

    def __init__(self, body_bytes_max: int) -> None:
        self._limit = body_bytes_max + _ENVELOPE_BYTES
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[Frame]:
        """Add `data` to the stream, and return the complete frames. Raises Malformed."""
        buffer = self._buffer
        buffer += data
        frames: list[Frame] = []
        while len(buffer) >= INT.size:
            (size,) = INT.unpack_from(buffer)
            if not _HEAD.size <= size <= self._limit:
                raise Malformed(f"a frame has {size} bytes; the limit is {self._limit}")
            end = INT.size + size
            if len(buffer) < end:
                break
            if len(frames) == FRAMES_AT_ONCE_MAX:
                raise Malformed(f"more than {FRAMES_AT_ONCE_MAX} frames have come at once")
            kind, number = _HEAD.unpack_from(buffer, INT.size)
            frames.append(Frame(kind, number, bytes(buffer[INT.size + _HEAD.size : end])))
            del buffer[:end]
        return frames
