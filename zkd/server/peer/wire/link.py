"""One connection on the quorum port. Both ends use the same class.

Sending never blocks and never waits for the peer: what does not leave at once stays in a queue, in
order. An item of the queue is bytes (packets that are encoded already), or a producer: a coroutine
that writes for a while (history, a snapshot), at the pace at which the peer reads, and before
whatever was queued after it. What is sent in one round of the event loop leaves in one write. When
more than `queue_bytes_max` waits, the peer is too slow, and the link ends: nothing is dropped
silently.

Receiving: packets as they come, whole batches of what one read gave. Behind a SNAP the link stops
to read: `begin_stream` hands the socket, or the bytes, to somebody else until `end_stream`.
A peer that says nothing for the read timeout is taken for dead; the time that this side did not
want to read, was itself writing by a producer, or stood still, does not count.

After `compress` both directions are frames (compression.py). In a round of the loop a link
compresses about COMPRESS_BYTES, however large an item is and however often it is flushed, and
inflates about WRITE_BYTES. The rest waits for the next round. With `linger`, small writes also wait
for each other (linger.py).
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, cast

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute import quorum
from zkd.base.jute.codec import DEFAULT_LIMIT, Malformed
from zkd.base.jute.quorum import Kind, Packet, PacketDecoder
from zkd.server.peer.wire.compression import Deflater, Inflater, stored
from zkd.server.peer.wire.linger import Linger
from zkd.server.peer.wire.reachability import acknowledges, unanswered_ms
from zkd.server.peer.wire.sockets import Address, Exchange, discard_unsent, log

QUEUE_BYTES_MAX = 256 << 20
WRITE_BYTES = 1 << 20
"""At most so much is handed to the transport at a time."""
COMPRESS_BYTES = 128 << 10
"""How much a link compresses in one round of the loop, which must also send heartbeats."""
HIGH_WATER = 256 << 10
FIRST_MAX = 4096
"""Longest first packet of a learner."""
EXCHANGE_MAX = 64 << 10
CLOSE_WITHIN_S = 2.0
"""A peer has so long to read what was sent before the end, and to close its side."""


class LinkEvents(Protocol):
    """What a link reports; called from the loop, never from within a method of the link."""

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        """What has come, in order. A SNAP is always the last: see `begin_stream`."""

    def on_closed(self, link: Link, reason: str) -> None:
        """The end, once, whoever wanted it."""


class Sink(Protocol):
    """Where a producer writes."""

    async def write(self, data: bytes, *, compressible: bool = True) -> None:
        """Send bytes; returns when there is room for more. OSError: the link has ended."""

    async def drained(self) -> None:
        """Wait until the kernel has everything that was written."""

    def fileno(self) -> int | None:
        """The socket itself, for another process to write to after `drained`; None under TLS."""


Producer = Callable[[Sink], Awaitable[None]]
"""Writes whole packets, or what follows a SNAP, and returns when it has written all. OSError,
OperatorError and apsw.Error end the link, with their text as the reason."""


class Traffic:
    """Packets of one connection since it began, or since operators had them forgotten."""

    __slots__ = ("established_ms", "received", "requests", "sent")

    def __init__(self) -> None:
        self.established_ms = int(time.time() * 1000)
        """Unix time."""
        self.received = self.sent = self.requests = 0
        """`sent`: without the history or snapshot that it began with; `requests`: of `received`."""

    def forget(self) -> None:
        """Begin to count anew."""
        self.received = self.sent = self.requests = 0

    def count(self, packets: list[Packet]) -> None:
        """These have come."""
        self.received += len(packets)
        for packet in packets:
            if packet[0] == Kind.REQUEST:
                self.requests += 1


class Link(asyncio.Protocol):
    """One connection on the quorum port. All methods are for the loop's own thread."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        events: LinkEvents,
        *,
        where: str,
        limit: int = DEFAULT_LIMIT,
        queue_bytes_max: int = QUEUE_BYTES_MAX,
        exchange: Exchange | None = None,
        learner_first: bool = False,
        read_timeout_s: float | None = None,
    ) -> None:
        """`limit`: jute.maxbuffer and its extra size. `learner_first`: the first packet must be
        FOLLOWERINFO, OBSERVERINFO, SIDE or NEIGHBOUR, and short."""
        self.loop = loop
        self.events = events
        self.where = where
        self.reason = ""
        self.failure: Exception | None = None
        """The error with which a producer has ended this link."""
        self.ready: asyncio.Future[None] = loop.create_future()
        """Done when packets may be exchanged; ConnectionError if it does not come to that."""
        self.ended: asyncio.Future[None] = loop.create_future()
        """Done as soon as `closed` is true."""
        self.closed = False
        self.dialed: Address = ("", 0)
        """The address to which this server has connected, if it has."""
        self.unfinished = False
        """Bytes have come that completed no packet, or see `progressed`. Whoever looks at it resets
        it."""
        self.traffic = Traffic()
        self._limit = limit
        self._learner_first = learner_first
        self._decoder = PacketDecoder(FIRST_MAX if learner_first else limit)
        self._exchange = exchange
        self._exchanged = 0
        self._transport: asyncio.Transport | None = None
        self._queue: deque[bytes | Producer] = deque()
        self._queued = 0
        self._queue_max = queue_bytes_max
        self._flushing = False
        self._write_paused = False
        self._writable = asyncio.Event()
        self._producing: asyncio.Task[None] | None = None
        self._read_paused = False
        self._stream: Callable[[bytes], None] | None = None
        self._timeout = read_timeout_s
        self._timer: asyncio.TimerHandle | None = None
        self._heard = self._due = 0.0
        self._deflater: Deflater | None = None
        self._counted: Callable[[int, int], None] | None = None
        self._compressed = 0
        """The bytes compressed in this round. If not 0, a call of `_next_round` is scheduled."""
        self._inflater: Inflater | None = None
        self._inflating = False
        """A call of `_inflate` is scheduled."""
        self.linger: Linger | None = None
        """The rule by which a compressed link delays small writes."""
        self._lingering = False
        """A call of `_lingered` is scheduled."""

    def compress(self, counted: Callable[[int, int], None]) -> None:
        """Use frames in both directions from now on; nothing may be queued. `counted` gets the
        number of bytes before and after each compression."""
        self._deflater, self._inflater, self._counted = Deflater(), Inflater(), counted

    def _compress_slice(self, deflater: Deflater, limit: int) -> bytes:
        """The frames of as many waiting bytes as `limit` still allows in this round."""
        before = deflater.waiting
        frames = deflater.take(limit - self._compressed)
        size = before - deflater.waiting
        if not self._compressed:
            self.loop.call_soon(self._next_round)
        self._compressed += size
        if self._producing is None:
            self._queued -= size
        if self._counted is not None:
            self._counted(size, len(frames))
        return frames

    def _next_round(self) -> None:
        self._compressed = 0
        self.flush()

    # -- sending -------------------------------------------------------------------------------

    @property
    def queued_bytes(self) -> int:
        """Bytes that wait for the peer to read, here and in the transport (not in the kernel)."""
        waiting = self._transport.get_write_buffer_size() if self._transport else 0
        return self._queued + waiting

    @property
    def queued_items(self) -> int:
        """What was sent and waits for the peer to read, counted by calls."""
        begun = self._deflater is not None and self._deflater.waiting > 0
        return len(self._queue) + (begun or self.queued_bytes > self._queued)

    def send(self, data: bytes) -> None:
        """Queue encoded packets; they leave after this round of the loop."""
        self.put(data)
        self._flush_soon()

    def put(self, data: bytes) -> None:
        """Queue encoded packets; the caller has to `flush` them."""
        if self.closed or not data:
            return
        self._queue.append(data)
        self._queued += len(data)
        if self._queued > self._queue_max:
            self.reset(f"too slow: {self._queued} bytes are waiting for the peer to read them")

    def produce(self, producer: Producer) -> None:
        """Queue a producer; what is sent after this call follows what it writes."""
        if self.closed:
            return
        self._queue.append(producer)
        self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._flushing:
            self._flushing = True
            self.loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write what waits."""
        self._flushing = False
        transport = self._transport
        if transport is None or self.closed or not self.ready.done():
            return
        if self._deflater is not None:
            if not self._lingers():
                self._flush_compressed(transport, self._deflater, COMPRESS_BYTES)
            return
        while self._queue and self._producing is None and not self._write_paused:
            data = self._next_batch()
            if data:
                self._queued -= len(data)
                transport.write(data)

    def _lingers(self) -> bool:
        """Whether the queue has to wait. If so, a flush is scheduled."""
        if self.linger is None or not self._queue:
            return False
        wait_s = self.linger.wait_s(self._queued, self.loop.time())
        if wait_s and not self._lingering:
            self._lingering = True
            self.loop.call_later(wait_s, self._lingered)
        return wait_s > 0

    def _lingered(self) -> None:
        self._lingering = False
        self.flush()

    def _flush_compressed(
        self, transport: asyncio.Transport, deflater: Deflater, limit: int
    ) -> None:
        while self._compressed < limit and self._producing is None and not self._write_paused:
            if deflater.waiting:
                transport.write(self._compress_slice(deflater, limit))
            elif self._queue:
                deflater.feed(self._next_batch())
            else:
                return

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
                    self._producing = self.loop.create_task(self._produce(item))
                break
            batch.append(item)
            size += len(item)
        return batch[0] if len(batch) == 1 else b"".join(batch)

    async def _produce(self, producer: Producer) -> None:
        reason = ""
        try:
            await producer(_Sink(self))
        except (OSError, OperatorError, apsw.Error) as e:
            reason, self.failure = str(e) or type(e).__name__, e.with_traceback(None)
            if not isinstance(e, ConnectionError):  # this server's own fault
                log.warning("history.not_sent", peer=self.where, reason=reason)
        except BaseException as e:
            self.abort(f"a producer failed: {e!r}")
            raise
        finally:
            self._producing = None
            self._heard = self.loop.time()
        if reason:
            self.abort(reason)
        else:
            self.flush()

    # -- receiving -----------------------------------------------------------------------------

    def pause_reading(self) -> None:
        """Read no more: the peer is held back by TCP."""
        self._read_paused = True
        if self._transport is not None and not self.closed:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Read again."""
        self._read_paused = False
        self._heard = self.loop.time()
        if self._inflater is not None:
            self._inflate_soon()
        elif self._transport is not None and not self.closed and not self._decoder.stopped:
            self._transport.resume_reading()

    def progressed(self) -> None:
        """The peer has taken more of a snapshot or a history: it is not silent."""
        self._heard = self.loop.time()
        self.unfinished = True

    def set_read_timeout(self, seconds: float | None) -> None:
        """How long the peer may say nothing, from now on."""
        self._timeout = seconds
        self._heard = self.loop.time()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if seconds is not None and self._transport is not None and not self.closed:
            self._check_after(seconds)

    def _check_after(self, seconds: float) -> None:
        self._due = self.loop.time() + seconds
        self._timer = self.loop.call_at(self._due, self._check_heard)

    def _check_heard(self) -> None:
        self._timer = None
        if self.closed or self._timeout is None:
            return
        now = self.loop.time()
        if self._read_paused or self._decoder.stopped or self._producing is not None:
            self._heard = now
        late = now - self._due
        if late > self._timeout / 10:
            self._heard += late  # this process has stood still: what has come is not read yet
        left = self._heard + self._timeout - now
        if left <= 0:
            self.reset(f"no data for {self._timeout:g} s")
        else:
            self._check_after(left)

    def begin_stream(self, on_bytes: Callable[[bytes], None] | None = None) -> tuple[bytes, int]:
        """After a SNAP: the bytes that were read beyond it, and the socket (-1 under TLS). With
        `on_bytes` what comes from now on goes there, else nothing is read here."""
        assert self._decoder.stopped
        assert self._transport is not None
        rest = self._decoder.take_rest()
        self._decoder.stopped = True
        self._stream = on_bytes
        if on_bytes is not None and not self._read_paused:
            self._transport.resume_reading()
        return rest, self._fileno()

    def hold_stream(self, hold: bool) -> None:
        """Stop, or go on, to read for `on_bytes`."""
        assert self._transport is not None
        if not self.closed:
            (self._transport.pause_reading if hold else self._transport.resume_reading)()

    def end_stream(self, extra: bytes) -> None:
        """The stream has ended; `extra` was read beyond it: packets follow."""
        self._stream = None
        self._heard = self.loop.time()
        if self.closed:
            return
        self._decoder.take_rest()
        assert self._transport is not None
        if not self._read_paused:
            self._transport.resume_reading()
        if extra:
            self._received(extra)

    @property
    def under_tls(self) -> bool:
        """Whether the bytes on the socket differ from the protocol's bytes."""
        assert self._transport is not None
        return self._transport.get_extra_info("sslcontext") is not None

    def socket(self) -> Any:
        """The socket, for reading its options; None if the link has ended."""
        if self.closed or self._transport is None or self._transport.is_closing():
            return None
        return self._transport.get_extra_info("socket")

    def _fileno(self) -> int:
        assert self._transport is not None
        if self.under_tls:
            return -1
        return int(self._transport.get_extra_info("socket").fileno())

    # -- the end -------------------------------------------------------------------------------

    def close(self, reason: str) -> None:
        """End it after what has been sent; producers are not waited for.

        Only this side's half is closed, until the peer closes the other: were bytes of it to come
        to a closed socket, the kernel would answer by a reset, and the peer, about to write more,
        would lose the last packets that it has not read."""
        if self.closed:
            return
        self.reason = self.reason or reason
        transport = self._transport
        if self._producing is None:
            self.flush()
        if self._deflater is not None and transport is not None:  # there is no next round
            self._flush_compressed(transport, self._deflater, WRITE_BYTES)
        self._end()
        if transport is None or transport.is_closing():
            return
        if transport.can_write_eof():
            transport.write_eof()
            transport.resume_reading()
        else:
            transport.close()  # TLS says goodbye in both directions by itself
        self.loop.call_later(CLOSE_WITHIN_S, self.reset, reason)

    async def works(self, within_s: float) -> bool:
        """Whether the machine at the other end still knows this connection."""
        return self._transport is not None and await acknowledges(self._transport, within_s)

    def unanswered_ms(self) -> int:
        """See `reachability.py`."""
        return unanswered_ms(self._transport)

    def abort(self, reason: str) -> None:
        """End it at once."""
        self.reason = self.reason or reason
        self._end()
        if self._transport is not None:
            self._transport.abort()

    def reset(self, reason: str) -> None:
        """End a link that is taken for dead. After `abort` the kernel keeps sending its bytes."""
        if self._transport is not None and not self._transport.is_closing():
            discard_unsent(self._transport)
        self.abort(reason)

    def _end(self) -> None:
        self.closed = True
        self._queue.clear()
        self._queued = 0
        self._writable.set()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self.ended.done():
            self.ended.set_result(None)
        if not self.ready.done():
            self.ready.set_exception(ConnectionError(self.reason or "closed"))
            self.ready.exception()  # whoever waits gets it; nobody has to

    # -- called by the transport ---------------------------------------------------------------

    def connection_made(self, made: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, made)
        transport.set_write_buffer_limits(high=HIGH_WATER, low=0)
        self._writable.set()
        if self.closed:
            transport.abort()
            return
        self.set_read_timeout(self._timeout)
        if self._exchange is None:
            self._be_ready()
            return
        self._exchange.woken = self._exchange_woken
        first = self._exchange.begin()
        if first:
            transport.write(first)
        if self._exchange.done:
            self._be_ready()

    def _be_ready(self) -> None:
        self.ready.set_result(None)
        self.flush()

    def data_received(self, data: bytes) -> None:
        if self.closed:
            return
        self._heard = self.loop.time()
        if self._stream is not None:
            self._stream(data)
            return
        if self._inflater is not None:
            self._inflater.feed(data)
            if not self._inflater.ready:
                self.unfinished = True
            elif not self._inflating:
                self._inflate()
            return
        try:
            if self._exchange is not None:
                data = self._give_exchange(self._exchange, data)
            if data and not self.closed:
                self._received(data)
        except Malformed as e:
            self.abort(str(e))

    def _inflate_soon(self) -> None:
        if not self._inflating:
            self._inflating = True
            self.loop.call_soon(self._inflate)

    def _inflate(self) -> None:
        """Take a slice of the frames that have come. Nothing is read while further ones wait."""
        self._inflating = False
        inflater, transport = self._inflater, self._transport
        if inflater is None or transport is None or not self._reads():
            return
        try:
            data = inflater.take(WRITE_BYTES)
        except Malformed as e:
            self.abort(str(e))
            return
        if data:
            self._received(data)
        if not self._reads():
            return
        if inflater.ready:
            transport.pause_reading()
            self._inflate_soon()
        else:
            transport.resume_reading()

    def _reads(self) -> bool:
        return not (self.closed or self._read_paused or self._decoder.stopped)

    def _exchange_woken(self) -> None:
        self.data_received(b"")

    def _give_exchange(self, exchange: Exchange, data: bytes) -> bytes:
        """Bytes before the first packet; what is left when the exchange is over."""
        self._exchanged += len(data)
        if self._exchanged > EXCHANGE_MAX:
            raise Malformed("too many bytes before the first packet")
        answer = exchange.feed(data)
        if answer and self._transport is not None:
            self._transport.write(answer)
        if not exchange.done:
            return b""
        self._exchange = None
        self._be_ready()
        return exchange.rest

    def _received(self, data: bytes) -> None:
        try:
            packets = self._decoder.feed(data)
            if packets and self._learner_first:
                packets += self._first(packets)
        except Malformed as e:
            self.abort(str(e))
            return
        if self._decoder.stopped and self._transport is not None:
            self._transport.pause_reading()
        if packets:
            self.traffic.count(packets)
            if self.linger is not None:
                self.linger.received(packets, self.loop.time())
            self.events.on_packets(self, packets)
        else:
            self.unfinished = True

    def _first(self, packets: list[Packet]) -> list[Packet]:
        """Check the first packet; what the decoder finds under its true limit."""
        kind = packets[0][0]
        if kind not in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO, Kind.SIDE, Kind.NEIGHBOUR):
            raise Malformed(f"its first packet is {quorum.name(kind)}: it is not a learner")
        self._learner_first = False
        self._decoder.limit = self._limit
        return self._decoder.feed(self._decoder.take_rest())

    def pause_writing(self) -> None:
        self._write_paused = True
        self._writable.clear()

    def resume_writing(self) -> None:
        self._write_paused = False
        self._writable.set()
        self.flush()

    def eof_received(self) -> None:
        self.reason = self.reason or "the peer has closed the connection"

    def connection_lost(self, exc: Exception | None) -> None:
        self.reason = self.reason or (str(exc) if exc else "closed")
        self._end()
        if self._producing is not None:
            self._producing.cancel()
        self._exchange = None  # it refers to this link
        self.events.on_closed(self, self.reason)


