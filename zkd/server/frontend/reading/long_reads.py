"""Reads that take long, and are performed in steps between the other work of the event loop.

A long read shows the tree as it was when the read began, and its reply has the zxid of that moment.
Until the reply is queued, the read keeps its version of the tree file, and the connection neither
handles requests nor sends anything. Events of later changes follow the reply, because a client
restores its watches from the zxid of its last reply, and must see all zxids in ascending order.

A read is finished at once if the result of a later write of its connection arrives. This happens
only when `Reads.takes_long` has not foreseen the read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from time import monotonic
from typing import Any

from zkd.base.defects import DEFECTS
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.unread import Unread
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.replica.tree_view import TreeOnDisk
from zkd.server.frontend.reporting.costs import Costs
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.tree.errors import ClientRefusal


class LongRead:
    """A read that is performed in steps, such as a large getChildren. `take` collects each item
    that `steps` yields; `end` then returns the body of the reply."""

    def __init__(
        self,
        client: ClientConnection,
        xid: int,
        op: int,
        path: str,
        steps: Iterator[Any],
        take: Callable[[Any], None],
        end: Callable[[], bytes],
    ) -> None:
        self.client = client
        self.xid = xid
        self.op = op
        self.path = path
        self.steps = steps
        self.take = take
        self.end = end
        self.zxid = 0
        self.reader: TreeOnDisk | None = None
        """The version of the tree file that this read holds; None while a stream waits for room."""
        self.reply_bytes = 0
        """The expected size of the reply, which is reserved while the read runs."""
        self.is_stream = False
        """Whether `steps` sends the reply itself (streams.py)."""
        self.streamed_bytes = 0
        """The size of a stream's body, once the stream has begun to send."""
        self.pause_s = 0.0
        """The time until the next step."""
        self.began = 0.0
        self.is_over = False
        self.has_held = False
        """Whether this read has suspended the handling of its connection's later requests."""


class LongReads:
    """Runs a front-end's large listings and counts in steps, between other clients' requests."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
        replica: Replica,
        reporters: Reporters,
        unread: Unread,
        ended: Callable[[ClientConnection, bool], None],
    ) -> None:
        """`ended` gets each finished read's client, and whether its requests were suspended."""
        self._loop = loop
        self._clients = clients
        self._replica = replica
        self._counters = reporters.counters
        self._costs: Costs = reporters.costs
        self._slow_requests = reporters.slow_requests
        self._traces = reporters.traces
        self._ended = ended
        self._unread = unread

    def start(self, read: LongRead) -> None:
        """Make a read the oldest pending request of its connection, and perform its first step."""
        client = read.client
        client.flush()
        if client.state == states.CLOSED:  # the client did not read its earlier replies
            return
        client.mute()
        read.zxid, read.began = self._replica.applied, monotonic()
        client.pending.insert(0, states.Running(read.xid, partial(self._finish, read)))
        if client.state == states.OPEN:
            read.has_held = True
            client.hold()
        if not read.is_stream:
            self._counters.long_begun.append(client.last_op)  # all listings share one `read.op`
            read.reader = self._replica.view.hold()
        self._unread.reserve(read.reply_bytes)
        self._continue(read)

    def _continue(self, read: LongRead) -> None:
        if not read.is_over and self._step(read):
            self._clients.touch(read.client, monotonic())  # its pings are not handled meanwhile
            if read.pause_s:
                self._loop.call_later(read.pause_s, self._continue, read)
            else:
                self._loop.call_soon(self._continue, read)

    def _finish(self, read: LongRead) -> None:
        if read.is_stream:  # no write is behind a stream, so the peer has ended the connection
            read.client.close("a long reply was interrupted")
        while self._step(read):
            pass

    def _step(self, read: LongRead) -> bool:
        """Perform one step, or reply if no step is left. Return whether the read continues."""
        client = read.client
        if client.state != states.CLOSED:
            try:
                for result in read.steps:
                    read.take(result)
                    return True
                self._reply(read, 0, read.end())
            except ClientRefusal as refusal:  # the stored data is damaged, or a child is forbidden
                self._reply(read, refusal.err, b"")
            except DEFECTS as defect:
                client.fail(defect)
            took_ms = (monotonic() - read.began) * 1000
            if took_ms > self._counters.slow_ms:
                self._slow_requests.add(client, read.op, read.path, took_ms)
        if not read.is_stream:
            self._counters.long_ended.append((read.op, monotonic() - read.began))
        read.is_over = True
        read.steps = iter(())  # ends an unfinished generator, which frees what it holds
        self._replica.view.listings.leave(client)
        if read.reader is not None:
            self._replica.view.release(read.reader)
        self._ended(client, read.has_held)
        self._unread.reserve(-read.reply_bytes)
        return False

    def _reply(self, read: LongRead, err: int, body: bytes) -> None:
        """Queue the read's reply ahead of the watch events that fired while the read ran."""
        client = read.client
        size = 16 + len(body) + read.streamed_bytes
        client.count_sent(1)
        client.record_reply(read.xid, read.zxid, (monotonic() - read.began) * 1000)
        self._counters.reply_sizes.append(size)
        if not read.is_stream:  # a stream charges each of its operations
            self._costs.read_path(client, read.op, read.path, len(body))
        if self._counters.tracing:
            reply = (read.zxid, err, size)
            self._traces.answered(client, read.xid, read.op, read.path, read.began, reply)
        if not read.streamed_bytes:
            header = replies.header(len(body), read.xid, read.zxid, client.code_for(err))
            client.out[:0] = (header, body)
        client.unmute()
