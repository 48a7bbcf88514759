"""A running backup's view of a destination, and the purge of the files that retention.py
rejects."""

from __future__ import annotations

import copy
import time
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from itertools import filterfalse
from typing import BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.config.kinds import MINUTE
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.merging import covered
from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile, parse
from zkd.ops.archive.retention import times_of
from zkd.ops.archive.store import FolderStore, Store
from zkd.ops.archive.timeline import Timeline, ZxidSpan, put_manifest
from zkd.ops.backup.destination import Destination
from zkd.ops.backup.retention import Rule, expired

MERGED_STAY_MS: Final = 5 * MINUTE
"""The time for which merged segments are kept, for a restore that has already listed them."""


class _SharedTimeline(Timeline):
    """A timeline that a round asks many times. Callers must not change its lists."""

    def list_again(self, names: Iterable[str]) -> None:
        super().list_again(names)
        self._pieces = super().pieces()
        self._spans: dict[tuple[int, int], list[ZxidSpan]] = {}
        """By `quiet_until`, in which the copies of this timeline differ."""

    def pieces(self) -> list[ZxidSpan]:
        return self._pieces

    def spans(self) -> list[ZxidSpan]:
        if (quiet := self.quiet_until()) not in self._spans:
            self._spans[quiet] = super().spans()
        return self._spans[quiet]


class Catalog(Store):
    """A store that is listed once, and then tracks its own changes. All methods raise
    OperatorError."""

    def __init__(self, destination: Destination, *, is_shared: bool = False) -> None:
        """List the destination, and finish what an interrupted backup has left there, except
        for snapshots. `is_shared`: a child process is sending a snapshot, so nothing is cleaned up.

        It is refused if it has lost all files. admission.py decides whether the server may write.
        The caller holds the lock of the destination's state."""
        self.can_read = destination.can_read
        self._store, self._state = destination.store, destination.state
        self.where = self._store.where
        self.listed_at = time.monotonic()
        self.bytes_put = 0
        listed = destination.names()
        self.listed = len(listed)
        self._names = {name for name in listed if parse(name) is not None}
        self._timelines: dict[str, Timeline] = {}
        """The results of `timeline` since the last change of their files."""
        self.own = self._state.timelines()
        """The names of this server's timelines."""
        if self.own and not self._names:
            raise OperatorError(
                "this server's earlier backups are missing from the destination",
                self.where,
                "mount its volume; if it was emptied on purpose, run zkd backup with --start-over",
                code="backups_missing",
            )
        self._refused: set[str] = set()
        """Merged segments that could not be removed, and are not tracked until the next purge."""
        self.leftovers: list[str] = []
        """The unfinished files of an interrupted backup that could not be removed."""
        if isinstance(self._store, FolderStore):
            for name in () if is_shared else listed:
                if name.endswith((".part", ".part.lock")) and name[1:9] in self.own:
                    try:
                        self._store.remove(name)
                    except OperatorError:  # the purge tries again, and reports it
                        self.leftovers.append(name)
        else:
            if not is_shared:
                self._state.compact()
            self._names.update(self._store.resend())
        self.manifests: dict[str, Manifest] = {}
        """The manifests that can be read, by the names of their timelines."""
        for name in sorted(self.timeline_names()) if self.can_read else ():
            if (manifest := Timeline(self._store, name, self._names).described) is not None:
                self.manifests[name] = manifest
        self.protected: set[str] = set()
        """The names of other servers' timelines that may have a later state than this server."""
        self.compared: set[SegmentFile] = set()
        """The segments that are known not to contradict the server's log."""

    @property
    def others(self) -> dict[str, Manifest]:
        """The manifests of the other servers' timelines that this server may purge, by name."""
        kept = self.own | self.protected
        return {name: manifest for name, manifest in self.manifests.items() if name not in kept}

    def put_manifest(self, timeline: str, manifest: Manifest) -> None:
        """Write the manifest of a timeline."""
        put_manifest(self, timeline, manifest)
        self.manifests[timeline] = manifest

    def resend_snapshots(self) -> list[SnapshotFile]:
        """Send the snapshots that wait in the outbox, and return them."""
        if isinstance(self._store, FolderStore):
            return []
        names = self._store.resend(snapshots=True)
        files = [file for name in names if isinstance(file := parse(name), SnapshotFile)]
        self.add_sent(files, sum(self._state.sent()[name] for name in names))
        return files

    def add_sent(self, files: Iterable[SnapshotFile], size: int) -> None:
        """Record snapshots of `size` bytes that have reached the destination without `put`."""
        for file in files:
            self._track(file.name, exists=True)
        self.bytes_put += size

    def claim(self, timeline: str) -> None:
        """Record that a timeline is this server's."""
        if timeline not in self.own:
            self._state.record_timeline(timeline)
            self.own.add(timeline)

    def timeline_names(self) -> set[str]:
        """The names of the timelines that have a file."""
        return {name[:8] for name in self._names}

    def times(self) -> Iterator[int]:
        """Yield the times in the names of all files."""
        for timeline in map(self.timeline, self.timeline_names()):
            yield from times_of([*timeline.snapshots, *timeline.files])

    def timeline(self, name: str) -> Timeline:
        """Return a timeline without its manifest, so that its spans follow from file names
        alone."""
        if name not in self._timelines:
            files = self._names - {ManifestFile(name).name}
            self._timelines[name] = _SharedTimeline(self, name, files)
        return self._timelines[name]

    def described(self, name: str) -> Timeline:
        """Return a timeline with the manifest that the catalog has last read or written."""
        timeline = copy.copy(self.timeline(name))
        timeline.described = self.manifests.get(name)
        return timeline

    def is_stale(self) -> bool:
        """Whether a directory has changed under this server since it was listed: a file of its
        timelines is lost or was written by another server, or another timeline has begun."""
        if not isinstance(self._store, FolderStore):
            return False
        known = self.timeline_names()
        changed = filter(
            parse, self._names.symmetric_difference(self._store.names()) - self._refused
        )
        return any(name[:8] in self.own or name[:8] not in known for name in changed)

    def __contains__(self, name: str) -> bool:
        return name in self._names

    def names(self) -> list[str]:
        return list(self._names)

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        return self._store.open(name)

    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        self._store.put(name, map(self._counted, chunks))
        self._track(name, exists=True)

    def remove(self, name: str) -> None:
        self._store.remove(name)
        self._track(name, exists=False)

    def forget_expired(self, timeline: str, rule: Rule) -> None:
        """Stop tracking the expired files of a timeline, where files cannot be removed. Otherwise
        every round would take longer than the one before."""
        for file in expired([self.timeline(timeline)], [], rule):
            self._track(file.name, exists=False)

    def set_aside(self, files: Iterable[SegmentFile]) -> None:
        """Stop tracking merged segments that cannot be removed, until `take_back`. There is one for
        each round, so every round would take longer than the one before."""
        for file in files:
            if file.name in self._names:
                self._refused.add(file.name)
                self._track(file.name, exists=False)

    def take_back(self) -> None:
        """Track the files of `set_aside` again."""
        while self._refused:
            self._track(self._refused.pop(), exists=True)

    def _track(self, name: str, *, exists: bool) -> None:
        (self._names.add if exists else self._names.discard)(name)
        self._timelines.pop(name[:8], None)

    def _counted(self, chunk: bytes) -> bytes:
        self.bytes_put += len(chunk)
        return chunk


