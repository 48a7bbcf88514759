"""The queues between a front-end and its audit sinks. The front-end never waits for a sink.

Each sink has a bounded queue and a thread, so one that blocks costs neither the front-end nor
another sink more than its own events: what does not fit is dropped, counted and logged.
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

QUEUE_MAX: Final = 10_000
TEXT_BYTES: Final = budget.AUDIT_EVENTS.of(budget.SMALL_BUDGET)


class AuditDispatcher:
    """Hands events to all sinks. `emit` and `stop` are for one thread, the front-end's loop.

    `on_drop(sink name)` is called by `emit` for each dropped event (a metric). `text_bytes` bounds
    the paths, ACLs and users in each queue.
    """

    def __init__(
        self,
        sinks: Sequence[Loaded[AuditSink]],
        *,
        faults: PluginFaults | None = None,
        queue_max: int = QUEUE_MAX,
        text_bytes: int = TEXT_BYTES,
        on_drop: Callable[[str], None] | None = None,
    ) -> None:
        self._faults = faults if faults is not None else PluginFaults()
        self._queue_max = queue_max
        self._text_bytes = text_bytes
        self._on_drop = on_drop
        self._lines = [_SinkQueue(loaded, self._faults) for loaded in sinks]
        self.dropped = 0

    def emit(self, event: AuditEvent) -> None:
        """Queue one event for every sink. Never blocks, never raises."""
        for line in self._lines:
            if line.queue.qsize() < self._queue_max and line.added - line.taken < self._text_bytes:
                line.added += _text_size(event)
                line.queue.put(event)
                continue
            self.dropped += 1
            name = line.loaded.item.name
            text = f"sink {name} is too slow: an audit event was dropped"
            self._faults.report(line.loaded.source, "dropped", text)
            if self._on_drop is not None:
                self._on_drop(name)

    def stop(self, timeout_s: float = 2.0) -> None:
        """Write out what is queued, close the sinks; leave behind what does not end in time."""
        for line in self._lines:
            line.queue.put(None)
        deadline = time.monotonic() + timeout_s
        for line in self._lines:
            line.thread.join(max(0.0, deadline - time.monotonic()))
            if line.thread.is_alive():
                name, left = line.loaded.item.name, line.queue.qsize()
                text = f"sink {name} did not stop in time; {left} audit events were lost"
                self._faults.report(line.loaded.source, "late", text)
        self._lines = []


class _SinkQueue:
    """The queue and the thread of one sink."""

    def __init__(self, loaded: Loaded[AuditSink], faults: PluginFaults) -> None:
        self.loaded = loaded
        self.queue: SimpleQueue[AuditEvent | None] = SimpleQueue()
        self.added = self.taken = 0
        """The bytes of text so far. Each number is changed by only one thread."""
        self._faults = faults
        self.thread = threading.Thread(
            target=self._run, name=f"audit {loaded.item.name}", daemon=True
        )
        self.thread.start()

    def _run(self) -> None:
        source, sink = self.loaded.source, self.loaded.item
        while (event := self.queue.get()) is not None:
            self.taken += _text_size(event)
            try:
                sink.write(event)
            except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
                self._faults.report(source, "raised", "raised an exception in write", error)
        self._faults.attempt(source, "close", sink.close)


def _text_size(event: AuditEvent) -> int:
    return len(event.znode or "") + len(event.acl or "") + len(event.user or "")


def acl_text(entries: Sequence[tuple[int, str | None, str | None]]) -> str:
    """An ACL as audit lines show it: `scheme:id:cdrwa` of each entry, nothing between them.

    Hand in redacted ids. (`ZKUtil.aclToString`)
    """
    return "".join(
        f"{scheme or ''}:{own_id or ''}:{letters(perms)}" for perms, scheme, own_id in entries
    )
