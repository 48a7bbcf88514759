"""Detection of a stalled local disk.

    stalled: for longer than syncLimit, a committed transaction has not been logged here,
             or the server has been blocked by its disk

A quorum can commit without this disk. The server then shows its clients old data, and keeps in
memory what it cannot write. One transaction is timed at a time, so a disk that hangs is noticed
after syncLimit, and a disk that falls behind ever further is noticed after twice that at most.

Only ticks do anything here. Time in which the process did not run counts as one tickTime.
"""

from __future__ import annotations

from zkd.zab.state import State

REASON = "a write has waited for the disk of this server for longer than syncLimit"


class DiskWatch:
    """How long this server has waited for its disk."""

    def __init__(self) -> None:
        self.stalled = False
        self._timed: int | None = None
        """What was committed when the wait began; None: there is no wait."""
        self._waited_ms = 0
        self._looked_ms = 0

    def tick(self, state: State, *, blocked: bool) -> None:
        """`blocked`: the server does not serve, and only an answer of its disk can change that."""
        positions, settings = state.positions, state.settings
        elapsed_ms = min(state.now_ms - self._looked_ms, settings.tick_ms)
        self._looked_ms = state.now_ms
        behind = positions.logged < positions.committed
        if self._timed is not None and (blocked or (behind and positions.logged < self._timed)):
            self._waited_ms += elapsed_ms
            self.stalled = self._waited_ms > settings.sync_ms
            return
        self.answered()
        if blocked or behind:
            self._timed = positions.committed

    def answered(self) -> None:
        """The wait is over."""
        self.stalled = False
        self._timed = None
        self._waited_ms = 0
