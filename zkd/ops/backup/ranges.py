"""Derives a backup's restorable ranges and gaps from its file names."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from zkd.ops.archive.history import time_text
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.timeline import Timeline, ZxidSpan
from zkd.ops.backup.job import BackupJob


def ranges(job: BackupJob) -> list[dict[str, Any]]:
    """Return the ranges of all timelines, with the JSON fields of `zkd backup list`. Raises
    OperatorError."""
    sizes = job.destination.sizes()
    rows: list[dict[str, Any]] = []
    for timeline in job.timelines():
        timeline.has_manifest &= job.destination.can_read
        rows += _rows(timeline, sizes)
    return rows


def _rows(timeline: Timeline, sizes: Mapping[str, int]) -> Iterator[dict[str, Any]]:
    """The ranges of a timeline that can be restored, and the gaps between and behind them."""
    server = None
    with suppress(Damaged):
        server = timeline.manifest and str(timeline.manifest.origin)

    def row(kind: str, span: ZxidSpan, files: list[SnapshotFile | SegmentFile]) -> dict[str, Any]:
        known = all(file.name in sizes for file in files)
        return {
            "timeline": timeline.name,
            "server": server,
            "restores": kind,
            "from": time_text(span.first_ms),
            "to": time_text(span.last_ms),
            "first_zxid": f"0x{span.first:x}",
            "last_zxid": f"0x{span.last:x}",
            "snapshots": sum(isinstance(file, SnapshotFile) for file in files),
            "files": len(files),
            "bytes": sum(sizes[file.name] for file in files) if known else None,
        }

    before: ZxidSpan | None = None
    for span in timeline.restorable():
        if before is not None:
            yield row(
                "nothing", ZxidSpan(before.last, span.first, before.last_ms, span.first_ms), []
            )
        files: list[SnapshotFile | SegmentFile] = [
            *(file for file in timeline.snapshots if span.first <= file.zxid <= span.last),
            *(file for file in timeline.files if span.first < file.last <= span.last),
        ]
        yield row("one moment" if span.first == span.last else "every moment", span, files)
        before = span
    if spans := timeline.spans():
        zxid, time_ms = max(timeline.quiet_until(), (spans[-1].last, spans[-1].last_ms))
        if before is None:
            yield row("nothing", ZxidSpan(spans[0].first, zxid, spans[0].first_ms, time_ms), [])
        elif zxid > before.last:
            yield row("nothing", ZxidSpan(before.last, zxid, before.last_ms, time_ms), [])
