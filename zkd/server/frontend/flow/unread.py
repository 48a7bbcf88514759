"""The replies and events that a front-end's clients have not read, and the limits on them.

If a client stops reading, the server stops handling its requests, but watch events still pile up. A
closed connection also holds memory and a socket until the client has read the last reply.
"""

from __future__ import annotations

import fcntl
import sys
import termios
from typing import Any, Final, Protocol

from zkd.server.frontend.connections import states

OUT_LIMIT_BYTES: Final = 64 << 20
"""The limit on one connection's unread bytes. If the sum over all connections exceeds it, clients
that have read nothing for STALLED_S are disconnected."""
STALLED_S: Final = 5.0
"""The time without reading after which a client with unread replies counts as stalled."""
TOTAL_BYTES: Final = 128 << 20
"""The sum of all connections' unread bytes above which clients far behind are disconnected."""
BEHIND_BYTES: Final = 1 << 20
"""The output that may wait for room in a client's transport while all clients' unread bytes exceed
TOTAL_BYTES. Bytes in the transport do not count: healthy clients may read a large znode."""
LINGER_S: Final = 30.0
"""The maximum time that a closed connection keeps its replies while the client reads nothing."""


class Receiver(Protocol):
    """The members of `ClientConnection` that this module uses."""

    transport: Any
    state: int

    def refuse(self, reason: str, **fields: Any) -> None: ...


class _Output:
    """The replies and events that one client has not read yet."""

    def __init__(self) -> None:
        self.writing = 0
        """The bytes in the transport's buffer, when they were last measured."""
        self.behind = bytearray()
        """The output that waits for room in the transport, which takes 700 extra bytes a write."""
        self.in_kernel = 0
        """The bytes in the socket's send queue at the last check. They fall if the client reads."""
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
    """Buffers and limits the output of slow clients, and of closed connections with unsent data."""

    def __init__(self) -> None:
        self.total = 0
        self._outputs: dict[Receiver, _Output] = {}

    def add(self, client: Receiver) -> None:
        """Count the unsent bytes in a client's transport toward the limits on unread output."""
        self._measure(client)

    def append(self, client: Receiver, data: bytes) -> None:
        """Buffer output for a client whose transport is full; disconnect it if it has too much."""
        output = self._measure(client)
        if output.size > OUT_LIMIT_BYTES:
            self._abort(client, OUT_LIMIT_BYTES)
        elif self.total > TOTAL_BYTES and len(output.behind) > BEHIND_BYTES:
            self._abort(client, TOTAL_BYTES)
        else:
            output.behind += data
            self.total += len(data)

    def write_stored(self, client: Receiver) -> None:
        """Move the output that `append` has buffered to the client's transport, which has room."""
        output = self._outputs.get(client)
        self.remove(client)
        if output is not None and output.behind:
            client.transport.write(bytes(output.behind))

    def remove(self, client: Receiver) -> None:
        """Discard a client's buffered output, and stop counting it toward the limits."""
        if (output := self._outputs.pop(client, None)) is not None:
            self.total -= output.size

    def tick(self, tick_s: float) -> None:
        """Abort connections whose clients have stopped reading, the largest backlog first. Each
        call counts as `tick_s` of idle time, so that a server stall is not blamed on clients."""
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
