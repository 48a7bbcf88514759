"""One front-end's counters for a tenant, and its share of the tenant's rate. No I/O, no clock."""

from __future__ import annotations

from typing import Final

from zkd.tree.tenants import Tenant

BURST_S: Final = 1.0
"""A tenant that was quiet may send the requests of so much time at once."""

Report = tuple[float, bool, int]
"""What a front-end reports of a tenant: requests a second, whether some waited, watches."""


def share(limit: int, others: list[Report]) -> float:
    """The requests a second that one front-end may pass, given the reports of the others.

    Those whose clients wait divide equally what the rest leave. No front-end gets less than an
    equal share among all that have requests."""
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


class TenantMeter:
    """A token bucket and counters. Times are seconds of the monotonic clock."""

    def __init__(self, tenant: Tenant, now: float) -> None:
        self.tenant = tenant
        self.rate = float(tenant.requests)
        """Tokens a second at this front-end; 0: no limit."""
        self.tokens = self.rate * BURST_S
        """Below 0 after a multi with more operations than there were tokens."""
        self.requests = 0
        self.per_second = 0.0
        self.waits = 0
        self.waited = False
        """A request has waited since the last report."""
        self.watches = 0
        self.watches_elsewhere = 0
        self.watches_refused = 0
        self._filled_at = now
        self._reported = self._second = (now, 0)
        """When `requests` was read for the last report, and for `per_second`; its value then."""

    def take_reports(self, others: list[Report]) -> None:
        """Take what the other front-ends have reported last."""
        self.rate = share(self.tenant.requests, others) if self.tenant.requests else 0.0
        self.watches_elsewhere = sum([report[2] for report in others])

    def has_token(self, now: float) -> bool:
        """Whether one more request may pass now."""
        if not self.rate:
            return True
        filled = self.tokens + (now - self._filled_at) * self.rate
        self.tokens = min(filled, max(self.rate * BURST_S, 1.0))
        self._filled_at = now
        return self.tokens >= 1.0

    def take(self, count: int) -> None:
        """This many requests pass."""
        self.requests += count
        if self.rate:
            self.tokens -= count

    def pause_s(self) -> float:
        """How long after the last `has_token` the next token is there."""
        return max(1.0 - self.tokens, 0.0) / self.rate if self.rate else 0.0

    def report(self, now: float) -> Report:
        """What has happened since the last report."""
        since, before = self._reported
        self._reported = (now, self.requests)
        if now - self._second[0] >= 1.0:
            self.per_second = (self.requests - self._second[1]) / (now - self._second[0])
            self._second = self._reported
        waited, self.waited = self.waited, False
        return (self.requests - before) / max(now - since, 0.001), waited, self.watches
