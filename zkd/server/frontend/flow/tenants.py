"""Tenants in a front-end: attributing requests and watches, and queueing rate-limited clients.

A request and a watch count for the tenant of their client's identity; if the client has none, for
the tenant of their path. An unproved identity counts only where the path has no tenant.

A client beyond a rate joins that tenant's line, and its requests collect
in its `Backlog`. A timer serves the line in rotation as tokens come back. The front-ends of a
server report to each other at each tick, and divide rates and watches by those reports.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from librt.strings import read_i32_be

from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.tenant_meter import Report, TenantMeter
from zkd.tree import multi
from zkd.tree.errors import ClientRefusal
from zkd.tree.tenants import Tenant, TenantIdentities
from zkd.tree.watches import WatchManager

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log
    from zkd.telemetry.metrics.registry import Metrics

monotonic: Final = time.monotonic
PAUSE_MIN_S: Final = 0.002
PAUSE_MAX_S: Final = 0.25
"""Bounds of the pause before a line is served again."""
SERVE_S: Final = 0.0005
"""How long a line is served before other clients are."""
REQUESTS_A_ROUND: Final = 8
"""This many requests of one client pass before the next client of the line."""
REPORT_VALID_S: Final = 5.0
"""An older report comes from a front-end that has ended or hangs."""
LOG_EVERY_S: Final = 60.0
SLASH: Final = 47

FREE: Final = frozenset({Op.PING, Op.AUTH, Op.SASL, Op.CLOSE_SESSION})
"""Requests that count for no tenant."""
WITHOUT_PATH: Final = frozenset(
    {Op.SET_WATCHES, Op.SET_WATCHES2, Op.WHO_AM_I, Op.RECONFIG, Op.CREATE_SESSION}
)
"""All other requests but multis begin with a path."""


class Line:
    """One tenant at this front-end: its meter, and the clients that wait for its rate."""

    def __init__(self, meter: TenantMeter) -> None:
        self.meter = meter
        self.clients: deque[Client] = deque()
        self.scheduled = False
        self.log_at = 0.0
        """From when on a client that has to wait is logged again."""


class Tenants:
    """The tenants of one front-end. Nothing here is called for a request unless `on`."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        watches: WatchManager[Client],
        touched: set[Client],
    ) -> None:
        """`touched`: clients that are not read from are put there, so that their sessions live."""
        self.on = False
        self.lines: dict[str, Line] = {}
        """By the tenant's name."""
        self._loop = loop
        self._log = log
        self._watches = watches
        self._touched = touched
        self._tenants: tuple[Tenant, ...] = ()
        self._identities = TenantIdentities(())
        self._by_path: dict[bytes, Line] = {}
        self._lengths: list[int] = []
        self._by_client: dict[Client, Line] = {}
        """Clients that belong to a tenant by a proved identity."""
        self._by_claim: dict[Client, Line] = {}
        """Clients that only name a tenant."""
        self._restored: dict[Client, dict[Line, int]] = {}
        """How many watches each client has set by setWatches."""
        self._serving: Line | None = None
        self._reports: dict[str, tuple[float, dict[str, Report]]] = {}
        """By front-end: when its last report came, and what it says of each tenant."""

    def configure(self, tenants: tuple[Tenant, ...], clients: list[Client]) -> None:
        """Take (new) tenants; they apply to these clients, which are connected, too."""
        if tenants == self._tenants:
            return
        regrouped = _members(tenants) != _members(self._tenants)
        old, now = self.lines, monotonic()
        self._tenants, self.on = tenants, bool(tenants)
        self.lines = {}
        for tenant in tenants:
            line = old.pop(tenant.name, None) or Line(TenantMeter(tenant, now))
            line.meter.tenant = tenant
            self.lines[tenant.name] = line
        for line in old.values():
            line.meter.rate = 0.0  # its clients are served at the next timer
        self._take_reports(now)
        if regrouped:
            self._regroup(clients)

    def _regroup(self, clients: list[Client]) -> None:
        """Find the tenant of every client and every watch again."""
        self._identities = TenantIdentities(self._tenants)
        self._by_path = {
            path.encode(): line for line in self.lines.values() for path in line.meter.tenant.paths
        }
        self._lengths = sorted({len(path) for path in self._by_path})
        self._by_client = {}
        self._by_claim = {}
        self._watches.counted = self._count_watch if self.on else None
        for line in self.lines.values():
            line.meter.watches = 0
        for client in clients if self.on else []:
            self._assign(client, *self._lines_of(client))
            self._count_watches(client, 1)

    # -- whose it is ---------------------------------------------------------------------------

    def identify(self, client: Client, servers: int) -> bool:
        """The client may have new identities; its watches move with it to another tenant. Returns
        False if it brings more watches than a reconnect could: the caller has to close it."""
        proved, claimed = self._lines_of(client)
        if proved is self._by_client.get(client) and claimed is self._by_claim.get(client):
            return True
        self._count_watches(client, -1)
        self._assign(client, proved, claimed)
        line = proved or claimed
        before = 0 if line is None else line.meter.watches
        self._count_watches(client, 1)
        if line is None or line.meter.watches == before:
            return True
        meter = line.meter
        if 0 < _ceiling(meter.tenant.watches, servers) < meter.watches + meter.watches_elsewhere:
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {})
            return False
        return True

    def _lines_of(self, client: Client) -> tuple[Line | None, Line | None]:
        """The tenant that the client has proved; or else the tenant that it names."""
        tenant = self._identities.tenant_of(client.identities)
        if tenant is not None:
            return self.lines[tenant.name], None
        claimed = self._identities.claimed_by(client.identities)
        return None, self.lines[claimed[0].name] if claimed else None

    def _assign(self, client: Client, proved: Line | None, claimed: Line | None) -> None:
        for lines, line in ((self._by_client, proved), (self._by_claim, claimed)):
            if line is None:
                lines.pop(client, None)
            else:
                lines[client] = line

    def remove(self, client: Client) -> None:
        """The client's connection has ended, and its watches have been removed."""
        self._by_client.pop(client, None)
        self._by_claim.pop(client, None)
        self._restored.pop(client, None)

    def _line_at(self, data: bytes, start: int, size: int) -> Line | None:
        """The tenant of the path that has `size` bytes from `start` on."""
        if size > len(data) - start:
            return None
        for length in self._lengths:
            if length > size:
                break
            if length == size or data[start + length] == SLASH:
                line = self._by_path.get(data[start : start + length])
                if line is not None:
                    return line
        return None

    # -- requests ------------------------------------------------------------------------------

    def admits(self, client: Client, frame: bytes) -> bool:
        """Count a request (from its opcode on) and return True, or put its client into the line of
        a tenant that is beyond its rate and return False."""
        op: int = read_i32_be(frame, 0)
        line = self._by_client.get(client) if self._by_client else None
        if op == Op.MULTI or op == Op.MULTI_READ:
            return client.trusted or self._admits_multi(client, line, op, frame)
        if line is None:
            if len(frame) >= 8:
                line = self._line_at(frame, 8, read_i32_be(frame, 4))
            if line is None or op in WITHOUT_PATH or client.trusted:
                line = self._by_claim.get(client) if self._by_claim else None
                if line is None:
                    return True
        if op in FREE:
            return True
        if not self._has_room(client, line):
            return False
        line.meter.take(1)
        return True

    def _admits_multi(self, client: Client, own: Line | None, op: int, frame: bytes) -> bool:
        """Each operation counts for its tenant; the multi waits if one is beyond its rate."""
        if own is not None:
            if not self._has_room(client, own):
                return False
            own.meter.take(max(len(_operations(op, frame)), 1))
            return True
        claimed = self._by_claim.get(client)
        if claimed is None and not any(path in frame for path in self._by_path):
            return True
        counts: dict[Line, int] = {}
        for request in _operations(op, frame):
            line = self._line_at(request, 4, read_i32_be(request, 0)) or claimed
            if line is not None:
                if line not in counts and not self._has_room(client, line, len(counts) == 0):
                    return False
                counts[line] = counts.get(line, 0) + 1
        for line, count in counts.items():
            line.meter.take(count)
        return True

    def _has_room(self, client: Client, line: Line, in_order: bool = True) -> bool:
        """Whether the tenant has a token for this client; if not, the client joins its line.

        `in_order`: clients that wait already come first. Otherwise the tenant may be overdrawn by
        one second: a multi in several busy tenants would never be first in all of their lines."""
        meter = line.meter
        if not meter.rate:
            return True
        now = monotonic()
        if meter.has_token(now) and (not line.clients or self._serving is line):
            return True
        if not in_order and meter.tokens > -meter.rate:
            return True
        line.clients.append(client)
        meter.waited = True
        self._schedule(line)
        if now >= line.log_at:
            line.log_at = now + LOG_EVERY_S
            self._log_limit("tenant.waiting", meter.tenant, "requests", client, {})
        return False

    def _schedule(self, line: Line) -> None:
        if not line.scheduled:
            line.scheduled = True
            pause_s = min(max(line.meter.pause_s(), PAUSE_MIN_S), PAUSE_MAX_S)
            self._loop.call_later(pause_s, self._serve, line)

    def _serve(self, line: Line) -> None:
        """Let the clients of a line send what the tenant has tokens for, in rotation."""
        meter, clients = line.meter, line.clients
        meter.waited = True
        until = monotonic() + SERVE_S
        later: list[Client] = []
        late = passed = False
        self._serving = line
        while clients and not late and meter.has_token(monotonic()):
            client = clients.popleft()
            before = meter.requests
            again = client.serve_backlog(REQUESTS_A_ROUND)
            meter.waits += meter.requests - before
            passed = meter.requests > before
            if again:
                (clients if passed else later).append(client)
            late = monotonic() > until
        self._serving = None
        clients.extend(later)
        if clients and late and passed and meter.has_token(monotonic()):
            self._loop.call_soon(self._serve, line)
            return
        line.scheduled = False
        if clients:
            self._schedule(line)

    def _log_limit(
        self, event: str, tenant: Tenant, setting: str, client: Client, more: dict[str, str]
    ) -> None:
        self._log.warning(
            event,
            per=tenant.name,
            tenant=tenant.name,
            key=tenant.key(setting),
            limit=tenant.requests if setting == "requests" else tenant.watches,
            **more,
            client=client.peer,
            session=hex(client.session & (1 << 64) - 1),
        )

    # -- watches -------------------------------------------------------------------------------

    def _line_of_watch(self, client: Client, path: str) -> Line | None:
        line = self._by_client.get(client)
        if line is None and self._by_path:
            raw = path.encode("utf-8", "replace")
            line = self._line_at(raw, 0, len(raw))
        return line or self._by_claim.get(client)

    def _count_watch(self, client: Client, path: str, change: int) -> None:
        line = self._line_of_watch(client, path)
        if line is not None:
            line.meter.watches += change

    def _count_watches(self, client: Client, change: int) -> None:
        for path in self._watches.paths_of(client):
            self._count_watch(client, path, change)

    def check_watch(self, client: Client, path: str, kind: int) -> None:
        """Raises ClientRefusal(QUOTA_EXCEEDED) if this watch would be one too many."""
        line = self._line_of_watch(client, path)
        if line is None or not line.meter.tenant.watches:
            return
        meter = line.meter
        new = self._watches.missing(client, path, kind)
        if new and meter.watches + meter.watches_elsewhere + new > meter.tenant.watches:
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {"path": path})
            raise ClientRefusal(Err.QUOTA_EXCEEDED)

    def may_restore(self, client: Client, path: str, kind: int, servers: int) -> bool:
        """Whether setWatches may set this watch in an ensemble of `servers` servers.

        Clients that obey the limit have at most that many watches on each server, and all of them
        may move here. A new session has had no watches, so it gets only what is free."""
        line = self._line_of_watch(client, path)
        if line is None or not line.meter.tenant.watches:
            return True
        meter, limit = line.meter, line.meter.tenant.watches
        new = self._watches.missing(client, path, kind)
        restored = self._restored.setdefault(client, {})
        own = restored.get(line, 0) + new
        most = _ceiling(limit, servers) if client.returned else limit
        if new and (own > limit or meter.watches + meter.watches_elsewhere + new > most):
            meter.watches_refused += 1
            self._log_limit("tenant.refused", meter.tenant, "watches", client, {"path": path})
            return False
        restored[line] = own
        return True

    # -- the other front-ends, and metrics -----------------------------------------------------

    def tick(self, now: float) -> dict[str, Report]:
        """Keep the sessions of clients that are not read from. Returns this front-end's report for
        the others, without the tenants of which it has nothing."""
        self._take_reports(now)
        reports: dict[str, Report] = {}
        for name, line in self.lines.items():
            for client in line.clients:
                if client.backlog is not None and client.backlog.full:
                    client.heard = now
                    self._touched.add(client)
            report = line.meter.report(now)
            if report[0] or report[1] or report[2]:
                reports[name] = report
        return reports

    def reported(self, frontend: str, reports: dict[str, Report]) -> None:
        """Another front-end has sent what its `tick` has returned."""
        now = monotonic()
        self._reports[frontend] = (now, reports)
        self._take_reports(now)

    def _take_reports(self, now: float) -> None:
        valid = [found for at, found in self._reports.values() if now - at < REPORT_VALID_S]
        for name, line in self.lines.items():
            line.meter.take_reports([found[name] for found in valid if name in found])

    def register(self, registry: Metrics) -> None:
        """Add the tenants' metrics to the front-end's metrics."""
        for name, read, always in _METRICS:
            registry.read_set(name, self._reader(read, always))

    def _reader(
        self, read: Callable[[Line], int | float], always: bool
    ) -> Callable[[], dict[str, int | float]]:
        def values() -> dict[str, int | float]:
            found = {name: read(line) for name, line in self.lines.items()}
            return {name: value for name, value in found.items() if value or always}

        return values


