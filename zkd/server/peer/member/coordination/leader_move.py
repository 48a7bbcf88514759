"""Moves the leadership to another server: on request, by preference, at shutdown, or on damage.

A follower forwards `zkd leader move` to the leader. A stopping leader first finds a successor,
which saves the other servers a timeout and an election. Protocol: `zkd/zab/leading/handover.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Final

from zkd.config import Config
from zkd.server.peer.member.driver import Driver
from zkd.telemetry.logs import Log
from zkd.zab.inputs import HandOver
from zkd.zab.outputs import HandOverAsked, HandOverRefused

STARTING: Final = "this server is still starting"
STOP_WITHIN_S: Final = 2.0
"""The maximum time that a stopping leader waits for a successor."""
STEP_DOWN_EVERY_S: Final = 30.0
"""The least time between two resignations over a damaged tree file, to avoid rapid elections."""


class LeaderMove:
    """Starts leader handovers, and delays the stop of a leader until its handover is over."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        driver: Driver,
        leads: Callable[[], bool],
        stop: Callable[[], None],
    ) -> None:
        """Start idle. `leads` returns whether this server leads; `stop` ends this process."""
        self._loop = loop
        self._log = log
        self._driver = driver
        self._leads = leads
        self._stop = stop
        self.refused = ""
        """Why the last leader handover failed; empty if it did not."""
        self._preference = Preference()
        self._stopping = False
        self._step_down_at = 0.0

    def request(self, to: int) -> None:
        self.refused = ""
        if self._driver.core is None:
            self.refused = STARTING
            return
        self._move(to)

    def prefer(self, config: Config, in_step: Collection[int], now: float) -> None:
        """Hand the leadership to a follower that ranks higher in `leader.preferred`, once it has
        been among the up-to-date followers (`in_step`) for the configured time."""
        order, after_s = config.leader_preferred, config.leader_preferred_after / 1000
        better = self._preference.choose(order, config.my_id or 0, in_step, now, after_s)
        if better is not None:
            self.request(better)

    def step_down(self, to: int | None = None) -> None:
        """Let another server lead if one can, because the tree file is damaged or lacks room."""
        now = self._loop.time()
        if self._leads() and not self._stopping and now >= self._step_down_at:
            self._step_down_at = now + STEP_DOWN_EVERY_S
            self._move(to)

    def on_asked(self, output: HandOverAsked) -> None:
        """Start the leader handover that another member has requested."""
        self._move(output.to)

    def _move(self, to: int | None) -> None:
        self._log.warning("leader.move", to=to)
        self._driver.feed(HandOver(to))

    def on_refused(self, output: HandOverRefused) -> None:
        """Record that the handover has failed and this server still leads."""
        self.refused = output.reason
        self._log.warning("leader.move_refused", reason=output.reason)
        self.role_over()

    def stop(self) -> None:
        """Stop this process: at once, or on a leader after the handover."""
        if self._stopping:
            return
        self._stopping = True
        if self._leads():
            self._loop.call_later(STOP_WITHIN_S, self._stop)
            self._driver.feed(HandOver(stays=False))
        else:
            self._stop()

    def role_over(self) -> None:
        """Stop the process if `stop` was waiting for this server to cease leading."""
        if self._stopping:
            self._stop()


class Preference:
    """Chooses a server of `leader.preferred` as leader once it has kept up for long enough."""

    def __init__(self) -> None:
        self._best: int | None = None
        self._since = 0.0

    def choose(
        self,
        order: Sequence[int],
        leader: int,
        in_step: Collection[int],
        now: float,
        after_s: float,
    ) -> int | None:
        """Return the server that should take over the leadership; None if `leader` should stay. The
        candidate is the up-to-date follower (`in_step`) that ranks best in `order` and above
        `leader`. It is returned each time it has remained the candidate for `after_s` seconds."""
        better = order[: order.index(leader)] if leader in order else order
        best = next((sid for sid in better if sid in in_step), None)
        if best != self._best:
            self._best, self._since = best, now
        if best is None or now - self._since < after_s:
            return None
        self._since = now
        return best
