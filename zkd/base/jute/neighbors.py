"""The data of the quorum packets that members of a region exchange. Only zkd knows them.

    NEIGHBOUR   a member's `Status`, as the only packet of a connection in each direction
    FEEDS       long[]: the observers of a relay, on the relay's side connection
    MOVED       long session, int cxid: a relay has not forwarded this request

Readers ignore bytes behind the fields that they know, and raise `Malformed`.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from zkd.base.jute.codec import LONG, Malformed

RELAYED_VERSION: Final = 0x17A40
"""The protocol version in OBSERVERINFO by which an observer asks a relay to feed it."""
ANY_LEADER: Final = -1

_STATUS = Struct(">qiqqqq??")
_MOVED = Struct(">qi")


class Stage:
    """The stages through which a member becomes the relay of its region."""

    NONE: Final = 0
    ASKING: Final = 1
    CONNECTING: Final = 2
    FETCHING: Final = 3
    SERVING: Final = 4


class Status(NamedTuple):
    """What a server reports about itself to the servers of its region, which choose a relay."""

    sid: int
    stage: int = Stage.NONE
    leader: int = ANY_LEADER
    epoch: int = 0
    zxid: int = 0
    """The last zxid in the member's log when its role began."""
    attempt: int = 0
    """A number that changes each time the member tries again to follow or observe a leader."""
    voter: bool = False
    steady: bool = False
    """Whether the member has served as its region's relay for syncLimit ticks without a stall."""

    def encode(self) -> bytes:
        return _STATUS.pack(*self)

    @classmethod
    def read(cls, data: bytes | None) -> Status:
        if data is None or len(data) < _STATUS.size:
            raise Malformed("a NEIGHBOUR without its status")
        return cls(*_STATUS.unpack_from(data))


def feeds(sids: Iterable[int]) -> bytes:
    """Encode the data of FEEDS: the IDs of the observers that a relay serves."""
    return b"".join(LONG.pack(sid) for sid in sids)


def read_feeds(data: bytes | None) -> tuple[int, ...]:
    """Decode the data of FEEDS: the IDs of the observers that a relay serves."""
    if data is None or len(data) % LONG.size:
        raise Malformed("FEEDS without a list of server IDs")
    return tuple(sid for (sid,) in LONG.iter_unpack(data))


def moved(session: int, cxid: int) -> bytes:
    """Encode the data of MOVED, by which a relay refuses a request of a session that has moved."""
    return _MOVED.pack(session, cxid)


def read_moved(data: bytes | None) -> tuple[int, int]:
    """Decode the data of MOVED as the session and the cxid of the refused request."""
    if data is None or len(data) < _MOVED.size:
        raise Malformed("MOVED without its request")
    session, cxid = _MOVED.unpack_from(data)
    return session, cxid


def delay(ms: int) -> bytes | None:
    """Encode the data of a COMMIT or SYNC on a side connection, a learner's extra connection for
    leases and heartbeats. `ms` is the age of the reported commit or confirmation; 0 gives None."""
    return LONG.pack(ms) if ms else None


def read_delay(data: bytes | None) -> int:
    """Decode the age in ms that a COMMIT or SYNC gives for its news: 0 if absent, at most 2**40."""
    ms: int = LONG.unpack_from(data)[0] if data and len(data) >= LONG.size else 0
    return min(max(0, ms), 1 << 40)
