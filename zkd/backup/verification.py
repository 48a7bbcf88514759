"""Checks a backup: reads every file, and restores the newest state into a scratch folder."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from zkd.archive.names import ManifestFile, SegmentFile, SnapshotFile
from zkd.archive.packing import Damaged, unpacked
from zkd.archive.replay import write_tree_at
from zkd.archive.segment import time_of
from zkd.archive.timeline import Timeline
from zkd.backup.retention import covered
from zkd.base.errors import OperatorError
from zkd.jute import txn
from zkd.storage.check import Progress
from zkd.storage.reader import TreeReader
from zkd.storage.replay import replayer
from zkd.storage.restore import restore
from zkd.storage.settings import StorageSettings


@dataclass(frozen=True, slots=True)
class Trial:
    """A restore of the state at `zxid` that took `seconds`. `transaction`: the one with that zxid;
    None if the backup has only the snapshot."""

    timeline: str
    zxid: int
    nodes: int
    digest: int
    seconds: float
    transaction: bytes | None

    @property
    def transaction_ms(self) -> int | None:
        """The time of the newest transaction in ms since 1970, if that is known."""
        return None if self.transaction is None else time_of(self.transaction)


@dataclass(slots=True)
class Reading:
    """How many files were read, and the faults that were found in them and between them."""

    files: int = 0
    faults: list[OperatorError] = field(default_factory=list)


def read_all(found: list[Timeline], progress: Progress) -> Reading:
    """Read the files of these timelines, and look for missing ones. Segments that were merged into
    a larger one are left out, as a restore leaves them out."""
    reading = Reading()
    files: list[tuple[Timeline, SegmentFile | SnapshotFile]] = []
    for timeline in found:
        reading.faults += _missing(timeline)
        reading.files += timeline.has_manifest
        segments = sorted(set(timeline.files).difference(covered(timeline.files)), reverse=True)
        files += [(timeline, file) for file in segments]
        files += [(timeline, snapshot) for snapshot in timeline.snapshots]
    for done, (timeline, file) in enumerate(files, 1):
        try:
            _read(timeline, file)
            reading.files += 1
        except OperatorError as error:
            if file.name in timeline.store.names():  # otherwise a running backup has removed it
                if not isinstance(error, Damaged):
                    raise
                reading.faults.append(error)
        progress("files", done, len(files))
    return reading


def _read(timeline: Timeline, file: SegmentFile | SnapshotFile) -> None:
    if isinstance(file, SegmentFile):
        timeline.read(file)
        return
    with timeline.store.open(file.name) as stream:
        for _ in unpacked(stream, timeline.store.place(file.name)):
            continue


def _missing(timeline: Timeline) -> Iterator[OperatorError]:
    """A backup begins each span with a snapshot, and writes the manifest last. So transactions
    without a snapshot, or fewer than the manifest names, mean that files were lost."""
    place, name = timeline.store.place, timeline.name
    before = None
    for span in timeline.spans():
        first = max((one.last for one in timeline.files if one.after == span.first), default=None)
        if first is not None and not any(
            span.first <= one.zxid <= first for one in timeline.snapshots
        ):
            if before is None:
                what = f"the snapshot below the transactions above 0x{span.first:x} is missing"
                yield Damaged(what, place(f"{name}-tree-*"))
            else:
                yield _missing_transactions(timeline, before, span.first)
        before = span.last
    try:
        manifest = timeline.manifest
    except Damaged as error:
        yield error
        return
    if manifest is None:
        yield Damaged("this file is missing", place(ManifestFile(name).name))
    elif manifest.zxid > (before or 0):
        yield _missing_transactions(timeline, before or 0, manifest.zxid)


def _missing_transactions(timeline: Timeline, after: int, upto: int) -> Damaged:
    return Damaged(
        f"the transactions above 0x{after:x} up to 0x{upto:x} are missing",
        timeline.store.place(f"{timeline.name}-txns-{after:016x}-*"),
    )


def restore_newest(
    timeline: Timeline, scratch: Path, settings: StorageSettings, progress: Progress
) -> Trial:
    """Make the files of a server from the last state of a timeline, as `zkd restore` does.

    The replay compares digests, and the restore checks every znode. Raises OperatorError."""
    begun = time.monotonic()
    zxid = max(piece.last for piece in timeline.pieces())
    snapshot = write_tree_at(timeline, zxid, scratch, settings.tree, progress=progress)
    with closing(TreeReader(snapshot)) as reader:
        digest = reader.digest
    data = scratch / "data"
    done = restore(snapshot, data, data, settings, effects_of=replayer(settings), progress=progress)
    if done.refusal is not None:
        raise done.refusal
    seconds = time.monotonic() - begun
    return Trial(timeline.name, zxid, done.nodes, digest, seconds, timeline.transaction(zxid))


def agrees_with(trial: Trial, server: Timeline) -> bool | None:
    """Whether the restored tree has the digest that the server had at its zxid. None if the server
    is in another timeline, no longer has that transaction, or computes no digests."""
    body = server.transaction(trial.zxid) if server.name == trial.timeline else None
    if body is None:
        return None
    digest = txn.decode(body).digest
    return None if digest is None else digest == trial.digest
