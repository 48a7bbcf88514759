"""One client's connection, and the index of all connections of a front-end.

A `ClientConnection` sends replies, pauses its socket, and closes; pipeline.py handles its requests.
Only its own methods change its states, pauses and flags, which states.py describes.
A part that holds connections subscribes to `Clients.on_close`, so that reference counting frees
each closed one.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from itertools import islice
from typing import Any, Final

from zkd.base.units import hexadecimal
from zkd.plugins.api import AuthExchange, Identity, Origin
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.frames import Backlog
from zkd.server.frontend.connections.states import (
    REQUEST_BYTES,
    Deferred,
    Forwarded,
    PendingRequest,
)
from zkd.server.frontend.connections.unread import Unread
from zkd.server.frontend.counters import Charges, Counters
from zkd.server.frontend.grant import AppliedZxid, Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.telemetry.logs import Log
from zkd.tree.clickhouse.codes import known_code

monotonic: Final = time.monotonic
NO_OP: Final = 1 << 20
"""The `last_op` that `cons` shows as "NA": before the first request, or after a refused write."""
SESSIONS_SAMPLED: Final = 1000
"""The maximum number of sessions that are examined for the metrics on pending requests."""


class ClientContext:
    """The objects of a front-end that each of its connections needs to send and to close."""

    def __init__(
        self,
        log: Log,
        metrics: FrontEndMetrics,
        counters: Counters,
        applied: AppliedZxid,
        grant: Grant,
        unread: Unread,
        *,
        progressed: Callable[[ClientConnection], None],
        withholds: Callable[[ClientConnection, float], bool],
        closed: Callable[[ClientConnection, str], None],
    ) -> None:
        """`withholds` returns whether a client's replies must wait for a lease renewal. `closed` is
        called with each closed connection and the reason, before `pending` is emptied.
        `progressed` is called when a connection without room may have finished requests."""
        self.log = log
        self.metrics = metrics
        self.counters = counters
        self.applied = applied
        self.grant = grant
        self.withholds = withholds
        self.closed = closed
        self.progressed = progressed
        self.unread = unread
        self.reply_room: states.ReplyRoom = unread.room


class ClientConnection:
    """The connection of one client: `ServerCnxn` in Apache ZooKeeper. Times that end in `_at` are
    seconds of the monotonic clock, and latencies are milliseconds."""

    __slots__ = (
        "_context", "_pause_reasons", "address", "admitted", "answered_at", "asked_session",
        "asked_timeout_ms", "backlog", "buffer", "credential", "delayed_bytes", "drains",
        "established", "examined", "excess_bytes", "has_read_only", "heard_at", "identities",
        "is_clickhouse", "issuer", "last_latency", "last_op", "last_xid", "last_zxid",
        "latency_max", "latency_min", "latency_sum", "leased", "login", "login_ends",
        "missing_bytes", "multi_read_max", "muted", "number", "out", "password", "pending",
        "pending_bytes", "read_only", "received", "reported", "resume_at", "secure", "seen_zxid",
        "sent", "session", "session_state", "skipped_bytes", "started", "state", "timed",
        "timeout_ms", "transport", "trusted", "usage", "waited_ms", "watching", "withheld",
        "write_paused", "yielded",
    )  # fmt: skip

    def __init__(self, context: ClientContext) -> None:
        self._context = context
        self.transport: Any = None
        self.address: tuple[str, int] = ("", 0)
        self.number = 0
        """The ID of this connection in messages to and from the peer."""
        self.state = states.NEW
        self.established = time.time()
        self.admitted = False
        """Whether the connection counts toward the limit on connections per address."""
        self.secure = False
        """Whether the client came to the secure client port."""
        self.trusted = False
        """Whether the client is the server's admin process or `zkd restore` (acceptor.py)."""
        self.is_clickhouse = False
        """Whether the client has asked for Keeper's features, as ClickHouse does first."""
        self.multi_read_max = 0
        """The longest multiRead of a ClickHouse that was offered Keeper's operations; else 0."""

        # The ConnectRequest, and the session.
        self.started = False
        """Whether a valid ConnectRequest has been admitted."""
        self.seen_zxid = 0
        self.asked_timeout_ms = 0
        self.asked_session = 0
        """The session to which the client reconnects; 0 if it has asked for a new session."""
        self.has_read_only = False
        """Whether the ConnectRequest has the field readOnly."""
        self.read_only = False
        """Whether the client accepts a server in read-only mode."""
        self.session = 0
        self.session_state = states.LIVE
        self.timeout_ms = 0
        self.password = b""
        self.leased = False
        """Whether the session is global and has had a lease from the leader on this connection."""
        self.watching = False
        """Whether the connection has ever set a watch."""

        # Logins.
        self.identities: tuple[Identity, ...] = ()
        self.reported: object = None
        """The `identities` last reported to admin as the author of writes; None before that."""
        self.credential = ""
        """An opaque fingerprint of the password of a SASL login."""
        self.issuer = ""
        """The trusted CA of the client's certificate (zkd/config/tls/anchors.py), or ""."""
        self.login: AuthExchange | None = None
        """The SASL exchange that is in progress, if any."""
        self.login_ends = 0.0
        """The monotonic time at which the connection's first login expires; 0 if none expires."""

        # Input.
        self.heard_at = 0.0
        self.buffer: list[bytes] = []
        """The bytes that have arrived and are not handled yet."""
        self.delayed_bytes = 0
        """The bytes that the rate limit per address holds back. They follow those in `buffer`."""
        self.missing_bytes = 0
        """The number of bytes still needed to complete the frame that begins in `buffer`."""
        self.skipped_bytes = 0
        """The bytes of a refused request that still have to be discarded."""
        self.examined = 0
        """The number of the next requests whose znodes have been prefetched (misses.py)."""
        self.backlog: Backlog | None = None
        """The requests delayed by a tenant's rate limit. They precede the bytes in `buffer`."""
        self.pending: list[PendingRequest] = []
        """The unanswered requests, oldest first. Not a deque, which takes 600 bytes when empty."""
        self.pending_bytes = 0
        """The memory of the requests in `pending`, and of the credential of a login in progress."""
        self.excess_bytes = 0
        """The bytes that count toward the front-end's bound on requests (intake.py)."""
        self.drains = False
        """Whether new requests are buffered until at most `resume_at` are unanswered."""
        self.resume_at = 0
        self.yielded = False
        """Whether read requests are suspended until replies can be sent or others had a turn."""
        self._pause_reasons = 0

        # Output.
        self.answered_at = 0.0
        self.out: list[bytes] = []
        """The replies and events for the next `flush`."""
        self.muted = False
        """Whether `flush` is disabled: after the close, and during a multi-step read."""
        self.write_paused = False
        """Whether the transport has bytes that the socket has not taken."""
        self.withheld = False
        """Whether replies are held back until the leader renews the session's lease."""
        self.waited_ms = 0.0
        """The time that the request now being answered has waited for the peer, for statistics."""
        self.usage = Charges(0)
        self.reset_statistics()

    @property
    def origin(self) -> Origin:
        """The client's address and certificate, for auth plugins."""
        if self.trusted:
            return Origin("127.0.0.1", 0, tls=False)
        info = self.transport.get_extra_info
        tls = info("ssl_object") is not None
        return Origin(self.address[0], self.address[1], tls, info("certificate") if tls else None)

    @property
    def host_port(self) -> str:
        return format_address(self.address)

    def login_is_over(self) -> bool:
        """Return whether one of the connection's logins has expired. From then on no reply is sent
        and no write is forwarded, until a timer closes the connection."""
        return self.login_ends > 0.0 and monotonic() >= self.login_ends

    # -- requests ------------------------------------------------------------------------------

    def add_forwarded(
        self, xid: int, op: int, body: bytes | None = None, charged: int = 0, size: int = 0
    ) -> None:
        """Reserve the next place in the order of replies for a request that the peer answers."""
        size += REQUEST_BYTES
        self.pending_bytes += size
        self.pending.append(Forwarded(xid, op, self.heard_at, body, charged, size))

    def pop_forwarded(self) -> Forwarded:
        """Remove and return the oldest pending request, which the peer has just answered."""
        request = self.pending.pop(0)
        assert isinstance(request, Forwarded)
        self.pending_bytes -= request.size
        return request

    def add_deferred(self, xid: int, op: int, frame: bytes, reply_bytes: int = 0) -> None:
        """Reserve the next place in the order of replies for a read that has to wait."""
        self.pending_bytes += REQUEST_BYTES + len(frame)
        self.pending.append(Deferred(xid, op, frame, reply_bytes))
        self._context.reply_room.promised += reply_bytes

    def remove_deferred(self, oldest: Deferred) -> None:
        """Remove the oldest pending request, which is a read that is about to be answered."""
        self.pending.pop(0)
        self.pending_bytes -= REQUEST_BYTES + len(oldest.frame)
        self._context.reply_room.promised -= oldest.reply_bytes

    def unhandled_bytes(self) -> int:
        """Return the size of the input that is not handled yet. Many small pieces are joined,
        because they take several times their size."""
        size = 0
        for piece in self.buffer:
            size += len(piece)
        if len(self.buffer) > 32 + size // 4096:
            self.buffer = [b"".join(self.buffer)]
        return size + self.delayed_bytes + (0 if self.backlog is None else self.backlog.size)

    def awaited_bytes(self) -> int:
        """Return the bytes that a partial frame lacks, if the connection waits for nothing else."""
        if self.pending_bytes or self.delayed_bytes or self.state >= states.HELD:
            return 0
        return self.missing_bytes

    def forwarded(self) -> list[Forwarded]:
        """Return the pending requests that the peer has to answer, the oldest first."""
        return [request for request in self.pending if isinstance(request, Forwarded)]

    # -- changes of state (states.py) ----------------------------------------------------------

    def await_session(self) -> None:
        """Note that the client's ConnectRequest has been admitted."""
        self.state, self.started = states.STARTING, True

    def await_word(self) -> None:
        """Note that the client has sent a four-letter word, and waits for its answer."""
        self.state = states.WORD

    def require_login(self) -> None:
        """Serve only the client's logins, until `Pipeline.resume` finds a required identity."""
        self.state = states.UNPROVEN

    def serve(self) -> None:
        """Handle the client's requests as they arrive."""
        self.state = states.OPEN

    def hold(self) -> None:
        """Buffer the client's further requests, without handling them, until `Pipeline.resume`."""
        self.state = states.HELD

    def hold_for_login(self) -> None:
        """Buffer the client's further requests until its login ends, even if `pending` drains."""
        if self.state != states.CLOSING:  # the console may close a session whose login is deferred
            self.drains = False
            self.state = states.HELD

    def hold_until_drained(self) -> None:
        """Buffer the client's further requests until at most `resume_at` are unanswered."""
        self.drains = True
        self.state = states.HELD

    def stop_draining(self) -> None:
        """End `hold_until_drained`. The caller must call `Pipeline.resume`."""
        self.drains = False

    def await_close(self) -> None:
        """Drop the client's further bytes, because its closeSession has been submitted."""
        self.state = states.CLOSING

    def await_role(self) -> None:
        """Let the session's writes wait for the member's next role."""
        self.session_state = states.WAITING

    def cut_off(self) -> None:
        """Let the session only read stale data."""
        self.session_state = states.CUT_OFF

    def resume_session(self) -> None:
        """Note that the member's present role has taken over the session."""
        self.session_state = states.LIVE

    def suspend_reads(self) -> None:
        """Leave the deferred reads unanswered until `Pipeline.continue_reads`."""
        self.yielded = True

    def continue_reads(self) -> None:
        self.yielded = False

    def mute(self) -> None:
        """Keep the replies and events in `out`, instead of sending them."""
        self.muted = True

    def unmute(self) -> None:
        """End `mute`, unless the connection has closed."""
        self.muted = self.state == states.CLOSED

    def pause_reading(self, reason: int) -> None:
        """Stop reading the socket until `resume_reading` is called with the same `reason` bit."""
        self._pause_reasons |= reason
        self.transport.pause_reading()

    def resume_reading(self, reason: int) -> None:
        """Withdraw a reason of `pause_reading`. The socket is read again when no reason is left."""
        if self._pause_reasons & reason:
            self._pause_reasons &= ~reason
            if not self._pause_reasons and self.state != states.CLOSED:
                self.transport.resume_reading()

    def is_paused(self, reason: int) -> bool:
        return self._pause_reasons & reason != 0

    # -- replies -------------------------------------------------------------------------------

    def code_for(self, err: int) -> int:
        """Return the error code to send to this client for the error `err`."""
        return known_code(err) if self.is_clickhouse else err

    def reply(self, xid: int, err: int, body: bytes = b"") -> None:
        """Queue a reply with the last applied zxid. The caller must call `flush`."""
        context = self._context
        zxid = context.applied.zxid
        self.count_sent(1)
        self.record_reply(xid, zxid, self.waited_ms)
        context.counters.reply_sizes.append(16 + len(body))
        self.out += (replies.header(len(body), xid, zxid, err and self.code_for(err)), body)

    def flush(self) -> None:
        """Write the queued replies and events to the transport in one call."""
        if self._pause_reasons & states.NO_ROOM:
            self._context.progressed(self)
        if not self.out or self.muted or (self.login_ends and self.login_is_over()):
            return
        context = self._context
        context.applied.publish()
        data = b"".join(self.out)
        self.out.clear()
        context.counters.bytes_sent += len(data)
        now = monotonic()
        if now > context.grant.replies_due and context.withholds(self, now):
            self.withheld = True
            self._block()
        if not self.withheld:
            self.answered_at = now
        self.send(data)

    def send_ahead(self, data: bytes) -> None:
        """Send a piece of a long reply on a muted connection. The queued events keep waiting."""
        if self.state == states.CLOSED:
            return
        events, self.out, self.muted = self.out, [data], False
        self.flush()
        unsent, self.out, self.muted = self.out, events, True
        if unsent:
            self.close("the login has expired")

    def send(self, data: bytes) -> None:
        """Write bytes to the transport, or store them until the socket can take them."""
        context = self._context
        if self.is_blocked() or len(data) > context.reply_room.write_max:
            context.unread.append(self, data)
        else:
            self.transport.write(data)
            if self.write_paused:
                context.unread.add(self, len(data))

    def is_blocked(self) -> bool:
        """Return whether replies must wait: for room in the socket, or for a lease renewal."""
        return self.write_paused or self.withheld

    def pause_writing(self) -> None:
        """Make `flush` store further replies, because the socket is full."""
        self.write_paused = True
        self._block()

    def _block(self) -> None:
        """Stop handling requests while replies cannot be sent, but keep reading for pings."""
        self.yielded = True
        if self.state == states.OPEN:
            self.hold_until_drained()

    def resume_writing(self) -> None:
        """Note that the socket has drained, and send the stored replies if they may be sent."""
        self.write_paused = False
        self._send_stored()

    def release_replies(self) -> None:
        """Note that the lease has been renewed, and send the stored replies if they can be sent."""
        self.withheld = False
        self.answered_at = monotonic()
        self._send_stored()

    def _send_stored(self) -> None:
        if not self.is_blocked():
            self._context.unread.write_stored(self)

    # -- the end -------------------------------------------------------------------------------

    def reject(self) -> None:
        """Abort a new connection that no other part of the front-end knows yet."""
        self.state = states.CLOSED
        self.muted = True
        self.transport.abort()

    def refuse(self, reason: str, **fields: Any) -> None:
        """Close the connection because of the client's behavior; log and count the reason."""
        self.report_refusal(reason, **fields)
        self.close(reason)

    def report_refusal(self, reason: str, **fields: Any) -> None:
        session = hexadecimal(self.session)
        self._context.log.warning(
            "client.refused", reason=reason, client=self.host_port, session=session, **fields
        )
        self._context.metrics.refused.add(reason)

    def fail(self, defect: BaseException) -> None:
        """Log a bug in zkd and close the connection. The session continues."""
        self._context.log.exception("client.failed", defect, client=self.host_port)
        self.flush()
        self.close("internal error")

    def close(self, reason: str) -> None:
        """Close the connection. Flushed replies are sent, unless they await a lease renewal."""
        if self.state == states.CLOSED:
            return
        unread = self._context.unread
        if self.withheld:
            unread.remove(self)
        unread.close(self)
        self._end(reason)

    def connection_lost(self, reason: str) -> None:
        self._context.unread.remove(self)
        if self.state != states.CLOSED:
            self._end(reason)

    def _end(self, reason: str) -> None:
        self.state = states.CLOSED
        self.muted = True
        self.out.clear()
        self.buffer.clear()
        self.backlog = None
        self._context.closed(self, reason)
        for request in self.pending:
            if isinstance(request, Deferred):
                self._context.reply_room.promised -= request.reply_bytes
        self.pending.clear()

    # -- statistics, for `cons` and `stat` -----------------------------------------------------

    def reset_statistics(self) -> None:
        self.last_op = NO_OP
        self.last_xid = -1
        self.last_zxid = -1
        self.last_latency = 0.0
        self.timed = 0
        """The number of replies over which the average latency is computed."""
        self.received = 0
        self.sent = 0
        self.latency_min = -1.0
        self.latency_max = 0.0
        self.latency_sum = 0.0

    def count_received(self, packets: int, size: int) -> None:
        """Add received packets, `size` bytes in all, to the connection and front-end statistics."""
        counters = self._context.counters
        self.received += packets
        counters.packets_received += packets
        counters.bytes_received += size

    def count_sent(self, packets: int) -> None:
        """Add replies or events to the connection and front-end statistics."""
        self.sent += packets
        self._context.counters.packets_sent += packets

    def count_prepared(self, count: int) -> None:
        """Count replies that came from the cache. Their latency is taken to be 0."""
        self.count_sent(count)
        self.timed += count
        self._context.counters.fast_reads += count

    def record_prepared(self, op: int, xid: int, zxid: int) -> None:
        """Record a cached reply as the connection's last operation, for `cons`."""
        self.last_op = op
        if xid >= 0:
            self.last_xid = xid
        self.last_zxid = zxid
        self.last_latency = self.latency_min = 0.0

    def record_reply(self, xid: int, zxid: int, latency_ms: float) -> None:
        """Record one reply and its latency, as `ServerCnxn.updateStatsForResponse` does."""
        if xid >= 0:  # pings and the like do not hide the last real request
            self.last_xid = xid
        self.last_zxid = zxid
        self.timed += 1
        self.record_latency(latency_ms)
        if latency_ms < self.latency_min or self.latency_min < 0:
            self.latency_min = latency_ms

    def record_latency(self, latency_ms: float) -> None:
        """Update the last, total and maximum latency, without counting another reply."""
        self.last_latency = latency_ms
        self.latency_sum += latency_ms
        if latency_ms > self.latency_max:
            self.latency_max = latency_ms


