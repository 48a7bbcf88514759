"""The two conditions for answering a client: a valid grant, and being as current as the board.

The peer renews a grant long before its deadline. A front-end without a grant closes its
connections, because the server may have lost its quorum, or the peer may hang.

Before it serves a request, a front-end applies transactions up to the highest zxid on the board. So
no client reads an older state than another client of the same server has already seen.
"""

from __future__ import annotations

import time
from typing import Any

from zkd.base.bus.messages import REFUSE


class Grant:
    """The peer's latest permission to serve clients. Times are seconds of the monotonic clock."""

    def __init__(self) -> None:
        self.serving = False
        """Whether this front-end gives sessions to new connections."""
        self.deadline = 0.0
        """The time until which this front-end may answer clients."""
        self.fresh = 0.0
        """The last time at which this server, if an observer, was up to date with the leader."""
        self.replies_due = float("inf")
        """The time after which a reply is sent only after checking its session's lease."""
        self.leases_due = float("inf")
        """The earliest time at which a connection's lease on its session may end."""
        self.writes: int = REFUSE
        """The peer's rule for writes: accept, delay all or only large multis, or refuse them."""

    def lapsed(self) -> bool:
        return time.monotonic() > self.deadline

    def needs_check(self, now: float) -> bool:
        """Return whether the grant or a session's lease may have expired. If so, call
        `FrontEndProcess.grant_lapsed` before serving a request."""
        return now > self.deadline or now > self.leases_due


class AppliedZxid:
    """The last zxid that this front-end has applied, and the front-end's slot on the board."""

    def __init__(self, board: Any, slot: int) -> None:
        self.zxid = 0
        """The last applied zxid. Only the `Replica` changes it."""
        self._board = board
        self._slot = slot

    def publish(self) -> None:
        """Write the zxid to the board. Call this before a client can see the zxid."""
        self._board[self._slot] = self.zxid

    def highest(self) -> int:
        """Return the highest zxid that any front-end of the server has published."""
        highest: int = max(self._board)
        return highest
