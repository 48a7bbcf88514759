"""`zkd backup list`: the moments that a backup can restore."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import click

from zkd.archive.history import time_text
from zkd.archive.names import SegmentFile, SnapshotFile
from zkd.archive.packing import Damaged
from zkd.archive.timeline import Span, Timeline
from zkd.base.units import size
from zkd.cli import tables
from zkd.cli.backup.destination import BackupJob, with_target

_TITLES = ("timeline", "server", "restores", "from", "to", "zxids", "snapshots", "files", "size")


@click.command("list", context_settings={"help_option_names": ["-h", "--help"]})
@with_target
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def listing(target: BackupJob, as_json: bool) -> None:
    """Show from when to when a backup can restore, and where it has gaps.

    A timeline is one unbroken life of one server's log; a restore or another member begins another
    one. Only the names of the files are read: `zkd backup verify` checks their content.
    """
    sizes = target.destination.sizes()
    rows: list[dict[str, Any]] = []
    for timeline in target.timelines():
        timeline.has_manifest &= target.destination.can_read
        rows += _rows(timeline, sizes)
    if as_json:
        click.echo(json.dumps({"destination": target.destination.store.where, "ranges": rows}))
    else:
        tables.show(_TITLES, map(_cells, rows))


def _rows(timeline: Timeline, sizes: Mapping[str, int]) -> Iterator[dict[str, Any]]:
    """The ranges of a timeline that can be restored, and the gaps between and behind them."""
    server = None
    with suppress(Damaged):
        server = timeline.manifest and str(timeline.manifest.origin)

    def row(kind: str, span: Span, files: list[SnapshotFile | SegmentFile]) -> dict[str, Any]:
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

    before: Span | None = None
    for span in timeline.restorable():
        if before is not None:
            yield row("nothing", Span(before.last, span.first, before.last_ms, span.first_ms), [])
        files: list[SnapshotFile | SegmentFile] = [
            *(one for one in timeline.snapshots if span.first <= one.zxid <= span.last),
            *(file for file in timeline.files if span.first < file.last <= span.last),
        ]
        yield row("one moment" if span.first == span.last else "every moment", span, files)
        before = span
    if spans := timeline.spans():
        zxid, time_ms = max(timeline.quiet_until(), (spans[-1].last, spans[-1].last_ms))
        if before is None:
            yield row("nothing", Span(spans[0].first, zxid, spans[0].first_ms, time_ms), [])
        elif zxid > before.last:
            yield row("nothing", Span(before.last, zxid, before.last_ms, time_ms), [])


def _cells(row: Mapping[str, Any]) -> list[object]:
    zxids = " to ".join(dict.fromkeys((row["first_zxid"], row["last_zxid"])))
    taken = "?" if row["bytes"] is None else size(row["bytes"])
    start = [row["timeline"], row["server"] or "?", row["restores"], row["from"], row["to"]]
    return [*start, zxids, row["snapshots"], row["files"], taken]
