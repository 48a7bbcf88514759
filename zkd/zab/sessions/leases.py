"""Leases: how long a member may keep the connection of a session that can own locks.

    until = min(heard + 9/10 timeout, confirmed + 2/3 timeout)

`heard` is the last sign of life of the client that the leader is known to have received: that
leader does not expire the session before `heard + timeout`. `confirmed` is a time after which a
quorum still followed the leader: a later leader gives each session its full timeout, so it expires
none before `confirmed + timeout`. A confirmation vouches for the time at which it was asked for,
however late it arrives. It does not renew a lease whose session may have expired meanwhile.

The member may freeze before it closes the connection. The client then notices only by its own
timer, 2/3 of the timeout after the last reply. So the owner of a lock gets replies until

    min(heard, confirmed) + 1/3 timeout, or in a role confirmed + 1/6 timeout if that is later

A client that returns with a session waits for a confirmation first: a leader that has been replaced
would give it any session that it once knew.

Keys are the driver's numbers of connections. Times are milliseconds of a clock that never goes
back, given by the caller. The driver's duties: docs/development/zab.md.
"""

from __future__ import annotations

from collections import deque
from heapq import heappop, heappush
from typing import Final

SILENT_SHARE = 9 / 10
"""The fraction of the session timeout for which a silent client is served. It is below 1 to allow
for clock drift and network delay."""
UNCONFIRMED_SHARE = 2 / 3
"""The fraction of the session timeout for which a client is served without proof that the leader
has a quorum. Clients give up a silent server after the same time."""
REPLY_SHARE = 1 / 3
"""The fraction of the session timeout for which a lock's owner gets replies without proof that the
leader has a quorum. Its sum with UNCONFIRMED_SHARE must not exceed 1."""
PING_LATE_MS: Final = 50
"""The delay in ms by which an idle client's ping may be late and still be answered at once."""
GRACE_MS: Final = 250
"""The delay in ms between a session's timeout and its expiry, for late pings and client timers."""
PATIENCE_SHARE = 1 / 6
"""A lease's renewal is overdue after this fraction of the session timeout: the interval between
renewals, plus a tenth of the timeout for the round trip."""
ASKS: Final = 16
"""How many times per shortest session timeout the leader is asked to renew the leases."""
NEVER: Final = 1 << 61


class Lease:
    """The timeouts and last activity of one connection, from which its lease's end is computed."""

    __slots__ = ("began_ms", "heard_ms", "shortest_ms", "timeout_ms")

    def __init__(self, timeout_ms: int, shortest_ms: int, began_ms: int) -> None:
        self.timeout_ms = timeout_ms
        self.shortest_ms = shortest_ms
        self.began_ms = began_ms
        self.heard_ms = began_ms

    def silent_ms(self) -> int:
        """The time at which the present leader is about to expire the session."""
        return self.heard_ms + int(self.timeout_ms * SILENT_SHARE)