def _ceiling(limit: int, servers: int) -> int:
    """The watches that clients may bring along to one server. A standalone server counts twice: it
    may not have noticed yet that a client's old connection has ended."""
    return limit * max(servers, 2)


def _waiting(line: Line) -> int:
    return sum([len(one.backlog.requests) for one in line.clients if one.backlog is not None])


_METRICS: Final[list[tuple[str, Callable[[Line], int | float], bool]]] = [
    ("zkd_tenant_requests_total", lambda line: line.meter.requests, True),
    ("zkd_tenant_requests_per_second", lambda line: round(line.meter.per_second), True),
    ("zkd_tenant_requests_limit", lambda line: line.meter.tenant.requests, False),
    ("zkd_tenant_waits_total", lambda line: line.meter.waits, True),
    ("zkd_tenant_waiting_requests", _waiting, True),
    ("zkd_tenant_watches", lambda line: line.meter.watches, True),
    ("zkd_tenant_watches_limit", lambda line: line.meter.tenant.watches, False),
    ("zkd_tenant_watches_refused_total", lambda line: line.meter.watches_refused, True),
]
"""Name, what reads it, and whether a 0 is shown."""


def _members(tenants: tuple[Tenant, ...]) -> list[object]:
    """What decides to which tenant something belongs."""
    return [(tenant.name, tenant.paths, tenant.identities) for tenant in tenants]


def _operations(op: int, frame: bytes) -> list[bytes]:
    """The requests in a multi or multiRead, each from its path on; none if it is malformed."""
    if op == Op.MULTI:
        try:
            return [request for _, request in multi.split(frame[4:])]
        except Malformed:
            return []
    requests: list[bytes] = []
    pos = 4
    while pos + 13 <= len(frame) and not frame[pos + 4]:
        size: int = read_i32_be(frame, pos + 9)
        if size < 0:
            break
        requests.append(frame[pos + 9 : pos + 13 + size])
        pos += 14 + size
    return requests
