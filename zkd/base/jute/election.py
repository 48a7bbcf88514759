"""The messages of the election port.

    first message, of the connecting side only:
        long version (-65536, -65535)   long sid   int length   host:port[|host:port...]
        or, from before 3.5, a single long that is not negative: the sid
    then, in both directions:
        int length   notification

A notification has grown over the years: 28 bytes (no epoch), 40 (with the leader's epoch), then
with its version and the sender's configuration. `WireNotification.read` takes all of them and says
None for what Apache ZooKeeper drops silently.
Source: `quorum/QuorumCnxManager.java` (`InitialMessage`), `quorum/FastLeaderElection.java` of
Apache ZooKeeper; docs/development/quorum-protocol.md 11.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final, NamedTuple

from zkd.base.addresses import WILDCARDS
from zkd.base.jute.codec import INT, LONG, Malformed, text

ONE_ADDRESS: Final = -65536
MANY_ADDRESSES: Final = -65535
ANONYMOUS: Final = (1 << 63) - 1
"""The server ID that an observer without an ID sends."""
ADDRESSES_MAX: Final = 2048
MESSAGE_MAX: Final = 512 * 1024
"""The maximum length of a notification in bytes."""
MESSAGE_MIN: Final = 28
"""The minimum length of a notification in bytes. Shorter messages are zkd's extensions."""
VERSION: Final = 0x2
"""The version of notifications that carry a configuration."""

LOOKING: Final = 0
FOLLOWING: Final = 1
LEADING: Final = 2
OBSERVING: Final = 3

POLL: Final = 1
SILENT: Final = 2
OVER: Final = 3
CALL: Final = 4
PRESENT: Final = 5
ABSENT: Final = 6
"""The kinds of `Doubt`, by which members detect failures. POLL asks "do you hear the leader?";
SILENT answers no, and OVER that the leader's epoch has ended. CALL asks "do you have or expect the
same leader as I do?"; PRESENT answers yes, and ABSENT no."""

ASK: Final = 1
OUT: Final = 2
BACK: Final = 3
RESULT: Final = 4
"""The kinds of `Trip`, in their order. A leader sends ASK to a follower, which sends OUT to
another follower. That one answers BACK, and the first sends the leader the RESULT."""
TRIP_BYTES: Final = 32 << 10
"""The length of OUT and BACK. They are several packets of any MTU, so that they meet the losses and
the narrow links that writes would meet."""

_TRIP = Struct(">4sBqqqq")
_TRIP_MARK = b"trip"
_WAIT_REPORT = Struct(">4sQQ")
_WAIT_REPORT_MARK = b"wait"

KEEP: Final = b"keep"
"""zkd's offer to use a connection that the lower ID has opened, and the answer that accepts it."""
PING: Final = b"zkd-ping"
"""zkd's request for a sign of life: a message, or the only bytes of a connection to either port."""
PONG: Final = b"pong"
PONG_BYTES: Final = 12
"""The length of the answer to PING: PONG, and random bytes that identify the sender's process."""

_DOUBT = Struct(">4sBqiq")
_DOUBT_MARK = b"lead"
_WILDCARDS = WILDCARDS | {""}
_INITIAL = Struct(">qqi")
_VOTE = Struct(">iqqqq")
"""The layout of a vote: state, leader, zxid, round, and the leader's epoch."""
_VOTE_BYTES = 40
"""The length in bytes of a notification without a configuration; its version counts as 0."""
_HEAD_BYTES = 44


class Initial(NamedTuple):
    """The first message on the election port: the sender's server ID and addresses, if any."""

    sid: int
    addresses: tuple[tuple[str, int], ...] = ()


def encode_initial(sid: int, addresses: Sequence[tuple[str, int]], *, many: bool) -> bytes:
    """Encode the first message: all addresses if `many` (multiAddress.enabled), else the first."""
    sent = addresses if many else addresses[:1]
    texts = [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in sent]
    raw = "|".join(texts).encode()
    return _INITIAL.pack(MANY_ADDRESSES if many else ONE_ADDRESS, sid, len(raw)) + raw


