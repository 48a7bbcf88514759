"""Keeps a front-end within the memory limit of its cgroup.

Its cache grows only into free memory. Near the limit the cache is emptied, and at last new sessions
are refused. Clients that have a session may still connect, so no session ends because of it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from zkd.base.system.heap import return_free_memory
from zkd.config.memory import ENOUGH, FULL, LOW

if TYPE_CHECKING:
    from zkd.base.system.cgroup import Memory
    from zkd.config import Config
    from zkd.server.frontend.connections.admission import Admission
    from zkd.server.frontend.reading.replica import Replica
    from zkd.telemetry.logs import Log

UNLIMITED_EVERY_S: Final = 5.0
"""How often a group without a limit is read: it may get one while the server runs."""
EMPTY_EVERY_S: Final = 10.0
"""The least time between two emptyings of the cache."""


class MemoryGuard:
    """The memory guard of one front-end. `look` is called at each tick."""

    def __init__(
        self,
        config: Config,
        log: Log,
        replica: Replica,
        admission: Admission,
        read: Callable[[], Memory | None],
    ) -> None:
        """`read` gives the limit and the use of the cgroup, or None without a limit."""
        self._config = config
        self._log = log
        self._replica = replica
        self._admission = admission
        self._read = read
        self._look_at = self._empty_at = 0.0

    def look(self, now: float) -> None:
        """Fit the cache and the admission to the free memory. `now` is of the monotonic clock."""
        replica = self._replica
        if not self._config.memory_shed or now < self._look_at or not replica.started:
            return
        memory = self._read()
        if memory is None:
            self._look_at = now + UNLIMITED_EVERY_S
            self._admission.is_memory_full = False
            replica.view.limit_cache(replica.cache_bytes)
            return
        if memory.share >= LOW and now >= self._empty_at and replica.cache.bytes:
            self._empty_at = now + EMPTY_EVERY_S
            self._log.warning("memory.cache_emptied", bytes=replica.cache.bytes)
            replica.cache.clear()
            return_free_memory()
            memory = self._read() or memory
        # Half of the room, because the peer's cache and buffers grow at the same time.
        room = max(0, int(memory.limit * ENOUGH) - memory.used) // (2 * self._config.frontends)
        replica.view.limit_cache(replica.cache.bytes + room)
        was_full = self._admission.is_memory_full
        self._admission.is_memory_full = memory.share >= (LOW if was_full else FULL)