class Leases:
    """Tracks how long a front-end may serve each connection before its session may have expired."""

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self._due: list[tuple[int, int]] = []
        """A heap of (earliest possible end of the lease, connection)."""
        self._waiting: dict[int, tuple[int, int]] = {}
        """By reconnecting client: its session timeout, and the last renewal request before it."""
        self._timeouts: dict[int, int] = {}
        """The number of leases and reconnecting clients for each session timeout."""
        self._shortest_ms = 0
        self._heard: dict[int, int] = {}
        self._reported: deque[tuple[int, dict[int, int]]] = deque()
        """The session activity that the leader has not confirmed, by the time of its report."""
        self._asked_ms = -1
        self._confirmed_ms = -1
        self._expected = False
        """The leader has not yet answered the last request to renew the leases."""
        self._role_ms = -1
        """When this server began to serve in its present role."""
        self._lost = False
        """This server has lost its role, and no leader has renewed the leases since."""

    def __contains__(self, key: int) -> bool:
        return key in self._leases

    # ---- connections

    def wait(self, key: int, timeout_ms: int) -> None:
        """Make a reconnecting client wait until the leader shows that it still has a quorum."""
        self._waiting[key] = (timeout_ms, self._asked_ms)
        self._count(timeout_ms, 1)

    def begin(self, key: int, timeout_ms: int, asked_ms: int, created_with_ms: int = 0) -> None:
        """Begin the lease of connection `key`. `asked_ms`: when its session was requested from the
        leader. `created_with_ms`: the session's original timeout, which a new leader would use."""
        self.end(key)
        shortest_ms = min(timeout_ms, created_with_ms or timeout_ms)
        self._leases[key] = Lease(timeout_ms, shortest_ms, asked_ms)
        self._count(shortest_ms, 1)
        heappush(self._due, (self.until(key), key))

    def end(self, key: int) -> None:
        """Forget connection `key`, whether it has a lease or waits for one."""
        if key in self._leases:
            self._count(self._leases.pop(key).shortest_ms, -1)
        elif key in self._waiting:
            self._count(self._waiting.pop(key)[0], -1)

    def _count(self, timeout_ms: int, more: int) -> None:
        timeouts = self._timeouts
        count = timeouts[timeout_ms] = timeouts.get(timeout_ms, 0) + more
        if not count:
            del timeouts[timeout_ms]
            self._expected = self._expected and bool(timeouts)
            if timeout_ms == self._shortest_ms:
                self._shortest_ms = min(timeouts) if timeouts else 0
        elif len(timeouts) == 1 or timeout_ms < self._shortest_ms:
            self._shortest_ms = timeout_ms

    # ---- renewal

    def heard(self, key: int, heard_ms: int) -> None:
        """Record a client's activity. The caller must report it to the leader before `ask`."""
        if key in self._leases:
            self._heard[key] = heard_ms

    @property
    def ask_ms(self) -> int:
        """When the leader must next be asked to renew the leases."""
        if not self._timeouts:
            return NEVER
        if self._asked_ms == self._role_ms or (self._waiting and not self._expected):
            return self._asked_ms + 1
        return self._asked_ms + max(1, self._shortest_ms // ASKS)

    def role_ended(self) -> None:
        """Record that the member has lost its role, so that no leader hears of its clients."""
        self._lost = True

    def role_began(self, now_ms: int) -> None:
        """Record that this server serves in a new role. Answers to earlier renewal requests no
        longer count, since no leader may have received them. A new request is due at once."""
        self._asked_ms = self._role_ms = max(now_ms, self._asked_ms)
        self._expected = False

    def ask(self, now_ms: int) -> None:
        """Record that the caller asks the leader to renew the leases, no earlier than `ask_ms`."""
        self._asked_ms, self._expected = now_ms, True
        if self._heard:
            self._reported.append((now_ms, self._heard))
            self._heard = {}

    def confirmed(self, asked_ms: int, late_ms: int, now_ms: int) -> list[int]:
        """Renew the leases, because the leader has answered `ask(asked_ms)`. The answer omits the
        activity of the last `late_ms` before that request. Returns the keys of the reconnecting
        clients that may now revalidate their sessions."""
        if asked_ms <= self._role_ms:
            return []
        self._confirmed_ms, self._lost = max(self._confirmed_ms, asked_ms), False
        self._expected = self._expected and asked_ms < self._asked_ms
        leases, reported = self._leases, self._reported
        while reported and reported[0][0] <= asked_ms - late_ms:
            for key, heard_ms in reported.popleft()[1].items():
                lease = leases.get(key)
                if lease is not None and now_ms < lease.silent_ms():
                    lease.heard_ms = max(lease.heard_ms, heard_ms)
        admitted = [key for key, (_, before_ms) in self._waiting.items() if before_ms < asked_ms]
        for key in admitted:
            self.end(key)
        return admitted

    # ---- replies

    def replies_until(self, key: int) -> int:
        """The time until which `key` may get replies if its session may hold a lock. A later reply
        could make the client rely on the lock after the leader has expired the session."""
        lease = self._leases[key]
        confirmed_ms, timeout_ms = max(self._confirmed_ms, lease.began_ms), lease.shortest_ms
        safe_ms = min(lease.heard_ms, confirmed_ms) + int(timeout_ms * REPLY_SHARE) + PING_LATE_MS
        if self._lost:
            return safe_ms
        return max(safe_ms, confirmed_ms + int(timeout_ms * PATIENCE_SHARE))

    @property
    def replies_due_ms(self) -> int:
        """The earliest time at which lock owners may get no more replies without a renewal."""
        if not self._leases:
            return NEVER
        return 0 if self._lost else self._confirmed_ms + int(self._shortest_ms * PATIENCE_SHARE)

    # ---- the end

    def until(self, key: int) -> int:
        """The time at which the lease of connection `key` ends. Raises KeyError without a lease."""
        lease = self._leases[key]
        confirmed_ms = max(self._confirmed_ms, lease.began_ms)
        return min(lease.silent_ms(), confirmed_ms + int(lease.shortest_ms * UNCONFIRMED_SHARE))

    @property
    def due_ms(self) -> int:
        """The earliest time at which any lease can end."""
        return self._due[0][0] if self._due else NEVER

    def overdue(self, now_ms: int) -> list[int]:
        """End the leases whose time is over, and return their keys."""
        due = self._due
        over: list[int] = []
        while due and due[0][0] <= now_ms:
            key = heappop(due)[1]
            if key not in self._leases:
                continue
            until_ms = self.until(key)
            if until_ms > now_ms:
                heappush(due, (until_ms, key))
            else:
                self.end(key)
                over.append(key)
        return over
