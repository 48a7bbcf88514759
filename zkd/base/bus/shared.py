"""A ring buffer in shared memory, for the long messages from one process to another.

A Unix socket allocates and clears pages for each long message, and copies it in and out. Here the
sender copies it once, and sends only its place through the socket. The first 8 bytes count the
messages that the receiver has released, plus 1 once it has mapped the buffer.
"""

from __future__ import annotations

import mmap
from collections import deque
from typing import Any, Final

BUFFER_BYTES: Final = 4 << 20
"""The size of the buffer. Only the pages that have been used take memory."""
FIRST: Final = 64
"""The offset of the first message, behind the cache line of the counter."""


class SharedBuffer:
    """One end of the buffer. The sender calls `put`, and the receiver `get` and `release`."""

    def __init__(self, descriptor: int) -> None:
        """Map a file of BUFFER_BYTES. Raises OSError."""
        self._bytes: Any = memoryview(mmap.mmap(descriptor, BUFFER_BYTES))
        self._released: Any = self._bytes[:8].cast("Q")
        self._count = 1
        """The value of the shared counter once all messages so far are released."""
        self._starts: deque[int] = deque()
        """The offsets of the messages that the receiver may still read, oldest first."""
        self._end = FIRST

    def put(self, frame: bytes) -> int:
        """Store a message and return its offset, or 0 if there is no room or no receiver yet."""
        released: int = self._released[0]
        if not released:
            return 0
        starts, size = self._starts, len(frame)
        while len(starts) > self._count - released:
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
        self._bytes[start : self._end] = frame
        self._count += 1
        starts.append(start)
        return start

    def get(self, start: int, size: int) -> Any:
        """Return a view of the next message, which is valid until `release`."""
        self._count += 1
        return self._bytes[start : start + size]

    def release(self) -> None:
        """Let the sender use the buffer, and overwrite all messages that `get` has returned."""
        self._released[0] = self._count
