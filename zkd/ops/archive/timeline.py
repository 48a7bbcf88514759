"""A timeline: the snapshots and segments of an archive that come from one continuous log.

Within a timeline a zxid always means the same transaction. Segments may overlap, and may have gaps
between them. A moment can be restored if a snapshot lies at or below it, with no gap in between.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from pathlib import Path
from typing import Final

import apsw

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.codec import Malformed
from zkd.base.jute.path_filter import filter_of, may_have
from zkd.ops.archive.manifest import Manifest
from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile, parse
from zkd.ops.archive.packed_tree import opened_in_place
from zkd.ops.archive.packing import Damaged, index_frame, packed, read_index, unpacked
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore, Missing, Store
from zkd.storage.txnlog.log import MAX_ZXID

MANIFEST_BYTES_MAX: Final = 1 << 20
FILTERED_BYTES: Final = 64 << 10
"""A smaller segment gets no path filter, because reading it takes little longer."""
KEYS_MAX: Final = 1000
"""A search with more keys reads all segments."""

Keys = Collection[bytes]
"""What a search looks for (zkd/base/jute/path_filter.py); empty for everything. The search may
change its keys between two segments."""


@dataclass(frozen=True, slots=True)
class ZxidSpan:
    """States of the tree without a gap, from the zxid `first` up to `last`, with their times in ms
    since 1970. The transactions above `first` are known."""

    first: int
    last: int
    first_ms: int
    last_ms: int


class Timeline:
    """The files of one timeline, as they were listed. All methods raise OperatorError."""

    is_present = False
    """Whether a server is currently continuing this timeline."""
    certain = MAX_ZXID
    """The zxid up to which the transactions are known to be committed."""

    def __init__(self, store: Store, name: str, names: Iterable[str]) -> None:
        """`names` are the files in the store. The files of other timelines are ignored."""
        self.store = store
        self.name = name
        self.snapshots: list[SnapshotFile] = []
        self.files: list[SegmentFile] = []
        """The segments, by their beginnings."""
        self.has_manifest = False
        self._last_read: tuple[SegmentFile, Segment] | None = None
        self.list_again(names)

    def list_again(self, names: Iterable[str]) -> None:
        """Replace the list of files by `names`, the store's current listing."""
        parsed = [parse(name) for name in sorted(names) if name.startswith(self.name)]  # by zxids
        self.snapshots = [file for file in parsed if isinstance(file, SnapshotFile)]
        self.files = [file for file in parsed if isinstance(file, SegmentFile)]
        self.has_manifest = any(isinstance(file, ManifestFile) for file in parsed)

    @cached_property
    def manifest(self) -> Manifest | None:
        """The timeline's manifest; None if the store has none."""
        if not self.has_manifest:
            return None
        name = ManifestFile(self.name).name
        with self.store.open(name) as stream:
            text = stream.read(MANIFEST_BYTES_MAX)
        return Manifest.decode(text, self.store.place(name))

    @cached_property
    def described(self) -> Manifest | None:
        """The timeline's manifest; None if it is missing or damaged."""
        try:
            return self.manifest
        except Damaged, Missing:
            return None

    @property
    def ensemble(self) -> EnsembleIdentity:
        """The identity of the timeline's data; empty if it is unknown."""
        return EnsembleIdentity() if self.described is None else self.described.ensemble

    # -- what it covers ------------------------------------------------------------------------

    def pieces(self) -> list[ZxidSpan]:
        """Return the span that each file covers."""
        snapshots = [
            ZxidSpan(file.zxid, file.zxid, file.time_ms, file.time_ms) for file in self.snapshots
        ]
        return Timeline.runs(self) + snapshots

    def runs(self) -> list[ZxidSpan]:
        """The ranges of transactions within which the times do not go back, by their beginnings."""
        return [ZxidSpan(file.after, file.last, file.first_ms, file.last_ms) for file in self.files]

    def quiet_until(self) -> tuple[int, int]:
        """A zxid, and the time in ms until which no transaction followed it; zeros if unknown."""
        manifest = self.described
        return (0, 0) if manifest is None else (manifest.zxid, manifest.time_ms)

    def end(self) -> int:
        """Return the highest zxid that the timeline is known to have reached, even if files are
        missing."""
        return max(self.quiet_until()[0], *(piece.last for piece in self.pieces()), 0)

    def doubts(self, zxid: int) -> list[str]:
        """Return the warnings for an answer that includes the transactions up to `zxid`."""
        what = f"the writes after 0x{self.certain:x} may be uncommitted"
        return [f"this member is not serving, so {what}"] if zxid > self.certain else []

    def last_ms(self) -> int:
        """Return the latest time in the names of the timeline's files; 0 without files."""
        return max((piece.last_ms for piece in self.pieces()), default=0)

    def spans(self) -> list[ZxidSpan]:
        """The ranges in which all transactions are known, the oldest first. A snapshot's time does
        not extend a range: the server may have been stopped, or its tree behind its log."""
        firsts: list[ZxidSpan] = []
        lasts: list[ZxidSpan] = []
        for piece in sorted(self.pieces(), key=lambda span: (span.first, span.first_ms)):
            if not lasts or piece.first > lasts[-1].last:
                firsts.append(piece)
                lasts.append(piece)
            elif piece.last > lasts[-1].last:
                lasts[-1] = piece
        zxid, time_ms = self.quiet_until()
        spans = []
        for first, last in zip(firsts, lasts, strict=True):
            last_ms = max(last.last_ms, time_ms) if last.last == zxid else last.last_ms
            spans.append(ZxidSpan(first.first, last.last, first.first_ms, last_ms))
        return spans

    def bases(self) -> list[tuple[int, int]]:
        """The zxid and the time of each snapshot that a replay can begin with, the oldest first."""
        return [(snapshot.zxid, snapshot.time_ms) for snapshot in self.snapshots]

    def restorable(self) -> list[ZxidSpan]:
        """The ranges in which the tree of every zxid can be made, the oldest first."""
        spans = []
        bases = self.bases()
        for span in self.spans():
            if span.first == 0:
                spans.append(span)
            elif within := [base for base in bases if span.first <= base[0] <= span.last]:
                zxid, time_ms = within[0]
                first_ms = span.first_ms if zxid == span.first else min(time_ms, span.last_ms)
                spans.append(ZxidSpan(zxid, span.last, first_ms, span.last_ms))
        return spans

    # -- reading -------------------------------------------------------------------------------

    def segments(self, after: int = 0, upto: int = MAX_ZXID, keys: Keys = ()) -> Iterator[Segment]:
        """The known transactions above `after` up to `upto`, each once. There is a gap where a
        segment's `after` is above the last zxid of the one before. A file that has none of `keys`
        may be replaced by `Segment.skipped`."""
        for file in sorted(self.files, key=lambda file: (file.after, -file.last)):
            if file.after >= upto or after >= upto:
                return
            try:
                segment = self.filed(file, after, upto, keys)
            except Missing:  # since it was listed, it has expired or was joined with others
                self.list_again(self.store.names())
                if file in self.files:
                    continue
                yield from Timeline.segments(self, after, upto, keys)
                return
            if segment is not None:
                after = segment.last
                yield segment

    def covering(self, after: int, upto: int) -> list[tuple[SegmentFile, int, int]]:
        """The files from which `segments` takes the transactions above `after` up to `upto`, each
        with the `after` and the `upto` of its part."""
        parts = []
        for file in sorted(self.files, key=lambda file: (file.after, -file.last)):
            if (begin := max(after, file.after)) < (end := min(upto, file.last)):
                parts.append((file, begin, end))
                after = end
        return parts

    def filed(self, file: SegmentFile, after: int, upto: int, keys: Keys) -> Segment | None:
        """A file's transactions above `after` up to `upto`, or `Segment.skipped`. Raises
        Missing."""
        # A server fills a gap from its log, which may add keys for this file.
        if after == file.after and file.last <= upto and self.lacks(file, keys):
            return Segment.skipped(file)
        return self.read(file).part(after, upto) if file.last > after else None

    def lacks(self, file: SegmentFile, keys: Keys) -> bool:
        """Whether a file's filter shows that it has none of `keys`."""
        if not 0 < len(keys) <= KEYS_MAX or not isinstance(self.store, FolderStore):
            return False
        with self.store.open(file.name) as stream:
            bits = read_index(stream, file.name)
        return bool(bits) and not any(may_have(bits, key) for key in keys)

    def unbroken(self, after: int, upto: int, keys: Keys = ()) -> Iterator[Segment]:
        """All transactions above `after` up to `upto`. Raises Damaged at a gap."""
        for segment in self.segments(after, upto, keys):
            if segment.after != after:
                upto = segment.after
                break
            after = segment.last
            yield segment
        if after < upto:
            raise self.gap(after, upto)

    def gap(self, after: int, upto: int) -> Damaged:
        """Return the error for the missing transactions above `after` up to `upto`."""
        return Damaged(
            f"the transactions after 0x{after:x} up to 0x{upto:x} are missing",
            self.store.place(f"{self.name}-txns-{after:016x}-*"),
            code="log_gap",
        )

    def transaction(self, zxid: int) -> bytes | None:
        """The transaction with this zxid; None if the timeline does not have it."""
        return next((segment[0] for segment in self.segments(zxid - 1, zxid)), None)

    def read(self, file: SegmentFile) -> Segment:
        """The segment in a file. The last one is kept, because searches return to it."""
        if self._last_read is not None and self._last_read[0] == file:
            return self._last_read[1]
        self._last_read = None  # the next one reuses its memory
        where = self.store.place(file.name)
        with self.store.open(file.name) as stream:
            data = b"".join(unpacked(stream, where))
        segment = Segment.decode(data, where)
        if segment.file(self.name) != file:
            raise Damaged("the transactions in this file do not match its name", where)
        self._last_read = file, segment
        return segment

    @contextmanager
    def open_snapshot(self, zxid: int) -> Iterator[apsw.Connection | None]:
        """Open the snapshot of one of `bases` without copying it. None if that is not possible, or
        if it may belong to another timeline. Raises apsw errors, too."""
        name = {snapshot.zxid: snapshot.name for snapshot in self.snapshots}.get(zxid)
        if name is None or not isinstance(self.store, FolderStore):
            yield None
            return
        with self.store.open(name) as stream, opened_in_place(stream) as db:
            yield db

    def unpack_snapshot(self, zxid: int, path: Path) -> bool:
        """Write the snapshot of one of `bases` to a new file. False if it is not certain that it
        belongs to this timeline. Raises OSError, too."""
        name = next(snapshot.name for snapshot in reversed(self.snapshots) if snapshot.zxid == zxid)
        with self.store.open(name) as stream, path.open("xb") as file:
            file.writelines(unpacked(stream, self.store.place(name)))
        return True


