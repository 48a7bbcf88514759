"""Per-address rate limits for connections and requests.

Each address has a bucket of tokens, filled at its rate up to what `address.rate.burst` saves up. A
connection beyond it is refused; requests beyond it wait, with whatever their client sends behind
them, until there are tokens again: nothing is lost, and nobody else waits. The networks of
`address.rate.exempt` have no limit. An IPv6 address stands for its /64, which one client can use
up by itself.

A connection that is limited has a `LimitedProtocol` between its transport and itself, put there
when it is made; others never come through here. Front-ends divide a rate by where the address's
connections are; new connections by their number.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from ipaddress import ip_address, ip_network
from time import monotonic
from typing import TYPE_CHECKING, Final

from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.limits import ConnectionCounter

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.config.kinds import Network

PAUSE_MIN_S: Final = 0.02
PAUSE_MAX_S: Final = 0.5
"""The pause before requests that wait are looked at again; their client is heard of that often."""
INCOMPLETE: Final = -1
HELD_BYTES_MAX: Final = 1 << 20
"""A client whose waiting requests take more bytes is not read from."""
SWEEP_EVERY_S: Final = 10.0


@lru_cache(maxsize=4096)
def group(address: str, exempt: tuple[Network, ...]) -> str:
    """Whose bucket an address draws from; "" if it has no limit."""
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
        """Tokens a second; 0: no limit."""
        self._burst = 1.0
        self._buckets: dict[str, tuple[float, float]] = {}
        """Tokens, and when they were counted."""
        self._sweep_at = 0.0

    def configure(self, rate: float, burst_s: float) -> None:
        self.rate = rate
        self._burst = max(rate * burst_s, 1.0)

    def take(self, whose: str, wanted: int, now_s: float, share: float = 1.0) -> int:
        """How many of `wanted` may pass now. `share`: of the rate, for this front-end."""
        if not self.rate:  # it was taken away while the server ran
            return wanted
        if now_s >= self._sweep_at:
            self._sweep(now_s)
        tokens, since = self._buckets.get(whose, (self._burst, now_s))
        tokens = min(self._burst, tokens + (now_s - since) * self.rate * share)
        passing = min(wanted, int(tokens))
        self._buckets[whose] = (tokens - passing, now_s)
        return passing

    def _sweep(self, now_s: float) -> None:
        """Forget the buckets that are full again."""
        self._sweep_at = now_s + SWEEP_EVERY_S
        burst, rate = self._burst, self.rate
        self._buckets = {
            whose: (tokens, since)
            for whose, (tokens, since) in self._buckets.items()
            if tokens + (now_s - since) * rate < burst
        }


class RateLimits:
    """The buckets of one front-end."""

    def __init__(
        self,
        config: Config,
        counter: ConnectionCounter,
        loop: asyncio.AbstractEventLoop,
        touched: set[Client],
    ) -> None:
        """`counter`: of the connections of each address. `touched`: clients whose requests wait are
        put there, as somebody who has been heard of."""
        self.connections = Buckets()
        self.requests = Buckets()
        self.loop = loop
        self.touched = touched
        self._counter = counter
        self._exempt: tuple[Network, ...] = ()
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Take (new) settings; connections that there are stay as they are."""
        burst_s = config.address_rate_burst / 1000
        self.connections.configure(config.address_connections_rate / config.frontends, burst_s)
        self.requests.configure(config.address_requests_rate, burst_s)
        self._exempt = config.address_rate_exempt

    def refusal(self, address: str) -> str:
        """Why one more connection of an address is too early; "" if it is not."""
        if not self.connections.rate:
            return ""
        whose = group(address, self._exempt)
        if not whose or self.connections.take(whose, 1, monotonic()):
            return ""
        return f"Too many new connections from /{address} (address.connections.rate)"

    def limit(self, client: Client) -> None:
        """A connection was made: limit its requests, if its address has a limit."""
        whose = group(client.address[0], self._exempt) if self.requests.rate else ""
        if whose:
            client.transport.set_protocol(LimitedProtocol(client, self, whose))

    def passing(self, client: Client, whose: str, wanted: int) -> int:
        """How many of the next requests of a connection may pass."""
        address = client.address[0]
        share = self._counter.own().get(address, 1) / max(self._counter.count(address), 1)
        return self.requests.take(whose, wanted, monotonic(), share)


class LimitedProtocol(asyncio.Protocol):
    """Stands before a connection and hands on as many requests as may pass."""

    def __init__(self, client: Client, limits: RateLimits, whose: str) -> None:
        """`whose`: the key of its bucket."""
        self._client = client
        self._limits = limits
        self._whose = whose
        self._held = b""
        """What waits: whole frames, and the beginning of one."""
        self._missing = 0
        """Bytes of a frame whose beginning was handed on."""
        self._timer: asyncio.TimerHandle | None = None
        self._reading_paused = False

    def data_received(self, data: bytes) -> None:
        self._held += data
        if self._timer is None:
            self._hand_on()
        elif len(self._held) > HELD_BYTES_MAX:
            self._reading_paused = True
            self._client.transport.pause_reading()

    def _hand_on(self) -> None:
        """Hand on what may pass; look again soon if something is left."""
        client, data = self._client, self._held
        self._timer = None
        ends, rest = _frames(data, self._missing)
        passing = self._limits.passing(client, self._whose, len(ends)) if ends else 0
        if passing == len(ends) and rest != INCOMPLETE:
            end, self._missing = len(data), rest
        else:
            end = ends[passing - 1] if passing else 0
            self._missing = 0 if passing else self._missing
        self._held = data[end:]
        if end:
            client.data_received(data[:end])
        if passing < len(ends):
            client.heard = monotonic()
            self._limits.touched.add(client)
            pause_s = min(max(1 / self._limits.requests.rate, PAUSE_MIN_S), PAUSE_MAX_S)
            self._timer = self._limits.loop.call_later(pause_s, self._hand_on)
        elif self._reading_paused:
            self._reading_paused = False
            client.transport.resume_reading()

    def eof_received(self) -> bool | None:
        return self._client.eof_received()

    def pause_writing(self) -> None:
        self._client.pause_writing()

    def resume_writing(self) -> None:
        self._client.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._client.connection_lost(exc)


def _frames(data: bytes, missing: int) -> tuple[list[int], int]:
    """Where in `data` frames end, and what is missing of the last one. `missing`: of the one that
    `data` begins within.

    INCOMPLETE: not even the length of the last one is there. What has no good length (a four-letter
    word, for one) never ends: the connection will close.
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
