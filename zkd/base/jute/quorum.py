"""QuorumPackets, the messages of the quorum port.

    int type   long zxid   buffer data   vector<Id{ustring scheme, ustring id}> authinfo

The packets stand back to back in the stream without any length around them: a reader must take a
packet apart to find its end. A packet is the plain tuple `(type, zxid, data, authinfo)`; data None
(null) and b"" are different things, authinfo None is null. The data of each type have their pair of
functions here; a function `read_...` raises `Malformed`.
Source: `zookeeper.jute`, `quorum/Leader.java`, `quorum/Learner.java`, `quorum/LearnerHandler.java`
of Apache ZooKeeper; docs/development/quorum-protocol.md 3, 7 and 9.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from struct import Struct
from typing import Any, Final, NamedTuple

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

from zkd.base.jute.codec import DEFAULT_LIMIT, INT, LONG, NULL, Malformed, string, text
from zkd.base.pieces import PIECE_BYTES, Encoded, Pieces, joined

Authinfo = tuple[tuple[str, str], ...] | None
"""The authenticated identities of a client, as (scheme, id) pairs."""

Packet = tuple[int, int, bytes | None, Authinfo]
"""Type, zxid, data, authinfo. A plain tuple: unless compiled, a named type takes twice as long."""
PACKET_KIND: Final = 0


class Kind:
    """Packet types. From 0x7A01 on they are zkd's own: Apache ZooKeeper warns, and ignores them."""

    REQUEST: Final = 1
    PROPOSAL: Final = 2
    ACK: Final = 3
    COMMIT: Final = 4
    PING: Final = 5
    REVALIDATE: Final = 6
    SYNC: Final = 7
    INFORM: Final = 8
    COMMIT_AND_ACTIVATE: Final = 9
    NEW_LEADER: Final = 10
    FOLLOWER_INFO: Final = 11
    UP_TO_DATE: Final = 12
    DIFF: Final = 13
    TRUNC: Final = 14
    SNAP: Final = 15
    OBSERVER_INFO: Final = 16
    LEADER_INFO: Final = 17
    ACK_EPOCH: Final = 18
    INFORM_AND_ACTIVATE: Final = 19
    DIFFERS: Final = 0x7A01
    HAND_OVER: Final = 0x7A02
    REACH: Final = 0x7A03
    SIDE: Final = 0x7A10
    QUORUM_CHECK: Final = 0x7A11
    IDENTITY: Final = 0x7A12
    BEAT: Final = 0x7A20
    SNAP_BEGIN: Final = 0x7A30
    SNAP_PART: Final = 0x7A31
    SNAP_PROGRESS: Final = 0x7A32
    NEIGHBOUR: Final = 0x7A40
    FEEDS: Final = 0x7A41
    MOVED: Final = 0x7A42
    ROOM: Final = 0x7A50
    FULL: Final = 0x7A51
    MARKS: Final = 0x7A60
    SESSION_KEY: Final = 0x7A70
    KEY_HOLDERS: Final = 0x7A71
    COMMIT_POINT: Final = 0x7A80


NAMES: Final[dict[int, str]] = {
    value: name.replace("_", "") for name, value in vars(Kind).items() if isinstance(value, int)
}
"""The name of each packet type, as in Apache ZooKeeper's logs."""

PROTOCOL_VERSION: Final = 0x10000
IDS_MAX: Final = 4096
"""The maximum number of client identities (scheme and id) in one packet."""
ENCODED_IDS: Final = 256
"""The size of the cache of encoded client identities, in entries."""

_LEARNER_INFO = Struct(">qiq")
_TOUCH = Struct(">qi")
_MARK: Final = Struct(">qq")
_VALID = Struct(">q?")
_BEAT = Struct(">q?")
_BEAT_WAITS = Struct(">qq?")
_VOTE = Struct(">qqqq")
_HEAD_BYTES: Final = 16
"""The length of a packet's type, zxid and data length."""
_REQUEST_HEAD: Final = 16
"""The length of a REQUEST's session, cxid and operation."""


def name(kind: int) -> str:
    """The name of a packet type, for logs."""
    return NAMES.get(kind, f"type {kind}")


# -- packets -----------------------------------------------------------------------------------


def encode(kind: int, zxid: int, data: bytes | None = None, authinfo: Authinfo = None) -> bytes:
    return encode_all([(kind, zxid, data, authinfo)])


