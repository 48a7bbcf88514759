"""The ancestry of an archive's timelines, which determines the one with the latest state.

Identities, zxids and what the writers have recorded in the manifests decide. Where an identity is
missing, transactions are compared. No clock ever puts one timeline behind another.
docs/development/storage-formats.md, "Archives", has the rules. All functions raise OperatorError.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.codec import LONG
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import time_of
from zkd.ops.archive.timeline import Timeline
from zkd.storage.snapshots.renewal import related
from zkd.storage.treefile.named import node_at
from zkd.storage.treefile.reader import RowSource, TreeReader, subtree
from zkd.storage.treefile.schema import join
from zkd.storage.txnlog.log import LogReader
from zkd.tree.paths import ROOT
from zkd.tree.stat import CTIME, CZXID

COMPARED_NODES: Final = 10_000
"""The number of znodes that are searched for one that two trees have in common."""


# -- identities --------------------------------------------------------------------------------


def succeeds(later: EnsembleIdentity, earlier: EnsembleIdentity) -> bool:
    """Whether `later` results from a restore or a recovery of `earlier`."""
    if earlier.known:
        return earlier.known in later.former
    is_later = later.floor > earlier.floor
    return is_later and bool(earlier.former) and earlier.former[-1] in later.former


def is_same(first: EnsembleIdentity, second: EnsembleIdentity) -> bool:
    """Whether two identities are of one ensemble. Restored data may have no ID yet."""
    if first.known and second.known:
        return first.known == second.known
    return bool(first.former) and (first.former, first.floor) == (second.former, second.floor)


# -- timelines ---------------------------------------------------------------------------------


def floor_of(timeline: Timeline) -> int:
    """Return the zxid above which a timeline's data continued after its restore; 0 if it was never
    restored."""
    floor = timeline.ensemble.floor
    return (floor + 1) << 32 if floor else 0


def height(timeline: Timeline) -> tuple[int, int]:
    """Return a sort key for timelines that are `comparable`. Restored data sorts above the data
    that it replaces."""
    end = timeline.end()
    return max(end, floor_of(timeline)), end


def follows(later: Timeline, earlier: Timeline) -> bool:
    """Whether the writer of `later` has recorded that it replaces `earlier`."""
    if later is earlier or earlier.is_present:
        return False
    manifest = later.described
    return later.is_present or (manifest is not None and earlier.name in manifest.follows)


def are_rivals(first: Timeline, second: Timeline) -> bool:
    """Whether a writer has seen that two copies of the same data have gone different ways."""
    pairs = (first.described, second.name), (second.described, first.name)
    return any(manifest is not None and name in manifest.rivals for manifest, name in pairs)


def has_taken_over(later: Timeline, earlier: Timeline) -> bool:
    """Whether a timeline has replaced a rival."""
    return follows(later, earlier) and are_rivals(later, earlier)


def agree(first: Timeline, second: Timeline) -> bool | None:
    """Whether one timeline has the last transaction of the other. False if it has a different
    transaction at that zxid, and None if the files cannot tell."""
    lower, higher = sorted((first, second), key=Timeline.end)
    zxid = lower.end()
    time_ms = next((run.last_ms for run in lower.runs() if run.last == zxid), None)
    return None if time_ms is None else has_transaction(higher, zxid, time_ms)


def has_transaction(timeline: Timeline, zxid: int, time_ms: int) -> bool | None:
    """Whether a timeline has the transaction with this zxid and this time; None if it does not
    cover the zxid, or if that file is damaged."""
    if not any(piece.first < zxid <= piece.last for piece in timeline.pieces()):
        return None
    try:
        body = timeline.transaction(zxid)
    except Damaged:
        return None
    return body is not None and time_of(body) == time_ms


def comparable(first: Timeline, second: Timeline) -> bool:
    """Whether zxids order the two timelines, so that a higher zxid is a later state."""
    if first is second:
        return True
    lower, higher = sorted((first, second), key=height)
    if are_rivals(first, second):
        return False
    if succeeds(higher.ensemble, lower.ensemble):
        return True
    pairs = (first.described, second.name), (second.described, first.name)
    are_peers = any(manifest is not None and name in manifest.peers for manifest, name in pairs)
    if floor_of(higher) > height(lower)[0] and (are_peers or follows(higher, lower)):
        return related(first.ensemble, second.ensemble) is not False
    if are_peers or is_same(first.ensemble, second.ensemble):
        return agree(first, second) is not False
    return agree(first, second) is True and not (first.ensemble.known and second.ensemble.known)


def is_begun(timeline: Timeline) -> bool:
    """Whether a timeline has had files. A manifest is written before the first of them."""
    return bool(timeline.pieces()) or any(timeline.quiet_until())


def open_ends(timelines: Sequence[Timeline]) -> list[Timeline]:
    """The timelines that no other one has replaced."""
    begun = list(filter(is_begun, timelines))
    ends = [timeline for timeline in begun if not any(follows(other, timeline) for other in begun)]
    return [
        timeline for timeline in ends if not any(_branches_off(other, timeline) for other in ends)
    ]


def last_of(timelines: Sequence[Timeline]) -> tuple[list[Timeline], list[Timeline]]:
    """Return the timelines that end with the latest state, and the timelines that might end later.
    The latest state is certain only if the second list is empty."""
    ends = open_ends(timelines)
    if not ends:
        return [], [timeline for timeline in timelines if timeline.pieces()]
    top = max(map(height, ends))
    last = [timeline for timeline in ends if height(timeline) == top]
    doubtful = [
        timeline
        for timeline in ends
        if timeline is not last[-1]
        and (
            timeline.described is None
            or any(are_rivals(timeline, other) for other in ends)
            or not comparable(last[-1], timeline)
        )
    ]
    return last, doubtful


def _branches_off(later: Timeline, earlier: Timeline) -> bool:
    """Whether `later` was restored from `earlier` by release 0.2, whose restores reused zxids.

    Then `later` begins within or after `earlier`, has transactions of its own, and has no time
    before the end of `earlier`.
    """
    if not all(map(_is_of_old_release, (later, earlier))) or later is earlier:
        return False
    begin, its_begin = (
        min(piece.first for piece in timeline.pieces()) for timeline in (later, earlier)
    )
    began_ms = min(span.first_ms for span in later.spans())
    if begin <= its_begin or began_ms < max(span.last_ms for span in earlier.spans()):
        return False
    return begin >= earlier.end() or agree(later, earlier) is False


def _is_of_old_release(timeline: Timeline) -> bool:
    manifest = timeline.described
    if manifest is None or not timeline.pieces():
        return False
    return manifest.first is None and manifest.ensemble == EnsembleIdentity()


# -- trees -------------------------------------------------------------------------------------


def share_a_znode(past: TreeReader, present: RowSource, log: LogReader | None = None) -> bool:
    """Whether two trees have a znode that the same transaction has created. The present tree's
    `log` is searched too, because the znode may not be in the tree file yet."""
    for parent, name, _, stat, _ in islice(subtree(past, ROOT), COMPARED_NODES):
        if (birth := _birth(stat)) == (0, 0):
            continue
        node = node_at(present, join(parent, name))
        if node is not None and birth == _birth(node.stat):
            return True
        if log is not None and (body := log.intact_body(birth[0])) and time_of(body) == birth[1]:
            return True
    return False


def _birth(stat: bytes) -> tuple[int, int]:
    """The zxid and the time of a znode's creation."""
    return LONG.unpack_from(stat, CZXID)[0], LONG.unpack_from(stat, CTIME)[0]
