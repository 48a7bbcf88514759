"""Logging of slow writes, with the time spent in each stage.

The processes keep for their last batches when what happened (`Marks`, of the one monotonic clock of
the machine). Only when a write was slow, a front-end asks them and puts the moments in a row:

    arrival -queue-> peer begins -prep-> handed on -log-> commit begins -fsync-> durable
            -quorum-> committed -apply-> answered

On a learner the leader's part is in `prep`: from sending the request on to its proposal. A moment
that nobody knows any more adds its part to the next one.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.queries import Statistics
from zkd.base.jute.names import OP_LABELS, UNKNOWN_LABEL
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.metrics.moments import hops
from zkd.telemetry.status.answers import Gathered

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log

ASK_AFTER_S: Final = 0.1
"""One question for all that have been slow meanwhile."""
ASKED_MAX: Final = 50
KEPT_MAX: Final = 100


def parts(came: float, answered: float, moments: Mapping[str, float]) -> dict[str, int]:
    """Milliseconds of each part."""
    found = hops(came, answered, moments)
    return {f"{name}_ms": round((end - start) * 1000) for name, start, end in found}


class SlowRequests:
    """The slow requests of one front-end."""

    def __init__(
        self,
        log: Log,
        loop: asyncio.AbstractEventLoop,
        to_peer: ToPeer,
        ask: Callable[[Statistics, Callable[[Gathered], None]], None],
    ) -> None:
        """`ask`: asks all processes, and calls a function with their answers."""
        self._log = log
        self._loop = loop
        self._to_peer = to_peer
        self._ask = ask
        self._waiting: list[tuple[int, float, float, dict[str, Any]]] = []
        """(zxid, arrival, answer, fields of the line)"""
        self.last: deque[dict[str, Any]] = deque(maxlen=KEPT_MAX)
        """For the console: the fields of the last lines, with `time_ms` and `hops`."""

    def add(
        self, client: Client, op: int, path: str, took_ms: float, zxid: int = 0, now: float = 0.0
    ) -> None:
        """One that has taken longer than slow.request.ms. `zxid` and `now`: of a write."""
        fields = {
            "ms": round(took_ms),
            "op": OP_LABELS.get(op, UNKNOWN_LABEL),
            "path": path,
            "client": client.peer,
            "session": hex(client.session & (1 << 64) - 1),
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
                moments = {name: at for one in steps for name, at in one.get(zxid, {}).items()}
                self._report(fields, parts(came, answered, moments))

        self._ask(Statistics(steps=[one[0] for one in waiting]), log)
