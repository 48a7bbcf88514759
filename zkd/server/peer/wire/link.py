"""One connection on the quorum port. Both ends use the same classes.

    Link          opens and closes the connection, and receives
    LinkWriter    sends, without ever blocking (link_writer.py)
    _ReadTimer    ends the connection if the other server is silent

Incoming bytes are read in one of four modes:

    login      before the first packet, if SASL is configured: the bytes go to an `Exchange`
    packets    the bytes are decoded, and the packets of one read are reported together
    frames     after `compress`: the bytes are inflated first (compression.py)
    stream     after a SNAP: the bytes are a snapshot, from `begin_stream` to `end_stream`
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol, cast

import apsw

from zkd.base.budget import LINK_QUEUES
from zkd.base.errors import OperatorError
from zkd.base.jute import quorum
from zkd.base.jute.codec import DEFAULT_LIMIT, Malformed
from zkd.base.jute.quorum import PACKET_KIND, Kind, Packet, PacketDecoder
from zkd.base.pieces import Encoded
from zkd.base.system.network import loss_code
from zkd.server.peer.wire.compression import Inflater
from zkd.server.peer.wire.link_writer import (
    HIGH_WATER,
    WRITE_BYTES,
    LinkWriter,
    Producer,
    plain_fileno,
)
from zkd.server.peer.wire.page_stream import asks_for_pages
from zkd.server.peer.wire.reachability import acknowledges, unanswered_ms
from zkd.server.peer.wire.sockets import Address, Exchange, SendTimeout, discard_unsent, log
from zkd.zab.faults import CLOSED, PEER_CLOSED

QUEUE_BYTES_MAX = LINK_QUEUES.most
"""The default limit on the bytes in a link's send queue; above it, the connection is reset."""
FIRST_MAX = 4096
"""The maximum size in bytes of a learner's first packet."""
EXCHANGE_MAX = 64 << 10
"""The maximum number of bytes that the other server may send during the SASL login."""
CLOSE_WITHIN_S = 2.0
"""The seconds that the other server has after `Link.close` to read the last packets and close."""


