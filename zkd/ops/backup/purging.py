"""Removes the files of a backup that retention.py does not keep."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from zkd.config.kinds import DAY, MINUTE
from zkd.ops.archive.manifest import Manifest, Origin
from zkd.ops.archive.names import ManifestFile, SegmentFile, SnapshotFile
from zkd.ops.archive.timeline import Timeline
from zkd.ops.backup.catalog import Catalog
from zkd.ops.backup.retention import Rule, covered, expired

MERGED_STAY_MS: Final = 5 * MINUTE
"""The time for which merged segments stay, for a restore that has listed them before."""
SILENT_MS: Final = 2 * DAY
"""Another member's timeline is left to that member until it has not grown for this time."""


def purge(catalog: Catalog, present: str, origin: Origin, rule: Rule, now_ms: int) -> Iterator[str]:
    """Remove files one by one, and yield the name of each; the caller may stop at any of them.

    `present`: the name of the timeline that the server is in. Raises OperatorError."""
    found = [catalog.timeline(name) for name in sorted(catalog.timeline_names())]
    own = (one.snapshots for one in found if one.name in catalog.own)
    beginnings = [min((one.time_ms for one in snapshots), default=0) for snapshots in own]
    living: list[Timeline] = []
    ended: list[Timeline] = []
    for timeline in found:
        name = timeline.name
        last_ms = timeline.last_ms()
        if name in catalog.own:
            # Its last state may have lasted until the next timeline began.
            ended_ms = min((one for one in beginnings if one > last_ms), default=last_ms)
            is_over = name != present and ended_ms < rule.horizon_ms
            (ended if is_over else living).append(timeline)
        elif name in catalog.others:
            heard_ms = max(last_ms, catalog.others[name].time_ms)
            if heard_ms < min(rule.horizon_ms, now_ms - SILENT_MS):
                ended.append(timeline)
    files: list[SegmentFile | SnapshotFile] = [
        file for one in living for file in covered(one.files, now_ms - MERGED_STAY_MS)
    ]
    files += expired(living, ended, rule)
    ended_names = {one.name for one in ended}
    promising = {one.name for one in ended if one.files}
    # Those of living timelines come first: their removal needs no room for a new manifest.
    for file in sorted(dict.fromkeys(files), key=lambda one: one.timeline in ended_names):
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
