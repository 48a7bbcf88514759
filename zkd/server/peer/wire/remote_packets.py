"""The data of the packets that zkd members of different regions add to the quorum protocol.

Source: docs/development/quorum-protocol.md 20.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

from zkd.base.jute.codec import Malformed

PARTS: Final = 1
"""A feature: snapshots are sent in parts and can be resumed."""
COMPRESSION: Final = 2
"""A feature: the connection is compressed after ACKEPOCH, and so are snapshots."""
ID_BYTES: Final = 16

_TAG: Final = b"zkdR"
_AFTER: Final = 4
"""LEADERINFO and ACKEPOCH begin with an int."""
_FEATURES: Final = Struct(">4sI")
_POSITION: Final = Struct(f">{ID_BYTES}sQ")


class Position(NamedTuple):
    """A place in one snapshot: the data of SNAPBEGIN, and a part of ACKEPOCH."""

    id: bytes
    offset: int

    def encode(self) -> bytes:
        return _POSITION.pack(self.id, self.offset)

    @classmethod
    def read(cls, data: bytes | None) -> Position:
        if data is None or len(data) < _POSITION.size:
            raise Malformed("the position in a snapshot is incomplete")
        return cls(*_POSITION.unpack_from(data))


class Terms(NamedTuple):
    """The features that LEADERINFO offers or ACKEPOCH accepts."""

    features: int
    position: Position | None = None
    """In ACKEPOCH: the part of a snapshot that the learner has already."""

    def after(self, data: bytes | None) -> bytes:
        """The usual data of the packet, followed by these terms."""
        position = b"" if self.position is None else self.position.encode()
        return (data or b"") + _FEATURES.pack(_TAG, self.features) + position

    @classmethod
    def read(cls, data: bytes | None) -> Terms:
        """The terms in the data of a packet; no features if it has none. Raises Malformed."""
        added = (data or b"")[_AFTER:]
        if len(added) < _FEATURES.size or not added.startswith(_TAG):
            return cls(0)
        rest = added[_FEATURES.size :]
        return cls(_FEATURES.unpack_from(added)[1], Position.read(rest) if rest else None)
