"""The table of all bounds on a server's memory.

Whatever holds bytes for a client, another member or another process takes its bound from this
table. A bound is a share of `memory.budget`, up to a size beyond which more memory gains nothing.
It applies to the whole server, so the front-ends divide theirs. The comment of each row says what
the server does at the bound. A holder that is empty always accepts one item, however large.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

MIB: Final = 1 << 20
SMALL_BUDGET: Final = 512 * MIB
"""The budget of code that runs without a configuration."""


@dataclass(frozen=True, slots=True)
class Bound:
    """A bound of 1/`share` of the budget, and of at most `most` bytes."""

    share: int
    most: int

    def of(self, budget: int) -> int:
        """Return the bound in bytes, for a budget in bytes."""
        return min(budget // self.share, self.most)


# -- the tree ----------------------------------------------------------------------------------

CACHES: Final = Bound(4, 256 * MIB)
"""The default of `cache.bytes`. Znodes are evicted, and read from the tree file again."""

REWRITE: Final = Bound(32, 32 * MIB)
"""The content of a database of release 1.1.0 or earlier that is rewritten in memory, so that its
file can shrink. A larger log is purged first, and a larger tree is converted at the next start."""

# -- replication and the bus -------------------------------------------------------------------

# -- clients -----------------------------------------------------------------------------------

# -- the admin process -------------------------------------------------------------------------