def encode_all(packets: Iterable[Packet]) -> bytes:
    return joined(encode_in_pieces(packets))


def encode_in_pieces(packets: Iterable[Packet]) -> Encoded:
    """Encode packets without a copy of their large data."""
    out = _PacketWriter()
    for kind, zxid, data, authinfo in packets:
        out.write(kind, zxid, data, NULL if authinfo is None else _encoded_ids(authinfo))
    return out.result()


class _PacketWriter:
    def __init__(self) -> None:
        self._out = BytesWriter()
        self._pieces: list[Any] = []
        """The bytes that precede those in `_out`."""

    def write(self, kind: int, zxid: int, data: bytes | None, ids: bytes) -> None:
        """Append a packet. `ids` is its encoded authinfo."""
        out = self._out
        write_i32_be(out, kind)
        write_i64_be(out, zxid)
        if data is None:
            write_i32_be(out, -1)
        else:
            write_i32_be(out, len(data))
            if len(data) < PIECE_BYTES:
                out.write(data)
            else:
                self._pieces += (out.getvalue(), data)
                out.truncate(0)
        out.write(ids)

    def result(self) -> Encoded:
        last = self._out.getvalue()
        return Pieces([*self._pieces, last]) if self._pieces else last


@lru_cache(ENCODED_IDS)
def _encoded_ids(authinfo: tuple[tuple[str, str], ...]) -> bytes:
    parts = [INT.pack(len(authinfo))]
    for scheme, identity in authinfo:
        parts += (string(scheme), string(identity))
    return b"".join(parts)


def encode_proposals(txns: Iterable[tuple[int, bytes]], kind: int = Kind.PROPOSAL) -> Encoded:
    """Encode a PROPOSAL packet, or one of `kind`, for each (zxid, body)."""
    out = _PacketWriter()
    for zxid, body in txns:
        out.write(kind, zxid, body, NULL)
    return out.result()


def encode_history(txns: Iterable[tuple[int, bytes]]) -> bytes:
    """Encode a PROPOSAL and a COMMIT for each (zxid, body), as in a DIFF."""
    out = _PacketWriter()
    for zxid, body in txns:
        out.write(Kind.PROPOSAL, zxid, body, NULL)
        out.write(Kind.COMMIT, zxid, None, NULL)
    return joined(out.result())


def encode_commits(zxids: Iterable[int]) -> bytes:
    return _encode_bare(Kind.COMMIT, zxids)


def encode_acks(zxids: Iterable[int]) -> bytes:
    return _encode_bare(Kind.ACK, zxids)


def _encode_bare(kind: int, zxids: Iterable[int]) -> bytes:
    """Encode one packet without data for each zxid."""
    out = BytesWriter()
    for zxid in zxids:
        write_i32_be(out, kind)
        write_i64_be(out, zxid)
        write_i64_be(out, -1)  # no data, no authinfo
    return out.getvalue()


