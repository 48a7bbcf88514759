"""The states of a client's connection, their legal changes and combinations, and its requests.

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

TRANSITIONS and SESSION_TRANSITIONS have every legal change. The four tables after them have the
combinations that are legal between two callbacks of the event loop. The unit tests and the fuzzer
check all of them after every step; a server never does.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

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

TRANSITIONS: Final[dict[int, set[int]]] = {
    NEW: {STARTING, WORD, CLOSED},
    STARTING: {UNPROVEN, OPEN, HELD, CLOSED},
    UNPROVEN: {HELD, CLOSING, CLOSED},
    OPEN: {HELD, CLOSING, CLOSED},
    HELD: {UNPROVEN, OPEN, CLOSING, CLOSED},
    CLOSING: {CLOSED},
    CLOSED: set(),
    WORD: {CLOSED},
}
"""For each state, the states that may follow it."""
SESSION_TRANSITIONS: Final[dict[int, set[int]]] = {
    LIVE: {WAITING, CUT_OFF},
    WAITING: {LIVE, CUT_OFF},
    CUT_OFF: {LIVE},
}
"""For each state of a session, the states that may follow it."""

POSSIBLE_IN: Final[dict[str, set[int]]] = {
    "session":      {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "WAITING":      {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "CUT_OFF":      {               UNPROVEN, OPEN, HELD,          CLOSED},
    "NO_ROOM":      {NEW, STARTING, UNPROVEN, OPEN, HELD, CLOSING, CLOSED, WORD},
    "WRITES_WAIT":  {               UNPROVEN, OPEN, HELD, CLOSING, CLOSED},
    "drains":       {                               HELD, CLOSING, CLOSED},
    "yielded":      {NEW, STARTING, UNPROVEN, OPEN, HELD, CLOSING, CLOSED, WORD},
    "muted":        {                               HELD, CLOSING, CLOSED},
    "write_paused": {NEW, STARTING, UNPROVEN,       HELD, CLOSING, CLOSED, WORD},
    "withheld":     {               UNPROVEN,       HELD, CLOSING, CLOSED},
    "backlog":      {               UNPROVEN, OPEN, HELD, CLOSING},
    "forwarded":    {     STARTING,           OPEN, HELD, CLOSING},
    "deferred":     {                         OPEN, HELD, CLOSING},
    "running":      {                               HELD, CLOSING},
}  # fmt: skip
"""For each condition of `conditions`, the states in which it may hold."""
REQUIRED_IN: Final[dict[str, set[int]]] = {
    "session": {UNPROVEN, OPEN, HELD, CLOSING},
    "forwarded": {STARTING, CLOSING},
    "muted": {CLOSED},
}
"""For some conditions, the states in which each must hold."""
IMPLIES: Final[dict[str, str]] = {
    "write_paused": "yielded",
    "withheld": "yielded",
    "running": "muted",
}
"""For some conditions, another one that must hold with each."""
EXCLUDES: Final[dict[str, str]] = {"forwarded": "CUT_OFF", "withheld": "CUT_OFF"}
"""For some conditions, another one that must not hold with each."""


def conditions(client: Any) -> set[str]:
    """Return the names of the conditions that hold for a `ClientConnection`."""
    kinds = set(map(type, client.pending))
    values = {
        "session": client.session != 0,
        "WAITING": client.session_state == WAITING,
        "CUT_OFF": client.session_state == CUT_OFF,
        "NO_ROOM": client.is_paused(NO_ROOM),
        "WRITES_WAIT": client.is_paused(WRITES_WAIT),
        "drains": client.drains,
        "yielded": client.yielded,
        "muted": client.muted,
        "write_paused": client.write_paused,
        "withheld": client.withheld,
        "backlog": client.backlog is not None,
        "forwarded": Forwarded in kinds,
        "deferred": Deferred in kinds,
        "running": Running in kinds,
    }
    return {name for name, holds in values.items() if holds}


def violations(state: int, holding: set[str]) -> list[str]:
    """Return the rules that a connection breaks if the conditions `holding` hold in `state`."""
    broken = [f"{name} in state {state}" for name in holding if state not in POSSIBLE_IN[name]]
    for name, required_in in REQUIRED_IN.items():
        if state in required_in and name not in holding:
            broken.append(f"state {state} without {name}")
    for name, implied in IMPLIES.items():
        if name in holding and implied not in holding:
            broken.append(f"{name} without {implied}")
    for name, excluded in EXCLUDES.items():
        if name in holding and excluded in holding:
            broken.append(f"{name} with {excluded}")
    return broken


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