def format_address(address: tuple[str, int]) -> str:
    """Format a client's address as HOST:PORT, with an IPv6 host in brackets."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Clients:
    """The connections of one front-end."""

    def __init__(self) -> None:
        self.connections: dict[int, ClientConnection] = {}
        """All connections, by `ClientConnection.number`."""
        self.sessions: dict[int, ClientConnection] = {}
        """The connections that have a session, by session ID."""
        self.sessionless: set[ClientConnection] = set()
        self.touched: set[ClientConnection] = set()
        """The connections whose sessions will next be reported to the peer as alive."""
        self.identified: set[ClientConnection] = set()
        """The connections whose session or logins the table of callers lacks (sightings.py)."""
        self.unflushed: set[ClientConnection] = set()
        """The connections to flush after the present batch of transactions is applied."""
        self._last_number = 0
        self._subscribers: list[Callable[[ClientConnection], None]] = []

    def on_close(self, release: Callable[[ClientConnection], None]) -> None:
        """Have `release` called with each closed connection, while it still has its `pending`.
        A part subscribes in its constructor, and is thus called after the parts below it."""
        self._subscribers.append(release)

    def next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def add(self, client: ClientConnection) -> None:
        """Add a connection that has no session yet."""
        self.connections[client.number] = client
        self.sessionless.add(client)

    def renumber(self, client: ClientConnection) -> None:
        """Give a connection another number, so that no answer to its earlier requests finds it."""
        del self.connections[client.number]
        client.number = self.next_number()
        self.connections[client.number] = client

    def attach(self, client: ClientConnection) -> None:
        """Index a connection by the session that it has just received."""
        self.sessionless.discard(client)
        self.sessions[client.session] = client
        self.identified.add(client)
        self.touched.add(client)

    def touch(self, client: ClientConnection, now: float) -> None:
        """Note that a client is alive, so that its session does not expire."""
        client.heard_at = now
        self.touched.add(client)

    def remove(self, client: ClientConnection) -> None:
        """Remove a closed connection from the index, and then from every part."""
        self.connections.pop(client.number, None)
        self.sessionless.discard(client)
        self.touched.discard(client)
        self.unflushed.discard(client)
        if self.sessions.get(client.session) is client:
            del self.sessions[client.session]
        for release in self._subscribers:
            release(client)

    def queue_lengths(self) -> list[int]:
        """Return the number of pending requests of each busy session in a sample of sessions."""
        sampled = islice(self.sessions.values(), SESSIONS_SAMPLED)
        return [len(client.pending) for client in sampled if client.pending]

    def reset_statistics(self) -> None:
        """Reset the statistics of each connection (`crst`), but not the front-end's totals."""
        for client in self.connections.values():
            client.reset_statistics()

    def end_session(self, session: int) -> None:
        """Close an ended session's connection, unless it is reading stale data on an observer."""
        client = self.sessions.get(session)
        if client is None or client.session_state == states.CUT_OFF:
            return
        if client.state != states.CLOSED:
            client.flush()
            client.close("session ended")

    def shed(self, percent: float) -> int:
        """Close a random `percent` of the connections with a session. Return how many it closed."""
        connected = [client for client in self.sessions.values() if client.state != states.CLOSED]
        chosen = random.sample(connected, round(len(connected) * percent / 100))
        for client in chosen:
            client.close("shed")
        return len(chosen)

    def close_watching(self) -> None:
        """Close the connections that have set watches, because events may have been missed."""
        for client in list(self.sessions.values()):
            if client.watching:
                client.close("events were missed")

    def close_unanswered(self, reason: str) -> None:
        """Close the connections that wait for an answer of the peer."""
        for client in list(self.connections.values()):
            if client.forwarded():
                client.close(reason)