class PacketDecoder:
    """Splits the quorum port's stream into packets; a length above `limit` raises Malformed. A raw
    snapshot may follow a SNAP packet, so decoding pauses there until `take_rest`."""

    __slots__ = (
        "_data_end",
        "_held",
        "_ids",
        "_ids_bytes",
        "_need",
        "held_bytes",
        "limit",
        "stopped",
    )

    def __init__(self, limit: int = DEFAULT_LIMIT) -> None:
        self.limit = limit
        """The limit in bytes for a packet's data, and for its authinfo (from jute.maxbuffer)."""
        self.stopped = False
        """Whether decoding has paused after a SNAP packet, because a raw snapshot may follow."""
        self._held: list[Any] = []
        """The pieces that have arrived of an incomplete packet."""
        self.held_bytes = 0
        self._need = 1
        self._data_end = 0
        """The offset at which the data of that packet ends, if the data is large; otherwise 0."""
        self._ids: Authinfo = None
        """The identities that were read last: most clients of a learner have the same ones."""
        self._ids_bytes = NULL

    def feed(self, data: bytes) -> list[Packet]:
        """Add `data` to the stream and return the packets that are now complete. After Malformed
        the caller must close the connection."""
        packets: list[Packet] = []
        pos = 0
        if self.held_bytes or self.stopped:
            if self.stopped or self.held_bytes + len(data) < self._need:
                self._hold(data)
                return packets
            pos = self._complete(data, packets)
            if not pos:
                self._held.append(data)
                data = self.take_rest()
        pos = self._parse(data, pos, packets)
        if pos < len(data):
            self._hold(memoryview(data)[pos:])
        return packets

    def take_rest(self) -> bytes:
        """Remove and return the undecoded bytes, such as a snapshot's start; clear `stopped`."""
        rest = b"".join(self._held)
        self._held, self.held_bytes, self._need, self._data_end = [], 0, 1, 0
        self.stopped = False
        return rest

    def _hold(self, piece: Any) -> None:
        """Keep bytes of an incomplete packet. Short pieces are joined, to bound their number."""
        held = self._held
        self.held_bytes += len(piece)
        if len(piece) >= PIECE_BYTES:
            held.append(piece)
        elif held and isinstance(held[-1], bytearray):
            held[-1].extend(piece)
        else:
            held.append(bytearray(piece))

    def _complete(self, last: bytes, packets: list[Packet]) -> int:
        """Append the held packet to `packets`, if its data is large and both its data and its
        authinfo end in `last`. The data is copied once. Return the packet's end in `last`, or 0."""
        cut = self._data_end - self.held_bytes
        if cut < 0 or cut + 4 > len(last):
            return 0
        first = memoryview(self._held[0])
        head = bytes(first[:_HEAD_BYTES])
        kind: int = read_i32_be(head, 0)
        authinfo: Authinfo = None
        end = cut + 4
        if read_i32_be(last, cut) != -1:
            authinfo, end = self._authinfo(last, cut, kind)
        if end > len(last) or kind == Kind.SNAP:
            return 0
        data = b"".join([first[_HEAD_BYTES:], *self._held[1:], memoryview(last)[:cut]])
        packets.append((kind, read_i64_be(head, 4), data, authinfo))
        self._held, self.held_bytes, self._data_end = [], 0, 0
        return end

    def _parse(self, buf: bytes, pos: int, packets: list[Packet]) -> int:
        """Append the complete packets in `buf` from `pos` on to `packets`; return their end."""
        end = len(buf)
        while True:
            at = pos + _HEAD_BYTES
            if at + 4 > end:
                self._need = _HEAD_BYTES if end < at else self._checked(buf, pos)
                return pos
            kind: int = read_i32_be(buf, pos)
            zxid: int = read_i64_be(buf, pos + 4)
            size: int = read_i32_be(buf, pos + 12)
            data: bytes | None = None
            if size != -1:
                if size < 0 or size > self.limit:
                    self._checked(buf, pos)
                after = at + size
                if after + 4 > end:
                    self._need = after + 4 - pos
                    self._data_end = after - pos if size >= PIECE_BYTES else 0
                    return pos
                data = buf[at:after]
                at = after
            if read_i32_be(buf, at) == -1:
                packets.append((kind, zxid, data, None))
                pos = at + 4
            elif buf.startswith(self._ids_bytes, at):
                packets.append((kind, zxid, data, self._ids))
                pos = at + len(self._ids_bytes)
            else:
                authinfo, after = self._authinfo(buf, at, kind)
                if after > end:
                    self._need = after - pos
                    return pos
                self._ids, self._ids_bytes = authinfo, buf[at:after]
                packets.append((kind, zxid, data, authinfo))
                pos = after
            if kind == Kind.SNAP:
                self.stopped = True
                return pos

    def _checked(self, buf: bytes, pos: int) -> int:
        """The minimum length of the packet at `pos`. Raises Malformed for an invalid length."""
        size: int = read_i32_be(buf, pos + 12)
        if size < -1 or size > self.limit:
            raise Malformed(
                f"a packet of {name(read_i32_be(buf, pos))} claims {size} bytes of data, but the "
                f"limit is {self.limit} (the sender is not a ZooKeeper server, or has a different "
                "jute.maxbuffer)"
            )
        return _HEAD_BYTES + max(size, 0) + 4

    def _authinfo(self, buf: bytes, pos: int, kind: int) -> tuple[Authinfo, int]:
        """Decode a packet's authinfo at offset `pos`; return (identities, end offset). If `buf` is
        too short, return None and the length that `buf` needs at least."""
        count: int = read_i32_be(buf, pos)
        if count > IDS_MAX:
            raise Malformed(f"a packet of {name(kind)} claims {count} identities")
        start, end = pos, len(buf)
        pos += 4
        texts: list[str] = []
        for left in range(2 * count, 0, -1):
            if pos + 4 * left > end:
                return None, pos + 4 * left
            size: int = read_i32_be(buf, pos)
            pos += 4
            if size < -1 or pos + size - start > self.limit:
                raise Malformed(f"a packet of {name(kind)} has an identity of {size} bytes")
            after = pos + max(size, 0)
            if after > end:
                return None, after + 4 * (left - 1)
            texts.append(text(buf[pos:after]))
            pos = after
        return tuple(zip(texts[::2], texts[1::2], strict=True)), pos


