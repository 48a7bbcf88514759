"""Polls a server and the members of its ensemble, for `zkd top`."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections import deque
from contextlib import suppress
from threading import Event, Thread
from typing import Final

from zkd.base.errors import OperatorError
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.examination import reports_of_members
from zkd.ops.diagnosis.figures import Figures, Members, figures_of, with_load
from zkd.ops.diagnosis.readings import Reading, ServerReader
from zkd.ops.ensemble.member import Survey
from zkd.ops.ensemble.survey import asked_again, survey
from zkd.ops.local import views

WINDOW_S: Final = 3.0
"""Rates and percentiles cover about this time, or one interval if that is longer."""
ROWS_MAX: Final = 20
LOAD_EVERY_S: Final = 2.0
ASK_EVERY_S: Final = 3.0
LIST_EVERY_S: Final = 60.0
"""The list of members is read less often than their state: reading it may open a session."""


class Polled(ABC):
    """Information about the members that a thread fetches, so that a dead member delays nothing."""

    def __init__(self, every_s: float) -> None:
        self._every_s = every_s
        self._thread: Thread | None = None
        self._ask_at = 0.0

    def refresh(self) -> None:
        """Begin to ask the members, unless that is under way or was done a moment ago."""
        if time.monotonic() >= self._ask_at and not (self._thread and self._thread.is_alive()):
            self._ask_at = time.monotonic() + self._every_s
            self._thread = Thread(target=self._ask, daemon=True)
            self._thread.start()

    def wait(self) -> None:
        """Wait for the answers to the last `refresh`."""
        if self._thread is not None:
            self._thread.join()

    @abstractmethod
    def _ask(self) -> None:
        """Ask the members, and keep the result. The thread runs this method."""


class PolledMembers(Polled):
    """The last known state of each member."""

    def __init__(self, target: Target) -> None:
        super().__init__(ASK_EVERY_S)
        self._target = target
        self._ensemble: Survey | None = None
        self._list_at = 0.0
        self.known = Members()

    def _ask(self) -> None:
        target = self._target
        with suppress(OperatorError):
            is_due = time.monotonic() >= self._list_at
            ensemble = survey(target.server, target) if is_due else None
            if ensemble is not None and ensemble.membership.servers:
                self._ensemble, self._list_at = ensemble, time.monotonic() + LIST_EVERY_S
            elif self._ensemble is not None:
                ensemble = self._ensemble = asked_again(self._ensemble, target)
            if ensemble is not None:
                members = [member for member in ensemble.members if member.line is not None]
                self.known = Members(members, *reports_of_members(target, ensemble))


class Loads(Polled):
    """The last known load of all members."""

    def __init__(self, source: ServerReader) -> None:
        super().__init__(LOAD_EVERY_S)
        self._source = source
        self.known: views.Load | None = None
        """None until the members have been asked, and while the server cannot ask them."""

    def _ask(self) -> None:
        ensemble = None
        if (sockets := self._source.sockets) is not None:
            with suppress(OperatorError):
                ensemble = views.load(views.all_members(sockets), ROWS_MAX, with_events=True)
        self.known = ensemble


class Watcher:
    """Reads one server repeatedly, and computes the figures of the last seconds."""

    def __init__(self, target: Target, *, of_all: bool = False) -> None:
        """With `of_all`, the top lists and the events are those of all members."""
        self._source = ServerReader(target, target.addresses[0])
        self._readings: deque[Reading] = deque()
        self._members = PolledMembers(target)
        self._loads = Loads(self._source) if of_all else None
        self.figures: Figures | None = None
        """The figures that were computed last."""

    def _read(self) -> None:
        now, readings = self._source.read(), self._readings
        if readings and (readings[-1].processes, readings[-1].role) != (now.processes, now.role):
            readings.clear()
        readings.append(now)
        while len(readings) > 2 and now.at - readings[1].at >= WINDOW_S:
            readings.popleft()
        if now.role != "standalone":
            self._members.refresh()

    def _ask_for_loads(self) -> None:
        if self._loads is not None and self._readings[-1].symptoms.role != "standalone":
            self._loads.refresh()

    def _compute(self) -> Figures:
        first, last, now_ms = self._readings[0], self._readings[-1], int(time.time() * 1000)
        figures = figures_of(self._source.address, first, last, self._members.known, now_ms)
        load = self._loads and self._loads.known
        self.figures = with_load(figures, load) if load else figures
        return self.figures

    def follow(self, interval_s: float, stop: Event) -> None:
        """Read and compute at each interval until `stop` is set."""
        while not stop.is_set():
            self._read()
            self._ask_for_loads()
            self._compute()
            stop.wait(interval_s)
        if self._loads is not None:
            self._loads.wait()

    def once(self, interval_s: float) -> Figures:
        """Return the figures of one interval that begins now."""
        self._read()
        time.sleep(interval_s)
        self._read()
        self._ask_for_loads()
        self._members.wait()
        if self._loads is not None:
            self._loads.wait()
        return self._compute()
