"""The bound on the requests that a front-end has received and not answered.

A request counts wherever it waits: in a partial frame, behind a rate limit or a login, at the peer,
or for the end of an election. Each connection may hold OWN_BYTES. Beyond that, half of the bound is
open to all connections. When that half is used up, the room is *scarce*:

- All sockets are read in short pieces, and only while their connections hold at most OWN_BYTES.
- A longer request waits for a turn (turns.py), which reserves its whole size in the other half.
  Partial frames therefore cannot keep each other from being completed.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from zkd.server.frontend.connections import socket_buffers, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.states import OWN_BYTES
from zkd.server.frontend.connections.turns import STALLED_S, StallClock, WaitingLine

CALM_S: Final = 1.0
"""The time for which little must be held before the room is no longer scarce."""
RESUME_S: Final = 0.5
"""The time in which a client that has long been silent must send again, once it has its turn."""


class Turn:
    """The room for one large request, from the reading of its frame until its reply."""

    def __init__(self, held: int, missing: int) -> None:
        self.size = held + missing
        self.held = held
        """The most that the connection has held in this turn."""
        self.progress = StallClock()
        self.age_s = 0.0

    def is_over(self, held: int, missing: int) -> bool:
        """Return whether the request has been answered, given what its connection holds now."""
        if missing:
            return held < self.held or held + missing != self.size
        return held <= max(OWN_BYTES, self.held // 2)

    def is_stalled(self, client: ClientConnection) -> bool:
        return self.progress.idle_s >= STALLED_S or (
            self.age_s > RESUME_S
            and not client.write_paused
            and not socket_buffers.received_bytes(client.transport)
            and socket_buffers.silence_s(client.transport) >= STALLED_S
        )


class Intake:
    """Counts the bytes of all connections' requests, and decides which sockets are read."""

    def __init__(
        self,
        bound: int,
        kernel_bound: int,
        frame_max: int,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
    ) -> None:
        self.total = 0
        """The sum of `ClientConnection.excess_bytes`. Answered requests may still be included."""
        self.is_scarce = False
        self.paused: set[ClientConnection] = set()
        self._half = bound // 2
        self._unhandled_max = frame_max + 4
        self._loop = loop
        self._clients = clients
        self._holders: set[ClientConnection] = set()
        """The connections that hold more than OWN_BYTES."""
        self._line: WaitingLine[ClientConnection] = WaitingLine()
        self._turns: dict[ClientConnection, Turn] = {}
        self._reserved = 0
        self._pipelining: set[ClientConnection] = set()
        """The connections that sent more before the request of their last turn was answered."""
        self._receive_buffers = socket_buffers.ReceiveBuffers(kernel_bound)
        self._busy: set[ClientConnection] = set()
        """The connections that have held more than OWN_BYTES since the last tick."""
        self._changed: set[ClientConnection] = set()
        self._calm_s = 0.0
        clients.on_close(self.remove)

    def add(self, client: ClientConnection) -> None:
        """Make a connection read in short pieces if the room is scarce."""
        if self.is_scarce:
            socket_buffers.limit_reads(client.transport, partial(self._granted_bytes, client))

    def remove(self, client: ClientConnection) -> None:
        """Forget a closed connection."""
        self._charge(client, 0)
        self.paused.discard(client)
        self._busy.discard(client)
        self._receive_buffers.remove(client.transport)
        if self.is_scarce:
            self._pipelining.discard(client)
            self._line.remove(client)
            self._end_turn(client)
            self.update_soon(client)

    def update(self, client: ClientConnection) -> None:
        """Count what a connection holds now, and pause or resume the sockets that this affects."""
        self._review(client)
        if not self.is_scarce and self.total > self._half:
            self._review_all()
            if self.total > self._half * 3 // 4:  # the margin keeps such reviews rare
                self._begin_scarcity()
        if self.is_scarce:
            self._give_turns()

    def update_soon(self, client: ClientConnection) -> None:
        """Call `update` when the connection's input is no longer being handled."""
        if not self._changed:
            self._loop.call_soon(self._update_changed)
        self._changed.add(client)

    def _update_changed(self) -> None:
        changed, self._changed = self._changed, set()
        for client in changed:
            self.update(client)

    # -- one connection ------------------------------------------------------------------------

    def _review(self, client: ClientConnection) -> None:
        if client.state == states.CLOSED:
            return
        unhandled = client.unhandled_bytes()
        held = unhandled + client.pending_bytes
        self._charge(client, max(held - OWN_BYTES, 0))
        is_long = unhandled > self._unhandled_max and not (
            client.missing_bytes and unhandled <= client.multi_read_max + 4
        )
        if (self.is_scarce and not self._has_room(client, held)) or is_long:
            self.paused.add(client)
            client.pause_reading(states.NO_ROOM)
        elif client.is_paused(states.NO_ROOM):
            self.paused.discard(client)
            client.resume_reading(states.NO_ROOM)

    def _review_all(self) -> None:
        for client in self._holders | self.paused:
            self._review(client)

    def _charge(self, client: ClientConnection, excess: int) -> None:
        if excess and not client.excess_bytes:
            self._holders.add(client)
            if client not in self._busy:
                self._busy.add(client)
                self._receive_buffers.watch(client.transport, self.is_scarce)
        elif client.excess_bytes and not excess:
            self._holders.discard(client)
        self.total += excess - client.excess_bytes
        client.excess_bytes = excess

    def _has_room(self, client: ClientConnection, held: int) -> bool:
        """Return whether a socket may be read in scarcity. End or request the connection's turn."""
        missing = client.awaited_bytes()
        turn = self._turns.get(client)
        if turn is not None:
            if not turn.is_over(held, missing):
                turn.held = max(turn.held, held)
                if not missing and socket_buffers.received_bytes(client.transport):
                    self._pipelining.add(client)
                return missing > 0
            self._end_turn(client)
        if held <= OWN_BYTES:
            return True
        if missing and client.state != states.NEW:  # no real ConnectRequest is this long
            self._line.add(client, held + missing, pipelines=client in self._pipelining)
        return False

    # -- turns ---------------------------------------------------------------------------------

    def _give_turns(self) -> None:
        while self._reserved < self._half and self._line.waiting:
            client = self._line.take()
            missing = client.awaited_bytes()
            if missing and client.excess_bytes:
                turn = Turn(client.unhandled_bytes(), missing)
                self._turns[client] = turn
                self._pipelining.discard(client)
                self._reserved += turn.size
                self._review(client)

    def _end_turn(self, client: ClientConnection) -> None:
        if client in self._turns:
            self._reserved -= self._turns.pop(client).size

    def _granted_bytes(self, client: ClientConnection) -> int:
        return client.awaited_bytes() if client in self._turns else 0

    # -- time ----------------------------------------------------------------------------------

    def tick(self, tick_s: float) -> None:
        self._review_all()
        self._watch_receive_buffers()
        if not self.is_scarce:
            return
        self._close_stalled(tick_s)
        self._give_turns()
        is_calm = self.total < self._half // 2 and not self._line.waiting
        self._calm_s = self._calm_s + tick_s if is_calm else 0.0
        if self._calm_s >= CALM_S:
            self._end_scarcity()

    def _close_stalled(self, tick_s: float) -> None:
        """Close the connections that do not use their turns, if other connections wait."""
        for client, turn in list(self._turns.items()):
            if client.write_paused or (client.awaited_bytes() and client.transport.is_reading()):
                turn.progress.tick(tick_s, turn.held, turn.size)
                turn.age_s += tick_s
                if self._line.waiting and turn.is_stalled(client):
                    limit = 2 * self._half
                    client.refuse("client.slow", limit=limit, bytes=turn.size, total=self.total)

    def _watch_receive_buffers(self) -> None:
        for client in self._busy:
            self._receive_buffers.watch(client.transport, self.is_scarce)
        self._busy = set(self._holders)
        if not (self.is_scarce or self._receive_buffers.is_used_up()):
            self._receive_buffers.thaw()

    def _begin_scarcity(self) -> None:
        self.is_scarce, self._calm_s = True, 0.0
        for client in self._clients.connections.values():
            self.add(client)
        self._watch_receive_buffers()
        self._review_all()

    def _end_scarcity(self) -> None:
        self.is_scarce, self._reserved = False, 0
        self._turns.clear()
        self._pipelining.clear()
        self._receive_buffers.thaw()
        for client in self._clients.connections.values():
            socket_buffers.limit_reads(client.transport, None)
        self._review_all()