def purge(catalog: Catalog, present: str, origin: ServerOrigin, rule: Rule) -> Iterator[str]:
    """Remove files one by one, and yield the name of each; the caller may stop at any of them.

    `present`: the name of the timeline that the server is in. Raises OperatorError, but only after
    it has tried each kind of file: a store that protects young files still removes expired ones."""
    catalog.take_back()
    living, ended = _living_and_ended(catalog, present, rule)
    old = expired(living, ended, rule)
    merged_ms, is_old = rule.now_ms - MERGED_STAY_MS, set(old).__contains__
    merged = [file for timeline in living for file in covered(timeline.files, merged_ms)]
    errors = []
    for removals in (
        _remove_leftovers(catalog),
        _remove_merged(catalog, filterfalse(is_old, merged)),
        _remove_expired(catalog, old, ended, origin),
    ):
        try:
            yield from removals
        except OperatorError as error:
            errors.append(error)
    if errors:
        catalog.set_aside(merged)
        raise errors[0]


def _living_and_ended(
    catalog: Catalog, present: str, rule: Rule
) -> tuple[list[Timeline], list[Timeline]]:
    """Divide the timelines that this server may purge by whether a moment of theirs is kept."""
    now_ms = rule.now_ms
    listed = [catalog.timeline(name) for name in sorted(catalog.timeline_names())]
    own = (timeline.snapshots for timeline in listed if timeline.name in catalog.own)
    beginnings = [min((snapshot.time_ms for snapshot in snapshots), default=0) for snapshots in own]
    living: list[Timeline] = []
    ended: list[Timeline] = []
    for timeline in listed:
        name = timeline.name
        last_ms = timeline.last_ms()
        if name in catalog.own:
            # Its last state may have lasted until the next timeline began.
            ended_ms = min(
                (begin_ms for begin_ms in beginnings if begin_ms > last_ms), default=last_ms
            )
            if last_ms > now_ms:  # by a wrong clock; it had ended when the present one began
                snapshots = catalog.timeline(present).snapshots
                ended_ms = min((snapshot.time_ms for snapshot in snapshots), default=now_ms)
            is_over = name != present and ended_ms < rule.horizon_ms
            (ended if is_over else living).append(timeline)
        elif name in catalog.others:
            heard_ms = max(last_ms, catalog.others[name].time_ms)
            if heard_ms < rule.silent_ms:
                ended.append(timeline)
    return living, ended


def _remove_leftovers(catalog: Catalog) -> Iterator[str]:
    while catalog.leftovers:
        catalog.remove(catalog.leftovers[-1])
        yield catalog.leftovers.pop()


def _remove_merged(catalog: Catalog, files: Iterable[SegmentFile]) -> Iterator[str]:
    for file in files:
        catalog.remove(file.name)
        yield file.name


def _remove_expired(
    catalog: Catalog,
    files: list[SegmentFile | SnapshotFile],
    ended: list[Timeline],
    origin: ServerOrigin,
) -> Iterator[str]:
    """Stop at the first failure, because only the order of `files` leaves a valid backup."""
    ended_names = {timeline.name for timeline in ended}
    promising = {timeline.name for timeline in ended if timeline.files}
    # Those of living timelines come first: their removal needs no room for a new manifest.
    for file in sorted(files, key=lambda file: file.timeline in ended_names):
        if file.timeline in promising:  # its manifest must no longer name its transactions
            promising.remove(file.timeline)
            manifest = catalog.manifests.get(file.timeline, Manifest(origin))
            catalog.put_manifest(file.timeline, replace(manifest, zxid=0, time_ms=0))
        catalog.remove(file.name)
        yield file.name
    for timeline in ended:
        name = ManifestFile(timeline.name).name
        if name in catalog and not catalog.timeline(timeline.name).pieces():
            catalog.remove(name)
            yield name
