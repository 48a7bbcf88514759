"""Client limits and throttles, without a clock, sockets or randomness of their own.

A class with a counterpart in Apache ZooKeeper has its meaning and its keys. Times are integer
milliseconds of a monotonic clock. Each front-end has its own objects, and a share of the server's
limits. A limit that is switched off costs one comparison."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from zkd.config.sections.limits import LimitSettings

PLAIN_BYTES: Final = 8 << 10
"""The memory of an idle connection: 5 kB in the server's processes, and its socket."""
TLS_BYTES: Final = 48 << 10
"""The memory of an idle connection with OpenSSL's state and buffers."""
RANK_EVERY_MS: Final = 250
"""The age at which a ranking of the clients is made again, because each refusal cannot."""


class SessionKind(IntEnum):
    """The kind of session that a ConnectRequest asks for, which decides its cost in tokens."""

    LOCAL = 0
    RENEW = 1
    GLOBAL = 2


@dataclass(frozen=True, slots=True)
class Weights:
    """The connection throttle's cost of each kind of session, in tokens (BlueThrottle.java)."""

    local: int
    renew: int
    global_: int

    @classmethod
    def of(cls, settings: LimitSettings) -> Weights:
        local = settings.connection_throttle_local_session_weight
        renew = settings.connection_throttle_renew_session_weight
        new = settings.connection_throttle_global_session_weight
        return cls(
            max(local, 1),
            max(renew, local) if renew > 0 else 2,
            max(new, local) if new > 0 else 3,
        )


