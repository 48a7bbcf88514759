"""One client connection: framing, the handshake, reply ordering and the fast path for reads.

Replies leave in the order of the requests. A write goes to the peer at once and keeps its place in
`pending`; a read behind an unanswered write waits there too, so that it sees that write. While
`pending` is empty a read is answered at once: unparsed, if the cache has the reply (cache.py).
"""

from __future__ import annotations

import socket
import time
from typing import Any, Final

from librt.strings import BytesWriter, read_i32_be

from zkd.base.bus.messages import CLIENT_SESSION, GONE, NEW_SESSION, READ_ONLY
from zkd.base.bus.txns import EFFECTS, ERR, RESULTS, XID, ZXID
from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Err, Op
from zkd.base.units import hexadecimal
from zkd.server.frontend.connections import handshake, replies, states, undecided
from zkd.server.frontend.connections.client import NO_OP, Client
from zkd.server.frontend.flow.backlog import Backlog
from zkd.server.frontend.logins import login_required
from zkd.server.frontend.reading import reads
from zkd.server.frontend.reading.cache import may_be_prepared
from zkd.server.frontend.reading.long_reads import LongRead
from zkd.server.frontend.reporting.request_metrics import path_of
from zkd.server.frontend.shared import Shared
from zkd.server.frontend.writing.resumption import PING_AFTER_S
from zkd.zab.sessions.resumption import has_moved

monotonic: Final = time.monotonic

REFUSED_HEAD_BYTES: Final = 4096
"""How much of a request that is too long is searched for its path."""

AT_ONCE_BYTES: Final = 1 << 20
"""After this much of answers others are served, and the client has to take them."""
COPIED_BYTES: Final = 4096
"""Prepared replies shorter than this are copied one behind the other; `flush` joins the others. For
replies of 10 kB that is quicker by 0.4 us, for replies of 1 MB by 2 ms."""
AT_ONCE_S: Final = 0.001
"""How long requests of one client are answered while others wait."""
PIECE_BYTES: Final = 32 << 10
"""More bytes of requests are handled in pieces of this size, with a look at the clock and at the
limit of outstanding requests between them."""


