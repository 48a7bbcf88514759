"""Curator clients in one JVM (Curators.java), and their events.

A client knows one server, and retries an operation after one second. The commands are:

    connect NAME SERVER TIMEOUT_MS RETRIES    start a client, and wait for its session
    latch NAME PATH                           start a LeaderLatch
    repeat NAME STEP PATH FIRST_MS PAUSE_MS   repeat read, sync_and_read, write or pipeline
    session NAME                              the client's session ID
    now                                       the time on the clock of the events
    events                                    the events since the last such command
"""

from __future__ import annotations

import functools
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.compatibility.applications.programs import COMMANDS, Program, java
from tests.compatibility.clients.builds import CURATOR


class Event(NamedTuple):
    """`kind` is a step, `state`, `leads`, `resigns`, `written` or `behind_failed_sync`."""

    time_s: float
    client: str
    kind: str
    value: str = ""


@functools.cache
def install() -> str:
    """The class path of the program. Call it first outside of a namespace, which has no route to
    Maven Central."""
    return CURATOR.compiled(Path(__file__).with_name("Curators.java"), COMMANDS)


class Curators(Program):
    """The JVM. `events` keeps all that it has recorded."""

    def __init__(self, directory: Path) -> None:
        quiet = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=off"]
        super().__init__(directory, java(install(), "Curators", flags=quiet), answers=True)
        self._events: defaultdict[str, list[Event]] = defaultdict(list)

    def connect(
        self, name: str, address: tuple[str, int], timeout_s: int, retries: int = 3
    ) -> None:
        self.ask("connect", name, f"{address[0]}:{address[1]}", timeout_s * 1000, retries)

    def now(self) -> float:
        return float(self.ask("now"))

    def events(self, kind: str, client: str | None = None, since_s: float = 0.0) -> list[Event]:
        """The events of one kind so far, the oldest first."""
        for line in filter(None, self.ask("events").split(";")):
            time_s, *words = line.split(" ")
            event = Event(float(time_s), *words)
            self._events[event.kind].append(event)
        own = (one for one in self._events[kind] if client in (None, one.client))
        return [one for one in own if one.time_s >= since_s]


@contextmanager
def curators(directory: Path) -> Iterator[Curators]:
    """A running JVM without clients."""
    program = Curators(directory)
    program.start()
    try:
        yield program
    finally:
        program.kill()
