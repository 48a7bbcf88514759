"""Decides whether a server may write to a destination, which timeline it writes, and how that
timeline relates to the others there. All functions raise OperatorError."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from zkd.base.errors import OperatorError
from zkd.ops.archive import lineage
from zkd.ops.archive.history import timeline_text
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.segment import time_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.timeline import Timeline
from zkd.ops.backup.catalog import Catalog
from zkd.storage.snapshots.renewal import related

SameData = Callable[[Timeline], bool]
"""Whether the last tree of a timeline has a znode in common with the server's tree, or is empty."""


class Relation(Enum):
    """The relation of another timeline at the destination to the server."""

    REPLACED = auto()
    """An earlier timeline of this server."""
    KIN = auto()
    """The timeline of another member or of a predecessor, judging by its identity."""
    PEER = auto()
    """The timeline of another member or of a predecessor, judging by its data."""
    UNDECIDED = auto()
    """A timeline with the server's data that is ahead of the server, so that their transactions
    cannot be compared yet."""
    SUCCESSOR = auto()
    """The timeline of a server that was restored from this data."""
    RIVAL = auto()
    """The timeline of a copy of this data that has diverged."""
    STRANGER = auto()
    """The timeline of another ensemble."""


@dataclass(frozen=True, slots=True)
class Place:
    """The server's timeline at a destination, with the manifest to write.

    `successors`: the timelines of servers that were restored from this server's data. `contenders`:
    a description of each timeline because of which a restore would not take this server's state."""

    name: str
    manifest: Manifest
    successors: tuple[str, ...] = ()
    contenders: tuple[str, ...] = ()


def admit(
    server: ServerTimeline,
    catalog: Catalog,
    origin: ServerOrigin,
    same_data: SameData,
    take_over: bool,
) -> Place:
    """Return the server's place at the destination. Without `take_over`, a server is refused a new
    timeline beside another ensemble's, and any timeline after another server has taken the
    destination over."""
    stored = {name: catalog.described(name) for name in sorted(catalog.timeline_names())}
    left, name = _names(server, catalog, list(stored.values()), take_over)
    old = catalog.manifests.get(name, Manifest(origin))
    manifest = replace(old, origin=origin, ensemble=server.ensemble)
    if not catalog.can_read:
        for taken in stored if take_over else ():
            catalog.claim(taken)
        earlier = set() if server.ensemble.copy_of else catalog.own - {name, *left}
        return Place(name, replace(manifest, follows=tuple(sorted(earlier))))
    is_new = name not in stored or not stored[name].pieces()
    ends = lineage.open_ends(list(stored.values()))
    by_relation: dict[Relation, list[Timeline]] = {relation: [] for relation in Relation}
    for other in ends:
        if other.name != name:
            is_suspect = other.name in (*left, *old.rivals)
            kind = _relation(server, other, catalog, old, same_data, is_new, is_suspect)
            by_relation[kind].append(other)
    contenders = [
        *by_relation[Relation.STRANGER],
        *by_relation[Relation.RIVAL],
        *by_relation[Relation.SUCCESSOR],
    ]
    rivals = {
        timeline.name
        for timeline in contenders
        if take_over or timeline not in by_relation[Relation.SUCCESSOR]
    }
    if take_over:
        by_relation[Relation.REPLACED] += contenders
        contenders = by_relation[Relation.SUCCESSOR] = []
    elif is_new and by_relation[Relation.STRANGER]:
        raise _another_ensemble(server, by_relation[Relation.STRANGER][0], catalog)
    ahead = (timeline for timeline in ends if lineage.height(timeline) > lineage.height(server))
    catalog.protected = {timeline.name for timeline in (*contenders, *ahead)}
    # What others have replaced is repeated here, because their manifests may be removed first.
    replaced = stored.keys() - {
        timeline.name for timeline in ends if timeline not in by_relation[Relation.REPLACED]
    }
    replaced = {other for other in replaced if lineage.is_begun(stored[other])} - {name}
    peers = {timeline.name for timeline in by_relation[Relation.PEER]}
    successors = tuple(timeline.name for timeline in by_relation[Relation.SUCCESSOR])
    manifest = replace(
        manifest,
        follows=tuple(sorted(replaced)),
        peers=tuple(sorted(peers | (set(old.peers) & replaced))),
        rivals=tuple(sorted(rivals | (set(old.rivals) & {*successors, *replaced}))),
    )
    return Place(name, manifest, successors, tuple(map(timeline_text, contenders)))


