"""Abstention from elections by a server whose data seems to belong to another ensemble.

Where a server or its leader has no identity, one sign is left: the server's current epoch is above
the epoch of a leader with a quorum. Such a server would win the next election and replace the data
of the others. A leader that was deposed and does not know it yet gives the same sign, but not for
long. So one refusal counts for initLimit, and refusals that last count until the server restarts.
"""

from __future__ import annotations

from zkd.zab.settings import ZabSettings


class Abstention:
    """The refusals by leaders whose epoch is below this server's current epoch."""

    def __init__(self, settings: ZabSettings) -> None:
        self._lapse_ms = settings.init_ms
        self._proof_ms = 2 * settings.init_ms + settings.sync_ms
        """No deposed leader stays in its role for longer."""
        self._by: tuple[int, int] | None = None
        self._first_ms = self._last_ms = 0

    def refused(self, leader: int, epoch: int, now_ms: int) -> None:
        """A leader's epoch is below this server's current epoch."""
        if self._by != (leader, epoch) and not self._is_proven:
            self._by, self._first_ms = (leader, epoch), now_ms
        self._last_ms = now_ms

    def holds(self, now_ms: int) -> bool:
        """Whether this server must not vote now."""
        return self._by is not None and (self._is_proven or now_ms < self._last_ms + self._lapse_ms)

    def end(self) -> None:
        """This server serves."""
        self._by = None

    @property
    def _is_proven(self) -> bool:
        return self._by is not None and self._last_ms - self._first_ms > self._proof_ms
