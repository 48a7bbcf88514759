"""Logging of slow writes, with the time spent in each stage.

Each process records when it handled its latest batches of transactions (`Marks`), on the machine's
monotonic clock. After a slow write, a front-end queries these times and computes the stages:

    arrival -queue-> peer begins -prep-> sent to storage -log-> commit begins -fsync-> durable
            -quorum-> committed -apply-> answered

On a learner, `prep` includes the leader's part: from forwarding the request to its proposal. A
stage whose end is no longer recorded is counted as part of the next stage.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkd.base.bus.queries import Statistics
from zkd.base.jute.names import OP_LABELS, UNKNOWN_LABEL
from zkd.base.units import hexadecimal
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.moments import hops
from zkd.telemetry.status.answers import Gathered

ASK_AFTER_S: Final = 0.1
"""The delay before other processes are asked for a slow write's timing, to batch such queries."""
ASKED_MAX: Final = 50
"""The maximum number of slow writes per timing query. Further writes are logged without stages."""
PATH_CHARS_MAX: Final = 4096
"""The length at which the path of a slow request is cut."""
KEPT_MAX: Final = 100
"""The number of slow requests that are kept for the console."""

Gather = Callable[[Statistics, Callable[[Gathered], None]], None]


def parts(came: float, answered: float, moments: Mapping[str, float]) -> dict[str, int]:
    """Return a write's ms per stage, as log fields. `moments` has each stage's end time."""
    return {
        f"{name}_ms": round((end - start) * 1000)
        for name, start, end in hops(came, answered, moments)
    }


class SlowRequestLog:
    """Logs the slow requests of one front-end, and keeps the last ones for the console."""

    def __init__(
        self,
        log: Log,
        loop: asyncio.AbstractEventLoop,
        to_peer: ToPeer,
        gather: Gather,
    ) -> None:
        self._log = log
        self._loop = loop
        self._to_peer = to_peer
        self._gather = gather
        self._waiting: list[tuple[int, float, float, dict[str, Any]]] = []
        """The slow writes that await their stages' timing: zxid, arrival, reply, log fields."""
        self.last: deque[dict[str, Any]] = deque(maxlen=KEPT_MAX)
        """The log fields of the last slow requests, with `time_ms` and ms per stage (`hops`)."""

    def add(
        self,
        client: ClientConnection,
        op: int,
        path: str,
        took_ms: float,
        zxid: int = 0,
        now: float = 0.0,
    ) -> None:
        """Log a request slower than slow.request.ms; a write needs `zxid` and reply time `now`."""
        fields = {
            "ms": round(took_ms),
            "op": OP_LABELS.get(op, UNKNOWN_LABEL),
            "path": path[:PATH_CHARS_MAX],
            "client": client.host_port,
            "session": hexadecimal(client.session),
            "in_flight": self._to_peer.in_flight,
        }
        if zxid:
            fields["zxid"] = hex(zxid)
        if not zxid or len(self._waiting) >= ASKED_MAX:
            self._report(fields, {})
            return
        if not self._waiting:
            self._loop.call_later(ASK_AFTER_S, self._ask_for_moments)
        self._waiting.append((zxid, now - took_ms / 1000, now, fields))

    def _report(self, fields: dict[str, Any], hops: dict[str, int]) -> None:
        self._log.warning("request.slow", **fields, **hops)
        self.last.append({**fields, "time_ms": int(time.time() * 1000), "hops": hops})

    def _ask_for_moments(self) -> None:
        waiting, self._waiting = self._waiting, []

        def log(gathered: Gathered) -> None:
            peer, storage = gathered.peer, gathered.storage
            steps = [peer.get("steps", {})] if peer is not None else []
            steps += [storage.get("steps", {})] if storage is not None else []
            for zxid, came, answered, fields in waiting:
                moments = {name: at for step in steps for name, at in step.get(zxid, {}).items()}
                self._report(fields, parts(came, answered, moments))

        self._gather(Statistics(steps=[zxid for zxid, *_ in waiting]), log)