def _relation(
    server: ServerTimeline,
    other: Timeline,
    catalog: Catalog,
    old: Manifest,
    same_data: SameData,
    is_new: bool,
    is_suspect: bool,
) -> Relation:
    """Return the relation of the timeline `other` to the server.

    `old` is the server's manifest so far. `is_new` means that the server's timeline has no files
    yet. `is_suspect` means that the server has left `other`, or has seen it differ.
    """
    own, its = server.ensemble, other.ensemble
    is_related = related(own, its)
    if is_related is False:
        return Relation.STRANGER
    is_ahead = lineage.height(other) > lineage.height(server)
    is_restored = lineage.floor_of(server) > lineage.height(other)[0]
    last = max(other.files, key=lambda file: file.last, default=None)
    agrees = None if last is None else lineage.has_transaction(server, last.last, last.last_ms)
    if its.known in own.former[-1:]:  # it may live on, even if this directory has written it
        return Relation.KIN
    if other.name in catalog.own and not is_suspect:
        # Undoing a restore leaves a successor behind; release 0.2 let zxids go back.
        if not is_ahead or lineage.succeeds(its, own) or (not is_new and old.first is None):
            return Relation.REPLACED
        is_suspect = True
    if lineage.succeeds(own, its):
        return Relation.KIN
    if lineage.succeeds(its, own):
        return Relation.SUCCESSOR
    differs = not is_restored and (agrees is False or (is_suspect and not agrees))
    if is_related:
        return Relation.KIN if lineage.is_same(own, its) and not differs else Relation.RIVAL
    is_known = other.name in (*old.peers, *old.rivals)
    if not (agrees or is_known or (is_ahead and not is_new and not differs) or same_data(other)):
        return Relation.STRANGER
    if differs:
        return Relation.RIVAL
    return Relation.UNDECIDED if is_ahead and other.name not in old.peers else Relation.PEER


def _another_ensemble(server: ServerTimeline, other: Timeline, catalog: Catalog) -> OperatorError:
    return OperatorError(
        f"the destination contains backups of another ensemble: timeline {timeline_text(other)}; "
        f"this server's ensemble ID is {server.ensemble}",
        catalog.where,
        "give each ensemble its own destination; if this server has lost its data, run zkd restore "
        "--from-backup; if it replaces that ensemble, run zkd backup once with --take-over",
        code="other_ensemble",
    )


def _names(
    server: ServerTimeline, catalog: Catalog, stored: Sequence[Timeline], take_over: bool
) -> tuple[tuple[str, ...], str]:
    """Return the names of the server's timelines that it cannot continue, and the name of the
    timeline to write.

    The latter is normally the server's own name. If its directories are a copy or were reset to an
    earlier state, for example with a virtual machine, zxids are used again. A new name is then
    derived.
    """
    known = catalog.timeline_names() | catalog.own
    used, unused = [], server.name
    while unused in known:
        used.append(unused)
        unused = hashlib.sha256(f"{server.name} {len(used)}".encode()).hexdigest()[:8]
    if not used:
        return (), unused
    name = ([used_name for used_name in used if used_name in catalog.own] or used)[-1]
    timeline = catalog.described(name)
    later = [
        other for other in stored if lineage.is_begun(other) and lineage.follows(other, timeline)
    ]
    taker = None if take_over else _taker(server, timeline, later, catalog)
    if taker is not None:
        raise OperatorError(
            f"another server has taken over the destination: timeline {timeline_text(taker)}",
            catalog.where,
            "give each ensemble its own destination; if that server is only a copy, stop its "
            "backups and run zkd backup here once with --take-over",
            code="taken_over",
        )
    if later or not continues(server, timeline, catalog):
        return tuple(used), unused
    return tuple(used_name for used_name in used if used_name != name), name


def _taker(
    server: ServerTimeline, timeline: Timeline, later: Sequence[Timeline], catalog: Catalog
) -> Timeline | None:
    """Return the timeline whose take-over locks the server out, or None. `later` are all timelines
    that follow the server's `timeline`.

    A take-over rejects a timeline, but a copy may have written that timeline under the name of a
    member. A server is therefore admitted if it has the history of the present writers, unless it
    also has the rejected transactions. A take-over that was itself taken over rejects nothing.
    """
    takers = [other for other in later if lineage.has_taken_over(other, timeline)]
    if not takers:
        return None
    standing = [
        timeline
        for timeline in takers
        if not any(lineage.has_taken_over(by, timeline) for by in later)
    ]
    if standing and continues(server, timeline, catalog):
        return standing[0]
    return next(
        (timeline for timeline in lineage.open_ends(later) if not _is_fellow(server, timeline)),
        None,
    )


def _is_fellow(server: ServerTimeline, other: Timeline) -> bool:
    """Whether the timeline `other` has the same history as the server. If their transactions cannot
    be compared, the ensemble ID decides."""
    agrees = lineage.agree(server, other)
    return lineage.is_same(server.ensemble, other.ensemble) if agrees is None else agrees


def continues(server: ServerTimeline, stored: Timeline, catalog: Catalog) -> bool:
    """Whether everything in `stored`, a timeline at the destination, can have come from this
    server."""
    ids = server.ensemble.known, stored.ensemble.known
    if all(ids) and ids[0] != ids[1]:
        return False
    if max((piece.last for piece in stored.pieces()), default=0) > server.log.last():
        return False
    for file in stored.files:  # a copy of the server may have written some of them
        if file not in catalog.compared:
            body = server.log.intact_body(file.last)
            if body and time_of(body) != file.last_ms:
                return False
            catalog.compared.add(file)
    return not contradicts(server, stored)


def contradicts(source: Timeline, stored: Timeline) -> bool:
    """Whether `source` has another transaction at the zxid at which `stored` ends."""
    if not stored.files:
        return False
    file = max(stored.files, key=lambda segment: segment.last)
    body = source.log.intact_body(file.last) if isinstance(source, ServerTimeline) else None
    if body:
        return time_of(body) != file.last_ms
    return lineage.has_transaction(source, file.last, file.last_ms) is False
