"""The driver, which steps the core (zkd/zab) and executes its outputs (docs/development/zab.md).

The outputs of a step are carried out in their order before the next step; what they bring about is
stepped after it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from zkd.zab import inputs as i

if TYPE_CHECKING:
    from zkd.zab.peer import QuorumPeer

LATE_S: Final = 0.05
"""A tick that comes later than this lets the sockets be read first."""
OF_A_ROLE: Final = (
    i.Propose,
    i.LearnerSync,
    i.RevalidateAnswer,
    i.Forward,
    i.Revalidate,
    i.Sync,
    i.ReportSessions,
    i.NeighborAnswered,
)
"""Inputs that mean nothing once the role is over."""


def now_ms() -> int:
    """The core's clock."""
    return int(monotonic() * 1000)


def nothing() -> None:
    """Until `Driver.connect`."""


class Driver:
    """The core of this server, and what waits to be fed to it."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.core: QuorumPeer | None = None
        """None until storage has begun an incarnation."""
        self.stepping = False
        """Outputs of a step are being carried out."""
        self._events: list[i.Input] = []
        self._carriers: Mapping[type, Callable[[Any], None]] = {}
        self._stepped: Callable[[], None] = nothing
        self._settled: Callable[[], None] = nothing
        self._delivered: Callable[[], bool] = bool
        self._timer: asyncio.TimerHandle | None = None
        self._due = 0.0

    def connect(
        self,
        carriers: Mapping[type, Callable[[Any], None]],
        *,
        stepped: Callable[[], None],
        settled: Callable[[], None],
        delivered: Callable[[], bool],
    ) -> None:
        """`carriers`: what carries out each type of output; `stepped` is called after each step,
        `settled` when nothing is left to be fed; `delivered`: have the last votes been sent?"""
        self._carriers = carriers
        self._stepped = stepped
        self._settled = settled
        self._delivered = delivered

    def begin(self, core: QuorumPeer) -> None:
        """Drive this core from now on."""
        self.core = core

    def end(self) -> None:
        """Drive none; what was to be fed to it is dropped."""
        self.core = None
        self._events.clear()

    def role_over(self) -> None:
        """Drop what was to be fed and concerns the core's last role."""
        self._events = [e for e in self._events if not isinstance(e, OF_A_ROLE)]

    def feed(self, *events: i.Input) -> None:
        """Step the core; what comes of it is stepped before this returns."""
        self._events.extend(events)
        if self.stepping or self.core is None:
            return
        self.stepping = True
        try:
            while self._events and self.core is not None:
                for output in self.core.step(self._events.pop(0), now_ms()):
                    self._carriers[type(output)](output)
                self._stepped()
        finally:
            self.stepping = False
        self._settled()
        self._arm()

    def busy(self, zxid: int) -> None:
        """Have the learners told at once that this transaction may take long. The input does not
        wait in the queue: learners' requests are prepared between two steps."""
        if self.core is not None and self.core.next_zxid is not None:
            for output in self.core.step(i.Busy(zxid), now_ms()):
                self._carriers[type(output)](output)

    # -- time ----------------------------------------------------------------------------------

    def _arm(self) -> None:
        """The next tick: one in each period, and when the election wants one."""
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
        self.feed(i.Tick(self._delivered()))
