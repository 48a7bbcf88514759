"""Holds a connection while the disk delivers the znodes that its next reads need.

The requests stay unparsed in the connection's buffer, so they keep their order, and see the tree as
it is when they are handled. Linux does not announce a page's arrival, so the fetches are polled.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from zkd.base.jute.codec import int_at
from zkd.base.jute.names import LISTINGS
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.connections.frames import NO_LIMIT, frame_end
from zkd.server.frontend.reading.reads import lookups
from zkd.server.frontend.replica.cache import may_be_prepared
from zkd.server.frontend.replica.replica import Replica
from zkd.storage.treefile.descent import Descent
from zkd.storage.treefile.prefetch import FETCHES_MAX

monotonic: Final = time.monotonic
AHEAD: Final = 32
"""The number of a connection's requests whose znodes are fetched together."""
TURN_S: Final = 0.0005
TURN_MAX_S: Final = 0.01
"""The limits of the time for fetches and their requests before other clients are served. Within
them, it is half of the time since the last poll, so that busy clients do not crowd misses out."""
POLL_S: Final = 0.001
"""The pause between polls, which is the shortest that the event loop's timers have."""
EAGER_S: Final = 0.0004
"""Polls do not pause for this long after any progress, because a local disk is that fast."""
PATIENCE_S: Final = 1.0
"""The wait after which requests are handled anyway. A page that cannot be read never arrives."""


class HeldClient:
    """A connection, and the fetches that it waits for."""

    def __init__(self, client: ClientConnection, fetches: list[Descent], until: float) -> None:
        self.client = client
        self.fetches = fetches
        self.until = until


class Misses:
    """Prefetches for the reads of all connections."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        replica: Replica,
        resume: Callable[[ClientConnection], None],
    ) -> None:
        self._loop = loop
        self._replica = replica
        self._prefetcher = replica.prefetcher
        self._resume = resume
        self._held: deque[HeldClient] = deque()
        self._fetches = 0
        """The number of fetches in progress."""
        self._queued: deque[ClientConnection] = deque()
        """The connections that wait until there are fewer than FETCHES_MAX."""
        self._is_dequeuing = False
        """Whether the oldest of them is being resumed. No other connection may overtake them."""
        self._unpolled = 0
        """The number of held connections that the present round of polls has not reached."""
        self._eager_until = 0.0
        self._polled_at = 0.0
        self._is_polling = False

    def examine(self, client: ClientConnection, data: bytes, start: int) -> int:
        """Prefetch for the requests from `start` on, and hold the connection if they must wait.
        Return the number of requests that need no further examination."""
        replica, prefetcher = self._replica, self._prefetcher
        fetches: list[Descent] = []
        count = 0
        while count < AHEAD and len(fetches) < AHEAD:
            end = frame_end(data, start, NO_LIMIT)
            if end < 0 or end > len(data):
                break
            frame = data[start + 8 : end]
            start = end
            count += 1
            if may_be_prepared(int_at(frame, 0)) and frame in replica.cache.young:
                continue
            for op, path in lookups(frame, FETCHES_MAX):
                lists = op in LISTINGS
                if replica.view.is_in_memory(path, lists):
                    continue
                if self._fetches >= FETCHES_MAX or (self._queued and not self._is_dequeuing):
                    client.hold()
                    self._queued.append(client)
                    return 0
                fetch = prefetcher.begin(path, lists)
                if fetch is not None:
                    fetches.append(fetch)
        prefetcher.credit -= count
        if fetches:
            self._hold(client, fetches)
        return count

    def _hold(self, client: ClientConnection, fetches: list[Descent]) -> None:
        now = monotonic()
        client.hold()
        self._held.append(HeldClient(client, fetches, now + PATIENCE_S))
        self._fetches += len(fetches)
        if not self._is_polling:
            self._is_polling = True
            self._polled_at = now
            self._eager_until = now + EAGER_S
            self._loop.call_soon(self._poll)

    def _poll(self) -> None:
        """Advance fetches for one turn, and resume the connections that have none left."""
        now = monotonic()
        until = now + min(max(TURN_S, (now - self._polled_at) / 2), TURN_MAX_S)
        self._unpolled = self._unpolled or len(self._held)
        while now < until:
            if self._queued and self._fetches < FETCHES_MAX:
                self._is_dequeuing = True
                self._resume(self._queued.popleft())
                self._is_dequeuing = False
            elif self._unpolled:
                self._unpolled -= 1
                self._advance(self._held.popleft(), now)
            else:
                break
            now = monotonic()
        self._polled_at = now
        if not self._held and not self._queued:
            self._is_polling = False
        elif now >= until or now < self._eager_until:
            self._loop.call_soon(self._poll)
        else:
            self._loop.call_later(POLL_S, self._poll)

    def _advance(self, held: HeldClient, now: float) -> None:
        left: list[Descent] = []
        if now < held.until:
            for fetch in held.fetches:
                steps = fetch.steps
                if not self._prefetcher.advance(fetch):
                    left.append(fetch)
                if fetch.steps != steps:
                    self._eager_until = now + EAGER_S
        self._fetches -= len(held.fetches) - len(left)
        if left:
            held.fetches = left
            self._held.append(held)
        else:
            self._resume(held.client)
