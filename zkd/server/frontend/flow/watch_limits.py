"""A front-end's limits on watches: the configured ones, and the bound on their memory.

Near the bound, the clients that hold the most get no further watches. They are the largest
connections of the largest addresses, so a client gains nothing by opening more connections. If the
other clients then reach the bound, the largest connection is closed. Its session continues.

A watch counts as 200 bytes plus its path. A recursive watch counts 280 bytes more, and a persistent
watch as two recursive ones.
"""

from __future__ import annotations

import time
from typing import Final

from zkd.base import budget
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.flow.limits import RANK_EVERY_MS, is_among_largest, without_reserve
from zkd.telemetry.logs import Log
from zkd.tree.errors import ClientRefusal
from zkd.tree.watches import AtLimit, WatchManager

KEY: Final = "memory.budget"
NO_BOUND: Final = 1 << 61
ALLOWED_WATCH_BYTES: Final = 600
"""The room for each watch that `watch.limit.connection` allows: any kind, with a usual path."""


class WatchLimits:
    """Configures the limits of a `WatchManager`, bounds its memory, and logs the refusals."""

    def __init__(self, watches: WatchManager[ClientConnection], log: Log) -> None:
        self.free_below = NO_BOUND
        """The size of all watches below which any client may set one, so `check` is not needed."""
        self._bound = NO_BOUND
        self._watches = watches
        self._log = log
        self._by_address: dict[str, tuple[int, int]] = {}
        """The bytes of each address and of its largest connection, at the last ranking."""
        self._largest = 0
        """The bytes of the largest address, at the last ranking."""
        self._rank_at = 0.0
        watches.on_refused = self._log_refusal

    def configure(self, config: Config) -> None:
        """Apply the limits. One connection always has room for what the operator allows it."""
        allowed = config.watch_limit_connection
        self._watches.connection_limit = allowed or 0
        self._watches.path_limit = config.watch_limit_path
        share = budget.WATCHES.of(config.memory_budget) // config.frontends
        self._bound = NO_BOUND if allowed == 0 else max(share, (allowed or 0) * ALLOWED_WATCH_BYTES)
        self.free_below = without_reserve(self._bound)

    def check(self, client: ClientConnection, path: str, kind: int) -> None:
        """Make room for a new watch, or raise ClientRefusal if the client holds the most."""
        size = self._watches.growth(client, path, kind)
        if not size:
            return
        if time.monotonic() >= self._rank_at:
            self._rank()
        self._refuse_if_largest(client, size)
        self._make_room(client, size)

    def check_restored(self, client: ClientConnection, path: str, kind: int) -> None:
        """Make room for a watch of setWatches, or raise AtLimit. Any client may use the reserve
        here, so that one that was at the limit can still move its watches to a new connection."""
        size = self._watches.growth(client, path, kind)
        if size and self._watches.size + size > self._bound:
            try:
                self.check(client, path, kind)
            except ClientRefusal:
                raise AtLimit from None

    def _make_room(self, client: ClientConnection, size: int) -> None:
        while self._watches.size + size > self._bound:
            largest = self._rank()
            self._refuse_if_largest(client, size)
            assert largest is not None
            largest.refuse("watch.limit", key=KEY, limit=self._bound)
            self._rank_at = 0.0

    def _refuse_if_largest(self, client: ClientConnection, size: int) -> None:
        own = self._watches.size_of(client) + size
        of_address, of_neighbor = self._by_address.get(client.address[0], (0, 0))
        is_large_address = is_among_largest(max(of_address, own), self._largest)
        if is_large_address and is_among_largest(own, of_neighbor):
            self._watches.refuse(client, KEY, self._bound)

    def _rank(self) -> ClientConnection | None:
        """Add up the watches by address. Return the largest connection of the largest address."""
        sizes = self._watches.sizes()
        by_address: dict[str, tuple[int, int]] = {}
        for client, size in sizes:
            total, most = by_address.get(client.address[0], (0, 0))
            by_address[client.address[0]] = (total + size, max(most, size))
        largest: ClientConnection | None = None
        self._largest = 0
        for client, size in sizes:
            total, most = by_address[client.address[0]]
            if total > self._largest and size == most:
                largest, self._largest = client, total
        self._by_address = by_address
        self._rank_at = time.monotonic() + RANK_EVERY_MS / 1000
        return largest

    def _log_refusal(self, client: ClientConnection, key: str, limit: int) -> None:
        self._log.warning(
            "request.refused",
            op="watch",
            client=client.host_port,
            session=hexadecimal(client.session),
            key=key,
            limit=limit,
        )
