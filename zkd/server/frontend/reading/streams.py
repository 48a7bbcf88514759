"""Replies that may be larger than the memory, and are sent while they are read from the tree.

A reply begins with its length. A stream therefore reads a `FrozenTree` twice: first to measure the
reply, and then to send it as fast as the client reads. A modest reply is kept from the first pass.

A stream ends its connection after three session timeouts, or after a stall of 2 s while another
stream waits for room. A read that becomes large only after a later write of its connection was
forwarded is not streamed.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from time import monotonic
from typing import Final

from zkd.base import budget
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.connections.states import OWN_BYTES
from zkd.server.frontend.connections.turns import STALLED_S
from zkd.server.frontend.reading.long_reads import LongRead, LongReads
from zkd.server.frontend.replica.frozen_tree import FrozenTree
from zkd.server.frontend.replica.replica import Replica
from zkd.tree.errors import ClientRefusal

STEP_S: Final = 0.002
"""The time for which a stream runs before other clients are served."""
PAUSE_MAX_S: Final = 0.05
"""The longest time between two looks of a stream that waits for room or for its client."""
STREAMS_MAX: Final = 8
"""The number of streams that share the bound if the tree file lacks no changes."""
TIMEOUTS_MAX: Final = 3
"""The session timeouts for which a stream may last. ClickHouse has given up by then."""
BODY_MAX: Final = (1 << 31) - 17
"""The longest body whose length a frame can state."""

Body = Callable[[FrozenTree, bool], Iterator[bytes]]
"""Yields a reply's body in pieces, which may be empty. The flag is set in the first pass."""
Work = Generator[bool]
"""Yields after each small piece of work, with True if the stream has to wait."""


class Streams:
    """Runs the long multiReads of ClickHouse, within the row STREAMS of the memory budget."""

    def __init__(self, replica: Replica, long_reads: LongReads) -> None:
        config = replica.config
        self._replica = replica
        self._long_reads = long_reads
        self._bound = budget.STREAMS.of(config.memory_budget) // config.frontends
        self._kept_max = self._bound // STREAMS_MAX
        self._running: dict[ClientConnection, int] = {}
        """The bytes that the stream of each connection may hold."""
        self._waiting: list[ClientConnection] = []

    def start(self, client: ClientConnection, xid: int, request_bytes: int, body: Body) -> None:
        """Begin to answer a request. The connection must have no unanswered write."""
        read = LongRead(client, xid, Op.MULTI_READ, "", iter(()), lambda _: None, bytes)
        read.steps, read.is_stream = self._steps(read, request_bytes, body), True
        self._long_reads.start(read)

    def _steps(self, read: LongRead, request_bytes: int, body: Body) -> Iterator[None]:
        """Divide a stream's work into steps, and disconnect a client that takes too long."""
        client = read.client
        client.pending_bytes += request_bytes
        self._waiting.append(client)
        try:
            yield
            moved_at = step_began = monotonic()
            deadline = moved_at + TIMEOUTS_MAX * client.timeout_ms / 1000
            for waits in self._work(read, body):
                now = monotonic()
                if not waits:
                    moved_at = now
                    if now < step_began + STEP_S:
                        continue
                is_in_the_way = client.write_paused and self._waiting and client in self._running
                if now > deadline or (is_in_the_way and now > moved_at + STALLED_S):
                    client.refuse("client.slow", limit=self._bound, bytes=read.streamed_bytes)
                read.pause_s = min((now - moved_at) / 4, PAUSE_MAX_S)
                yield
                step_began = monotonic()
        finally:
            client.pending_bytes -= request_bytes
            if self._running.pop(client, None) is None:
                self._waiting.remove(client)

    def _admits(self, client: ClientConnection) -> bool:
        """Give a waiting stream its room, if the stream is next and fits."""
        size = self._kept_max + self._replica.pinned_bytes
        is_full = self._running and sum(self._running.values()) + size > self._bound
        if is_full or self._waiting[0] is not client:
            return False
        self._running[self._waiting.pop(0)] = size
        return True

    def _work(self, read: LongRead, body: Body) -> Work:
        client = read.client
        while not self._admits(client):
            yield True
        events = b"".join(client.out)  # the reply will show the changes that these announce
        client.out.clear()
        if events:
            client.send_ahead(events)
        read.reader = self._replica.view.hold()
        tree, read.zxid = FrozenTree(self._replica.view), self._replica.applied
        size, kept = 0, bytearray()
        for piece in body(tree, True):
            size += len(piece)
            if size <= self._kept_max:
                kept += piece
            elif size > BODY_MAX:
                raise ClientRefusal(Err.BAD_ARGUMENTS)
            yield False
        read.streamed_bytes = size
        pieces = [kept] if len(kept) == size else body(tree, False)
        del kept
        try:
            yield from _send(client, replies.header(size, read.xid, read.zxid, 0), pieces, size)
        except ClientRefusal:
            client.close("a permission or a znode was lost during a reply")
            yield True


def _send(
    client: ClientConnection, header: bytes, pieces: Iterable[bytes | bytearray], size: int
) -> Work:
    """Send a reply while the socket takes it. Raise ClientRefusal, with the reply incomplete, if
    `pieces` do not have `size` bytes: an auth plugin may decide differently in the second pass."""
    unsent = bytearray(header)
    for piece in pieces:
        size -= len(piece)
        if size < 0:
            break
        for start in range(0, len(piece), OWN_BYTES):
            unsent += piece[start : start + OWN_BYTES]
            if len(unsent) > OWN_BYTES:
                while client.is_blocked():
                    yield True
                client.send_ahead(bytes(unsent[:OWN_BYTES]))
                del unsent[:OWN_BYTES]
                yield False
        yield False
    if size:
        raise ClientRefusal(Err.NO_AUTH)
    client.send_ahead(bytes(unsent))
