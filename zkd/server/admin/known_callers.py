"""This member's table of callers, and the file in which it survives a restart."""

from __future__ import annotations

import json
import os
import shutil
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.messages import SightingsMessage
from zkd.base.errors import BAD_JSON
from zkd.base.system.files import open_descriptor, replacing
from zkd.config import Config
from zkd.ops.local.member_shapes import fault_of
from zkd.server.admin.console.samples import FREE_BYTES_MIN
from zkd.telemetry.logs import Log, event_file
from zkd.telemetry.status.caller_table import CallerRow, CallerTable

FILE_NAME: Final = "known-callers.json"
PAUSE_S: Final = 5.0
"""The pause after a write of the file. A kill loses the changes of at most this period, and those
that the front-ends have not yet reported."""


class KnownCallers:
    """Merges the front-ends' reports. Any thread may call its methods; `run` writes the file."""

    def __init__(self, config: Config, log: Log) -> None:
        self._path = config.data_dir / FILE_NAME
        self._table = CallerTable(budget.CALLERS.of(config.memory_budget))
        self._began_ms = int(time.time() * 1000)
        self._serials: dict[int, int] = {}
        """The number of the last report of each launch of a front-end."""
        self._lock = threading.Lock()
        self._writing = threading.Lock()
        self._changed = threading.Event()
        self._load(log)

    def take(self, message: SightingsMessage) -> None:
        """Merge a front-end's report."""
        with self._lock:
            if message.serial != self._serials.get(message.launch, 0) + 1:
                self._table.dropped_until_ms = int(time.time() * 1000)
            self._serials[message.launch] = message.serial
            if message.forgotten_ms:
                self._table.forget_refusals(message.forgotten_ms)
            self._table.add(map(CallerRow._make, message.rows))
        self._changed.set()

    def answer(self, connected: Iterable[Any] = ()) -> dict[str, Any]:
        """Return the table as JSON, merged with the front-ends' rows of connected callers."""
        with self._lock:
            stored = list(self._table.rows.values())
            table = CallerTable(2 * self._table.bound, self._table.dropped_until_ms)
        table.add([*stored, *map(CallerRow._make, connected)])
        rows = [row._asdict() for row in table.rows.values()]
        return {
            "began_ms": self._began_ms,
            "dropped_until_ms": table.dropped_until_ms,
            "rows": rows,
        }

    def run(self) -> None:
        """Write the file after each change, with pauses. The thread sleeps otherwise."""
        while self._changed.wait():
            self._changed.clear()
            self.write()
            time.sleep(PAUSE_S)

    def write(self) -> None:
        """Replace the file, unless the disk is nearly full."""
        with self._writing, suppress(OSError):  # the next change or the stop tries again
            if shutil.disk_usage(self._path.parent).free >= FREE_BYTES_MIN:
                with replacing(self._path, sync="content", mode=0o600, adopted=True) as file:
                    file.write(json.dumps(self.answer(), separators=(",", ":")).encode())

    def _load(self, log: Log) -> None:
        """Read the file. A link or a pipe with its name is neither followed nor waited for."""
        stored: Any = None
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        with suppress(OSError, *BAD_JSON), open_descriptor(self._path, flags) as descriptor:
            stored = json.loads(os.read(descriptor, budget.CALLERS.most))
        if not fault_of("caller_table", None, stored):
            self._began_ms = stored["began_ms"]
            self._table.dropped_until_ms = stored["dropped_until_ms"]
            self._table.add(CallerRow(*map(row.get, CallerRow._fields)) for row in stored["rows"])
            return
        self._changed.set()
        if os.path.lexists(self._path.with_name(event_file.FILE_NAME)):  # the server ran before
            log.info("callers.unknown", file=str(self._path))
            self._table.dropped_until_ms = self._began_ms
