"""The choice of how to synchronize a learner with the leader's history: DIFF, TRUNC or SNAP.

The choice is a pure function of the learner's last zxid and the leader's log. Apache ZooKeeper has
two sources of rows: its committed log of `commitLogCount` rows, and its log files, which it reads
if they are no larger than `snapshotSizeFactor` of a snapshot. zkd applies both limits to its log.

For a learner that runs Apache ZooKeeper, TRUNC within the log never crosses an epoch, because that
learner may have no log file to cut. A learner that runs zkd checks that it can truncate, and asks
for a snapshot if it cannot.

Source: `LearnerHandler.java` (`syncFollower`, `queueCommittedProposals`);
docs/development/quorum-protocol.md 6.3.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from zkd.base.jute.quorum import Kind
from zkd.zab.history import LoggedHistory
from zkd.zab.zxid import COUNTER_MAX, counter_of, epoch_of, is_new_epoch, start_of


@dataclass(frozen=True, slots=True)
class Decision:
    kind: int
    zxid: int
    """The zxid for the DIFF or TRUNC packet; unused for SNAP."""
    after: int
    """The learner is sent the transactions above this zxid."""

    @property
    def transfer(self) -> int:
        """The kind of transfer for throttling: Kind.SNAP, or Kind.DIFF for DIFF and TRUNC."""
        return Kind.SNAP if self.kind == Kind.SNAP else Kind.DIFF


@dataclass(frozen=True, slots=True)
class DiffLimits:
    """The limits beyond which a learner gets a snapshot in place of rows of the log."""

    commit_log_count: int = 500
    """A DIFF of up to this many transactions is used even if a snapshot would be smaller."""
    size_factor: float = 0.33
    """The maximum size of a DIFF beyond `commit_log_count`, as a fraction of the tree's size. 0
    means no limit; a negative value allows no such DIFF."""
    least_bytes: int = 0
    """The size up to which a zkd learner gets a DIFF even if a snapshot would be smaller, because a
    snapshot costs the learner client connections."""


class WithBodies:
    """A view of the log, extended by the proposals that may not be on disk yet."""

    def __init__(self, log: LoggedHistory, bodies: Mapping[int, bytes]) -> None:
        self._log = log
        self._first = next(iter(bodies))
        self._last = self._first + len(bodies) - 1  # an epoch has no gap

    def first(self) -> int | None:
        first = self._log.first()
        return self._first if first is None else first

    def last(self) -> int | None:
        return self._last

    def floor(self, zxid: int) -> int | None:
        return min(zxid, self._last) if zxid >= self._first else self._log.floor(zxid)

    def has(self, zxid: int) -> bool:
        return self.floor(zxid) == zxid

    def row_bytes(self, after: int, upto: int) -> int:
        return self._log.row_bytes(after, upto)

    def tree_bytes(self) -> int:
        return self._log.tree_bytes()


_SNAP = Decision(Kind.SNAP, 0, 0)


def decide(
    peer: int,
    history: LoggedHistory,
    end: int,
    processed: int,
    *,
    limits: DiffLimits,
    force_snapshot: bool = False,
    across_epochs: bool = False,
) -> Decision:
    """Choose DIFF, TRUNC or SNAP for a learner whose last zxid is `peer`. `end`: the last zxid that
    may be sent as committed. `processed`: `end`, or the start of the leader's epoch if that is
    higher. `across_epochs`: the learner runs zkd, so rows of a later epoch may follow a TRUNC."""
    if force_snapshot:
        return _SNAP
    if processed == peer:
        return Decision(Kind.DIFF, peer, peer)
    first = history.first()
    if first is None or first > end:
        # The log has no usable rows, and the learner is not at the leader's zxid.
        above = peer > processed and not is_new_epoch(peer)
        return Decision(Kind.TRUNC, processed, processed) if above else _SNAP
    if peer > end and not is_new_epoch(peer):
        return Decision(Kind.TRUNC, end, end)
    if not first <= peer <= end:
        return _SNAP
    common = history.floor(peer)
    assert common is not None, "the log begins at or below the learner's zxid"
    if not _within(history, common, end, limits, limits.least_bytes if across_epochs else 0):
        return _SNAP
    if common == peer or is_new_epoch(peer):
        return Decision(Kind.DIFF, end, common)
    if not across_epochs and history.floor(start_of(epoch_of(peer)) | COUNTER_MAX) == common:
        return _SNAP  # the row above the learner's is of another epoch
    return Decision(Kind.TRUNC, common, common)


def _within(
    history: LoggedHistory, after: int, upto: int, limits: DiffLimits, least_bytes: int
) -> bool:
    """Whether the transactions in (`after`, `upto`] are within the `limits` for a DIFF."""
    count, factor = limits.commit_log_count, limits.size_factor
    if count_rows(history, after, upto, count) <= count or factor == 0:
        return True
    if factor < 0:
        return False
    budget = max(factor * history.tree_bytes(), least_bytes)
    affordable = int(budget / max(1, history.row_bytes(after, upto)))
    return count_rows(history, after, upto, affordable) <= affordable


class RowIndex(Protocol):
    """The part of `LoggedHistory` that is needed to count rows."""

    def floor(self, zxid: int) -> int | None: ...


def count_rows(history: RowIndex, after: int, upto: int, limit: int) -> int:
    """Count the rows above `after` up to the row `upto`. Counting may stop once it exceeds `limit`.
    Within an epoch the counters begin at 1 and have no gaps."""
    rows = 0
    while epoch_of(upto) > epoch_of(after) and rows <= limit:
        rows += counter_of(upto)
        before = history.floor(start_of(epoch_of(upto)) - 1)
        if before is None or before <= after:
            return rows
        upto = before
    return rows + max(upto - after, 0) if rows <= limit else rows