class Connection(Client):
    """The connection of one client. states.py has its states and how they may change."""

    __slots__ = ("full", "kept", "needed", "resume_at", "shared", "withheld", "write_paused")

    def __init__(self, shared: Shared) -> None:
        super().__init__()
        self.shared = shared
        self.needed = self.kept = 0
        """Bytes missing of a frame; bytes that have come while no further frames are read."""
        self.resume_at = 0
        """With `line_held`: requests are handled again when no more than this many are pending."""
        self.write_paused = False
        """The transport has enough to write."""
        self.withheld = False
        """Replies wait for a confirmation of the session (renewals.py)."""
        self.full = False
        """Reads wait until the client has taken more of its answers."""

    # -- the transport's callbacks --------------------------------------------------------------

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        peer = transport.get_extra_info("peername") or ("", 0)
        self.address = (peer[0], peer[1])
        self.heard = monotonic()
        if self.shared.config.client_tcp_keep_alive:
            sock = transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self._enter()

    def _enter(self) -> None:
        """Join the clients of the front-end, or end if there is no room."""
        shared = self.shared
        self.number = shared.clients.number()
        if not self.admitted:
            descriptor = self.transport.get_extra_info("socket").fileno()
            if reason := shared.admission.connect(self.address[0], descriptor):
                shared.metrics.rejected.value += 1
                shared.log.warning("client.refused", reason=reason, client=self.peer)
                self.state = states.CLOSED
                self.transport.abort()
                return
            self.admitted = True
        shared.clients.add(self)
        origin = self.origin
        self.identities = () if self.trusted else shared.auth.on_connect(origin)
        if not undecided.admit(shared, self):
            self.refuse("auth.undecided")
            return
        if not origin.tls:
            shared.metrics.plain[origin.address.startswith(("127.", "::1"))].value += 1
        shared.rates.limit(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self.shared.unread.remove(self)
        if self.state != states.CLOSED:
            self._gone("client closed" if exc is None else str(exc))

    def eof_received(self) -> bool:
        """The client sends no more. The answer to a four-letter command is still sent: Java's
        clients and `nc -N` ask like this."""
        return self.state == states.WORD

    def pause_writing(self) -> None:
        self.write_paused = True
        self._keep_replies()

    def _keep_replies(self) -> None:
        """Its further requests wait, but are read: pings show that it lives."""
        self.full = True
        self.shared.unread.add(self)
        if self.state == states.OPEN:
            self.line_held = True
            self.hold()

    def resume_writing(self) -> None:
        self.write_paused = False
        self._send_kept_replies()

    def release_replies(self) -> None:
        self.withheld = False
        self.answered = monotonic()
        self._send_kept_replies()

    def _send_kept_replies(self) -> None:
        if self.state != states.CLOSED and not self._is_blocked():
            self.shared.unread.hand_over(self)
            self.answer_more()

    def _is_blocked(self) -> bool:
        """Whether replies are kept instead of being written."""
        return self.write_paused or self.withheld

    def answer_more(self) -> None:
        """Answer what waited until the client had taken more, or others were served."""
        if self.full and not self._is_blocked() and self.state != states.CLOSED:
            self.full = False
            self.run_waiting_reads()
            self.flush()

    def data_received(self, data: bytes) -> None:
        if self.state != states.OPEN:
            self._early(data)
            return
        shared = self.shared
        now = monotonic()
        if now > shared.grant.deadline or now > shared.grant.leases_due:
            if not shared.lapsed():
                self.data_received(data)
            return
        self.heard = now
        shared.clients.touched.add(self)
        if len(data) > PIECE_BYTES and not self.needed and read_i32_be(data, 0) < len(data) - 4:
            self._feed_pieces([data])
        else:
            self._feed(data)

    def _feed(self, data: bytes) -> None:
        """Handle these bytes behind the beginning of a frame, if there is one."""
        if self.needed:
            self.buffer.append(data)
            self.needed -= len(data)
            if self.needed > 0:
                return
            data = b"".join(self.buffer)
            self.buffer.clear()
            self.needed = 0
        self._take(data)

    def _feed_pieces(self, arrived: list[bytes]) -> None:
        """Handle these bytes in their order until the client has had its time, or has too many
        requests under way. The rest stays in `buffer` for `resume`."""
        pieces = _pieces(arrived)
        until = monotonic() + AT_ONCE_S
        limit = self.shared.to_peer.in_flight_max
        done = 0
        while done < len(pieces) and self.state == states.OPEN:
            if done and len(self.pending) > limit:
                self.line_held, self.resume_at = True, limit // 2
                self.hold()
            elif done and not self.pending and monotonic() > until:
                self._enough()
            else:
                self._feed(pieces[done])
                done += 1
        if self.state == states.HELD:
            self.buffer += pieces[done:]
            self.kept = sum([len(piece) for piece in self.buffer])
            if self.kept > self.shared.frame_max:
                self.transport.pause_reading()
                self.heard = monotonic()  # its pings are not read, but it takes its replies
                self.shared.clients.touched.add(self)

    def read_again(self) -> None:
        waiting = self.backlog is not None and self.backlog.full
        if not waiting and self.kept <= self.shared.frame_max:
            self.transport.resume_reading()

    # -- frames --------------------------------------------------------------------------------

    def _take(self, data: bytes) -> None:
        """Handle this as soon as what other front-ends have applied is applied here too."""
        shared = self.shared
        ahead = shared.has_others and shared.other_frontends.ahead()
        if self.state != states.OPEN:  # by what the peer has said meanwhile
            self._early(data)
        elif self.backlog is not None:
            self._postpone(self.backlog, data)
        elif ahead:
            shared.other_frontends.hold(self, data)
        else:
            self._frames(data)

    def _frames(self, data: bytes) -> None:
        """Handle all whole frames of data; keep the rest."""
        shared = self.shared
        cache = shared.replica.cache
        prepared = cache.young
        applied = shared.replica.applied
        out = self.out
        ready: BytesWriter | None = None
        pending = self.pending
        size_max = shared.frame_max
        metered = shared.tenants.on
        pos = 0
        end = len(data)
        count = slow = last = 0
        enough = beyond_rate = False
        room = AT_ONCE_BYTES
        until = 0.0
        while end - pos >= 12:
            length: int = read_i32_be(data, pos)
            xid = read_i32_be(data, pos + 4)
            stop = pos + 4 + length
            if length > size_max or length < 8 or stop > end:
                break
            frame = data[pos + 8 : stop]
            if metered and not shared.tenants.admits(self, frame):
                beyond_rate = True
                break
            body: bytes | None = None
            if not pending and may_be_prepared(read_i32_be(frame, 0)):
                body = prepared.get(frame)
                if body is None:
                    body = cache.older(frame)
                    prepared = cache.young
            if body is not None:
                if ready is None:
                    ready = BytesWriter()
                replies.begin(ready, len(body), xid, applied, 0)
                if len(body) < COPIED_BYTES:
                    ready.write(body)
                else:
                    out += (ready.getvalue(), body)
                    ready = BytesWriter()
                last = pos
                room -= len(body)
            else:
                slow += 1
                if ready is not None:
                    self._queue(ready, data, last)
                    ready = None
                self._frame(xid, frame)
                prepared = cache.young
                if self.state != states.OPEN:
                    pos = stop
                    count += 1
                    break
                if out:
                    room -= len(out[-1])
                if slow == 1:
                    until = monotonic() + AT_ONCE_S
                elif not pending and monotonic() > until:
                    room = -1
            count += 1
            pos = stop
            if room < 0 and not pending:
                enough = True
                break
        if ready is not None:
            self._queue(ready, data, last)
        if enough:
            self._enough()
        if count:
            self.took(count, count - slow)
            counters = shared.counters
            counters.packets_received += count
            counters.bytes_received += pos
            counters.fast_reads += count - slow
            if counters.packets_received >= counters.sample_at:
                shared.request_metrics.sample(self, data, count)
            if counters.traces:
                shared.traces.choose(self, data)
        if self.state == states.CLOSED:
            return
        if beyond_rate:
            self.backlog = Backlog(size_max)
            self._postpone(self.backlog, data[pos:])
        elif pos < end:
            if self.state == states.OPEN:
                self._keep(data, pos, end)
            elif self.state == states.HELD:
                self.buffer = [data[pos:]]
        self.flush()

    def _queue(self, ready: BytesWriter, data: bytes, last: int) -> None:
        """Queue prepared replies; the last one belongs to the frame at `last`."""
        self.out.append(ready.getvalue())
        op, xid = read_i32_be(data, last + 8), read_i32_be(data, last + 4)
        self.note_prepared(op, xid, self.shared.replica.applied)

    def _enough(self) -> None:
        """Hand on what is queued; what else was asked for waits (`full`)."""
        self.flush()
        self.full = True
        if not self.pending and self.state == states.OPEN:
            self.line_held = True
            self.hold()
        if not self._is_blocked():
            self.shared.loop.call_soon(self.answer_more)

    def _keep(self, data: bytes, pos: int, end: int) -> None:
        """The beginning of a frame stays; its declared length is checked as soon as it is there."""
        have = end - pos
        if have < 4:
            self.buffer = [data[pos:]]
            self.needed = 4 - have
            return
        length = int.from_bytes(data[pos : pos + 4], "big", signed=True)
        if length < 0 or length > self.shared.frame_max:
            self.refuse_length(length, data, pos)
            return
        to_peer = self.shared.to_peer
        if length > to_peer.large_above and not to_peer.large.could_admit(length):
            self.refuse("request.large", bytes=length)
            return
        if have >= length + 4:  # shorter than a RequestHeader
            self.refuse("frame.short", length=length)
            return
        self.buffer = [data[pos:]]
        self.needed = length + 4 - have
        self.shared.metrics.queued_buffer.add(length + 4)

    def _frame(self, xid: int, frame: bytes) -> None:
        """One request: frame begins with the opcode."""
        try:
            self._route(xid, frame)
        except DEFECTS as defect:
            self.fail(defect)

    def _route(self, xid: int, frame: bytes) -> None:
        """Send a request to the peer, let it wait, or answer it."""
        shared = self.shared
        op: int = read_i32_be(frame, 0)
        if op == Op.CREATE_SESSION:
            op = CLIENT_SESSION
        if (op in reads.WRITES or op == CLIENT_SESSION) and (
            shared.grant.writes != READ_ONLY or op == Op.CLOSE_SESSION
        ):
            if self.standing == states.CUT_OFF:
                self.flush()
                self.close("a write or sync cannot reach the leader")
            else:
                shared.to_peer.send_write(self, xid, op, frame[4:])
            return
        if self.pending and not (op == Op.PING and self._is_kept_waiting()):
            login = op in (Op.AUTH, Op.SASL)  # what follows it is asked by somebody else
            if login or (
                reads.takes_long(shared, self, op, frame)
                and all(
                    entry[states.STATE] == states.SENT for entry in self.pending
                )  # all is at the peer
            ):
                self.line_held = True
                self.hold()
            self.pending.append((states.DEFERRED, xid, op, frame))
            shared.to_peer.hold_back(self)
            return
        reads.run(self.shared, self, xid, op, frame)

    def _is_kept_waiting(self) -> bool:
        """Whether the oldest request may be waiting for a new leader. A client whose pings waited
        behind it would give up the connection."""
        oldest = self.pending[0]
        if not self.shared.to_peer.resumes or oldest[states.STATE] != states.SENT:
            return False
        waited_s: float = self.heard - oldest[states.ARRIVED]
        return PING_AFTER_S < waited_s < self.timeout_ms / 1000

    # -- requests that wait for a tenant's rate ------------------------------------------------

    def _postpone(self, backlog: Backlog, data: bytes) -> None:
        """Put these bytes behind the requests that wait, and answer the pings among them."""
        pings = backlog.add(data)
        if backlog.full:
            self.transport.pause_reading()
        if pings:
            self._received(pings, 12 * pings)
            for _ in range(pings):
                reads.run(self.shared, self, -2, Op.PING, b"")
            self.flush()

    def _received(self, count: int, size: int) -> None:
        self.took(count, 0)
        self.shared.counters.packets_received += count
        self.shared.counters.bytes_received += size

    def serve_backlog(self, most: int) -> bool:
        shared, backlog = self.shared, self.backlog
        due = monotonic() > min(shared.grant.deadline, shared.grant.leases_due)
        if backlog is None or (due and shared.lapsed()):
            return False
        if (shared.has_others and shared.other_frontends.ahead()) or self in shared.to_peer.paused:
            return True
        was_full, admitted = backlog.full, True
        for _ in range(most):
            if self.state != states.OPEN or self.full or not backlog.requests:
                break
            frame = backlog.requests[0][4:]
            admitted = shared.tenants.admits(self, frame)
            if not admitted:
                break
            xid: int = read_i32_be(backlog.pop(), 0)
            self._received(1, len(frame) + 8)
            self._serve_late(xid, frame)
        self.flush()
        if self.state >= states.CLOSING:
            self.backlog = None
            return False
        if not backlog.requests:
            self._end_backlog(backlog.rest())
        if was_full and self.state != states.CLOSED and self not in shared.to_peer.paused:
            self.read_again()
        return admitted and self.backlog is backlog

    def _serve_late(self, xid: int, frame: bytes) -> None:
        """Handle a request whose latency is counted from now on, without its wait for the rate."""
        heard, self.heard = self.heard, monotonic()
        self._frame(xid, frame)
        self.heard = heard

    def _end_backlog(self, rest: bytes) -> None:
        """No request waits any longer. `rest`: the beginning of the next one."""
        self.backlog = None
        if self.state != states.OPEN:
            self.buffer.insert(0, rest)
        elif rest:
            self._take(rest)

    # -- the handshake -------------------------------------------------------------------------

    def _early(self, data: bytes) -> None:
        """Data before the session is there, or after it has ended."""
        if self.state >= states.CLOSING:
            return
        self.buffer.append(data)
        if self.state in (states.STARTING, states.HELD):
            if self.state == states.HELD:  # it has a session, which goes on
                self.heard = monotonic()
                self.shared.clients.touched.add(self)
            self.kept += len(data)
            if self.kept > self.shared.frame_max:
                self.transport.pause_reading()
            return
        if self.state == states.UNPROVEN:
            login_required.look(self.shared, self)
            return
        handshake.begin(self.shared, self, b"".join(self.buffer))

    def attached(
        self, session: int, timeout_ms: int, password: bytes, created_with_ms: int = 0
    ) -> None:
        entry = self.pending.pop(0)
        self.sent += 1
        self.note(0, self.shared.replica.applied, (monotonic() - entry[states.ARRIVED]) * 1000)
        self.session = session
        self.timeout_ms = timeout_ms
        self.password = password
        self.last_op = Op.CREATE_SESSION
        self._respond(timeout_ms, session, password)
        self.shared.clients.attach(self)
        if created_with_ms:
            self.shared.renewals.begin(self, entry[states.ARRIVED], created_with_ms)
            if monotonic() > self.shared.grant.leases_due:  # the answer may have come too late
                self.shared.renewals.close_overdue()
            if self.state == states.CLOSED:
                return
        self.resume()

    def _respond(self, timeout_ms: int, session: int, password: bytes) -> None:
        """Queue the ConnectResponse."""
        read_only = self.shared.grant.writes == READ_ONLY
        fields = (timeout_ms, session, password, self.has_read_only, read_only)
        self.out.append(replies.connect_response(*fields))

    def hold(self) -> None:
        self.state = states.HELD

    def resume(self) -> None:
        self.resume_at = 0
        if self._is_blocked():  # until `answer_more`
            self.line_held = True
            self.hold()
            return
        self.kept = self.needed = 0
        if self not in self.shared.to_peer.paused:
            self.read_again()
        tenants = self.shared.tenants
        if tenants.on and not tenants.identify(self, len(self.shared.config.servers)):
            self.refuse("tenant.watches")
            return
        if self.shared.login_schemes and not login_required.proven(self.shared, self):
            self.state = states.UNPROVEN
            login_required.look(self.shared, self)
            return
        self.state = states.OPEN
        rest = self.buffer.copy()
        self.buffer.clear()
        self.run_waiting_reads()
        if rest:
            self._feed_pieces(rest)

    def refused_session(self) -> None:
        """No such session, or the wrong password: zeros, then the end."""
        self._respond(0, 0, bytes(16))
        self.flush()
        self.close("session refused")

    # -- replies -------------------------------------------------------------------------------

    def reply(self, xid: int, err: int, body: bytes = b"") -> None:
        applied = self.shared.replica.applied
        self.sent += 1
        self.note(xid, applied, self.waited_ms)
        self.shared.counters.reply_sizes.append(16 + len(body))
        self.out += (replies.header(len(body), xid, applied, err), body)

    def complete(self, txn: tuple[Any, ...], now: float) -> None:
        """The transaction of the oldest request is applied: answer, then what waited behind it."""
        shared = self.shared
        pending = self.pending
        entry = pending.pop(0)
        xid: int = entry[states.XID]
        op: int = entry[states.OP]
        asked: float = entry[states.ARRIVED]
        if len(entry) > states.TAKEN:
            shared.to_peer.large.finish(entry[states.TAKEN])
            if shared.audit is not None:
                shared.audit.completed(self, op, entry[states.BODY], txn)
        if op == NEW_SESSION:
            pending.insert(0, entry)
            session, timeout_ms, password = txn[RESULTS]
            self.attached(
                session, timeout_ms, password, 0 if shared.from_peer.alone else timeout_ms
            )
            return
        assert xid == txn[XID], f"reply {txn[XID]} to request {xid}"
        err: int = txn[ERR]
        if (err or op == Op.MULTI) and has_moved(err, txn[RESULTS]):
            # As Apache ZooKeeper: no reply. A copy that was sent again may still be executed.
            self.close("session moved to another server")
            return
        self.sent += 1
        if op == CLIENT_SESSION:
            self._respond(self.timeout_ms, self.session, self.password)
            self.run_waiting_reads()
            return
        reply = replies.of_write(op, xid, txn, shared.replica.settings)
        self.out.append(reply)
        shared.counters.reply_sizes.append(len(reply) - 4)
        if err == Err.NO_AUTH:
            shared.metrics.denied.add(OP_LABELS.get(op, "NA"))
        took_ms = (now - asked) * 1000
        # A refused write counts as no operation, as in Apache ZooKeeper.
        if err and txn[RESULTS] is None:
            self.last_op = NO_OP
            shared.counters.refused_ops.append(op)
        else:
            self.last_op = op
        self.note(xid, txn[ZXID], took_ms)
        if took_ms > shared.slow_ms:
            path = txn[EFFECTS][0][1] if txn[EFFECTS] else ""
            path = path if isinstance(path, str) else ""
            shared.slow_requests.add(self, op, path, took_ms, txn[ZXID], now)
        if shared.counters.tracing:
            shared.traces.wrote(self, op, txn, asked, len(reply) - 4)
        if op == Op.CLOSE_SESSION:
            self.flush()
            self.close("closed by the client")
            return
        if pending:
            first, behind = pending[0], len(pending)
            self.waited_ms = took_ms
            self.run_waiting_reads()
            self.waited_ms = 0.0
            if first[states.STATE] == states.DEFERRED and behind > len(pending):
                shared.counters.waits.append((first[states.OP], behind - len(pending), took_ms))
        elif self.line_held:
            self.run_waiting_reads()

    def synced(self, xid: int) -> None:
        """The answer to a sync: the path as it came (it is not looked at)."""
        _, asked_xid, _, asked, body, taken = self.pending.pop(0)
        assert asked_xid == xid
        self.last_op = Op.SYNC
        self.waited_ms = (monotonic() - asked) * 1000
        self.shared.counters.done_ops.append(Op.SYNC)
        self.shared.counters.done_ms.append(self.waited_ms)
        self.shared.to_peer.large.finish(taken)
        try:
            path = Reader(body).string()
            self.reply(xid, 0, replies.NULL if path is None else replies.string(path))
        except Malformed as error:
            self.shared.malformed.report(self.session, Op.SYNC, str(error), self.peer)
            self.reply(xid, Err.MARSHALLING_ERROR)
        self.run_waiting_reads()
        self.waited_ms = 0.0

    def not_done(self, xid: int, err: int) -> None:
        """The peer has not done the oldest request, and no transaction says so."""
        entry = self.pending.pop(0)
        assert entry[states.XID] == xid
        if len(entry) > states.TAKEN:
            self.shared.to_peer.large.finish(entry[states.TAKEN])
        self.last_op = NO_OP
        self.waited_ms = (monotonic() - entry[states.ARRIVED]) * 1000
        self.reply(xid, err)
        self.run_waiting_reads()
        self.waited_ms = 0.0

    def run_waiting_reads(self) -> None:
        pending = self.pending
        room = AT_ONCE_BYTES
        until = monotonic() + AT_ONCE_S
        while pending and pending[0][states.STATE] == states.DEFERRED:
            if not states.OPEN <= self.state < states.CLOSED:
                return
            _, xid, op, frame = pending.pop(0)
            reads.run(self.shared, self, xid, op, frame)
            if self.out:
                room -= len(self.out[-1])
            if room < 0 or monotonic() > until:
                self._enough()
                return
        if self.line_held and len(pending) <= self.resume_at and self.state == states.HELD:
            if pending and pending[0][states.STATE] == states.BUSY:
                return
            self.line_held = False
            self.resume()

    def busy(self, xid: int, op: int, work: LongRead) -> None:
        self.pending.insert(0, (states.BUSY, xid, op, work))

    def settle(self) -> None:
        """Answer all requests before the one at the peer whose answer has come."""
        while self.pending and self.pending[0][states.STATE] != states.SENT:
            if self.pending[0][states.STATE] == states.BUSY:
                self.pending[0][states.WORK].finish()
                continue
            _, xid, op, frame = self.pending.pop(0)
            reads.run(self.shared, self, xid, op, frame)
            self.flush()

    def done(self) -> None:
        if self.state == states.CLOSED:
            return
        self.pending.pop(0)
        self.run_waiting_reads()
        self.flush()

    def flush(self) -> None:
        if self.out and not self.muted and not (self.login_ends and self.login_is_over()):
            shared = self.shared
            shared.board[shared.slot] = shared.replica.applied  # before a client sees it
            data = b"".join(self.out)
            self.out.clear()
            shared.counters.bytes_sent += len(data)
            now = monotonic()
            if now > shared.grant.replies_due and shared.renewals.withholds(self, now):
                self.withheld = True
                self._keep_replies()
            if not self.withheld:
                self.answered = now
            if self._is_blocked():
                shared.unread.append(self, data)
            else:
                self.transport.write(data)

    # -- the end -------------------------------------------------------------------------------

    def refuse(self, event: str, **more: Any) -> None:
        self.shared.log.warning(
            "client.refused",
            reason=event,
            client=self.peer,
            session=hexadecimal(self.session),
            **more,
        )
        self.shared.metrics.refused.add(event)
        self.close(event)

    def fail(self, defect: BaseException) -> None:
        self.shared.log.exception("client.failed", defect, client=self.peer)
        self.flush()
        self.close("internal error")

    def refuse_length(self, length: int, data: bytes, at: int) -> None:
        """Close, and log which request it was as far as it has arrived."""
        if length <= self.shared.frame_max:  # negative, or shorter than a RequestHeader
            self.refuse("frame.length", length=length)
            return
        more: dict[str, Any] = {"limit": self.shared.frame_max, "key": "jute.maxbuffer"}
        head = data[at + 8 : at + REFUSED_HEAD_BYTES]
        if len(head) >= 4:
            op: int = read_i32_be(head, 0)
            more["op"] = OP_LABELS.get(op, "NA")
            if path := path_of(op, head):
                more["path"] = path
        self.refuse("frame.length", length=length, **more)

    def close(self, reason: str) -> None:
        if self.state == states.CLOSED:
            return
        if self.withheld:
            self.shared.unread.remove(self)
        self.shared.unread.hand_over(self)
        self.transport.close()
        if self.transport.get_write_buffer_size():
            self.shared.unread.add(self)
        self._gone(reason)

    def _gone(self, reason: str) -> None:
        had = states.STARTING <= self.state <= states.CLOSING
        self.state = states.CLOSED
        self.muted = True
        self.out.clear()
        self.buffer.clear()
        self.backlog = None
        self._leave(reason)
        self.pending.clear()
        if had:
            self.shared.to_peer.ask(self, 0, GONE, reason)

    def _leave(self, reason: str) -> None:
        """Take this client out of all parts of the front-end."""
        shared = self.shared
        if shared.audit is not None:
            shared.audit.disconnected(self)
        if self.reported is not None or self.pending:
            shared.callers.disconnected(self, shared.replica.applied)
        shared.to_peer.remove(self)
        shared.clients.remove(self)
        shared.renewals.remove(self)
        shared.resumption.remove(self)
        shared.newcomers.remove(self)
        if self.admitted:
            shared.admission.gone(self.address[0], secure=self.secure)
        shared.request_metrics.disconnected(self)
        if self.watching:
            shared.replica.watches.remove_connection(self)
        shared.tenants.remove(self)
        shared.undecided.pop(self, None)
        shared.logins.remove(self)
        shared.log.debug(
            "client.closed", client=self.peer, session=hexadecimal(self.session), reason=reason
        )


def _pieces(arrived: list[bytes]) -> list[bytes]:
    """The same bytes in pieces of at most PIECE_BYTES. Many small ones are joined."""
    size = sum([len(data) for data in arrived])
    if size <= PIECE_BYTES or len(arrived) > 16 + size // 4096:
        arrived = [b"".join(arrived)]
    return [
        data[start : start + PIECE_BYTES]
        for data in arrived
        for start in range(0, len(data), PIECE_BYTES)
    ]
