"""Decides when buffered changes are flushed to the tree file. Pure.

A flush costs the same whether a znode has changed once or a hundred times, so a costly flush waits.
Three things end the wait: memory, the time of the replay after a crash, and `flush.interval`.
"""

from __future__ import annotations

from typing import Final

from zkd.storage.settings import StorageSettings
from zkd.storage.stagger import since_slot
from zkd.storage.treefile.changes import Changes

CYCLE_S: Final = 2.0
"""The period in which each member of an ensemble has one turn to write its tree file."""
CHEAP_FLUSHES_AN_INTERVAL: Final = 15
"""A cheap flush waits for this part of `flush.interval`, and for at least one cycle."""
DELAY_S_A_PAGE: Final = 0.01
"""The wait for each page that a flush may write. Writing a page takes under 1% of that."""
PAGE_BYTES: Final = 4096
REPLAY_EFFECTS: Final = 300_000
"""The work of a replay at which a flush is due, in effects. It takes one or two seconds."""
EFFECTS_A_TXN: Final = 3
EFFECTS_A_ZNODE: Final = 3
"""The further work for each changed znode, which a replay reads from the file and writes back."""
BYTES_AN_EFFECT: Final = 1024
"""The bytes of the log that take as long to replay as one effect."""


def is_urgent(changes: Changes, settings: StorageSettings) -> bool:
    """Whether the changes take too much memory or log space, or would take too long to replay."""
    logged = changes.logged_bytes
    replay = changes.effect_count + changes.txns * EFFECTS_A_TXN + logged // BYTES_AN_EFFECT
    replay += len(changes.nodes) * EFFECTS_A_ZNODE
    are_rewritten = 2 * logged >= 3 * changes.bytes
    room = settings.flush_bytes + (settings.flush_slack_bytes if are_rewritten else 0)
    return (
        replay >= REPLAY_EFFECTS
        or logged >= settings.log_retain_bytes
        or len(changes.nodes) >= settings.flush_count
        or changes.bytes >= room
    )


def wal_bytes(changes: Changes, tree_bytes: int) -> int:
    """Estimate the most that a flush writes to the WAL of a tree file with `tree_bytes` of content.
    Each changed znode can be on a page of its own, in the table and in the index."""
    return changes.bytes + min(tree_bytes, 2 * PAGE_BYTES * len(changes.nodes))


def delay_s(changes: Changes, settings: StorageSettings, since_unix: float) -> float:
    """Return how long after `since_unix`, the time of the oldest change, a flush is due. A member
    takes its last turn within the wait, so that the members are not all slow at once."""
    pages = len(changes.nodes) + changes.bytes // PAGE_BYTES
    longest_s = settings.flush_interval_s
    shortest_s = max(CYCLE_S, longest_s / CHEAP_FLUSHES_AN_INTERVAL)
    wait_s = min(max(shortest_s, pages * DELAY_S_A_PAGE), longest_s)
    if settings.rank is None:
        return wait_s
    rank, members = settings.rank()
    return wait_s - since_slot(rank, members, min(wait_s, CYCLE_S) / members, since_unix + wait_s)