class ConnectionThrottle:
    """Limits new sessions by a token bucket and, under load, random drops (BlueThrottle.java).

    A bucket size of 0 disables the throttle. connection_throttle_freeze_time=-1 disables the drops.
    `random` returns a number in [0, 1). Invariant: tokens <= max_tokens; 0 <= drop_chance <= 1.
    """

    def __init__(
        self, settings: LimitSettings, now_ms: int, random: Callable[[], float], *, share: int = 1
    ) -> None:
        self._random = random
        self._last_fill = now_ms
        self._last_freeze = now_ms
        self.drop_chance = 0.0
        self.max_tokens = 0
        self.tokens = 0
        self.configure(settings, share=share)

    def configure(self, settings: LimitSettings, *, share: int = 1) -> None:
        """Apply the settings; spent tokens stay spent. `share` is the number of front-ends, each of
        which gets an equal part of the bucket's size and fill rate."""
        self.weighted = settings.connection_throttle_weight_enabled
        self.weights = Weights.of(settings)
        unit = self.weights.global_ if self.weighted else 1
        missing = self.max_tokens - self.tokens
        tokens = settings.connection_throttle_tokens * unit
        self.max_tokens = -(-tokens // share)
        self.tokens = self.max_tokens - missing
        self._fill_count = settings.connection_throttle_fill_count * unit
        self._fill_time = settings.connection_throttle_fill_time * share
        self._freeze_time = settings.connection_throttle_freeze_time
        self._increase = settings.connection_throttle_drop_increase
        self._decrease = settings.connection_throttle_drop_decrease
        self._decrease_point = settings.connection_throttle_decrease_ratio

    @property
    def deficit(self) -> int:
        """The tokens that the bucket lacks: the metric connection_token_deficit."""
        return self.max_tokens - self.tokens

    def need(self, kind: SessionKind) -> int:
        """Return the tokens that a session of this kind costs."""
        if not self.weighted:
            return 1
        return (self.weights.local, self.weights.renew, self.weights.global_)[kind]

    def admits(self, kind: SessionKind, now_ms: int) -> bool:
        """Return whether a ConnectRequest may pass, and if so take its tokens."""
        if not self.max_tokens:
            return True
        self._fill(now_ms)
        if self._freeze_time != -1 and self._drops(now_ms):
            return False
        need = self.need(kind)
        if self.tokens < need:
            return False
        self.tokens -= need
        return True

    def _fill(self, now_ms: int) -> None:
        passed = now_ms - self._last_fill
        if passed > self._fill_time:
            refill = passed * self._fill_count // self._fill_time
            self.tokens = min(self.tokens + refill, self.max_tokens)
            self._last_fill = now_ms

    def _drops(self, now_ms: int) -> bool:
        if now_ms - self._last_freeze > self._freeze_time:
            threshold = int(self.max_tokens * self._decrease_point + 0.5)
            if self.deficit == self.max_tokens and self.drop_chance < 1:
                self.drop_chance = min(self.drop_chance + self._increase, 1.0)
            elif self.deficit <= threshold and self.drop_chance > 0:
                self.drop_chance = max(self.drop_chance - self._decrease, 0.0)
            self._last_freeze = now_ms
        return self._random() < self.drop_chance


class ThrottleVerdict(IntEnum):
    """The throttle's decision on a request. STALL means that the caller must ask again later."""

    PASS = 0
    STALL = 1
    DROP = 2
    REFUSE = 3


class RequestThrottle:
    """Decides whether a request passes, stalls, is dropped or is refused (RequestThrottler.java).

    DROP closes the connection and drops its later requests, which preserves their order. REFUSE
    lets the request continue, to be answered in order with THROTTLEDOP (-127).
    """

    __slots__ = (
        "_by_connection",
        "_by_latency",
        "_drop_stale",
        "max_requests",
        "op_wait_time",
        "stall_time",
    )

    def __init__(self, settings: LimitSettings) -> None:
        self.configure(settings)

    def configure(self, settings: LimitSettings) -> None:
        self.max_requests = settings.request_throttle_max_requests
        self.stall_time = settings.request_throttle_stall_time
        self.op_wait_time = settings.throttled_op_wait_time
        self._drop_stale = settings.request_throttle_drop_stale
        self._by_connection = settings.request_stale_connection_check
        self._by_latency = settings.request_stale_latency_check

    @property
    def on(self) -> bool:
        """Whether the throttle is enabled. If it is not, every request passes."""
        return self.max_requests > 0 or self.op_wait_time > 0

    def stale(
        self, *, closed: bool, closes_session: bool, age_ms: int, session_timeout_ms: int
    ) -> bool:
        """Return whether the client no longer waits for a request; never true of a closeSession."""
        if closes_session:
            return False
        if self._by_connection and closed:
            return True
        return self._by_latency and age_ms > session_timeout_ms

    def verdict(
        self, in_process: int, waited_ms: int, *, stale: bool, throttlable: bool
    ) -> ThrottleVerdict:
        """Return the verdict on a request that has waited `waited_ms`, with `in_process` in flight.
        A request is `throttlable` unless it is a ping, or begins or ends a session."""
        if self.max_requests:
            if stale and self._drop_stale:
                return ThrottleVerdict.DROP
            if in_process >= self.max_requests:
                return ThrottleVerdict.STALL
        if throttlable and 0 < self.op_wait_time < waited_ms:
            return ThrottleVerdict.REFUSE
        return ThrottleVerdict.PASS


class LargeRequestBudget:
    """Limits the bytes of large requests in flight (ZooKeeperServer.java, checkRequestSize...). A
    refused request closes its connection. A threshold of -1 switches the limit off."""

    __slots__ = ("in_flight", "max_bytes", "rejected", "threshold")

    def __init__(self, settings: LimitSettings) -> None:
        self.in_flight = 0
        self.rejected = 0
        self.configure(settings)

    def configure(self, settings: LimitSettings) -> None:
        self.threshold = settings.large_request_threshold
        self.max_bytes = settings.large_request_max_bytes

    def could_admit(self, length: int, others: int = 0) -> bool:
        """Return whether `admit` would accept a request of `length` bytes, without charging it."""
        if self.threshold == -1 or length <= self.threshold:
            return True
        if self.in_flight + others + length <= self.max_bytes:
            return True
        self.rejected += 1
        return False

    def admit(self, length: int, others: int = 0) -> int:
        """Charge a request. Return the bytes to pass to `finish` later, or -1 if it is refused.
        `others` are the bytes of large requests in flight at the other front-ends."""
        if self.threshold == -1 or length <= self.threshold:
            return 0
        if not self.could_admit(length, others):
            return -1
        self.in_flight += length
        return length

    def finish(self, taken: int) -> None:
        """Release the bytes that `admit` charged, once the request is answered or dropped."""
        self.in_flight -= taken


class ConnectionCounter:
    """Counts connections per address and in total, for maxClientCnxns and maxCnxns (0: no limit).

    An address has no port or zone, and is never IPv4-mapped. An address without a connection takes
    no memory. Source: NIOServerCnxnFactory.java (doAccept), ServerCnxnFactory.java (maxCnxns).
    """

    __slots__ = ("_other_total", "_others", "_own", "max_per_address", "max_total", "total")

    def __init__(self, settings: LimitSettings) -> None:
        self._own: dict[str, int] = {}
        self._others: Mapping[str, int] = {}
        self._other_total = 0
        self.total = 0
        self.configure(settings)

    def configure(self, settings: LimitSettings) -> None:
        self.max_per_address = settings.max_client_cnxns
        self.max_total = settings.max_cnxns or 0

    def set_others(self, counts: Mapping[str, int]) -> None:
        """Store the other front-ends' connection counts by address."""
        self._others = counts
        self._other_total = sum(counts.values())

    def refusal(self, address: str) -> str:
        """Return why one more connection from this address is refused, or "" if it is not."""
        if 0 < self.max_total <= self.total + self._other_total:
            return f"Too many connections max allowed is {self.max_total}"
        if 0 < self.max_per_address <= self.count(address):
            return f"Too many connections from /{address} - max is {self.max_per_address}"
        return ""

    def count(self, address: str) -> int:
        """Return the number of connections from an address to all front-ends."""
        return self._own.get(address, 0) + self._others.get(address, 0)

    def admit(self, address: str) -> str:
        """Count a new connection and return "", or return the reason for refusing it."""
        reason = self.refusal(address)
        if not reason:
            self.add(address)
        return reason

    def add(self, address: str) -> None:
        """Count a connection, even if it exceeds a limit."""
        self._own[address] = self._own.get(address, 0) + 1
        self.total += 1

    def remove(self, address: str) -> None:
        """Stop counting a connection that `add` has counted."""
        left = self._own[address] - 1
        if left:
            self._own[address] = left
        else:
            del self._own[address]
        self.total -= 1

    def own(self) -> Mapping[str, int]:
        """Return this front-end's connections per address. The result is not a copy."""
        return self._own


def without_reserve(bound: int) -> int:
    """Return the part of a bound that any client may take. The rest is for those that hold little,
    so that nobody is disconnected for them as a rule."""
    return bound - bound // 8


def is_among_largest(size: int, largest: int) -> bool:
    """Return whether a client counts as one that holds the most. Those within an eighth do, so
    that they do not displace each other in turn."""
    return size >= largest - largest // 8


class ConnectionRoom:
    """Bounds the memory of connections (0: no bound), at the cost of the addresses with the most.

    A connection is any hashable object."""

    def __init__(self) -> None:
        self.bound = 0
        self.size = 0
        self._connections: dict[str, dict[Hashable, int]] = {}
        """The bytes of each address's connections, the oldest first."""
        self._sizes: dict[str, int] = {}
        self._largest = ""
        self._rank_at_ms = 0

    def add(self, address: str, connection: Hashable, size: int) -> None:
        self._connections.setdefault(address, {})[connection] = size
        self._sizes[address] = self._sizes.get(address, 0) + size
        self.size += size

    def remove(self, address: str, connection: Hashable) -> None:
        """Stop counting a connection, if it is counted."""
        own = self._connections.get(address)
        if own is not None and connection in own:
            size = own.pop(connection)
            self.size -= size
            self._sizes[address] -= size
            if not own:
                del self._connections[address], self._sizes[address]

    def make_room(self, address: str, size: int, now_ms: int) -> list[Any] | None:
        """Return None if a new connection is refused. Otherwise return the connections that must be
        closed for it, which are no longer counted. They are the newest of the largest address."""
        displaced: list[Any] = []
        if not self.bound or not self._sizes or self.size + size <= without_reserve(self.bound):
            return displaced
        own = self._sizes.get(address, 0) + size
        if now_ms >= self._rank_at_ms or self._largest not in self._sizes:
            self._rank(now_ms)
        if is_among_largest(own, self._sizes[self._largest]):
            return None
        while self._sizes and self.size + size > self.bound:
            if self._largest not in self._sizes:
                self._rank(now_ms)
            newest = next(reversed(self._connections[self._largest]))
            self.remove(self._largest, newest)
            displaced.append(newest)
        return displaced

    def _rank(self, now_ms: int) -> None:
        self._largest = max(self._sizes, key=self._sizes.__getitem__)
        self._rank_at_ms = now_ms + RANK_EVERY_MS
