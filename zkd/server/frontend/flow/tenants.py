"""Tenants in a front-end: attributing requests and watches, and queueing rate-limited clients.

A request or watch is charged to the first tenant that matches: by the client's verified identity,
by the path, or by an unverified identity. A client that exceeds the tenant's rate waits in the
tenant's queue, and its requests collect in its `Backlog`. The front-ends periodically exchange each
tenant's usage, so that the limits hold for the whole server.

Among identities, a login precedes an address, an earlier login a later one, and a smaller network a
larger one. Paths include the chroot, and a recursive watch has the path on which it was set. Pings,
logins, session closes and the console's changes are not charged. A multi is never split; the
following requests wait longer instead. A tenant's connections are served round-robin, each in its
own order. Pings are answered until 1 MB of requests is waiting. Latency metrics exclude the wait.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from librt.strings import read_i32_be

from zkd.base.jute.codec import Malformed
from zkd.base.jute.names import OP_NAMES, WITH_PATH
from zkd.base.jute.protocol import Err, Op
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.flow.tenant_meter import Report, TenantMeter
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics
from zkd.tree import multi
from zkd.tree.errors import ClientRefusal
from zkd.tree.tenants import Tenant, TenantIdentities
from zkd.tree.watches import WatchManager

monotonic: Final = time.monotonic
PAUSE_MIN_S: Final = 0.002
PAUSE_MAX_S: Final = 0.25
"""The maximum pause before the clients that wait for a tenant's rate limit are served again."""
SERVE_S: Final = 0.0005
"""The maximum time spent on one tenant's rate-limited clients before other clients are served."""
REQUESTS_A_ROUND: Final = 8
"""The maximum number of requests of one rate-limited client before the next client's turn."""
REPORT_VALID_S: Final = 5.0
"""The age at which a front-end's report of tenant usage is ignored; its sender is dead or hung."""
LOG_EVERY_S: Final = 60.0
"""The minimum time between two `tenant.waiting` events of one tenant."""
SLASH: Final = 47

FREE: Final = frozenset({Op.PING, Op.AUTH, Op.SASL, Op.CLOSE_SESSION})
"""The operations that count for no tenant."""
WITHOUT_PATH: Final = frozenset(OP_NAMES) - WITH_PATH
"""The operations whose requests do not begin with a path."""


class TenantQueue:
    """One tenant at this front-end: its token bucket, and the clients that wait for tokens."""

    def __init__(self, meter: TenantMeter) -> None:
        self.meter = meter
        self.clients: deque[ClientConnection] = deque()
        self.scheduled = False
        self.log_at = 0.0
        """The earliest time at which `tenant.waiting` is logged again for this tenant."""


