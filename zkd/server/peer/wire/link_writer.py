"""The outgoing direction of a link: a queue of packets and producers, optionally compressed."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from zkd.server.peer.wire.compression import Deflater, Linger, stored

WRITE_BYTES = 1 << 20
"""The approximate maximum size of one write to the transport, and of one inflated slice."""
COMPRESS_BYTES = 128 << 10
"""The bytes that a link compresses in one iteration of the loop, which also sends heartbeats."""
HIGH_WATER = 256 << 10
"""The number of bytes in the transport's buffer at which writing pauses."""


class LinkWriter:
    """The outgoing direction of a link.

    Items leave in the order in which they were queued. An item is either encoded packets or a
    `Producer`. Only a running producer may call `write`, `drained` and `fileno`, which raise
    ConnectionError if the link has ended."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._open = False
        """True from the end of the login to the end of the link."""
        self._end_reason = ""
        self._queue: deque[bytes | Producer] = deque()
        self.backlog_bytes = 0
        """The number of queued bytes that the transport does not have yet."""
        self.producing: asyncio.Task[None] | None = None
        """The running producer. The queue waits until it returns."""
        self._flush_scheduled = False
        self._paused = False
        self._writable = asyncio.Event()
        self._compression: _Compression | None = None
        self.linger: Linger | None = None
        """The rule by which a compressed link delays small writes; None: it never does."""

    def open(self, transport: asyncio.Transport) -> None:
        """Begin to write: the login is over."""
        self._transport, self._open = transport, True
        self._writable.set()
        self.flush()

    def compress(self, count: Callable[[int, int], None]) -> None:
        """Write frames from now on (see `Link.compress`)."""
        self._compression = _Compression(count)

    def write_last(self) -> None:
        """Write the queue before the link is closed, without waiting for the next iteration."""
        if self.producing is None:
            self.flush()
        if self._compression is not None and self._transport is not None:
            self._flush_frames(self._transport, self._compression, WRITE_BYTES)

    def end(self, reason: str) -> None:
        """Drop the queue, and wake a producer that waits."""
        self._open, self._end_reason = False, reason
        self._queue.clear()
        self.backlog_bytes = 0
        self._writable.set()

    # -- the queue -----------------------------------------------------------------------------

    @property
    def queued_bytes(self) -> int:
        """The bytes that wait for the peer, in the queue and in the transport (not the kernel)."""
        buffered = self._transport.get_write_buffer_size() if self._transport else 0
        return self.backlog_bytes + buffered

    @property
    def queued_items(self) -> int:
        """The number of items that wait for the peer, including a partly written one."""
        deflating = self._compression is not None and self._compression.deflater.waiting > 0
        return len(self._queue) + (deflating or self.queued_bytes > self.backlog_bytes)

    def add(self, data: bytes) -> None:
        self._queue.append(data)
        self.backlog_bytes += len(data)

    def add_producer(self, producer: Producer) -> None:
        self._queue.append(producer)

    def flush_soon(self) -> None:
        """Flush after this iteration of the loop, so that its items leave in one write."""
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write as much of the queue as the transport accepts."""
        self._flush_scheduled = False
        transport = self._transport
        if transport is None or not self._open:
            return
        if self._compression is not None:
            if not self._lingers(self._compression):
                self._flush_frames(transport, self._compression, COMPRESS_BYTES)
            return
        while self._queue and self.producing is None and not self._paused:
            data = self._next_batch()
            if data:
                self.backlog_bytes -= len(data)
                transport.write(data)

    def pause(self) -> None:
        """Stop writing: the transport's buffer is full."""
        self._paused = True
        self._writable.clear()

    def resume(self) -> None:
        self._paused = False
        self._writable.set()
        self.flush()

    def _next_batch(self) -> bytes:
        """Take whole items from the queue, which must not be empty. If the first item is a
        producer, start it and return b""."""
        queue = self._queue
        batch: list[bytes] = []
        size = 0
        while queue and size < WRITE_BYTES:
            item = queue.popleft()
            if not isinstance(item, bytes):
                if batch:
                    queue.appendleft(item)
                else:
                    self.producing = self._loop.create_task(self._run(item))
                break
            batch.append(item)
            size += len(item)
        return batch[0] if len(batch) == 1 else b"".join(batch)

    async def _run(self, producer: Producer) -> None:
        try:
            await producer(self)
        finally:
            self.producing = None
        self.flush()

    # -- frames --------------------------------------------------------------------------------

    def _flush_frames(
        self, transport: asyncio.Transport, compression: _Compression, limit: int
    ) -> None:
        while compression.spent < limit and self.producing is None and not self._paused:
            if compression.deflater.waiting:
                transport.write(self._deflate(compression, limit))
            elif self._queue:
                compression.deflater.feed(self._next_batch())
            else:
                return

    def _deflate(self, compression: _Compression, limit: int) -> bytes:
        """Return the frames of as many waiting bytes as `limit` still allows in this iteration."""
        deflater = compression.deflater
        before = deflater.waiting
        frames = deflater.take(limit - compression.spent)
        size = before - deflater.waiting
        if not compression.spent:
            self._loop.call_soon(self._next_iteration, compression)
        compression.spent += size
        if self.producing is None:
            self.backlog_bytes -= size
        compression.count(size, len(frames))
        return frames

    def _next_iteration(self, compression: _Compression) -> None:
        compression.spent = 0
        self.flush()

    def _lingers(self, compression: _Compression) -> bool:
        """Return whether the queue has to wait for more items. If so, schedule a flush."""
        if self.linger is None or not self._queue:
            return False
        wait_s = self.linger.wait_s(self.backlog_bytes, self._loop.time())
        if wait_s and not compression.lingering:
            compression.lingering = True
            self._loop.call_later(wait_s, self._lingered, compression)
        return wait_s > 0

    def _lingered(self, compression: _Compression) -> None:
        compression.lingering = False
        self.flush()

    # -- for the running producer --------------------------------------------------------------

    async def write(self, data: bytes, *, compressible: bool = True) -> None:
        """Send bytes, and wait until the transport has room for more."""
        transport, compression = self._live_transport(), self._compression
        if compression is None or not compressible:
            transport.write(data if compression is None else stored(data))
            await self._writable.wait()
            self._live_transport()
            return
        compression.deflater.feed(data)
        while compression.deflater.waiting:
            if compression.spent < COMPRESS_BYTES:
                transport.write(self._deflate(compression, COMPRESS_BYTES))
                await self._writable.wait()
            else:
                await asyncio.sleep(0)
            self._live_transport()

    async def drained(self) -> None:
        """Wait until the kernel has every byte that was written."""
        transport = self._live_transport()
        transport.set_write_buffer_limits(high=0)
        try:
            while transport.get_write_buffer_size():
                await self._writable.wait()
                self._live_transport()
        finally:
            if not transport.is_closing():  # a closed transport would raise
                transport.set_write_buffer_limits(high=HIGH_WATER, low=0)

    def fileno(self) -> int | None:
        """Return the socket, to which another process may write after `drained`; None under TLS."""
        fd = plain_fileno(self._live_transport())
        return None if fd < 0 else fd

    def _live_transport(self) -> asyncio.Transport:
        # A TLS transport ends one iteration of the loop before it reports that.
        if not self._open or self._transport is None or self._transport.is_closing():
            raise ConnectionError(self._end_reason or "closed")
        return self._transport


Producer = Callable[[LinkWriter], Awaitable[None]]
"""A coroutine function that writes a history or a snapshot, at the pace at which the peer reads.
OSError, OperatorError and apsw.Error end the link, with their text as the reason."""


class _Compression:
    """The state that a writer has once its link is compressed."""

    def __init__(self, count: Callable[[int, int], None]) -> None:
        self.deflater = Deflater()
        self.count = count
        self.spent = 0
        """The bytes compressed in this iteration. If not 0, `_next_iteration` is scheduled."""
        self.lingering = False
        """Whether `_lingered` is scheduled."""


def plain_fileno(transport: asyncio.Transport) -> int:
    """Return the descriptor of the transport's socket; -1 under TLS."""
    if transport.get_extra_info("sslcontext") is not None:
        return -1
    return int(transport.get_extra_info("socket").fileno())
