"""Refuses connections and sessions beyond a limit, or when file descriptors or memory run out."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkd.base import budget
from zkd.base.system.cgroup import Memory
from zkd.base.system.heap import return_free_memory
from zkd.config import Config
from zkd.config.memory import ENOUGH, FULL, LOW
from zkd.server.frontend.connections.client import ClientConnection, Clients, format_address
from zkd.server.frontend.flow.limits import (
    PLAIN_BYTES,
    TLS_BYTES,
    ConnectionCounter,
    ConnectionRoom,
    ConnectionThrottle,
    SessionKind,
)
from zkd.server.frontend.flow.rate_limits import RateLimits
from zkd.server.frontend.replica.replica import Replica
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.descriptors import Reserve

UNLIMITED_EVERY_S: Final = 5.0
"""The interval at which a cgroup without a memory limit is checked for having received one."""
EMPTY_EVERY_S: Final = 10.0
"""The minimum time between two clearings of the replica's cache when memory is short."""
SECURE: Final = "tls "
"""The prefix that marks secure-port addresses in the connection counts that front-ends exchange."""
NO_ROOM: Final = "Too many connections for memory.budget, and this address has the most"


def _now_ms() -> int:
    return int(time.monotonic() * 1000)


class Admission:
    """Decides whether a front-end accepts a new connection, and a ConnectRequest."""

    def __init__(
        self, config: Config, loop: asyncio.AbstractEventLoop, clients: Clients, log: Log
    ) -> None:
        self.counter = ConnectionCounter(config)
        self.secure_counter = ConnectionCounter(config)
        """Counts the connections to the secure port separately, as Apache ZooKeeper does."""
        self.throttle = ConnectionThrottle(config, _now_ms(), random.random, share=config.frontends)
        self.rates = RateLimits(config, self.counter, loop, clients)
        self.room = ConnectionRoom()
        self._log = log
        self._reserve = Reserve(log)
        self._others: dict[str, Mapping[str, int]] = {}
        """The connections per address of each other front-end, by its name."""
        self._announced: dict[str, int] = {}
        """This front-end's connections per address, as last sent to the other front-ends."""
        self.is_memory_full = False
        """Whether new sessions are refused for lack of memory. `MemoryGuard` sets it."""
        clients.on_close(self.remove)

    def configure(self, config: Config) -> None:
        self.counter.configure(config)
        self.secure_counter.configure(config)
        self.rates.configure(config)
        share = budget.CONNECTIONS.of(config.memory_budget) // config.frontends
        self.room.bound = share if config.max_cnxns is None else 0
        self.throttle.configure(config, share=config.frontends)

    def connect(
        self, address: str, transport: Any, *, secure: bool = False, tls: bool = False
    ) -> str:
        """Count a new connection and return "", or return the reason for refusing it. `secure`: it
        came to the secure port. `tls`: it may use TLS."""
        counter = self.secure_counter if secure else self.counter
        descriptor = transport.get_extra_info("socket").fileno()
        return (
            self._reserve.refusal(descriptor)
            or self.rates.refusal(address)
            or counter.refusal(address)  # before another connection is closed for this one
            or self._take_room(address, transport, TLS_BYTES if tls else PLAIN_BYTES)
            or counter.admit(address)
        )

    def _take_room(self, address: str, transport: Any, size: int) -> str:
        """Count a new connection's memory and return "", or return the reason for refusing it."""
        displaced = self.room.make_room(address, size, _now_ms())
        if displaced is None:
            return NO_ROOM
        for other in displaced:
            peer = other.get_extra_info("peername") or ("", 0)
            client = format_address((peer[0], peer[1]))
            self._log.warning("client.refused", reason=NO_ROOM, client=client)
            other.abort()
        self.room.add(address, transport, size)
        return ""

    def disconnect(self, address: str, transport: Any, *, secure: bool = False) -> None:
        """Stop counting a connection that `connect` has accepted."""
        (self.secure_counter if secure else self.counter).remove(address)
        self.room.remove(address, transport)

    def remove(self, client: ClientConnection) -> None:
        if client.admitted:
            self.disconnect(client.address[0], client.transport, secure=client.secure)

    def admits_session(self, session: int) -> bool:
        """Return whether the connection throttle admits a ConnectRequest; `session` is 0 if new."""
        kind = SessionKind.RENEW if session else SessionKind.GLOBAL
        return self.throttle.admits(kind, _now_ms())

    def own_counts(self) -> dict[str, int]:
        """Return this front-end's connections per address, for the other front-ends."""
        secure = {SECURE + address: count for address, count in self.secure_counter.own().items()}
        return {**self.counter.own(), **secure}

    def changed_counts(self) -> dict[str, int] | None:
        """Return this front-end's connections per address, or None if they have not changed."""
        own = self.own_counts()
        if own == self._announced:
            return None
        self._announced = own
        return own

    def set_counts_of(self, name: str, counts: Mapping[str, int]) -> None:
        """Store the connections per address that the front-end `name` has reported."""
        self._others[name] = counts
        plain: dict[str, int] = {}
        secure: dict[str, int] = {}
        for theirs in self._others.values():
            for key, count in theirs.items():
                total = secure if key.startswith(SECURE) else plain
                address = key.removeprefix(SECURE)
                total[address] = total.get(address, 0) + count
        self.counter.set_others(plain)
        self.secure_counter.set_others(secure)


class MemoryGuard:
    """Keeps a front-end within the memory limit of its cgroup.

    The cache grows only into free memory. Near the limit the cache is emptied, and finally new
    sessions are refused. A client with a session may still connect, so no session ends."""

    def __init__(
        self,
        config: Config,
        log: Log,
        replica: Replica,
        admission: Admission,
        read: Callable[[], Memory | None],
    ) -> None:
        """`read` returns the memory limit and the memory usage of the process's cgroup."""
        self._config = config
        self._log = log
        self._replica = replica
        self._admission = admission
        self._read = read
        self._check_at = self._empty_at = 0.0

    def check(self, now: float) -> None:
        """Resize the cache to the free memory, and decide whether new sessions are refused."""
        replica = self._replica
        if not self._config.memory_shed or now < self._check_at or not replica.started:
            return
        memory = self._read()
        if memory is None:
            self._check_at = now + UNLIMITED_EVERY_S
            self._admission.is_memory_full = False
            replica.view.limit_cache(replica.cache_bytes)
            return
        if memory.share >= LOW and now >= self._empty_at and replica.cache.bytes:
            self._empty_at = now + EMPTY_EVERY_S
            self._log.warning("memory.cache_emptied", bytes=replica.cache.bytes)
            replica.cache.clear()
            replica.view.listings.clear()
            return_free_memory()
            memory = self._read() or memory
        # Half of the room, because the peer's cache and buffers grow at the same time.
        room = max(0, int(memory.limit * ENOUGH) - memory.used) // (2 * self._config.frontends)
        replica.view.limit_cache(replica.cache.bytes + room)
        was_full = self._admission.is_memory_full
        self._admission.is_memory_full = memory.share >= (LOW if was_full else FULL)