def read_initial(buf: bytes) -> tuple[Initial, int] | None:
    """Return the first message of a connection and its length, or None if bytes are missing. Raises
    Malformed as soon as a bad version or length has arrived."""
    if len(buf) < 8:
        return None
    if foreign := _other_protocol(buf[:8]):
        raise Malformed(f"it sent {foreign}, but this port expects the election protocol")
    (version,) = LONG.unpack_from(buf)
    if version >= 0:
        return Initial(version), 8
    if version not in (ONE_ADDRESS, MANY_ADDRESSES):
        raise Malformed(f"unknown version {version} of the election protocol")
    if len(buf) < _INITIAL.size:
        return None
    _, sid, size = _INITIAL.unpack_from(buf)
    if not 0 < size <= ADDRESSES_MAX:
        raise Malformed(f"an address of {size} bytes exceeds the limit of {ADDRESSES_MAX}")
    end = _INITIAL.size + size
    if len(buf) < end:
        return None
    addresses = [_address(part) for part in text(buf[_INITIAL.size : end]).split("|")]
    return Initial(sid, tuple(a for a in addresses if a[0] not in _WILDCARDS)), end


def _other_protocol(head: bytes) -> str:
    """Name the foreign protocol, such as TLS, that a connection's first bytes show; else ""."""
    if head.startswith((b"PROXY ", b"\r\n\r\n\0\r\nQ")):
        return "a PROXY protocol header"
    if head.startswith(b"\x16\x03"):
        return "a TLS handshake"
    if all(32 <= byte < 127 or byte in b"\r\n" for byte in head):
        return f"text that begins with {head.decode()!r}"
    return ""


def _address(text: str) -> tuple[str, int]:
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        colon = ""
    if not colon or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise Malformed(f"{text!r} is not host:port")
    return host, int(port)


class WireNotification(NamedTuple):
    """A vote with its sender's state, as in FastLeaderElection."""

    state: int
    leader: int
    zxid: int
    round: int
    """The election round: electionEpoch, the sender's logical clock."""
    peer_epoch: int
    """The epoch of the proposed leader."""
    version: int = VERSION
    """The version of the message format; 0 from servers before 3.4.6."""
    config: str = ""
    """The sender's committed configuration as text; empty if the message has none."""

    def encode(self) -> bytes:
        """Encode the notification without its length. Versions below 2 carry no configuration."""
        head = _VOTE.pack(self.state, self.leader, self.zxid, self.round, self.peer_epoch)
        if self.version < VERSION:
            return head + INT.pack(self.version)
        raw = self.config.encode()
        return head + INT.pack(self.version) + INT.pack(len(raw)) + raw

    @classmethod
    def read(cls, data: bytes) -> WireNotification | None:
        """Decode a message without its length. Return None if it must be dropped: it is too short,
        has an unknown length, or claims a configuration that is longer than the message."""
        size = len(data)
        if size == MESSAGE_MIN:
            state, leader, zxid, round_ = Struct(">iqqq").unpack(data)
            return cls(state, leader, zxid, round_, zxid >> 32, 0)
        if size < _VOTE_BYTES:
            return None
        vote: tuple[int, int, int, int, int] = _VOTE.unpack_from(data)
        if size == _VOTE_BYTES:
            return cls(*vote, version=0)
        if size < _HEAD_BYTES:
            (version,) = INT.unpack_from(data, 36)
            return cls(*vote, version=version) if version < VERSION else None
        version, length = Struct(">ii").unpack_from(data, 36)
        if version < VERSION:
            return cls(*vote, version=version)
        if not 0 <= length <= size - _HEAD_BYTES:
            return None
        return cls(*vote, version, text(data[_HEAD_BYTES : _HEAD_BYTES + length]))


