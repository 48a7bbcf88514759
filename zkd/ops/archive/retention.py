"""History retention, and the rule for taking the next snapshot. Times are ms, sizes bytes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile, parse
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


def plausible_times(times: Sequence[int], now_ms: int) -> list[int]:
    """Correct the times of files, which are given in the order of their content. A wrong clock must
    neither expire a file early nor keep it forever. A file that is dated in the future therefore
    gets the next file's time. A file that is dated before an earlier file gets that file's time."""
    corrected, following = [], now_ms
    for time_ms in reversed(times):
        following = time_ms if time_ms <= now_ms else following
        corrected.append(following)
    return list(accumulate(reversed(corrected), max))


def superfluous(
    sizes: Mapping[str, int], present: str, limits: HistoryLimits, now_ms: int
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
    times = {name: _times(files, name == present, now_ms) for name, files in timelines.items()}
    gone: list[SnapshotFile | SegmentFile] = []
    kept: list[SnapshotFile | SegmentFile] = []
    for name in sorted(timelines, key=lambda name: (name == present, times[name][-1:])):
        files = timelines[name]
        count = _expired(files, times[name], name == present, limits.time_ms, now_ms)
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


def _times(files: Sequence[SnapshotFile | SegmentFile], is_present: bool, now_ms: int) -> list[int]:
    """Return the plausible times of a timeline's files. Another timeline than the present one has
    ended with its last file that is not dated in the future."""
    times = [*map(_time_ms, files)]
    past = (time_ms for time_ms in times if time_ms <= now_ms)
    return plausible_times(times, now_ms if is_present else max(past, default=now_ms))


def _expired(
    files: Sequence[SnapshotFile | SegmentFile],
    times: Sequence[int],
    is_present: bool,
    age: int,
    now: int,
) -> int:
    """Return how many of a timeline's first files are not needed to restore any moment of the last
    `age`."""
    if not is_present and max(times, default=0) < now - age:
        return len(files)
    snapshots = [at for at, file in enumerate(files) if isinstance(file, SnapshotFile)]
    old_snapshots = [at for at in snapshots if times[at] <= now - age]
    if old_snapshots:
        return old_snapshots[-1]
    begins_empty = any(isinstance(file, SegmentFile) and file.after == 0 for file in files[:1])
    oldest = now - (2 * age if begins_empty else age)  # these need no snapshot below them
    before_snapshots = files[: min(snapshots, default=len(files))]
    young = (at for at in range(len(before_snapshots)) if times[at] >= oldest)
    return next(young, len(before_snapshots))


def _place(file: SnapshotFile | SegmentFile) -> tuple[int, int]:
    """Return a file's sort key within its timeline. A snapshot sorts after the segments whose
    transactions it includes."""
    return (file.zxid, 1) if isinstance(file, SnapshotFile) else (file.last, 0)


def _time_ms(file: SnapshotFile | SegmentFile) -> int:
    return file.time_ms if isinstance(file, SnapshotFile) else file.last_ms
