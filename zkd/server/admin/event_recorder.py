"""The thread of the admin process that writes the server's event file."""

from __future__ import annotations

from threading import Thread

from zkd.server.child import Child
from zkd.telemetry.logs.event_file import Writer


class EventRecorder:
    """Moves the entries of all processes from their queue into the file in dataDir."""

    def __init__(self, child: Child) -> None:
        self._child = child
        self._thread = Thread(target=self._run, name="events", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self, limit_s: float) -> None:
        """Write the entries in the queue and end the thread. Waits at most `limit_s` seconds."""
        if self._child.events is not None:
            self._child.events.put(b"")
        self._thread.join(limit_s)

    def _run(self) -> None:
        child, config = self._child, self._child.config
        if child.events is not None:
            writer = Writer(config.data_dir, sync=config.force_sync, started=child.served)
            writer.follow(child.events)
