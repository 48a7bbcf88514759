"""Tells the other members how long this one waits for its disk and its CPU, while either is slow.

A member answers the verdict's question from its admin process, which may hang on the same disk, or
pause with the machine. The peer process touches no disk, and reports between its pauses. So the
verdict can name the cause for a member that does not answer.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from zkd.base.jute.election import WaitReport
from zkd.config import Config
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.zab.health import LATE_MS
from zkd.zab.waits import Waits

REPORT_EVERY_S: Final = 1.0
VALID_FOR_S: Final = 15.0
"""A report outlasts a pause of the default syncLimit. A longer one counts as a dead member."""


class WaitReports:
    """Sends this member's reports on the election port, and keeps the last of each other member."""

    def __init__(self, config: Config, port: ElectionNet) -> None:
        self._config = config
        self._port = port
        self._own = WaitReport(0, 0)
        self._was_slow = False
        self._send_at = 0.0
        self._received: dict[int, tuple[float, WaitReport]] = {}

    def is_due(self, now: float, waits: Waits | None) -> bool:
        """Take this member's figures, and return whether to send them: while it is slow, and once
        afterward. `waits` is None while storage restarts, and the last figures stay."""
        if waits is not None:
            self._own = WaitReport(waits.disk.figure_ms, waits.cpu.figure_ms)
        return now >= self._send_at and (self._was_slow or _is_slow(self._own))

    def send(self, now: float, members: Iterable[int]) -> None:
        """`members` must run zkd, because Apache ZooKeeper logs each message that it drops."""
        self._was_slow, self._send_at = _is_slow(self._own), now + REPORT_EVERY_S
        for sid in members:
            self._port.say(sid, self._own.encode())

    def received(self, sid: int, report: WaitReport) -> None:
        if sid in self._config.membership.servers:
            self._received[sid] = self._port.loop.time(), report

    def of_slow_members(self) -> dict[int, WaitReport]:
        """Return the recent reports of slow members, from their present connections."""
        port, oldest = self._port, self._port.loop.time() - VALID_FOR_S
        return {
            sid: report
            for sid, (at, report) in self._received.items()
            if _is_slow(report) and port.is_alive(sid) and at >= max(oldest, port.connected_at(sid))
        }


def _is_slow(report: WaitReport) -> bool:
    return max(report) > LATE_MS
