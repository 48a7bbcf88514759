"""Limits on the rates of connections and requests per client address (for IPv6, per /64).

An address may send bursts worth `address.rate.burst` of its rate. Addresses in
`address.rate.exempt` have no limit. A connection beyond the rate is refused. A request beyond the
rate is delayed, with the later requests of its connection; no other client waits.

Front-ends divide an address's request rate in proportion to the connections that each has from the
address, and divide its connection rate equally.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from ipaddress import ip_address, ip_network
from time import monotonic
from typing import Final

from zkd.config import Config
from zkd.config.kinds import Network
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.states import NO_ROOM
from zkd.server.frontend.flow.intake import Intake
from zkd.server.frontend.flow.limits import ConnectionCounter
from zkd.server.frontend.flow.tenant_meter import TokenBucket

PAUSE_MIN_S: Final = 0.02
PAUSE_MAX_S: Final = 0.5
"""The longest pause between checks of delayed requests. Each check keeps the session alive."""
INCOMPLETE: Final = -1
"""Returned by `_frame_ends` if the data end inside the length prefix of a frame."""
SWEEP_EVERY_S: Final = 10.0
"""The interval at which token buckets that have refilled are deleted."""


@lru_cache(maxsize=4096)
def bucket_key(address: str, exempt: tuple[Network, ...]) -> str:
    """Return the key of an address's token bucket (for IPv6, its /64), or "" if it is exempt."""
    try:
        own = ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if any(own in network for network in exempt):
        return ""
    return str(ip_network(f"{own}/64", strict=False)) if own.version == 6 else address


class Buckets:
    """Token buckets by address. An address that has been quiet for a while takes no memory."""

    def __init__(self) -> None:
        self.rate = 0.0
        """The tokens per second; 0 means no limit."""
        self._burst = 1.0
        self._buckets: dict[str, TokenBucket] = {}
        self._sweep_at = 0.0

    def configure(self, rate: float, burst_s: float) -> None:
        self.rate = rate
        self._burst = max(rate * burst_s, 1.0)

    def take(self, key: str, wanted: int, now_s: float, share: float = 1.0) -> int:
        """Take up to `wanted` tokens; return how many. The bucket fills at `share` of `rate`."""
        if not self.rate:  # it was taken away while the server ran
            return wanted
        if now_s >= self._sweep_at:
            self._sweep(now_s)
        bucket = self._buckets.get(key)
        if bucket is None:
            bucket = self._buckets[key] = TokenBucket(self._burst, now_s)
        bucket.fill(now_s, self.rate * share, self._burst)
        passing = min(wanted, int(bucket.tokens))
        bucket.tokens -= passing
        return passing

    def _sweep(self, now_s: float) -> None:
        """Delete the token buckets that have refilled completely."""
        self._sweep_at = now_s + SWEEP_EVERY_S
        self._buckets = {
            key: bucket
            for key, bucket in self._buckets.items()
            if bucket.tokens_at(now_s, self.rate) < self._burst
        }


class RateLimits:
    """One front-end's limits on the connections and requests per second of each address."""

    def __init__(
        self,
        config: Config,
        counter: ConnectionCounter,
        loop: asyncio.AbstractEventLoop,
        clients: Clients,
    ) -> None:
        self.connections = Buckets()
        self.requests = Buckets()
        self.loop = loop
        self.clients = clients
        self._counter = counter
        self._exempt: tuple[Network, ...] = ()
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Apply the rates. A connection that began without a request limit does not get one."""
        burst_s = config.address_rate_burst / 1000
        self.connections.configure(config.address_connections_rate / config.frontends, burst_s)
        self.requests.configure(config.address_requests_rate, burst_s)
        self._exempt = config.address_rate_exempt

    def refusal(self, address: str) -> str:
        """Take a token for a new connection and return "", or return the reason for refusing it."""
        if not self.connections.rate:
            return ""
        key = bucket_key(address, self._exempt)
        if not key or self.connections.take(key, 1, monotonic()):
            return ""
        return f"Too many new connections from /{address} (address.connections.rate)"

    def limit(self, client: ClientConnection, protocol: asyncio.Protocol, intake: Intake) -> None:
        """Wrap a new connection's protocol in a `LimitedProtocol` if its address has a limit."""
        key = bucket_key(client.address[0], self._exempt) if self.requests.rate else ""
        if key:
            client.transport.set_protocol(LimitedProtocol(client, protocol, self, key, intake))

    def passing(self, client: ClientConnection, key: str, wanted: int) -> int:
        """Take tokens for up to `wanted` requests of a connection; return how many may pass."""
        address = client.address[0]
        share = self._counter.own().get(address, 1) / max(self._counter.count(address), 1)
        return self.requests.take(key, wanted, monotonic(), share)


class LimitedProtocol(asyncio.Protocol):
    """Wraps a connection's protocol, and delays the requests beyond its address's rate limit."""

    def __init__(
        self,
        client: ClientConnection,
        protocol: asyncio.Protocol,
        limits: RateLimits,
        key: str,
        intake: Intake,
    ) -> None:
        """Wrap `protocol`. `key` names the token bucket of the client's address."""
        self._client = client
        self.wrapped = protocol
        self._limits = limits
        self._key = key
        self._intake = intake
        self._held = b""
        """The received bytes that wait for tokens: whole frames, and perhaps a partial one."""
        self._missing = 0
        """The number of bytes still to come of a frame whose beginning has been passed on."""
        self._timer: asyncio.TimerHandle | None = None

    def data_received(self, data: bytes) -> None:
        self._held += data
        if self._timer is None:
            self._pass_allowed()
        else:
            self._client.delayed_bytes = len(self._held)
            self._intake.update(self._client)

    def _pass_allowed(self) -> None:
        """Give the wrapped protocol the requests within the rate limit; retry the others later."""
        client, data = self._client, self._held
        self._timer = None
        ends, rest = _frame_ends(data, self._missing)
        passing = self._limits.passing(client, self._key, len(ends)) if ends else 0
        if passing == len(ends) and rest != INCOMPLETE:
            end, self._missing = len(data), rest
        else:
            end = ends[passing - 1] if passing else 0
            self._missing = 0 if passing else self._missing
        self._held = data[end:]
        client.delayed_bytes = len(self._held) if passing < len(ends) else 0
        if end:
            self.wrapped.data_received(data[:end])
        if passing < len(ends):
            self._limits.clients.touch(client, monotonic())
            pause_s = min(max(1 / self._limits.requests.rate, PAUSE_MIN_S), PAUSE_MAX_S)
            self._timer = self._limits.loop.call_later(pause_s, self._pass_allowed)
        if client.delayed_bytes or client.is_paused(NO_ROOM):
            self._intake.update(client)

    def eof_received(self) -> bool | None:
        return self.wrapped.eof_received()

    def pause_writing(self) -> None:
        self.wrapped.pause_writing()

    def resume_writing(self) -> None:
        self.wrapped.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self.wrapped.connection_lost(exc)


def _frame_ends(data: bytes, missing: int) -> tuple[list[int], int]:
    """Return the offsets in `data` at which frames end, and the bytes that the last frame lacks.

    `data` begins with the last `missing` bytes of an earlier frame. Any length is accepted, because
    `data` may be a ConnectRequest, or a four-letter word: a frame that never ends.
    """
    ends = []
    at = missing
    if 0 < missing <= len(data):
        ends.append(missing)
    while at + 4 <= len(data):
        size = int.from_bytes(data[at : at + 4], "big")
        at += 4 + size
        if at <= len(data):
            ends.append(at)
    return ends, at - len(data) if at >= len(data) else INCOMPLETE
