"""The peer's permission to serve clients, which the peer renews continually."""

from __future__ import annotations

import time

from zkd.base.bus.messages import REFUSE


class Grant:
    """What the peer has allowed last."""

    def __init__(self) -> None:
        self.deadline = 0.0
        """Until when this front-end may answer clients (CLOCK_MONOTONIC)."""
        self.fresh = 0.0
        """On an observer, when it last had everything that the leader had committed."""
        self.replies_due = float("inf")
        """After this time the replies to some client may have to wait (renewals.py)."""
        self.leases_due = float("inf")
        """After this time the lease of some client may have ended (renewals.py)."""
        self.writes: int = REFUSE
        """What may be done with clients' writes: REFUSE, ACCEPT, HOLD or READ_ONLY of
        zkd/base/bus/messages.py."""

    def lapsed(self) -> bool:
        """Whether it has run out."""
        return time.monotonic() > self.deadline
