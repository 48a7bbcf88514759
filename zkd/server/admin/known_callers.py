"""This member's table of callers, and the file in which it survives a restart."""

from __future__ import annotations

import json
import os
import shutil
import threading
import time
from collections.abc import Collection, Iterable
from operator import attrgetter
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.messages import SightingsMessage
from zkd.base.errors import BAD_JSON
from zkd.base.system.files import open_descriptor, replacing
from zkd.config import Config
from zkd.ops.local.member_shapes import fault_of
from zkd.server.admin.console.samples import FREE_BYTES_MIN
from zkd.telemetry.logs import Log
from zkd.telemetry.status.caller_table import CallerRow, CallerTable

FILE_NAME: Final = "known-callers.json"
PAUSE_S: Final = 5.0
"""The pause after a write of the file. A kill loses the changes of at most this period."""


class KnownCallers:
    """Merges the front-ends' reports. Any thread may call its methods; `run` writes the file."""

    def __init__(self, config: Config, log: Log) -> None:
        self._path = config.data_dir / FILE_NAME
        self._log = log
        self._table = CallerTable(budget.CALLERS.of(config.memory_budget))
        self._began_ms = _now_ms()
        self._serials: dict[int, int] = {}
        """The number of the last report of each launch of a front-end."""
        self._lock = threading.Lock()
        self._writing = threading.Lock()
        self._changed = threading.Event()
        self._load()

    def take(self, message: SightingsMessage, launches: Collection[int]) -> None:
        """Merge a front-end's report. `launches` has the processes that are running."""
        with self._lock:
            if message.serial != self._serials.get(message.launch, 0) + 1:
                self._table.dropped_until_ms = _now_ms()
            running = {launch: n for launch, n in self._serials.items() if launch in launches}
            self._serials = running | {message.launch: message.serial}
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
        return {
            "began_ms": self._began_ms,
            "dropped_until_ms": table.dropped_until_ms,
            "rows": [row._asdict() for row in table.rows.values()],
        }

    def last_clients(self) -> dict[int, dict[str, Any]]:
        """Return the client of each row's last session, like `Sightings.departed`."""
        with self._lock:
            return {
                row.session: {"session": row.session, "address": row.address}
                | {"user": row.user or None, "left_ms": row.last_seen_ms}
                for row in sorted(self._table.rows.values(), key=attrgetter("last_seen_ms"))
            }

    def run(self) -> None:
        """Write the file after each change, with pauses. The thread sleeps otherwise."""
        while self._changed.wait():
            self._write()
            time.sleep(PAUSE_S)

    def stop(self, _limit_s: float) -> None:
        """Write the last changes."""
        self._write()

    def _write(self) -> None:
        with self._writing:
            if not self._changed.is_set():
                return
            self._changed.clear()
            try:
                if shutil.disk_usage(self._path.parent).free < FREE_BYTES_MIN:
                    raise OSError("the disk is nearly full")
                with replacing(self._path, sync="content", mode=0o600, adopted=True) as file:
                    file.write(json.dumps(self.answer(), separators=(",", ":")).encode())
            except OSError as error:
                self._log.debug("callers.not_saved", file=str(self._path), error=str(error))
                self._changed.set()

    def _load(self) -> None:
        """Read the file. A link or a pipe with its name is neither followed nor waited for."""
        stored: Any = None
        try:
            with open_descriptor(self._path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK) as fd:
                stored = json.loads(os.read(fd, budget.CALLERS.most))
        except FileNotFoundError:
            self._changed.set()  # for `began_ms`
            return
        except (OSError, *BAD_JSON):
            pass
        if fault_of("caller_table", None, stored):
            self._log.warning("callers.unreadable", file=str(self._path))
            self._table.dropped_until_ms = self._began_ms
            self._changed.set()
            return
        self._began_ms = stored["began_ms"]
        self._table.dropped_until_ms = stored["dropped_until_ms"]
        self._table.add(CallerRow(*map(row.get, CallerRow._fields)) for row in stored["rows"])


def _now_ms() -> int:
    return int(time.time() * 1000)
