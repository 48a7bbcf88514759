"""The bound on the replies and events that a front-end's clients have not read.

The requests of a client that does not read are not handled. Each connection may hold OWN_BYTES.
When the rest takes half of the bound, a read with a longer reply waits for a turn (turns.py). The
other half is for modest replies, and for output that cannot wait, such as watch events. When that
is full too, connections are closed. Events that many clients get alike are stored once.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

from zkd.base.jute.codec import last_frame
from zkd.server.frontend.connections import socket_buffers, states
from zkd.server.frontend.connections.states import OWN_BYTES
from zkd.server.frontend.connections.turns import STALLED_S, StallClock, WaitingLine

LINGER_S: Final = 30.0
"""The maximum time that a closed connection keeps its replies without progress."""
RECENT_S: Final = 10.0
"""The time for which `ReplyRoom.was_full` stays set."""
TURNS_AT_ONCE: Final = 8
"""The number of waiting reads that are answered before other clients are served."""
MODEST_BYTES: Final = 128 << 10
"""The size up to which replies have an eighth of the bound to themselves."""
PIECE_COST: Final = 256
"""The memory that a shared piece takes beside its own bytes. Shorter output is not shared."""
REFERENCE_COST: Final = 16
EVENT_XID: Final = b"\xff\xff\xff\xff"


class Receiver(Protocol):
    """The members of `ClientConnection` that this module uses."""

    transport: Any
    state: int
    write_paused: bool

    def is_blocked(self) -> bool: ...

    def report_refusal(self, reason: str, **fields: Any) -> None: ...


class _Output:
    """The replies and events that one client's socket has not taken yet."""

    def __init__(self) -> None:
        self.writing = 0
        """The size of the transport's unfinished write. The transport keeps all of its bytes."""
        self.stored: deque[bytes | bytearray] = deque()
        """The output that waits for the transport. The immutable pieces are shared."""
        self.stored_bytes = 0
        self.shared_bytes = 0
        """The part of `stored_bytes` that takes no memory of this output's own."""
        self.last_frame_bytes = 0
        self.written = 0
        """The bytes that the transport has been given."""
        self.excess = 0
        """The bytes beyond OWN_BYTES."""
        self.charged = 0
        """The part of `excess` that is not shared."""
        self.modest = 0
        """The same as `charged` if the output has always been modest, and otherwise 0."""
        self.peak = 0
        self.progress = StallClock()


