"""A ring buffer in shared memory, for the long messages from one process to another.

A Unix socket allocates and clears pages for each long message, and copies it in and out. Here the
sender copies it once, and sends only its place through the socket.

The ring has no plain shared counter, because a CPU such as ARM may reorder reads and writes. The
socket orders the sender's writes before the receiver's reads. A semaphore orders those reads before
the sender's next writes to the same bytes. The receiver posts it once when it has mapped the
buffer, and once for each message. See docs/development/architecture.md, "Shared memory".
"""

from __future__ import annotations

import mmap
from collections import deque
from typing import Any, Final

from zkd.base.bus.semaphore import SEMAPHORE_BYTES, Semaphore
from zkd.base.pieces import Encoded

BUFFER_BYTES: Final = 4 << 20
"""The size of the buffer. Only the pages that have been used take memory."""
FIRST: Final = 64
"""The offset of the first message, behind the cache line of the semaphore."""


class SharedBuffer:
    """One end of the buffer. The sender calls `put`, and the receiver `get` and `release`."""

    def __init__(self, descriptor: int, *, sender: bool) -> None:
        """Map a file of BUFFER_BYTES. The sender must do so first. Raises OSError."""
        self._bytes: Any = memoryview(mmap.mmap(descriptor, BUFFER_BYTES))
        released = Semaphore(self._bytes[FIRST - SEMAPHORE_BYTES : FIRST], create=sender)
        self._post, self._try_wait = released.post, released.try_wait
        if not sender:
            self._post()
        self._has_receiver = False
        self._starts: deque[int] = deque()
        """The offsets of the messages that the receiver may still read, oldest first."""
        self._end = FIRST

    def put(self, frame: Encoded) -> int:
        """Store a message and return its offset, or 0 if there is no room or no receiver yet."""
        if not self._has_receiver and self._try_wait() != 0:
            return 0
        self._has_receiver = True
        starts, size = self._starts, len(frame)
        while starts and self._try_wait() == 0:
            starts.popleft()
        start, limit = FIRST, BUFFER_BYTES  # an empty buffer restarts, where the CPU has it cached
        if starts:
            oldest: int = starts[0]
            if self._end <= oldest:
                start, limit = self._end, oldest
            elif self._end + size <= BUFFER_BYTES:
                start = self._end
            else:
                limit = oldest
        if start + size > limit:
            return 0
        self._end = start + size
        if isinstance(frame, bytes):
            self._bytes[start : self._end] = frame
        else:
            at = start
            for piece in frame.pieces:
                end = at + len(piece)
                self._bytes[at:end] = piece
                at = end
        starts.append(start)
        return start

    def get(self, start: int, size: int) -> Any:
        """Return a view of the next message, which is valid until `release`."""
        return self._bytes[start : start + size]

    def release(self) -> None:
        """Let the sender overwrite the oldest message. Call this once for each `get`."""
        self._post()