# -- the data of packets -----------------------------------------------------------------------


class LearnerInfo(NamedTuple):
    """The data of FOLLOWERINFO and OBSERVERINFO."""

    sid: int | None
    """The learner's server ID. If it is None, the leader assigns a negative one."""
    protocol_version: int = PROTOCOL_VERSION
    config_version: int = 0
    """The version of the configuration that the learner has committed."""
    identity: bytes = b""
    """The learner's ensemble identity, as JSON. Apache ZooKeeper sends and reads none."""

    def encode(self) -> bytes:
        """Encode the data of FOLLOWERINFO or OBSERVERINFO. `sid` must not be None."""
        numbers = _LEARNER_INFO.pack(self.sid, self.protocol_version, self.config_version)
        return numbers + self.identity

    @classmethod
    def read(cls, data: bytes | None) -> LearnerInfo:
        """Decode the data, including the shorter forms of old servers, which lack the versions."""
        if data is None:
            return cls(None, 1)
        if len(data) >= _LEARNER_INFO.size:
            sid, protocol, version = _LEARNER_INFO.unpack_from(data)
            rest = data[_LEARNER_INFO.size :]
            return cls(sid, protocol, version, rest if rest.startswith(b"{") else b"")
        if len(data) >= 12:
            return cls(*_TOUCH.unpack_from(data))
        return cls(read_long(data, "LearnerInfo"), 1)


def read_int(data: bytes | None, what: str) -> int:
    """Read the int that begins a packet's data. `what` names the packet in an error."""
    if data is None or len(data) < 4:
        raise Malformed(f"{what} without its number")
    return int(INT.unpack_from(data)[0])


def read_long(data: bytes | None, what: str) -> int:
    """Read the long that begins a packet's data. `what` names the packet in an error."""
    if data is None or len(data) < 8:
        raise Malformed(f"{what} without its number")
    return int(LONG.unpack_from(data)[0])


NO_QUORUM: Final = -1
"""In `BeatWaits`: the other servers achieve nothing without the recipient."""


class BeatWaits(NamedTuple):
    """What a heartbeat says about the health of its sender (`zkd/zab/waits.py`)."""

    link_ms: int
    """From a leader: the present round trip on the recipient's main connection."""
    quorum_ms: int
    """From a leader: how long its writes wait for a quorum, or NO_QUORUM. From a learner: how long
    they waited when it has recently stood aside as the leader, or 0."""
    aside: bool
    """From a learner: it should not become the leader."""


def beat(echo_ms: int, busy: bool, waits: BeatWaits | None = None) -> bytes:
    """Encode a heartbeat between leader and learner. `echo_ms` estimates the receiver's clock: its
    last heartbeat's timestamp plus the ms since then, or -1. `busy`: the next ones may be late."""
    return _BEAT.pack(echo_ms, busy) + (b"" if waits is None else _BEAT_WAITS.pack(*waits))


def read_beat(data: bytes) -> tuple[int, bool]:
    """Decode a heartbeat as (the receiver's estimated clock in ms, whether the sender is busy)."""
    if len(data) < _BEAT.size:
        raise Malformed(f"BEAT with {len(data)} bytes")
    echo_ms, busy = _BEAT.unpack_from(data)
    return int(echo_ms), bool(busy)


def read_beat_waits(data: bytes) -> BeatWaits | None:
    """Decode the waits at the end of a heartbeat; None if its sender measures none."""
    if len(data) < _BEAT.size + _BEAT_WAITS.size:
        return None
    return BeatWaits(*_BEAT_WAITS.unpack_from(data, _BEAT.size))


def touches(table: Mapping[int, int]) -> bytes:
    """Encode a learner's answer to PING: its touched sessions with their timeouts in ms."""
    return b"".join([_TOUCH.pack(session, timeout) for session, timeout in table.items()])


