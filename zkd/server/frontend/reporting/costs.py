"""Charges sessions and paths with the cost of requests, and keeps sessions' recent requests.

A session's cost is exact: a request adds to two integers. Paths and recent requests are sampled by
weight (zkd/telemetry/metrics/cost.py). A request is charged by the front-end that answers it. Watch
events are charged by each front-end that sends them, to the session whose write fired them.
"""

from __future__ import annotations

import time
from collections import deque
from functools import partial
from typing import Any, Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, EFFECTS, RESULTS
from zkd.base.jute.codec import int_at
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Op
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.connections.states import REQUEST_BYTES, Forwarded
from zkd.server.frontend.counters import Charges
from zkd.server.frontend.reporting.request_metrics import PATH_MAX, path_of
from zkd.telemetry.metrics.cost import SAMPLES_A_TICK, UNIT, WeightedSampler
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.metrics.shares import Shares, evenly_picked, path_pick
from zkd.telemetry.metrics.top_keys import KEPT_MAX, RECENT_S, TopKeys, shortened
from zkd.tree import effects as fx

PERIOD_S: Final = 1.0
PICKS_A_MULTI: Final = 4
SAMPLED_MAX: Final = 1000
"""The number of sampled requests that are kept, of all sessions together."""
RECENT_MAX: Final = 20
"""The number of requests that are kept for a connection that the console has asked about."""
REPLY_HEADER_BYTES: Final = 20
FIELDS: Final = ("time_ms", "op", "path", "operations", "request_bytes", "reply_bytes")
"""The fields of a recent request. The sizes are without headers."""


