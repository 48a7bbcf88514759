"""History retention, and the rule for taking the next snapshot. Times are ms, sizes bytes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile, parse
from zkd.storage.aging import ClockReading, plausible_times
from zkd.storage.space.rule import UNLIMITED
from zkd.storage.txnlog.log import count_between

SNAPSHOT_SHARE: Final = 4
"""The history's room, divided by this number, is the limit of one compressed snapshot."""
PERIODS: Final = 7
"""The number of small snapshots that are taken in the retained time, and in the room."""
REPLAY_TXNS: Final = 1_000_000
REPLAY_TXNS_A_NODE: Final = 20
"""A snapshot is due after REPLAY_TXNS transactions, or after this many for each znode if that is
more. This bounds the length of a replay."""


@dataclass(frozen=True, slots=True)
class HistoryLimits:
    """The time for which a history is kept, and the space that it may take, which has priority."""

    time_ms: int
    room: int
    scratch: int = UNLIMITED
    """The space that the uncompressed copy of the tree may take while a snapshot is made."""

    @property
    def snapshot_bytes(self) -> int:
        """The largest compressed snapshot that is kept."""
        return self.room // SNAPSHOT_SHARE


def snapshot_is_due(
    base: SnapshotFile,
    above: Sequence[SegmentFile],
    sizes: Mapping[str, int],
    nodes: int,
    limits: HistoryLimits,
    now_ms: int,
) -> bool:
    """Whether the segments above the newest snapshot call for another snapshot by their number,
    size or age. `sizes` maps file names to bytes. `nodes` is the number of znodes."""
    if not above:
        return False
    own = sizes.get(base.name, 0)
    share = min(1.0, max(own / max(1, limits.snapshot_bytes), 1 / PERIODS))
    txns = sum(count_between(segment.after, segment.last) for segment in above)
    return (
        is_outdated(base, above[-1].last_ms, limits.time_ms * share, now_ms)
        or sum(sizes.get(segment.name, 0) for segment in above) >= max(limits.room // PERIODS, own)
        or txns >= max(REPLAY_TXNS, REPLAY_TXNS_A_NODE * nodes)
    )


def is_outdated(snapshot: SnapshotFile, written_ms: int, interval_ms: float, now_ms: int) -> bool:
    """Whether a snapshot is an interval old, or was dated as far ahead by a clock that has been
    corrected since. `written_ms` is the time of the last transaction, by the leader's clock."""
    age_ms = now_ms - snapshot.time_ms
    return max(age_ms, snapshot.time_ms - max(now_ms, written_ms)) >= interval_ms


def superfluous(
    sizes: Mapping[str, int], present: str, limits: HistoryLimits, clock: ClockReading
) -> list[str]:
    """The names of the files to remove, the oldest first. `sizes`: of all files by their names.
    The last segment of the timeline `present` always stays: it shows where to continue."""
    parsed = [file for name in sizes if (file := parse(name)) is not None]
    timelines: dict[str, list[SnapshotFile | SegmentFile]] = {file.timeline: [] for file in parsed}
    for file in parsed:
        if not isinstance(file, ManifestFile):
            timelines[file.timeline].append(file)
    for files in timelines.values():
        files.sort(key=_place)
    times = {name: _times(files, name == present, clock) for name, files in timelines.items()}
    known = [time_ms for files in timelines.values() for time_ms in times_of(files)]
    horizon_ms = clock.horizon_ms(known, limits.time_ms)
    double_horizon_ms = clock.horizon_ms(known, 2 * limits.time_ms)
    gone: list[SnapshotFile | SegmentFile] = []
    kept: list[SnapshotFile | SegmentFile] = []
    for name in sorted(timelines, key=lambda name: (name == present, times[name][-1:])):
        files = timelines[name]
        count = _expired(files, times[name], name == present, horizon_ms, double_horizon_ms)
        gone += files[:count]
        kept += files[count:]
    used = sum(sizes[file.name] for file in kept)
    for file in kept:
        if used > limits.room:
            used -= sizes[file.name]
            gone.append(file)
    segments = [file for file in timelines.get(present, ()) if isinstance(file, SegmentFile)]
    names = [file.name for file in gone if [file] != segments[-1:]]
    removed = set(names)
    return names + [
        file.name
        for file in parsed
        if isinstance(file, ManifestFile)
        and file.timeline != present
        and all(other.name in removed for other in timelines[file.timeline])
    ]


def times_of(files: Iterable[SnapshotFile | SegmentFile]) -> Iterator[int]:
    """Yield the times in the names of files, which show the server's progress."""
    for file in files:
        if isinstance(file, SegmentFile):
            yield file.first_ms
        yield _time_ms(file)


def _times(
    files: Sequence[SnapshotFile | SegmentFile], is_present: bool, clock: ClockReading
) -> list[int]:
    """Return the plausible times of a timeline's files. Another timeline than the present one has
    ended with its last file that is not dated in the future. A snapshot that is dated in the future
    was taken before the clock was set back, and so before the watch."""
    times, now_ms = [*map(_time_ms, files)], clock.now_ms
    if not is_present:
        past = (time_ms for time_ms in times if time_ms <= now_ms)
        return plausible_times(times, max(past, default=clock.since_ms))
    corrected = plausible_times(times, now_ms)
    for at, file in enumerate(files):
        if isinstance(file, SnapshotFile) and file.time_ms > now_ms:
            times[at] = min(corrected[at], clock.since_ms)
    return plausible_times(times, now_ms)


def _expired(
    files: Sequence[SnapshotFile | SegmentFile],
    times: Sequence[int],
    is_present: bool,
    horizon_ms: int,
    double_horizon_ms: int,
) -> int:
    """Return how many of a timeline's first files are not needed to restore any moment after the
    horizon. `double_horizon_ms` is twice as old."""
    if not is_present and max(times, default=0) < horizon_ms:
        return len(files)
    snapshots = [at for at, file in enumerate(files) if isinstance(file, SnapshotFile)]
    old_snapshots = [at for at in snapshots if times[at] <= horizon_ms]
    if old_snapshots:
        return old_snapshots[-1]
    begins_empty = any(isinstance(file, SegmentFile) and file.after == 0 for file in files[:1])
    oldest = double_horizon_ms if begins_empty else horizon_ms  # these need no snapshot below them
    before_snapshots = files[: min(snapshots, default=len(files))]
    young = (at for at in range(len(before_snapshots)) if times[at] >= oldest)
    return next(young, len(before_snapshots))


def _place(file: SnapshotFile | SegmentFile) -> tuple[int, int]:
    """Return a file's sort key within its timeline. A snapshot sorts after the segments whose
    transactions it includes."""
    return (file.zxid, 1) if isinstance(file, SnapshotFile) else (file.last, 0)


def _time_ms(file: SnapshotFile | SegmentFile) -> int:
    return file.time_ms if isinstance(file, SnapshotFile) else file.last_ms
