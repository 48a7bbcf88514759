"""Transfer of leadership to another server, on request, before a shutdown, or after damage.

What happens between the servers is the core's (`zkd/zab/leading/handover.py`). An operator asks any
member over the bus (`zkd leader move`); one that follows hands the wish on to the leader. A leader
that is to stop first looks for a successor, so that nobody has to notice its end and vote.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from zkd.zab.inputs import HandOver
from zkd.zab.outputs import HandOverAsked, HandOverRefused

if TYPE_CHECKING:
    import asyncio

    from zkd.server.peer.member.driver import Driver
    from zkd.telemetry.logs import Log

STOP_WITHIN_S: Final = 2.0
"""How long a stop waits for a successor at most."""
GIVE_WAY_EVERY_S: Final = 30.0


class LeaderMove:
    """What an operator or a stop wants of the leader, and what has come of it."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        driver: Driver,
        leads: Callable[[], bool],
        stop: Callable[[], None],
    ) -> None:
        """`leads`: does this server lead, and serve? `stop` ends this process."""
        self._loop = loop
        self._log = log
        self._driver = driver
        self._leads = leads
        self._stop = stop
        self.refused = ""
        """Why the last wish has come to nothing."""
        self._stopping = False
        self._gives_way_at = 0.0

    def want(self, to: int) -> None:
        """An operator on this machine wants `to` to lead."""
        self.refused = ""
        if self._driver.core is None:
            self.refused = "this server is still starting"
            return
        self._move(to)

    def give_way(self) -> None:
        """This server cannot send a snapshot, so let another server lead if one can. The pause
        limits the handovers if all voters have that fault."""
        now = self._loop.time()
        if self._leads() and not self._stopping and now >= self._gives_way_at:
            self._gives_way_at = now + GIVE_WAY_EVERY_S
            self._move(None)

    def asked(self, output: HandOverAsked) -> None:
        """An operator on another machine wants it."""
        self._move(output.to)

    def _move(self, to: int | None) -> None:
        self._log.warning("leader.move", to=to)
        self._driver.feed(HandOver(to))

    def came_to_nothing(self, output: HandOverRefused) -> None:
        """This server goes on leading."""
        self.refused = output.reason
        self._log.warning("leader.move_refused", reason=output.reason)
        self.role_over()

    def stop(self) -> None:
        """Stop this process as soon as somebody else leads, or at once."""
        if self._stopping:
            return
        self._stopping = True
        if self._leads():
            self._loop.call_later(STOP_WITHIN_S, self._stop)
            self._driver.feed(HandOver(stays=False))
        else:
            self._stop()

    def role_over(self) -> None:
        """A stop has nothing more to wait for."""
        if self._stopping:
            self._stop()
