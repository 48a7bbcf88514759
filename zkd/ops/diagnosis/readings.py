"""Takes one reading of a running server, for `zkd top`, `zkd status` and `zkd doctor`.

A zkd server on this host is queried through its private sockets. Any other server is queried with
four-letter commands, which provide no current percentiles, top lists or events.
"""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from zmq import ZMQError

from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.ops.client.server_status import inquire
from zkd.ops.client.target import Target
from zkd.ops.local.processes import answers_at
from zkd.ops.local.symptoms import read_symptoms
from zkd.storage.treefile.schema import signed, unsigned
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.metrics.render import monitor
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.events import TimelineEvent, latest_events
from zkd.telemetry.status.problems import Symptoms
from zkd.telemetry.status.top import TopLists, top_lists

ANSWER_S: Final = 1.0


@dataclass(slots=True)
class Reading:
    """A server's answers at one moment. `at` is in seconds of the monotonic clock."""

    at: float
    role: str = ""
    """Empty if the server serves no clients."""
    server_id: int = 0
    zxid: str = ""
    symptoms: Symptoms = field(default_factory=Symptoms)
    values: dict[str, float] = field(default_factory=dict)
    """The metrics by their names in `mntr`, without `zk_`."""
    dump: dict[str, Any] = field(default_factory=dict)
    """The merged metrics with their histograms; empty for a server that is asked by words."""
    processes: frozenset[int] = frozenset()
    """The pids that answered. Counters of two readings are comparable only if these are equal."""
    top: TopLists | None = None
    clients: dict[str, str] = field(default_factory=dict)
    """Session -> address, of the sessions in the top list."""
    slow: list[TimelineEvent] = field(default_factory=list)
    """The slow requests, the oldest first. The events in `symptoms` do not include them."""


def sockets_at(target: Target, address: str) -> Path:
    """Find the current sockets of the server at one of the target's addresses, or of another
    member. Raises OperatorError."""
    is_own = target.config is not None and address == target.hosts
    return replace(target, given=target.server if is_own else address, data=None).sockets


class ServerReader:
    """Reads one server, and finds it again after a restart."""

    def __init__(self, target: Target, address: str) -> None:
        self._target = target
        self.address = address
        self.sockets: Path | None = None
        """The directory of the server's sockets, if its processes answered the last reading."""
        self._sessions: list[int] = []

    def read(self) -> Reading:
        """Ask the server once. A failure is part of the reading's symptoms."""
        return self.read_locally() or self._of_words()

    def read_locally(self) -> Reading | None:
        """Ask the server's processes. Return None if they cannot be reached from here, or if they
        run a release whose answers are not understood."""
        with suppress(OperatorError, OSError, ZMQError, LookupError, ValueError):
            self.sockets = self.sockets or sockets_at(self._target, self.address)
            query = Statistics(["metrics"], clients=self._sessions)
            answers, missing = answers_at(self.sockets, query, ANSWER_S)
            if answers:
                return self._of_processes(answers, missing)
        self.sockets = None
        return None

    def _of_processes(self, answers: dict[str, dict[str, Any]], missing: list[str]) -> Reading:
        dumps = [answer["metrics"] for answer in answers.values() if "metrics" in answer]
        admin = answers.get("admin", {})
        top = top_lists(dumps).marked(admin.get("path_depth", 0))
        reading = Reading(time.monotonic(), dump=merge(dumps), top=top)
        reading.values = dict(monitor(reading.dump))
        reading.processes = frozenset(answer.get("pid", 0) for answer in answers.values())
        if peer := answers.get("peer"):
            reading.role = peer["mode"] if peer["serving"] else ""
            reading.server_id, reading.zxid = peer["server_id"], hex(peer["zxid"])
            reading.values["uptime"] = peer["uptime_ms"]
        for reply in answers.values():
            for session, (host, port) in reply.get("clients", {}).items():
                reading.clients[hex(unsigned(session))] = f"{host}:{port}"
        self._sessions = [signed(int(name, 16)) for name in top.session_names()]
        data_dir = Path(admin["data_dir"]) if "data_dir" in admin else None
        events, reading.slow = latest_events(data_dir) if data_dir else ([], [])
        frontends = sum(name.startswith("frontend") for name in (*answers, *missing))
        state = replace(Gathered.of(answers, frontends), missing=missing)
        reading.symptoms = read_symptoms(state, reading.dump, events, data_dir, with_secrets=True)
        return reading

    def _of_words(self) -> Reading:
        status = inquire(self.address, self._target.timeout_s, self._target.context())
        facts = status.facts
        reading = Reading(time.monotonic(), facts.get("mode", ""), facts.get("server_id", 0))
        reading.zxid = facts.get("zxid", "")
        reading.values = {name: facts[fact] for fact, name in _OF_SRVR.items() if fact in facts}
        reading.values |= status.symptoms.metrics
        reading.symptoms = status.symptoms
        return reading


_OF_SRVR: Final = {
    "connections": "num_alive_connections",
    "outstanding": "outstanding_requests",
    "packets_received": "packets_received",
    "node_count": "znode_count",
}
