"""The replies and events that a front-end's clients have not read, and the limits on them.

The requests of a client that does not read wait, but its events do not. A closed connection also
keeps its socket and its bytes until the client has read them.
"""

from __future__ import annotations

import fcntl
import sys
import termios
from typing import Any, Final, Protocol

from zkd.server.frontend.connections import states

OUT_LIMIT_BYTES: Final = 64 << 20
"""The maximum unread bytes of a connection, and the total above which stalled ones are closed."""
STALLED_S: Final = 5.0
"""The time without reading after which a client with unread replies counts as stalled."""
TOTAL_BYTES: Final = 128 << 20
"""The unread bytes of all connections above which each is limited to BEHIND_BYTES."""
BEHIND_BYTES: Final = 1 << 20
"""The maximum bytes queued behind a connection's current write, once all together exceed
TOTAL_BYTES. The write has no limit: many healthy clients may read a large znode at once."""
LINGER_S: Final = 30.0
"""The maximum time that a closed connection keeps its replies while the client reads nothing."""


class Receiver(Protocol):
    """The members of `ClientConnection` that this module uses."""

    transport: Any
    state: int

    def refuse(self, reason: str, **fields: Any) -> None: ...


class _Output:
    """The unread bytes of one connection."""

    def __init__(self) -> None:
        self.writing = 0
        """The bytes in the transport's buffer, when they were last measured."""
        self.behind = bytearray()
        """The bytes not yet given to the transport, which would add 700 bytes to each write."""
        self.in_kernel = 0
        """The socket's unacknowledged bytes when last checked: an early sign of progress."""
        self.idle_s = 0.0

    @property
    def size(self) -> int:
        return self.writing + len(self.behind)


def _in_kernel(client: Receiver) -> int:
    """Return the bytes in the client's socket that have not been acknowledged."""
    sock = client.transport.get_extra_info("socket")
    try:
        queued = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4)) if sock else b""
    except (OSError, ValueError):  # the socket is closed
        return 0
    return int.from_bytes(queued, sys.byteorder)


class Unread:
    """Tracks the connections whose transports are full, or are closed and not yet empty."""

    def __init__(self) -> None:
        self.total = 0
        self._outputs: dict[Receiver, _Output] = {}

    def add(self, client: Receiver) -> None:
        """Start tracking a client, and count the unsent bytes in its transport."""
        self._measure(client)

    def append(self, client: Receiver, data: bytes) -> None:
        """Store bytes for a client whose transport is full, or close the connection at a limit."""
        output = self._measure(client)
        if output.size > OUT_LIMIT_BYTES:
            self._abort(client, OUT_LIMIT_BYTES)
        elif self.total > TOTAL_BYTES and len(output.behind) > BEHIND_BYTES:
            self._abort(client, TOTAL_BYTES)
        else:
            output.behind += data
            self.total += len(data)

    def write_stored(self, client: Receiver) -> None:
        """Write the client's stored bytes to its transport, and stop tracking the client."""
        output = self._outputs.get(client)
        self.remove(client)
        if output is not None and output.behind:
            client.transport.write(bytes(output.behind))

    def remove(self, client: Receiver) -> None:
        """Stop tracking the client, and discard its stored bytes."""
        if (output := self._outputs.pop(client, None)) is not None:
            self.total -= output.size

    def tick(self, tick_s: float) -> None:
        """Abort the connections whose clients have read nothing for too long, the largest first.
        Idle time grows by `tick_s` per call, so a stall of the server does not count against
        clients."""
        for client, output in self._outputs.items():
            before, output.in_kernel = output.in_kernel, _in_kernel(client)
            output.idle_s = 0.0 if output.in_kernel < before else output.idle_s + tick_s
            self._measure(client)
        for client, output in sorted(self._outputs.items(), key=lambda item: -item[1].size):
            if (output.idle_s >= STALLED_S and self.total > OUT_LIMIT_BYTES) or (
                output.idle_s >= LINGER_S and client.state == states.CLOSED
            ):
                self._abort(client, OUT_LIMIT_BYTES)

    def _measure(self, client: Receiver) -> _Output:
        output = self._outputs.get(client) or self._outputs.setdefault(client, _Output())
        writing = client.transport.get_write_buffer_size()
        if writing < output.writing:
            output.idle_s = 0.0
        self.total += writing - output.writing
        output.writing = writing
        return output

    def _abort(self, client: Receiver, limit: int) -> None:
        size, total = self._outputs[client].size, self.total
        self.remove(client)
        client.transport.abort()
        if client.state != states.CLOSED:
            client.refuse("client.slow", limit=limit, bytes=size, total=total)
            self.remove(client)  # the transport reports its bytes until the loop has freed them
