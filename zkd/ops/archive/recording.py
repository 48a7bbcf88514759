"""Writes a server's history (segments of its log, and snapshots), and removes old files."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.system.ownership import make_folder
from zkd.config.model import Config
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.names import SegmentFile, SnapshotFile, parse
from zkd.ops.archive.retention import HistoryLimits, snapshot_is_due, superfluous
from zkd.ops.archive.segment import now_ms
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.space import volume_of
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import Timeline, put_manifest, put_segment
from zkd.storage.aging import ClockReading
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import HISTORY_NAME, tree_path
from zkd.storage.space.rule import divide

PACKED_AT_BEST: Final = 10
"""The best compression ratio that is expected for a tree's file."""
MEASURE_S: Final = 0.2
"""The pause between two measurements of the volume while the tree is copied."""

_LOCAL: Final = ("localhost", "::1", "0.0.0.0", "::")


class SnapshotTooLarge(OperatorError):
    """The history has no room for a snapshot."""

    def __init__(self, limits: HistoryLimits, where: str) -> None:
        super().__init__(
            f"the compressed tree exceeds its limit of {limits.snapshot_bytes} bytes in the "
            "history",
            where,
            "increase the size in history.retain or free up disk space; until then, `zkd show` and "
            "`zkd restore` start from the snapshots in dataDir/snapshots",
        )