class Tenants:
    """Enforces the tenants' limits on requests and watches. Use it only while `on` is true."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        watches: WatchManager[ClientConnection],
        clients: Clients,
        serve_backlog: Callable[[ClientConnection, int], bool],
    ) -> None:
        """Start without tenants. `serve_backlog` handles a client's rate-limited requests."""
        self.on = False
        self.queues: dict[str, TenantQueue] = {}
        """The queue of each tenant, by the tenant's name."""
        self._loop = loop
        self._log = log
        self._watches = watches
        self._config = config
        self._clients = clients
        self._serve_backlog = serve_backlog
        self._tenants: tuple[Tenant, ...] = ()
        self._identities = TenantIdentities(())
        self._by_path: dict[bytes, TenantQueue] = {}
        self._lengths: list[int] = []
        self._by_client: dict[ClientConnection, TenantQueue] = {}
        """The tenant of each client that has an authenticated identity of a tenant."""
        self._by_claim: dict[ClientConnection, TenantQueue] = {}
        """The tenant of each client that names a tenant only by an unverified identity."""
        self._restored: dict[ClientConnection, dict[TenantQueue, int]] = {}
        """The number of watches that each client has set by setWatches, for each tenant."""
        self._serving: TenantQueue | None = None
        self._reports: dict[str, tuple[float, dict[str, Report]]] = {}
        """For each other front-end: when it last sent its usage, and that usage by tenant."""
        clients.on_close(self.remove)

    def configure(self) -> None:
        """Apply the configured tenants, also to the clients that are already connected."""
        tenants: tuple[Tenant, ...] = self._config.tenants
        if tenants == self._tenants:
            return
        regrouped = _members(tenants) != _members(self._tenants)
        old, now = self.queues, monotonic()
        self._tenants, self.on = tenants, bool(tenants)
        self.queues = {}
        for tenant in tenants:
            queue = old.pop(tenant.name, None) or TenantQueue(TenantMeter(tenant, now))
            queue.meter.tenant = tenant
            self.queues[tenant.name] = queue
        for queue in old.values():
            queue.meter.rate = 0.0  # its clients are served at the next timer
        self._divide_limits(now)
        if regrouped:
            self._regroup()

    def _regroup(self) -> None:
        """Find the tenant of every client and every watch again."""
        self._identities = TenantIdentities(self._tenants)
        self._by_path = {
            path.encode(): queue
            for queue in self.queues.values()
            for path in queue.meter.tenant.paths
        }
        self._lengths = sorted({len(path) for path in self._by_path})
        self._by_client = {}
        self._by_claim = {}
        self._watches.counted = self._count_watch if self.on else None
        for queue in self.queues.values():
            queue.meter.watches = 0
        for client in list(self._clients.connections.values()) if self.on else []:
            self._assign(client, *self._queues_of(client))
            self._count_watches(client, 1)

    # -- whose it is ---------------------------------------------------------------------------

    def identify(self, client: ClientConnection) -> bool:
        """Reassign a client and its watches to a tenant after its identities have changed. Return
        False if the tenant then has too many watches; the caller must close the connection."""
        proved, claimed = self._queues_of(client)
        if proved is self._by_client.get(client) and claimed is self._by_claim.get(client):
            return True
        self._count_watches(client, -1)
        self._assign(client, proved, claimed)
        queue = proved or claimed
        before = 0 if queue is None else queue.meter.watches
        self._count_watches(client, 1)
        if queue is None or queue.meter.watches == before:
            return True
        meter = queue.meter
        if 0 < self._ceiling(meter.tenant.watches) < meter.watches + meter.watches_elsewhere:
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {})
            return False
        return True

    def _queues_of(self, client: ClientConnection) -> tuple[TenantQueue | None, TenantQueue | None]:
        """Return (tenant by verified identity, tenant by unverified one); at most one is set."""
        tenant = self._identities.tenant_of(client.identities)
        if tenant is not None:
            return self.queues[tenant.name], None
        claimed = self._identities.claimed_by(client.identities)
        return None, self.queues[claimed[0].name] if claimed else None

    def _assign(
        self, client: ClientConnection, proved: TenantQueue | None, claimed: TenantQueue | None
    ) -> None:
        for queues, queue in ((self._by_client, proved), (self._by_claim, claimed)):
            if queue is None:
                queues.pop(client, None)
            else:
                queues[client] = queue

    def remove(self, client: ClientConnection) -> None:
        """Forget a closed connection. The replica has already removed its watches."""
        self._by_client.pop(client, None)
        self._by_claim.pop(client, None)
        self._restored.pop(client, None)

    def _queue_at(self, data: bytes, start: int, size: int) -> TenantQueue | None:
        """Return the tenant that owns the path `data[start : start + size]`, or None."""
        if size > len(data) - start:
            return None
        for length in self._lengths:
            if length > size:
                break
            if length == size or data[start + length] == SLASH:
                queue = self._by_path.get(data[start : start + length])
                if queue is not None:
                    return queue
        return None

    # -- requests ------------------------------------------------------------------------------

    def admits(self, client: ClientConnection, frame: bytes) -> bool:
        """Count a request, given from its opcode on, and return True. If its tenant is beyond its
        rate, put the client into the tenant's queue instead and return False."""
        op: int = read_i32_be(frame, 0)
        queue = self._by_client.get(client) if self._by_client else None
        if op == Op.MULTI or op == Op.MULTI_READ:
            return client.trusted or self._admits_multi(client, queue, op, frame)
        if queue is None:
            if len(frame) >= 8:
                queue = self._queue_at(frame, 8, read_i32_be(frame, 4))
            if queue is None or op in WITHOUT_PATH or client.trusted:
                queue = self._by_claim.get(client) if self._by_claim else None
                if queue is None:
                    return True
        if op in FREE:
            return True
        if not self._has_room(client, queue):
            return False
        queue.meter.take(1)
        return True

    def _admits_multi(
        self, client: ClientConnection, own: TenantQueue | None, op: int, frame: bytes
    ) -> bool:
        """Charge each operation of a multi to its tenant. Return False if the multi must wait."""
        if own is not None:
            if not self._has_room(client, own):
                return False
            own.meter.take(max(_count(_operations(op, frame)), 1))
            return True
        claimed = self._by_claim.get(client)
        if claimed is None and not any(path in frame for path in self._by_path):
            return True
        counts: dict[TenantQueue, int] = {}
        for request in _operations(op, frame):
            queue = self._queue_at(request, 4, read_i32_be(request, 0)) or claimed
            if queue is not None:
                if queue not in counts and not self._has_room(client, queue, len(counts) == 0):
                    return False
                counts[queue] = counts.get(queue, 0) + 1
        for queue, count in counts.items():
            queue.meter.take(count)
        return True

    def _has_room(
        self, client: ClientConnection, queue: TenantQueue, in_order: bool = True
    ) -> bool:
        """Return whether the tenant's rate allows a request now. If not, add the client to `queue`.

        With `in_order` false, the client may skip the queue and borrow one second's tokens. A multi
        that spans several busy tenants needs this, as it would never be first in all queues.
        """
        meter = queue.meter
        if not meter.rate:
            return True
        now = monotonic()
        if meter.has_token(now) and (not queue.clients or self._serving is queue):
            return True
        if not in_order and meter.bucket.tokens > -meter.rate:
            return True
        queue.clients.append(client)
        meter.waited = True
        self._schedule(queue)
        if now >= queue.log_at:
            queue.log_at = now + LOG_EVERY_S
            self._log_limit("tenant.waiting", meter.tenant, "requests", client, {})
        return False

    def _schedule(self, queue: TenantQueue) -> None:
        if not queue.scheduled:
            queue.scheduled = True
            pause_s = min(max(queue.meter.pause_s(), PAUSE_MIN_S), PAUSE_MAX_S)
            self._loop.call_later(pause_s, self._serve, queue)

    def _serve(self, queue: TenantQueue) -> None:
        """Serve the clients of a queue in rotation, as long as the tenant has tokens."""
        meter, clients = queue.meter, queue.clients
        meter.waited = True
        until = monotonic() + SERVE_S
        later: list[ClientConnection] = []
        late = passed = False
        self._serving = queue
        while clients and not late and meter.has_token(monotonic()):
            client = clients.popleft()
            before = meter.requests
            again = self._serve_backlog(client, REQUESTS_A_ROUND)
            meter.waits += meter.requests - before
            passed = meter.requests > before
            if again:
                (clients if passed else later).append(client)
            late = monotonic() > until
        self._serving = None
        clients.extend(later)
        if clients and late and passed and meter.has_token(monotonic()):
            self._loop.call_soon(self._serve, queue)
            return
        queue.scheduled = False
        if clients:
            self._schedule(queue)

    def _log_limit(
        self,
        event: str,
        tenant: Tenant,
        setting: str,
        client: ClientConnection,
        more: dict[str, str],
    ) -> None:
        self._log.warning(
            event,
            per=tenant.name,
            tenant=tenant.name,
            key=tenant.key(setting),
            limit=tenant.requests if setting == "requests" else tenant.watches,
            **more,
            client=client.host_port,
            session=hexadecimal(client.session),
        )

    # -- watches -------------------------------------------------------------------------------

    def _queue_of_watch(self, client: ClientConnection, path: str) -> TenantQueue | None:
        queue = self._by_client.get(client)
        if queue is None and self._by_path:
            raw = path.encode("utf-8", "replace")
            queue = self._queue_at(raw, 0, len(raw))
        return queue or self._by_claim.get(client)

    def _count_watch(self, client: ClientConnection, path: str, change: int) -> None:
        queue = self._queue_of_watch(client, path)
        if queue is not None:
            queue.meter.watches += change

    def _count_watches(self, client: ClientConnection, change: int) -> None:
        for path in self._watches.paths_of(client):
            self._count_watch(client, path, change)

    def _ceiling(self, limit: int) -> int:
        """Return how many watches a tenant with the watch limit `limit` may have when its clients
        restore theirs after reconnecting: `limit` for each server, as all clients may move here.
        The factor is at least 2, because a session's old connection may still hold its watches."""
        return limit * max(len(self._config.servers), 2)

    def check_watch(self, client: ClientConnection, path: str, kind: int) -> None:
        """Raise ClientRefusal(QUOTA_EXCEEDED) if this watch would exceed its tenant's limit."""
        queue = self._queue_of_watch(client, path)
        if queue is None or not queue.meter.tenant.watches:
            return
        meter = queue.meter
        new = self._watches.missing(client, path, kind)
        if new and meter.watches + meter.watches_elsewhere + new > meter.tenant.watches:
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {"path": path})
            raise ClientRefusal(Err.QUOTA_EXCEEDED)

    def may_restore(self, client: ClientConnection, path: str, kind: int) -> bool:
        """Return whether the tenant's watch limit lets setWatches restore this watch. Only sessions
        that reconnect may together exceed the limit, as every server's clients may move here."""
        queue = self._queue_of_watch(client, path)
        if queue is None or not queue.meter.tenant.watches:
            return True
        meter, limit = queue.meter, queue.meter.tenant.watches
        new = self._watches.missing(client, path, kind)
        restored = self._restored.setdefault(client, {})
        own = restored.get(queue, 0) + new
        most = self._ceiling(limit) if client.asked_session else limit
        if new and (own > limit or meter.watches + meter.watches_elsewhere + new > most):
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {"path": path})
            return False
        restored[queue] = own
        return True

    # -- the other front-ends, and metrics -----------------------------------------------------

    def tick(self, now: float) -> dict[str, Report]:
        """Return each tenant's usage, for other front-ends."""
        self._divide_limits(now)
        reports: dict[str, Report] = {}
        for name, queue in self.queues.items():
            report = queue.meter.report(now)
            if report[0] or report[1] or report[2]:
                reports[name] = report
        return reports

    def take_reports(self, frontend: str, reports: dict[str, Report]) -> None:
        """Store each tenant's use of another front-end, and divide the tenants' limits again."""
        now = monotonic()
        self._reports[frontend] = (now, reports)
        self._divide_limits(now)

    def _divide_limits(self, now: float) -> None:
        valid = [reports for at, reports in self._reports.values() if now - at < REPORT_VALID_S]
        for name, queue in self.queues.items():
            queue.meter.take_reports([reports[name] for reports in valid if name in reports])

    def register(self, registry: Metrics) -> None:
        for name, read, always in _METRICS:
            registry.read_set(name, self._reader(read, always))

    def _reader(
        self, read: Callable[[TenantQueue], int | float], always: bool
    ) -> Callable[[], dict[str, int | float]]:
        def values() -> dict[str, int | float]:
            by_tenant = {name: read(queue) for name, queue in self.queues.items()}
            return {name: value for name, value in by_tenant.items() if value or always}

        return values


