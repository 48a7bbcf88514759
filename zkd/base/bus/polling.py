"""Busy polling of an inbox, for messages that follow each other closely.

Waking a sleeping core is a large part of a lone write's latency, especially in a virtual machine.
A process therefore polls briefly before it sleeps, for as long as most polls find a message.
Members of an ensemble do not poll, because they gain nothing by it.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

POLL_S: Final = 0.0005
"""The longest time for which a process polls before it sleeps."""
CREDIT_MAX: Final = 16
MISS_COST: Final = 2
"""A poll that finds a message earns one credit, so two of three polls must find one."""
TRIAL_EVERY: Final = 64
"""Without credit, a process polls before only one of this many waits."""


class PollingReceiver:
    """Wraps `Inbox.recv`, and polls before it waits."""

    def __init__(self, recv: Callable[[float], Any]) -> None:
        self._recv = recv
        self._credit = 0
        self._waits = 0

    def recv(self, timeout_s: float) -> Any:
        """Return the next encoded message, or b"" after about `timeout_s`."""
        recv = self._recv
        self._waits += 1
        if not self._credit and self._waits % TRIAL_EVERY:
            return recv(timeout_s)
        until = monotonic() + POLL_S
        frame = recv(0.0)
        in_time = True
        while not frame and in_time:
            os.sched_yield()
            frame = recv(0.0)
            # A late message is a miss: on a busy core, a sleeping process would have run sooner.
            in_time = monotonic() < until
        self._credit = max(0, min(CREDIT_MAX, self._credit + (1 if in_time else -MISS_COST)))
        return frame or recv(timeout_s)
