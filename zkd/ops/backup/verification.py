"""Checks a backup: reads every file, and restores the newest state into a scratch directory."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError, system_code
from zkd.base.jute import txn
from zkd.config.derived import storage_settings
from zkd.ops.archive.lineage import last_of
from zkd.ops.archive.merging import covered
from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile
from zkd.ops.archive.packing import Damaged, unpacked
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.segment import time_of
from zkd.ops.archive.server import BackupSource
from zkd.ops.archive.timeline import Timeline
from zkd.ops.backup import status
from zkd.ops.backup.job import BackupJob
from zkd.storage.repair.check import Progress
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.restore import restore
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.replay import replayer

ATTEMPTS: Final = 3
"""The number of times that the restore begins if a running backup removes files that it needs."""

Committed = Callable[[], int | None]
"""Returns the last zxid that a member has committed, None if that is unknown."""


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


@dataclass(frozen=True, slots=True)
class BackupVerdict:
    """The result of a verification. `trial` is None if the restore failed. `agrees`: see
    `_agrees_with_server`. `complete_ms`: until when the state was the server's, in Unix ms."""

    files: int
    faults: list[OperatorError]
    trial: Trial | None
    agrees: bool | None
    complete_ms: int
    seconds: float


def verify(
    job: BackupJob, committed: Committed, scratch: Path, progress: Progress
) -> BackupVerdict:
    """Check a backup, and record the result if the server's metrics are about it. Raises
    OperatorError if the backup cannot be checked."""
    data_dir = job.config.data_dir
    is_recorded = job.is_monitored and not job.is_assumed
    try:
        result = _verify(job, committed, scratch, progress)
    except OperatorError as error:
        if is_recorded:
            status.record_failure(data_dir, status.VERIFY, str(error))
        raise
    if is_recorded and result.faults:
        status.record_failure(data_dir, status.VERIFY, str(result.faults[0]))
    elif is_recorded and result.trial is not None:
        status.record_success(data_dir, status.VERIFY, time.time(), result.trial.seconds)
    return result


def _verify(
    job: BackupJob, committed: Committed, scratch: Path, progress: Progress
) -> BackupVerdict:
    begun = time.monotonic()
    files, faults = _read_all(job.timelines(), progress)
    trial, agrees, complete_ms = None, None, 0
    try:
        trial, complete_ms = _restore(job, scratch, progress)
    except Damaged as error:
        if all(error.where != known.where for known in faults):
            faults.append(error)
    if trial is not None and (agrees := _agrees_with_server(job, committed, trial)) is False:
        what = (
            f"the digest of the restored tree differs from the server's digest at 0x{trial.zxid:x}"
        )
        faults.append(Damaged(what, job.destination.store.where, code="digest_mismatch"))
    return BackupVerdict(files, faults, trial, agrees, complete_ms, time.monotonic() - begun)


def _restore(job: BackupJob, scratch: Path, progress: Progress) -> tuple[Trial, int]:
    """Restore the newest timeline; also return until when its last state lasted, in Unix ms."""
    settings = storage_settings(job.config)
    attempts = ATTEMPTS
    while True:
        timeline = _newest(job)
        try:
            with tempfile.TemporaryDirectory(prefix="zkd-verify-", dir=scratch) as folder:
                trial = _restore_newest(timeline, Path(folder), settings, progress)
            return trial, timeline.spans()[-1].last_ms
        except OSError as error:
            what = f"the scratch directory cannot be used: {error.strerror}"
            raise OperatorError(
                what,
                str(scratch),
                "specify another directory with --scratch",
                code=system_code(error),
            ) from error
        except OperatorError:
            attempts -= 1
            segments = set(timeline.files).difference(covered(timeline.files))
            used = {file.name for file in segments} | {
                snapshot.name for snapshot in timeline.snapshots
            }
            if not attempts or used <= set(timeline.store.names()):
                raise


def _newest(job: BackupJob) -> Timeline:
    """Return the latest timeline, preferring this server's own timelines. Among timelines that
    cannot be ordered, return the one that was written last; `zkd backup` warns of such
    timelines."""
    written = [timeline for timeline in job.timelines() if timeline.pieces()]
    own = job.destination.state.timelines()
    last, doubtful = last_of([timeline for timeline in written if timeline.name in own] or written)
    return max([*last, *doubtful], key=lambda timeline: timeline.spans()[-1].last_ms)


def _read_all(timelines: list[Timeline], progress: Progress) -> tuple[int, list[OperatorError]]:
    """Return the number of good files in these timelines, and the damaged and missing ones.
    Segments that were merged into a larger one are left out, as a restore leaves them out."""
    good = 0
    faults: list[OperatorError] = []
    files: list[tuple[Timeline, SegmentFile | SnapshotFile]] = []
    for timeline in timelines:
        faults += _missing(timeline)
        good += timeline.has_manifest
        segments = sorted(set(timeline.files).difference(covered(timeline.files)), reverse=True)
        files += [(timeline, file) for file in segments]
        files += [(timeline, snapshot) for snapshot in timeline.snapshots]
    for done, (timeline, file) in enumerate(files, 1):
        try:
            _read(timeline, file)
            good += 1
        except OperatorError as error:
            if file.name in timeline.store.names():  # otherwise a running backup has removed it
                if not isinstance(error, Damaged):
                    raise
                faults.append(error)
        progress("files", done, len(files))
    return good, faults


def _read(timeline: Timeline, file: SegmentFile | SnapshotFile) -> None:
    if isinstance(file, SegmentFile):
        timeline.read(file)
        return
    with timeline.store.open(file.name) as stream:
        for _ in unpacked(stream, timeline.store.place(file.name)):
            continue


def _missing(timeline: Timeline) -> Iterator[OperatorError]:
    """Yield an error for each file that a timeline has lost.

    A backup begins each span with a snapshot, and writes the manifest last. So a file is lost if
    transactions have no snapshot, or if there are fewer than the manifest names.
    """
    place, name = timeline.store.place, timeline.name
    before = None
    for span in timeline.spans():
        first = max(
            (file.last for file in timeline.files if file.after == span.first), default=None
        )
        if first is not None and not any(
            span.first <= snapshot.zxid <= first for snapshot in timeline.snapshots
        ):
            if before is None:
                what = f"the base snapshot for the transactions after 0x{span.first:x} is missing"
                yield Damaged(what, place(f"{name}-tree-*"), code="not_found")
            else:
                yield timeline.gap(before, span.first)
        before = span.last
    try:
        manifest = timeline.manifest
    except Damaged as error:
        yield error
        return
    if manifest is None:
        yield Damaged("this file is missing", place(ManifestFile(name).name), code="not_found")
    elif manifest.zxid > (before or 0):
        yield timeline.gap(before or 0, manifest.zxid)


def _restore_newest(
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


def _agrees_with_server(job: BackupJob, committed: Committed, trial: Trial) -> bool | None:
    """Whether the restored tree has the digest that the server had at its zxid. None if the server
    is not on this machine, is in another timeline, no longer has that transaction, or computes no
    digests."""
    config = job.config
    try:
        with closing(BackupSource(config.data_dir, config.data_log_dir, committed())) as server:
            body = server.transaction(trial.zxid) if server.name == trial.timeline else None
            digest = None if body is None else txn.decode(body).digest
    except OperatorError:
        return None
    return None if digest is None else digest == trial.digest