class Unread:
    """Stores and limits the output of slow clients, and of closed connections with unsent data."""

    def __init__(
        self, bound: int, loop: asyncio.AbstractEventLoop, take_turn: Callable[[Any], None]
    ) -> None:
        """`take_turn` answers the read of a connection that has waited for room."""
        self.total = 0
        self.room = states.ReplyRoom(bound // 2)
        self.line: WaitingLine[Any] = WaitingLine()
        self._bound = bound
        self._loop = loop
        self._take_turn = take_turn
        self._outputs: dict[Receiver, _Output] = {}
        self._shared: dict[bytes, tuple[bytes, int]] = {}
        """The one copy of each piece of events, and the number of its uses."""
        self._modest = 0
        self._reserved = 0
        self._huge: tuple[_Output, int] | None = None
        """The output that has the one reply which may exceed the bound, and that reply's size."""
        self._turns_are_scheduled = False
        self._calm_s = 0.0

    # -- output --------------------------------------------------------------------------------

    def add(self, client: Receiver, size: int) -> None:
        """Count a write of `size` bytes that the client's transport could not finish."""
        if size > socket_buffers.DISTANT_UNSENT_BYTES and not self.room.was_full:
            socket_buffers.widen_if_distant(client.transport)
        output = self._outputs.setdefault(client, _Output())
        output.writing += size
        output.written += size
        self._count(output)

    def append(self, client: Receiver, data: bytes) -> None:
        """Store output, and send what the socket takes. Beyond the bound, abort connections."""
        if client.transport.is_closing():
            return
        output = self._outputs.get(client) or self._outputs.setdefault(client, _Output())
        self._store(output, data)
        output.last_frame_bytes = len(data) - last_frame(data)
        if self._huge is None and len(data) > self._bound // 4:
            self._huge = (output, len(data))
        self.write_stored(client)
        if self._bounded_bytes() > self._bound:
            self._make_room()

    def _store(self, output: _Output, data: bytes) -> None:
        stored = output.stored
        output.stored_bytes += len(data)
        if output.stored_bytes > OWN_BYTES and len(data) > PIECE_COST and data[4:8] == EVENT_XID:
            for start in range(0, len(data), OWN_BYTES):
                stored.append(self._share(output, data[start : start + OWN_BYTES], 1))
        elif stored and isinstance(last := stored[-1], bytearray):
            last.extend(data)
        else:
            stored.append(bytearray(data))

    def _share(self, output: _Output, piece: bytes, change: int) -> bytes:
        """Count one use of a piece more or less. Return the piece's one copy."""
        piece, uses = self._shared.pop(piece, (piece, 0))
        if uses + change:
            self._shared[piece] = (piece, uses + change)
        if not uses or not uses + change:
            self.total += change * (len(piece) + PIECE_COST)
        output.shared_bytes += change * (len(piece) - REFERENCE_COST)
        return piece

    def write_stored(self, client: Receiver) -> None:
        """Send stored output while the socket takes it. The transport gets small pieces, because an
        aborted transport frees its bytes only in a later iteration of the event loop."""
        output, transport = self._outputs.get(client), client.transport
        if output is None:
            return
        stored = output.stored
        while stored and not client.is_blocked() and not transport.is_closing():
            first = stored[0]
            if isinstance(first, bytes):
                first = stored[0] = bytearray(self._share(output, first, -1))
            before_last = output.stored_bytes - output.last_frame_bytes  # see `TlsTransport.write`
            size = min(before_last if before_last > 0 else OWN_BYTES, len(first), OWN_BYTES)
            transport.writelines([bytes(first[:size])])
            del first[:size]
            if not first:
                stored.popleft()
            output.stored_bytes -= size
            output.writing = size
            output.written += size
        if not client.write_paused:
            output.writing = 0
        self._count(output)
        if not stored:
            if not output.writing:
                self._discard(client)
            if client.state == states.CLOSED:
                self.close(client)

    def close(self, client: Receiver) -> None:
        """Close a connection's transport as soon as it has been given all stored output."""
        self.line.remove(client)
        output, transport = self._outputs.get(client), client.transport
        if output is not None and output.stored:
            transport.pause_reading()
        elif not transport.is_closing():
            transport.close()
            if output is None and (size := transport.get_write_buffer_size()):
                self.add(client, size)

    def remove(self, client: Receiver) -> None:
        """Forget a connection, and discard its stored output."""
        self.line.remove(client)
        self._discard(client)

    def _discard(self, client: Receiver) -> None:
        if (output := self._outputs.pop(client, None)) is not None:
            if self._huge is not None and self._huge[0] is output:
                self._huge = None
            for piece in output.stored:
                if isinstance(piece, bytes):
                    self._share(output, piece, -1)
            self.total -= output.charged
            self._modest -= output.modest
            self._update_room()

    def _count(self, output: _Output) -> None:
        size = output.writing + output.stored_bytes
        output.excess, output.peak = max(size - OWN_BYTES, 0), max(output.peak, size)
        charged = max(size - output.shared_bytes - OWN_BYTES, 0)
        modest = charged if output.peak <= MODEST_BYTES + OWN_BYTES else 0
        self.total += charged - output.charged
        self._modest += modest - output.modest
        output.charged, output.modest = charged, modest
        self._update_room()

    # -- reads that wait -----------------------------------------------------------------------

    def reserve(self, size: int) -> None:
        """Count a reply that is being built in steps. A negative `size` ends the reservation."""
        self._reserved += size
        self._update_room()

    def wait(self, client: Receiver, size: int, *, pipelines: bool) -> None:
        """Let a connection wait for room for a reply of about `size` bytes."""
        self.line.add(client, size, pipelines=pipelines)
        self._update_room()

    def _free_bytes(self) -> int:
        return self._bound // 2 - self.total - self._reserved + min(self._modest, self._bound // 8)

    def _reply_max(self) -> int:
        """Return the largest reply that passes the line. A huge reply delays only its like."""
        used = self._bounded_bytes() + self._reserved
        if self._huge is not None and used < self._bound // 2:
            return max(self._bound // 4, OWN_BYTES)
        has_room = self._modest < self._bound // 8 and used < self._bound * 3 // 4
        return MODEST_BYTES if has_room else OWN_BYTES

    def _update_room(self) -> None:
        room, free = self.room, self._free_bytes()
        room.write_max = max(free, OWN_BYTES)
        room.is_full = free <= 0 or bool(self.line.waiting)
        if room.is_full:
            room.reply_max = self._reply_max()
            room.was_full, self._calm_s = True, 0.0
            if free > 0 and not self._turns_are_scheduled:
                self._turns_are_scheduled = True
                self._loop.call_soon(self._give_turns)

    def _give_turns(self) -> None:
        for _ in range(TURNS_AT_ONCE):
            if self.line.waiting and self._free_bytes() > 0:
                self._take_turn(self.line.take())
        self._turns_are_scheduled = False
        self._update_room()

    # -- clients that do not read --------------------------------------------------------------

    def tick(self, tick_s: float) -> None:
        """Abort the connections without progress that are closed, or that make others wait."""
        for client, output in list(self._outputs.items()):
            is_closed = client.state == states.CLOSED
            if client.write_paused or is_closed:
                sent = output.written - client.transport.get_write_buffer_size()
                output.progress.tick(tick_s, sent, output.peak)
                idle_s = output.progress.idle_s
                is_in_the_way = output.excess and self.line.waiting
                if (is_in_the_way and idle_s >= STALLED_S) or (is_closed and idle_s >= LINGER_S):
                    self._abort(client)
        self._calm_s += tick_s
        if self._calm_s >= RECENT_S:
            self.room.was_full = False
        self._update_room()

    def is_stalled(self, client: Receiver) -> bool:
        output = self._outputs.get(client)
        return output is not None and output.progress.idle_s >= STALLED_S

    def _bounded_bytes(self) -> int:
        return self.total - (min(self._huge[0].excess, self._huge[1]) if self._huge else 0)

    def _make_room(self) -> None:
        """Abort connections until an eighth of the bound is free. Those that have been without
        progress for longest are first, and among them the largest."""
        outputs = self._outputs
        holders = [client for client, output in outputs.items() if output.excess]
        holders.sort(key=lambda client: (outputs[client].progress.idle_s, outputs[client].excess))
        while holders and self._bounded_bytes() > self._bound * 7 // 8:
            self._abort(holders.pop())

    def _abort(self, client: Receiver) -> None:
        """Abort a client's transport. The connection ends when the event loop reports the loss,
        because the caller may be in the middle of another client's request."""
        if client.state != states.CLOSED:
            size = self._outputs[client].excess + OWN_BYTES
            client.report_refusal("client.slow", limit=self._bound, bytes=size, total=self.total)
        self.remove(client)
        socket_buffers.reset(client.transport)
