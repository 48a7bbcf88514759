"""Tells planned changes of the leader from failovers, so that only failovers raise an alarm."""

from __future__ import annotations

from zkd.telemetry.metrics.instruments import Counter
from zkd.zab.leading.leader import Leader
from zkd.zab.learning.learner import Learner
from zkd.zab.standing_aside import LATE
from zkd.zab.waits import DISK_STALLED


class Succession:
    """Compares each role in which this member serves with the previous one.

    One member counts each failover, so that the ensemble's sum is their number: the winner of the
    election, or the sick leader that has had to hand over."""

    def __init__(self, failovers: Counter) -> None:
        self._failovers = failovers
        self._role: Leader | Learner | None = None
        self._epoch = 0
        """The last epoch in which this process has served, or 0."""
        self._successor: int | None = None
        """The server that the leader of that epoch has appointed."""

    def serves(self, role: Leader | Learner) -> str:
        """Return what has led to a role: `start`, `handover` or `election`."""
        leader = role.state.sid if isinstance(role, Leader) else role.leader
        previous, self._epoch, self._role = self._epoch, role.epoch, role
        if leader == self._successor and role.epoch <= previous + 1:
            return "handover"
        if isinstance(role, Leader):
            self._failovers.add()
        return "election" if previous else "start"

    def role_over(self, *, is_sick: bool) -> None:
        """Note the end of a role. `is_sick`: this member's disk has stalled, or it was late."""
        role, self._role = self._role, None
        if role is None:
            return
        self._successor = None if role.appointed is None else role.appointed.leader
        # A leader that finds no successor ends with one of these reasons, and an election follows.
        if is_sick and isinstance(role, Leader) and role.over not in (DISK_STALLED, LATE):
            self._failovers.add()
