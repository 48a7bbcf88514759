"""The path of a request from the bytes of a socket to its handler, in its connection's order.

    receive -> _feed -> _handle -> _handle_frames -> _route -> WriteQueue.submit, or Reads.run

A write goes to the peer at once, and keeps its place in the connection's `pending` list. A read
behind an unanswered write waits there too, so that it sees the write; commits.py runs it later. Any
other read is answered at once, and is not even parsed if the cache has its reply.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from librt.strings import BytesWriter, read_i32_be

from zkd.base.bus.messages import CLIENT_SESSION, READ_ONLY
from zkd.base.defects import DEFECTS
from zkd.base.jute.names import FORWARDED_OPS, OP_LABELS
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.frames import (
    INVALID,
    PIECE_BYTES,
    PING_BYTES,
    Backlog,
    frame_end,
    limit_at,
    pieces_of,
)
from zkd.server.frontend.connections.states import Deferred, Forwarded, Running
from zkd.server.frontend.connections.unread import Unread
from zkd.server.frontend.flow.intake import Intake
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.logins.authenticator import Authenticator
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.reading.misses import Misses
from zkd.server.frontend.reading.reads import ESTIMATE_MAX, Reads
from zkd.server.frontend.replica.cache import may_be_prepared
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.costs import Costs
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.reporting.request_metrics import path_of
from zkd.server.frontend.writing.resumption import PING_AFTER_S
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.metrics.cost import UNIT
from zkd.tree.clickhouse.codes import PROBES

monotonic: Final = time.monotonic
TURN_BYTES: Final = 1 << 20
"""The maximum bytes of replies to one client before other clients are served."""
TURN_S: Final = 0.001
"""The maximum time for the requests of one client before other clients are served."""
COPIED_BYTES: Final = 4096
"""The size below which cached replies are copied into one buffer. Leaving longer replies for
`flush` to join saves 0.4 us at 10 kB and 2 ms at 1 MB."""
SCARCE_BYTES: Final = 4096
"""Replaces PIECE_BYTES while the room for requests is scarce, and TURN_BYTES while the room for
replies is full."""
SCARCE_PENDING: Final = 32
"""The unanswered requests above which a client's input stays unparsed while the room is scarce."""
UNFLUSHED_BYTES: Final = 64 << 10
"""The bytes of replies that do not wait for the end of a batch: only `flush` counts them."""
REFUSED_HEAD_BYTES: Final = 4096
"""The number of bytes of an overlong request that are searched for its path."""
FORWARDED: Final = FORWARDED_OPS | {CLIENT_SESSION}
"""The codes of the requests that go to the peer, in the client's order."""


