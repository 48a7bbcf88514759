"""Heartbeats between a leader and one learner, and their adaptive timeout.

    timeout = min(syncLimit, max(configured minimum, MARGIN x longest recent silence or round trip))

Both ends send BEAT on their second (side) connection, with the sender's time as its zxid and an
echo of the other end's time, which gives the round trip. Any other packet also ends a silence. A
pause of this process counts as at most one period. See docs/development/zab.md, "A silent leader".
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import BeatWaits, Kind, Packet, beat, read_beat, read_beat_waits
from zkd.zab.settings import ZabSettings

MARGIN: Final = 4
"""The heartbeat timeout is this multiple of the longest recent silence or round trip."""
REMEMBERED_MS: Final = 30_000
"""The length in ms of a window of measured delays. The last two windows set the timeout."""
TIME_MAX: Final = 1 << 61
"""A heartbeat's timestamp must be below this, so that the echoed value fits in 64 bits."""
OPENING: Final[Packet] = (Kind.BEAT, 0, None, None)
"""The packet by which a learner asks for heartbeats. A leader without heartbeats ignores it."""


class Heartbeats:
    """One end of a heartbeat exchange: builds BEAT packets and times the other end's silence."""

    def __init__(self, settings: ZabSettings, now_ms: int) -> None:
        self._settings = settings
        self._period_ms = settings.period_ms
        self._ticked_ms = now_ms
        self._ran_ms = 0
        """The time for which this process had run at the last `tick`, excluding pauses."""
        self._heard_ms = 0
        self._longest_ms = self._earlier_ms = self._period_ms
        """The longest silence or round trip in the current and the previous 30 seconds."""
        self._window_ms = REMEMBERED_MS
        self._offset_ms: int | None = None
        """The time in the other end's last heartbeat, minus the local time of its arrival."""
        self.busy = False
        """The other end has announced a large transaction, which excuses its silence."""
        self.own_waits: BeatWaits | None = None
        """What the next heartbeats say about this end's health (`waits.py`)."""
        self.their_waits: BeatWaits | None = None

    def _running_ms(self, now_ms: int) -> int:
        return self._ran_ms + min(now_ms - self._ticked_ms, self._period_ms)

    def tick(self, now_ms: int) -> None:
        self._ran_ms, self._ticked_ms = self._running_ms(now_ms), now_ms
        if self._ran_ms >= self._window_ms:
            self._window_ms = self._ran_ms + REMEMBERED_MS
            self._earlier_ms, self._longest_ms = self._longest_ms, self._period_ms

    def packet(self, now_ms: int, *, busy: bool = False) -> Packet:
        echo_ms = -1 if self._offset_ms is None else now_ms + self._offset_ms
        return (Kind.BEAT, self._running_ms(now_ms), beat(echo_ms, busy, self.own_waits), None)

    def heard(self, now_ms: int) -> None:
        """End the silence, because data has arrived from the other end on either connection."""
        running_ms = self._running_ms(now_ms)
        self._measured(running_ms - self._heard_ms)
        self._heard_ms = running_ms

    def received(self, packet: Packet, now_ms: int) -> None:
        """Record a heartbeat (BEAT) and its round-trip time. Raises Malformed."""
        self.heard(now_ms)
        _, sent_ms, data, _ = packet
        if data is None:
            return
        if not 0 <= sent_ms < TIME_MAX:
            raise Malformed(f"BEAT with the time {sent_ms}")
        echo_ms, busy = read_beat(data)
        if echo_ms >= 0:
            self._measured(self._heard_ms - echo_ms)
        self._offset_ms, self.busy = sent_ms - now_ms, busy
        self.their_waits = read_beat_waits(data)

    def _measured(self, took_ms: int) -> None:
        """Adapt the heartbeat timeout to a measured silence or round trip. One measurement at most
        doubles the timeout, because an outage says little about the normal delay."""
        if took_ms > self._longest_ms and not self.busy:
            self._longest_ms = max(self._longest_ms, min(took_ms, 2 * self.timeout_ms // MARGIN))

    @property
    def timeout_ms(self) -> int:
        """How long the other end may be silent before it is suspected to be dead."""
        settings = self._settings
        measured_ms = MARGIN * max(self._longest_ms, self._earlier_ms)
        return min(max(settings.heartbeat_timeout_ms, measured_ms), settings.sync_ms)

    def silent_ms(self, now_ms: int) -> int:
        """The time since data last arrived from the other end, excluding this process's pauses."""
        return self._running_ms(now_ms) - self._heard_ms

    def overdue(self, now_ms: int, timeouts: int = 1) -> bool:
        """Whether the other end has been silent for `timeouts` heartbeat timeouts. Always False
        while it has announced a large transaction (`busy`)."""
        return not self.busy and self.silent_ms(now_ms) >= timeouts * self.timeout_ms
