"""The form of a snapshot between regions: the snapshot stream and a seal, in frames.

The seal is the SHA-256 of the zxid and the whole stream. It shows that the parts, which may have
arrived over several connections, are one snapshot. The frames are described in compression.py.
"""

from __future__ import annotations

import hashlib
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.server.peer.wire.compression import Deflater, Inflater, stored
from zkd.storage.apache.snapshot_file import CHUNK, Readable, Writable

SEAL_BYTES: Final = 32
_WHERE: Final = "the snapshot from another region"


class FrameWriter:
    """A file for `write_stream`. Call `seal` after the last write."""

    def __init__(self, file: Writable, zxid: int, *, compress: bool) -> None:
        self._file = file
        self._frames = Deflater().frames if compress else stored
        self._hash = hashlib.sha256(zxid.to_bytes(8, "big", signed=True))

    def write(self, data: bytes, /) -> None:
        self._hash.update(data)
        self._file.write(self._frames(data))

    def seal(self) -> None:
        self._file.write(stored(self._hash.digest()))


class FrameReader:
    """A file for `read_stream`. Call `verify` after the stream. Both raise OperatorError."""

    def __init__(self, file: Readable, zxid: int) -> None:
        self._file = file
        self._inflater = Inflater()
        self._hash = hashlib.sha256(zxid.to_bytes(8, "big", signed=True))
        self._last = b""
        """The last bytes that were read. They are not hashed yet, because they may be the seal."""

    def read(self, size: int, /) -> bytes:
        while not self._inflater.ready:
            if not (data := self._file.read(CHUNK)):
                return b""
            self._inflater.feed(data)
        try:
            content = self._inflater.take(size)
        except Malformed as e:
            raise OperatorError(str(e), _WHERE) from e
        unhashed = self._last + content
        self._hash.update(unhashed[:-SEAL_BYTES])
        self._last = unhashed[-SEAL_BYTES:]
        return content

    def verify(self, rest: bytes) -> None:
        """Check the seal. `rest`: the bytes that were read beyond the end of the stream."""
        while len(rest) <= SEAL_BYTES and (more := self.read(1)):
            rest += more
        if rest != self._hash.digest():
            raise OperatorError("the checksum of the whole snapshot is wrong", _WHERE)
