"""The send queue of a quorum connection, with optional compression."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from zkd.base.pieces import Encoded, Pieces, joined
from zkd.server.peer.wire.compression import Deflater, Linger, stored
from zkd.zab.faults import CLOSED

WRITE_BYTES = 1 << 20
"""About how many bytes a link writes to its transport, or decompresses, in one step."""
COMPRESS_BYTES = 128 << 10
"""The maximum bytes compressed per connection and event loop turn, so heartbeats stay on time."""
HIGH_WATER = 256 << 10
"""The number of bytes in the transport's buffer at which writing pauses."""
ENTRY_BYTES: Final = 200
"""The memory of an entry in the queue, without its packets."""


class DeferredPackets:
    """Queued packets that take no memory until they are written."""

    def __init__(self, size: int) -> None:
        self.size = size

    def take(self) -> bytes:
        """Return the packets. If that fails, end the link and return b""."""
        raise NotImplementedError


class LinkWriter:
    """The send queue of a quorum connection. It holds encoded packets and `Producer` functions,
    which write a DIFF or a snapshot when their turn comes. `write`, `drained` and `fileno` are only
    for the running producer, and raise ConnectionError if the connection has ended."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._open = False
        """True from the end of the login to the end of the link."""
        self._end_reason = ""
        self._queue: deque[Encoded | DeferredPackets | Producer] = deque()
        self.backlog_bytes = 0
        """The number of queued bytes that the transport does not have yet."""
        self.deferred_bytes = 0
        """The part of `backlog_bytes` that is not in memory."""
        self.producing: asyncio.Task[None] | None = None
        """The task that is writing a DIFF or a snapshot; the queue waits until it ends."""
        self._flush_scheduled = False
        self._paused = False
        self._writable = asyncio.Event()
        self._compression: _Compression | None = None
        self.linger: Linger | None = None
        """Delays small writes on a compressed connection to combine them; None: no delay."""

    def open(self, transport: asyncio.Transport) -> None:
        """Begin to write: the login is over."""
        self._transport, self._open = transport, True
        self._writable.set()
        self.flush()

    def compress(self, count: Callable[[int, int], None]) -> None:
        """Compress all further output; `count` gets the sizes before and after compression."""
        self._compression = _Compression(count)

    def write_last(self) -> None:
        """Flush before the connection is closed, without delaying small writes."""
        if self.producing is None:
            self.flush()
        if self._compression is not None and self._transport is not None:
            self._flush_frames(self._transport, self._compression, WRITE_BYTES)

    def end(self, reason: str) -> None:
        """Drop the queue when the connection ends, and wake a task that waits to write."""
        self._open, self._end_reason = False, reason
        self._queue.clear()
        self.backlog_bytes = self.deferred_bytes = 0
        self._writable.set()

    # -- the queue -----------------------------------------------------------------------------

    @property
    def queued_bytes(self) -> int:
        """The unsent bytes in this queue and in the transport's buffer, not in the kernel."""
        buffered = self._transport.get_write_buffer_size() if self._transport else 0
        return self.backlog_bytes + buffered

    @property
    def queued_items(self) -> int:
        """The number of queue entries that are not completely sent."""
        deflating = self._compression is not None and self._compression.deflater.waiting > 0
        return len(self._queue) + (deflating or self.queued_bytes > self.backlog_bytes)

    @property
    def memory_bytes(self) -> int:
        """The memory that the queue takes."""
        return self.backlog_bytes - self.deferred_bytes + ENTRY_BYTES * len(self._queue)

    def defer(self, packets: DeferredPackets) -> None:
        self._queue.append(packets)
        self.backlog_bytes += packets.size
        self.deferred_bytes += packets.size

    def add(self, data: Encoded) -> None:
        self._queue.append(data)
        self.backlog_bytes += len(data)

    def add_producer(self, producer: Producer) -> None:
        self._queue.append(producer)

    def flush_soon(self) -> None:
        """Schedule a flush after this event loop iteration, to combine packets in one write."""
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
                if isinstance(data, bytes):
                    transport.write(data)
                else:
                    transport.writelines(data.pieces)
            if self.deferred_bytes:  # a fast peer must not keep the loop
                self.flush_soon()
                break

    def pause(self) -> None:
        """Stop writing: the transport's buffer is full."""
        self._paused = True
        self._writable.clear()

    def resume(self) -> None:
        self._paused = False
        self._writable.set()
        self.flush()

    def _next_batch(self) -> Encoded:
        """Dequeue about WRITE_BYTES of packets and return them, joined except for large data. If a
        `Producer` is at the head of the queue, start the producer instead and return b""."""
        queue = self._queue
        pieces: list[bytes] = []
        batch: list[bytes] = []
        size = 0
        while queue and size < WRITE_BYTES:
            item = queue.popleft()
            if isinstance(item, DeferredPackets):
                self.deferred_bytes -= item.size
                item = item.take()
                if not item:
                    return b""
            elif not isinstance(item, (bytes, Pieces)):
                if size:
                    queue.appendleft(item)
                else:
                    self.producing = self._loop.create_task(self._run(item))
                break
            size += len(item)
            if isinstance(item, bytes):
                batch.append(item)
            else:
                batch.append(item.pieces[0])
                pieces += (b"".join(batch), *item.pieces[1:])
                batch = []
        last = batch[0] if len(batch) == 1 else b"".join(batch)
        if pieces and last:
            pieces.append(last)
        return Pieces(pieces) if pieces else last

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
                compression.deflater.feed(joined(self._next_batch()))
            else:
                return

    def _deflate(self, compression: _Compression, limit: int) -> bytes:
        """Compress and return pending output, up to `limit` bytes per event loop iteration."""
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
        """Return whether to delay a small write for more packets to join; if so, set a timer."""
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
        """Send bytes of a DIFF or snapshot, and wait until the transport has room for more."""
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
        """Return the socket's descriptor (None under TLS). Await `drained` before using it."""
        fd = plain_fileno(self._live_transport())
        return None if fd < 0 else fd

    def _live_transport(self) -> asyncio.Transport:
        # A TLS transport ends one iteration of the loop before it reports that.
        if not self._open or self._transport is None or self._transport.is_closing():
            raise ConnectionError(self._end_reason or CLOSED)
        return self._transport


Producer = Callable[[LinkWriter], Awaitable[None]]
"""A coroutine function that writes a DIFF or a snapshot, as fast as the learner reads. If it raises
OSError, OperatorError or apsw.Error, the connection ends with that error as its reason."""


class _Compression:
    """The compressor of one connection's output, with its byte count for this loop iteration."""

    def __init__(self, count: Callable[[int, int], None]) -> None:
        self.deflater = Deflater()
        self.count = count
        self.spent = 0
        """The bytes compressed in this event loop iteration, to enforce COMPRESS_BYTES."""
        self.lingering = False
        """Whether a timer is set to flush a delayed small write."""


def plain_fileno(transport: asyncio.Transport) -> int:
    """Return the descriptor of the transport's socket; -1 under TLS."""
    if transport.get_extra_info("sslcontext") is not None:
        return -1
    return int(transport.get_extra_info("socket").fileno())