class _ReadTimer:
    """Resets a quorum connection on which nothing arrives for `timeout_s` seconds. Time does not
    count while the link is not reading or sends a DIFF or snapshot, or this process is stalled."""

    def __init__(self, loop: asyncio.AbstractEventLoop, timeout_s: float | None) -> None:
        self._loop = loop
        self.timeout_s = timeout_s
        self._heard_at = 0.0
        self._handle: asyncio.TimerHandle | None = None

    def heard(self) -> None:
        """Restart the read timeout, because the other server has shown a sign of life."""
        self._heard_at = self._loop.time()

    def start(self, link: Link) -> None:
        """Start or restart the timer. `link` is not stored, to avoid a reference cycle."""
        self.stop()
        self.heard()
        if self.timeout_s is not None:
            self._check_after(link, self.timeout_s)

    def stop(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None

    def _check_after(self, link: Link, seconds: float) -> None:
        due: float = self._loop.time() + seconds
        self._handle = self._loop.call_at(due, self._check, link, due)

    def _check(self, link: Link, due: float) -> None:
        self._handle = None
        timeout_s = self.timeout_s
        if link.closed or timeout_s is None:
            return
        now = self._loop.time()
        if not link.is_reading() or link.writer.producing is not None:
            self._heard_at = now
        late_s = now - due
        if late_s > timeout_s / 10:
            self._heard_at += late_s  # data that arrived during the stall is not read yet
        left_s = self._heard_at + timeout_s - now
        if left_s <= 0:
            link.reset(f"no data for {timeout_s:g} s")
        else:
            self._check_after(link, left_s)


class Traffic:
    """The packet counters of one quorum connection, for the admin command `observers`."""

    __slots__ = ("established_ms", "received", "requests", "sent")

    def __init__(self) -> None:
        self.established_ms = int(time.time() * 1000)
        """The Unix time in milliseconds at which the connection was created."""
        self.received = self.sent = self.requests = 0
        """Packets received, sent (except in DIFFs and snapshots), and received as REQUEST."""

    def reset(self) -> None:
        self.received = self.sent = self.requests = 0

    def count_received(self, packets: list[Packet]) -> None:
        self.received += len(packets)
        for packet in packets:
            if packet[PACKET_KIND] == Kind.REQUEST:
                self.requests += 1


class LinkEvents(Protocol):
    """Receives the events of a quorum connection, from the event loop, never during a send."""

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        """Handle packets. A SNAP is always last in the list, and needs `Link.begin_stream`."""

    def on_closed(self, link: Link, reason: str) -> None:
        """Handle the end of the link. This is called once, whichever side has ended the link."""


class Link(asyncio.Protocol):
    """One connection on the quorum port. Call its methods only in the loop's thread."""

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
        """`where` is the remote address, `limit` the maximum size of a packet's data, `exchange`
        the SASL login. With `learner_first`, the first packet must be a learner's short
        greeting."""
        self.loop = loop
        self.events = events
        self.where = where
        self.dialed: Address = ("", 0)
        """The address to which this server has connected; empty on an accepted link."""
        self.ready: asyncio.Future[None] = loop.create_future()
        """Done when the login is over; has a ConnectionError if the link ends before that."""
        self.ended: asyncio.Future[None] = loop.create_future()
        """A future that completes when the connection is closed."""
        self.closed = False
        self.reason = ""
        """The first reason that was given for ending the link."""
        self.loss = ""
        """The code of `reason` if the other server or the network has ended the link."""
        self.failure: Exception | None = None
        """The error that ended the connection while a DIFF or a snapshot was being sent."""
        self.unfinished = False
        """Whether part of a packet, DIFF or snapshot got through since the Zab core was last told.
        The core counts that as a sign of life, because a long transfer may exceed syncLimit."""
        self.snapshot_process: Any = None
        """The asyncio process that was started to encode a snapshot for this link, or None."""
        self.allows_pages = False
        """Whether a snapshot may consist of the tree file's pages. The learner must ask for it."""
        self.send_timeout = SendTimeout(loop)
        self.traffic = Traffic()
        self.writer = LinkWriter(loop)
        self._queue_bytes_max = queue_bytes_max
        self._transport: asyncio.Transport | None = None
        self._timer = _ReadTimer(loop, read_timeout_s)
        self._read_paused = False
        # The four modes of reading:
        self._login = None if exchange is None else _Login(exchange)
        self._decoder = PacketDecoder(FIRST_MAX if learner_first else limit)
        self._later_limit = limit if learner_first else None
        """The packet size limit to apply once the learner's first, short packet has arrived."""
        self._inflater: Inflater | None = None
        self._inflate_scheduled = False
        self._stream: Callable[[bytes], None] | None = None

    # -- sending -------------------------------------------------------------------------------

    def send(self, data: bytes) -> None:
        """Queue encoded packets, which are written after this iteration of the event loop."""
        self.put(data)
        self.writer.flush_soon()

    def put(self, data: Encoded) -> None:
        """Queue encoded packets; the caller must `flush`. A full queue ends the link, so that no
        packet is dropped silently."""
        if self.closed or not data:
            return
        self.writer.add(data)
        if self.writer.backlog_bytes - self.writer.deferred_bytes > self._queue_bytes_max:
            self.reset_as_too_slow()

    def reset_as_too_slow(self) -> None:
        backlog = self.writer.backlog_bytes
        self.reset(f"too slow: {backlog} bytes are waiting for the peer to read them")

    def flush(self) -> None:
        self.writer.flush()

    def produce(self, producer: Producer) -> None:
        """Queue a coroutine function that writes a DIFF or a snapshot; later packets follow it."""
        if not self.closed:
            self.writer.add_producer(partial(self._produce, producer))
            self.writer.flush_soon()

    async def _produce(self, producer: Producer, writer: LinkWriter) -> None:
        """Run a coroutine that writes a DIFF or a snapshot; end the connection if it fails."""
        reason = ""
        try:
            await producer(writer)
        except (OSError, OperatorError, apsw.Error) as e:
            reason, self.failure = str(e) or type(e).__name__, e.with_traceback(None)
            if not isinstance(e, ConnectionError):  # this server's own fault
                log.warning("history.not_sent", peer=self.where, reason=reason)
        except BaseException as e:
            self.abort(f"a producer failed: {e!r}")
            raise
        self._timer.heard()
        if reason:
            self.abort(reason)

    # -- reading, in any mode ------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if self.closed:
            return
        self._timer.heard()
        if self._stream is not None:
            self._stream(data)
        elif self._inflater is not None:
            self._read_frames(self._inflater, data)
        elif self._login is not None:
            self._read_login(self._login, data)
        elif data:
            self._read_packets(data)

    def is_reading(self) -> bool:
        """Return whether the link waits for packets now."""
        return not (self.closed or self._read_paused or self._decoder.stopped)

    def pause_reading(self) -> None:
        """Stop reading, so that TCP flow control slows down the sending server."""
        self._read_paused = True
        if self._transport is not None and not self.closed:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._read_paused = False
        self._timer.heard()
        if self._inflater is not None:
            self._inflate_soon()
        elif self._transport is not None and self.is_reading():
            self._transport.resume_reading()

    def progressed(self) -> None:
        """Restart the read timeout: the learner has received more of a snapshot or DIFF."""
        self._timer.heard()
        self.unfinished = True

    def set_read_timeout(self, seconds: float | None) -> None:
        """Set the seconds for which the other server may be silent from now; None: no limit."""
        self._timer.timeout_s = seconds
        if self._transport is not None and not self.closed:
            self._timer.start(self)

    # -- the login -----------------------------------------------------------------------------

    def connection_made(self, made: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, made)
        transport.set_write_buffer_limits(high=HIGH_WATER, low=0)
        if self.closed:
            transport.abort()
            return
        self._timer.start(self)
        if self._login is not None:
            exchange = self._login.exchange
            exchange.woken = partial(self.data_received, b"")
            first = exchange.begin()
            if first:
                transport.write(first)
            if not exchange.done:
                return
        self._logged_in(transport)

    def _read_login(self, login: _Login, data: bytes) -> None:
        transport = self._transport
        assert transport is not None
        try:
            answer = login.feed(data)
        except Malformed as e:
            self.abort(str(e))
            return
        if answer:
            transport.write(answer)
        if login.exchange.done:
            self._logged_in(transport)
            if login.exchange.rest and not self.closed:
                self._read_packets(login.exchange.rest)

    def _logged_in(self, transport: asyncio.Transport) -> None:
        self._login = None
        self.ready.set_result(None)
        self.writer.open(transport)

    # -- packets -------------------------------------------------------------------------------

    def _read_packets(self, data: bytes) -> None:
        try:
            packets = self._decoder.feed(data)
            if packets and self._later_limit is not None:
                _, _, greeting, _ = packets[0]
                self.allows_pages = asks_for_pages(greeting)
                packets += self._check_first(packets[0][PACKET_KIND], self._later_limit)
        except Malformed as e:
            self.abort(str(e))
            return
        if self._decoder.stopped and self._transport is not None:
            self._transport.pause_reading()
        if packets:
            self.traffic.count_received(packets)
            if self.writer.linger is not None:
                self.writer.linger.received(packets, self.loop.time())
            self.events.on_packets(self, packets)
        else:
            self.unfinished = True

    def _check_first(self, kind: int, limit: int) -> list[Packet]:
        """Raise Malformed unless a learner may begin with a packet of this `kind`. Then set the
        packet size limit to `limit`, and return the packets received after the first."""
        if kind not in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO, Kind.SIDE, Kind.NEIGHBOUR):
            raise Malformed(f"its first packet is {quorum.name(kind)}: it is not a learner")
        self._later_limit = None
        self._decoder.limit = limit
        return self._decoder.feed(self._decoder.take_rest())

    # -- frames --------------------------------------------------------------------------------

    def compress(self, count: Callable[[int, int], None]) -> None:
        """Compress both directions from now on; the send queue must be empty. `count` is called
        with the number of bytes before and after each compression."""
        self.writer.compress(count)
        self._inflater = Inflater()

    def _read_frames(self, inflater: Inflater, data: bytes) -> None:
        inflater.feed(data)
        if not inflater.ready:
            self.unfinished = True
        elif not self._inflate_scheduled:
            self._inflate()

    def _inflate_soon(self) -> None:
        if not self._inflate_scheduled:
            self._inflate_scheduled = True
            self.loop.call_soon(self._inflate)

    def _inflate(self) -> None:
        """Decompress and handle about WRITE_BYTES of input; pause reading while more remains."""
        self._inflate_scheduled = False
        inflater, transport = self._inflater, self._transport
        if inflater is None or transport is None or not self.is_reading():
            return
        try:
            data = inflater.take(WRITE_BYTES)
        except Malformed as e:
            self.abort(str(e))
            return
        if data:
            self._read_packets(data)
        if not self.is_reading():
            return
        if inflater.ready:
            transport.pause_reading()
            self._inflate_soon()
        else:
            transport.resume_reading()

    # -- the stream of a snapshot --------------------------------------------------------------

    def begin_stream(self, on_bytes: Callable[[bytes], None] | None = None) -> tuple[bytes, int]:
        """Switch to the raw snapshot that follows SNAP. Return its bytes read so far and the socket
        descriptor (-1 under TLS). The rest goes to `on_bytes`, or the caller reads the socket."""
        assert self._decoder.stopped
        assert self._transport is not None
        rest = self._decoder.take_rest()
        self._decoder.stopped = True
        self._stream = on_bytes
        if on_bytes is not None and not self._read_paused:
            self._transport.resume_reading()
        return rest, plain_fileno(self._transport)

    def pause_stream(self, paused: bool) -> None:
        """Pause or resume reading the raw bytes of a snapshot."""
        assert self._transport is not None
        if not self.closed:
            (self._transport.pause_reading if paused else self._transport.resume_reading)()

    def end_stream(self, rest: bytes) -> None:
        """Return to reading packets after a snapshot; `rest` was already read beyond its end."""
        self._stream = None
        self._timer.heard()
        if self.closed:
            return
        self._decoder.take_rest()
        assert self._transport is not None
        if not self._read_paused:
            self._transport.resume_reading()
        if rest:
            self._read_packets(rest)

    # -- the socket ----------------------------------------------------------------------------

    @property
    def under_tls(self) -> bool:
        assert self._transport is not None
        return self._transport.get_extra_info("sslcontext") is not None

    def socket(self) -> Any:
        """Return the socket, for reading its options; None if the link has ended."""
        if self.closed or self._transport is None or self._transport.is_closing():
            return None
        return self._transport.get_extra_info("socket")

    async def works(self, within_s: float) -> bool:
        """Return whether the other machine answers a TCP keep-alive probe within `within_s`."""
        return self._transport is not None and await acknowledges(self._transport, within_s)

    def unanswered_ms(self) -> int:
        return unanswered_ms(self._transport)

    def pause_writing(self) -> None:
        self.writer.pause()

    def resume_writing(self) -> None:
        self.writer.resume()

    # -- the end -------------------------------------------------------------------------------

    def close(self, reason: str) -> None:
        """Send the queued packets, except an unfinished DIFF or snapshot, and close. The socket
        stays half open until the other server closes its side. Otherwise the kernel would answer
        incoming bytes with a reset, and the other server would lose unread packets."""
        if self.closed:
            return
        self.reason = self.reason or reason
        self.writer.write_last()
        self._end()
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if transport.can_write_eof():
            transport.write_eof()
            transport.resume_reading()
        else:
            transport.close()  # TLS shuts down both directions by itself
        self.loop.call_later(CLOSE_WITHIN_S, self.reset, reason)

    def abort(self, reason: str) -> None:
        """End the link and drop its send queue. Bytes already in the kernel are still sent."""
        self.reason = self.reason or reason
        self._end()
        if self._transport is not None:
            self._transport.abort()

    def reset(self, reason: str) -> None:
        """Abort the link and drop the kernel's unsent bytes too, for a server presumed dead."""
        if self._transport is not None and not self._transport.is_closing():
            discard_unsent(self._transport)
        self.abort(reason)

    def eof_received(self) -> None:
        if not self.reason:
            self.reason, self.loss = PEER_CLOSED, loss_code(None)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.reason:
            self.reason, self.loss = str(exc) if exc else CLOSED, loss_code(exc)
        self._end()
        if self.writer.producing is not None:
            self.writer.producing.cancel()
        self._login = None  # its exchange refers to this link
        self.events.on_closed(self, self.reason)

    def _end(self) -> None:
        self.closed = True
        self.writer.end(self.reason)
        self._timer.stop()
        if not self.ended.done():
            self.ended.set_result(None)
        if not self.ready.done():
            self.ready.set_exception(ConnectionError(self.reason or CLOSED))
            self.ready.exception()  # marks it as retrieved, because nobody may be waiting


class _Login:
    """The SASL login of a link; fails if the other server sends over EXCHANGE_MAX bytes."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self._size = 0

    def feed(self, data: bytes) -> bytes:
        self._size += len(data)
        if self._size > EXCHANGE_MAX:
            raise Malformed("too many bytes before the first packet")
        return self.exchange.feed(data)