class Pipeline:
    """Handles the requests of all connections of a front-end that have sent a ConnectRequest."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        other_frontends: OtherFrontEnds,
        tenants: Tenants,
        authenticator: Authenticator,
        reads: Reads,
        writes: WriteQueue,
        reporters: Reporters,
        intake: Intake,
        unread: Unread,
        *,
        grant_lapsed: Callable[[], bool],
        act_for: Callable[[ClientConnection, bytes], None],
    ) -> None:
        self._frame_max: int = config.jute_maxbuffer
        self._loop = loop
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._other_frontends = other_frontends
        self._tenants = tenants
        self._authenticator = authenticator
        self._reads = reads
        self._writes = writes
        self._reporters = reporters
        self._counters = reporters.counters
        self._costs: Costs = reporters.costs
        self._grant_lapsed = grant_lapsed
        self._act_for = act_for
        self._intake = intake
        self._unread = unread
        self._reply_room: states.ReplyRoom = unread.room
        self._misses = Misses(loop, replica, self._resume_fetched)
        self.trial: Callable[[ClientConnection, bytes], None] | None = None
        """While a rule is on trial, it is shown each request from the opcode on (trials.py)."""

    # -- from bytes to frames ------------------------------------------------------------------

    def receive(self, client: ClientConnection, data: bytes) -> None:
        """Handle a client's bytes, or only buffer them while it waits, as for a login."""
        if client.state != states.OPEN:
            self._buffer(client, data)
            return
        now = monotonic()
        if self._grant.needs_check(now):
            if not self._grant_lapsed():
                self.receive(client, data)
            return
        self._clients.touch(client, now)
        size = len(data)
        if self._intake.is_scarce:
            is_long = size > client.missing_bytes + SCARCE_BYTES
        else:
            is_long = (
                size > PIECE_BYTES and not client.missing_bytes and read_i32_be(data, 0) < size - 4
            )
        if is_long:
            self._feed_pieces(client, [data])
        else:
            self._feed(client, data)

    def _buffer(self, client: ClientConnection, data: bytes) -> None:
        """Buffer bytes whose requests cannot be handled yet; drop them after a closeSession."""
        if client.state >= states.CLOSING:
            return
        client.buffer.append(data)
        if client.state == states.UNPROVEN:
            self._handle_unproven(client)
            return
        if client.state == states.HELD:
            self._clients.touch(client, monotonic())

    def _feed_pieces(self, client: ClientConnection, arrived: list[bytes]) -> None:
        """Handle a large input in pieces, so that one client cannot monopolize the front-end. Stop
        when its time is up or too many requests are pending, and buffer the unhandled pieces."""
        is_scarce = self._intake.is_scarce
        pieces = pieces_of(arrived, SCARCE_BYTES if is_scarce else PIECE_BYTES)
        until = monotonic() + TURN_S
        limit = SCARCE_PENDING if is_scarce else self._writes.in_flight_max
        done, received = 0, client.received
        while done < len(pieces) and client.state == states.OPEN:
            # `resume` begins a partial frame again, so a turn must get beyond its first frame.
            may_stop = done > 0 and (client.received != received or not client.missing_bytes)
            if may_stop and len(client.pending) > limit:
                client.resume_at = limit // 2
                client.hold_until_drained()
            elif may_stop and not client.pending and monotonic() > until:
                self._end_turn(client)
            else:
                self._feed(client, pieces[done])
                done += 1
        if client.state == states.HELD:
            client.buffer += pieces[done:]
            if client.is_paused(states.NO_ROOM):
                self._clients.touch(client, monotonic())  # its pings are not read now

    def _feed(self, client: ClientConnection, data: bytes) -> None:
        """Handle bytes that may continue an incomplete frame in the connection's buffer."""
        if client.missing_bytes:
            client.buffer.append(data)
            client.missing_bytes -= len(data)
            if client.missing_bytes > 0:
                return
            data = b"".join(client.buffer)
            client.buffer.clear()
            client.missing_bytes = 0
        self._handle(client, data)

    def _handle(self, client: ClientConnection, data: bytes) -> None:
        """Handle the requests in `data`, once the highest zxid on the board is applied here."""
        if client.skipped_bytes:
            skipped = min(client.skipped_bytes, len(data))
            client.skipped_bytes -= skipped
            data = data[skipped:]
        others = self._other_frontends
        is_behind = others.are_ahead()
        if client.state != states.OPEN:  # `are_ahead` has handled messages of the peer
            self._buffer(client, data)
        elif client.backlog is not None:
            self._postpone(client, client.backlog, data)
        elif is_behind:
            client.hold()
            client.buffer = [data]
            others.wait_for_all(partial(self.resume_held, client))
        else:
            self._handle_frames(client, data)

    def _handle_frames(self, client: ClientConnection, data: bytes) -> None:
        """Handle the whole frames in `data`, and keep the rest. This loop is the fast path: a read
        whose reply is cached costs one lookup and one copy."""
        cache = self._replica.cache
        prepared = cache.young
        applied = self._replica.applied
        out = client.out
        costs = self._costs
        sampler = costs.sampler
        ready: BytesWriter | None = None
        pending = client.pending
        frame_max = self._frame_max
        metered = self._tenants.on or self.trial is not None
        pos = 0
        end = len(data)
        count = slow = last = cached_bytes = 0
        turn_is_over = beyond_rate = False
        is_full = self._reply_room.is_full
        room = SCARCE_BYTES if is_full else TURN_BYTES
        until = 0.0
        examined = client.examined if self._replica.prefetcher.credit > 0 else -1
        while end - pos >= 12:
            length: int = read_i32_be(data, pos)
            xid = read_i32_be(data, pos + 4)
            stop = pos + 4 + length
            if length < 8 or stop > end:
                break
            if length > frame_max and length > self._limit_at(client, data, pos):
                break
            if count == examined:
                examined += self._misses.examine(client, data, pos)
                if client.state != states.OPEN:
                    break
            frame = data[pos + 8 : stop]
            if metered and not self._admits(client, frame):
                beyond_rate = True
                break
            body: bytes | None = None
            if not pending and may_be_prepared(read_i32_be(frame, 0)):
                body = prepared.get(frame)
                if body is None:
                    body = cache.older(frame)
                    prepared = cache.young
            if body is not None and not (is_full and len(body) > self._reply_room.reply_max):
                if ready is None:
                    ready = BytesWriter()
                replies.write_header(ready, len(body), xid, applied, 0)
                if len(body) < COPIED_BYTES:
                    ready.write(body)
                else:
                    out += (ready.getvalue(), body)
                    ready = BytesWriter()
                last = pos
                room -= len(body)
                size = length - 8 + len(body)
                cached_bytes += size
                if sampler.left < UNIT + size or client.usage.followed:
                    costs.sample(client, frame, len(body))
                else:  # the same, without two calls
                    sampler.left -= UNIT + size
            else:
                slow += 1
                if ready is not None:
                    self._queue_prepared(client, ready, data, last)
                    ready = None
                self._handle_request(client, xid, frame)
                prepared = cache.young
                if client.state != states.OPEN:
                    pos = stop
                    count += 1
                    break
                if out:
                    room -= len(out[-1])
                if slow == 1:
                    until = monotonic() + TURN_S
                elif not pending and monotonic() > until:
                    room = -1
            count += 1
            pos = stop
            if room < 0 and not pending:
                turn_is_over = True
                break
        client.examined = max(examined - count, 0)
        if ready is not None:
            self._queue_prepared(client, ready, data, last)
        if turn_is_over:
            self._end_turn(client)
        if cached_bytes:
            costs.count(client, count - slow, cached_bytes)
        if count:
            self._count(client, data, count, count - slow, pos)
        if client.state == states.CLOSED:
            return
        if beyond_rate:
            client.backlog = Backlog(frame_max, client.multi_read_max)
            self._postpone(client, client.backlog, data[pos:])
        elif pos < end:
            if client.state == states.OPEN:
                self._keep_incomplete(client, data, pos)
            elif client.state == states.HELD:
                client.buffer = [data[pos:]]
        client.flush()

    def _admits(self, client: ClientConnection, frame: bytes) -> bool:
        """Return whether a tenant's rate lets a request pass now. If so, show it to a trial."""
        if self._tenants.on and not self._tenants.admits(client, frame):
            return False
        self._show(client, frame)
        return True

    def _show(self, client: ClientConnection, frame: bytes) -> None:
        trial = self.trial
        if trial is not None:
            trial(client, frame)

    def _queue_prepared(
        self, client: ClientConnection, ready: BytesWriter, data: bytes, last: int
    ) -> None:
        """Queue the cached replies in `ready`. `last` is the offset in `data` of the last request
        that they answer, which `cons` shows."""
        client.out.append(ready.getvalue())
        op, xid = read_i32_be(data, last + 8), read_i32_be(data, last + 4)
        client.record_prepared(op, xid, self._replica.applied)

    def _count(
        self, client: ClientConnection, data: bytes, count: int, prepared: int, size: int
    ) -> None:
        """Update the statistics for the `count` requests in `data[:size]`, of which `prepared` were
        answered from the cache. Sample the requests for metrics and traces if a sample is due."""
        client.count_received(count, size)
        client.count_prepared(prepared)
        counters = self._counters
        if counters.packets_received >= counters.sample_at:
            self._reporters.request_metrics.sample(client, data, count)
        if counters.traces:
            self._reporters.traces.choose(client, data)

    def _limit_at(self, client: ClientConnection, data: bytes, start: int) -> int:
        return limit_at(data, start, self._frame_max, client.multi_read_max)

    def _keep_incomplete(self, client: ClientConnection, data: bytes, start: int) -> None:
        """Buffer the incomplete frame at `start`. Its length is checked as soon as it is known."""
        have = len(data) - start
        head = PING_BYTES if client.is_clickhouse else 4  # its limit depends on the opcode
        if have < head:
            client.buffer = [data[start:]]
            client.missing_bytes = head - have
            return
        length: int = read_i32_be(data, start)
        limit = self._limit_at(client, data, start)
        if length > limit and client.is_clickhouse:
            self._skip(client, data[start:], limit)
        elif length < 0 or length > limit:
            self._refuse_length(client, data, start)
        elif not self._writes.could_admit(length):
            client.refuse("request.large", bytes=length)
        elif have >= length + 4:  # shorter than a RequestHeader
            client.refuse("frame.short", length=length)
        else:
            client.buffer = [data[start:]]
            client.missing_bytes = length + 4 - have
            self._reporters.metrics.queued_buffer.add(length + 4)

    def _skip(self, client: ClientConnection, data: bytes, limit: int) -> None:
        """Fail the overlong request at the start of `data`, after the earlier requests, and discard
        it. A closed connection would cost ClickHouse its session."""
        client.buffer = [data]
        if client.pending:
            client.hold_until_drained()
            return
        length: int = read_i32_be(data, 0)
        client.skipped_bytes = 4 + length
        client.count_received(1, 4 + length)
        key = "jute.maxbuffer" if limit == self._frame_max else "memory.budget"
        refusal = self._reads.over_limit(client, read_i32_be(data, 8), key, limit)
        client.reply(read_i32_be(data, 4), refusal.err)
        self._end_turn(client)

    def _refuse_length(self, client: ClientConnection, data: bytes, start: int) -> None:
        """Close a connection for an illegal frame length at `start`, and log what was asked."""
        length: int = read_i32_be(data, start)
        fields: dict[str, Any] = {}
        if length > self._frame_max:
            fields = {"limit": self._frame_max, "key": "jute.maxbuffer"}
            head = data[start + 8 : start + REFUSED_HEAD_BYTES]
            if len(head) >= 4:
                op: int = read_i32_be(head, 0)
                fields["op"] = OP_LABELS.get(op, "NA")
                if path := path_of(op, head):
                    fields["path"] = path
        client.refuse("frame.length", length=length, **fields)

    def _handle_unproven(self, client: ClientConnection) -> None:
        """Handle the buffered requests of a client that must log in first, up to its login."""
        now = monotonic()
        if self._grant.needs_check(now):
            if not self._grant_lapsed() and client.state == states.UNPROVEN:
                self._handle_unproven(client)
            return
        self._clients.touch(client, now)
        data, start = b"".join(client.buffer), 0
        client.missing_bytes = 0
        while client.state == states.UNPROVEN:
            end = frame_end(data, start, self._frame_max)
            if end == INVALID:
                self._refuse_length(client, data, start)
                return
            if end > len(data):
                client.missing_bytes = end - len(data)
                break
            client.count_received(1, end - start)
            xid: int = read_i32_be(data, start + 4)
            op: int = read_i32_be(data, start + 8)
            if op in (Op.AUTH, Op.SASL):  # both hold the connection until the provider answers
                self._reads.run(client, xid, op, data[start + 8 : end])
            else:
                if op == Op.GET_DATA and path_of(op, data[start + 8 : end]).endswith(PROBES):
                    client.is_clickhouse = True
                self._authenticator.answer_unproven(client, xid, op)
            start = end
        if client.state < states.CLOSING:
            client.buffer = [data[start:]]
            client.flush()

    # -- one request ---------------------------------------------------------------------------

    def _handle_request(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Route a request; `frame` begins with its opcode. A bug in zkd closes this connection."""
        try:
            self._route(client, xid, frame)
        except DEFECTS as defect:
            client.fail(defect)

    def _route(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Send a request to the peer, defer it behind earlier requests, or answer it now."""
        op: int = read_i32_be(frame, 0)
        offer = self._reads.clickhouse
        if offer is not None and (op == Op.MULTI or op >= Op.CHECK_NOT_EXISTS):
            frame = offer.translated(op, frame)
            op = read_i32_be(frame, 0)
        if op == Op.CREATE_SESSION:
            op = CLIENT_SESSION
        if op in FORWARDED and (self._grant.writes != READ_ONLY or op == Op.CLOSE_SESSION):
            if client.session_state == states.CUT_OFF:
                client.flush()
                client.close("a write or sync cannot reach the leader")
            else:
                self._writes.submit(client, xid, op, frame[4:])
        elif client.trusted and op == Op.REWRITE:
            self._writes.submit(client, xid, op, frame[4:])
        elif client.trusted and op == Op.AUTH:
            self._act_for(client, frame[4:])
        elif op == Op.DELETE_CONTAINER:  # the leader's own; no later request may be done
            client.flush()
            client.refuse("opcode.unknown", opcode=op)
        elif client.pending and not (op == Op.PING and self._may_wait_for_leader(client)):
            self._defer(client, xid, op, frame)
        elif (
            self._reply_room.is_full
            and self._reads.reply_bytes(op, frame, True) > self._reply_room.reply_max
        ):
            self._defer(client, xid, op, frame)
            self._end_turn(client)
        else:
            self._reads.run(client, xid, op, frame)

    def _defer(self, client: ClientConnection, xid: int, op: int, frame: bytes) -> None:
        """Queue a read or a login behind the client's pending requests. After a login or a
        multi-step read, handle no further requests of the client until that one is answered.
        The same holds for a read that may have to wait for room, which a later write would end."""
        room = self._reply_room
        cached = self._replica.cache.young.get(frame) if may_be_prepared(op) else None
        size = self._reads.reply_bytes(op, frame, room.is_full) if cached is None else len(cached)
        may_lack_room = size > SCARCE_BYTES and room.promised + size > room.write_max // 2
        if (
            may_lack_room
            or (size > ESTIMATE_MAX and client.multi_read_max > 0)
            or op in (Op.AUTH, Op.SASL)
            or (
                self._reads.takes_long(op, frame)
                and all(isinstance(request, Forwarded) for request in client.pending)
            )
        ):
            client.hold_until_drained()
        client.add_deferred(xid, op, frame, size)
        self._writes.pause_if_overloaded(client)

    def _may_wait_for_leader(self, client: ClientConnection) -> bool:
        """Return whether the client's oldest request may be waiting for a new leader. Its pings
        must then overtake that request, or the client would give up the connection."""
        oldest = client.pending[0]
        if not self._writes.outlasts_roles or not isinstance(oldest, Forwarded):
            return False
        return PING_AFTER_S < client.heard_at - oldest.arrived < client.timeout_ms / 1000

    # -- requests that have waited -------------------------------------------------------------

    def run_deferred(self, client: ClientConnection, has_turn: bool = False) -> None:
        """Answer the reads that no longer wait for a write, for up to TURN_S. If few requests then
        remain unanswered, handle the buffered ones. The caller must call `client.flush`.
        With `has_turn`, the first read does not wait for room for its reply."""
        pending = client.pending
        is_full = self._reply_room.is_full
        replied = 0
        until = monotonic() + TURN_S
        while pending:
            request = pending[0]
            if not isinstance(request, Deferred):
                break
            if not states.OPEN <= client.state < states.CLOSED:
                return
            if is_full and not has_turn and self._waits_for_room(client, request):
                return
            has_turn = False
            self._run_waiting(client, request)
            if client.out:
                replied += len(client.out[-1])
            if replied > (SCARCE_BYTES if is_full else TURN_BYTES) or monotonic() > until:
                self._end_turn(client)
                return
        if replied > UNFLUSHED_BYTES:
            client.flush()
        if client.drains and len(pending) <= client.resume_at and client.state == states.HELD:
            if pending and isinstance(pending[0], Running):
                return
            client.stop_draining()
            self.resume(client)

    def _run_waiting(self, client: ClientConnection, read: Deferred) -> None:
        client.remove_deferred(read)
        self._show(client, read.frame)  # again, because its znode may have been created since
        self._reads.run(client, read.xid, read.op, read.frame)

    def _waits_for_room(self, client: ClientConnection, read: Deferred) -> bool:
        """Suspend a client's requests if its next reply is large. Return whether it is."""
        size = self._reads.reply_bytes(read.op, read.frame, True)
        if size <= self._reply_room.reply_max:
            return False
        if client.state == states.OPEN:
            client.hold_until_drained()
        if not client.is_blocked():  # otherwise `continue_reads` tries again
            pipelines = len(client.pending) > 1 or client.unhandled_bytes() > PING_BYTES
            self._unread.wait(client, size, pipelines=pipelines)
        return True

    def take_turn(self, client: ClientConnection) -> None:
        """Answer a read that has waited for room for its reply."""
        if self._grant.needs_check(monotonic()) and self._grant_lapsed():
            return
        if not client.is_blocked():
            self.run_deferred(client, True)
            client.flush()

    def finish_reads(self, client: ClientConnection) -> None:
        """Answer the reads queued before the client's oldest write, whose result has arrived."""
        pending = client.pending
        while pending:
            request = pending[0]
            if isinstance(request, Forwarded):
                return
            if isinstance(request, Running):
                request.finish()
            else:
                self._run_waiting(client, request)
                client.flush()

    def long_read_ended(self, client: ClientConnection, has_held: bool) -> None:
        """Continue a client's requests after a read that ran in steps, such as a large listing.
        `has_held` says whether that read made the connection buffer its later requests."""
        if client.state != states.CLOSED:
            client.pending.pop(0)
            self.run_deferred(client)
            client.flush()
        if has_held:
            self.resume_held(client)

    def _end_turn(self, client: ClientConnection) -> None:
        """Send the client's replies, and serve other clients before its remaining requests."""
        client.flush()
        client.suspend_reads()
        if not client.pending and client.state == states.OPEN:
            client.hold_until_drained()
        if not client.is_blocked():
            self._loop.call_soon(self.continue_reads, client)

    def continue_reads(self, client: ClientConnection) -> None:
        """Continue a client's suspended reads, unless its replies still cannot be sent."""
        if client.yielded and not client.is_blocked() and client.state != states.CLOSED:
            client.continue_reads()
            self.run_deferred(client)
            client.flush()

    def resume_writing(self, client: ClientConnection) -> None:
        """Send a client's stored replies and continue its reads, once its socket has drained."""
        client.resume_writing()
        self.continue_reads(client)

    def release_replies(self, client: ClientConnection) -> None:
        """Send the replies that were held back for a lease renewal, and continue the reads."""
        client.release_replies()
        self.continue_reads(client)

    def _resume_fetched(self, client: ClientConnection) -> None:
        """Handle the requests that have waited for the disk, if clients may still be answered."""
        if not (self._grant.needs_check(monotonic()) and self._grant_lapsed()):
            self.resume_held(client)

    def resume_held(self, client: ClientConnection) -> None:
        """Handle a connection's buffered requests and send the replies, if it still buffers."""
        if client.state == states.HELD:
            self.resume(client)
            client.flush()

    def resume(self, client: ClientConnection) -> None:
        """Handle the requests that were buffered while the connection waited, as for its session, a
        login or earlier replies. The caller must send the replies with `client.flush`."""
        client.resume_at = 0
        if client.is_blocked():  # `continue_reads` tries again
            client.hold_until_drained()
            return
        if client.pending and isinstance(client.pending[0], Running):  # so does its end
            client.hold_until_drained()
            return
        client.missing_bytes = 0
        if self._tenants.on and not self._tenants.identify(client):
            client.refuse("tenant.watches")
            return
        if self._authenticator.must_log_in(client):
            client.require_login()
            self._handle_unproven(client)
            return
        client.serve()
        rest = client.buffer.copy()
        client.buffer.clear()
        self.run_deferred(client)
        if rest:
            self._feed_pieces(client, rest)
            self._intake.update(client)

    # -- requests that wait for a tenant's rate ------------------------------------------------

    def _postpone(self, client: ClientConnection, backlog: Backlog, data: bytes) -> None:
        """Add bytes to the requests that a tenant's rate limit delays, and answer their pings."""
        pings = backlog.add(data)
        if pings:
            client.count_received(pings, PING_BYTES * pings)
            for _ in range(pings):
                self._reads.run(client, -2, Op.PING, b"")
            client.flush()

    def serve_backlog(self, client: ClientConnection, limit: int) -> bool:
        """Handle up to `limit` requests that a tenant's rate limit has delayed. Return True if some
        remain, unless the client is already back in a tenant's queue for lack of tokens."""
        backlog = client.backlog
        if backlog is None or (self._grant.needs_check(monotonic()) and self._grant_lapsed()):
            return False
        if self._other_frontends.are_ahead() or client.is_paused(states.WRITES_WAIT):
            return True
        admitted = True
        for _ in range(limit):
            if client.state != states.OPEN or client.yielded or not backlog.requests:
                break
            frame = backlog.requests[0][4:]
            admitted = self._admits(client, frame)
            if not admitted:
                break
            xid: int = read_i32_be(backlog.pop(), 0)
            client.count_received(1, len(frame) + 8)
            heard_at, client.heard_at = client.heard_at, monotonic()  # the wait is no latency
            self._handle_request(client, xid, frame)
            client.heard_at = heard_at
        client.flush()
        if client.state >= states.CLOSING:
            client.backlog = None
            return False
        if not backlog.requests:
            self._end_backlog(client, backlog.rest())
        return admitted and client.backlog is backlog

    def _end_backlog(self, client: ClientConnection, rest: bytes) -> None:
        """Stop delaying a client for a rate limit. `rest` is the beginning of its next frame."""
        client.backlog = None
        if client.state != states.OPEN:
            client.buffer.insert(0, rest)
        elif rest:
            self._handle(client, rest)
