"""The bound on the replies and events that a front-end's clients have not read.

The requests of a client that does not read are not handled. Each connection may hold OWN_BYTES.
When the rest takes half of the bound, a read with a longer reply waits for a turn (turns.py). The
other half is for output that cannot wait, such as watch events. When that is full too, connections
are closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, Protocol

from zkd.base.jute.codec import last_frame
from zkd.server.frontend.connections import socket_buffers, states
from zkd.server.frontend.connections.states import OWN_BYTES
from zkd.server.frontend.flow.turns import STALLED_S, StallClock, WaitingLine

LINGER_S: Final = 30.0
"""The maximum time that a closed connection keeps its replies without progress."""
RECENT_S: Final = 10.0
"""The time for which `ReplyRoom.was_full` stays set."""
TURNS_AT_ONCE: Final = 8
"""The number of waiting reads that are answered before other clients are served."""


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
        self.stored = bytearray()
        """The output that waits for the transport."""
        self.last_frame_bytes = 0
        self.written = 0
        """The bytes that the transport has been given."""
        self.excess = 0
        """The bytes beyond OWN_BYTES, which count toward the bound."""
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
        output.stored += data
        output.last_frame_bytes = len(data) - last_frame(data)
        if self._huge is None and len(data) > self._bound // 4:
            self._huge = (output, len(data))
        self.write_stored(client)
        if self._bounded_bytes() > self._bound:
            self._make_room()

    def write_stored(self, client: Receiver) -> None:
        """Send stored output while the socket takes it. The transport gets small pieces, because an
        aborted transport frees its bytes only in a later iteration of the event loop."""
        output, transport = self._outputs.get(client), client.transport
        if output is None:
            return
        stored = output.stored
        while stored and not client.is_blocked() and not transport.is_closing():
            before_last = len(stored) - output.last_frame_bytes  # see `TlsTransport.write`
            size = min(before_last if before_last > 0 else len(stored), OWN_BYTES)
            transport.writelines([bytes(stored[:size])])
            del stored[:size]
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
            self.total -= output.excess
            self._update_room()

    def _count(self, output: _Output) -> None:
        size = output.writing + len(output.stored)
        excess = max(size - OWN_BYTES, 0)
        self.total += excess - output.excess
        output.excess, output.peak = excess, max(output.peak, size)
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
        return self._bound // 2 - self.total - self._reserved

    def _update_room(self) -> None:
        room, free = self.room, self._free_bytes()
        room.write_max = max(free, OWN_BYTES)
        room.is_full = free <= 0 or bool(self.line.waiting)
        if room.is_full:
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
        while self._bounded_bytes() > self._bound * 7 // 8:
            self._abort(holders.pop())

    def _abort(self, client: Receiver) -> None:
        """Abort a client's transport. The connection ends when the event loop reports the loss,
        because the caller may be in the middle of another client's request."""
        if client.state != states.CLOSED:
            size = self._outputs[client].excess + OWN_BYTES
            client.report_refusal("client.slow", limit=self._bound, bytes=size, total=self.total)
        self.remove(client)
        socket_buffers.reset(client.transport)
