"""Feeds inputs to the Zab core (zkd/zab), and executes the core's outputs.

One input is one step. A step's outputs are executed in order, and inputs that they cause wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from time import monotonic, thread_time
from typing import Any, Final

from zkd.server.peer.member.cpu_quota import CpuQuota
from zkd.zab import inputs as i
from zkd.zab.leading.leader import Leader
from zkd.zab.peer import QuorumPeer

LATE_S: Final = 0.05
"""A timer this late shows that this process stalled, so sockets are read before any timeout."""
ROLE_INPUTS: Final = (
    i.Propose,
    i.LearnerSync,
    i.RevalidateAnswer,
    i.Forward,
    i.Revalidate,
    i.Sync,
    i.ReportSessions,
    i.NeighborAnswered,
)
"""The types of queued inputs to the Zab core that are dropped when a role ends."""


def now_ms() -> int:
    """Return the monotonic time in milliseconds, which is the Zab core's clock."""
    return int(monotonic() * 1000)


def nothing() -> None:
    """Do nothing: the default for the callbacks of `Driver`."""


class Driver:
    """Holds the Zab core, queues its inputs, and passes each output to the handler of its type."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.core: QuorumPeer | None = None
        """The Zab state machine; None until storage has opened an incarnation for it."""
        self.stepping = False
        """Whether the Zab core's outputs are being executed, so that new inputs must wait."""
        self._events: list[i.Input] = []
        self._executors: Mapping[type, Callable[[Any], None]] = {}
        self._stepped: Callable[[], None] = nothing
        self._settled: Callable[[], None] = nothing
        self._delivered: Callable[[], bool] = bool
        self._holds: Callable[[], bool] = bool
        self.on_tick: Callable[[], None] = nothing
        """Called after each tick of the Zab core, for work that can share its wake-up."""
        self._worked_ms = 0
        """This thread's CPU time at the last tick."""
        self._quota = CpuQuota()
        self._timer: asyncio.TimerHandle | None = None
        self._due = 0.0

    def connect(
        self,
        executors: Mapping[type, Callable[[Any], None]],
        *,
        stepped: Callable[[], None],
        settled: Callable[[], None],
        delivered: Callable[[], bool],
        holds: Callable[[], bool],
    ) -> None:
        """Set the callbacks. `executors` maps each type of the Zab core's output to its handler.
        `stepped` is called after each input, and `settled` when no input is left. `delivered`
        returns whether at least one server has no vote waiting to be sent (`haveDelivered`), and
        `holds` whether this server holds writes back."""
        self._executors = executors
        self._stepped = stepped
        self._settled = settled
        self._delivered = delivered
        self._holds = holds

    def begin(self, core: QuorumPeer) -> None:
        self.core = core

    def end(self) -> None:
        """Drop the Zab core and its queued inputs."""
        self.core = None
        self._events.clear()

    def leader(self) -> Leader | None:
        """Return the Zab core's leader state; None if this server does not lead."""
        role = self.core.role if self.core is not None else None
        return role if isinstance(role, Leader) else None

    def role_over(self) -> None:
        """Drop the queued inputs that concern the role that has ended."""
        self._events = [e for e in self._events if not isinstance(e, ROLE_INPUTS)]

    def feed(self, *events: i.Input) -> None:
        """Queue inputs for the Zab core, and process the queue unless the core is running."""
        self._events.extend(events)
        if self.stepping or self.core is None:
            return
        self.stepping = True
        try:
            while self._events and self.core is not None:
                for output in self.core.step(self._events.pop(0), now_ms()):
                    self._executors[type(output)](output)
                self._stepped()
        finally:
            self.stepping = False
        self._settled()
        self._arm()

    def busy(self, zxid: int) -> None:
        """Warn the learners that heartbeats may pause while this leader prepares `zxid`. The
        warning bypasses the input queue, which may be blocked by that very preparation."""
        if self.core is not None and self.core.next_zxid is not None:
            for output in self.core.step(i.Busy(zxid), now_ms()):
                self._executors[type(output)](output)

    # -- time ----------------------------------------------------------------------------------

    def call_at(self, due: float, callback: Callable[[], None]) -> None:
        """Call `callback` once the monotonic time `due` has passed."""
        if monotonic() >= due:
            callback()
        else:  # the event loop rounds to milliseconds
            self._loop.call_later(max(due - monotonic(), 0.001), self.call_at, due, callback)

    def _arm(self) -> None:
        """Schedule the Zab core's next tick: after `period_ms`, or at its earlier deadline."""
        if self.core is None:
            return
        deadline_ms = self.core.deadline_ms
        if deadline_ms is None and self._timer is not None:
            return
        due = monotonic() + self.core.state.settings.period_ms / 1000
        if deadline_ms is not None:
            due = min(due, (deadline_ms + 1) / 1000)
        if self._timer is not None:
            if self._due <= due:
                return
            self._timer.cancel()
        self._due = due
        self._timer = self._loop.call_at(
            self._loop.time() + max(0.0, due - monotonic()), self._tick
        )

    def _tick(self, *, read: bool = False) -> None:
        self._timer = None
        if self.core is None:
            return
        if not read and monotonic() - self._due > LATE_S:  # the sockets have to be read first
            self._due = monotonic()
            self._timer = self._loop.call_later(0.001, lambda: self._tick(read=True))
            return
        before_ms, self._worked_ms = self._worked_ms, int(thread_time() * 1000)
        worked_ms, throttled = self._worked_ms - before_ms, self._quota.has_throttled()
        self.feed(i.Tick(self._delivered(), worked_ms, self._holds(), throttled))
        self.on_tick()
