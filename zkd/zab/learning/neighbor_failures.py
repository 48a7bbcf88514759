"""What has gone wrong between an observer and its neighbors (`neighbors.py`)."""

from __future__ import annotations

from typing import Final

from zkd.base.jute.neighbors import Status

ATTEMPTS: Final = 3
"""How many attempts of a neighbor to fetch the data are awaited."""
DOUBLINGS: Final = 6
"""How often the time doubles for which a relay is avoided."""


class Failures:
    """The failures that one server remembers over its roles."""

    def __init__(self) -> None:
        self.interrupted = False
        """This server has begun to fetch from the leader, and has not served since."""
        self.left_for: int | None = None
        """The neighbor for which this server has given up its stream in the last role."""
        self._attempts: dict[int, list[int]] = {}
        self._avoided: dict[int, tuple[int, int, int]] = {}
        """By relay: its attempt, the number of failures, and until when it is avoided."""

    def may_await(self, other: Status) -> bool:
        """Whether this attempt of a neighbor is among the first since this server last served."""
        attempts = self._attempts.setdefault(other.sid, [])
        if other.attempt not in attempts and len(attempts) < ATTEMPTS:
            attempts.append(other.attempt)
        return other.attempt in attempts

    def served(self) -> None:
        self.interrupted = False
        self._attempts.clear()

    def refused(self, relay: Status, now_ms: int, pause_ms: int) -> None:
        """A relay has not accepted this server."""
        attempt, times, _ = self._avoided.get(relay.sid, (relay.attempt, 0, 0))
        times = min(times, DOUBLINGS) if attempt == relay.attempt else 0
        self._avoided[relay.sid] = (relay.attempt, times + 1, now_ms + (pause_ms << times))

    def avoids(self, relay: Status, now_ms: int) -> bool:
        attempt, _, until_ms = self._avoided.get(relay.sid, (0, 0, 0))
        return attempt == relay.attempt and now_ms < until_ms