def timelines(store: Store) -> list[Timeline]:
    """All timelines that have a file in a store, in the order in which they are shown: by the times
    in their names. lineage.py says which one is the last."""
    names = store.names()
    known = {file.timeline for name in names if (file := parse(name)) is not None}
    listed = [Timeline(store, name, names) for name in sorted(known)]
    return sorted(listed, key=lambda timeline: timeline.last_ms())


def put_segment(store: Store, timeline: str, segment: Segment) -> SegmentFile:
    """Write a segment into a store. Raises OperatorError."""
    file = segment.file(timeline)
    index = []
    if len(segment.content) >= FILTERED_BYTES and isinstance(store, FolderStore):
        with suppress(Malformed):  # a reader reports it
            index = [index_frame(filter_of(segment.content, list(segment.lengths)), file.name)]
    store.put(file.name, chain(packed(segment.encode()), index))
    return file


def put_manifest(store: Store, timeline: str, manifest: Manifest) -> None:
    """Write the description of a timeline into a store. Raises OperatorError."""
    store.put(ManifestFile(timeline).name, [manifest.encode()])


def first_restorable(timeline: Timeline) -> int | None:
    """The zxid from which every moment up to the end of a timeline can be restored; None if the end
    cannot be restored. Raises OperatorError."""
    spans = timeline.restorable()
    return spans[-1].first if spans and spans[-1].last == timeline.spans()[-1].last else None


def shortfall_ms(timelines: Iterable[Timeline], horizon_ms: float) -> float:
    """Return the length of the time after `horizon_ms` that can no longer be restored; 0 if all of
    it is kept. Time that was never recorded does not count, so a young archive has no shortfall.
    Raises OperatorError."""
    lost_until = horizon_ms
    for timeline in timelines:
        manifest = timeline.described
        if manifest is None or manifest.first is None or not timeline.pieces():
            continue
        first = first_restorable(timeline)
        if first is None:
            lost_until = max(lost_until, timeline.spans()[-1].last_ms)
        elif first > manifest.first:
            lost_until = max(lost_until, timeline.restorable()[-1].first_ms)
    return lost_until - horizon_ms