class Costs:
    """The costs of one front-end's sessions and paths. Call `tick` periodically."""

    def __init__(self, config: Config, registry: Metrics) -> None:
        self._shown: int = config.path_stats_top_path_max if config.metrics_sampling else 0
        self._depth: int = config.path_stats_max_depth
        self.sampler = WeightedSampler(config.metrics_sampling)
        self._paths = TopKeys(config)
        self._shares = Shares(self._paths)
        self._sampled: deque[tuple[int, Any]] = deque(maxlen=SAMPLED_MAX)
        """The session and the FIELDS of each sampled request."""
        self._unranked: list[tuple[list[str], int, int]] = []
        """The samples that `_paths` lacks: some paths, the weight of each, and the estimate."""
        self._active: list[Charges] = []
        """The usage of the connections that have had a reply in the present period."""
        self._writers: dict[int, Charges] = {}
        """The watch events of the present period, by the session that has fired them."""
        self._began = time.monotonic()
        self._operations_per_s = 0.0
        self._periods: deque[tuple[float, list[Charges]]] = deque(maxlen=RECENT_S)
        """The length in seconds of each of the last periods, and its highest usage."""
        for part in ("operations", "bytes", "events"):
            registry.gauge_set(f"zkd_top_session_{part}_rate", partial(self._session_rates, part))
        registry.gauge_set("zkd_top_path_cost", self._path_costs)
        registry.gauge_set("zkd_top_path_cost_rate", self._path_rates)

    # -- for each request ----------------------------------------------------------------------

    def sample(self, client: ClientConnection, frame: bytes, reply_bytes: int) -> int:
        """Offer a read that has not been parsed as a sample. `frame` begins with its opcode.
        Return the read's bytes, which the caller must `count`, at best for many reads at once."""
        size = len(frame) - 4
        estimate = self.sampler.offer(UNIT + size + reply_bytes)
        if estimate or client.usage.followed:
            op = int_at(frame, 0)
            self._record(client, op, [path_of(op, frame)], 1, size, reply_bytes, estimate)
        return size + reply_bytes

    def handled(self, client: ClientConnection, op: int, frame: bytes) -> None:
        """Charge a request whose handler has just run. A long read has no reply yet; `read_path`
        charges it later, and also charges the operations of a multiRead."""
        if op == Op.PING or op == Op.MULTI_READ or op == Op.AUTH or op == Op.SASL:
            self.count(client, 1, 0)
        elif client.out:
            self.count(client, 1, self.sample(client, frame, len(client.out[-1])))

    def read_path(self, client: ClientConnection, op: int, path: str, reply_bytes: int) -> None:
        """Charge a long read, or one operation of a multiRead."""
        size = len(path) + 5  # with its length and the watch flag
        estimate = self._charge(client, 1, size + reply_bytes)
        if estimate or client.usage.followed:
            self._record(client, op, [path], 1, size, reply_bytes, estimate)

    def wrote(self, client: ClientConnection, request: Forwarded, txn: Txn, reply: bytes) -> None:
        """Charge a write. A failed write has no effects, so it is charged to no path."""
        operations = 1
        if request.op == Op.MULTI and txn[RESULTS]:
            operations = len(txn[RESULTS])
        size, reply_bytes = request.size - REQUEST_BYTES, len(reply) - REPLY_HEADER_BYTES
        estimate = self._charge(client, operations, size + reply_bytes)
        if estimate or client.usage.followed:
            effects: list[fx.Effect] = txn[EFFECTS]
            paths: list[str] = [effect[fx.PATH] for effect in effects if effect[fx.KIND] <= fx.ACL]
            self._record(client, request.op, paths or [""], operations, size, reply_bytes, estimate)

    def fired(self, txn: Txn, path: str, events: int) -> None:
        """Charge the watch events of a transaction's change of `path`."""
        body: bytes = txn[BODY]
        session = int.from_bytes(body[:8], "big", signed=True)
        if session:  # the server itself deletes containers and expired znodes
            _usage_in(self._writers, session).events += events
        estimate = self.sampler.offer(events * UNIT)
        if estimate:
            self._charge_paths([path], events * UNIT, estimate)

    def count(self, client: ClientConnection, operations: int, size: int) -> None:
        """Charge only the session with some operations, and with `size` bytes."""
        usage = client.usage
        if not usage.operations:
            usage.session = client.session
            self._active.append(usage)
        usage.operations += operations
        usage.size += size

    def _charge(self, client: ClientConnection, operations: int, size: int) -> int:
        """Charge the session. Return the weight that the request stands for as a sample, or 0."""
        self.count(client, operations, size)
        return self.sampler.offer(operations * UNIT + size)

    # -- for each sample -----------------------------------------------------------------------

    def _record(
        self,
        client: ClientConnection,
        op: int,
        paths: list[str],
        operations: int,
        size: int,
        reply_bytes: int,
        estimate: int,
    ) -> None:
        time_ms, label = int(time.time() * 1000), OP_LABELS.get(op, "NA")
        request: Any = (time_ms, label, _bounded(paths[0]), operations, size, reply_bytes)
        usage = client.usage
        if usage.recent is not None:
            usage.recent.append(request)
            usage.followed = max(0, usage.followed - 1)
        if estimate:
            self._sampled.append((client.session, request))
            self._charge_paths(paths, operations * UNIT + size + reply_bytes, estimate)

    def _charge_paths(self, paths: list[str], weight: int, estimate: int) -> None:
        """Divide a sample equally among the paths of its request."""
        picked = evenly_picked(paths, min(len(paths), PICKS_A_MULTI))
        kept = [_bounded(shortened(path, self._depth)) for path in picked]
        self._unranked.append((kept, weight // len(paths), estimate))
        if len(self._unranked) >= SAMPLES_A_TICK:
            self._rank()

    def _rank(self) -> None:
        """Add the waiting samples to the paths. One at a time, they would miss the CPU's caches."""
        now = time.monotonic()
        for paths, weight, estimate in self._unranked:
            self._shares.picked([path_pick(path) for path in paths], weight)
            self._shares.divide(estimate, now)
        self._unranked.clear()

    # -- reporting -----------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Adapt the sampling, and end the present period if it is over."""
        self.sampler.tick(self._operations_per_s)
        self._rank()
        if now < self._began + PERIOD_S:
            return
        active = self._active + list(self._writers.values())
        self._periods.append((now - self._began, _summed(_heaviest(active, KEPT_MAX))))
        operations = 0
        for usage in self._active:
            operations += usage.operations
            usage.operations = usage.size = 0
        self._operations_per_s = operations / (now - self._began)
        self._active.clear()
        self._writers.clear()
        self._began = now

    def recent(self, client: ClientConnection) -> list[dict[str, Any]]:
        """Return a connection's recent requests, the newest first. Its next RECENT_MAX requests are
        recorded even if they are not sampled, so a caller that polls sees a quiet client too."""
        recent = client.usage.recent
        if recent is None:
            own = [request for session, request in self._sampled if session == client.session]
            recent = deque(own, RECENT_MAX)
            client.usage.recent = recent
        client.usage.followed = RECENT_MAX
        return [dict(zip(FIELDS, request, strict=True)) for request in list(recent)[::-1]]

    def _session_rates(self, part: str) -> dict[str, float]:
        """Return the operations, bytes or events a second of the costliest sessions."""
        seconds = 0.0
        every: list[Charges] = []
        for length_s, usages in self._periods:
            seconds += length_s
            every += usages
        rates: dict[str, float] = {}
        for usage in _heaviest(_summed(every), self._shown):
            parts = {"operations": usage.operations, "bytes": usage.size, "events": usage.events}
            rates[hexadecimal(usage.session)] = parts[part] / seconds
        return rates

    def _path_costs(self) -> dict[str, int]:
        self._rank()
        return {path: weight // UNIT for path, weight in self._paths.top(time.monotonic()).items()}

    def _path_rates(self) -> dict[str, float]:
        self._rank()
        return {path: weight / UNIT for path, weight in self._paths.rates(time.monotonic()).items()}


def _bounded(path: str) -> str:
    """Return a path that a client has sent; "" if it is relative, or too long to keep."""
    return path if len(path) <= PATH_MAX and path.startswith("/") else ""


def _weight(usage: Charges) -> int:
    return (usage.operations + usage.events) * UNIT + usage.size


def _heaviest(usages: list[Charges], most: int) -> list[Charges]:
    return sorted(usages, key=_weight, reverse=True)[:most]


def _usage_in(by_session: dict[int, Charges], session: int) -> Charges:
    if session not in by_session:
        by_session[session] = Charges(session)
    return by_session[session]


def _summed(usages: list[Charges]) -> list[Charges]:
    """Return new Charges for each session, with the session's sums."""
    by_session: dict[int, Charges] = {}
    for usage in usages:
        total = _usage_in(by_session, usage.session)
        total.operations += usage.operations
        total.size += usage.size
        total.events += usage.events
    return list(by_session.values())
