"""States of a client's connection, and of the requests that wait for their answer."""

from __future__ import annotations

from typing import Final

# A connection, in the order of its life.
NEW: Final = 0
STARTING: Final = 1
"""The peer is asked for the session."""
UNPROVEN: Final = 2
"""It has to log in first."""
OPEN: Final = 3
HELD: Final = 4
"""Further requests are kept unread for now."""
CLOSING: Final = 5
"""The client, or a user of the console, has asked for the end of its session."""
CLOSED: Final = 6
WORD: Final = 7
"""It has sent a four-letter command."""

TRANSITIONS: Final[dict[int, frozenset[int]]] = {
    NEW: frozenset({STARTING, WORD, CLOSED}),
    STARTING: frozenset({UNPROVEN, OPEN, HELD, CLOSED}),
    UNPROVEN: frozenset({HELD, CLOSING, CLOSED}),
    OPEN: frozenset({HELD, CLOSING, CLOSED}),
    HELD: frozenset({UNPROVEN, OPEN, CLOSING, CLOSED}),
    CLOSING: frozenset({CLOSED}),
    CLOSED: frozenset(),
    WORD: frozenset({CLOSED}),
}
"""State of a connection -> the states that may come next."""

# The standing of a connection's session on a member (resumption.py).
LIVE: Final = 0
WAITING: Final = 1
"""Its writes are kept until the next role has taken the session."""
CUT_OFF: Final = 2
"""It has no lease: its reads are answered, and a write or a sync closes it."""

# The places in the tuple of a request in `Client.pending`.
STATE: Final = 0
XID: Final = 1
OP: Final = 2
ARRIVED: Final = 3
"""If SENT: when the request came, in seconds of the monotonic clock."""
FRAME: Final = 3
"""If DEFERRED: the request from the opcode on."""
WORK: Final = 3
"""If BUSY: the LongRead that answers it."""
BODY: Final = 4
"""If SENT, and the request is still needed: the request behind the opcode."""
TAKEN: Final = 5
"""With BODY, if the request may be large: bytes to give back to the budget of large requests."""

# The state of a request there.
SENT: Final = 0
"""At the peer."""
DEFERRED: Final = 1
"""A read that waits for the answers to the requests before it."""
BUSY: Final = 2
"""Being worked on here."""