def limits_of(config: Config) -> HistoryLimits:
    """Return the limits of a server's history, given its share of the volume. Raises OSError."""
    usage, retain = volume_of(config, HISTORY_NAME), config.history_retain
    shares = divide(usage)
    unused = min(usage.free, shares.room - usage.archives)
    return HistoryLimits(retain.time_ms, min(retain.size, shares.history), unused // 2)


def recorded(timeline: ServerTimeline) -> int:
    """Return the last zxid that is in a segment, or 0."""
    return max((file.last for file in timeline.files), default=0)


def begin(timeline: ServerTimeline, origin: ServerOrigin, first: int | None = None) -> Manifest:
    """Create the history's directory, and bring the timeline's manifest up to date with the
    server's identity. `first` is stored only if the manifest has no `first` yet. Raises
    OperatorError and OSError."""
    make_folder(timeline.store.path)
    stored = timeline.described
    manifest = stored or Manifest(origin, follows=_other_names(timeline))
    first = first if manifest.first is None else manifest.first
    manifest = replace(manifest, ensemble=timeline.ensemble, first=first)
    if manifest != stored:
        put_manifest(timeline.store, timeline.name, manifest)
        timeline.described = manifest
    return manifest


def _other_names(timeline: ServerTimeline) -> tuple[str, ...]:
    names = {file.timeline for name in timeline.store.names() if (file := parse(name))}
    return tuple(sorted(names - {timeline.name}))


def record(timeline: ServerTimeline, origin: ServerOrigin, upto: int) -> Iterator[SegmentFile]:
    """Write the log's transactions above the last segment, up to `upto`, and yield each new file.
    Raises OperatorError, OSError."""
    after = recorded(timeline)
    while (segment := timeline.from_log(after, min(upto, timeline.committed))) is not None:
        begin(timeline, origin)
        timeline.files.append(put_segment(timeline.store, timeline.name, segment))
        after = segment.last
        del segment  # the next one reuses its memory
        yield timeline.files[-1]


def seal(timeline: ServerTimeline, origin: ServerOrigin) -> None:
    """Write the rest of a stopped server's log, and record that no transaction has followed until
    now. Raises OperatorError, OSError."""
    manifest = begin(timeline, origin)
    for _ in record(timeline, origin, timeline.committed):
        pass
    zxid, time_ms = timeline.quiet_until()
    manifest = replace(manifest, zxid=zxid, time_ms=time_ms, follows=_other_names(timeline))
    put_manifest(timeline.store, timeline.name, manifest)


def record_before_snapshot(config: Config, committed: int) -> Iterator[SegmentFile]:
    """Write the log's transactions up to `committed` before a leader's snapshot replaces them, and
    yield each new file. Raises OperatorError, OSError.

    The recorder may write the same transactions meanwhile; readers accept files that overlap. The
    manifest stays as it is, because the server may already have the leader's identity."""
    place = config.data_dir, config.data_log_dir
    with closing(ServerTimeline(*place, omit=config.history_omit)) as timeline:
        after = recorded(timeline)
        while (segment := timeline.from_log(after, committed)) is not None:
            if timeline.described is None:
                begin(timeline, origin_of(config))
            after = segment.last
            yield put_segment(timeline.store, timeline.name, segment)


def base_of(timeline: Timeline) -> SnapshotFile | None:
    """Return the history's newest snapshot from which the present can be reached, or None. It may
    be the empty snapshot of zxid 0, which has no file."""
    span = timeline.spans()[-1]
    if timeline.snapshots and timeline.snapshots[-1].zxid >= span.first:
        return timeline.snapshots[-1]
    return SnapshotFile(timeline.name, 0, span.first_ms) if span.first == 0 else None


def needs_snapshot(timeline: ServerTimeline, base: SnapshotFile, limits: HistoryLimits) -> bool:
    """Whether a snapshot is due, given the newest one. Raises OperatorError."""
    above = [file for file in timeline.files if file.last > base.zxid]
    sizes = timeline.store.sizes()
    return snapshot_is_due(base, above, sizes, timeline.node_count, limits, now_ms())


def add_snapshot(timeline: ServerTimeline, config: Config, limits: HistoryLimits) -> SnapshotFile:
    """Copy the server's tree into its history. The copy is given up before it keeps the tree from
    growing. Raises OperatorError, SnapshotTooLarge, OSError."""
    plain, measure_at = 0, 0.0
    with suppress(FileNotFoundError):  # `put_snapshot` reports it
        plain = tree_path(timeline.data_dir, timeline.meta.generation).stat().st_size
        if plain > limits.snapshot_bytes * PACKED_AT_BEST:
            raise SnapshotTooLarge(limits, timeline.store.where)
        if plain > limits.scratch:
            what, where = "the volume has no room for a copy of the tree", timeline.store.where
            raise OperatorError(what, where, "free up disk space", code="disk_full")

    def require_room(*_: int) -> None:
        nonlocal measure_at
        if time.monotonic() >= measure_at:
            _require_room(config, plain // 2, timeline.store.where)
            measure_at = time.monotonic() + MEASURE_S

    def watch(written: int) -> None:
        require_room()
        if written > limits.snapshot_bytes:
            raise SnapshotTooLarge(limits, timeline.store.where)

    return timeline.put_snapshot(timeline.store, watch=watch, progress=require_room)


def _require_room(config: Config, needed: int, where: str) -> None:
    """Raise OperatorError unless the tree can grow by `needed` bytes. A lack is measured twice,
    because the bytes of a file that is being truncated count as taken."""
    for pause_s in (0.0, MEASURE_S):
        time.sleep(pause_s)
        if divide(volume_of(config, HISTORY_NAME)).room >= needed:
            return
    what = "the copy of the tree was given up, because the tree needs the space"
    raise OperatorError(what, where, "free up disk space", code="disk_full")


def trim(store: FolderStore, present: str, limits: HistoryLimits, clock: ClockReading) -> None:
    """Remove the files that exceed the limits, and the leftovers of killed processes. `present` is
    the name of the server's timeline. Raises OperatorError."""
    store.remove_partial()
    for name in superfluous(store.sizes(), present, limits, clock):
        store.remove(name)


def origin_of(config: Config) -> ServerOrigin:
    """Describe the server of a configuration on this machine. A member's loopback or wildcard
    address is prefixed with the host name, because it is the same on every machine."""
    here = socket.gethostname()
    members = []
    for line in config.membership.servers.values() if config.distributed else ():
        for address in line.addresses:
            is_local = address.host in _LOCAL or address.host.startswith("127.")
            host = f"{here}/{address.host}" if is_local else address.host
            members.append(f"{host}:{address.quorum_port}")
    return ServerOrigin(
        here, str(config.data_dir.resolve()), config.my_id or 0, tuple(sorted(members))
    )


def seal_history(config: Config, *, may_be_short: bool = False) -> None:
    """Put the end of a stopped server's log into its history, before its log or identity is
    replaced. Missing or damaged files and a full disk are no error: they may be the reason.
    `may_be_short`: transactions may have followed the end of the log."""
    if config.history_retain:
        with (
            suppress(OperatorError, OSError),
            leaving_no_trace(),
            closing(
                ServerTimeline(config.data_dir, config.data_log_dir, omit=config.history_omit)
            ) as timeline,
        ):
            timeline.is_complete &= not may_be_short
            seal(timeline, origin_of(config))
