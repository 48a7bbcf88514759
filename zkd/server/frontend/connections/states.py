"""The states of a client's connection, and its requests.

A connection has two state machines, two reasons to pause, and five flags. Only the methods of
`ClientConnection` change them.

`state` says what happens to the client's bytes. Every state can lead to CLOSED. The states are
numbered in this order, and the code compares them.

    NEW -> STARTING -> [UNPROVEN ->] OPEN <-> HELD -> CLOSING -> CLOSED
    NEW -> WORD -> CLOSED

`session_state` says whether the member has a role that serves the session (resumption.py).

    LIVE <-> WAITING -> CUT_OFF <-> LIVE

The socket is not read while one of the reasons NO_ROOM and WRITES_WAIT holds. The flags are:

    flag           meaning                          ends when
    drains         HELD until the replies catch up  at most `resume_at` requests are unanswered
    yielded        deferred reads are suspended     others have had a turn, and replies can be sent
    muted          `flush` sends nothing            the running read has queued its reply
    write_paused   the socket is full               the socket has drained
    withheld       replies wait for a lease         the leader has renewed the lease

tests/harness/connection_states.py has every legal change and combination, and checks them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

NEW: Final = 0
"""The state of a connection whose ConnectRequest has not arrived yet."""
STARTING: Final = 1
"""The state of a connection that has sent its ConnectRequest and waits for its session."""
UNPROVEN: Final = 2
"""The state of a connection that has a session, but must log in before it is served."""
OPEN: Final = 3
"""The state of a connection whose requests are handled as they arrive."""
HELD: Final = 4
"""The state in which requests are only buffered, as for a login, a large listing or the disk."""
CLOSING: Final = 5
"""The state of a connection for which a closeSession has been submitted."""
CLOSED: Final = 6
WORD: Final = 7
"""The state of a connection that has sent a four-letter word instead of a ConnectRequest."""

# The states of a connection's session on a member of an ensemble (resumption.py).
LIVE: Final = 0
"""The normal state of a session: the member's present role serves it."""
WAITING: Final = 1
"""The state of a session during an election: its writes wait for the member's next role."""
CUT_OFF: Final = 2
"""The state of a session on an observer without a leader. It may only read, and gets stale data."""

# The reasons for which a socket is not read: bits for `ClientConnection.pause_reading`.
NO_ROOM: Final = 1
"""A reason to pause a socket: the connection's requests take too much memory (intake.py)."""
WRITES_WAIT: Final = 2
"""A reason to pause a socket: too many requests are in flight, or the client has a queued write."""

OWN_BYTES: Final = 16 << 10
"""The bytes of requests, and of replies, that a connection may hold whatever the others hold."""
REQUEST_BYTES: Final = 256
"""The memory that a waiting request takes beside its own bytes."""


class ReplyRoom:
    """The state of the room for unsent replies (unread.py), for the compiled path of a request."""

    def __init__(self, write_max: int) -> None:
        self.write_max = write_max
        """The most bytes that a transport may be given at once."""
        self.is_full = False
        """Whether a read with a large reply must wait for its turn."""
        self.reply_max = OWN_BYTES
        """The largest reply that needs no turn although the room is full."""
        self.promised = 0
        """The sum of `Deferred.reply_bytes`."""
        self.was_full = False
        """Whether the room has been full in the last seconds."""


class Forwarded:
    """A write, a sync or a handshake: a request that the peer answers."""

    __slots__ = ("arrived", "body", "charged", "op", "size", "xid")

    def __init__(
        self, xid: int, op: int, arrived: float, body: bytes | None, charged: int, size: int
    ) -> None:
        self.xid = xid
        self.op = op
        self.arrived = arrived
        """The request's arrival, in seconds of the monotonic clock."""
        self.body = body
        """The request after its opcode; None if no audit, resend, limit or reply will need it."""
        self.charged = charged
        """The bytes that this request holds in the `LargeRequestBudget`; 0 if it is not large."""
        self.size = size
        """The request's part of `ClientConnection.pending_bytes`."""


class Deferred:
    """A read that waits for the replies to the earlier requests of its connection."""

    __slots__ = ("frame", "op", "reply_bytes", "xid")

    def __init__(self, xid: int, op: int, frame: bytes, reply_bytes: int = 0) -> None:
        self.xid = xid
        self.op = op
        self.frame = frame
        """The bytes of the request, beginning with its opcode."""
        self.reply_bytes = reply_bytes
        """The estimated size of the reply."""


class Running:
    """A pending read, such as a large getChildren, that has begun and continues in steps."""

    __slots__ = ("finish", "xid")

    def __init__(self, xid: int, finish: Callable[[], None]) -> None:
        self.xid = xid
        self.finish = finish
        """Completes the read at once, and removes it from the connection's pending requests."""


PendingRequest = Forwarded | Deferred | Running
