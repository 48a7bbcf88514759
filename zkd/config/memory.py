"""The fractions of a cgroup's memory limit at which a server acts, the defaults that fit in the
limits, and the check that a configuration fits."""

from __future__ import annotations

import math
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
    """A warning if the caches take more than half of the budget, or if the idle server with full
    caches needs more than ENOUGH of it."""
    limit, caches = config.memory_budget, config.cache_bytes
    base = SERVER_BYTES + FRONTEND_BYTES * config.frontends
    needed = max(2 * caches, int((base + caches) / ENOUGH))
    if needed <= limit:
        return []
    usable, advised = int(limit * ENOUGH), min(caches, limit // 4)
    key, value, changes = "cache.bytes", f"{caches // MIB}MB", []
    frontends = max(1, (usable - SERVER_BYTES - advised) // FRONTEND_BYTES)
    if frontends < config.frontends:
        key, value = "frontends", str(config.frontends)
        changes.append(f"frontends={frontends}")
    advised = min(advised, usable - SERVER_BYTES - FRONTEND_BYTES * frontends)
    if advised < caches:
        changes.append(f"cache.bytes={advised // MIB}MB")
    what = (
        f"{key}={value} does not fit in the memory budget of "
        f"{limit // MIB}MB (the least of memory.budget, cgroup and machine)"
    )
    mend = f"raise the limit to {math.ceil(needed / MIB)}MB"
    if advised >= min(caches, CACHE_MIN):
        mend = f"set {' and '.join(changes)}, or {mend}"
    return [Finding(Level.WARNING, key, what, "", mend, code="doubtful_value")]
