"""The queues between a process and its audit sinks. No event loop waits for a sink.

Each sink has a queue and a thread. The event of a change is never dropped while its sink makes
progress: instead, the front-end asks `admits_write` before it forwards a write. A sink without
progress is *stalled*. It delays no write, and loses the events that do not fit into its queue.
A read cannot be delayed, so its event is dropped if the queue is at least half full.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from typing import Final

from zkd.base import budget
from zkd.base.jute.protocol import letters
from zkd.plugins.api import AuditEvent, AuditSink
from zkd.plugins.guard import PluginFaults
from zkd.plugins.loader import Loaded

QUEUE_BYTES: Final = budget.AUDIT_EVENTS.of(budget.SMALL_BUDGET)
EVENT_BYTES: Final = 300
"""The memory that a queued event takes beside its path, ACL and user."""
LAG_S: Final = 0.5
"""The queued work above which writes are slowed down. A stopping server can still finish it."""
STALL_S: Final = 2.0
"""The time without a stored event after which a sink is stalled. Writes wait this long for a sink
that hangs, so it is below the time after which a client with default timeouts reconnects."""
FIRST_EVENT_S: Final = 0.01
"""The time that a sink is assumed to need for an event, until it has been measured."""
DECAY: Final = 0.8
"""The weight of earlier calls in the measured time for an event, at each new call."""
BATCH_EVENTS: Final = 64
"""The most events for one `write_many`. Their formatting holds the GIL for under a millisecond."""
BATCH_BYTES: Final = 64 << 10
STOP_CHECK_S: Final = 0.05
"""The interval at which `stop` checks the sinks for progress."""


class AuditDispatcher:
    """Hands events to all sinks. Its methods are for one thread, and only `stop` blocks.

    `on_drop(sink name, events)` is called for lost events, also by the threads of the sinks.
    """

    def __init__(
        self,
        sinks: Sequence[Loaded[AuditSink]],
        *,
        faults: PluginFaults | None = None,
        queue_bytes: int = QUEUE_BYTES,
        on_drop: Callable[[str, int], None] | None = None,
    ) -> None:
        self._faults = faults if faults is not None else PluginFaults()
        self._queue_bytes = queue_bytes
        self._on_drop = on_drop
        self._drop_lock = threading.Lock()
        self.dropped = 0
        for loaded in sinks:  # Prometheus sees an increase only after a first value
            self._count_lost(loaded.item.name, 0)
        self._lines = [_SinkQueue(loaded, self._faults, self._count_lost) for loaded in sinks]

    def emit(self, event: AuditEvent) -> None:
        """Queue the event of a change. Only a stalled sink whose queue is full loses it."""
        size = _size(event)
        for line in self._lines:
            if line.queued_bytes() >= self._queue_bytes and line.is_stalled():
                self._drop(line, "makes no progress")
            else:
                line.changes += 1
                line.put(event, size)

    def offer(self, event: AuditEvent, share: float = 0.5) -> None:
        """Queue the event of a request that cannot be delayed, such as a read, unless a queue is
        filled to `share`. The rest of the queue is for changes, so that no flood displaces them."""
        size = _size(event)
        for line in self._lines:
            if line.queued_bytes() >= self._queue_bytes * share:
                self._drop(line, "is too slow")
            else:
                line.put(event, size)

    def admits_write(self, in_flight: int) -> bool:
        """Return whether the sinks can take the events of a write behind `in_flight` others."""
        admits = True
        for line in self._lines:
            if not line.admits_write(in_flight, self._queue_bytes):
                admits = False
        return admits

    def tick(self, passed_s: float) -> None:
        """Check the sinks for progress. Pass the planned time since the last call, so that a pause
        of the whole process does not count against a sink."""
        for line in self._lines:
            line.tick(passed_s)

    def stalled(self) -> dict[str, int]:
        """Return 1 for the name of each stalled sink, and 0 for the others."""
        return {line.name: int(line.is_stalled()) for line in self._lines}

    def stop(self, timeout_s: float) -> None:
        """Write what is queued and close the sinks. Abandon a sink when it stalls, or after
        `timeout_s`."""
        for line in self._lines:
            line.queue.put(None)
        deadline = time.monotonic() + timeout_s
        for line in self._lines:
            while line.thread.is_alive() and not line.is_stalled() and time.monotonic() < deadline:
                line.thread.join(STOP_CHECK_S)
                self.tick(STOP_CHECK_S)
        for line in self._lines:
            if line.thread.is_alive():
                left = line.queued()
                text = f"sink {line.name} did not stop in time; {left} audit events were lost"
                self._faults.report(line.loaded.source, "late", text)
        self._lines = []

    def _drop(self, line: _SinkQueue, reason: str) -> None:
        text = f"sink {line.name} {reason}: an audit event was dropped"
        self._faults.report(line.loaded.source, "dropped", text)
        self._count_lost(line.name, 1)

    def _count_lost(self, name: str, events: int) -> None:
        with self._drop_lock:
            self.dropped += events
            if self._on_drop is not None:
                self._on_drop(name, events)


class _SinkQueue:
    """The queue and the thread of one sink. Each number is changed by only one thread."""

    def __init__(
        self, loaded: Loaded[AuditSink], faults: PluginFaults, lost: Callable[[str, int], None]
    ) -> None:
        self.loaded = loaded
        self.name: str = loaded.item.name
        self.queue: SimpleQueue[AuditEvent | None] = SimpleQueue()
        self._faults = faults
        self._lost = lost

        # Changed by the dispatcher's thread.
        self.changes = 0
        """The events of changes among those that have been added."""
        self._added = 0
        self._added_bytes = 0
        self._silent_s = 0.0
        self._stored_at_tick = 0
        self._changes_before_lag = 0
        self._stored_before_lag = -1
        """The value of `_stored` when the sink began to lag; -1 if it does not lag."""

        # Changed by the sink's thread.
        self._done = 0
        self._done_bytes = 0
        self._stored = 0
        """The events in `_done` for which the sink has raised no exception."""
        self._event_s = FIRST_EVENT_S

        self.thread = threading.Thread(target=self._run, name=f"audit {self.name}", daemon=True)
        self.thread.start()

    def put(self, event: AuditEvent, size: int) -> None:
        self._added += 1
        self._added_bytes += size
        self.queue.put(event)

    def queued(self) -> int:
        return self._added - self._done

    def queued_bytes(self) -> int:
        return self._added_bytes - self._done_bytes

    def tick(self, passed_s: float) -> None:
        stored = self._stored
        is_silent = stored == self._stored_at_tick and self.queued() > 0
        self._silent_s = self._silent_s + passed_s if is_silent else 0.0
        self._stored_at_tick = stored

    def is_stalled(self) -> bool:
        return self._silent_s >= STALL_S and self._stored == self._stored_at_tick

    def admits_write(self, in_flight: int, bytes_max: int) -> bool:
        """While the sink lags, writes get half of its rate. It then catches up after a large
        transaction or a stall, and yet no write waits for the whole queue unless that is full."""
        if self.is_stalled():
            self._stored_before_lag = -1
            return True
        if self.queued_bytes() >= bytes_max:
            return False
        if (self.queued() + in_flight) * self._event_s < LAG_S:
            self._stored_before_lag = -1
            return True
        if self._stored_before_lag < 0:
            self._stored_before_lag, self._changes_before_lag = self._stored, self.changes
        admitted = self.changes - self._changes_before_lag + in_flight
        return 2 * admitted < self._stored - self._stored_before_lag

    def _run(self) -> None:
        sink = self.loaded.item
        takes_batches = type(sink).write_many is not AuditSink.write_many
        recent_s = recent_events = 0.0
        is_last = False
        while not is_last:
            events, size, is_last = self._take(BATCH_EVENTS if takes_batches else 1)
            if events:
                began = time.monotonic()
                self._write(events)
                recent_s = recent_s * DECAY + time.monotonic() - began
                recent_events = recent_events * DECAY + len(events)
                self._event_s = recent_s / recent_events
                self._done += len(events)
                self._done_bytes += size
        self._faults.attempt(self.loaded.source, "close", sink.close)

    def _take(self, most: int) -> tuple[list[AuditEvent], int, bool]:
        """Wait for up to `most` events. Return them, their size, and whether the queue ends."""
        events: list[AuditEvent] = []
        size = 0
        while not events or (len(events) < most and size < BATCH_BYTES and self.queue.qsize()):
            event = self.queue.get()
            if event is None:
                return events, size, True
            events.append(event)
            size += _size(event)
        return events, size, False

    def _write(self, events: list[AuditEvent]) -> None:
        try:
            self.loaded.item.write_many(events)
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self._lost(self.name, len(events))
            self._faults.report(self.loaded.source, "raised", "raised an exception in write", error)
        else:
            self._stored += len(events)


def _size(event: AuditEvent) -> int:
    return EVENT_BYTES + len(event.znode or "") + len(event.acl or "") + len(event.user or "")


def acl_text(entries: Sequence[tuple[int, str | None, str | None]]) -> str:
    """An ACL as audit lines show it: `scheme:id:cdrwa` of each entry, nothing between them.

    Hand in redacted ids. (`ZKUtil.aclToString`)
    """
    return "".join(
        f"{scheme or ''}:{own_id or ''}:{letters(perms)}" for perms, scheme, own_id in entries
    )