def read_touches(data: bytes | None) -> list[tuple[int, int]]:
    """Decode a learner's answer to PING as pairs of session and timeout in ms."""
    if not data:
        return []
    if len(data) % _TOUCH.size:
        raise Malformed(f"a touch table of {len(data)} bytes")
    return list(_TOUCH.iter_unpack(data))


def request(session: int, cxid: int, op: int, body: bytes) -> bytes:
    """Encode the data of REQUEST, with which a learner forwards a client's request."""
    out = BytesWriter()
    write_i64_be(out, session)
    write_i32_be(out, cxid)
    write_i32_be(out, op)
    return out.getvalue() + body


def read_request(data: bytes | None) -> tuple[int, int, int, bytes]:
    """Decode the data of REQUEST as (session, cxid, operation, body)."""
    if data is None or len(data) < _REQUEST_HEAD:
        raise Malformed("a REQUEST without its header")
    return read_i64_be(data, 0), read_i32_be(data, 8), read_i32_be(data, 12), data[_REQUEST_HEAD:]


def marks(by_server: Mapping[int, int]) -> bytes:
    """Encode the data of MARKS: the zxid that each voter's disk has reached."""
    return b"".join([_MARK.pack(sid, zxid) for sid, zxid in by_server.items()])


def read_marks(data: bytes | None) -> dict[int, int]:
    """Decode the data of MARKS. Raises Malformed."""
    if data is None or len(data) % _MARK.size:
        raise Malformed("MARKS does not consist of pairs of a server ID and a zxid")
    return dict(_MARK.iter_unpack(data))


def holders(has_key: Mapping[int, bool]) -> bytes:
    """Encode the data of KEYHOLDERS: whether each observer has stored the session key."""
    return b"".join([_VALID.pack(sid, has) for sid, has in has_key.items()])


def read_holders(data: bytes | None) -> dict[int, bool]:
    """Decode the data of KEYHOLDERS. Raises Malformed."""
    if data is None or len(data) % _VALID.size:
        raise Malformed("KEYHOLDERS does not consist of pairs of a server ID and a boolean")
    return dict(_VALID.iter_unpack(data))


def revalidate(session: int, timeout_ms: int) -> bytes:
    """Encode a learner's REVALIDATE, which asks whether a session is still valid."""
    return _TOUCH.pack(session, timeout_ms)


def read_revalidate(data: bytes | None) -> tuple[int, int]:
    """Decode a learner's REVALIDATE as (session, timeout in ms)."""
    if data is None or len(data) < _TOUCH.size:
        raise Malformed("a REVALIDATE without its session")
    session, timeout = _TOUCH.unpack_from(data)
    return session, timeout


def revalidated(session: int, valid: bool) -> bytes:
    """Encode the leader's answer to REVALIDATE."""
    return _VALID.pack(session, valid)


def read_revalidated(data: bytes | None) -> tuple[int, bool]:
    """Decode the leader's answer to REVALIDATE as (session, valid)."""
    if data is None or len(data) < _VALID.size:
        raise Malformed("an answer to REVALIDATE without its session")
    session, valid = _VALID.unpack_from(data)
    return session, valid


def differs(digest: int) -> bytes:
    """Encode the data of DIFFERS: a follower's tree digest that differs from the leader's."""
    return digest.to_bytes(8, "big")


def read_differs(data: bytes | None) -> int:
    """Decode the data of DIFFERS: a follower's tree digest that differs from the leader's."""
    if data is None or len(data) != 8:
        raise Malformed("DIFFERS without a digest")
    return int.from_bytes(data, "big")


def appoint(leader: int, zxid: int, round_: int, peer_epoch: int) -> bytes:
    """Encode HAND_OVER, the vote by which a leader names its successor to avoid an election."""
    return _VOTE.pack(leader, zxid, round_, peer_epoch)


def read_appointed(data: bytes) -> tuple[int, int, int, int]:
    """Decode the vote in HAND_OVER as (leader, zxid, round, peer epoch)."""
    if len(data) != _VOTE.size:
        raise Malformed("HANDOVER with an incomplete vote")
    leader, zxid, round_, peer_epoch = _VOTE.unpack(data)
    return leader, zxid, round_, peer_epoch


def designate(leader: int, body: bytes = b"") -> bytes:
    """Encode the next leader's ID for COMMITANDACTIVATE, or with `body` for INFORMANDACTIVATE."""
    return LONG.pack(leader) + body
