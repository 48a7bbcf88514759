"""Admission of connections: free descriptors, per-address and total limits, and the throttle."""

from __future__ import annotations

import random
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

from zkd.server.frontend.flow.limits import ConnectionCounter, ConnectionThrottle, SessionKind
from zkd.server.frontend.flow.rate_limits import RateLimits

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.metrics.descriptors import Reserve

SECURE = "tls "
"""Before the address of clients that are counted apart."""


def _now_ms() -> int:
    return int(time.monotonic() * 1000)


class Admission:
    """The limits of one front-end that are decided before a session is there."""

    def __init__(
        self, config: Config, counter: ConnectionCounter, rates: RateLimits, reserve: Reserve
    ) -> None:
        self.counter = counter
        self.secure_counter = ConnectionCounter(config)
        """Clients of the port for TLS are counted apart, as Apache ZooKeeper does."""
        self.throttle = ConnectionThrottle(config, _now_ms(), random.random, share=config.frontends)
        self._rates = rates
        self._reserve = reserve
        self._others: dict[str, Mapping[str, int]] = {}
        """The counts of the other front-ends, by their names."""
        self._announced: dict[str, int] = {}
        """The counts that the others know of this one."""
        self.is_memory_full = False
        """Whether new sessions are refused for lack of memory (memory_guard.py)."""

    def configure(self, config: Config) -> None:
        """Take new settings."""
        self.counter.configure(config)
        self.secure_counter.configure(config)
        self.throttle.configure(config, share=config.frontends)

    def connect(self, address: str, descriptor: int, *, secure: bool = False) -> str:
        """Count a new connection; a reason if it is not taken (then it is not counted). `secure`:
        by the port for TLS."""
        return (
            self._reserve.refusal(descriptor)
            or self._rates.refusal(address)
            or (self.secure_counter if secure else self.counter).admit(address)
        )

    def gone(self, address: str, *, secure: bool = False) -> None:
        """A counted connection has ended."""
        (self.secure_counter if secure else self.counter).remove(address)

    def admits(self, session: int) -> bool:
        """May a connect request for this session (0: a new one) go on?"""
        kind = SessionKind.RENEW if session else SessionKind.GLOBAL
        return self.throttle.admits(kind, _now_ms())

    def own(self) -> dict[str, int]:
        """This front-end's counts by address, as they are sent to the others."""
        secure = {SECURE + address: count for address, count in self.secure_counter.own().items()}
        return {**self.counter.own(), **secure}

    def news(self) -> dict[str, int] | None:
        """This front-end's counts if they have changed since the last call."""
        own = self.own()
        if own == self._announced:
            return None
        self._announced = own
        return own

    def others(self, name: str, counts: Mapping[str, int]) -> None:
        """Another front-end's counts."""
        self._others[name] = counts
        plain: dict[str, int] = {}
        secure: dict[str, int] = {}
        for one in self._others.values():
            for key, count in one.items():
                total = secure if key.startswith(SECURE) else plain
                address = key.removeprefix(SECURE)
                total[address] = total.get(address, 0) + count
        self.counter.set_others(plain)
        self.secure_counter.set_others(secure)
