"""One reading of a running server for `zkd top`.

A zkd server of this machine is asked through its private sockets. Every other server is asked by
four-letter words, which have no percentiles of the moment, no top lists and no events.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from zmq import ZMQError

from zkd.base.errors import OperatorError
from zkd.bus.queries import Statistics
from zkd.client.access import Access
from zkd.client.addresses import address_of
from zkd.client.server_status import inquire
from zkd.local.listeners import folder_of
from zkd.local.processes import answers_at, folder_of_server
from zkd.logs.event_file import FILE_NAME
from zkd.metrics.registry import merge
from zkd.metrics.render import monitor
from zkd.status.events import Event, parse_events
from zkd.status.top import TopLists, top_lists

ANSWER_S: Final = 1.0
TIMELINE_END_BYTES: Final = 64 << 10
SESSION_BITS: Final = 64


@dataclass(slots=True)
class Reading:
    """What a server said at one moment. `at` is in seconds of the monotonic clock."""

    at: float
    role: str = ""
    """Empty if the server serves no clients."""
    server_id: int = 0
    zxid: str = ""
    faults: list[str] = field(default_factory=list)
    """What keeps the server from working, in its own words."""
    values: dict[str, float] = field(default_factory=dict)
    """The metrics by their names in `mntr`, without `zk_`."""
    dump: dict[str, Any] = field(default_factory=dict)
    """The merged metrics with their histograms; empty for a server that is asked by words."""
    processes: frozenset[int] = frozenset()
    """The pids that answered. Counters of two readings are comparable only if these are equal."""
    top: TopLists | None = None
    clients: dict[str, str] = field(default_factory=dict)
    """Session -> address, of the sessions in the top list."""
    events: list[Event] = field(default_factory=list)
    slow: list[Event] = field(default_factory=list)
    """The slow requests, which `events` does not have. Both lists have the oldest first."""


class ServerReader:
    """Reads the server that HOST:PORT or CONFIG names, and finds it again after a restart."""

    def __init__(self, access: Access) -> None:
        """Of several addresses it reads the first. Raises OperatorError for a bad argument."""
        self._config = access.config
        self.address = access.addresses[0]
        self._host, self._port = address_of(self.address)
        self._timeout_s, self._tls = access.timeout_s, access.context()
        self._folder: Path | None = None
        self._sessions: list[int] = []

    def read(self) -> Reading:
        """Ask the server once. What goes wrong is in the reading's `faults`."""
        with suppress(OperatorError, OSError, ZMQError):
            self._folder = self._folder or self._find_folder()
            query = Statistics(["metrics"], clients=self._sessions)
            answers, missing = answers_at(self._folder, query, ANSWER_S)
            if answers:
                return self._of_processes(answers, missing)
        self._folder = None
        return self._of_words()

    def _find_folder(self) -> Path:
        if self._config is not None:
            return folder_of_server(self._config)
        return folder_of(self._host, self._port)

    def _of_processes(self, answers: dict[str, dict[str, Any]], missing: list[str]) -> Reading:
        dumps = [one["metrics"] for one in answers.values() if "metrics" in one]
        reading = Reading(time.monotonic(), dump=merge(dumps), top=top_lists(dumps))
        reading.values = dict(monitor(reading.dump))
        reading.processes = frozenset(one.get("pid", 0) for one in answers.values())
        reading.faults = [f"the {name} process does not answer" for name in missing]
        if peer := answers.get("peer"):
            reading.role = peer["mode"] if peer["serving"] else ""
            reading.server_id, reading.zxid = peer["server_id"], hex(peer["zxid"])
            reading.values["uptime"] = peer["uptime_ms"]
            reading.faults += _faults_of(peer)
        for one in answers.values():
            for session, (host, port) in one.get("clients", {}).items():
                reading.clients[hex(session % (1 << SESSION_BITS))] = f"{host}:{port}"
        if reading.top is not None:
            self._sessions = [_signed(int(row.name, 16)) for row in reading.top.sessions]
        if data_dir := answers.get("admin", {}).get("data_dir"):
            end = _end_of_timeline(Path(data_dir))
            reading.events = [one for one in parse_events(end) if one.kind != "request"]
            reading.slow = [one for one in parse_events(end, joined=False) if one.kind == "request"]
        return reading

    def _of_words(self) -> Reading:
        status = inquire(self.address, self._timeout_s, self._tls)
        facts = status.facts
        reading = Reading(time.monotonic(), facts.get("mode", ""), facts.get("server_id", 0))
        reading.zxid = facts.get("zxid", "")
        if status.error:
            reading.faults = [status.error if status.serving else f"not serving: {status.error}"]
        reading.values = {name: facts[fact] for fact, name in _OF_SRVR.items() if fact in facts}
        reading.values |= mntr_values(status.mntr)
        return reading


_OF_SRVR: Final = {
    "connections": "num_alive_connections",
    "outstanding": "outstanding_requests",
    "packets_received": "packets_received",
    "node_count": "znode_count",
}


def mntr_values(text: str) -> dict[str, float]:
    """The numbers in an answer to `mntr`, by their names without `zk_`."""
    values = {}
    for line in text.splitlines():
        name, _, value = line.partition("\t")
        with suppress(ValueError):
            values[name.removeprefix("zk_")] = float(value)
    return values


def _faults_of(peer: dict[str, Any]) -> list[str]:
    if peer.get("hindrance"):
        return [f"{'writes wait' if peer['serving'] else 'not serving'}: {peer['hindrance']}"]
    if peer["read_only"]:
        return ["read-only mode: the server has no connection to a quorum"]
    if not peer["serving"]:
        state = peer.get("state", "starting")
        return [
            "not serving: no leader" if state.startswith("looking") else f"not serving: {state}"
        ]
    return []


def _signed(session: int) -> int:
    return session - (session >> SESSION_BITS - 1 << SESSION_BITS)


def _end_of_timeline(data_dir: Path) -> bytes:
    try:
        with (data_dir / FILE_NAME).open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - TIMELINE_END_BYTES))
            return file.read()
    except OSError:
        return b""
