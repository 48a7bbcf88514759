"""The fractions of a cgroup's memory limit at which a server acts, the defaults that fit in the
limits, and the check that a configuration fits."""

from __future__ import annotations

from typing import Final

from zkd.base import budget
from zkd.base.system.cgroup import Resources
from zkd.config.findings import Finding, Level
from zkd.config.kinds import MIB
from zkd.config.model import Config

ENOUGH: Final = 0.8
"""Caches grow only while less than this share of the limit is used."""
LOW: Final = 0.9
"""From this share on the log warns, and front-ends empty their caches."""
FULL: Final = 0.95
"""From this share on new sessions are refused, until the use is below LOW."""

SERVER_BYTES: Final = 60 * MIB
FRONTEND_BYTES: Final = 20 * MIB
"""What a server without load needs, and each of its front-ends."""
CACHE_MIN: Final = 8 * MIB
FRONTENDS_DEFAULT_MAX: Final = 8
"""Every front-end applies every write, and gets a share of the caches."""
MEMORY_PER_FRONTEND: Final = 128 * MIB


def defaults(resources: Resources) -> dict[str, int]:
    """The defaults that depend on cores and memory, by attribute."""
    frontends = min(resources.cores // 2, resources.memory // MEMORY_PER_FRONTEND)
    return {
        "frontends": max(1, min(frontends, FRONTENDS_DEFAULT_MAX)),
        "cache_bytes": max(CACHE_MIN, budget.CACHES.of(resources.memory)),
    }


def findings(config: Config) -> list[Finding]:
    """A warning if the server with full caches needs more than ENOUGH of its budget."""
    base = SERVER_BYTES + FRONTEND_BYTES * config.frontends
    room = int(config.memory_budget * ENOUGH) - base
    if config.cache_bytes <= room:
        return []
    what = (
        f"cache.bytes={config.cache_bytes // MIB}MB does not fit in the memory budget of "
        f"{config.memory_budget // MIB}MB (the least of memory.budget, cgroup and machine)"
    )
    mend = f"raise the limit to {int((base + config.cache_bytes) / ENOUGH) // MIB + 1}MB"
    if room >= CACHE_MIN:
        mend = f"set cache.bytes={room // MIB}MB, or {mend}"
    return [Finding(Level.WARNING, "cache.bytes", what, "", mend)]
