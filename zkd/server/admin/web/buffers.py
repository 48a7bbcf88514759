"""Counts the large bodies that the admin server is receiving or sending. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

SMALL_BYTES: Final = 65 << 10
"""A body up to this size is not counted, because the number of connections bounds their sum."""
STALLED_S: Final = 10.0
"""After this time, a body loses its connection if another body needs the room."""
BUSY: Final = "The server is transferring too much data. Try again."


class _Body(NamedTuple):
    size: int
    since: float
    disconnect: Callable[[], None]


class Buffers:
    """The bodies of all requests, at most one for each request. For one thread."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bodies: dict[object, _Body] = {}

    def hold(self, request: object, size: int, now: float, disconnect: Callable[[], None]) -> bool:
        """Count a body in place of the request's earlier one. Return False if it does not fit."""
        self.release(request)
        if size <= SMALL_BYTES:
            return True
        bodies = self._bodies
        while bodies and size + sum(body.size for body in bodies.values()) > self._bytes_max:
            oldest = next(iter(bodies))
            if now < bodies[oldest].since + STALLED_S:
                return False
            bodies.pop(oldest).disconnect()
        bodies[request] = _Body(size, now, disconnect)
        return True

    def release(self, request: object) -> None:
        """Stop counting the body of a request, if it has one."""
        self._bodies.pop(request, None)