def _waiting(queue: TenantQueue) -> int:
    return sum(
        [len(client.backlog.requests) for client in queue.clients if client.backlog is not None]
    )


_METRICS: Final[list[tuple[str, Callable[[TenantQueue], int | float], bool]]] = [
    ("zkd_tenant_requests_total", lambda queue: queue.meter.requests, True),
    ("zkd_tenant_requests_per_second", lambda queue: round(queue.meter.per_second), True),
    ("zkd_tenant_requests_limit", lambda queue: queue.meter.tenant.requests, False),
    ("zkd_tenant_waits_total", lambda queue: queue.meter.waits, True),
    ("zkd_tenant_waiting_requests", _waiting, True),
    ("zkd_tenant_watches", lambda queue: queue.meter.watches, True),
    ("zkd_tenant_watches_limit", lambda queue: queue.meter.tenant.watches, False),
    ("zkd_tenant_watches_refused_total", lambda queue: queue.meter.watches_refused, True),
]
"""For each metric: its name, the function that reads it, and whether a value of 0 is shown."""


def _members(tenants: tuple[Tenant, ...]) -> list[object]:
    """Return the settings that decide to which tenant a request or a watch belongs."""
    return [(tenant.name, tenant.paths, tenant.identities) for tenant in tenants]


def _count(operations: Iterable[bytes]) -> int:
    return len(operations) if isinstance(operations, list) else sum(1 for _ in operations)


def _operations(op: int, frame: bytes) -> Iterable[bytes]:
    """Return the operations of a multi or multiRead, each from its path on; [] if malformed."""
    if op == Op.MULTI:
        try:
            return [request for _, request in multi.split(frame[4:], extended=True)]
        except Malformed:
            return []
    return _reads(frame)


def _reads(frame: bytes) -> Iterator[bytes]:
    """Yield the operations of a multiRead. A list would take several times the request's size."""
    pos = 4
    while pos + 13 <= len(frame) and not frame[pos + 4]:
        size: int = read_i32_be(frame, pos + 9)
        if size < 0:
            break
        yield frame[pos + 9 : pos + 13 + size]
        pos += 14 + size + (read_i32_be(frame, pos) == Op.FILTERED_LIST)
