"""The states of a client's connection, and the kinds of requests that wait for their replies.

    NEW -> STARTING -> [UNPROVEN ->] OPEN <-> HELD -> CLOSING -> CLOSED
    NEW -> WORD -> CLOSED

Every state can lead to CLOSED. The states are numbered in this order, and the code compares them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

NEW: Final = 0
"""The ConnectRequest has not arrived yet."""
STARTING: Final = 1
"""The connection waits for its session."""
UNPROVEN: Final = 2
"""The client has a session, but must log in before it is served."""
OPEN: Final = 3
"""Requests are handled as they arrive."""
HELD: Final = 4
"""Requests collect in the connection's buffer until `Pipeline.resume`."""
CLOSING: Final = 5
"""The client, or a user of the console, has asked to close the session."""
CLOSED: Final = 6
WORD: Final = 7
"""The client has sent a four-letter word instead of a ConnectRequest."""

# The states of a connection's session on a member of an ensemble (resumption.py).
LIVE: Final = 0
"""The member's present role serves the session."""
WAITING: Final = 1
"""The session's writes wait until the member's next role has taken the session."""
CUT_OFF: Final = 2
"""The session has no lease. Reads are answered, and a write or a sync closes the connection."""

# The reasons for which a socket is not read: bits for `ClientConnection.pause_reading`.
BUFFER_FULL: Final = 1
"""More than jute.maxbuffer bytes wait to be handled (pipeline.py)."""
WRITES_WAIT: Final = 2
"""Too many requests are in flight, or a write of the connection is queued (write_queue.py)."""
TENANT_RATE: Final = 4
"""The backlog of requests that wait for a tenant's rate is full (pipeline.py)."""
ADDRESS_RATE: Final = 8
"""Too many bytes wait for the rate of the client's address (rate_limits.py)."""


class Forwarded:
    """A write, a sync or a handshake: a request that the peer answers."""

    __slots__ = ("arrived", "body", "charged", "op", "xid")

    def __init__(self, xid: int, op: int, arrived: float, body: bytes | None, charged: int) -> None:
        self.xid = xid
        self.op = op
        self.arrived = arrived
        """The request's arrival, in seconds of the monotonic clock."""
        self.body = body
        """The request after its opcode; None unless it may be audited, sent again or measured."""
        self.charged = charged
        """The bytes to return to the `LargeRequestBudget` when the request ends."""


class Deferred:
    """A read that waits for the replies to the earlier requests of its connection."""

    __slots__ = ("frame", "op", "xid")

    def __init__(self, xid: int, op: int, frame: bytes) -> None:
        self.xid = xid
        self.op = op
        self.frame = frame
        """The request from its opcode on."""


class Running:
    """A long read that has begun and continues in steps (long_reads.py)."""

    __slots__ = ("finish", "xid")

    def __init__(self, xid: int, finish: Callable[[], None]) -> None:
        self.xid = xid
        self.finish = finish
        """Performs all remaining steps at once, and removes this entry."""


PendingRequest = Forwarded | Deferred | Running
