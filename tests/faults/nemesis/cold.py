"""Members whose reads mostly miss their caches, as with a tree that is larger than memory.

The least `cache.bytes` holds the whole tree of the load, so the caches shrink in a copy of the
sources. A changed znode stays in memory until the next flush, which therefore comes soon.

The tree files are dropped from the page cache every 50 ms. That also starts their writeback, so
these runs do not replace the others as a test of power loss.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

from tests.faults.nemesis.substitutions import Substitution

SETTINGS = {"flush.interval": "10ms"}
SUBSTITUTIONS = (
    Substitution("zkd/server/frontend/replica/replica.py", "Cache(self.cache_bytes)", "Cache(0)"),
    Substitution("zkd/tree/nodes.py", "self._cache_bytes = cache_bytes", "self._cache_bytes = 0"),
)
EVICT_EVERY_S = 0.05


async def keep_evicting(directories: Sequence[Path]) -> None:
    """Drop the tree files in these data directories from the page cache, until canceled."""
    while directories:
        await asyncio.to_thread(_evict, directories)
        await asyncio.sleep(EVICT_EVERY_S)


def _evict(directories: Sequence[Path]) -> None:
    """Nothing is synced here, or a power loss would lose less."""
    for directory in directories:
        with contextlib.suppress(OSError):  # the disk has failed, or the file is gone
            for path in (*directory.glob("tree-*.db"), *directory.glob("tree-*.db-wal")):
                with path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