class Doubt(NamedTuple):
    """zkd's query or answer on the election port about whether a leader or a learner is alive.
    Apache ZooKeeper drops the message, because it is shorter than any notification."""

    kind: int
    leader: int
    epoch: int
    """The leader's epoch. A check that two servers have the same leader (CALL) and its answer carry
    a flag instead: 1 if the asker is connected to the leader."""
    asked_ms: int
    """The time of the question by the asker's clock. The answer repeats it."""

    def encode(self) -> bytes:
        """Encode the message without its length."""
        return _DOUBT.pack(_DOUBT_MARK, *self)

    @classmethod
    def read(cls, data: bytes) -> Doubt | None:
        """Decode a message without its length prefix; None if it is of another type."""
        if len(data) != _DOUBT.size or not data.startswith(_DOUBT_MARK):
            return None
        return cls(*_DOUBT.unpack(data)[1:])


class Trip(NamedTuple):
    """zkd's message by which a leader learns how quickly its followers could commit without it. It
    goes only to servers whose heartbeats have `BeatWaits`."""

    kind: int
    sid: int
    """In ASK and RESULT the other follower; in OUT and BACK the leader."""
    asked_ms: int
    """The time of ASK by the leader's clock."""
    time_ms: int = 0
    """In OUT and BACK the time of OUT by its sender's clock; in RESULT the round trip."""
    own_ms: int = 0
    """The longest wait for a disk or a processor on the followers that the trip has passed."""

    def encode(self) -> bytes:
        """Encode the message without its length."""
        head = _TRIP.pack(_TRIP_MARK, *self)
        return head.ljust(TRIP_BYTES, b"\0") if self.kind in (OUT, BACK) else head

    @classmethod
    def read(cls, data: bytes) -> Trip | None:
        """Decode a message without its length prefix; None if it is of another type."""
        if len(data) < _TRIP.size or not data.startswith(_TRIP_MARK):
            return None
        return cls(*_TRIP.unpack_from(data)[1:])


class WaitReport(NamedTuple):
    """zkd's message with the figures of its sender's own waits (`zkd/zab/health.py`). Release 1.3.0
    drops it, because it is shorter than any notification."""

    disk_ms: int
    cpu_ms: int

    def encode(self) -> bytes:
        """Encode the message without its length."""
        return _WAIT_REPORT.pack(_WAIT_REPORT_MARK, *self)

    @classmethod
    def read(cls, data: bytes) -> WaitReport | None:
        """Decode a message without its length prefix; None if it is of another type."""
        if len(data) != _WAIT_REPORT.size or not data.startswith(_WAIT_REPORT_MARK):
            return None
        return cls(*_WAIT_REPORT.unpack(data)[1:])


def is_notification(message: bytes) -> bool:
    """Whether a message is a notification, rather than one of zkd's extensions."""
    return len(message) >= MESSAGE_MIN and not message.startswith(_TRIP_MARK)


def frame(message: bytes) -> bytes:
    """Put the length in front of a message."""
    return INT.pack(len(message)) + message


class MessageDecoder:
    """Splits the election port's stream into messages of at most MESSAGE_MAX bytes."""

    __slots__ = ("_buffer",)

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Add `data` to the stream, and return the complete messages. Raises Malformed."""
        buf = self._buffer
        buf += data
        messages: list[bytes] = []
        pos = 0
        while len(buf) - pos >= 4:
            (size,) = INT.unpack_from(buf, pos)
            if not 0 < size <= MESSAGE_MAX:
                raise Malformed(
                    f"a notification of {size} bytes exceeds the limit of {MESSAGE_MAX}"
                )
            if len(buf) - pos - 4 < size:
                break
            messages.append(bytes(buf[pos + 4 : pos + 4 + size]))
            pos += 4 + size
        del buf[:pos]
        return messages
