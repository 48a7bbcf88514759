"""Token buckets, and a front-end's share of a tenant's rate. No I/O, no clock."""

from __future__ import annotations

from typing import Final

from zkd.tree.tenants import Tenant

BURST_S: Final = 1.0
"""The burst that an idle tenant may send at once, in seconds of its request rate."""

Report = tuple[float, bool, int]
"""A tenant's use of one front-end: requests per second, whether any was delayed, and watches."""


def share(limit: int, others: list[Report]) -> float:
    """Return this front-end's share of a tenant's `limit` of requests per second. `others` is the
    tenant's usage at the other front-ends. Front-ends that had to delay requests divide equally
    what the remaining ones leave unused. No active front-end gets less than an equal share."""
    left = float(limit)
    busy = waiting = 1
    for per_second, waited, _ in others:
        if waited:
            waiting += 1
        else:
            left -= per_second
        if waited or per_second:
            busy += 1
    return max(left / waiting, limit / busy)


class TokenBucket:
    """Tokens that accrue at a rate, up to a capacity. The caller subtracts those that it uses."""

    def __init__(self, tokens: float, now: float) -> None:
        self.tokens = tokens
        self._filled_at = now

    def tokens_at(self, now: float, rate: float) -> float:
        """Return the tokens at time `now` if the bucket fills at `rate`, ignoring its capacity."""
        return self.tokens + (now - self._filled_at) * rate

    def fill(self, now: float, rate: float, capacity: float) -> None:
        """Add `rate` tokens for each second since the last call."""
        self.tokens = min(self.tokens_at(now, rate), capacity)
        self._filled_at = now


class TenantMeter:
    """One tenant's token bucket and counters at one front-end. Times are monotonic seconds."""

    def __init__(self, tenant: Tenant, now: float) -> None:
        self.tenant = tenant
        self.rate = float(tenant.requests)
        """This front-end's share of the tenant's requests per second; 0 means no limit."""
        self.bucket = TokenBucket(self.rate * BURST_S, now)
        """The tenant's token bucket. A multi with many operations can take it below 0."""
        self.requests = 0
        self.per_second = 0.0
        self.waits = 0
        self.waited = False
        """Whether the rate limit has delayed a request since the last call of `report`."""
        self.watches = 0
        self.watches_elsewhere = 0
        self.watches_refused = 0
        self._reported = self._second = (now, 0)
        """(time, `requests`) at the last `report`, and at the last update of `per_second`."""

    def take_reports(self, others: list[Report]) -> None:
        """Recompute this front-end's share of the tenant's request rate, and the tenant's watch
        count elsewhere, from the usage that the other front-ends report."""
        self.rate = share(self.tenant.requests, others) if self.tenant.requests else 0.0
        self.watches_elsewhere = sum([watches for _, _, watches in others])

    def has_token(self, now: float) -> bool:
        """Return whether one more request may pass now."""
        if not self.rate:
            return True
        self.bucket.fill(now, self.rate, max(self.rate * BURST_S, 1.0))
        return self.bucket.tokens >= 1.0

    def take(self, count: int) -> None:
        """Count requests that pass, and take their tokens."""
        self.requests += count
        if self.rate:
            self.bucket.tokens -= count

    def pause_s(self) -> float:
        """Return the seconds until the tenant may send again, as of the last `has_token` call."""
        return max(1.0 - self.bucket.tokens, 0.0) / self.rate if self.rate else 0.0

    def report(self, now: float) -> Report:
        """Return the tenant's usage of this front-end since the last call."""
        since, before = self._reported
        self._reported = (now, self.requests)
        if now - self._second[0] >= 1.0:
            self.per_second = (self.requests - self._second[1]) / (now - self._second[0])
            self._second = self._reported
        waited, self.waited = self.waited, False
        return (self.requests - before) / max(now - since, 0.001), waited, self.watches