class _Sink:
    """A link's side of a producer."""

    def __init__(self, link: Link) -> None:
        self._link = link

    def _transport(self) -> asyncio.Transport:
        link = self._link
        # A TLS transport ends one iteration of the loop before it reports that.
        if link.closed or link._transport is None or link._transport.is_closing():
            raise ConnectionError(link.reason or "closed")
        return link._transport

    async def write(self, data: bytes, *, compressible: bool = True) -> None:
        link, transport = self._link, self._transport()
        deflater = link._deflater
        if deflater is None or not compressible:
            transport.write(data if deflater is None else stored(data))
            await link._writable.wait()
            self._transport()
            return
        deflater.feed(data)
        while deflater.waiting:
            if link._compressed < COMPRESS_BYTES:
                transport.write(link._compress_slice(deflater, COMPRESS_BYTES))
                await link._writable.wait()
            else:
                await asyncio.sleep(0)
            self._transport()

    async def drained(self) -> None:
        transport = self._transport()
        transport.set_write_buffer_limits(high=0)
        try:
            while transport.get_write_buffer_size():
                await self._link._writable.wait()
                self._transport()
        finally:
            if not transport.is_closing():  # a closed transport would raise
                transport.set_write_buffer_limits(high=HIGH_WATER, low=0)

    def fileno(self) -> int | None:
        self._transport()
        found = self._link._fileno()
        return None if found < 0 else found
